//! WATCH: reads the versions of keys from their shards. EXEC commits only if the versions are unchanged. A
//! missing key has no version, so a second, logged request gives it one.
//!
//! A WATCH may take effect at any moment before its reply is sent. So if the rest of its transaction has
//! arrived with it, and no other command lies in between, the WATCH is *deferred*: it takes effect together
//! with the EXEC, and its OK is withheld until then. No key can change in between, so no version is needed.
//!
//! Invariant: if the OK of a deferred WATCH is sent before the EXEC's reply, the EXEC aborts.

use super::{WATCHED_MAX, WatchedKey, is_immediate};
use crate::connection::{Acknowledgement, Client};
use crate::frontend::Frontend;
use base::{GroupId, OrdMap, Revision};
use bytes::Bytes;
use command::{Spec, id};
use env::request::{ConnectionId, ReplyTicket, Waiter};
use resp::request::{Progress, Reader};
use shard::errors::RequestError;
use shard::op::{Args, Invocation, Op, args_of};

/// The version of a watched key until its shard has replied. No key ever has it.
const VERSION_PENDING: Revision = Revision(u64::MAX - 1);

/// The version of a missing watched key while its watch is being logged. No key ever has this version.
const VERSION_LOGGING: Revision = Revision(u64::MAX - 2);

/// A WATCH is deferred only if its transaction ends within this many bytes of input.
const LOOK_AHEAD_BYTES_MAX: usize = 64 << 10;

impl Frontend<'_> {
    /// Decides whether the WATCH that is about to be dispatched is deferred. `rest` is the input behind it.
    pub(crate) fn plan_watch(&mut self, connection: ConnectionId, rest: &[u8]) {
        let Some(client) = self.connections.get(connection) else { return };
        client.transaction.defers_watch =
            client.can_withhold() && !client.transaction.has_deferred_watch && ends_watch_at_once(rest);
    }

    /// WATCH: reads the keys' versions from their shards, and replies OK once all are known.
    pub(super) fn watch(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        let Some(invocation) = self.invocation(connection, spec, args) else { return };
        let watched = self.connections.get(connection).map_or(0, |client| client.transaction.watched());
        if watched + args.len() - 1 > WATCHED_MAX {
            let error = format!(
                "ERR not watched: a client watches at most {WATCHED_MAX} keys (watched-keys-max); its earlier watches remain"
            );
            return self.connections.reply_error(connection, error);
        }
        if let Some(client) = self.connections.get(connection)
            && std::mem::take(&mut client.transaction.defers_watch)
            && client.can_withhold()
        {
            base::mark!("watch_deferred");
            client.transaction.has_deferred_watch = true;
            return self.connections.acknowledge(connection, Acknowledgement::Watch);
        }
        let mut keys: OrdMap<GroupId, Args<'_>> = OrdMap::new();
        for key in &args[1..] {
            let of_group = keys.entry(self.raft.view().group_of(invocation.database, key));
            of_group.or_insert_with(|| Args::from(&args[..1])).push(key);
        }
        let ticket = self.connections.ticket(connection, None);
        let Some(client) = self.connections.get(connection) else { return };
        let (index, database) = (client.database(), invocation.database);
        for (group, args) in &keys {
            client.transaction.watched.extend(args[1..].iter().map(|key| WatchedKey {
                index,
                database,
                epoch: invocation.epoch,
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
        let logs_watches = !base::bug!(self.env.config().bugs.watch_skips_missing_keys);
        let Some(client) = self.connections.of(ticket) else { return };
        let watched = &mut client.transaction.watched;
        let versions = match versions {
            Ok(versions) => versions,
            Err(error) => {
                watched.retain(|key| key.ticket != ticket);
                // Whether the watch was logged doesn't matter, since an unused watch has no effect.
                let error = if error.is_unknown() { RequestError::TimedOut } else { error };
                return self.connections.reply(ticket, &error.to_resp());
            }
        };
        let is_pending = |key: &WatchedKey| {
            key.ticket == ticket && matches!(key.version, VERSION_PENDING | VERSION_LOGGING)
        };
        let (mut missing, mut route) = (vec![Bytes::from_static(b"watch")], None);
        let pending = watched.iter_mut().filter(|key| is_pending(key) && key.group == group);
        for (watched, version) in pending.zip(versions.as_chunks::<8>().0) {
            let version = Revision(u64::from_le_bytes(*version));
            if logs_watches && (watched.version, version) == (VERSION_PENDING, Revision::NONE) {
                missing.push(watched.key.clone());
                (watched.version, route) = (VERSION_LOGGING, Some((watched.database, watched.epoch)));
            } else {
                watched.version = version;
            }
        }
        if let Some((database, epoch)) = route {
            let (spec, args) = (command::by_id(id::WATCH).expect("it is in the table"), args_of(&missing));
            let (protocol, dialect) = (client.protocol(), self.env.dialect());
            let watch = Invocation { spec, database, target: None, epoch, protocol, dialect, args };
            self.write(group, Waiter::Watch(ticket), &Op::Watch(watch));
        } else if !watched.iter().any(is_pending) {
            self.connections.reply(ticket, b"+OK\r\n");
        }
    }
}

/// Whether the OK of a client's deferred WATCH has left too early, because an error reply had to follow it.
pub(super) fn has_lost_watch(client: &Client) -> bool {
    client.transaction.has_deferred_watch && !client.withholds_watch()
}

/// Whether `input` begins with UNWATCH, or with a whole transaction from MULTI to EXEC or DISCARD.
fn ends_watch_at_once(input: &[u8]) -> bool {
    let mut rest = &input[..input.len().min(LOOK_AHEAD_BYTES_MAX)];
    let (mut reader, mut in_multi) = (Reader::default(), false);
    while let Ok(Progress::Command { consumed }) = reader.next(rest) {
        let args: Args<'_> = reader.args(rest).collect();
        let Ok(spec) = command::resolve(&args) else { return false };
        match (spec.id, in_multi) {
            (id::UNWATCH, false) | (id::EXEC | id::DISCARD, true) => return true,
            (id::MULTI, false) => in_multi = true,
            (_, true) if !is_immediate(spec, &args) => {}
            _ => return false,
        }
        rest = &rest[consumed..];
    }
    false
}
