//! Hands the outcome of each request to the layer that waits for it.

use crate::Node;
use base::GroupId;
use coordinator::optimistic::QuestionId;
use env::Io;
use env::request::{Outcome, Waiter};
use shard::errors::RequestError;

impl Node {
    /// Hands every finished operation to the layer that waits for it.
    pub(crate) fn dispatch_completions(&mut self) {
        while let Some((group, waiter, outcome)) =
            self.raft.poll_completion(&mut Io::new(&mut self.env, &mut self.connections))
        {
            self.complete_waiter(group, waiter, outcome);
            self.frontend().handle_coordinator_events();
        }
        while let Some((waiter, result)) = self.raft.followers().poll_cut() {
            let io = &mut Io::new(&mut self.env, &mut self.connections);
            match waiter {
                Waiter::Commit { id, .. } => self.coordinator.handle_cut(io, &mut self.raft, id, result),
                Waiter::Search { id, .. } => self.frontend().handle_search_forks(id, result),
                _ => unreachable!("only commits and searches take cuts"),
            }
            self.frontend().handle_coordinator_events();
        }
    }

    fn complete_waiter(&mut self, group: GroupId, waiter: Waiter, outcome: Outcome) {
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        let reply = match outcome {
            Outcome::Done(reply) => Ok(reply),
            Outcome::Fetched(values) => {
                if let Waiter::Fetch { txn, round, part, .. } = waiter {
                    let question = QuestionId { txn, round, part };
                    self.coordinator.handle_occ_values(io, &mut self.raft, question, *values);
                }
                return;
            }
            Outcome::Rejected(error) => Err(error),
            Outcome::NotLeader(_) | Outcome::OutOfOrder => Err(RequestError::LeaderChanged),
            Outcome::Unknown => Err(RequestError::Unknown),
        };
        match waiter {
            Waiter::Client(ticket) => {
                let reply = reply.unwrap_or_else(|error| error.to_resp());
                self.connections.reply(ticket, &reply);
            }
            Waiter::Scatter { id, group: part, .. } => {
                self.frontend().scatterer().handle_part(id, part, reply)
            }
            Waiter::Search { id, group: part, .. } => self.frontend().handle_search_part(id, part, reply),
            Waiter::Swap { id, .. } => self.frontend().swapper().handle_reply(id, group, reply),
            Waiter::Join(ticket) => self.handle_join_result(ticket, reply.ok()),
            Waiter::Catalog(ticket) => self.frontend().handle_catalog_result(ticket, reply),
            Waiter::Blocked { id, .. } => self.frontend().blocking().handle_attempt_result(id, reply),
            Waiter::Requeue(id) => self.frontend().blocking().handle_requeue_reply(id, reply),
            Waiter::Migrate { id, at, .. } => self.frontend().migrator().handle_reply(id, at, reply),
            Waiter::Watch(ticket) => self.frontend().handle_watch_versions(ticket, group, reply),
            Waiter::Exec(ticket) => self.frontend().handle_exec_single_shard(ticket, group, reply),
            Waiter::Commit { id, .. } => {
                self.coordinator.handle_direct_result(io, &mut self.raft, id, group, reply)
            }
            Waiter::Page { id, .. } => {
                self.coordinator.handle_page_read(&mut self.env, &self.raft, id, reply)
            }
            Waiter::CatalogSync(client) => self.frontend().barrier().handle_index(client, reply),
            Waiter::Fence { database, number } => self.handle_fence_result(group, (database, number), reply),
            Waiter::Fetch { txn, round, part, .. } => {
                self.coordinator.handle_occ_reply(io, &mut self.raft, QuestionId { txn, round, part }, reply)
            }
            Waiter::Settle { sequence, .. } => self.coordinator.handle_settlement(io, group, sequence, reply),
            Waiter::Jobs => self.coordinator.wake_jobs(),
            Waiter::JobResult { id } => {
                self.coordinator.handle_accumulator(io, &mut self.raft, id, group, reply)
            }
            Waiter::Piece { .. } | Waiter::Upload { .. } => {}
            Waiter::Forwarded { .. } | Waiter::StartupBarrier | Waiter::Participant(_) | Waiter::None => {}
        }
    }
}
