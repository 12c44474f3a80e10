//! The catalog read barrier: this node asks the meta group's leader for the catalog's log index, and waits
//! until it has applied that index. A command passes the barrier in two cases:
//! - The command names a script, function, search index or database that this node doesn't know. The name may
//!   just have been created through another node.
//! - The command depends on the current catalog, and no shard would notice a stale catalog. An example is
//!   SELECT by name after a swap.
//!
//! If the meta group has no majority, any shard can confirm a database's name instead. No database is swapped
//! or dropped before every shard has logged a fence.

use crate::connection::Connections;
use crate::databases::{index_selected_by_name, knows_database};
use crate::frontend::Frontend;
use crate::indexes::{INDEX_UNCONFIRMED, knows_index};
use crate::scripts::map_reduce::is_map_reduce;
use crate::swap::Swaps;
use base::{GroupId, Index, OrdMap, Revision, Time};
use bytes::Bytes;
use catalog::state::databases::is_consistent;
use command::spec::Group;
use command::{Scope, Spec, id};
use coordinator::Coordinator;
use env::api::ClientId;
use env::request::{ConnectionId, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use script::Sha;
use shard::errors::RequestError;
use shard::op::{Op, Transaction, Watched, args_of};

const CATALOG_LAGS: &str =
    "TRYAGAIN not executed: this node's catalog lags behind its cluster's; use another node";

/// The number of keys that `probe_mapping` tries, to find a key whose shard has a majority.
const PROBE_KEYS: u16 = 1_000;

/// The clients whose command waits for a catalog read barrier.
#[derive(Debug, Default)]
pub(crate) struct CatalogSyncs {
    clients: OrdMap<ClientId, CatalogSync>,
}

impl CatalogSyncs {
    /// Drops a client's barrier.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.clients.remove(&client);
    }
}

/// The state of one client's catalog read barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CatalogSync {
    /// Asking the meta group's leader for its index.
    Querying,
    /// Asking a shard whether it accepts this node's mapping epoch.
    Probing,
    /// Waiting, at most until this time, for the local catalog to reach the leader's index. The index is
    /// `None` if the request has failed.
    Applying(Option<Index>, Time),
    /// The local catalog doesn't advance, as on a stalled disk.
    TimedOut,
    /// The leader didn't answer.
    Failed,
    /// The catalog is current: the client's command is parsed again and answered.
    Done,
}

/// A handle that takes clients' commands through the catalog read barrier.
#[derive(Debug)]
pub struct CatalogBarrier<'a> {
    pub(crate) catalog_syncs: &'a mut CatalogSyncs,
    pub(crate) swaps: &'a Swaps,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
}

