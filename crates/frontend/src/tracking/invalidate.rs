//! Invalidation messages for client-side caching (CLIENT TRACKING).
//!
//! Invalidations come from the changes that this node's own replicas apply (`take_key_changes`, in
//! `flush_invalidations`). So none is lost with a leader or a link, and none precedes its commit. A replica
//! may lag behind the leader that served a read, so a client may get an invalidation for a change that it has
//! already seen, but it never misses one.
//!
//! A read's keys are tracked before the read is submitted, and an invalidation is ordered after all replies
//! that may predate its change.
//!
//! When the changed keys can't be known (a replica was replaced by a snapshot, a shard has no leader for
//! longer than an election takes, databases were swapped), clients are told to flush their whole cache. A
//! shard without a local replica can't be observed, so every reply from it is followed by its own
//! invalidation. A client in broadcast mode may also cache what other connections have read, so it is told
//! to flush for as long as a shard isn't observed.

use super::{Invalidator, Tracker, TrackingTable};
use crate::connection::Connections;
use crate::connection::ids::public_id;
use crate::pubsub::INVALIDATE_CHANNEL;
use base::{Duration, GroupId, OrdMap, OrdSet};
use bytes::Bytes;
use command::Spec;
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use keyspace::ChangedKey;
use multiraft::MultiRaft;
use resp::{Protocol, Writer};

/// While changes can't be observed, clients in broadcast mode are told at this interval to flush their
/// caches.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

impl TrackingTable {
    /// True if the client caches the reads of its current command.
    pub(crate) fn caches_replies(&self, connections: &Connections, connection: ConnectionId) -> bool {
        connections.at(connection).and_then(|it| self.of(it.id())).is_some_and(Tracker::caches)
    }

    /// True if this node sees all changes of a group promptly: it has a replica, the group has a leader, and
    /// the disk keeps up.
    pub(crate) fn observes_changes(&self, raft: &MultiRaft, group: GroupId) -> bool {
        raft.replica(group).is_some_and(|replica| replica.machine().keyspace().is_some())
            && !self.unobserved.contains(&group)
    }

    /// Clears the CLIENT CACHING flag after the command or transaction that it applied to.
    pub(crate) fn end_caching(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionId,
        name: &[u8],
    ) {
        let Some(client) = connections.get(connection) else { return };
        let in_multi = client.transaction.in_multi();
        let id = client.id();
        if let Some(tracker) = self.of_mut(id)
            && !in_multi
            && !name.eq_ignore_ascii_case(b"client")
        {
            tracker.caching = false;
        }
    }

    /// The id of the client that receives the invalidations for `id`: 0 without redirection, -1 if tracking
    /// is off.
    pub(crate) fn redirection(&self, env: &Env, raft: &MultiRaft, id: ClientId) -> i64 {
        let Some(tracker) = self.of(id) else { return -1 };
        tracker.redirect.map_or(0, |target| public_id(env, raft, target) as i64)
    }
}

impl Connections {
    fn has_tracked_in_flight(&self, id: ClientId) -> bool {
        let Some(connection) = self.find(id) else { return false };
        self.at(connection).is_some_and(|client| client.has_tracked_in_flight())
    }
}

