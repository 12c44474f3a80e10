//! Holds back the commands on databases that are being swapped, and fences swapped local databases.
//!
//! A local database has no gateway but its own node. So its fence can be logged after the swap, provided that
//! commands wait for the fence. Commands on local databases also wait while a transaction of this node swaps.

use super::{RESEND_INTERVAL, Swapper, Swaps};
use crate::connection::Client;
use crate::databases::{database_index_of, index_selected_by_name};
use base::{DatabaseId, MappingEpoch, OrdSet, Time};
use catalog::state::databases::{is_consistent, is_local};
use catalog::state::swaps::OpenSwap;
use catalog::view::CatalogView;
use command::spec::Group;
use command::{Scope, Spec, id};
use env::Io;
use env::api::ClientId;
use env::request::{ConnectionId, Waiter};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::Op;

/// The commands that wait for a swap.
#[derive(Debug, Default)]
pub(crate) struct SwapHold {
    /// The clients that are resumed at the next tick or change of the mapping.
    held: OrdSet<ClientId>,
    /// The local databases that lack the fence of their last swap, each with its epoch.
    unfenced: Vec<(DatabaseId, MappingEpoch)>,
    next_fence: Time,
}

impl SwapHold {
    /// Whether any command may have to wait for a swap. Without a swap, a command pays only for this check.
    #[inline]
    pub(crate) fn is_on(&self, own: &Swaps, view: &CatalogView) -> bool {
        view.swaps.open().is_some() || !self.unfenced.is_empty() || !own.is_empty()
    }
}

impl Swaps {
    /// Whether a database is local, and a transaction that swaps may have taken effect in part.
    pub(crate) fn is_held_locally(&self, raft: &MultiRaft, database: DatabaseId) -> bool {
        let open = raft.view().swaps.open();
        is_local(database)
            && (self.by_client.values().any(|swap| swap.holds_local)
                || open.is_some_and(|open| {
                    may_have_effects(open) && open.moves(database) && raft.service().outage().is_none()
                }))
    }
}

impl Swapper<'_> {
    /// True if a command must wait for a swap. The command is then parsed again.
    pub(crate) fn must_wait(&mut self, connection: ConnectionId, spec: &Spec) -> bool {
        let (swaps, hold) = (&self.raft.view().swaps, &*self.swap_hold);

        let Some(client) = self.connections.at(connection) else { return false };
        let is_concerned = match self.raft.database(client.database()).filter(|_| uses_selected(spec)) {
            Some(selected) if is_consistent(selected) => {
                swaps.fenced().any(|it| it == selected || matches!(spec.id, id::MOVE | id::COPY))
            }
            Some(selected) => {
                self.swaps.is_held_locally(self.raft, selected)
                    || is_local(selected) && !hold.unfenced.is_empty()
            }
            None => {
                swaps.open().is_some()
                    && matches!(spec.id, id::DATABASE_CREATE | id::DATABASE_DROP | id::DATABASE_MODE)
            }
        };
        let (is_own, since) = (self.swaps.by_client.contains_key(&client.id()), client.arrived());
        is_concerned && !is_own && self.hold_for_swap(connection, since)
    }

    /// True if a command must wait for a swap whose transaction may already have been acknowledged. This
    /// applies to commands that reach no shard, and so can't be rejected by a fence. `Err` is the command's
    /// reply.
    pub(crate) fn must_wait_for_bound_swap(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<bool, RequestError> {
        let swaps = &self.raft.view().swaps;
        let is_decided = swaps.open().is_some_and(may_have_effects);
        let Some(client) =
            self.connections.at(connection).filter(|it| is_decided && !self.swaps.has_swap(it.id()))
        else {
            return Ok(false);
        };
        let takes_fenced = |spec: &Spec, args: &[&[u8]]| {
            let index = match (spec.id, spec.group, spec.scope) {
                (id::SELECT, ..) => index_selected_by_name(self.raft, spec, args),
                (id::DATABASE_SET, ..) => database_index_of(self.raft, args[2]),
                (id::JOB_START, ..) | (_, Group::Search, Scope::Node) => Some(client.database()),
                _ => None,
            };
            index.and_then(|it| self.raft.database(it)).is_some_and(|id| swaps.fenced().any(|it| it == id))
        };
        if !client.transaction.runs_any(spec, args, takes_fenced) {
            return Ok(false);
        }
        self.hold_for_swap(connection, client.arrived()).then_some(true).ok_or(RequestError::Swapped)
    }

    /// Suspends a client until the mapping may have changed. Returns false instead if its command, which
    /// arrived at `since`, should get its error.
    #[cold]
    pub(crate) fn hold_for_swap(&mut self, connection: ConnectionId, since: Time) -> bool {
        let Some(client) = self.connections.at(connection) else { return false };
        let is_cut_off = self.raft.service().outage().is_some() && client.needs_quorum(self.raft);
        if is_cut_off || self.env.now().since(since) >= self.env.config().request_timeout * 4 / 5 {
            return false;
        }
        base::mark!("command_held_for_swap");
        self.swap_hold.held.insert(client.id());
        self.connections.get(connection).into_iter().for_each(Client::hold);
        self.raft.observers_mut().subscribe_to_commits(self.env);
        true
    }

    /// Fences swapped local databases, and retries the held commands. Called at a tick or a catalog change.
    pub fn refresh_hold(&mut self) {
        let (view, now) = (self.raft.view(), self.env.now());
        let is_unfenced = |(id, at): &(DatabaseId, MappingEpoch)| {
            is_local(*id) && view.databases.contains(&Some(*id)) && local_fence(self.raft, *id) < *at
        };
        let unfenced: Vec<_> =
            view.swaps.moves().iter().map(|(id, at)| (*id, *at)).filter(is_unfenced).collect();
        let (hold, local) = (&mut *self.swap_hold, view.local_group);
        if unfenced != hold.unfenced || now >= hold.next_fence {
            (hold.unfenced, hold.next_fence) = (unfenced.clone(), now + RESEND_INTERVAL);
            for (database, epoch) in unfenced {
                let io = &mut Io::new(self.env, self.connections);
                self.raft.write(io, local, Waiter::None, &Op::FenceMapping(epoch, vec![database]));
            }
        }
        let held = std::mem::take(&mut self.swap_hold.held);
        self.connections.resume_held(held);
    }

    /// Ends the hold on local databases as soon as their fences are applied.
    #[inline]
    pub(crate) fn poll_local_fences(&mut self) {
        if self.swap_hold.unfenced.iter().any(|(id, at)| local_fence(self.raft, *id) >= *at) {
            self.refresh_hold();
        }
    }
}

fn local_fence(raft: &MultiRaft, database: DatabaseId) -> MappingEpoch {
    let local = raft.replica(raft.view().local_group);
    local.map(|local| local.machine().mapping().of(database)).unwrap_or_default()
}

/// Whether a command works on its connection's database.
pub(super) fn uses_selected(spec: &Spec) -> bool {
    matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
        || spec.group == Group::Search
        || matches!(spec.id, id::EXEC | id::WATCH | id::MIGRATE | id::JOB_START)
}

/// Whether a swap's transaction may have taken effect, at least in part.
fn may_have_effects(swap: &OpenSwap) -> bool {
    swap.is_bound || swap.is_partly_committed()
}