impl CatalogBarrier<'_> {
    /// Asks the meta group's leader for its index.
    fn start(&mut self, id: ClientId) {
        self.catalog_syncs.clients.insert(id, CatalogSync::Querying);
        let io = &mut Io::new(self.env, self.connections);
        self.raft.read_op(io, GroupId::META, Waiter::CatalogSync(id), &Op::Catalog(b""));
    }

    /// Confirms the databases that a command selects by name, by a read that a shard rejects if the mapping
    /// is stale. Returns false if no shard has a majority.
    #[cold]
    fn probe_mapping(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        let view = self.raft.view();
        let mut keys = (0..PROBE_KEYS).map(u16::to_be_bytes).map(|key| (key, view.slots.group_of_key(&key)));
        let served = keys.find(|(_, group)| !self.raft.leaders().lacks_majority(self.env, *group));
        let Some(((key, group), client)) = served.zip(self.connections.at(connection)) else { return false };
        let queued = client.transaction.commands().iter();
        let watched = queued
            .map(|(spec, args)| index_selected_by_name(self.raft, spec, &args_of(args)))
            .chain([index_selected_by_name(self.raft, spec, args)])
            .filter_map(|index| self.raft.database(index?).filter(|id| is_consistent(*id)))
            .map(|database| Watched { database, key: &key, version: Revision::NONE })
            .collect();
        let (id, probe) =
            (client.id(), Transaction { watched, epoch: view.swaps.epoch(), ..Default::default() });
        self.catalog_syncs.clients.insert(id, CatalogSync::Probing);
        let io = &mut Io::new(self.env, self.connections);
        self.raft.read_op(io, group, Waiter::CatalogSync(id), &Op::Transaction(probe));
        true
    }

    /// True if a command names a job, or an unknown script, index or database, and must wait for a catalog
    /// read barrier.
    fn must_wait(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<bool, Bytes> {
        let needs_current = self.needs_current(connection, spec, args);
        let lacks_database = self.names_unknown_database(connection, spec, args);
        let Some(client) = self.connections.get(connection) else { return Ok(false) };
        let (id, mut lacks_index) = (client.id(), false);
        let knows = if spec.group == Group::Search {
            let index = client.database();
            lacks_index = !knows_index(self.raft, index, spec, args) || needs_current && spec.is_write();
            !lacks_index
        } else if spec.scope == Scope::Script {
            knows_script(self.raft, self.coordinator, spec, args[1])
        } else if spec.id == id::EXEC && client.transaction.contains(names_catalog_entry) {
            let (index, queued) = (client.database(), client.transaction.commands().iter());
            let named: Vec<_> = queued
                .filter(|(spec, _)| names_catalog_entry(spec))
                .map(|(spec, args)| (*spec, args[1].clone()))
                .collect();
            let (others, searches): (Vec<_>, Vec<_>) =
                named.into_iter().partition(|(spec, _)| spec.group != Group::Search);
            lacks_index =
                !searches.iter().all(|(spec, name)| knows_index(self.raft, index, spec, &[b"", name]));
            !lacks_index
                && others.iter().all(|(spec, name)| knows_script(self.raft, self.coordinator, spec, name))
        } else {
            // A job's state changes without any command, so only the meta group's leader is sure to know it.
            spec.container() != id::JOB || matches!(spec.id, id::JOB | id::JOB_START | id::JOB_HELP)
        };
        if knows && !lacks_database && !needs_current {
            // A finished barrier must not be reused: the next unknown name may be newer.
            self.catalog_syncs.forget(id);
            return Ok(false);
        }
        match self.catalog_syncs.clients.get(&id).copied() {
            Some(ended @ (CatalogSync::Done | CatalogSync::TimedOut | CatalogSync::Failed)) => {
                self.catalog_syncs.forget(id);
                // If the barrier has failed, an unknown script just gets its usual error. Other cases need a
                // retryable error: a job's stale state would look current, a program would create an index
                // that is reported missing, and ERR wouldn't stop a pipeline.
                let error = match ended {
                    CatalogSync::Done => return Ok(false),
                    _ if lacks_index => INDEX_UNCONFIRMED,
                    CatalogSync::TimedOut if spec.container() == id::JOB || needs_current => CATALOG_LAGS,
                    _ if !needs_current && !lacks_database => return Ok(false),
                    _ if self.raft.leaders().lacks_majority(self.env, GroupId::META) => {
                        return Err(RequestError::NoQuorum(GroupId::META).to_resp());
                    }
                    _ => return Err(RequestError::TimedOut.to_resp()),
                };
                return Err(format!("-{error}\r\n").into());
            }
            Some(_) => {}
            None if knows
                && !lacks_database
                && self.raft.leaders().lacks_majority(self.env, GroupId::META)
                && self.probe_mapping(connection, spec, args) => {}
            None => {
                base::mark!("catalog_sync_started");
                self.start(id);
            }
        }
        self.connections.suspend(connection);
        Ok(true)
    }

    /// Whether a stale catalog could give a command the wrong database, function or search indexes without
    /// any shard noticing.
    fn needs_current(&self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        let Some(client) = self.connections.at(connection) else { return false };
        let needs_current = |spec: &Spec, args: &[&[u8]]| {
            let uses_selected = match spec.scope {
                // A change of a function doesn't wait for a stalled node, so such a node may have missed one.
                Scope::Script => {
                    is_map_reduce(spec, args)
                        || matches!(spec.id, id::FCALL | id::FCALL_RO) && self.env.just_resumed()
                }
                Scope::Node => spec.group == Group::Search || spec.id == id::JOB_START,
                // A flush must know all search indexes, to drop them.
                _ => matches!(spec.id, id::FLUSHDB | id::FLUSHALL),
            };
            let named =
                index_selected_by_name(self.raft, spec, args).and_then(|index| self.raft.database(index));
            let takes_number = matches!(spec.id, id::DATABASE_DROP | id::DATABASE_MODE | id::DATABASE_SET)
                || matches!(spec.id, id::DATABASE_INFO | id::DATABASE_LIST) && self.env.just_resumed()
                || uses_selected && client.needs_quorum(self.raft);
            // Without the catalog's quorum, skip the barrier for numbers: a catalog change fails anyway, and
            // a read must still work. A selection by name is always confirmed, because it outlasts its
            // command.
            named.is_some_and(is_consistent)
                || takes_number && !self.raft.leaders().lacks_majority(self.env, GroupId::META)
        };
        // A transaction that has opened a swap has the current mapping.
        client.transaction.runs_any(spec, args, needs_current) && !self.swaps.has_swap(client.id())
    }

    fn names_unknown_database(&self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        let is_unknown = |spec: &Spec, args: &[&[u8]]| {
            matches!(spec.id, id::SELECT | id::SWAPDB)
                && !args[1..].iter().all(|arg| knows_database(self.raft, arg))
        };
        self.connections.at(connection).is_some_and(|it| {
            it.transaction.runs_any(spec, args, is_unknown) && !self.swaps.has_swap(it.id())
        })
    }

    /// Handles the leader's index, or a shard's reply to a probe. On an error the barrier ends at once.
    pub fn handle_index(&mut self, client: ClientId, reply: Result<Bytes, RequestError>) {
        let Some(sync) = self.catalog_syncs.clients.get_mut(&client) else { return };
        let index = reply.ok().and_then(|reply| match sync {
            CatalogSync::Probing => Some(0),
            _ => reply[..].try_into().ok().map(u64::from_le_bytes),
        });
        let until = self.env.now() + self.env.config().request_timeout / 2;
        *sync = CatalogSync::Applying(index.map(Index), until);
    }

    /// Resumes the clients whose barrier the local catalog has reached.
    pub(crate) fn resume_clients(&mut self) {
        let known = self.raft.replica(GroupId::META).map_or(Index::ZERO, |meta| meta.machine().applied());
        for (client, sync) in &mut self.catalog_syncs.clients {
            *sync = match *sync {
                CatalogSync::Applying(None, _) => CatalogSync::Failed,
                CatalogSync::Applying(Some(index), _) if index <= known => CatalogSync::Done,
                CatalogSync::Applying(_, until) if until <= self.env.now() => CatalogSync::TimedOut,
                _ => continue,
            };
            if let Some(connection) = self.connections.find(*client) {
                self.connections.resume(connection);
            }
        }
    }
}

