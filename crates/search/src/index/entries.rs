//! A document's entries in the dictionaries, numbers and vectors of its index.

use super::array::Id;
use super::numbers::ordered;
use super::postings::Posting;
use super::{FieldIndex, Index};
use crate::document::{Occurrences, TextSize, Values, terms};
use crate::schema::{Flag, Schema};
use smallvec::SmallVec;

/// The old and the new values of the field at a position of the schema.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldChange<'a> {
    pub(super) field: usize,
    pub(super) old: &'a Values<'a>,
    pub(super) new: &'a Values<'a>,
}

impl<'a> FieldChange<'a> {
    /// The fields whose entries differ between two versions of a document. Each version has values for every
    /// field or for none. A posting covers all TEXT fields, so the TEXT fields change together.
    pub(super) fn all(schema: &Schema, old: &'a [Values<'a>], new: &'a [Values<'a>]) -> SmallVec<Self, 8> {
        let value =
            |all: &'a [Values<'a>], field: usize| all.get(field).unwrap_or(const { &Values::Missing });
        let indexed = (0..schema.fields.len()).filter(|field| !schema.fields[*field].has(Flag::NoIndex));
        let all = indexed.map(|field| Self { field, old: value(old, field), new: value(new, field) });
        let is_text = |change: &Self| schema.fields[change.field].text_bit() != 0;
        let has_new_text = all.clone().any(|change| is_text(&change) && change.old != change.new);
        all.filter(|change| if is_text(change) { has_new_text } else { change.old != change.new }).collect()
    }

    /// The work of indexing this change, measured in bytes of text.
    pub(super) fn bytes(&self) -> usize {
        self.old.indexed_bytes() + self.new.indexed_bytes()
    }
}

impl Index {
    /// Removes the entries of the old values, and adds the entries of the new values. If a TEXT field has
    /// changed, returns the size of the new text.
    pub(super) fn change_entries(&mut self, id: Id, changes: &[FieldChange<'_>]) -> Option<TextSize> {
        let mut has_text = false;
        for FieldChange { field, old, new } in changes {
            let definition = &self.schema.fields[*field];
            self.fields[*field].change(&mut self.field_bytes, |index| match index {
                FieldIndex::None => has_text = true,
                FieldIndex::Tags(tags) => {
                    old.tags(definition, |tag| _ = tags.remove(tag, id));
                    new.tags(definition, |tag| {
                        _ = tags.add(tag, Posting { id, frequency: 1, fields: u64::MAX })
                    });
                }
                FieldIndex::Numbers(numbers) => {
                    old.numbers().into_iter().for_each(|number| numbers.remove(ordered(number), id));
                    new.numbers().into_iter().for_each(|number| numbers.insert(ordered(number), id));
                }
                FieldIndex::Vectors(vectors) => {
                    vectors.set(id, if let Values::Vector(vector) = new { Some(vector) } else { None });
                }
            });
        }
        has_text.then(|| self.change_words(id, changes))
    }

    fn change_words(&mut self, id: Id, changes: &[FieldChange<'_>]) -> TextSize {
        let (old, _) = terms(&self.schema, changes.iter().map(|change| (change.field, change.old)));
        let (new, mut size) = terms(&self.schema, changes.iter().map(|change| (change.field, change.new)));
        let (removed, added) = (difference(&old, &new), difference(&new, &old));
        self.words.prefetch(removed.iter().chain(&added).map(|it| &it.term[..]), id);
        for gone in removed {
            if self.words.remove(&gone.term, id)
                && let Some(entry) = self.stem_entry(&gone.term)
            {
                self.stems.remove(&entry);
            }
        }
        for added in added {
            let posting = Posting { id, frequency: added.frequency, fields: added.fields };
            let (frequency, is_new_term) = self.words.add(&added.term, posting);
            size.frequency_max = size.frequency_max.max(frequency);
            if is_new_term && let Some(entry) = self.stem_entry(&added.term) {
                self.stems.insert(&entry);
            }
        }
        size
    }

    fn stem_entry(&self, word: &[u8]) -> Option<Vec<u8>> {
        self.schema.language.stem_of_indexed(word).map(|stem| [&stem[..], &[0], word].concat())
    }
}

/// The occurrences in `some` that aren't in `others`. Both slices must be sorted.
fn difference<'a, 'b>(
    some: &'a [Occurrences<'b>],
    others: &[Occurrences<'b>],
) -> SmallVec<&'a Occurrences<'b>, 32> {
    some.iter().filter(|it| others.binary_search(it).is_err()).collect()
}
