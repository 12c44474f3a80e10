//! Writes and loads a large document in parts, so that a snapshot never needs a copy of the whole document.
//! `rdb::document_pieces` describes the parts.

use super::Stored;
use crate::part::Cursor;
use crate::rdb::{Addition, DocumentText};
use crate::tree::Tree;
use base::database::documents::{Content, DEPTH_MAX, Json, Node};
use std::sync::Arc;

impl Stored {
    /// The part at `cursor`, of about `budget_bytes`, and the next cursor if there are more parts.
    pub(super) fn part_at(&self, cursor: Cursor, budget_bytes: usize) -> (Json, Option<Cursor>) {
        let Cursor { rank: earlier_parts, mut path, .. } = cursor;
        let part = if path.is_empty() {
            let (root, is_emptied) = self.copy_within(budget_bytes);
            path.extend(is_emptied.then_some(0));
            root
        } else {
            self.addition_at(&mut path, budget_bytes)
        };
        self.leave_finished_containers(&mut path);
        (part, (!path.is_empty()).then(|| Cursor { group: 0, rank: earlier_parts + 1, path }))
    }

    /// Calls `visit` with consecutive stretches of the document's compact text.
    pub(super) fn visit_text(&self, budget_bytes: usize, mut visit: impl FnMut(&[u8])) {
        let (mut text, mut next) = (DocumentText::default(), Some(Cursor::default()));
        while let Some(cursor) = next {
            let part;
            (part, next) = self.part_at(cursor, budget_bytes);
            visit(&text.next(&part).expect("each part continues the document"));
        }
        visit(&text.end());
    }

    /// Loads a part after the first. Returns `None` if the part doesn't continue the document.
    pub(crate) fn load_addition(&mut self, part: &Json) -> Option<()> {
        let addition = Addition::of_piece(part)?;
        (addition.depth.saturating_add(part.depth() - 1) <= DEPTH_MAX).then_some(())?;
        self.add_below(addition.depth - 1, &addition)
    }

    /// Adds children to the container that is reached by taking the last child `levels` times.
    fn add_below(&mut self, levels: usize, addition: &Addition<'_>) -> Option<()> {
        match self {
            _ if levels > 0 => {
                let last = self.count().checked_sub(1)?;
                self.update_child(last, |child| child.add_below(levels - 1, addition))?
            }
            Stored::Array(elements) => {
                elements.append(Tree::from_ordered(addition.items.iter().map(Stored::new)));
                Some(())
            }
            Stored::Object(object) => addition.members()?.into_iter().try_for_each(|(name, value)| {
                let is_new = object.find(name).is_none();
                is_new.then(|| Arc::make_mut(object).push(name, Stored::new(value)))
            }),
            _ => None,
        }
    }

    /// The part with the children from `path` on. Advances `path` to the first value that the part lacks.
    fn addition_at(&self, path: &mut Vec<usize>, budget_bytes: usize) -> Json {
        let (depth, container) = (path.len(), self.parent_of(path));
        let (mut items, mut bytes) = (Vec::new(), 0);
        while let Some((name, child)) = container.named_child(path[depth - 1]) {
            let (value, is_emptied) = child.copy_within(budget_bytes);
            items.extend(name.map(|name| Json::String(name.to_vec())).into_iter().chain([value]));
            if is_emptied {
                path.push(0);
                break;
            }
            path[depth - 1] += 1;
            bytes += name.map_or(0, <[u8]>::len) + child.size() as usize;
            if bytes >= budget_bytes {
                break;
            }
        }
        Addition::to_piece(depth, items)
    }

    /// A copy of this value, and whether the copy lacks the children because they exceed the budget.
    fn copy_within(&self, budget_bytes: usize) -> (Json, bool) {
        match self.content() {
            _ if self.count() == 0 || self.size() <= budget_bytes as u64 => (Json::of(self), false),
            Content::Array => (Json::Array(Vec::new()), true),
            _ => (Json::Object(Vec::new()), true),
        }
    }

    /// Moves a `path` that has passed the end of its container to the next value. At the end of the document,
    /// the path becomes empty.
    fn leave_finished_containers(&self, path: &mut Vec<usize>) {
        while path.last().is_some_and(|rank| *rank == self.parent_of(path).count()) {
            path.pop();
            path.last_mut().into_iter().for_each(|rank| *rank += 1);
        }
    }

    /// The container that holds the value at `path`.
    fn parent_of(&self, path: &[usize]) -> &Stored {
        path[..path.len() - 1].iter().fold(self, |parent, rank| {
            parent.named_child(*rank).expect("a cursor leads to a container of its document").1
        })
    }
}
