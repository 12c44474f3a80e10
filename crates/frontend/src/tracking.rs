//! The tracking table for client-side caching (CLIENT TRACKING): the tracking clients, and the keys that they
//! may have cached.
//!
//! In the default mode, a client gets one invalidation for a key that it has read. In broadcast mode, a
//! client gets an invalidation for every change of a key under its prefixes.
//!
//! As in Redis, keys are tracked by name, regardless of the database. Invariant: an entry may outlive the
//! cached value (its client has disconnected, or has dropped the value), but a cached value never outlives
//! its entry.

use crate::connection::Connections;
use crate::connection::reply::Reply;
use crate::pubsub::Subscriptions;
use base::{GroupId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use std::ops::Bound;

mod invalidate;

/// One client's tracking options and state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tracker {
    /// REDIRECT: the client that receives the invalidations.
    pub(crate) redirect: Option<ClientId>,
    /// BCAST: invalidate every key under `prefixes`, read or not.
    pub(crate) broadcast: bool,
    /// OPTIN: track only the reads after CLIENT CACHING YES.
    pub(crate) opt_in: bool,
    /// OPTOUT: track all reads except those after CLIENT CACHING NO.
    pub(crate) opt_out: bool,
    /// NOLOOP: no invalidations for the client's own writes.
    pub(crate) no_loop: bool,
    /// CLIENT CACHING applies to the next command.
    pub(crate) caching: bool,
    /// The redirection target has disconnected.
    pub(crate) redirect_broken: bool,
    /// The key prefixes of broadcast mode.
    pub(crate) prefixes: OrdSet<Bytes>,
    /// The client was told to flush its cache, and has read nothing since.
    flushed: bool,
}

/// The memory of a tracked key besides its name, and of each client that has read it.
const KEY_BYTES: usize = 200;
const ITEM_BYTES: usize = 16;

/// The tracking clients, and the keys that they have read.
#[derive(Debug, Default)]
pub(crate) struct TrackingTable {
    clients: OrdMap<ClientId, Tracker>,
    /// For each key, the clients that have read it since its last invalidation.
    keys: OrdMap<Bytes, OrdSet<ClientId>>,
    /// The number of (key, client) pairs in `keys`.
    items: usize,
    /// The total length of the names in `keys`.
    key_bytes: usize,
    /// By prefix, the clients in broadcast mode.
    prefixes: OrdMap<Bytes, OrdSet<ClientId>>,
    /// The last evicted key. The next eviction continues after it.
    eviction_cursor: Bytes,
    /// The groups whose changes this node doesn't see, or not promptly.
    unobserved: OrdSet<GroupId>,
    /// When the caches of broadcast clients were last known to be fresh: all shards were observed, or the
    /// clients were told to flush.
    flushed_at: Time,
}

impl Tracker {
    /// True if the client may cache the reads of its current command.
    fn caches(&self) -> bool {
        (!self.opt_in || self.caching) && !(self.opt_out && self.caching)
    }
}

impl TrackingTable {
    /// True if no client has tracking on.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// The number of tracking clients.
    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    /// The numbers of keys, of (key, client) pairs and of prefixes, for INFO.
    pub(crate) fn totals(&self) -> [usize; 3] {
        [self.keys.len(), self.items, self.prefixes.len()]
    }

    /// A client's tracker, if it has tracking on.
    pub(crate) fn of(&self, client: ClientId) -> Option<&Tracker> {
        self.clients.get(&client)
    }

    /// A client's tracker, mutable. The caller must not change the prefixes.
    pub(crate) fn of_mut(&mut self, client: ClientId) -> Option<&mut Tracker> {
        self.clients.get_mut(&client)
    }

    /// All tracking clients.
    pub(crate) fn clients(&self) -> Vec<ClientId> {
        self.clients.keys().copied().collect()
    }

    /// Turns tracking on for a client, or changes its options. New prefixes are added to its existing ones.
    pub(crate) fn enable(&mut self, client: ClientId, mut tracker: Tracker) {
        for prefix in &tracker.prefixes {
            self.prefixes.entry(prefix.clone()).or_default().insert(client);
        }
        if let Some(before) = self.clients.remove(&client) {
            tracker.prefixes.extend(before.prefixes);
        }
        self.clients.insert(client, tracker);
    }

    /// Turns tracking off for a client. Its entries in `keys` are skipped and removed lazily.
    fn disable(&mut self, client: ClientId) {
        let Some(tracker) = self.clients.remove(&client) else { return };
        for prefix in tracker.prefixes {
            if let Some(clients) = self.prefixes.get_mut(&prefix) {
                clients.remove(&client);
                if clients.is_empty() {
                    self.prefixes.remove(&prefix);
                }
            }
        }
        if self.clients.is_empty() {
            self.clear();
        }
    }

    /// Records that a client reads a key. Call this before the reply is known.
    pub(crate) fn mark(&mut self, client: ClientId, key: &[u8]) {
        if let Some(tracker) = self.clients.get_mut(&client) {
            tracker.flushed = false;
        }
        let added = match self.keys.get_mut(key) {
            Some(clients) => clients.insert(client),
            None => {
                self.key_bytes += key.len();
                self.keys.entry(Bytes::copy_from_slice(key)).or_default().insert(client)
            }
        };
        self.items += usize::from(added);
    }

