//! Whole-database commands: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB and FLUSHALL.
//!
//! Each has a step that runs at every shard's leader and a merge that runs at the gateway. The node carries
//! the requests and results between them.
//!
//! SCAN's `Cursor` is a position in the order (slot, keyed hash), which is the same on every replica.

use crate::Dialect;
use crate::args::{self, integer, is};
use crate::error::Error;
use crate::glob;
use crate::spec::{Categories, Flags as F, Group, KeyFlags, Scope, Spec, at};
use base::database::{CURSOR_STEP, Database, Kind, ScanPosition};
use base::{Rng, Slot};
use resp::{Protocol, Writer};

/// CLUSTER SLOT-STATS.
pub mod slot_stats;
pub mod slots;

const ALL_SUCCEED: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];

const fn all_shards(id: u16, name: &'static str, arity: i32, group: Group) -> Spec {
    Spec::new(id, name, arity, group, Scope::Cluster).category(Categories::KEYSPACE)
}

/// These commands' entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    all_shards(192, "scan", -2, Group::Generic)
        .flags(&[F::READONLY])
        .docs(
            "2.8.0",
            "O(1) per call, O(N) for a full scan of N keys",
            "Iterates over the keys, one page per call.",
        )
        .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"]),
    all_shards(193, "keys", 2, Group::Generic)
        .flags(&[F::READONLY])
        .category(Categories::DANGEROUS)
        .docs("1.0.0", "O(N) for N keys in the database", "Returns all keys that match a pattern.")
        .tips(&["request_policy:all_shards", "nondeterministic_output_order"]),
    all_shards(194, "randomkey", 1, Group::Generic)
        .flags(&[F::READONLY])
        .docs("1.0.0", "O(1)", "Returns a random key.")
        .tips(&["request_policy:all_shards", "response_policy:special", "nondeterministic_output"]),
    all_shards(195, "dbsize", 1, Group::Server)
        .flags(&[F::READONLY, F::FAST])
        .docs("1.0.0", "O(1)", "Counts the keys of the database.")
        .tips(&["request_policy:all_shards", "response_policy:agg_sum"]),
    all_shards(196, "flushdb", -1, Group::Server)
        .flags(&[F::WRITE])
        .category(Categories::DANGEROUS)
        .docs("1.0.0", "O(N) for N keys in the database", "Deletes all keys of the database.")
        .tips(ALL_SUCCEED)
        .handler(flush),
    all_shards(197, "flushall", -1, Group::Server)
        .flags(&[F::WRITE])
        .category(Categories::DANGEROUS)
        .docs(
            "1.0.0",
            "O(N) for N keys altogether",
            "Deletes all keys of all databases in the selected one's mode.",
        )
        .tips(ALL_SUCCEED)
        .handler(flush),
    Spec::new(198, "clusterscan", -2, Group::Cluster, Scope::Node)
        .flags(&[F::READONLY, F::NOSCRIPT, F::NO_MULTI])
        .category(Categories::KEYSPACE)
        .keys_at(&[at(1, 0, 1, &[KeyFlags::NOT_KEY])])
        .docs(
            "9.1.0",
            "O(1) per call, O(N) for a full scan of N keys",
            "Iterates over the keys of the cluster, or of one slot.",
        )
        .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"]),
];

/// The low hash bits that a cursor omits, which leaves it 53 bits. Many clients store it as a signed integer
/// or a double, and a cursor that is rounded up skips keys. Keys that differ only in these bits are always on
/// the same page.
pub const DROPPED_BITS: u32 = 25;

/// The bits of a cursor below its slot.
const HASH_BITS: u32 = u64::BITS - DROPPED_BITS;

/// A SCAN cursor: a slot and the top 39 bits of a hash, in one number. The first [`CURSOR_STEP`] numbers of a
/// slot all stand for the slot's start, so that the start can be written as a multiple of that step.
///
/// A page always ends at a position that a cursor can represent. 0 means the start of the scan in a request,
/// and its end in a reply. That is unambiguous, because no page ends at the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(pub u64);

impl Cursor {
    /// Parses a client's cursor. Every `u64` is valid.
    pub fn parse(arg: &[u8]) -> Result<Self, Error> {
        if arg.first().is_some_and(u8::is_ascii_digit) {
            args::cursor(arg).map(Self)
        } else {
            Err(Error::InvalidCursor)
        }
    }

