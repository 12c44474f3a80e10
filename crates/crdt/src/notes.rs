//! Most keys hold a string and nothing else. Those are kept once: the string where commands read it, and its elements in a *note* on it
//! (`base::database::notes`), without the bytes that the string has anyway. All other keys have an [`Entry`] here, beside what is shown of them.
//!
//! A key is in one of the two places, and either is right: digests, ranges and deltas are the same. Before a key that may have a note is looked at or
//! changed it is [opened](Store::open) or [unpacked](Store::unpack). See docs/decisions/0026-strings-kept-once.md.

use crate::data::{Data, Entry, Position, Spot};
use crate::element::{Element, Elements, Said, dots, number, origin, put_origin};
use crate::entries::Part;
use crate::short::Short;
use crate::snapshot::BadPiece;
use crate::store::Store;
use alloc::borrow::Cow;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::compact::{put_varint, take, varint};
use base::database::Expiry;
use base::database::notes::{Annotated, NOTE_BYTES_MAX, NOTED_BYTES_MAX, Noted, Notes};
use base::{DatabaseId, Dot};

/// An addition to a plain counter.
mod count;
/// A value in the place of one other.
mod overwrite;

const CHECKED: &str = "notes are checked when they are loaded";

/// Writes the note of a string with these elements. It stays empty if there can be none.
fn write(elements: &[Element], value: &[u8], note: &mut Vec<u8>) {
    // Floors are looked for among entries only.
    if value.len() > NOTED_BYTES_MAX || elements.iter().any(Element::has_floor) {
        return;
    }
    if !elements.iter().all(|Element { dot, payload }| put_payload(note, *dot, payload, value)) {
        note.clear();
    }
}

/// Appends an element to the note of the string `value`; whether it fits. If not, the note is of no use.
#[inline]
fn put_payload(note: &mut Vec<u8>, dot: Dot, payload: &[u8], value: &[u8]) -> bool {
    let front = payload.strip_suffix(value).filter(|_| payload.len() > value.len());
    let bytes = front.unwrap_or(payload);
    if bytes.len() > NOTE_BYTES_MAX {
        return false;
    }
    put_element(note, dot, bytes, front.is_some());
    note.len() <= NOTE_BYTES_MAX
}

/// `has_value`: its payload is `front` and then the string.
#[inline]
fn put_element(note: &mut Vec<u8>, dot: Dot, front: &[u8], has_value: bool) {
    put_origin(note, dot.origin);
    // Always as long, so that the next note fits where this one is.
    note.extend_from_slice(&dot.sequence.to_le_bytes());
    put_varint(note, (front.len() as u64) << 1 | u64::from(has_value));
    note.extend_from_slice(front);
}

/// Takes what [`put_element`] wrote.
#[inline]
fn take_element<'a>(note: &mut &'a [u8]) -> Result<(Dot, &'a [u8], bool), DecodeError> {
    let dot = Dot { origin: origin(note)?, sequence: number(note)? };
    let length = varint(note)?;
    Ok((dot, take(note, (length >> 1) as usize)?, length & 1 == 1))
}

fn try_read(Noted { value, mut note, .. }: Noted<'_>, elements: &mut Elements) -> Result<(), DecodeError> {
    while !note.is_empty() {
        let (dot, front, has_value) = take_element(&mut note)?;
        elements.push(Element { dot, payload: Short::of_two(front, if has_value { value } else { &[] }) });
    }
    Ok(())
}

fn read(noted: Noted<'_>, elements: &mut Elements) {
    try_read(noted, elements).expect(CHECKED);
}

/// The names of a note's elements, for who needs no more of them.
#[inline]
pub(crate) fn dots_in(mut note: &[u8]) -> impl Iterator<Item = Dot> {
    core::iter::from_fn(move || (!note.is_empty()).then(|| take_element(&mut note).expect(CHECKED).0))
}

impl Store {
    /// Counts a string with a note that was loaded from the snapshot of what commands read.
    ///
    /// # Errors
    /// If the note can't be read. The store is of no use then.
    pub fn load_noted(&mut self, database: DatabaseId, noted: Noted<'_>) -> Result<(), BadPiece> {
        let mut elements = Elements::new();
        try_read(noted, &mut elements).map_err(BadPiece)?;
        for Element { dot, payload } in &elements {
            if !Part::Text.takes(&Said::decode(payload, dot.origin).map_err(BadPiece)?) {
                return Err(BadPiece(DecodeError::Invalid("an element of a note")));
            }
        }
        self.data(database).count_noted(noted.hash, dots(&elements), true);
        Ok(())
    }

    /// Unless the key has an entry, it gets one for the moment, with what its note says. Nothing but its string is looked at or changed until it is
    /// [closed](Store::close), [put](Store::put_away) or [shown](Store::show).
    #[inline]
    pub(crate) fn open(&mut self, spot: Spot<'_>, shown: &dyn Annotated) {
        base::invariant!("one key is open at a time", self.open.is_none());
        let hash = spot.at.key();
        let data = self.databases.get_mut(&spot.database);
        if data.as_ref().is_some_and(|data| data.get(hash, spot.key).is_some()) {
            return;
        }
        let text = self.open.insert(Entry::default()).text_mut();
        if let Some(data) = data
            && let Some(noted) = shown.noted(hash, spot.key)
        {
            read(noted, text);
            data.count_noted(hash, dots(text), false);
        }
    }

