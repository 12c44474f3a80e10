//! A node's report of its round trips to the other members.

use base::NodeId;

/// The round trip to one member, without queueing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Distance {
    /// The member.
    pub node: NodeId,
    /// The round-trip time, in microseconds.
    pub round_trip_us: u32,
}

base::codec!(Distance { node, round_trip_us });
