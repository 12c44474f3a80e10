//! The elements of one database, by key and part, and what follows from them: digests, deadlines and the memory account. All changes go
//! through [`Data::edit`], which alone keeps these. Of strings with [notes](crate::notes) only the digests are here.

use crate::cell;
use crate::element::{Element, Elements, Until, dots};
use crate::entries::Part;
use crate::names::{Coming, Hasher, Names, ask_for};
use crate::notes::dots_in;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::database::Kind;
use base::database::notes::Notes;
use base::{DatabaseId, Digest, Dot, UnixMillis};
use core::cmp::Ordering;
use smallvec::SmallVec;

/// Where a part stands in the order of everything: by the hash of its key and by that of its own name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(pub(crate) u128);

impl Position {
    pub(crate) const LAST: Self = Self(u128::MAX);

    pub(crate) fn new(key: u64, part: u64) -> Self {
        Self(u128::from(key) << 64 | u128::from(part))
    }

    pub(crate) fn key(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn part(self) -> u64 {
        self.0 as u64
    }
}

/// The first position and the last.
pub(crate) const EVERYWHERE: (Position, Position) = (Position(0), Position::LAST);

/// A part of a key, with where it stands: so that its names are hashed once for all that is done to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot<'a> {
    pub(crate) database: DatabaseId,
    pub(crate) key: &'a [u8],
    pub(crate) part: Part<'a>,
    pub(crate) at: Position,
}

impl Spot<'_> {
    /// The string of the same key.
    #[inline]
    pub(crate) fn text(self) -> Self {
        Self { part: Part::Text, at: Position::new(self.at.key(), 0), ..self }
    }
}

/// How many stretches of keys have a digest of their own.
const STRETCH_BITS: u32 = 12;

/// The stretch of the key with this hash.
fn stretch_of(hash: u64) -> usize {
    (hash >> (64 - STRETCH_BITS)) as usize
}

/// One database.
#[derive(Clone, Debug)]
pub(crate) struct Data {
    id: DatabaseId,
    keys: Names<Entry>,
    /// How many other keys there are: strings with notes.
    noted: usize,
    accounts: Accounts,
    /// When keys have something that expires, by time and the hash of the key; how many such keys.
    deadlines: BTreeMap<(u64, u64), u32>,
}

/// What a key holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    text: Elements,
    /// Fields, members and scored members.
    collections: Option<Box<[Collection; 3]>>,
}

/// The parts of one kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collection {
    parts: Names<Elements>,
    /// How many parts hold more than floors.
    live: usize,
    /// Until when parts keep the key alive; how many of each.
    untils: BTreeMap<u64, u32>,
    /// When what is read of fields expires by itself; how many at each time.
    dues: BTreeMap<u64, u32>,
}

fn note(times: &mut BTreeMap<u64, u32>, time: u64, comes: bool) {
    if time == 0 {
        return;
    }
    let count = times.entry(time).or_default();
    if comes {
        *count += 1;
    } else {
        *count -= 1;
        if *count == 0 {
            times.remove(&time);
        }
    }
}

impl Entry {
    /// The type that is visible: of several that were written at once the first in this order.
    pub(crate) fn kind(&self) -> Option<Kind> {
        if !cell::is_empty(&self.text) {
            return Some(Kind::String);
        }
        let collections = self.collections.as_ref()?;
        let index = collections.iter().position(|collection| collection.live > 0)?;
        Some([Kind::Hash, Kind::Set, Kind::SortedSet][index])
    }

    /// Whether a part is of the visible type.
    pub(crate) fn shows(&self, part: Part<'_>) -> bool {
        let kind = match part {
            Part::Text => Kind::String,
            Part::Field(_) => Kind::Hash,
            Part::Member(_) => Kind::Set,
            Part::Scored(_) => Kind::SortedSet,
        };
        self.kind() == Some(kind)
    }

