//! Annotated strings. Most keys hold only a string, which is stored once: the value in the materialized view,
//! and its elements, without the value's bytes, in an *annotation* on it (`base::database::annotations`). All
//! other keys have an `Entry` in the store as well as their materialized value.
//!
//! A key has either an annotation or an entry. Digests, ranges and deltas are the same in both cases. Call
//! `Store::open` or `Store::unpack` before reading or changing a key that may be annotated. See
//! docs/decisions/0026-strings-kept-once.md.

use crate::data::{DatabaseState, Location, Position};
use crate::element::{Element, Elements, PartElements, Payload, dots, put_origin, take_origin, take_u64};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::indexes::Due;
use crate::inline_bytes::InlineBytes;
use crate::snapshot::BadChunk;
use crate::store::Store;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::compact::{put_varint, take, varint};
use base::database::Expiry;
use base::database::StringRef;
use base::database::annotations::{
    ANNOTATED_BYTES_MAX, ANNOTATION_BYTES_MAX, Annotated, AnnotatedString, Annotations,
};
use base::{DatabaseId, Dot};

/// Fast path for increments of plain counters.
mod increment;
/// Fast path for overwrites.
mod overwrite;

const CHECKED: &str = "annotations are validated on load";

/// Encodes the annotation of a string with these elements. Leaves it empty if the string can't be annotated.
fn write(entry: &Entry, value: &[u8], annotation: &mut Vec<u8>) {
    // Only entries are searched for baselines and indexed, so a string that needs either stays an entry.
    let elements = entry.string();
    let is_indexed = || !matches!(Due::of(entry), Due { part: 0, orphan: 0, .. });
    if value.len() > ANNOTATED_BYTES_MAX
        || elements.iter().any(Element::has_baseline)
        || elements.iter().any(Element::has_ttl) && is_indexed()
    {
        return;
    }
    if !elements.iter().all(|Element { dot, payload }| put_payload(annotation, *dot, payload, value)) {
        annotation.clear();
    }
}

/// Appends an element to the annotation of the string `value`. Returns false if it doesn't fit; the
/// annotation is invalid then.
#[inline]
fn put_payload(annotation: &mut Vec<u8>, dot: Dot, payload: &[u8], value: &[u8]) -> bool {
    let header = payload.strip_suffix(value).filter(|_| payload.len() > value.len());
    let bytes = header.unwrap_or(payload);
    if bytes.len() > ANNOTATION_BYTES_MAX {
        return false;
    }
    put_element(annotation, dot, bytes, header.is_some());
    annotation.len() <= ANNOTATION_BYTES_MAX
}

/// Appends one element to an annotation. If `has_value`, its payload is `header` followed by the string.
#[inline]
fn put_element(annotation: &mut Vec<u8>, dot: Dot, header: &[u8], has_value: bool) {
    put_origin(annotation, dot.origin);
    // Fixed width, so that the next annotation can overwrite this one in place.
    annotation.extend_from_slice(&dot.sequence.to_le_bytes());
    put_varint(annotation, (header.len() as u64) << 1 | u64::from(has_value));
    annotation.extend_from_slice(header);
}

/// The inverse of `put_element`.
#[inline]
fn take_element<'a>(annotation: &mut &'a [u8]) -> Result<(Dot, &'a [u8], bool), DecodeError> {
    let dot = Dot { origin: take_origin(annotation)?, sequence: take_u64(annotation)? };
    let length = varint(annotation)?;
    Ok((dot, take(annotation, (length >> 1) as usize)?, length & 1 == 1))
}

fn try_read(
    AnnotatedString { value, mut annotation, .. }: AnnotatedString<'_>,
    elements: &mut Elements,
) -> Result<(), DecodeError> {
    while !annotation.is_empty() {
        let (dot, header, has_value) = take_element(&mut annotation)?;
        elements
            .push(Element { dot, payload: InlineBytes::join([header, if has_value { value } else { &[] }]) });
    }
    Ok(())
}

fn read(annotated: AnnotatedString<'_>, elements: &mut Elements) {
    try_read(annotated, elements).expect(CHECKED);
}

/// The dots in an annotation, without decoding the payloads.
#[inline]
pub(crate) fn dots_in(mut annotation: &[u8]) -> impl Iterator<Item = Dot> {
    core::iter::from_fn(move || {
        (!annotation.is_empty()).then(|| take_element(&mut annotation).expect(CHECKED).0)
    })
}

impl Store {
    /// Validates an annotated string from the keyspace's snapshot, and adds it to the digests.
    ///
    /// # Errors
    /// If the annotation can't be decoded. The store must be discarded then.
    pub fn load_annotated(
        &mut self,
        database: DatabaseId,
        annotated: AnnotatedString<'_>,
    ) -> Result<(), BadChunk> {
        let mut elements = Elements::new();
        try_read(annotated, &mut elements).map_err(BadChunk)?;
        for Element { dot, payload } in &elements {
            if !Part::String.accepts(&Payload::decode(payload, dot.origin).map_err(BadChunk)?) {
                return Err(BadChunk(DecodeError::Invalid("an element of an annotation")));
            }
        }
        self.data(database).count_annotated(annotated.hash, dots(&elements), true);
        Ok(())
    }

    /// Gives a key without an entry a temporary one, decoded from its annotation. Only this key's string may
    /// be accessed until `close`, `put_and_close` or `materialize` is called.
    #[inline]
    pub(crate) fn open(&mut self, loc: Location<'_>, keyspace: &dyn Annotated) {
        base::invariant!("one key is open at a time", self.open.is_none());
        let hash = loc.at.key();
        let data = self.databases.get_mut(&loc.database);
        if data.as_ref().is_some_and(|data| data.get(hash, loc.key).is_some()) {
            return;
        }
        let string = self.open.insert(Entry::default()).string_mut();
        if let Some(data) = data
            && let Some(annotated) = keyspace.annotated(hash, loc.key)
        {
            read(annotated, string);
            data.count_annotated(hash, dots(string), false);
        }
    }

