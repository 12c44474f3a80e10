//! Bitmaps: SETBIT and BITFIELD as changes of single bits.
//!
//! A string is read as its value with the bit changes applied in the order of their stamps. Like an
//! increment, a change applies to the value that its writer saw, so a concurrent SET wins. Each block of the
//! string is a part, whose changes are registers. Once all replicas have a block's changes, `collect`
//! compacts them into the block's bytes. See docs/decisions/0048-generations.md.

use crate::cell::{self, Edit};
use crate::data::Location;
use crate::element::{Content, Deadline, Element, ExpiryContent, Payload, Register, Stamp, Ttl};
use crate::element::{put_origin, take_origin, take_u64};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::generation::{Generation, Label, Target};
use crate::merge::Touched;
use crate::store::Store;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use base::Context;
use base::codec::DecodeError;
use base::compact::byte;
use base::database::Kind;

/// The size of a block. Larger blocks have less overhead, but each write must look at more changes.
pub(crate) const BLOCK_BYTES: usize = 128;

/// A block is compacted from this many elements on, because they then take more memory than its bytes.
pub(crate) const COMPACTED_FROM: usize = 3;

/// The blocks of the longest string, 512 MiB.
const BLOCKS_MAX: usize = (512 << 20) / BLOCK_BYTES;

const HAS_BASE: u8 = 1;
const IS_COMPACTED: u8 = 2;

/// A change of bits: the content of a register in a block.
#[derive(Clone, Copy, Debug)]
struct Change<'a> {
    /// The stamp of the string value that the change applies to.
    base: Option<Stamp>,
    /// The offset of the change's first byte within the block.
    offset: usize,
    bytes: &'a [u8],
    /// The bits that the change sets. `None` for a compacted block, which includes all changes up to its
    /// stamp.
    mask: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    fn decode(mut rest: &'a [u8]) -> Result<Self, DecodeError> {
        let flags = byte(&mut rest)?;
        let base = match flags & HAS_BASE {
            0 => None,
            _ => Some(Stamp { time: take_u64(&mut rest)?, origin: take_origin(&mut rest)? }),
        };
        if flags & IS_COMPACTED != 0 {
            return Ok(Self { base, offset: 0, bytes: rest, mask: None });
        }
        let offset = byte(&mut rest)?.into();
        let (mask, bytes) = rest.split_at(rest.len() / 2);
        Ok(Self { base, offset, bytes, mask: Some(mask) })
    }

    fn encode(&self) -> Vec<u8> {
        let mut to = Vec::from([self.base.map_or(0, |_| HAS_BASE) | self.mask.map_or(IS_COMPACTED, |_| 0)]);
        if let Some(base) = self.base {
            to.extend_from_slice(&base.time.to_le_bytes());
            put_origin(&mut to, base.origin);
        }
        if let Some(mask) = self.mask {
            to.push(self.offset as u8);
            to.extend_from_slice(mask);
        }
        to.extend_from_slice(self.bytes);
        to
    }

    fn of(element: &'a Element) -> (Stamp, Self) {
        let Register { stamp, value } = element.register().expect("a block has only registers");
        (stamp, Self::decode(value).expect("elements are validated on input"))
    }

    /// Whether this change overwrites every bit that `earlier` sets.
    fn covers(&self, earlier: &Self) -> bool {
        let Some((mask, other)) = self.mask.zip(earlier.mask) else { return false };
        let own = earlier.offset.checked_sub(self.offset).and_then(|at| mask.get(at..at + other.len()));
        own.is_some_and(|own| own.iter().zip(other).all(|(own, other)| other & !own == 0))
    }

    fn apply(&self, block: &mut Vec<u8>) {
        block.resize(block.len().max(self.offset + self.bytes.len()), 0);
        for (at, new) in self.bytes.iter().enumerate() {
            let (mask, old) = (self.mask.map_or(u8::MAX, |mask| mask[at]), &mut block[self.offset + at]);
            *old = *old & !mask | new & mask;
        }
    }
}

