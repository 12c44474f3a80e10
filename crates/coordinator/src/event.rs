//! The coordinator's results. The coordinator never calls a layer above it. It queues an [`Event`], which the
//! front end handles before the flush ends.

use crate::commit::batch::BatchedTxn;
use crate::commit::pipeline::Pipeline;
use crate::commit::{CommitOwner, CommitResult, replies_of};
use crate::optimistic::{OccOwner, QuestionId};
use crate::split::Replies;
use base::{GroupId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::api::ClientId;
use resp::Protocol;
use shard::errors::RequestError;
use shard::scripting::effects::ScriptEffects;
use shard::scripting::step::StepResult;
use shard::workspace::OwnedInvocation;

/// A result for the front end. Events must be handled in order.
#[derive(Debug)]
pub enum Event {
    /// The commit of one or several EXECs or cross-shard commands has ended.
    Committed(Committed),
    /// An atomic read of all shards has ended.
    ShardsRead {
        /// The scatter's id.
        scatter_id: u64,
        /// Each shard's length-prefixed replies, or an error.
        result: Result<OrdMap<GroupId, Bytes>, RequestError>,
    },
    /// The cut of a search has ended.
    SearchCut {
        /// The search's id.
        search_id: u64,
        /// Each shard's length-prefixed reply to its pin, or an error.
        result: Result<OrdMap<GroupId, Bytes>, RequestError>,
    },
    /// The request to freeze all shards has ended.
    Frozen {
        /// The export's id.
        export_id: u64,
        /// The id of the freeze, or an error.
        result: Result<u64, RequestError>,
    },
    /// An optimistic transaction has ended.
    Executed {
        /// The recipient of the result.
        owner: OccOwner,
        /// The transaction's command, or `None` for an EXEC.
        request: Option<OwnedInvocation>,
        /// The time from which the request's timeout counts.
        since: Time,
        /// The commands' results, or none if a watched key had changed; or an error.
        result: Result<Vec<StepResult>, RequestError>,
    },
    /// These requests of a pipeline have committed optimistically, with a result for each of their parts.
    PipelineExecuted(Box<Pipeline>, Vec<StepResult>),
    /// The scripts of a client that uses CLIENT TRACKING have accessed keys. Their transaction validates the
    /// keys next.
    ScriptAccesses {
        /// The client.
        client: ClientId,
        /// The keys that the scripts have read.
        read: OrdSet<Bytes>,
        /// The keys that the scripts have written.
        written: OrdSet<Bytes>,
    },
    /// A script needs the reply to INFO or PUBSUB, or the number of receivers for a PUBLISH.
    Question {
        /// Identifies the question for `Coordinator::handle_occ_reply`.
        id: QuestionId,
        /// The command. PUBLISH lacks its message.
        args: Vec<Bytes>,
        /// The protocol version of the reply.
        protocol: Protocol,
    },
    /// A function outside a client's transaction has ended, so its messages and log lines may be emitted.
    ScriptEffects(Box<ScriptEffects>),
}

/// The result of one commit, and the clients that share it.
#[derive(Debug)]
pub struct Committed {
    owners: Owners,
    result: CommitResult,
}

#[derive(Debug)]
enum Owners {
    Single(CommitOwner),
    Batch(Vec<BatchedTxn>),
}

impl Committed {
    pub(crate) fn single(owner: CommitOwner, result: CommitResult) -> Self {
        Self { owners: Owners::Single(owner), result }
    }

    pub(crate) fn batch(members: Vec<BatchedTxn>, result: CommitResult) -> Self {
        Self { owners: Owners::Batch(members), result }
    }

    /// Visits each owner in order, with the owner's replies. The replies are `None` if a watched key had
    /// changed.
    pub fn for_each(self, mut visit: impl FnMut(CommitOwner, Result<Option<Replies<'_>>, &RequestError>)) {
        let mut replies = replies_of(&self.result);
        match self.owners {
            Owners::Single(owner) => visit(owner, replies),
            Owners::Batch(members) => {
                for (owner, counts) in members.into_iter().map(BatchedTxn::into_owner) {
                    let own = replies.as_mut().map(|all| all.as_mut().map(|all| all.take(counts)));
                    visit(owner, own.map_err(|error| *error));
                }
            }
        }
    }
}