    /// Converts an annotated key to an entry. No key may be open.
    pub(crate) fn unpack(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        self.open(loc, keyspace);
        if self.open.as_ref().is_some_and(|entry| !entry.string().is_empty()) {
            keyspace.set_annotation(loc.at.key(), loc.key, &[]);
        }
        self.store_closed(loc, false);
    }

    /// Closes a key whose materialized value is up to date, and updates its annotation.
    pub(crate) fn close(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        self.close_with(loc, |store, annotation| {
            // A paged string is too long for an annotation.
            if let Ok(Some(StringRef::Contiguous(value))) = keyspace.string(loc.key) {
                store.write_annotation(loc, value, annotation);
            }
            if store.open.is_some() || !annotation.is_empty() {
                keyspace.set_annotation(loc.at.key(), loc.key, annotation);
            }
        });
    }

    /// Closes a key. `materialize` writes the value, and leaves the key's new annotation, if any, in the
    /// buffer.
    #[inline]
    pub(crate) fn close_with(&mut self, loc: Location<'_>, materialize: impl FnOnce(&Self, &mut Vec<u8>)) {
        let mut annotation = core::mem::take(&mut self.annotation);
        annotation.clear();
        materialize(self, &mut annotation);
        self.store_closed(loc, !annotation.is_empty());
        self.annotation = annotation;
    }

    /// Materializes a string and closes its key.
    #[inline]
    pub(crate) fn put_and_close(
        &mut self,
        loc: Location<'_>,
        value: &[u8],
        expiry: Expiry,
        keyspace: &mut dyn Annotated,
    ) {
        self.close_with(loc, |store, annotation| {
            store.write_annotation(loc, value, annotation);
            keyspace.put_annotated(loc.at.key(), loc.key, value, expiry, annotation);
        });
    }

    /// Encodes the annotation of a key whose visible value is `value`. Leaves it empty if the key can't be
    /// annotated.
    #[inline]
    pub(crate) fn write_annotation(&self, loc: Location<'_>, value: &[u8], annotation: &mut Vec<u8>) {
        if let Some(entry) =
            self.entry_of(loc).filter(|entry| self.rules.annotates && !entry.has_collections())
        {
            write(entry, value, annotation);
        }
    }

    /// Records where a closed key's elements are stored: in its annotation, or in an entry.
    #[inline]
    fn store_closed(&mut self, loc: Location<'_>, is_annotated: bool) {
        let loc = loc.string();
        match (self.open.take(), is_annotated) {
            (Some(entry), true) => {
                self.data(loc.database).count_annotated(loc.at.key(), dots(entry.string()), true)
            }
            (Some(mut entry), false) if !entry.string().is_empty() => {
                self.edit(loc, |elements| core::mem::swap(elements, entry.string_mut()));
            }
            (None, true) => {
                let mut string = Elements::new();
                self.edit(loc, |elements| core::mem::swap(elements, &mut string));
                self.data(loc.database).count_annotated(loc.at.key(), dots(&string), true);
            }
            (_, false) => {}
        }
    }

    /// Allocates a dot for the payload `header` + `value`, and records in the batch that it replaces
    /// `before`.
    #[inline]
    fn record_replacement(
        &mut self,
        loc: Location<'_>,
        before: Option<Dot>,
        header: &[u8],
        value: &[u8],
    ) -> Dot {
        let own = self.origin;
        let batch = self.batch();
        let dot = batch.next_dot(own);
        batch.record(|writer| {
            writer.begin_part((loc.database, loc.key), loc.part, before.as_slice(), 1);
            writer.element(dot, header, value);
        });
        self.mark_removed_locally(before.as_slice());
        dot
    }
}

/// A part's position, key, name and elements.
pub(crate) type PartEntry<'a> = (Position, &'a [u8], Part<'a>, PartElements<'a>);

impl DatabaseState {
    /// The annotated strings from `first` to `last`, in order.
    pub(crate) fn annotated<'a>(
        &self,
        (first, last): (Position, Position),
        annotations: &'a dyn Annotations,
    ) -> impl Iterator<Item = (Position, AnnotatedString<'a>)> + use<'a> {
        let all = annotations.between(self.id(), first.key(), last.key());
        all.map(|annotated| (Position::new(annotated.hash, 0), annotated)).filter(move |(at, _)| first <= *at)
    }

    /// All parts from `first` to `last` in order, from both entries and annotations.
    pub(crate) fn parts<'a>(
        &'a self,
        (first, last): (Position, Position),
        annotations: &'a dyn Annotations,
    ) -> impl Iterator<Item = PartEntry<'a>> {
        let found = |(at, annotated): (Position, AnnotatedString<'a>)| {
            let mut elements = Elements::new();
            read(annotated, &mut elements);
            (at, annotated.key, Part::String, PartElements::Owned(elements))
        };
        let mut annotated = self.annotated((first, last), annotations).map(found).peekable();
        let mut others = self.parts_of_entries(first, last).peekable();
        core::iter::from_fn(move || {
            let other = others.peek().map(|(at, key, ..)| (at.key(), *key));
            annotated
                .next_if(|(at, key, ..)| other.is_none_or(|other| (at.key(), *key) < other))
                .or_else(|| others.next())
        })
    }
}