    /// The cursor of the bucket that contains `position`.
    pub const fn of(position: ScanPosition) -> Self {
        Self((position.slot.number() as u64) << HASH_BITS | position.hash >> DROPPED_BITS)
    }

    /// The cursor for a client that resumes at `position`. The cursor is a multiple of [`CURSOR_STEP`],
    /// unless a page in an older dialect has ended between two multiples.
    pub fn for_client(position: ScanPosition) -> Self {
        let exact = Self::of(position);
        if exact.rounded().position() == exact.position() { exact.rounded() } else { exact }
    }

    /// The last multiple of [`CURSOR_STEP`] whose position isn't after this cursor's position.
    fn rounded(self) -> Self {
        let start = self.0 >> HASH_BITS << HASH_BITS;
        Self((self.0 / CURSOR_STEP * CURSOR_STEP).max(start.next_multiple_of(CURSOR_STEP)))
    }

    /// The position at which the scan resumes.
    pub const fn position(self) -> ScanPosition {
        let is_start = self.0 % (1 << HASH_BITS) < CURSOR_STEP;
        let hash = if is_start { 0 } else { self.0 << DROPPED_BITS };
        ScanPosition { slot: Slot::of_hash((self.0 >> HASH_BITS) as u16), hash }
    }
}

/// The arguments of SCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan<'a> {
    /// Where the page begins.
    pub cursor: Cursor,
    /// COUNT: the approximate number of keys to examine.
    pub count: usize,
    /// MATCH: the filter on returned keys.
    pub pattern: Option<&'a [u8]>,
    /// TYPE: the type name to filter by. An unknown name matches nothing.
    pub kind: Option<&'a [u8]>,
}

/// The default COUNT.
pub const SCAN_COUNT: usize = 10;
/// The most keys that one page examines, whatever COUNT is. The client continues with the cursor.
pub const SCAN_COUNT_MAX: usize = 10_000;