impl Invalidator<'_> {
    /// Tracks the keys of a read; call it before the read is submitted. Returns whether the client caches the
    /// reply.
    pub(crate) fn track_read(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        let Some(id) = self.connections.id_of(connection) else { return false };
        let Some(tracker) = self.tracking.of(id).filter(|tracker| tracker.caches()) else {
            return false;
        };
        if !spec.is_readonly() {
            return false;
        }
        if !tracker.broadcast {
            // Evict first: the keys of this read must stay tracked, since its reply is still to come.
            self.trim_tracking_table();
            for key in spec.keys(args) {
                self.tracking.mark(id, key);
            }
        }
        true
    }

    /// Orders a tracking client's invalidations after the reply of its current script.
    pub(crate) fn track_script_reply(&mut self, connection: ConnectionId) {
        let Some(id) = self.connections.id_of(connection) else { return };
        if self.tracking.of(id).is_some() {
            self.connections.track_reply(connection);
        }
    }

    /// Orders a tracking client's invalidations after the reply of its write, since the client may cache the
    /// written values. If the keys' groups aren't `observed`, a BCAST client gets the keys' invalidation
    /// right after the reply.
    pub(crate) fn track_write(
        &mut self,
        connection: ConnectionId,
        observed: bool,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        let Some(id) = self.connections.id_of(connection) else { return };
        let Some(tracker) = self.tracking.of(id) else { return };
        let broadcast = tracker.broadcast;
        self.connections.track_reply(connection);
        if broadcast && !observed {
            self.invalidate_read(connection, spec, args);
        }
    }

    /// Applies CLIENT TRACKING to a cross-shard command that was just submitted. `tracked` is the result of
    /// `track_read`.
    pub(crate) fn track_cross_shard(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        tracked: bool,
    ) {
        let Some(client) =
            self.connections.get(connection).filter(|_| tracked || self.raft.observers().is_tracking())
        else {
            return;
        };
        let index = client.database();
        let observes = |key| self.tracking.observes_changes(self.raft, self.raft.group_at(index, key));
        let observed = spec.keys(args).iter().all(|key| observes(key));
        if tracked {
            self.connections.track_reply(connection);
            if !observed {
                self.invalidate_read(connection, spec, args);
            }
        } else if spec.is_write() {
            self.track_write(connection, observed, spec, args);
        }
    }

    /// Updates the set of unobserved groups. When a group becomes unobserved, clients are told to flush their
    /// caches.
    pub(crate) fn tick(&mut self) {
        if !self.raft.observers().is_tracking() {
            return;
        }
        let prompt = self.env.disk().is_responsive(self.env.now(), self.env.config().election_timeout);
        let is_lost = |group: &GroupId| {
            let missing = self.raft.leaders().hint(*group).and_then(|state| state.missing_since);
            missing.is_some_and(|since| self.env.now().since(since) > self.env.silence_timeout())
        };
        let unobserved: OrdSet<GroupId> = match prompt {
            true => self.raft.leaders().leaderless_shards().filter(is_lost).collect(),
            false => self.raft.view().shards.iter().copied().collect(),
        };
        let lost_any = !unobserved.is_subset(&self.tracking.unobserved);
        self.tracking.unobserved = unobserved;
        if lost_any {
            base::mark!("tracking_may_miss_changes");
            self.raft.observers_mut().report_unknown_changes();
        }
        self.flush_broadcast_clients();
    }

    fn flush_broadcast_clients(&mut self) {
        let now = self.env.now();
        if self.tracking.prefixes.is_empty()
            || self.raft.view().shards.iter().all(|shard| self.tracking.observes_changes(self.raft, *shard))
        {
            self.tracking.flushed_at = now;
        } else if now.since(self.tracking.flushed_at) >= FLUSH_INTERVAL
            && self.raft.view().failover.reports_missed_messages()
        {
            self.tracking.flushed_at = now;
            let clients: OrdSet<ClientId> = self.tracking.prefixes.values().flatten().copied().collect();
            clients.into_iter().for_each(|id| self.invalidate(id, None));
        }
    }

    /// Evicts tracked keys beyond `tracking-table-max-keys` or one share of a memory cap, and invalidates
    /// them at their clients.
    pub(crate) fn trim_tracking_table(&mut self) {
        let (keys_max, bytes_max) = (self.env.config().tracking_keys_max, self.env.config().share_bytes());
        while let Some(key) = self.tracking.next_victim(keys_max, bytes_max) {
            // The invalidation follows all tracked replies in flight, so the key needn't be tracked again.
            for id in self.tracking.take(&key) {
                self.invalidate(id, Some(&[&key]));
            }
        }
    }

    /// Turns the replicas' reporting of changed keys on or off, depending on whether any client tracks.
    pub(crate) fn update_tracking_enabled(&mut self) {
        self.raft.observers_mut().set_tracking(self.env, !self.tracking.is_empty());
        if !self.raft.observers().is_tracking() {
            self.tracking.unobserved = OrdSet::new();
        }
    }

    /// Turns tracking off for a client.
    pub(crate) fn disable_tracking(&mut self, id: ClientId) {
        self.tracking.disable(id);
        self.update_tracking_enabled();
    }

    /// Sends the invalidations for the queued changes, in order.
    pub(crate) fn flush_invalidations(&mut self) {
        let mut flushed = false;
        let mut broadcast: OrdMap<Bytes, OrdMap<Bytes, Option<ClientId>>> = OrdMap::new();
        for change in self.raft.observers_mut().take_key_changes() {
            match change.key {
                // One command may empty many databases.
                ChangedKey::All if flushed => {}
                ChangedKey::All => {
                    flushed = true;
                    self.invalidate_all();
                }
                ChangedKey::One(key) => {
                    flushed = false;
                    let key = Bytes::from(key);
                    self.invalidate_key(&key, change.author);
                    for (prefix, _) in self.tracking.prefixes_of(&key) {
                        let author = broadcast
                            .entry(prefix.clone())
                            .or_default()
                            .entry(key.clone())
                            .or_insert(change.author);
                        if *author != change.author {
                            *author = None;
                        }
                    }
                }
            }
        }
        for (prefix, keys) in broadcast {
            let clients: Vec<ClientId> = self
                .tracking
                .clients()
                .into_iter()
                .filter(|id| self.tracking.of(*id).is_some_and(|tracker| tracker.prefixes.contains(&prefix)))
                .collect();
            for id in clients {
                let no_loop = self.tracking.of(id).is_some_and(|tracker| tracker.no_loop);
                let changed = keys.iter().filter(|(_, author)| !(no_loop && **author == Some(id)));
                let changed: Vec<&[u8]> = changed.map(|(key, _)| &key[..]).collect();
                if !changed.is_empty() {
                    self.invalidate(id, Some(&changed));
                }
            }
        }
    }

    fn invalidate_key(&mut self, key: &[u8], author: Option<ClientId>) {
        for id in self.tracking.take(key) {
            let own = author == Some(id) && self.tracking.of(id).is_some_and(|tracker| tracker.no_loop);
            if own || self.connections.has_tracked_in_flight(id) {
                // Keep tracking the key: a NOLOOP client may cache its own write, and a reply in flight may
                // be newer than this change. Either way the next change must be reported.
                self.tracking.mark(id, key);
            }
            if !own {
                self.invalidate(id, Some(&[key]));
            }
        }
    }

    /// Tells all tracking clients that may have cached something to flush their caches.
    fn invalidate_all(&mut self) {
        self.tracking.clear();
        for id in self.tracking.clients() {
            let in_flight = self.connections.has_tracked_in_flight(id);
            if self.tracking.mark_flushed(id) || in_flight {
                self.invalidate(id, None);
            }
        }
    }

    /// Sends an invalidation of these keys, or of all if `None`, to a client or its redirection target.
    pub(crate) fn invalidate(&mut self, id: ClientId, keys: Option<&[&[u8]]>) {
        let Some(tracker) = self.tracking.of_mut(id) else { return };
        let redirect = tracker.redirect;
        let target = redirect.unwrap_or(id);
        let Some(connection) = self.connections.find_open(target) else {
            tracker.redirect_broken = true;
            self.push_redirect_broken(id, target);
            return;
        };
        let subscribed = self.subscriptions.is_subscribed(target);
        let Some(client) = self.connections.get(connection) else { return };
        let protocol = client.protocol();
        let write = |out: &mut Vec<u8>| {
            let mut writer = Writer::new(out, protocol);
            if protocol == Protocol::Resp3 {
                writer.push(2);
                writer.text("invalidate");
            } else {
                writer.push(3);
                writer.text("message");
                writer.text(INVALIDATE_CHANNEL);
            }
            match keys {
                Some(keys) => {
                    writer.array(keys.len());
                    keys.iter().for_each(|key| writer.bulk(key));
                }
                None => writer.null(),
            }
        };
        if redirect.is_some() && (protocol == Protocol::Resp3 || subscribed) {
            self.connections.push_message(connection, write);
        } else if redirect.is_none() && protocol == Protocol::Resp3 {
            self.connections.push_after_tracked(connection, write);
        }
    }

    /// Tells a client that its redirection target is gone.
    fn push_redirect_broken(&mut self, id: ClientId, target: ClientId) {
        let Some(connection) = self.connections.find(id) else { return };
        let Some(client) = self.connections.get(connection) else { return };
        if client.protocol() == Protocol::Resp3 {
            let target = public_id(self.env, self.raft, target);
            self.connections.push_after_tracked(connection, |out| {
                let mut writer = Writer::new(out, Protocol::Resp3);
                writer.push(2);
                writer.text("tracking-redir-broken");
                writer.count(target);
            });
        }
    }

    /// Invalidates a command's keys right after its reply, because their changes can't be observed.
    pub(crate) fn invalidate_read(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) {
        let Some(id) = self.connections.id_of(connection) else { return };
        let keys: OrdSet<&[u8]> = spec.keys(args).into_iter().collect();
        for key in keys {
            self.invalidate(id, Some(&[key]));
        }
    }

    /// Turns CLIENT TRACKING off for a connection, and closes the connection after its pending replies.
    pub(crate) fn close_after_reply(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.at(connection) {
            self.disable_tracking(client.id());
        }
        self.connections.close_after_reply(connection);
    }

    /// Tracks the keys that a client's scripts have accessed.
    pub(crate) fn track_script_accesses(
        &mut self,
        client: ClientId,
        mut keys: OrdSet<Bytes>,
        written: OrdSet<Bytes>,
    ) {
        let Some(tracker) = self.tracking.of(client) else { return };
        if tracker.broadcast {
            keys.extend(written);
        } else {
            self.trim_tracking_table();
            keys.iter().for_each(|key| self.tracking.mark(client, key));
        }
        let connection = self.connections.find(client);
        let index = connection
            .and_then(|connection| Some(self.connections.get(connection)?.database()))
            .unwrap_or_default();
        for key in &keys {
            if !self.tracking.observes_changes(self.raft, self.raft.group_at(index, key)) {
                self.invalidate(client, Some(&[key]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Tracker;
    use crate::testing::{CLIENT, Fixture};
    use env::api::ClientId;

    #[test]
    fn a_noloop_client_gets_only_the_invalidations_of_others() {
        let (mut node, _) = Fixture::new();
        node.state.tracking.enable(CLIENT, Tracker { no_loop: true, ..Tracker::default() });
        node.state.tracking.mark(CLIENT, b"k");
        for (author, pushed) in [(Some(CLIENT), ""), (None, ">2 $10 invalidate *1 $1 k"), (None, "")] {
            node.frontend().invalidator().invalidate_key(b"k", author);
            assert_eq!(node.take_output(), pushed);
        }
    }

    #[test]
    fn a_client_learns_that_its_redirection_target_is_gone() {
        let (mut node, _) = Fixture::new();
        node.state.tracking.enable(CLIENT, Tracker { redirect: Some(ClientId(7)), ..Tracker::default() });
        node.frontend().invalidator().invalidate(CLIENT, None);
        assert_eq!(node.take_output(), ">2 $21 tracking-redir-broken :7");
    }
}
