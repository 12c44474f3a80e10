//! LRU and LFU tracking for eviction.
//!
//! Every record has the second of its last access and Redis's eight-bit logarithmic counter, which decays
//! while the key is idle. A write updates both on every replica, but a read updates them only on the replica
//! that serves it. So this data is local to a replica: it isn't replicated state or part of a snapshot. A new
//! leader knows of the writes that it applied, but not of earlier reads. In databases where every replica
//! serves reads, the replicas tell each other of their reads with an `Access`.

use crate::record::Record;
use base::{DatabaseId, Rng, UnixMillis};
use bytes::Bytes;

/// The LFU counter of a new key. Above zero, so that new keys aren't evicted first.
pub const FREQUENCY_INITIAL: u8 = 5;

/// The most accesses that wait to be sent to other replicas. Further accesses aren't shared.
pub const ACCESSES_MAX: usize = 4096;
/// Accesses to keys of more bytes aren't shared with other replicas.
pub const ACCESS_KEY_BYTES_MAX: usize = 1024;

/// A read of a key, as it is reported to the other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The key's LFU counter after the read.
    pub frequency: u8,
}

/// The LFU settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LfuConfig {
    /// Whether accesses are counted. Only LFU eviction policies need it.
    pub enabled: bool,
    /// Redis's `lfu-log-factor`: the greater it is, the more accesses an increment takes.
    pub log_factor: u32,
    /// Idle minutes per decrement of the counter; 0 disables decay.
    pub decay_minutes: u32,
}

impl Default for LfuConfig {
    fn default() -> Self {
        Self { enabled: false, log_factor: 10, decay_minutes: 1 }
    }
}

/// The state for access tracking.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) lfu: LfuConfig,
    /// Hides usage from commands. Set while a log entry is applied, because replicas would differ.
    pub(crate) hidden: bool,
    /// The node's wall clock at the last read. Needed because shard time advances only with writes.
    pub(crate) clock: UnixMillis,
    /// Read hits and misses since the last `take_lookups`.
    pub(crate) lookups: [u64; 2],
    /// The databases whose reads are recorded in `accesses`.
    pub(crate) is_shared: Option<fn(DatabaseId) -> bool>,
    pub(crate) accesses: Vec<Access>,
    rng: Rng,
}

/// The access time that a record stores for `now`.
pub(crate) fn access_second(now: UnixMillis) -> u32 {
    u32::try_from(now.0 / 1000).unwrap_or(u32::MAX).max(1)
}

impl Usage {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            lfu: LfuConfig::default(),
            hidden: false,
            clock: UnixMillis(0),
            lookups: [0; 2],
            is_shared: None,
            accesses: Vec::new(),
            rng: Rng::new(seed),
        }
    }

    /// Whether LFU counting is enabled.
    #[inline]
    pub(crate) fn is_lfu(&self) -> bool {
        self.lfu.enabled
    }

    /// The time for access tracking, given the shard time `now`.
    #[inline]
    pub(crate) fn at(&self, now: UnixMillis) -> UnixMillis {
        now.max(self.clock)
    }

    /// Records an access.
    #[inline]
    pub(crate) fn touch(&mut self, record: &mut Record, now: UnixMillis) {
        if self.lfu.enabled {
            let frequency = self.next_frequency(record, now);
            record.set_frequency(frequency);
        }
        record.set_access(access_second(self.at(now)));
    }

    /// Records a read. In a shared database, also queues an `Access` if the record's access time or counter
    /// has changed.
    #[inline]
    pub(crate) fn read(&mut self, database: DatabaseId, record: &mut Record, now: UnixMillis) {
        let before = (record.access(), record.frequency());
        self.touch(record, now);
        if self.is_shared.is_some_and(|is_shared| is_shared(database))
            && before != (record.access(), record.frequency())
            && self.accesses.len() < ACCESSES_MAX
            && record.key().len() <= ACCESS_KEY_BYTES_MAX
        {
            let key = Bytes::copy_from_slice(record.key());
            self.accesses.push(Access { database, key, frequency: record.frequency() });
        }
    }

    /// The record's LFU counter after one more access.
    #[inline]
    pub(crate) fn next_frequency(&mut self, record: &Record, now: UnixMillis) -> u8 {
        if !self.lfu.enabled {
            return record.frequency();
        }
        let before = self.lfu.frequency(record, self.at(now));
        let above = u64::from(before.saturating_sub(FREQUENCY_INITIAL));
        let rises = self.rng.chance(1, above * u64::from(self.lfu.log_factor) + 1);
        before.saturating_add(u8::from(rises))
    }
}