impl Frontend<'_> {
    /// True if a command must wait until the names and database numbers that it uses are known to be current.
    /// The command is then parsed again. `Err` holds the command's error reply.
    pub(crate) fn must_wait_for_mapping(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<bool, Bytes> {
        Ok(self.barrier().must_wait(connection, spec, args)?
            || self
                .swapper()
                .must_wait_for_bound_swap(connection, spec, args)
                .map_err(|error| error.to_resp())?)
    }
}

/// True if this node can resolve the script or function name from its local catalog.
pub(crate) fn knows_script(
    raft: &MultiRaft,
    coordinator: &mut Coordinator,
    spec: &Spec,
    name: &[u8],
) -> bool {
    match spec.id {
        id::EVALSHA | id::EVALSHA_RO => {
            Sha::parse(name).is_none_or(|sha| coordinator.script_source(raft, sha).is_some())
        }
        id::FCALL | id::FCALL_RO => {
            let name = str::from_utf8(name).unwrap_or_default();
            raft.catalog().is_some_and(|meta| meta.scripts().function(name).is_some())
        }
        _ => true,
    }
}

/// Whether a command's first argument names a script, a function or a search index.
fn names_catalog_entry(spec: &Spec) -> bool {
    spec.scope == Scope::Script || (spec.group, spec.scope) == (Group::Search, Scope::Cluster)
}

#[cfg(test)]
mod tests {
    use crate::testing::{CLIENT, Fixture, parse};

    #[test]
    fn a_job_is_not_reported_from_a_catalog_that_lags() {
        let ((mut node, connection), (spec, args)) = (Fixture::new(), parse("job status j"));
        assert_eq!(node.frontend().barrier().must_wait(connection, spec, &args), Ok(true));
        node.frontend().barrier().handle_index(CLIENT, Ok(5u64.to_le_bytes().to_vec().into()));
        node.frontend().barrier().resume_clients();
        assert_eq!(node.frontend().barrier().must_wait(connection, spec, &args), Ok(true));
        node.advance_ms(10_000);
        node.frontend().barrier().resume_clients();
        let error = format!("-{}\r\n", super::CATALOG_LAGS);
        assert_eq!(node.frontend().barrier().must_wait(connection, spec, &args), Err(error.into()));
    }
}
