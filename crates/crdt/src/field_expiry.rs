//! Local writes that concern the TTLs of hash fields: setting them, and expiring the fields.
//!
//! Under `Rule::FieldTtls` an expired field is only hidden, since an extension may still arrive. `collect`
//! deletes it later.

use crate::cell::{self, Edit};
use crate::data::Location;
use crate::element::{Content, Deadline, Elements, ExpiryContent, Payload, Ttl, dots};
use crate::encoding::Part;
use crate::entry::Entry;
use crate::field_ttl::{self, FieldTtl};
use crate::generation::{Generation, Label};
use crate::store::Store;
use alloc::boxed::Box;
use alloc::vec::Vec;
use base::UnixMillis;
use base::database::EventClass;
use base::database::annotations::Annotated;

/// A hash keeps the expired fields of at most this many generations, because each one slows down writes.
const GENERATIONS_MAX: usize = 16;

impl Store {
    /// Sets the deadline of a visible field.
    pub(crate) fn set_field_deadline(&mut self, loc: Location<'_>, until: Deadline, now: UnixMillis) {
        let rewrites = !self.rules.has_field_ttls;
        let rewrites = rewrites || base::bug!(self.bugs.field_ttls_rewrite_data);
        if rewrites {
            let elements = Elements::from(&self.elements(loc)[..]);
            return self.write(loc, &cell::ttl_change(&elements, |ttl| Ttl { field: until, ..ttl }));
        }
        self.remove_ended_of_field(loc);
        let sources = cell::sources(&self.elements(loc));
        let seen = field_ttl::encode_sources(sources.iter().map(|it| it.source));
        let mut replaced = sources.iter().map(|it| it.ttl.field).max().unwrap_or_default();
        let (mut edit, mut born_ms) = (Edit::default(), None);
        for ttl in self.elements(loc).iter().filter_map(FieldTtl::of) {
            if ttl.names_any(&sources) {
                replaced = replaced.max(ttl.deadline).max(ttl.replaced);
                born_ms = Some(ttl.label.generation.born_ms().min(born_ms.unwrap_or(now.0)));
            } else if ttl.dot.origin != self.origin {
                // Keep another origin's TTL, whose data may still arrive. A TTL of this origin is removed,
                // because its data was here and so has been deleted.
                continue;
            }
            edit.removed.push(ttl.dot);
        }
        // A deadline that data elements carry doesn't tell since when the field has had a TTL, so use 0.
        let born_ms = born_ms.unwrap_or(if replaced == Deadline::UNSET { now.0 } else { 0 });
        self.observe_time(now.0);
        let label = Some(Label { written_ms: self.clock >> 16, generation: Generation::born_at(born_ms) });
        let content = Content::Expiry(ExpiryContent { replaced, seen: &seen });
        edit.new.push(Payload { ttl: Ttl { field: until, label, ..Ttl::default() }, content });
        self.write(loc, &edit);
    }

    /// Deletes the elements that `field_ttl::without_ended` omits.
    pub(crate) fn remove_ended_of_field(&mut self, loc: Location<'_>) {
        if !self.rules.has_field_ttls {
            return;
        }
        let all = self.elements(loc);
        let left = field_ttl::without_ended(&all);
        if left.len() < all.len() {
            let ended: Elements =
                all.iter().filter(|it| dots(&left).all(|dot| dot != it.dot)).cloned().collect();
            let mut edit = cell::removal(&ended, self.owns_origin());
            edit.removed.extend(ended.iter().filter(|it| it.is_expiry()).map(|it| it.dot));
            self.write(loc, &edit);
        }
    }

    /// Whether a key is a hash whose fields are all hidden.
    pub(crate) fn is_hidden_hash(&self, entry: &Entry, now: UnixMillis) -> bool {
        self.rules.has_field_ttls && entry.has_only_expired_fields(now)
    }

    /// Whether the hidden fields of an absent key stay when another field is written.
    pub(crate) fn keeps_hidden_fields(&self, loc: Location<'_>, now: UnixMillis) -> bool {
        self.entry_of(loc).filter(|entry| self.is_hidden_hash(entry, now)).is_some_and(|entry| {
            entry.key_deadline().time().is_none_or(|at| at > now) && entry.lifetimes().len() < GENERATIONS_MAX
        })
    }

    /// Deletes a hash whose fields have all expired, if it hides a set or sorted set under the same key.
    /// Returns whether the hash was deleted.
    pub(crate) fn uncover_other_type(&mut self, loc: Location<'_>, now: UnixMillis) -> bool {
        let covers = self.entry_of(loc).is_some_and(|it| self.is_hidden_hash(it, now) && it.has_members());
        if covers {
            self.remove_parts(loc.database, loc.key, |part| matches!(part, Part::Field(_)));
        }
        covers
    }

    /// Takes the expired fields of a key out of the materialized view, and deletes them unless another
    /// replica may still extend them. Returns whether the key has expired fields.
    pub(crate) fn expire_fields(&mut self, loc: Location<'_>, keyspace: &mut dyn Annotated) -> bool {
        let Location { database, key, .. } = loc;
        let is_final = !self.rules.has_field_ttls || self.rules.is_standalone;
        let is_final = is_final || base::bug!(self.bugs.expiry_deletes_at_once);
        let Some(entry) = self.entry_of(loc) else { return false };
        let mut expired = entry.expired_fields(keyspace.now()).peekable();
        let has_expired = expired.peek().is_some();
        let hash = keyspace.hash(key).ok().flatten();
        let is_in_view = |field| hash.is_some_and(|hash| hash.expires_at(field, UnixMillis(0)).is_some());
        let due = expired.filter(|(field, _)| is_final || is_in_view(field));
        let due: Vec<Box<[u8]>> = due.map(|(field, _)| field.into()).collect();
        for field in &due {
            if is_final {
                self.remove(database, key, Part::Field(field));
            }
            self.materialize(self.locate(database, key, Part::Field(field)), keyspace);
        }
        if !due.is_empty() && keyspace.kind(key).is_some() {
            keyspace.notify(EventClass::Hash, "hexpired", key);
            keyspace.notify_fields("hexpired", key, &due.iter().map(|field| &field[..]).collect::<Vec<_>>());
        }
        has_expired
    }
}
