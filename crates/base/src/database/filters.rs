//! The interface of scalable Bloom filters (Almeida et al., 2007). A filter is a series of layers. Items go
//! into the last layer. When that layer is full, a larger layer with half its error rate is added.

use super::WrongType;
use alloc::vec::Vec;

/// The maximum size of one filter's bit arrays, in bytes (`bloom-bytes-max`).
pub const FILTER_BYTES_MAX: u64 = 512 << 20;
/// The most bytes in a chunk of BF.SCANDUMP.
pub const CHUNK_BYTES_MAX: u64 = 16 << 20;

/// The parameters of a new filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FilterOptions {
    /// The rate of false positives that the filter should stay below.
    pub error_rate: f64,
    /// The capacity of the first layer, in items.
    pub capacity: u64,
    /// The factor by which the capacity grows from one layer to the next.
    pub expansion: u32,
    /// Whether the filter adds a layer when it is full.
    pub is_scaling: bool,
}

impl FilterOptions {
    /// The approximate size of a layer with these options. Each halving of the error rate adds 1.5 bits per
    /// item.
    pub fn layer_bytes(&self) -> u64 {
        let exponent = (self.error_rate.to_bits() >> 52) & 0x7ff;
        self.capacity.saturating_mul(3 * (1 + exponent.abs_diff(1023))) / 16
    }
}

/// A filter without its bits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FilterInfo {
    /// The factor by which the capacity grows from one layer to the next.
    pub expansion: u32,
    /// Whether the filter adds a layer when it is full.
    pub is_scaling: bool,
    /// The filter's layers, oldest first; at least one.
    pub layers: Vec<LayerInfo>,
}

impl FilterInfo {
    /// The number of items that were added.
    pub fn count(&self) -> u64 {
        self.layers.iter().map(|layer| layer.count).sum()
    }

    /// The size of all layers' bits.
    pub fn bytes(&self) -> u64 {
        self.layers.iter().map(|layer| layer.bytes).sum()
    }
}

/// One layer without its bits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LayerInfo {
    /// The number of items at which the layer is full.
    pub capacity: u64,
    /// The number of items in the layer.
    pub count: u64,
    /// The layer's rate of false positives when it is full.
    pub error_rate: f64,
    /// The bits per item that `error_rate` needs.
    pub bits_per_item: f64,
    /// How many bits an item sets.
    pub hashes: u32,
    /// The size of the layer's bit array in bytes.
    pub bytes: u64,
}

/// A read-only view of a filter.
pub trait Filter {
    /// The filter's parameters and counts.
    fn info(&self) -> &FilterInfo;
    /// Whether the item may have been added.
    fn contains(&self, item: &[u8]) -> bool;
    /// Returns the next cursor and the chunk of BF.SCANDUMP at `cursor`. A dump begins and ends with cursor
    /// 0.
    fn chunk(&self, cursor: u64) -> (u64, Vec<u8>);
}

/// A change of a filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FilterEdit<'a> {
    /// Creates an empty filter.
    Create(FilterOptions),
    /// Adds an item, unless the filter seems to contain it.
    Add(&'a [u8]),
    /// Loads a result of [`Filter::chunk`]. The first chunk creates the filter.
    Load(u64, &'a [u8]),
}

/// Why a [`FilterEdit`] has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterError {
    /// There is no filter.
    Missing,
    /// The filter, or the item, exists already.
    Exists,
    /// The filter is full, and doesn't scale.
    Full,
    /// The filter would exceed [`FILTER_BYTES_MAX`], or need an error rate that no double can express.
    TooLarge,
    /// The chunk doesn't belong to this filter.
    BadChunk,
}

/// Filter operations of a database.
pub trait Filters {
    /// The filter under `key`.
    fn filter(&self, key: &[u8]) -> Result<Option<&dyn Filter>, WrongType>;
    /// Creates or changes a filter.
    fn filter_edit(&mut self, key: &[u8], edit: FilterEdit<'_>)
    -> Result<Result<(), FilterError>, WrongType>;
    /// The size of the filter that this first chunk would create, if it is valid.
    fn bytes_of_header(&self, _header: &[u8]) -> Option<u64> {
        None
    }
}