    /// Removes a key's entry, and returns the key's readers that still track in the default mode.
    pub(crate) fn take(&mut self, key: &[u8]) -> OrdSet<ClientId> {
        let mut clients = self.keys.remove(key).inspect(|_| self.key_bytes -= key.len()).unwrap_or_default();
        self.items -= clients.len();
        clients.retain(|client| self.of(*client).is_some_and(|tracker| !tracker.broadcast));
        clients
    }

    /// Removes all tracked keys.
    pub(crate) fn clear(&mut self) {
        self.keys = OrdMap::new();
        (self.items, self.key_bytes) = (0, 0);
    }

    /// Records that a client is told to flush its cache. Returns false if the flush is unnecessary, because
    /// the client has read nothing since the last flush.
    fn mark_flushed(&mut self, client: ClientId) -> bool {
        let Some(tracker) = self.clients.get_mut(&client) else { return false };
        let had = tracker.broadcast || !tracker.flushed;
        tracker.flushed = true;
        had
    }

    /// The next key to evict if there are more than `keys_max`, where 0 is no limit, or if the keys take more
    /// than `bytes_max`. Eviction rotates through the keys in name order.
    fn next_victim(&mut self, keys_max: usize, bytes_max: Option<u64>) -> Option<Bytes> {
        let bytes = self.key_bytes + self.keys.len() * KEY_BYTES + self.items * ITEM_BYTES;
        if (keys_max == 0 || self.keys.len() <= keys_max) && bytes_max.is_none_or(|max| bytes as u64 <= max) {
            return None;
        }
        let after = (Bound::Excluded(self.eviction_cursor.clone()), Bound::Unbounded);
        let (key, _) = self.keys.range(after).next().or_else(|| self.keys.first_key_value())?;
        self.eviction_cursor = key.clone();
        Some(key.clone())
    }

    /// The prefixes that match a key, with their clients.
    fn prefixes_of(&self, key: &[u8]) -> impl Iterator<Item = (&Bytes, &OrdSet<ClientId>)> {
        self.prefixes.iter().filter(move |(prefix, _)| key.starts_with(prefix))
    }
}

/// A handle that tracks clients' reads and sends their invalidations.
#[derive(Debug)]
pub(crate) struct Invalidator<'a> {
    pub(crate) tracking: &'a mut TrackingTable,
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Invalidator<'_> {
    pub(crate) fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

#[cfg(test)]
mod tests {
    use super::{Tracker, TrackingTable};
    use base::OrdSet;
    use bytes::Bytes;
    use env::api::ClientId;

    const ONE: ClientId = ClientId(1);
    const TWO: ClientId = ClientId(2);

    fn tracking() -> TrackingTable {
        let mut tracking = TrackingTable::default();
        tracking.enable(ONE, Tracker::default());
        tracking.enable(TWO, Tracker::default());
        tracking
    }

    #[test]
    fn a_mark_is_taken_once() {
        let mut tracking = tracking();
        tracking.mark(ONE, b"k");
        tracking.mark(ONE, b"k");
        tracking.mark(TWO, b"k");
        assert_eq!(tracking.totals(), [1, 2, 0]);
        assert_eq!(tracking.take(b"k"), OrdSet::from([ONE, TWO]));
        assert!(tracking.take(b"k").is_empty());
        assert_eq!(tracking.totals(), [0, 0, 0]);
    }

    #[test]
    fn eviction_rotates_through_keys() {
        let mut tracking = tracking();
        for key in ["a", "b", "c"] {
            tracking.mark(ONE, key.as_bytes());
        }
        assert_eq!(tracking.next_victim(3, None), None);
        assert_eq!(tracking.next_victim(0, None), None);
        let first = tracking.next_victim(1, None).expect("there are three");
        tracking.take(&first);
        let second = tracking.next_victim(1, None).expect("there are two");
        assert_ne!(first, second);
        tracking.take(&second);
        assert_eq!(tracking.next_victim(1, None), None);
    }

    #[test]
    fn prefixes_accumulate_and_are_removed_with_their_client() {
        let mut tracking = tracking();
        for prefix in ["a", "b"] {
            let prefixes = OrdSet::from([Bytes::from(prefix)]);
            tracking.enable(ONE, Tracker { broadcast: true, prefixes, ..Tracker::default() });
        }
        assert_eq!(tracking.of(ONE).map(|tracker| tracker.prefixes.len()), Some(2));
        assert_eq!(tracking.prefixes_of(b"abc").count(), 1);
        tracking.disable(ONE);
        assert!(tracking.prefixes.is_empty() && !tracking.is_empty());
    }

    #[test]
    fn flushed_client_is_flushed_again_only_after_a_read() {
        let mut tracking = tracking();
        assert!(tracking.mark_flushed(ONE));
        assert!(!tracking.mark_flushed(ONE));
        tracking.mark(ONE, b"k");
        assert!(tracking.mark_flushed(ONE));
    }
}
