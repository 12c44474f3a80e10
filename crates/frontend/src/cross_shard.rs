//! Hands a client's cross-shard commands to the coordinator, and turns their results into replies.

use crate::frontend::Frontend;
use crate::scripts::map_reduce::is_map_reduce;
use command::Spec;
use coordinator::commit::CommitOwner;
use coordinator::split::{Replies, Split, merge};
use env::Io;
use env::request::ConnectionId;
use shard::errors::RequestError;
use shard::op::Invocation;
use smallvec::SmallVec;

mod events;
pub(crate) mod scatter;

/// A script whose arguments exceed this size isn't batched with other scripts.
const ARGS_BYTES_MAX: usize = 64 << 10;

impl Frontend<'_> {
    /// Commits a client's multi-key command, each shard executing its part.
    pub(crate) fn commit_split_command(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
    ) {
        let ticket = self.connections.ticket(connection, None);
        let Invocation { spec, protocol, .. } = *invocation;
        let mut groups = Vec::with_capacity(invocation.args.len().min(self.raft.view().shards.len()));
        groups.extend(split.groups());
        let owner = CommitOwner::Command { ticket, spec, protocol, groups, merge: split.merge.clone() };
        self.connections.suspend(connection);
        let io = &mut Io::new(self.env, self.connections);
        self.coordinator.batch_split_command(io, self.raft, owner, ticket.since(), invocation, split);
    }

    /// Replies to a client's EXEC, pipeline or cross-shard command.
    fn reply_to_commit(&mut self, owner: CommitOwner, replies: Result<Option<Replies<'_>>, &RequestError>) {
        match (owner, replies) {
            (CommitOwner::Exec(ticket), replies) => self.finish_exec(ticket, replies),
            (CommitOwner::Pipeline(pipeline), Ok(Some(mut replies))) => {
                self.finish_pipeline(*pipeline, |group| replies.next(group), Vec::new())
            }
            // A pipeline has no version checks that could fail.
            (CommitOwner::Pipeline(pipeline), replies) => {
                self.fail_pipeline(&pipeline, replies.err().unwrap_or(&RequestError::ShardsBusy))
            }
            (
                CommitOwner::Command { ticket, spec, protocol, groups, merge: strategy },
                Ok(Some(mut replies)),
            ) => {
                let replies: SmallVec<_, 16> =
                    groups.iter().map(|group| (*group, replies.next(*group))).collect();
                let (mut reply, seed) = (Vec::new(), self.env.rng().next_u64());
                merge(&strategy, spec, protocol, &replies, seed, &mut reply);
                self.flusher().reply_after_flush(ticket, spec, &reply);
            }
            // A single command has no version checks that could fail.
            (CommitOwner::Command { ticket, spec, .. }, replies) => self.flusher().reply_after_flush(
                ticket,
                spec,
                &replies.err().unwrap_or(&RequestError::ShardsBusy).to_resp(),
            ),
            _ => {
                unreachable!("only EXEC, pipeline and command owners get a direct reply")
            }
        }
    }

    /// Whether a client's script may share a batch. It may not if it is large or a map-reduce, or if CLIENT
    /// TRACKING or MONITOR must attribute effects to the script.
    pub(crate) fn can_batch_script(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        self.connections.get(connection).is_some_and(|client| self.state.tracking.of(client.id()).is_none())
            && self.state.monitors.is_empty()
            && !is_map_reduce(spec, args)
            && args.iter().map(|arg| arg.len()).sum::<usize>() <= ARGS_BYTES_MAX
    }
}