    /// A key that has a note gets an entry instead. Not while one is open.
    pub(crate) fn unpack(&mut self, spot: Spot<'_>, shown: &mut dyn Annotated) {
        self.open(spot, shown);
        if self.open.as_ref().is_some_and(|entry| !entry.text().is_empty()) {
            shown.set_note(spot.at.key(), spot.key, &[]);
        }
        self.settle(spot, false);
    }

    /// What is shown of a key is right, but for its note.
    pub(crate) fn close(&mut self, spot: Spot<'_>, shown: &mut dyn Annotated) {
        self.close_with(spot, |store, note| {
            if let Ok(Some(value)) = shown.string(spot.key) {
                store.note_of(spot, value, note);
            }
            if store.open.is_some() || !note.is_empty() {
                shown.set_note(spot.at.key(), spot.key, note);
            }
        });
    }

    /// Closes a key after `show` has shown it, and has written down the note that it gave it, if any.
    #[inline]
    pub(crate) fn close_with(&mut self, spot: Spot<'_>, show: impl FnOnce(&Self, &mut Vec<u8>)) {
        let mut note = core::mem::take(&mut self.note);
        note.clear();
        show(self, &mut note);
        self.settle(spot, !note.is_empty());
        self.note = note;
    }

    /// Shows a string, and closes its key.
    #[inline]
    pub(crate) fn put_away(
        &mut self,
        spot: Spot<'_>,
        value: &[u8],
        expiry: Expiry,
        shown: &mut dyn Annotated,
    ) {
        self.close_with(spot, |store, note| {
            store.note_of(spot, value, note);
            shown.put_noted(spot.at.key(), spot.key, value, expiry, note);
        });
    }

    /// Writes the note of a key that shows this string. It stays empty if there can be none.
    #[inline]
    pub(crate) fn note_of(&self, spot: Spot<'_>, value: &[u8], note: &mut Vec<u8>) {
        if let Some(entry) =
            self.entry_of(spot).filter(|entry| self.rules.is_noting && !entry.has_collections())
        {
            write(entry.text(), value, note);
        }
    }

    /// The elements of a key are in its note now, or are to be in an entry.
    #[inline]
    fn settle(&mut self, spot: Spot<'_>, is_noted: bool) {
        let spot = spot.text();
        match (self.open.take(), is_noted) {
            (Some(entry), true) => {
                self.data(spot.database).count_noted(spot.at.key(), dots(entry.text()), true)
            }
            (Some(mut entry), false) if !entry.text().is_empty() => {
                self.edit(spot, |elements| core::mem::swap(elements, entry.text_mut()));
            }
            (None, true) => {
                let mut text = Elements::new();
                self.edit(spot, |elements| core::mem::swap(elements, &mut text));
                self.data(spot.database).count_noted(spot.at.key(), dots(&text), true);
            }
            (_, false) => {}
        }
    }

    /// Takes the next dot for an element of `front` and `value`, and tells the other copies that it comes in the place of `before`.
    #[inline]
    fn replace_element(&mut self, spot: Spot<'_>, before: Option<Dot>, front: &[u8], value: &[u8]) -> Dot {
        let own = self.own;
        let batch = self.batch();
        let dot = batch.dot(own);
        batch.tell(|entries| {
            entries.begin_part((spot.database, spot.key), spot.part, before.as_slice(), 1);
            entries.element(dot, front, value);
        });
        self.forgo(before.as_slice());
        dot
    }
}

/// Where a part stands, its key, its name and its elements.
pub(crate) type Found<'a> = (Position, &'a [u8], Part<'a>, Cow<'a, [Element]>);

impl Data {
    /// The strings with notes from `first` to `last`, in order.
    pub(crate) fn noted<'a>(
        &self,
        (first, last): (Position, Position),
        notes: &'a dyn Notes,
    ) -> impl Iterator<Item = (Position, Noted<'a>)> + use<'a> {
        let all = notes.between(self.id(), first.key(), last.key());
        all.map(|noted| (Position::new(noted.hash, 0), noted)).filter(move |(at, _)| first <= *at)
    }

    /// All parts from `first` to `last`, in order, wherever they are kept.
    pub(crate) fn parts<'a>(
        &'a self,
        (first, last): (Position, Position),
        notes: &'a dyn Notes,
    ) -> impl Iterator<Item = Found<'a>> {
        let found = |(at, noted): (Position, Noted<'a>)| {
            let mut elements = Elements::new();
            read(noted, &mut elements);
            (at, noted.key, Part::Text, Cow::Owned(elements.into_vec()))
        };
        let mut noted = self.noted((first, last), notes).map(found).peekable();
        let mut others = self.parts_of_entries(first, last).peekable();
        core::iter::from_fn(move || {
            let other = others.peek().map(|(at, key, ..)| (at.key(), *key));
            noted.next_if(|(at, key, ..)| other.is_none_or(|other| (at.key(), *key) < other)).or_else(|| {
                others.next().map(|(at, key, part, elements)| (at, key, part, Cow::Borrowed(elements)))
            })
        })
    }
}
