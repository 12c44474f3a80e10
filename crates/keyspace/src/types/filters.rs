//! Scalable Bloom filters. Their sizes and bits are computed as in Redis, so a filter can move between Sihai
//! and Redis. The bits of all layers are stored in one array.

use super::{COLLECTION_BYTES, Collection, Contents, Typed, digest_bytes};
use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::modules;
use crate::paged::PagedBytes;
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::{FilterPart, Value, filter};
use crate::view::View;
use base::database::filters::CHUNK_BYTES_MAX;
use base::database::filters::{
    FILTER_BYTES_MAX, FilterEdit, FilterError, FilterInfo, FilterOptions, LayerInfo,
};
use base::database::{Filter, Filters, WrongType};
use base::murmur::hash64;
use siphasher::sip::SipHasher13;

type Bits = PagedBytes<{ if cfg!(test) { 24 } else { 1024 } }>;

/// The seed of an item's first hash. The first hash is the seed of the second.
const SEED: u64 = 0xc6a4_a793_5bd1_e995;
/// The square of ln 2, with the digits that Redis uses.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

#[derive(Clone, Debug, Default)]
pub(crate) struct FilterValue {
    info: FilterInfo,
    bits: Bits,
}

/// An empty layer, or `None` if these parameters exceed the limits of a layer.
fn new_layer(capacity: u64, error_rate: f64) -> Option<LayerInfo> {
    // Use `libm`, because the platform's logarithm may differ between replicas.
    let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
    let bytes = ((capacity as f64 * bits_per_item) as u64).max(1).div_ceil(64) * 8;
    let hashes = filter::hashes_for(bits_per_item);
    let layer = LayerInfo { capacity, count: 0, error_rate, bits_per_item, hashes, bytes };
    filter::is_valid_layer(&layer).then_some(layer)
}

/// The bits of an item in a layer that starts at byte `start`, by double hashing.
fn positions(
    layer: &LayerInfo,
    start: u64,
    (first, second): (u64, u64),
) -> impl Iterator<Item = u64> + use<> {
    let bits = layer.bytes * 8;
    (0..u64::from(layer.hashes))
        .map(move |nth| start * 8 + first.wrapping_add(nth.wrapping_mul(second)) % bits)
}

fn hashes_of(item: &[u8]) -> (u64, u64) {
    let first = hash64(item, SEED);
    (first, hash64(item, first))
}

impl FilterValue {
    /// See `Collection::load_part`.
    pub(super) fn load_part(
        &mut self,
        FilterPart { info, offset, bits }: FilterPart,
    ) -> Result<(), BadChunk> {
        if self.info.layers.is_empty() {
            *self = Self::with_info(info.clone());
        }
        let fits = self.info == info && self.bits.write(offset, &bits);
        if fits { Ok(()) } else { Err(BadChunk("parts of different filters under one key")) }
    }

    fn with_info(info: FilterInfo) -> Self {
        let mut bits = Bits::default();
        bits.grow(info.bytes());
        Self { info, bits }
    }

    fn new(options: FilterOptions) -> Result<Self, FilterError> {
        let FilterOptions { error_rate, capacity, expansion, is_scaling } = options;
        // The layers get a half, a quarter and so on of the requested error rate, so their rates add up to
        // it.
        let layer = new_layer(capacity, if is_scaling { error_rate / 2.0 } else { error_rate });
        let info = FilterInfo { expansion, is_scaling, layers: vec![layer.ok_or(FilterError::TooLarge)?] };
        Ok(Self::with_info(info))
    }

    fn has(&self, hashes: (u64, u64)) -> bool {
        let mut end = self.bits.len();
        // Check the newest layer first, because it has the most items.
        self.info.layers.iter().rev().any(|layer| {
            end -= layer.bytes;
            positions(layer, end, hashes).all(|position| self.bits.get(position))
        })
    }

    fn add(&mut self, item: &[u8]) -> Result<(), FilterError> {
        let hashes = hashes_of(item);
        if self.has(hashes) {
            return Err(FilterError::Exists);
        }
        let last = *self.info.layers.last().ok_or(FilterError::Missing)?;
        if last.count >= last.capacity {
            self.grow(last)?;
        }
        let last = self.info.layers.last_mut().ok_or(FilterError::Missing)?;
        last.count += 1;
        positions(last, self.bits.len() - last.bytes, hashes).for_each(|position| self.bits.set(position));
        Ok(())
    }

    fn grow(&mut self, last: LayerInfo) -> Result<(), FilterError> {
        if !self.info.is_scaling {
            return Err(FilterError::Full);
        }
        let layer =
            new_layer(last.capacity.saturating_mul(self.info.expansion.into()), last.error_rate / 2.0);
        let layer = layer.filter(|layer| self.bits.len() + layer.bytes <= FILTER_BYTES_MAX);
        self.info.layers.push(
            layer.filter(|_| self.info.layers.len() < filter::LAYERS_MAX).ok_or(FilterError::TooLarge)?,
        );
        self.bits.grow(self.info.bytes());
        Ok(())
    }

