//! The interface of JSON documents. A command reads a document as a tree of `Node`s, and changes it with
//! `Edit`s, each of which is as small as the change. Strings and names are UTF-8.

use super::WrongType;
use alloc::boxed::Box;
use alloc::vec::Vec;
pub use value::Json;

/// `Json`, a document in plain vectors.
mod value;

/// The most arrays and objects that may be nested in a document (`json-depth-max`), as in Redis.
pub const DEPTH_MAX: usize = 127;
/// The greatest [`Node::size`] of a document (`json-bytes-max`).
pub const DOCUMENT_BYTES_MAX: u64 = 512 << 20;

/// The size of a scalar or a member's name, without its text. Sizes decide which logged commands exceed the
/// limit, so they must never change.
pub const NODE_BYTES: u64 = 40;
/// The size of an array or an object, without its children.
pub const CONTAINER_BYTES: u64 = 120;

/// The size of a string or a member's name: never less than its length in JSON text.
pub fn text_size(text: &[u8]) -> u64 {
    let escapes = text.iter().map(|byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    });
    NODE_BYTES + text.len() as u64 + escapes.sum::<u64>()
}

/// A number, which remembers whether it was written as an integer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// An integer.
    Integer(i64),
    /// An integer above `i64::MAX`.
    Large(u64),
    /// Any other finite number.
    Float(f64),
}

impl Number {
    /// An unsigned integer.
    pub fn unsigned(number: u64) -> Self {
        i64::try_from(number).map_or(Number::Large(number), Number::Integer)
    }

    /// The nearest double.
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(number) => number as f64,
            Number::Large(number) => number as f64,
            Number::Float(number) => number,
        }
    }
}

/// The type of a node and, unless it has children, its value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Content<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(&'a [u8]),
    /// An array.
    Array,
    /// An object, whose members keep the order in which they were added.
    Object,
}

/// A member of an object with its name, or an element of an array with an empty name.
pub type Child<'a> = (&'a [u8], &'a dyn Node);

/// A read-only view of a value in a document. A child's position is its *rank*.
pub trait Node {
    /// The node's type, and the value of a scalar.
    fn content(&self) -> Content<'_>;
    /// The node's approximate memory in bytes: the sum of the sizes of all values and names in it.
    fn size(&self) -> u64;
    /// The number of the node's children.
    fn count(&self) -> usize;
    /// The child at `rank`.
    fn child(&self, rank: usize) -> Option<&dyn Node>;
    /// The member with this name, and its rank.
    fn member(&self, name: &[u8]) -> Option<(usize, &dyn Node)>;
    /// The children, in order.
    fn children(&self) -> Box<dyn Iterator<Item = Child<'_>> + '_>;
}

/// A change of one value in a document.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit {
    /// The ranks that lead from the root to the value.
    pub at: Vec<usize>,
    /// The change.
    pub change: Change,
}

/// The operation of an [`Edit`].
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Replaces the value.
    Put(Json),
    /// Inserts elements into an array, before this rank.
    Insert(usize, Vec<Json>),
    /// Adds a member at the end of an object that has no member of this name.
    Add(Vec<u8>, Json),
    /// Removes the children with these ranks.
    Remove(core::ops::Range<usize>),
    /// Appends to a string.
    Append(Vec<u8>),
}

impl Edit {
    /// How deeply the values that this edit adds will be nested in the document.
    pub fn depth(&self) -> usize {
        self.at.len()
            + match &self.change {
                Change::Put(value) => value.depth(),
                Change::Insert(_, values) => 1 + values.iter().map(Json::depth).max().unwrap_or(0),
                Change::Add(_, value) => 1 + value.depth(),
                Change::Remove(_) | Change::Append(_) => 0,
            }
    }
}

/// The root of a document.
pub trait Document: Node {
    /// A private copy, on which a command can try its edits. Copying a stored document takes constant time.
    fn draft(&self) -> Box<dyn Document>;
    /// Applies an edit. Returns false, and changes nothing, if it doesn't fit the document.
    fn edit(&mut self, edit: &Edit) -> bool;
}

/// Document operations of a database.
pub trait Documents {
    /// The document under `key`.
    fn document(&self, key: &[u8]) -> Result<Option<&dyn Document>, WrongType>;
    /// Applies an edit, and keeps the TTL. A `Put` at the root creates a missing key. Returns false if the
    /// edit doesn't fit. The caller checks the limits.
    fn document_edit(&mut self, key: &[u8], edit: &Edit) -> Result<bool, WrongType>;
}