    /// How long the visible value is to live.
    pub(crate) fn until(&self) -> Until {
        match self.kind() {
            None => Until::UNSAID,
            Some(Kind::String) => cell::life(&self.text).key,
            Some(kind) => {
                let longest = self.collection(kind).and_then(|it| it.untils.last_key_value());
                longest.map_or(Until::UNSAID, |(until, _)| Until(*until))
            }
        }
    }

    /// When something of the visible value expires first; 0 if nothing does.
    fn deadline(&self) -> u64 {
        let until = self.until().time().map_or(0, |time| time.0);
        let fields = self.collection(Kind::Hash).filter(|_| self.kind() == Some(Kind::Hash));
        let due = fields.and_then(|fields| fields.dues.first_key_value());
        let due = due.and_then(|(due, _)| Until(*due).time()).map_or(0, |due| due.0);
        if until == 0 || due == 0 { until.max(due) } else { until.min(due) }
    }

    /// Whether it holds anything but a string.
    pub(crate) fn has_collections(&self) -> bool {
        self.collections.is_some()
    }

    pub(crate) fn text(&self) -> &[Element] {
        &self.text
    }

    /// Only of a key that is [open](crate::Store::open): no account knows of it.
    pub(crate) fn text_mut(&mut self) -> &mut Elements {
        &mut self.text
    }

    fn collection(&self, kind: Kind) -> Option<&Collection> {
        let index = match kind {
            Kind::Hash => 0,
            Kind::Set => 1,
            Kind::SortedSet => 2,
            _ => return None,
        };
        self.collections.as_ref().map(|collections| &collections[index])
    }

    /// The parts of a type that isn't a string, with their names.
    pub(crate) fn parts_of(&self, kind: Kind) -> impl Iterator<Item = (&[u8], &[Element])> {
        let collection = self.collection(kind).into_iter();
        collection.flat_map(|it| it.parts.iter().map(|(_, name, elements)| (name, &elements[..])))
    }

    /// The elements of a part.
    pub(crate) fn part(&self, hash: u64, part: Part<'_>) -> &[Element] {
        match (part, &self.collections) {
            (Part::Text, _) => &self.text,
            (_, None) => &[],
            (_, Some(all)) => all[usize::from(part.kind()) - 1]
                .parts
                .get(hash, part.name())
                .map_or(&[], |elements| elements),
        }
    }

    /// All parts whose hashes lie in this stretch, in the order of those.
    pub(crate) fn parts(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, Part<'_>, &[Element])> {
        let text = (first == 0 && !self.text.is_empty()).then_some((0, Part::Text, &self.text[..]));
        let mut kinds: SmallVec<[_; 3]> = SmallVec::new();
        for (collection, kind) in
            self.collections.iter().flat_map(|collections| collections.iter()).zip(1u8..)
        {
            let parts = collection.parts.range(first..=last);
            let parts = parts.map(move |(hash, name, elements)| (hash, Part::of(kind, name), &elements[..]));
            kinds.push(parts.peekable());
        }
        let others = core::iter::from_fn(move || {
            // There hardly ever is more than one kind.
            let nexts = kinds.iter_mut().filter_map(|parts| Some((parts.peek()?.0, parts)));
            let (_, first) = nexts.min_by_key(|(hash, _)| *hash)?;
            first.next()
        });
        text.into_iter().chain(others)
    }

    fn is_empty(&self) -> bool {
        self.text.is_empty()
            && self
                .collections
                .as_ref()
                .is_none_or(|all| all.iter().all(|collection| collection.parts.is_empty()))
    }
}

/// A number that tells an element's place and name from all others, about.
#[inline]
fn mark(database: DatabaseId, position: Position, part: Part<'_>, dot: Dot) -> u64 {
    let words = [
        database.0 ^ u64::from(part.kind()) << 56,
        position.key(),
        position.part(),
        u64::from(dot.origin.node.0),
        dot.origin.start,
        dot.sequence,
    ];
    words.into_iter().fold(0x9e37_79b9_7f4a_7c15, |sum, word| {
        let product = u128::from(sum ^ word) * 0xda94_2042_e4dd_58b5;
        (product >> 64) as u64 ^ product as u64
    })
}

