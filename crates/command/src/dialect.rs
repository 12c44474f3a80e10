//! The revisions of the commands' semantics. A log entry names its dialect, so that it has the same effect in
//! every later release: `SET … IFEQ` that was logged as a syntax error stays one when it is replayed.

/// The commands and options that a request may use, and what they do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dialect {
    /// Those of release 0.1.0, which follow Redis 7.2. Every node understands it, so commands that a node
    /// makes up for itself use it.
    Redis7,
    /// With the options and corrections of Redis 8.8 and Valkey 9.1 that store nothing new.
    Redis8,
    /// With the rest: documents, filters, idempotent producers and released entries of streams.
    Redis8Types,
    /// XINFO STREAM has the fields of idempotent XADD for every stream.
    Redis8Info,
    /// Commands also emit the events `overwritten` and `type_changed`, and name the fields of a hash. A
    /// transaction keeps all its events until it commits, so this is chosen only while they are wanted.
    DetailedEvents,
    /// The regular expressions of JSON paths know Unicode. The events are the usual ones.
    UnicodePatterns,
    /// The regular expressions of `UnicodePatterns`, with the events of `DetailedEvents`.
    UnicodePatternsAndEvents,
}

impl Dialect {
    /// The newest, with the usual events.
    pub const LATEST: Self = Self::UnicodePatterns;

    /// Whether commands emit the detailed keyspace events. Unlike other additions, a later dialect may lack
    /// them.
    #[inline]
    pub(crate) fn has_detailed_events(self) -> bool {
        matches!(self, Self::DetailedEvents | Self::UnicodePatternsAndEvents)
    }
}
