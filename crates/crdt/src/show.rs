//! What is visible is written to the database that commands read. It is a function of the elements and of the time; so copies with the same
//! elements show the same.

use crate::cell::{self, Value};
use crate::data::{Entry, Spot};
use crate::element::{Element, Until};
use crate::entries::Part;
use crate::store::{Store, unit_of};
use alloc::vec::Vec;
use base::database::notes::{Annotated, Notes};
use base::database::{Database, Expiry, Kind, WrongType};
use base::{DatabaseId, UnixMillis};

/// What commands read of all available databases of this node.
pub trait Copies: Notes {
    /// Hands one database to `act`, at the present time; an empty one if it isn't known yet.
    fn with(&mut self, database: DatabaseId, act: &mut dyn FnMut(&mut dyn Annotated));

    /// The keys of these hashes will be changed next. Nothing has to be done about it.
    fn bring_near(&self, _hashes: &mut dyn Iterator<Item = (DatabaseId, u64)>) {}
}

/// How long a string is to live, for where it is shown.
pub(crate) fn life(until: Option<UnixMillis>) -> Expiry {
    until.map_or(Expiry::Clear, Expiry::At)
}

/// When a field expires, from how elements say it.
fn due(value: &Value<'_>) -> Option<UnixMillis> {
    value.life.own.time()
}

fn score(value: &Value<'_>) -> f64 {
    let bits = <[u8; 8]>::try_from(&value.bytes[..]).map(u64::from_le_bytes);
    f64::from_bits(bits.expect("scores are checked when they come in"))
}

impl Store {
    /// Shows what has become of one part of a key that has no note or is open, and closes that.
    pub(crate) fn show(&mut self, spot: Spot<'_>, shown: &mut dyn Annotated) {
        self.close_with(spot, |store, note| store.show_with(spot, note, shown));
    }

    /// `note` becomes the one that the key is given.
    fn show_with(&self, spot: Spot<'_>, note: &mut Vec<u8>, shown: &mut dyn Annotated) {
        let Spot { key, part, at, .. } = spot;
        let visible = self.entry_of(spot).and_then(|entry| Some((entry, entry.kind()?)));
        let until = visible.map_or(Until::UNSAID, |(entry, _)| entry.until()).time();
        let Some((entry, kind)) = visible.filter(|_| until.is_none_or(|until| until > shown.now())) else {
            shown.remove(key);
            return;
        };
        if kind == Kind::String {
            let value = self.value(entry.text(), Part::Text).expect("a string that is visible has a value");
            self.note_of(spot, &value.bytes, note);
            return shown.put_noted(at.key(), key, &value.bytes, life(until), note);
        }
        let is_done = if shown.kind(key) == Some(kind) {
            self.show_part(entry.part(at.part(), part), key, part, kind, shown)
        } else {
            shown.remove(key);
            self.show_all(entry, kind, key, shown)
        };
        base::invariant!("what is shown has the type that it was given", is_done.is_ok());
        if shown.expires_at(key).is_some_and(|at| at != until) {
            shown.set_expiry(key, until);
        }
    }

    fn value<'a>(&self, elements: &'a [Element], part: Part<'_>) -> Option<Value<'a>> {
        cell::value(elements, unit_of(part), self.sketches)
    }

    /// Shows one part of a collection, unless that is hidden behind another type.
    fn show_part(
        &self,
        elements: &[Element],
        key: &[u8],
        part: Part<'_>,
        kind: Kind,
        shown: &mut dyn Database,
    ) -> Result<(), WrongType> {
        match (part, kind) {
            (Part::Field(field), Kind::Hash) => match self.value(elements, part) {
                Some(value) => shown.hash_set(key, &[(field, &value.bytes)], life(due(&value))).map(drop),
                None => shown.hash_remove(key, &[field]).map(drop),
            },
            (Part::Member(member), Kind::Set) => {
                if elements.is_empty() {
                    shown.set_remove(key, &[member]).map(drop)
                } else {
                    shown.set_add(key, &[member]).map(drop)
                }
            }
            (Part::Scored(member), Kind::SortedSet) => match self.value(elements, part) {
                Some(value) => shown.sorted_set_put(key, &[(member, score(&value))]).map(drop),
                None => shown.sorted_set_remove(key, &[member]).map(drop),
            },
            _ => Ok(()),
        }
    }

    /// Shows a whole collection, of which nothing is shown.
    fn show_all(
        &self,
        entry: &Entry,
        kind: Kind,
        key: &[u8],
        shown: &mut dyn Database,
    ) -> Result<(), WrongType> {
        match kind {
            Kind::Hash => {
                for (field, elements) in entry.parts_of(kind) {
                    self.show_part(elements, key, Part::Field(field), kind, shown)?;
                }
            }
            Kind::Set => {
                let members: Vec<&[u8]> = entry.parts_of(kind).map(|(member, _)| member).collect();
                shown.set_add(key, &members)?;
            }
            _ => {
                let value =
                    |(member, elements)| Some((member, score(&self.value(elements, Part::Scored(member))?)));
                let members: Vec<(&[u8], f64)> = entry.parts_of(kind).filter_map(value).collect();
                shown.sorted_set_put(key, &members)?;
            }
        }
        Ok(())
    }
}