/// What a collection takes beside its parts.
const COLLECTIONS_BYTES: u64 = size_of::<[Collection; 3]>() as u64 + 16;

/// What follows from the elements of a database.
#[derive(Clone, Debug, Default)]
struct Accounts {
    /// Of each stretch of keys. Empty until there is an element.
    digests: Vec<Digest>,
    all: Digest,
    memory_bytes: u64,
}

impl Accounts {
    /// Elements of one part of an entry come or go.
    fn count(&mut self, database: DatabaseId, at: Position, part: Part<'_>, elements: &Elements, come: bool) {
        let spilled = if elements.spilled() { elements.capacity() * size_of::<Element>() } else { 0 };
        let bytes = spilled as u64 + elements.iter().map(Element::heap_bytes).sum::<u64>();
        self.memory_bytes = if come { self.memory_bytes + bytes } else { self.memory_bytes - bytes };
        self.digest(at, digest_of(database, at, part, dots(elements)), come);
    }

    #[inline]
    fn digest(&mut self, at: Position, digest: Digest, comes: bool) {
        if self.digests.is_empty() {
            self.digests.resize(1 << STRETCH_BITS, Digest::default());
        }
        let stretch = &mut self.digests[stretch_of(at.key())];
        if comes {
            *stretch += digest;
            self.all += digest;
        } else {
            *stretch -= digest;
            self.all -= digest;
        }
    }
}

#[inline]
fn digest_of(
    database: DatabaseId,
    at: Position,
    part: Part<'_>,
    dots: impl IntoIterator<Item = Dot>,
) -> Digest {
    let mut digest = Digest::default();
    dots.into_iter().for_each(|dot| digest += Digest { entries: 1, sum: mark(database, at, part, dot) });
    digest
}

/// Puts elements in the order of their dots, each once.
#[inline]
pub(crate) fn put_in_order(elements: &mut Elements) {
    if elements.len() > 1 {
        elements.sort_unstable_by_key(|element| element.dot);
        elements.dedup_by_key(|element| element.dot);
    }
}

impl Collection {
    /// Changes a part.
    fn edit(&mut self, hash: u64, name: &[u8], edit: impl FnOnce(&mut Elements)) {
        let Self { parts, live, untils, dues } = self;
        let elements = parts.get_or_default(hash, name);
        let mut note_all = |elements: &Elements, come| {
            note(untils, cell::until(elements).0, come);
            note(dues, cell::life(elements).own.0, come);
        };
        note_all(elements, false);
        *live -= usize::from(!cell::is_empty(elements));
        edit(elements);
        note_all(elements, true);
        *live += usize::from(!cell::is_empty(elements));
        if elements.is_empty() {
            parts.remove(hash, name);
        }
    }
}

impl Data {
    pub(crate) fn new(id: DatabaseId) -> Self {
        Self {
            id,
            keys: Names::default(),
            noted: 0,
            accounts: Accounts::default(),
            deadlines: BTreeMap::new(),
        }
    }

    pub(crate) fn id(&self) -> DatabaseId {
        self.id
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys there are, those of which only floors are left included.
    pub(crate) fn len(&self) -> usize {
        self.keys.len() + self.noted
    }

    /// Of all its elements.
    pub(crate) fn whole(&self) -> Digest {
        self.accounts.all
    }

    /// A string with the elements of these dots in its note comes or goes.
    #[inline]
    pub(crate) fn count_noted(&mut self, hash: u64, dots: impl IntoIterator<Item = Dot>, comes: bool) {
        let at = Position::new(hash, 0);
        self.noted = if comes { self.noted + 1 } else { self.noted - 1 };
        self.accounts.digest(at, digest_of(self.id, at, Part::Text, dots), comes);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let digests = self.accounts.digests.len() * size_of::<Digest>();
        self.accounts.memory_bytes + digests as u64
    }

    pub(crate) fn get(&self, hash: u64, key: &[u8]) -> Option<&Entry> {
        self.keys.get(hash, key)
    }

    /// The first step towards what a key of this hash holds.
    pub(crate) fn coming(&self, hash: u64) -> Option<Coming<'_, Entry>> {
        self.accounts.digests.get(stretch_of(hash)).into_iter().for_each(ask_for);
        self.keys.coming(hash)
    }

