//! WATCH: reads the versions of keys from their shards. EXEC commits only if they are unchanged.

use super::{WATCHED_MAX, WatchedKey};
use crate::frontend::Frontend;
use base::{GroupId, Revision};
use bytes::Bytes;
use command::Spec;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use shard::errors::RequestError;
use shard::op::{Args, Invocation, Op};
use std::collections::BTreeMap;

/// The version of a watched key until its shard has replied. No key ever has it.
const VERSION_PENDING: Revision = Revision(u64::MAX - 1);

impl Frontend<'_> {
    /// WATCH: reads the keys' versions from their shards, and replies OK once all are known.
    pub(super) fn watch(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        let Some(invocation) = self.invocation(connection, spec, args) else { return };
        let watched = self.connections.get(connection).map_or(0, |client| client.transaction.watched());
        if watched + args.len() - 1 > WATCHED_MAX {
            let error = format!(
                "ERR not watched: a client watches at most {WATCHED_MAX} keys (watched-keys-max); its earlier watches remain"
            );
            return self.reply_error(connection, error);
        }
        let mut keys: BTreeMap<GroupId, Args<'_>> = BTreeMap::new();
        for key in &args[1..] {
            let of_group = keys.entry(self.raft.view().group_of(invocation.database, key));
            of_group.or_insert_with(|| Args::from_slice(&args[..1])).push(key);
        }
        let ticket = self.connections.ticket(connection, None);
        let Some(client) = self.connections.get(connection) else { return };
        let (index, database) = (client.database, invocation.database);
        for (group, args) in &keys {
            client.transaction.watched.extend(args[1..].iter().map(|key| WatchedKey {
                index,
                database,
                group: *group,
                key: Bytes::copy_from_slice(key),
                version: VERSION_PENDING,
                ticket,
            }));
        }
        // Later commands depend on these versions.
        client.suspend();
        for (group, args) in keys {
            self.read(group, Waiter::Watch(ticket), &Op::Command(Invocation { args, ..invocation.clone() }));
        }
    }

    /// Handles one shard's versions for a WATCH.
    pub fn handle_watch_versions(
        &mut self,
        ticket: ReplyTicket,
        group: GroupId,
        versions: Result<Bytes, RequestError>,
    ) {
        let Some(client) = self.connections.of(ticket) else { return };
        let watched = &mut client.transaction.watched;
        let is_pending = |key: &WatchedKey| key.ticket == ticket && key.version == VERSION_PENDING;
        match &versions {
            Ok(versions) => {
                let (versions, _) = versions.as_chunks::<8>();
                let pending = watched.iter_mut().filter(|key| is_pending(key) && key.group == group);
                for (watched, version) in pending.zip(versions) {
                    watched.version = Revision(u64::from_le_bytes(*version));
                }
            }
            Err(_) => watched.retain(|key| key.ticket != ticket),
        }
        let waits = watched.iter().any(is_pending);
        match versions {
            Ok(_) if waits => {}
            Ok(_) => self.connections.reply(ticket, b"+OK\r\n"),
            Err(error) => self.connections.reply(ticket, &error.to_resp()),
        }
    }
}