/// Whether `value` is a well-formed change for the block `name`.
pub(crate) fn is_valid(name: &[u8], value: &[u8]) -> bool {
    let fits = |Change { offset, bytes, mask, .. }: Change<'_>| {
        !bytes.is_empty()
            && offset + bytes.len() <= BLOCK_BYTES
            && mask.is_none_or(|it| it.len() == bytes.len())
    };
    name.len() == 4 && start_of(name) < BLOCKS_MAX * BLOCK_BYTES && Change::decode(value).is_ok_and(fits)
}

/// The offset of a block in its string.
pub(crate) fn start_of(name: &[u8]) -> usize {
    name.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)) * BLOCK_BYTES
}

/// The stamp of the value that an entry's changes apply to.
fn base_of(entry: &Entry) -> Option<Stamp> {
    cell::newest(entry.string()).map(|(value, _)| value.stamp)
}

/// Computes the block `name`: its bytes in `value`, with the changes in `elements` that are based on `value`.
pub(crate) fn block<'a>(
    entry: &Entry,
    value: &[u8],
    name: &[u8],
    elements: impl IntoIterator<Item = &'a Element>,
) -> Vec<u8> {
    let (base, rest) = (base_of(entry), value.get(start_of(name)..).unwrap_or_default());
    let mut block = rest[..rest.len().min(BLOCK_BYTES)].to_vec();
    let changes = elements.into_iter().map(Change::of).filter(|(_, it)| base.is_none() || it.base == base);
    let mut changes: Vec<_> = changes.collect();
    changes.sort_unstable_by_key(|(stamp, change)| (change.mask.is_some(), *stamp));
    changes.iter().for_each(|(_, change)| change.apply(&mut block));
    block
}

/// A string's value with all changes of its bits.
pub(crate) fn whole(entry: &Entry, value: &[u8]) -> Vec<u8> {
    let mut all = value.to_vec();
    for (name, elements) in entry.parts_of(Kind::String) {
        let (start, block) = (start_of(name), block(entry, value, name, elements.iter()));
        if !block.is_empty() {
            all.resize(all.len().max(start + block.len()), 0);
            all[start..start + block.len()].copy_from_slice(&block);
        }
    }
    all
}

impl Store {
    /// Sets the bits of `mask` to those of `bytes`, from the byte at `offset` on.
    pub(crate) fn set_bits(
        &mut self,
        key: Location<'_>,
        offset: usize,
        bytes: &[u8],
        mask: &[u8],
        target: &Target,
    ) {
        if bytes.is_empty() {
            return;
        }
        let name = ((offset / BLOCK_BYTES) as u32).to_be_bytes();
        let loc = self.locate(key.database, key.key, Part::Bits(&name));
        let length = bytes.len().min(BLOCK_BYTES - offset % BLOCK_BYTES);
        let base = self.entry_of(loc).and_then(base_of);
        let change = Change {
            base,
            offset: offset % BLOCK_BYTES,
            bytes: &bytes[..length],
            mask: Some(&mask[..length]),
        };
        let (value, stamp) = (change.encode(), self.stamp(target.now));
        let elements = self.elements(loc);
        let covered = elements.iter().filter(|earlier| change.covers(&Change::of(earlier).1));
        let mut edit = Edit { removed: covered.map(|element| element.dot).collect(), ..Edit::default() };
        let ttl = target.ttl(self.origin, || self.elements(loc));
        edit.new.push(Payload { ttl, content: Content::Register(Register { stamp, value: &value }) });
        self.write(loc, &edit);
        self.set_bits(key, offset + length, &bytes[length..], &mask[length..], target);
    }

