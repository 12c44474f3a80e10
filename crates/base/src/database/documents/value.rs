//! `Json`: a value in plain vectors, as it is parsed from a request or a dump.

use super::{CONTAINER_BYTES, Change, Child, Content, Document, Edit, NODE_BYTES, Node, Number, text_size};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// A JSON value.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(Vec<u8>),
    /// Elements.
    Array(Vec<Json>),
    /// Members with distinct names.
    Object(Vec<(Vec<u8>, Json)>),
}

impl Json {
    /// A copy of a node.
    pub fn of(node: &dyn Node) -> Self {
        match node.content() {
            Content::Null => Json::Null,
            Content::Bool(value) => Json::Bool(value),
            Content::Number(number) => Json::Number(number),
            Content::String(text) => Json::String(text.to_vec()),
            Content::Array => Json::Array(node.children().map(|(_, element)| Json::of(element)).collect()),
            Content::Object => {
                Json::Object(node.children().map(|(name, value)| (name.to_vec(), Json::of(value))).collect())
            }
        }
    }

    /// The nesting depth of arrays and objects in this value; 0 for a scalar.
    pub fn depth(&self) -> usize {
        match self {
            Json::Array(elements) => 1 + elements.iter().map(Json::depth).max().unwrap_or(0),
            Json::Object(members) => 1 + members.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
            _ => 0,
        }
    }

    fn child_mut(&mut self, rank: usize) -> Option<&mut Json> {
        match self {
            Json::Array(elements) => elements.get_mut(rank),
            Json::Object(members) => members.get_mut(rank).map(|(_, value)| value),
            _ => None,
        }
    }
}

impl Node for Json {
    fn content(&self) -> Content<'_> {
        match self {
            Json::Null => Content::Null,
            Json::Bool(value) => Content::Bool(*value),
            Json::Number(number) => Content::Number(*number),
            Json::String(text) => Content::String(text),
            Json::Array(_) => Content::Array,
            Json::Object(_) => Content::Object,
        }
    }

    fn size(&self) -> u64 {
        match self {
            Json::String(text) => text_size(text),
            Json::Array(elements) => CONTAINER_BYTES + elements.iter().map(Json::size).sum::<u64>(),
            Json::Object(members) => {
                CONTAINER_BYTES
                    + members.iter().map(|(name, value)| text_size(name) + value.size()).sum::<u64>()
            }
            _ => NODE_BYTES,
        }
    }

    fn count(&self) -> usize {
        match self {
            Json::Array(elements) => elements.len(),
            Json::Object(members) => members.len(),
            _ => 0,
        }
    }

    fn child(&self, rank: usize) -> Option<&dyn Node> {
        match self {
            Json::Array(elements) => Some(elements.get(rank)?),
            Json::Object(members) => Some(&members.get(rank)?.1),
            _ => None,
        }
    }

    fn member(&self, name: &[u8]) -> Option<(usize, &dyn Node)> {
        let Json::Object(members) = self else { return None };
        let rank = members.iter().position(|(found, _)| found == name)?;
        Some((rank, &members[rank].1))
    }

    fn children(&self) -> Box<dyn Iterator<Item = Child<'_>> + '_> {
        match self {
            Json::Array(elements) => Box::new(elements.iter().map(|element| (&b""[..], element as _))),
            Json::Object(members) => Box::new(members.iter().map(|(name, value)| (&name[..], value as _))),
            _ => Box::new(core::iter::empty()),
        }
    }
}

impl Document for Json {
    fn draft(&self) -> Box<dyn Document> {
        Box::new(self.clone())
    }

    fn edit(&mut self, edit: &Edit) -> bool {
        let Some(target) = edit.at.iter().try_fold(self, |node, rank| node.child_mut(*rank)) else {
            return false;
        };
        match (target, &edit.change) {
            (target, Change::Put(value)) => *target = value.clone(),
            (Json::Array(elements), Change::Insert(rank, values)) if *rank <= elements.len() => {
                elements.splice(*rank..*rank, values.iter().cloned());
            }
            (Json::Object(members), Change::Add(name, value))
                if members.iter().all(|(found, _)| found != name) =>
            {
                members.push((name.clone(), value.clone()));
            }
            (Json::Array(elements), Change::Remove(ranks)) if elements.get(ranks.clone()).is_some() => {
                elements.drain(ranks.clone());
            }
            (Json::Object(members), Change::Remove(ranks)) if members.get(ranks.clone()).is_some() => {
                members.drain(ranks.clone());
            }
            (Json::String(text), Change::Append(more)) => text.extend_from_slice(more),
            _ => return false,
        }
        true
    }
}
