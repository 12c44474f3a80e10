//! Holds back the commands on databases that are being swapped, and fences swapped local databases.
//!
//! A local database has no gateway but its own node. So its fence can follow the swap, provided that commands
//! wait for it. They also wait for a transaction of this node that swaps.

use super::RESEND_INTERVAL;
use crate::connection::Client;
use crate::frontend::Frontend;
use base::{DatabaseId, MappingEpoch, Time};
use catalog::state::databases::{is_available, is_consistent};
use command::spec::Group;
use command::{Scope, Spec, id};
use env::api::ClientId;
use env::request::{ConnectionId, Waiter};
use shard::op::Op;
use std::collections::BTreeSet;

/// The commands that wait for a swap.
#[derive(Debug, Default)]
pub(crate) struct SwapHold {
    /// The clients that are resumed at the next tick or change of the mapping.
    held: BTreeSet<ClientId>,
    /// The local databases that lack the fence of their last swap, each with its epoch.
    unfenced: Vec<(DatabaseId, MappingEpoch)>,
    next_fence: Time,
}

impl Frontend<'_> {
    /// True if a command must wait for a swap. It is then parsed again.
    #[inline]
    pub(crate) fn must_wait_for_swap(&mut self, connection: ConnectionId, spec: &Spec) -> bool {
        let (swaps, hold) = (&self.raft.view().swaps, &self.state.swap_hold);
        if swaps.open().is_none() && hold.unfenced.is_empty() && self.state.swaps.by_client.is_empty() {
            return false;
        }
        let Some(client) = self.connections.at(connection) else { return false };
        let uses_selected = matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
            || spec.group == Group::Search
            || matches!(spec.id, id::EXEC | id::WATCH | id::MIGRATE | id::JOB_START);
        let is_concerned = match self.raft.database(client.database).filter(|_| uses_selected) {
            Some(selected) if is_consistent(selected) => {
                swaps.fenced().any(|it| it == selected || matches!(spec.id, id::MOVE | id::COPY))
            }
            Some(selected) => {
                self.is_held_locally(selected) || !is_available(selected) && !hold.unfenced.is_empty()
            }
            None => {
                swaps.open().is_some()
                    && matches!(spec.id, id::DATABASE_CREATE | id::DATABASE_DROP | id::DATABASE_MODE)
            }
        };
        let (is_own, since) = (self.state.swaps.by_client.contains_key(&client.id), client.arrived);
        is_concerned && !is_own && self.hold_for_swap(connection, since)
    }

    /// Whether a database is local, and a transaction that swaps may have taken effect in part.
    pub(crate) fn is_held_locally(&self, database: DatabaseId) -> bool {
        let open = self.raft.view().swaps.open();
        !is_consistent(database)
            && !is_available(database)
            && (self.state.swaps.by_client.values().any(|swap| swap.holds_local)
                || open.is_some_and(|open| {
                    (open.is_bound || open.is_partly_committed())
                        && open.moves(database)
                        && self.raft.outage().is_none()
                }))
    }

    /// Suspends a client until the mapping may have changed. Returns false instead if its command, which
    /// arrived at `since`, should get its error.
    #[cold]
    pub(crate) fn hold_for_swap(&mut self, connection: ConnectionId, since: Time) -> bool {
        let Some(client) = self.connections.at(connection) else { return false };
        let is_cut_off = self.raft.outage().is_some() && self.needs_quorum(client);
        if is_cut_off || self.env.now().since(since) >= self.env.config().request_timeout * 4 / 5 {
            return false;
        }
        base::mark!("command_held_for_swap");
        self.state.swap_hold.held.insert(client.id);
        self.connections.get(connection).into_iter().for_each(Client::hold);
        self.raft.subscribe_to_commits(self.env);
        true
    }

    /// Lets the held commands look again, at a tick or a change of the catalog.
    pub fn refresh_swap_hold(&mut self) {
        let (view, now) = (self.raft.view(), self.env.now());
        let is_unfenced = |(id, at): &(DatabaseId, MappingEpoch)| {
            !is_consistent(*id)
                && !is_available(*id)
                && view.databases.contains(&Some(*id))
                && self.local_fence(*id) < *at
        };
        let unfenced: Vec<_> =
            view.swaps.moves().iter().map(|(id, at)| (*id, *at)).filter(is_unfenced).collect();
        let (hold, local) = (&mut self.state.swap_hold, view.local_group);
        if unfenced != hold.unfenced || now >= hold.next_fence {
            (hold.unfenced, hold.next_fence) = (unfenced.clone(), now + RESEND_INTERVAL);
            for (database, epoch) in unfenced {
                self.write(local, Waiter::None, &Op::FenceMapping(epoch, vec![database]));
            }
        }
        let held = std::mem::take(&mut self.state.swap_hold.held);
        self.resume_held(held);
    }

    /// Ends the hold on local databases as soon as their fences are applied.
    #[inline]
    pub(crate) fn poll_local_fences(&mut self) {
        if self.state.swap_hold.unfenced.iter().any(|(id, at)| self.local_fence(*id) >= *at) {
            self.refresh_swap_hold();
        }
    }

    fn local_fence(&self, database: DatabaseId) -> MappingEpoch {
        let local = self.raft.replica(self.raft.view().local_group);
        local.map(|local| local.machine().mapping().of(database)).unwrap_or_default()
    }
}
