//! The numbers of keys in INFO, DATABASE INFO and DATABASE LIST.
//!
//! A node that lacks a replica of some shards gathers their counts from other nodes before it replies, so
//! that the numbers cover the same keys as DBSIZE. Unlike DBSIZE, these commands take no locks and need no
//! quorum.

use super::inspector::{Extent, Inspector};
use crate::args::owned_args;
use crate::frontend::Frontend;
use base::codec::{Decode, Encode};
use base::{DatabaseId, GroupId, Index, NodeId, OrdMap};
use bytes::Bytes;
use catalog::Feature;
use catalog::state::databases::is_consistent;
use command::{Spec, id};
use env::request::{ConnectionId, ReplyTicket};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use shard::op::args_of;
use status::model::DatabaseStatus;

/// The keys of one replica, as its node reports them.
#[derive(Debug)]
pub(crate) struct ShardKeys {
    shard: GroupId,
    /// The replica's applied index. Of several reports on one shard, the most advanced report counts.
    applied: Index,
    /// For each database, the number of keys and the number of keys with a TTL.
    databases: OrdMap<DatabaseId, (u64, u64)>,
}

base::codec!(ShardKeys { shard, applied, databases });

/// A client's command that waits for other nodes' counts.
#[derive(Debug)]
pub(super) struct CountingCommand {
    protocol: Protocol,
    spec: &'static Spec,
    args: Vec<Bytes>,
}

impl Inspector<'_> {
    /// The reply to INFO, DATABASE INFO or DATABASE LIST. Without `counts`, this node's replicas are counted.
    pub(crate) fn reply_with_key_counts(
        &self,
        connection: ConnectionId,
        protocol: Protocol,
        spec: &Spec,
        args: &[&[u8]],
        counts: Option<&[ShardKeys]>,
    ) -> Bytes {
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, protocol);
        match spec.id {
            id::INFO => out.verbatim(
                *b"txt",
                self.info_text(self.status_for(connection, Extent::Info(&args[1..])), &args[1..], counts)
                    .as_bytes(),
            ),
            id::DATABASE_INFO => {
                self.describe_database(args[2], counts, &mut out).unwrap_or_else(|it| out.error(it))
            }
            _ => self.list_databases(counts, &mut out),
        }
        reply.into()
    }

    /// The status of the databases. `counts`, if given, supplies the key counts of consistent databases.
    pub(crate) fn counted_databases(&self, all: bool, counts: Option<&[ShardKeys]>) -> Vec<DatabaseStatus> {
        let Some(catalog) = self.raft.catalog() else { return Vec::new() };
        let listed = self.database_statuses(catalog, all);
        let Some(counts) = counts else { return listed };
        let mut databases = self.database_statuses(catalog, true);
        for (database, record) in databases.iter_mut().zip(catalog.databases().values()) {
            if is_consistent(record.id) {
                let parts = counts.iter().filter_map(|shard| shard.databases.get(&record.id));
                (database.keys, database.volatile) = parts.fold((0, 0), |(keys, volatile), part| {
                    (part.0.saturating_add(keys), part.1.saturating_add(volatile))
                });
            }
        }
        databases.retain(|it| it.keys > 0 || listed.iter().any(|known| known.index == it.index));
        databases
    }
}

impl Frontend<'_> {
    /// Asks other nodes for the key counts of the shards that this node lacks, and replies to the command
    /// once the counts have arrived. Returns false if there is nothing to ask for, and the caller must reply.
    pub(crate) fn gather_key_counts(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let is_lacking =
            |shard: &&GroupId| self.raft.replica(**shard).is_none_or(|it| it.machine().keyspace().is_none());
        let leader =
            |shard: &GroupId| self.raft.leader_of(self.env, *shard).filter(|it| self.env.is_in_contact(*it));
        let leaders: Vec<Option<NodeId>> =
            self.raft.view().shards.iter().filter(is_lacking).map(leader).collect();
        let is_needed = !leaders.is_empty() && self.env.supports(Feature::KeyCounts);
        let Some(client) = self.connections.at(connection).filter(|_| is_needed) else { return false };
        let args = owned_args(args);
        let command = CountingCommand { protocol: client.protocol(), spec: client.current(), args };
        // If a shard has no known leader, ask all nodes, since any of them may have a replica.
        let asks_all = leaders.contains(&None);
        self.gather_keys(connection, command, |node| asks_all || leaders.contains(&Some(node)));
        true
    }

    /// Replies to a command whose reports have arrived.
    pub(super) fn reply_with_reports(
        &mut self,
        ticket: ReplyTicket,
        CountingCommand { protocol, spec, args }: CountingCommand,
        reports: impl Iterator<Item = Bytes>,
    ) {
        let mut counts: Vec<ShardKeys> =
            reports.flat_map(|it| Vec::<ShardKeys>::from_bytes(it).unwrap_or_default()).collect();
        counts.sort_by_key(|it| (it.shard, std::cmp::Reverse(it.applied)));
        counts.dedup_by_key(|it| it.shard);
        let reply = self.inspector().reply_with_key_counts(
            ticket.connection(),
            protocol,
            spec,
            &args_of(&args),
            Some(&counts),
        );
        self.connections.reply(ticket, &reply);
    }
}

/// The counts of this node's replicas of these shards.
pub(crate) fn own_key_counts(raft: &MultiRaft, shards: &[GroupId]) -> Vec<ShardKeys> {
    let count = |shard: &GroupId| {
        let machine = raft.replica(*shard)?.machine();
        let keyspace = machine.keyspace()?;
        let databases =
            keyspace.database_ids().into_iter().map(|id| (id, (keyspace.len(id), keyspace.volatile_len(id))));
        Some(ShardKeys { shard: *shard, applied: machine.applied(), databases: databases.collect() })
    };
    shards.iter().filter_map(count).collect()
}

/// This node's report on the topic of keys.
pub(super) fn key_report(raft: &MultiRaft) -> Bytes {
    own_key_counts(raft, &raft.view().shards).to_bytes()
}
