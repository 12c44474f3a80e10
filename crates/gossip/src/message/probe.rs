//! Failure detector messages: direct probes, indirect probes and alerts.

use alloc::vec::Vec;
use base::NodeId;

/// A failure detector message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A direct probe. The reply is [`Probe::Ack`].
    Ping {
        /// Increases with each of the sender's probes, and is echoed in the reply.
        sequence: u64,
        /// The members that the sender considers dead. A receiver that disagrees rechecks them.
        down: Vec<NodeId>,
    },
    /// The reply to `Ping` and `PingReq`.
    Ack {
        /// The sequence number of the request.
        sequence: u64,
        /// The members that the sender considers dead.
        down: Vec<NodeId>,
    },
    /// Requests an indirect probe of `node`. The receiver replies with [`Probe::Ack`] immediately, and with
    /// [`Probe::IndirectAck`] if it reaches `node`.
    PingReq {
        /// Echoed in the `Ack`.
        sequence: u64,
        /// The unresponsive member.
        node: NodeId,
    },
    /// An indirect probe succeeded.
    IndirectAck {
        /// The member that was reached.
        node: NodeId,
    },
    /// These members stopped or resumed responding. The receiver should probe them itself.
    Recheck {
        /// The members to probe.
        nodes: Vec<NodeId>,
    },
}

base::enum_codec!(Probe, "a probe message", {
    1 => Ping { sequence, down },
    2 => Ack { sequence, down },
    3 => PingReq { sequence, node },
    4 => IndirectAck { node },
    5 => Recheck { nodes },
});