impl<'a> Scan<'a> {
    /// Parses the arguments.
    pub fn parse(args: &[&'a [u8]]) -> Result<Self, Error> {
        let cursor = Cursor::parse(args[1])?;
        let mut scan = Self { cursor, count: SCAN_COUNT, pattern: None, kind: None };
        let (options, rest) = args[2..].as_chunks::<2>();
        for [option, value] in options {
            if is(option, "count") {
                let count = integer(value)?;
                if count < 1 {
                    return Err(Error::Syntax);
                }
                scan.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if is(option, "match") {
                scan.pattern = Some(value).filter(|pattern| !glob::matches_all(pattern)).copied();
            } else if is(option, "type") {
                scan.kind = Some(value);
            } else {
                return Err(Error::Syntax);
            }
        }
        if rest.is_empty() { Ok(scan) } else { Err(Error::Syntax) }
    }

    /// Whether a key passes the filters.
    pub fn matches(&self, key: &[u8], kind: Kind) -> bool {
        self.kind.is_none_or(|name| is(name, kind.name()))
            && self.pattern.is_none_or(|pattern| glob::matches(pattern, key))
    }
}

/// The initial capacity for the encoded keys of a page.
const PAGE_BYTES: usize = 4 << 10;

/// One shard's result for SCAN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The keys that passed the filters.
    pub keys: Vec<Vec<u8>>,
    /// The start of this shard's next page, or `None` if it has no more keys.
    pub next: Option<ScanPosition>,
}

/// One shard's step of SCAN: a page of keys starting at `from`. The page ends at a position that a [`Cursor`]
/// can represent, and always after `from`.
pub fn scan_page(db: &dyn Database, from: ScanPosition, scan: &Scan<'_>, dialect: Dialect) -> Page {
    let mut keys = Vec::new();
    let next = visit_page(db, from, scan, dialect, |key| keys.push(key.to_vec()));
    Page { keys, next }
}

/// Writes the reply to a SCAN of a database that has only this shard.
pub fn reply_sole_page(to: &mut Vec<u8>, db: &dyn Database, scan: &Scan<'_>, dialect: Dialect) {
    // The cursor and the number of keys precede the keys, but are known only after them.
    let (mut keys, mut count) = (Vec::with_capacity(PAGE_BYTES), 0);
    let next = visit_page(db, scan.cursor.position(), scan, dialect, |key| {
        Writer::new(&mut keys, Protocol::Resp2).bulk(key);
        count += 1;
    });
    let mut reply = Writer::new(to, Protocol::Resp2);
    reply_cursor(&mut reply, next);
    reply.array(count);
    reply.raw(&keys);
}

/// Calls `found` with each key of the page that starts at `from`, and returns the start of the next page.
fn visit_page(
    db: &dyn Database,
    from: ScanPosition,
    scan: &Scan<'_>,
    dialect: Dialect,
    mut found: impl FnMut(&[u8]),
) -> Option<ScanPosition> {
    let mut visit = |key: &[u8], kind: Kind| {
        if scan.matches(key, kind) {
            found(key);
        }
    };
    let mut at = from;
    let mut limit = scan.count.clamp(1, SCAN_COUNT_MAX);
    loop {
        let next = db.scan(at, limit, &mut visit)?;
        base::invariant!("a scan goes forward", next > at);
        // Rounding down to the bucket's start may repeat a key, which SCAN allows, but never skips a key. If
        // the rounded cursor would make no progress, extend the page until it does.
        let cursor = Cursor::of(next);
        let rounded = (if dialect >= Dialect::Redis8Types { cursor.rounded() } else { cursor }).position();
        if rounded > from {
            return Some(rounded);
        }
        at = next;
        limit = 1;
    }
}

/// Writes a page: the cursor and the keys. `next` is the position at which the scan resumes, on any shard, or
/// `None` when all shards are done.
pub fn reply_page(reply: &mut Writer<'_>, next: Option<ScanPosition>, keys: &[impl AsRef<[u8]>]) {
    reply_cursor(reply, next);
    reply_keys(reply, keys);
}

/// Writes the part of a page that precedes its keys.
fn reply_cursor(reply: &mut Writer<'_>, next: Option<ScanPosition>) {
    reply.array(2);
    let cursor = next.map_or(Cursor(0), Cursor::for_client);
    reply.bulk(resp::number::IntegerText::unsigned(cursor.0).as_bytes());
}

/// One shard's step of KEYS: its matching keys.
pub fn keys_matching(db: &dyn Database, pattern: &[u8]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let all = glob::matches_all(pattern);
    let mut visit = |key: &[u8], _: Kind| {
        if all || glob::matches(pattern, key) {
            keys.push(key.to_vec());
        }
    };
    let mut from = ScanPosition::default();
    while let Some(next) = db.scan(from, SCAN_COUNT_MAX, &mut visit) {
        base::invariant!("a scan goes forward", next > from);
        from = next;
    }
    keys
}

/// Writes an array of keys, from any number of shards.
pub fn reply_keys(reply: &mut Writer<'_>, keys: &[impl AsRef<[u8]>]) {
    reply.array(keys.len());
    for key in keys {
        reply.bulk(key.as_ref());
    }
}

/// RANDOMKEY: chooses a shard, weighted by `sizes` so that all keys are equally likely. Returns `None` if all
/// are empty. The shard then chooses the key with [`Database::pick`].
pub fn random_shard(sizes: &[u64], seed: u64) -> Option<usize> {
    let total = sizes.iter().try_fold(0u64, |sum, size| sum.checked_add(*size)).filter(|total| *total > 0)?;
    let mut chosen = Rng::new(seed).below(total);
    sizes.iter().position(|size| match chosen.checked_sub(*size) {
        Some(rest) => {
            chosen = rest;
            false
        }
        None => true,
    })
}

/// Validates the arguments of FLUSHDB and FLUSHALL. ASYNC and SYNC are accepted and equivalent.
pub fn check_flush(args: &[&[u8]]) -> Result<(), Error> {
    match args {
        [_] => Ok(()),
        [_, how] if is(how, "async") || is(how, "sync") => Ok(()),
        _ => Err(Error::Syntax),
    }
}

/// One shard's step of FLUSHDB, and of FLUSHALL for one database.
fn flush(c: &mut crate::Context<'_>) -> Result<(), Error> {
    check_flush(c.args)?;
    c.db.clear();
    c.reply.ok();
    Ok(())
}