impl LfuConfig {
    /// The record's LFU counter, decayed to `now`.
    pub(crate) fn frequency(&self, record: &Record, now: UnixMillis) -> u8 {
        if self.decay_minutes == 0 || record.access() == 0 {
            return record.frequency();
        }
        let minutes = (access_second(now) / 60).saturating_sub(record.access() / 60);
        record.frequency().saturating_sub(u8::try_from(minutes / self.decay_minutes).unwrap_or(u8::MAX))
    }
}

base::codec!(Access { database, key, frequency });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::RecordMeta;
    use base::database::Kind;

    fn record(frequency: u8, now: UnixMillis) -> Record {
        let access = access_second(now);
        let meta = RecordMeta {
            kind: Kind::String,
            expires_at: None,
            revision: base::Revision(1),
            access,
            frequency,
        };
        Record::new(meta, b"k", b"v", &[])
    }

    const NOW: UnixMillis = UnixMillis(1_700_000_000_000);

    /// The average counter after this many accesses.
    fn after(accesses: u32, log_factor: u32) -> f64 {
        let mut usage = Usage::new(7);
        usage.lfu = LfuConfig { enabled: true, log_factor, ..LfuConfig::default() };
        let total: u32 = (0..20)
            .map(|_| {
                let mut record = record(FREQUENCY_INITIAL, NOW);
                (0..accesses).for_each(|_| usage.touch(&mut record, NOW));
                u32::from(record.frequency())
            })
            .sum();
        f64::from(total) / 20.0
    }

    #[test]
    fn lfu_counter_matches_the_redis_table() {
        // The table in redis.conf: hits, and the counter for factors 0, 1, 10 and 100.
        for (accesses, by_factor) in [
            (100, [104.0, 18.0, 10.0, 8.0]),
            (1000, [255.0, 49.0, 18.0, 11.0]),
            (100_000, [255.0, 255.0, 142.0, 49.0]),
        ] {
            for (factor, expected) in [0, 1, 10, 100].into_iter().zip(by_factor) {
                let found = after(accesses, factor);
                assert!(
                    (found - expected).abs() <= 2.0 + expected * 0.1,
                    "{accesses} {factor}: {found} {expected}"
                );
            }
        }
    }

    #[test]
    fn lfu_counter_decays_when_idle() {
        let lfu = LfuConfig { enabled: true, ..LfuConfig::default() };
        let record = record(20, NOW);
        let after = |minutes: u64, lfu: LfuConfig| lfu.frequency(&record, NOW.plus(minutes * 60_000));
        assert_eq!([0, 1, 7, 20, 21, 100_000].map(|minutes| after(minutes, lfu)), [20, 19, 13, 0, 0, 0]);
        assert_eq!(after(7, LfuConfig { decay_minutes: 3, ..lfu }), 18);
        assert_eq!(after(7, LfuConfig { decay_minutes: 0, ..lfu }), 20);
    }

    #[test]
    fn lfu_counter_is_unchanged_when_disabled() {
        let mut usage = Usage::new(7);
        let mut record = record(9, NOW);
        for _ in 0..100 {
            usage.touch(&mut record, NOW.plus(3_600_000));
        }
        assert_eq!((record.frequency(), record.access()), (9, access_second(NOW.plus(3_600_000))));
    }
}