    /// Compacts a block's changes into plain bytes, up to the newest change that all replicas have `seen`.
    /// That is safe because no earlier change can arrive any more.
    pub(crate) fn compact_block(&mut self, loc: Location<'_>, seen: &Context) {
        let Some(entry) = self.entry_of(loc).filter(|entry| deleted_through(entry).is_none()) else { return };
        let (elements, base) = (self.elements(loc), base_of(entry));
        // Wait until all replicas have seen the copies (see `copies`). Each copy of a change has its own
        // stamp, so a copy that was left out of the compaction would count as a later change.
        if elements.iter().any(|element| element.original().is_some() && !seen.contains(element.dot)) {
            return;
        }
        let stable = elements.iter().filter(|element| seen.contains(element.dot));
        let Some(through) = stable.map(|element| Change::of(element).0).max() else { return };
        let older = elements.iter().filter(|element| Change::of(element).0 <= through);
        if older.clone().count() < 2 {
            return;
        }
        let value = self.value(entry.string(), Part::String).unwrap_or_default();
        let bytes = block(entry, &value, loc.part.name(), older.clone());
        let applied = older.clone().filter(|element| base.is_none() || Change::of(element).1.base == base);
        let ttl = applied.map(Element::ttl).reduce(Ttl::max);
        let value = Change { base, offset: 0, bytes: &bytes, mask: None }.encode();
        let content = Content::Register(Register { stamp: through, value: &value });
        let new = ttl.map(|ttl| Payload { ttl, content }).into_iter().collect();
        let removed = older.map(|element| element.dot).collect();
        base::mark!("bitmap_block_compacted");
        self.write(loc, &Edit { removed, new });
    }

    /// Writes a marker that a key's bits were deleted. Without the marker, a concurrent compaction on another
    /// replica would bring the bits back, because the compacted block has a new dot.
    pub(crate) fn mark_bits_deleted(&mut self, loc: Location<'_>) {
        if base::bug!(self.bugs.compaction_survives_deletion) {
            return;
        }
        let earlier = self.entry_of(loc).into_iter().flat_map(|it| it.expiries(Generation::DELETED_BITS));
        let mut edit = Edit { removed: earlier.map(|(dot, ..)| dot).collect(), ..Edit::default() };
        let label = Some(Label { written_ms: self.clock >> 16, generation: Generation::DELETED_BITS });
        let ttl = Ttl { label, ..Ttl::of_key(Deadline::FOREVER) };
        edit.new.push(Payload { ttl, content: Content::Expiry(ExpiryContent::default()) });
        self.write(loc.string(), &edit);
    }

    /// Removes the compacted blocks that predate a deletion of the key's bits. Searches the `changed` parts,
    /// or all parts if that is `None`. Returns whether any block was removed.
    pub(crate) fn remove_deleted_blocks(&mut self, loc: Location<'_>, changed: Option<&[Touched]>) -> bool {
        let Some(entry) = self.entry_of(loc).filter(|entry| entry.has_bits()) else { return false };
        let Some(through_ms) = deleted_through(entry) else { return false };
        let deleted_in = |elements: &[Element]| {
            let is_deleted = |(stamp, change): (Stamp, Change<'_>)| {
                change.mask.is_none() && stamp.time >> 16 <= through_ms
            };
            elements.iter().filter(|it| is_deleted(Change::of(it))).map(|it| it.dot).collect::<Vec<_>>()
        };
        let blocks = changed
            .into_iter()
            .flatten()
            .map(Touched::location)
            .filter(|loc| matches!(loc.part, Part::Bits(_)));
        let dots: BTreeSet<_> = match changed {
            Some(_) => blocks.flat_map(|loc| deleted_in(&self.elements(loc))).collect(),
            None => entry.parts_of(Kind::String).flat_map(|(_, elements)| deleted_in(&elements)).collect(),
        };
        !dots.is_empty() && self.remove_matching(loc, |element| dots.contains(&element.dot))
    }
}

/// The time of the last deletion of an entry's bits. `None` once all replicas have seen that deletion and its
/// marker is collected.
fn deleted_through(entry: &Entry) -> Option<u64> {
    entry.expiries(Generation::DELETED_BITS).map(|(_, ttl, _)| ttl.label.unwrap_or_default().written_ms).max()
}
