//! The request to execute scripts or cross-shard commands at a shard's leader, and its reply.

use base::codec::{Decode, DecodeError, Decoder, Encoder};
use base::{GroupId, Index, SessionId};
use bytes::Bytes;
use shard::op::RequestId;
use shard::scripting::step::StepResult;

/// One connection's consecutive requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunRequest {
    /// The shard of the first key, which keeps the receipt.
    pub group: GroupId,
    /// The run's id. Runs are numbered separately from the gateway's forwarded writes.
    pub id: RequestId,
    /// The catalog index that the gateway has applied.
    pub catalog_index: Index,
    /// The name of the ACL user; `None` if the user is unrestricted.
    pub user: Option<Bytes>,
    /// The encoded steps.
    pub steps: Bytes,
}

/// The reply to a `RunRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunReply {
    /// The request's shard.
    pub group: GroupId,
    /// The gateway's session.
    pub session: SessionId,
    /// The request's sequence.
    pub sequence: u64,
    /// The outcome of the run.
    pub outcome: RunOutcome,
}

/// The outcome of a `RunRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// Carries encoded `RunResults`. Steps without a result weren't executed.
    Done(Bytes),
    /// Nothing was executed, because the leader lacks the source of a script.
    UnknownSource,
    /// The leader doesn't know the outcome of its commit.
    Unknown,
}

/// The results of a run, in a reply or in a receipt.
#[derive(Debug)]
pub struct RunResults {
    /// The results of the run's first steps.
    pub results: Vec<StepResult>,
    /// Whether the next step must run at the gateway, outside any batch.
    pub is_next_alone: bool,
}

/// Encodes `RunResults`.
pub fn encode_results(results: &[StepResult], is_next_alone: bool) -> Bytes {
    let mut bytes = Vec::with_capacity(results.iter().map(|result| result.reply.len() + 64).sum());
    let mut to = Encoder::new(&mut bytes);
    to.list(results.iter());
    to.bool(is_next_alone);
    bytes.into()
}

impl Decode for RunResults {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { results: from.list()?, is_next_alone: from.bool()? })
    }
}

base::codec!(RunRequest { group, id, catalog_index, user, steps });

base::codec!(RunReply { group, session, sequence, outcome });

base::enum_codec!(RunOutcome, "the outcome of a run", {
    1 => Done(results),
    2 => UnknownSource,
    3 => Unknown,
});

#[cfg(test)]
mod tests {
    use super::{RunOutcome, RunReply, RunRequest, RunResults, encode_results};
    use crate::wire::PeerMessage;
    use crate::wire::broadcast::BroadcastRequest;
    use base::codec::{Decode, Encode, Encoder};
    use base::text::hex;
    use base::{DatabaseId, GroupId, Index, NodeId, SessionId, UnixMillis};
    use shard::op::{Args, Invocation, RequestId};
    use shard::scripting::call_log::Count;
    use shard::scripting::effects::Published;
    use shard::scripting::step::{Step, StepKind, StepResult};
    use shard::workspace::OwnedInvocation;

    fn assert_encoding(message: &PeerMessage, golden: &str) {
        let written = hex(&message.to_bytes());
        assert_eq!(written, golden.replace(' ', ""));
        assert_eq!(PeerMessage::from_bytes(message.to_bytes()).as_ref(), Ok(message));
    }

    #[test]
    fn run_encodings_are_stable() {
        let (group, session) = (GroupId(2), SessionId { node: NodeId(3), incarnation: 5 });
        let (spec, args) =
            (command::lookup(b"get").expect("there is GET"), Args::from_iter([&b"g"[..], b"k"]));
        let get = Invocation {
            spec,
            database: DatabaseId(1),
            target: None,
            epoch: base::MappingEpoch::FIRST,
            protocol: resp::Protocol::Resp2,
            dialect: command::Dialect::Redis7,
            args,
        };
        let (step, mut steps) = (
            Step {
                request: OwnedInvocation::of(&get),
                kind: StepKind::Attempt { has_waited: true },
                continues: false,
            },
            Vec::new(),
        );
        step.encode(false, &mut Encoder::new(&mut steps));
        let mut continued = Vec::new();
        Step { continues: true, ..step }.encode(false, &mut Encoder::new(&mut continued));
        assert_eq!(continued, [&steps[..steps.len() - 2], &[5, 2, 1]].concat());
        let id = RequestId { session, sequence: 7, watermark: 6 };
        let request =
            RunRequest { group, id, catalog_index: Index(9), user: Some("u".into()), steps: steps.into() };
        let head = "02000000 03000000 0500000000000000 0700000000000000";
        let steps = format!("0f000000 09000000 01 00 {:02x} 01 02 0167 016b 02 01", spec.id.0);
        assert_encoding(
            &PeerMessage::RunRequest(request),
            &format!("22 {head} 0600000000000000 0900000000000000 01 01000000 75 {steps}"),
        );

        let mut result = StepResult::default();
        (result.reply, result.expiries) = (b"r".to_vec(), vec![("k".into(), UnixMillis(9))]);
        let effects = result.effects.get_or_insert_default();
        effects.published.push(Published { is_sharded: true, channel: "c".into(), message: "m".into() });
        effects.calls.counts.push((command::CommandId(4), Count { calls: 3, failed: 2, rejected: 1 }));
        let results = encode_results(&[result], true);
        let decoded = RunResults::from_bytes(results.clone()).expect("it was written here");
        assert_eq!(encode_results(&decoded.results, decoded.is_next_alone), results);
        let done = "01 42000000 01000000 01000000 72 01000000 01 01000000 63 01000000 6d 00000000 \
                    0100 0400 03000000 02000000 01000000 00000000 01000000 01000000 6b 0900000000000000 01";
        for (outcome, golden) in [
            (RunOutcome::Done(results), done),
            (RunOutcome::UnknownSource, "02"),
            (RunOutcome::Unknown, "03"),
        ] {
            assert_encoding(
                &PeerMessage::RunReply(RunReply { group, session, sequence: 7, outcome }),
                &format!("23 {head} {golden}"),
            );
        }
        let request = BroadcastRequest::Receivers { sharded: true, channel: "c".into() };
        assert_encoding(
            &PeerMessage::Broadcast { serial: None, id: 8, request },
            "0c 0800000000000000 05 01 01000000 63",
        );
    }
}
