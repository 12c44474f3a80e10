//! Annotations: a few bytes of metadata stored and persisted with a string, invisible to commands. `crdt`
//! keeps its merge metadata there, so that it needs no second copy of the key and value.
//!
//! Only databases ordered by keyed hash support annotations. Callers pass the key's hash, which they already
//! have.

use super::{Database, Expiry};
use crate::ids::DatabaseId;
use alloc::boxed::Box;

/// The maximum size of an annotation.
pub const ANNOTATION_BYTES_MAX: usize = 255;
/// The maximum size of a string that has an annotation.
pub const ANNOTATED_BYTES_MAX: usize = 64 << 10;

/// An annotated string, which may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnnotatedString<'a> {
    /// The hash of the string's key.
    pub hash: u64,
    /// The string's key.
    pub key: &'a [u8],
    /// The string.
    pub value: &'a [u8],
    /// The annotation. Never empty.
    pub annotation: &'a [u8],
}

/// Read access to the annotated strings of all databases.
pub trait Annotations {
    /// The annotated strings whose key hashes lie in `first..=last`, ordered by hash and key.
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = AnnotatedString<'_>> + '_>;
}

/// A database whose strings can be annotated. Other mutators may keep or drop an annotation, so a caller that
/// uses them on an annotated string must set the annotation again.
pub trait Annotated: Database + Annotations {
    /// The string under `key`, if it is annotated.
    fn annotated(&self, hash: u64, key: &[u8]) -> Option<AnnotatedString<'_>>;

    /// Like [`Database::put_string`], and sets the annotation unless it is empty.
    fn put_annotated(&mut self, hash: u64, key: &[u8], value: &[u8], expiry: Expiry, annotation: &[u8]);

    /// Replaces the annotation of the string under `key`, even if expired. An empty annotation removes it.
    /// Emits no notification, but advances the key's revision.
    fn set_annotation(&mut self, hash: u64, key: &[u8], annotation: &[u8]);
}
