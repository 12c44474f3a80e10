//! The state in pieces, while it changes: what a change touches before the walk has come there is written down first, as it was. Any piece
//! can be read alone, and pieces in any order.

use crate::data::{Data, Position};
use crate::early::Early;
use crate::entries::{Item, Reader, Writer, decoded, origin};
use crate::held::Held;
use crate::store::{Emptied, Store};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Encode};
use base::compact::{byte, put_slice, put_varint, take, varint};
use base::{DatabaseId, Dots};
use bytes::Bytes;
use core::fmt;

const VERSION: u8 = 1;
const HEAD: u8 = 0;
const ENTRIES: u8 = 1;
const HELD: u8 = 2;
const EARLY: u8 = 3;

/// What a snapshot has still to say.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// Everything but elements.
    head: Option<Vec<u8>>,
    /// What waited for the end of a repair.
    held: Held,
    /// What waited for what it deletes.
    early: Early,
    /// The first place that the walk hasn't reached; `None` when it is through.
    next: Option<(DatabaseId, Position)>,
    /// Places ahead of the walk that have changed: what stood there is in `kept`, or written.
    changed: BTreeSet<(DatabaseId, Position)>,
    kept: Writer,
    /// Databases that were emptied before the walk was through with them, as they were.
    taken_over: BTreeMap<DatabaseId, Data>,
}

/// The bytes aren't a piece of a snapshot that this release reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadPiece(pub DecodeError);

impl fmt::Display for BadPiece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the snapshot of available databases can't be loaded: {}", self.0)
    }
}

impl core::error::Error for BadPiece {}

impl Snapshot {
    /// Something is about to change at `position`.
    pub(crate) fn keep(&mut self, database: DatabaseId, data: Option<&Data>, position: Position) {
        let is_ahead = self.next.is_some_and(|next| (database, position) >= next);
        // What an emptied database holds now is newer than the snapshot.
        if is_ahead && !self.taken_over.contains_key(&database) && self.changed.insert((database, position)) {
            for (_, key, part, elements) in
                data.iter().flat_map(|data| data.parts_of_entries(position, position))
            {
                self.kept.part((database, key), part, &[], elements);
            }
        }
    }

    /// Takes what a database held that is emptied or dropped, if that isn't written yet.
    pub(crate) fn take_over(&mut self, database: DatabaseId, data: Data) {
        if self.next.is_some_and(|(next, _)| database >= next) {
            self.taken_over.entry(database).or_insert(data);
        }
    }

    fn next_piece(&mut self, databases: &BTreeMap<DatabaseId, Data>, bytes_max: usize) -> Option<Vec<u8>> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        let mut held = alloc::vec![VERSION, HELD];
        if self.held.write_some(&mut held, bytes_max) {
            return Some(held);
        }
        if let Some(delta) = self.early.pop() {
            return Some([&[VERSION, EARLY], &delta[..]].concat());
        }
        let mut entries = core::mem::take(&mut self.kept);
        while entries.len() < bytes_max
            && let Some(next) = self.next
        {
            self.next = self.walk(next, databases, &mut entries, bytes_max);
            self.changed = self.next.map_or_else(BTreeSet::new, |next| self.changed.split_off(&next));
        }
        if entries.is_empty() {
            return None;
        }
        let mut piece = alloc::vec![VERSION, ENTRIES];
        entries.finish(&mut piece);
        Some(piece)
    }

    /// Goes on in one database; where to go on from.
    fn walk(
        &mut self,
        (from_database, from): (DatabaseId, Position),
        databases: &BTreeMap<DatabaseId, Data>,
        entries: &mut Writer,
        bytes_max: usize,
    ) -> Option<(DatabaseId, Position)> {
        let emptied = self.taken_over.range(from_database..).next();
        let present = databases.range(from_database..).next();
        let (database, data) = match (emptied, present) {
            (Some(emptied), Some(present)) if present.0 < emptied.0 => present,
            (Some(emptied), _) => emptied,
            (None, present) => present?,
        };
        let database = *database;
        let from = if database == from_database { from } else { Position::default() };
        let mut last = None;
        for (at, key, part, elements) in data.parts_of_entries(from, Position::LAST) {
            if entries.len() >= bytes_max && last != Some(at) {
                return Some((database, at));
            }
            last = Some(at);
            if !self.changed.contains(&(database, at)) {
                entries.part((database, key), part, &[], elements);
            }
        }
        self.taken_over.remove(&database);
        Some((DatabaseId(database.0.checked_add(1)?), Position::default()))
    }
}

