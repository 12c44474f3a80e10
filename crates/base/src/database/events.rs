//! Keyspace event classes, as in Redis's `notify-keyspace-events`.

use core::fmt::{self, Write};

/// The set of enabled event classes (`notify-keyspace-events`), one bit per class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(pub u32);

/// A class of events, by its letter in `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum EventClass {
    /// `g`: type-independent commands such as DEL, EXPIRE and RENAME.
    Generic = 1 << 2,
    /// `$`: strings.
    String = 1 << 3,
    /// `l`: lists.
    List = 1 << 4,
    /// `s`: sets.
    Set = 1 << 5,
    /// `h`: hashes.
    Hash = 1 << 6,
    /// `z`: sorted sets.
    SortedSet = 1 << 7,
    /// `x`: a key or field has expired.
    Expired = 1 << 8,
    /// `e`: a key was evicted.
    Evicted = 1 << 9,
    /// `t`: streams.
    Stream = 1 << 10,
    /// `m`: a key lookup missed.
    KeyMiss = 1 << 11,
    /// `d`: modules.
    Module = 1 << 13,
    /// `n`: a key was created.
    New = 1 << 14,
    /// `o`: a key's whole value was replaced.
    Overwritten = 1 << 15,
    /// `c`: the new value has another type.
    TypeChanged = 1 << 16,
    /// The fields that an event of a hash concerns. It has no letter: `h` and a subkey channel enable it.
    Fields = 1 << 17,
}

impl EventClass {
    /// The class with this bit, if any.
    pub fn of_bit(bit: u32) -> Option<Self> {
        use EventClass::*;
        let all =
            [Generic, String, List, Set, Hash, SortedSet, Expired, Evicted, Stream, KeyMiss, Module, New];
        all.into_iter().chain([Overwritten, TypeChanged, Fields]).find(|class| *class as u32 == bit)
    }
}

impl EventClasses {
    /// Every class, without the flags of channels.
    pub const EVERY: Self =
        Self(Self::ALL.0 | EventClass::KeyMiss as u32 | EventClass::New as u32 | Self::DETAILED.0);
    /// The detailed classes (`o`, `c` and hash fields). Commands emit them only in a dialect that enables
    /// them.
    pub const DETAILED: Self =
        Self(EventClass::Overwritten as u32 | EventClass::TypeChanged as u32 | EventClass::Fields as u32);
    /// `K`: publish on `__keyspace@<db>__:<key>`.
    pub const KEYSPACE: Self = Self(1);
    /// `E`: publish on `__keyevent@<db>__:<event>`.
    pub const KEYEVENT: Self = Self(1 << 1);
    /// `S`: publish on `__subkeyspace@<db>__:<key>`.
    pub const SUBKEYSPACE: Self = Self(1 << 19);
    /// `T`: publish on `__subkeyevent@<db>__:<event>`.
    pub const SUBKEYEVENT: Self = Self(1 << 20);
    /// `I`: publish on `__subkeyspaceitem@<db>__:<key>\n<field>`.
    pub const SUBKEYSPACE_ITEM: Self = Self(1 << 21);
    /// `V`: publish on `__subkeyspaceevent@<db>__:<event>|<key>`.
    pub const SUBKEYSPACE_EVENT: Self = Self(1 << 22);
    const SUBKEYS: Self = Self(
        Self::SUBKEYSPACE.0 | Self::SUBKEYEVENT.0 | Self::SUBKEYSPACE_ITEM.0 | Self::SUBKEYSPACE_EVENT.0,
    );
    /// `a`: Redis's arrays, which don't exist here.
    const ARRAY: Self = Self(1 << 18);
    /// `A`: the classes of the types, generic commands, expiry and eviction.
    pub const ALL: Self = Self(
        EventClass::Generic as u32
            | EventClass::String as u32
            | EventClass::List as u32
            | EventClass::Set as u32
            | EventClass::Hash as u32
            | EventClass::SortedSet as u32
            | EventClass::Expired as u32
            | EventClass::Evicted as u32
            | EventClass::Stream as u32
            | EventClass::Module as u32,
    );

    /// True if this class is enabled.
    #[inline]
    pub const fn has(self, class: EventClass) -> bool {
        self.0 & class as u32 != 0
    }

    /// True if any of these classes or flags is enabled.
    #[inline]
    pub const fn has_any(self, others: Self) -> bool {
        self.0 & others.0 != 0
    }

    /// Parses the letters of `notify-keyspace-events`. `None` if a letter is unknown.
    pub fn parse(letters: &str) -> Option<Self> {
        let mut classes = Self(0);
        for letter in letters.chars() {
            classes.0 |= match letter {
                'A' => Self::ALL.0,
                letter => LETTERS.iter().find(|(known, _)| *known == letter)?.1,
            };
        }
        if classes.has(EventClass::Hash) && classes.has_any(Self::SUBKEYS) {
            classes.0 |= EventClass::Fields as u32;
        }
        Some(classes)
    }
}

/// The letters of single classes, in the order in which Redis shows them.
const LETTERS: [(char, u32); 21] = [
    ('g', EventClass::Generic as u32),
    ('$', EventClass::String as u32),
    ('l', EventClass::List as u32),
    ('s', EventClass::Set as u32),
    ('h', EventClass::Hash as u32),
    ('z', EventClass::SortedSet as u32),
    ('x', EventClass::Expired as u32),
    ('e', EventClass::Evicted as u32),
    ('t', EventClass::Stream as u32),
    ('d', EventClass::Module as u32),
    ('a', EventClasses::ARRAY.0),
    ('o', EventClass::Overwritten as u32),
    ('c', EventClass::TypeChanged as u32),
    ('K', EventClasses::KEYSPACE.0),
    ('E', EventClasses::KEYEVENT.0),
    ('m', EventClass::KeyMiss as u32),
    ('n', EventClass::New as u32),
    ('S', EventClasses::SUBKEYSPACE.0),
    ('T', EventClasses::SUBKEYEVENT.0),
    ('I', EventClasses::SUBKEYSPACE_ITEM.0),
    ('V', EventClasses::SUBKEYSPACE_EVENT.0),
];

/// The CONFIG GET form, in which `A` replaces the classes that it includes.
impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.0 & Self::ALL.0 == Self::ALL.0;
        if all {
            f.write_char('A')?;
        }
        for (letter, bit) in LETTERS {
            if self.0 & bit != 0 && !(all && (Self::ALL.0 | Self::ARRAY.0) & bit != 0) {
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn letters_round_trip_as_in_redis() {
        let old = [("", ""), ("KEA", "AKE"), ("xE", "xE"), ("Kg$lshzxetd", "AK"), ("mKn", "Kmn")];
        for (given, shown) in old.into_iter().chain([("VITSocEKa$", "$aocKESTIV"), ("aAoS", "AoS")]) {
            assert_eq!(EventClasses::parse(given).map(|classes| classes.to_string()).as_deref(), Some(shown));
        }
        assert_eq!(EventClasses::parse("KX"), None);
    }
}
