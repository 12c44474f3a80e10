//! `Revision`: the version of a key, by which WATCH and optimistic transactions detect a change.

/// The shard's revision at a key's last change. A revision rises with the log index, but a restore or a
/// recovery raises it far above the index. So a revision must never be compared with an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

/// The upper bits of the version of a watched key that doesn't exist. No revision reaches them.
const ABSENT: u64 = 1 << 62;

impl Revision {
    /// The version of a key that doesn't exist.
    pub const NONE: Self = Self(0);

    /// Reported for a key that the entry being applied has changed, and may change again under the same
    /// revision. No key really has this version, so validating it always fails.
    pub const CHANGING: Self = Self(u64::MAX);

    /// The version of a missing key under the watch with this number.
    pub const fn of_absent(watch: u64) -> Self {
        Self(ABSENT | watch)
    }

    /// Whether this is the version of a watched missing key, as `of_absent` returns it.
    pub const fn is_of_absent(self) -> bool {
        self.0 / ABSENT == 1
    }

    /// This version, except that a watched missing key gets `NONE`, like any other missing key.
    #[must_use]
    pub const fn without_watch(self) -> Self {
        if self.is_of_absent() { Self::NONE } else { self }
    }

    /// Whether a key with this version is unchanged since it had version `seen`. If `seen` is `NONE`, the key
    /// need only be missing again.
    #[inline]
    pub fn is_unchanged_since(self, seen: Self) -> bool {
        self != Self::CHANGING && (self == seen || self.without_watch() == seen)
    }

    /// The revision of the next log entry.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