    /// All keys whose hashes lie in this stretch, in order.
    pub(crate) fn keys(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, &[u8], &Entry)> {
        self.keys.range(first..=last)
    }

    /// Changes the elements of one part.
    pub(crate) fn edit(&mut self, Spot { key, part, at, .. }: Spot<'_>, edit: impl FnOnce(&mut Elements)) {
        let Self { id, keys, accounts, deadlines, .. } = self;
        let hash = at.key();
        let entry = keys.get_or_default(hash, key);
        let key_bytes = Names::<Entry>::bytes_of(key);
        if entry.is_empty() {
            accounts.memory_bytes += key_bytes;
        }
        let before = entry.deadline();
        let counted = |elements: &mut Elements| {
            accounts.count(*id, at, part, elements, false);
            edit(elements);
            put_in_order(elements);
            accounts.count(*id, at, part, elements, true);
        };
        match part {
            Part::Text => counted(&mut entry.text),
            _ => {
                let is_first = entry.collections.is_none();
                let collections = entry.collections.get_or_insert_default();
                let collection = &mut collections[usize::from(part.kind()) - 1];
                let parts = collection.parts.len();
                collection.edit(at.part(), part.name(), counted);
                let part_bytes = Names::<Elements>::bytes_of(part.name());
                match collection.parts.len().cmp(&parts) {
                    Ordering::Greater => accounts.memory_bytes += part_bytes,
                    Ordering::Less => accounts.memory_bytes -= part_bytes,
                    Ordering::Equal => {}
                }
                let is_last = collections.iter().all(|collection| collection.parts.is_empty());
                if is_last {
                    entry.collections = None;
                }
                if is_first != is_last {
                    let bytes = &mut accounts.memory_bytes;
                    *bytes = if is_first { *bytes + COLLECTIONS_BYTES } else { *bytes - COLLECTIONS_BYTES };
                }
            }
        }
        let after = entry.deadline();
        let is_gone = entry.is_empty();
        if is_gone {
            keys.remove(hash, key);
            accounts.memory_bytes -= key_bytes;
        }
        if before != after {
            move_deadline(deadlines, hash, before, after);
        }
    }

    /// Keys of which something has expired by `now`, those of the earliest deadlines first.
    pub(crate) fn expired(&self, now: UnixMillis) -> impl Iterator<Item = (UnixMillis, &[u8])> {
        self.deadlines.range(..=(now.0, u64::MAX)).flat_map(|((time, hash), _)| {
            self.keys.range(*hash..=*hash).map(|(_, key, _)| (UnixMillis(*time), key))
        })
    }