impl Store {
    /// Fixes the state as it is now, to be written by [`Store::next_piece`]. A snapshot that is under way is given up.
    pub fn begin_snapshot(&mut self) {
        base::invariant!("a batch is taken before a snapshot begins", self.batch.is_none());
        base::invariant!("no snapshot begins within a conclusion", !self.is_concluding());
        self.snapshot = Some(Snapshot {
            head: Some(self.head()),
            held: self.held.clone(),
            early: self.early.clone(),
            next: Some((DatabaseId(0), Position::default())),
            changed: BTreeSet::new(),
            kept: Writer::default(),
            taken_over: BTreeMap::new(),
        });
    }

    /// Gives up a snapshot that isn't needed.
    pub fn abandon_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// The next piece of the snapshot, of about this size; nothing if all is written, or none was begun.
    pub fn next_piece(&mut self, bytes_max: usize) -> Option<Bytes> {
        let piece = self.snapshot.as_mut()?.next_piece(&self.databases, bytes_max);
        if piece.is_none() {
            self.snapshot = None;
        }
        piece.map(Bytes::from)
    }

    /// Everything but elements.
    fn head(&self) -> Vec<u8> {
        let mut to = alloc::vec![VERSION, HEAD];
        to.extend_from_slice(&self.own.to_bytes());
        put_varint(&mut to, self.sums_of.len() as u64);
        self.sums_of.iter().for_each(|start| to.extend_from_slice(&start.to_bytes()));
        put_varint(&mut to, self.clock);
        put_slice(&mut to, &self.context.to_bytes());
        put_varint(&mut to, self.conflicts);
        put_varint(&mut to, self.dropped.len() as u64);
        self.dropped.iter().for_each(|database| put_varint(&mut to, database.0));
        put_varint(&mut to, self.emptied.len() as u64);
        for Emptied { dots, database, seen } in &self.emptied {
            to.extend_from_slice(&dots.to_bytes());
            put_varint(&mut to, database.0);
            put_slice(&mut to, &seen.to_bytes());
        }
        put_varint(&mut to, self.taken.iter().count() as u64);
        for (first, last, seen) in self.taken.iter() {
            to.extend_from_slice(&first.0.to_be_bytes());
            to.extend_from_slice(&last.0.to_be_bytes());
            put_slice(&mut to, &seen.to_bytes());
        }
        to
    }

    /// Takes in a piece of a snapshot. The store was empty before the first; it is as it was then after the last.
    ///
    /// # Errors
    /// If it can't be read. The store is of no use then.
    pub fn load(&mut self, piece: &[u8]) -> Result<(), BadPiece> {
        self.read_piece(piece).map_err(BadPiece)
    }

    fn read_piece(&mut self, mut piece: &[u8]) -> Result<(), DecodeError> {
        let rest = &mut piece;
        if byte(rest)? != VERSION {
            return Err(DecodeError::Invalid("a piece's version"));
        }
        match byte(rest)? {
            HEAD => self.read_head(rest),
            HELD => self.held.read_some(rest),
            EARLY => self.early.keep(rest),
            ENTRIES => {
                let mut reader = Reader::new(rest)?;
                while let Some(item) = reader.next()? {
                    let Item::Part { database, key, part, new, .. } = item else {
                        return Err(DecodeError::Invalid("a piece's item"));
                    };
                    self.edit(self.spot(database, key, part), |elements| elements.extend(new));
                }
                Ok(())
            }
            _ => Err(DecodeError::Invalid("a piece's kind")),
        }
    }

    fn read_head(&mut self, rest: &mut &[u8]) -> Result<(), DecodeError> {
        self.own = origin(rest)?;
        for _ in 0..varint(rest)? {
            self.sums_of.push(origin(rest)?);
        }
        self.clock = varint(rest)?;
        self.context = decoded(rest)?;
        self.conflicts = varint(rest)?;
        for _ in 0..varint(rest)? {
            self.dropped.insert(DatabaseId(varint(rest)?));
        }
        for _ in 0..varint(rest)? {
            let dots = Dots::from_bytes(Bytes::copy_from_slice(take(rest, 28)?))?;
            let database = DatabaseId(varint(rest)?);
            self.emptied.push(Emptied { dots, database, seen: decoded(rest)? });
        }
        for _ in 0..varint(rest)? {
            let mut position = || -> Result<Position, DecodeError> {
                let bytes = take(rest, 16)?.try_into().map_err(|_| DecodeError::Short)?;
                Ok(Position(u128::from_be_bytes(bytes)))
            };
            let (first, last) = (position()?, position()?);
            if last < first {
                return Err(DecodeError::Invalid("a range"));
            }
            self.taken.insert(first, last, &decoded(rest)?);
        }
        if rest.is_empty() { Ok(()) } else { Err(DecodeError::Invalid("trailing bytes")) }
    }
}
