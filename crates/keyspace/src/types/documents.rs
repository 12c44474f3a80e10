//! JSON documents. Every array and object is a persistent tree, so reading or changing one value takes time
//! in proportion to its depth, even while a snapshot or an undo log shares the document.

use super::{Collection, Contents, Typed, digest_bytes};
use crate::blob::Blob;
use crate::compaction::{MovedRange, move_node};
use crate::encodings::Encodings;
use crate::journal::modules;
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::Value;
use crate::snapshot::WHOLE_BYTES_MAX;
use crate::tree::{Element, Tree};
use crate::view::View;
use base::database::documents::{
    CONTAINER_BYTES, Change, Child, Content, Edit, Json, NODE_BYTES, Node, Number, text_size,
};
use base::database::{Document, Documents, WrongType};
use object::Object;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::sync::Arc;

/// The members of an object.
mod object;
/// A large document in parts.
mod parts;

/// A value in a stored document.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stored {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    /// A string and its size, which is cached because computing it takes a pass over the text.
    String(Blob, u32),
    Array(Tree<Stored>),
    Object(Arc<Object>),
}

impl Element for Stored {
    type Key = ();

    fn key(&self) {}

    fn bytes(&self) -> u64 {
        self.size()
    }

    fn relocate(&mut self, range: MovedRange) {
        match self {
            Stored::Null | Stored::Bool(_) | Stored::Number(_) => {}
            Stored::String(text, _) => text.relocate(range),
            Stored::Array(elements) => elements.relocate(range),
            Stored::Object(object) => move_node(object).into_iter().for_each(|it| it.relocate(range)),
        }
    }
}

impl Stored {
    pub(crate) fn new(value: &Json) -> Self {
        match value {
            Json::Null => Stored::Null,
            Json::Bool(value) => Stored::Bool(*value),
            Json::Number(number) => Stored::Number(*number),
            Json::String(text) => Stored::string(text),
            Json::Array(elements) => Stored::Array(Tree::from_ordered(elements.iter().map(Stored::new))),
            Json::Object(members) => Stored::Object(Arc::new(Object::new(members))),
        }
    }

    fn string(text: &[u8]) -> Self {
        Stored::String(Blob::new(text), u32::try_from(text_size(text)).unwrap_or(u32::MAX))
    }

    /// The child at `rank`, with its name if it is a member of an object.
    pub(crate) fn named_child(&self, rank: usize) -> Option<(Option<&[u8]>, &Stored)> {
        match self {
            Stored::Array(elements) => Some((None, elements.get(rank)?)),
            Stored::Object(object) => object.get(rank).map(|(name, value)| (Some(name), value)),
            _ => None,
        }
    }

    /// Changes the child at `rank`, if there is one.
    fn update_child<R>(&mut self, rank: usize, change: impl FnOnce(&mut Stored) -> R) -> Option<R> {
        match self {
            Stored::Array(elements) if rank < elements.len() => Some(elements.update(rank, change)),
            Stored::Object(object) if rank < object.len() => Some(Arc::make_mut(object).update(rank, change)),
            _ => None,
        }
    }

    /// Changes the value that the child ranks in `at` lead to. Returns false if the change doesn't fit that
    /// value.
    fn change(&mut self, at: &[usize], change: &Change) -> bool {
        if let [rank, rest @ ..] = at {
            return self.update_child(*rank, |child| child.change(rest, change)).unwrap_or(false);
        }
        let has = |ranks: &std::ops::Range<usize>, count| ranks.start <= ranks.end && ranks.end <= count;
        match (&mut *self, change) {
            (_, Change::Put(value)) => *self = Stored::new(value),
            (Stored::Array(elements), Change::Insert(rank, values)) if *rank <= elements.len() => {
                (*rank..).zip(values).for_each(|(rank, value)| elements.insert(rank, Stored::new(value)));
            }
            (Stored::Object(object), Change::Add(name, value)) if object.find(name).is_none() => {
                Arc::make_mut(object).push(name, Stored::new(value));
            }
            (Stored::Array(elements), Change::Remove(ranks)) if has(ranks, elements.len()) => {
                match ranks.len() {
                    1 => drop(elements.remove(ranks.start)),
                    count => drop(elements.remove_range(ranks.start, count)),
                }
            }
            (Stored::Object(object), Change::Remove(ranks)) if has(ranks, object.len()) => {
                ranks.clone().rev().for_each(|rank| Arc::make_mut(object).remove(rank));
            }
            (Stored::String(text, _), Change::Append(more)) => {
                *self = Stored::string(&[text.bytes(), more].concat());
            }
            _ => return false,
        }
        true
    }

    /// Whether dropping this value would free more than about `limit` values.
    fn owns_more_than(&self, limit: usize) -> bool {
        let is_owner = match self {
            Stored::Array(elements) => !elements.is_shared(),
            Stored::Object(object) => Arc::strong_count(object) == 1,
            _ => false,
        };
        is_owner && Node::count(self) > 0 && Contents::count(self) > limit
    }
}

