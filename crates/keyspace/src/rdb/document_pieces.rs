//! The pieces of a large JSON document.
//!
//! The first piece is the document's root without its children. Each later piece is an [`Addition`] of
//! children to one container. A child that is itself too large is added empty, and the next pieces fill it.

use base::database::documents::{Json, Number};

/// Children that a piece of a large JSON document adds to the end of an array or an object.
#[derive(Debug)]
pub(crate) struct Addition<'a> {
    /// The depth of the container. The root has depth 1, its last child has depth 2, and so on.
    pub(crate) depth: usize,
    /// The elements for an array, or alternating names and values for an object.
    pub(crate) items: &'a [Json],
}

impl<'a> Addition<'a> {
    /// The piece that adds these items at `depth`: an array of the depth and the items.
    pub(crate) fn to_piece(depth: usize, items: Vec<Json>) -> Json {
        Json::Array([Json::Number(Number::unsigned(depth as u64))].into_iter().chain(items).collect())
    }

    /// Reads a document's piece other than the first. Returns `None` if the piece has another form.
    pub(crate) fn of_piece(piece: &'a Json) -> Option<Self> {
        let Json::Array(all) = piece else { return None };
        let [Json::Number(Number::Integer(depth @ 1..)), items @ ..] = &all[..] else { return None };
        Some(Self { depth: usize::try_from(*depth).ok()?, items })
    }

    /// The items as members of an object, or `None` if they aren't names and values.
    pub(crate) fn members(&self) -> Option<Vec<(&'a [u8], &'a Json)>> {
        let member = |pair: &'a [Json]| match pair {
            [Json::String(name), value] => Some((&name[..], value)),
            _ => None,
        };
        self.items.chunks(2).map(member).collect()
    }

    /// Adds the items to a decoded document. Returns `None` if the document has no container at `depth`.
    pub(super) fn apply(&self, root: &mut Json) -> Option<()> {
        let container = (1..self.depth).try_fold(root, |parent, _| match parent {
            Json::Array(elements) => elements.last_mut(),
            Json::Object(members) => members.last_mut().map(|(_, value)| value),
            _ => None,
        })?;
        match container {
            Json::Array(elements) => elements.extend_from_slice(self.items),
            Json::Object(members) => members
                .extend(self.members()?.into_iter().map(|(name, value)| (name.to_vec(), value.clone()))),
            _ => return None,
        }
        Some(())
    }
}

/// Turns the pieces of a document into consecutive stretches of its compact text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DocumentText {
    has_begun: bool,
    /// The closing bracket of each container that a later piece may add to, from the root inwards.
    closers: Vec<u8>,
    /// Whether the innermost container in `closers` has no child yet.
    is_innermost_empty: bool,
}

impl DocumentText {
    /// The text of the next piece, or `None` if that piece doesn't continue the document.
    pub(crate) fn next(&mut self, piece: &Json) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        if !std::mem::replace(&mut self.has_begun, true) {
            self.write_last(&mut text, piece);
            return Some(text);
        }
        let addition = Addition::of_piece(piece)?;
        let is_object = *self.closers.get(addition.depth - 1)? == b'}';
        if is_object {
            addition.members()?;
        }
        self.is_innermost_empty &= self.closers.len() == addition.depth;
        text.extend(self.closers.drain(addition.depth..).rev());
        for (at, item) in addition.items.iter().enumerate() {
            if !std::mem::take(&mut self.is_innermost_empty) {
                text.push(if is_object && at % 2 == 1 { b':' } else { b',' });
            }
            match at + 1 == addition.items.len() {
                true => self.write_last(&mut text, item),
                false => text.append(&mut json::to_text(item)),
            }
        }
        Some(text)
    }

    /// The text that follows the document's last piece.
    pub(crate) fn end(&self) -> Vec<u8> {
        self.closers.iter().rev().copied().collect()
    }

    /// Writes the last value of a piece. An empty container stays open, since the next piece may fill it.
    fn write_last(&mut self, text: &mut Vec<u8>, value: &Json) {
        text.append(&mut json::to_text(value));
        self.is_innermost_empty = *value == Json::Array(Vec::new()) || *value == Json::Object(Vec::new());
        if self.is_innermost_empty {
            self.closers.extend(text.pop());
        }
    }
}
