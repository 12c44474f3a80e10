//! A string may carry a *note*: a few bytes that commands never see, and that are kept and written down with it. Copies that change apart from each
//! other keep in it what they need to agree (`crdt`), and so needn't keep key and value a second time.
//!
//! Notes are for databases whose keys stand in the order of a keyed hash. Who asks for a key says that hash, which it has at hand.

use super::{Database, Expiry};
use crate::ids::DatabaseId;
use alloc::boxed::Box;

/// No note is longer.
pub const NOTE_BYTES_MAX: usize = 255;
/// No longer string has a note.
pub const NOTED_BYTES_MAX: usize = 64 << 10;

/// A string with a note, expired or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Noted<'a> {
    /// The hash of its key.
    pub hash: u64,
    /// Its key.
    pub key: &'a [u8],
    /// The string.
    pub value: &'a [u8],
    /// Never empty.
    pub note: &'a [u8],
}

/// The notes of all databases.
pub trait Notes {
    /// The strings with notes whose hashes lie from `first` to `last`, in order of hash and key.
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = Noted<'_>> + '_>;
}

/// A database whose strings may have notes. Other mutators may keep a note or drop it: who uses them on such a string sets its note anew.
pub trait Annotated: Database + Notes {
    /// The string under `key`, if it has a note.
    fn noted(&self, hash: u64, key: &[u8]) -> Option<Noted<'_>>;

    /// As [`Database::put_string`], with a note unless that is empty.
    fn put_noted(&mut self, hash: u64, key: &[u8], value: &[u8], expiry: Expiry, note: &[u8]);

    /// Gives the string under `key`, expired or not, another note; none if that is empty. Nobody is told, but its revision goes on.
    fn set_note(&mut self, hash: u64, key: &[u8], note: &[u8]);
}