impl Node for Stored {
    fn content(&self) -> Content<'_> {
        match self {
            Stored::Null => Content::Null,
            Stored::Bool(value) => Content::Bool(*value),
            Stored::Number(number) => Content::Number(*number),
            Stored::String(text, _) => Content::String(text.bytes()),
            Stored::Array(_) => Content::Array,
            Stored::Object(_) => Content::Object,
        }
    }

    fn size(&self) -> u64 {
        match self {
            Stored::String(_, size) => u64::from(*size),
            Stored::Array(elements) => CONTAINER_BYTES + elements.bytes(),
            Stored::Object(object) => CONTAINER_BYTES + object.bytes(),
            _ => NODE_BYTES,
        }
    }

    fn count(&self) -> usize {
        match self {
            Stored::Array(elements) => elements.len(),
            Stored::Object(object) => object.len(),
            _ => 0,
        }
    }

    fn child(&self, rank: usize) -> Option<&dyn Node> {
        Some(self.named_child(rank)?.1)
    }

    fn member(&self, name: &[u8]) -> Option<(usize, &dyn Node)> {
        let Stored::Object(object) = self else { return None };
        object.find(name).map(|(rank, value)| (rank, value as _))
    }

    fn children(&self) -> Box<dyn Iterator<Item = Child<'_>> + '_> {
        match self {
            Stored::Array(elements) => Box::new(elements.iter().map(|element| (&b""[..], element as _))),
            Stored::Object(object) => Box::new(object.iter().map(|(name, value)| (name, value as _))),
            _ => Box::new(std::iter::empty()),
        }
    }
}

impl Document for Stored {
    fn draft(&self) -> Box<dyn Document> {
        Box::new(self.clone())
    }

    fn edit(&mut self, edit: &Edit) -> bool {
        self.change(&edit.at, &edit.change)
    }
}

impl Typed for Stored {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::Json(document) = collection { Some(document) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::Json(document) = collection { Some(document) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::Json(Box::new(self))
    }
}

impl Contents for Stored {
    /// An upper bound on the number of values in the document.
    fn count(&self) -> usize {
        (self.size() / NODE_BYTES) as usize
    }

    fn cost(&self) -> u64 {
        size_of::<Option<Collection>>() as u64 + self.size()
    }

    fn normalize(&mut self) {}

    fn encoding(&self, _: &Encodings) -> &'static str {
        "raw"
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        if self.size() <= WHOLE_BYTES_MAX as u64 {
            return digest_bytes(hasher, &json::to_text(self));
        }
        // A large document's text is hashed in stretches, which gives the same hash as the whole text.
        let mut length = 0;
        self.visit_text(WHOLE_BYTES_MAX, |text| length += text.len() as u64);
        hasher.write(&length.to_le_bytes());
        self.visit_text(WHOLE_BYTES_MAX, |text| hasher.write(text));
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        let (part, next) = self.part_at(cursor, budget_bytes);
        (Value::Json(part), next)
    }

    fn relocate(&mut self, range: MovedRange) {
        Element::relocate(self, range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        let end = self.size().saturating_sub(limit as u64 * NODE_BYTES);
        while self.owns_more_than(limit) {
            let last = Node::count(self) - 1;
            if self.size() < end || self.update_child(last, |child| child.free_some(limit)) == Some(true) {
                return true;
            }
            self.change(&[], &Change::Remove(last..last + 1));
        }
        *self = Stored::Null;
        false
    }

    fn check(&self, _: MemberOrder) {
        check_node(self);
    }
}

fn check_node(node: &Stored) {
    match node {
        Stored::Array(elements) => {
            elements.check(|_, _| true);
            elements.iter().for_each(check_node);
        }
        Stored::Object(object) => {
            object.check();
            object.iter().for_each(|(_, value)| check_node(value));
        }
        _ => {}
    }
}

impl Documents for View<'_> {
    fn document(&self, key: &[u8]) -> Result<Option<&dyn Document>, WrongType> {
        Ok(self.typed::<Stored>(key)?.map(|document| document as &dyn Document))
    }

    fn document_edit(&mut self, key: &[u8], edit: &Edit) -> Result<bool, WrongType> {
        let is_whole = edit.at.is_empty() && matches!(edit.change, Change::Put(_));
        let translate = |view: &Self| modules::edit_document(view, key, edit);
        let fits = self.edit(key, is_whole, translate, |document: &mut Stored, _, lazy_free| {
            if is_whole {
                std::mem::take(document).into_collection().release(lazy_free);
            }
            let fits = document.edit(edit);
            (fits, fits)
        })?;
        Ok(fits.unwrap_or(false))
    }
}