    /// Loads a chunk of bits for BF.LOADCHUNK. The cursor is the offset of the chunk's end, plus one.
    fn load(&mut self, cursor: u64, chunk: &[u8]) -> Result<(), FilterError> {
        let offset = cursor.checked_sub(1 + chunk.len() as u64).ok_or(FilterError::BadChunk)?;
        if self.bits.write(offset, chunk) { Ok(()) } else { Err(FilterError::BadChunk) }
    }
}

impl Filter for FilterValue {
    fn info(&self) -> &FilterInfo {
        &self.info
    }

    fn contains(&self, item: &[u8]) -> bool {
        self.has(hashes_of(item))
    }

    /// The chunk at a cursor of BF.SCANDUMP. No chunk spans two layers, because Redis wouldn't load such a
    /// chunk.
    fn chunk(&self, cursor: u64) -> (u64, Vec<u8>) {
        let Some(offset) = cursor.checked_sub(1) else { return (1, filter::write_header(&self.info)) };
        let mut ends = self.info.layers.iter().scan(0, |end, layer| {
            *end += layer.bytes;
            Some(*end)
        });
        let Some(end) = ends.find(|end| *end > offset) else { return (0, Vec::new()) };
        let length = (end - offset).min(CHUNK_BYTES_MAX);
        (cursor + length, self.bits.read(offset, length))
    }
}

impl Typed for FilterValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::Bloom(filter) = collection { Some(filter) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::Bloom(filter) = collection { Some(filter) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::Bloom(Box::new(self))
    }
}

impl Contents for FilterValue {
    fn count(&self) -> usize {
        self.bits.pages()
    }

    fn cost(&self) -> u64 {
        COLLECTION_BYTES + size_of_val(&self.info.layers[..]) as u64 + self.bits.cost()
    }

    fn normalize(&mut self) {}

    fn encoding(&self, _: &Encodings) -> &'static str {
        "raw"
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        digest_bytes(hasher, &filter::write_header(&self.info));
        digest_bytes(hasher, &self.bits.read(0, self.bits.len()));
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        let offset = cursor.rank as u64;
        let bits = self.bits.read(offset, (self.bits.len() - offset).min(budget_bytes.max(1) as u64));
        let rank = cursor.rank + bits.len();
        let next = ((rank as u64) < self.bits.len()).then_some(Cursor { rank, ..cursor });
        (Value::Bloom(FilterPart { info: self.info.clone(), offset, bits }), next)
    }

    fn relocate(&mut self, range: MovedRange) {
        self.bits.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.bits.free_some(limit)
    }

    fn check(&self, _: MemberOrder) {
        self.bits.check();
        base::invariant!("a filter has the bits of its layers", self.bits.len() == self.info.bytes());
    }
}

impl Filters for View<'_> {
    fn filter(&self, key: &[u8]) -> Result<Option<&dyn Filter>, WrongType> {
        Ok(self.typed::<FilterValue>(key)?.map(|filter| filter as &dyn Filter))
    }

    fn bytes_of_header(&self, header: &[u8]) -> Option<u64> {
        filter::read_header(header).ok().map(|info| info.bytes())
    }

    fn filter_edit(
        &mut self,
        key: &[u8],
        edit: FilterEdit<'_>,
    ) -> Result<Result<(), FilterError>, WrongType> {
        let translate = |_: &Self| modules::edit_filter(key, edit);
        let changed = self.edit(key, false, translate, |filter: &mut FilterValue, _, _| {
            let result = match edit {
                FilterEdit::Create(_) => Err(FilterError::Exists),
                FilterEdit::Add(item) => filter.add(item),
                FilterEdit::Load(cursor, chunk) => filter.load(cursor, chunk),
            };
            (result, result.is_ok())
        })?;
        let created = match (changed, edit) {
            (Some(result), _) => return Ok(result),
            (None, FilterEdit::Create(options)) => FilterValue::new(options),
            (None, FilterEdit::Load(1, header)) => {
                filter::read_header(header).map(FilterValue::with_info).map_err(|_| FilterError::BadChunk)
            }
            (None, _) => Err(FilterError::Missing),
        };
        Ok(created.map(|created| {
            let header = |_: &Self| {
                modules::edit_filter(key, FilterEdit::Load(1, &filter::write_header(&created.info)))
            };
            let translation = self.translate(header);
            let (position, mut change) = self.change(key);
            change.put_collection(position, key, created.into_collection(), None);
            self.record(key, translation);
        }))
    }
}