    /// When something expires first.
    pub(crate) fn first_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first_key_value().map(|((time, _), _)| UnixMillis(*time))
    }

    /// What lies from `first` to `last`.
    pub(crate) fn digest(&self, first: Position, last: Position, notes: &dyn Notes) -> Digest {
        if (first, last) == (Position::default(), Position::LAST) {
            return self.accounts.all;
        }
        let mut sum = Digest::default();
        for (start, end, digest) in self.stretches(first, last) {
            if let Some(digest) = digest {
                sum += digest;
                continue;
            }
            self.digests((start, end), notes).for_each(|(_, digest)| sum += digest);
        }
        sum
    }

    /// The digest of each part between two positions, in no order. A comparison may ask for those of all keys at once, so no element is put together for it.
    fn digests<'a>(
        &'a self,
        (first, last): (Position, Position),
        notes: &'a dyn Notes,
    ) -> impl Iterator<Item = (Position, Digest)> {
        let noted = self.noted((first, last), notes);
        let noted = noted.map(|(at, noted)| (at, digest_of(self.id, at, Part::Text, dots_in(noted.note))));
        let others = self.parts_of_entries(first, last);
        noted.chain(others.map(|(at, _, part, elements)| (at, digest_of(self.id, at, part, dots(elements)))))
    }

    /// How many elements there are from `first` to `last`, by where they stand and in no order: of up to `together` those of neighbours may be
    /// counted together, under the first position.
    pub(crate) fn counts(
        &self,
        first: Position,
        last: Position,
        together: u64,
        notes: &dyn Notes,
    ) -> Vec<(Position, u64)> {
        let mut counts: Vec<(Position, u64)> = Vec::new();
        for (start, end, digest) in self.stretches(first, last) {
            match digest {
                Some(Digest { entries: 0, .. }) => {}
                Some(digest) if digest.entries <= together => counts.push((start, digest.entries)),
                _ => {
                    counts.extend(self.digests((start, end), notes).map(|(at, digest)| (at, digest.entries)))
                }
            }
        }
        counts
    }

    /// The stretches between `first` and `last`, with their digests where they lie there as a whole.
    fn stretches(
        &self,
        first: Position,
        last: Position,
    ) -> impl Iterator<Item = (Position, Position, Option<Digest>)> {
        let digests = &self.accounts.digests;
        let stretches =
            (stretch_of(first.key())..=stretch_of(last.key())).take_while(|_| !digests.is_empty());
        stretches.map(move |stretch| {
            let start = (stretch as u128) << (128 - STRETCH_BITS);
            let end = start | u128::MAX >> STRETCH_BITS;
            let whole = first.0 <= start && end <= last.0;
            let digest = whole.then(|| digests[stretch]);
            (Position(start).max(first), Position(end).min(last), digest)
        })
    }

    /// The parts of all entries from `first` to `last`, in order: where they stand, the key, the part, its elements.
    pub(crate) fn parts_of_entries(
        &self,
        first: Position,
        last: Position,
    ) -> impl Iterator<Item = (Position, &[u8], Part<'_>, &[Element])> {
        self.keys(first.key(), last.key()).flat_map(move |(hash, key, entry)| {
            let from = if hash == first.key() { first.part() } else { 0 };
            let to = if hash == last.key() { last.part() } else { u64::MAX };
            entry
                .parts(from, to)
                .map(move |(part, name, elements)| (Position::new(hash, part), key, name, elements))
        })
    }

    /// Panics if something doesn't follow from the elements.
    pub(crate) fn check(&self, hasher: &Hasher, notes: &dyn Notes) {
        let mut again = Data::new(self.id);
        for (at, key, _, elements) in self.parts(EVERYWHERE, notes) {
            base::invariant!("a key stands where its hash says", at.key() == hasher.of(key));
            base::invariant!("elements are in order", elements.is_sorted_by(|a, b| a.dot < b.dot));
        }
        for (at, key, part, elements) in self.parts_of_entries(EVERYWHERE.0, EVERYWHERE.1) {
            again.edit(Spot { database: self.id, key, part, at }, |new| new.extend(elements.iter().cloned()));
        }
        for (at, noted) in self.noted(EVERYWHERE, notes) {
            base::invariant!("a key has an entry or a note", self.get(at.key(), noted.key).is_none());
            again.count_noted(at.key(), dots_in(noted.note), true);
        }
        base::invariant!("notes are counted", again.noted == self.noted);
        base::invariant!("digests add up", again.accounts.all == self.accounts.all);
        let digests = &self.accounts.digests;
        base::invariant!(
            "each stretch has its digest",
            again.is_empty() || again.accounts.digests == *digests
        );
        base::invariant!("every deadline is known", again.deadlines == self.deadlines);
    }
}

fn move_deadline(deadlines: &mut BTreeMap<(u64, u64), u32>, hash: u64, before: u64, after: u64) {
    if after != 0 {
        *deadlines.entry((after, hash)).or_default() += 1;
    }
    if before != 0
        && let Some(count) = deadlines.get_mut(&(before, hash))
    {
        *count -= 1;
        if *count == 0 {
            deadlines.remove(&(before, hash));
        }
    }
}
