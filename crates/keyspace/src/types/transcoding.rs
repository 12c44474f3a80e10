//! Converts between collections and their RDB encoding without an `rdb::Value` in between, which would take
//! an allocation for each element. The results are the same as by way of such a value.

use super::Collection;
use super::form::{Form, TreeForm};
use super::sets::SetValue;
use super::sorted_sets::SortedSetTree;
use crate::packed::{FieldRow, Packed, Row, ScoredRow};
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::{self, PackedValue};
use crate::tree::{Entry, TreeBuilder};
use resp::number::parse_integer;

impl Collection {
    /// Appends the whole collection, as `rdb::write_typed` would.
    pub(crate) fn write_typed(&self, to: &mut Vec<u8>) {
        let rest = self.write_part(to, Cursor::default(), usize::MAX);
        base::invariant!("all of a collection is one part", rest.is_none());
    }

    /// The collection's dump.
    pub(crate) fn dump(&self) -> Vec<u8> {
        // The memory of a collection is close to the size of its encoding.
        let mut typed = Vec::with_capacity(self.cost() as usize);
        self.write_typed(&mut typed);
        rdb::seal(typed)
    }

    /// Appends the value of `Contents::part` with its type, and returns the next cursor if elements remain.
    pub(crate) fn write_part(&self, to: &mut Vec<u8>, cursor: Cursor, budget_bytes: usize) -> Option<Cursor> {
        let type_at = to.len();
        to.push(0);
        let (kind, next) = match self {
            Collection::List(list) => {
                let (rows, next) = list.part_rows(cursor, budget_bytes);
                (rdb::write_list(to, rows.iter().copied()), next)
            }
            Collection::Set(SetValue::Strings(set)) => {
                let (rows, next) = set.part_rows(cursor, budget_bytes);
                (rdb::write_set(to, rows.iter().copied()), next)
            }
            Collection::Hash(hash) => {
                let (rows, next) = hash.part_rows(cursor, budget_bytes);
                (rdb::write_hash(to, rows.iter().map(|row| (row.name, row.value, row.until))), next)
            }
            Collection::SortedSet(set) => {
                let (rows, next) = set.part_rows(cursor, budget_bytes);
                (rdb::write_sorted_set(to, rows.iter().map(|row| (row.member, row.score))), next)
            }
            _ => {
                let (value, next) = self.contents().part(cursor, budget_bytes);
                (rdb::write_value(to, &value), next)
            }
        };
        to[type_at] = kind;
        next
    }

    /// Builds a list, or a small set, hash or sorted set, from a typed value that consists of listpacks.
    /// Returns `None` for any other input, valid or not, which `rdb::read_typed` must then judge. The result
    /// isn't normalized.
    pub(crate) fn of_listpacks(typed: &[u8], order: MemberOrder) -> Option<Self> {
        Self::packed_of_listpack(typed, order).or_else(|| {
            let mut list = TreeBuilder::default();
            let is_valid = rdb::visit_list(typed, |element| list.push(Entry::new((), element)));
            (is_valid && !list.is_empty()).then(|| Collection::List(Form::Tree(Box::new(list.finish()))))
        })
    }

    /// Builds a collection in the packed form from a typed value that is one listpack.
    fn packed_of_listpack(typed: &[u8], order: MemberOrder) -> Option<Self> {
        rdb::with_packed_value(typed, |value| match value {
            PackedValue::List(elements) => {
                packed(&Vec::from_iter(elements.iter().map(|it| &it[..])), true).map(Collection::List)
            }
            PackedValue::Set(members) => {
                // A set of integers may have a form of its own.
                members.iter().find(|member| parse_integer(member).is_none())?;
                let mut hashed = Vec::from_iter(members.iter().map(|it| (order.of(it), &it[..])));
                hashed.sort_unstable();
                let rows = Vec::from_iter(hashed.iter().map(|(_, member)| *member));
                let is_distinct = hashed.is_sorted_by(|a, b| a < b);
                packed(&rows, is_distinct).map(|set| Collection::Set(SetValue::Strings(set)))
            }
            PackedValue::Hash(fields) => {
                let rows =
                    Vec::from_iter(fields.iter().map(|(name, value)| FieldRow { name, value, until: None }));
                packed(&rows, rdb::distinct(rows.iter().map(|row| row.name))).map(Collection::Hash)
            }
            PackedValue::SortedSet(members) => {
                let rows =
                    Vec::from_iter(members.iter().map(|(member, score)| ScoredRow { member, score: *score }));
                let is_valid = rows.iter().all(|row| !row.score.is_nan())
                    && rows.is_sorted_by(|a, b| SortedSetTree::are_ordered(order, *a, *b))
                    && rdb::distinct(rows.iter().map(|row| row.member));
                packed(&rows, is_valid).map(Collection::SortedSet)
            }
        })
    }
}

/// The packed form of these rows, if they are valid, and neither too few nor too many for that form.
fn packed<'a, R: Row<'a>, T>(rows: &[R], is_valid: bool) -> Option<Form<T>> {
    let mut packed = Packed::default();
    (is_valid && !rows.is_empty() && packed.replace(packed.end(), rows)).then_some(Form::Packed(packed))
}

#[cfg(test)]
mod tests;
