//! Validates reads of hash fields that have a TTL. A field expires without changing its key's version. So a
//! transaction that has read such a field gets a deadline, which the shard checks like a version. The
//! transaction must not commit after another client has seen the field expire.

use super::keys::LoadedKey;
use super::read_plan::NamedKey;
use super::{Layout, Workspace};
use crate::lock_set::DatabaseKey;
use crate::op::Invocation;
use base::database::Hashes;
use base::{OrdSet, UnixMillis};
use command::spec::Group;
use command::{Spec, id};

/// The fields whose expiry is a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldChecks {
    /// No field is checked: the cluster version has no deadlines, or the database is available.
    None,
    /// The fields that a command has named. A leader that evaluates a command for another node reports only
    /// these fields, because the asking node tracks the other fields itself.
    Named,
    /// The named fields, and the fields that a command such as HLEN or HGETALL has only counted or listed.
    All,
}

/// The parts of a hash that an execution has read.
#[derive(Debug, Default)]
pub(super) struct ReadFields {
    /// The fields that commands have named. Only the first access to a field counts for the deadline, because
    /// a later access may find a TTL that the transaction itself has set.
    named: OrdSet<Vec<u8>>,
    /// The earliest expiry time of the named fields.
    deadline: Option<UnixMillis>,
    is_listed: bool,
}

impl LoadedKey {
    fn name(&self) -> DatabaseKey {
        (self.fetched.database, self.fetched.key.clone())
    }

    /// The earliest expiry time of the fields that the execution has read from this hash.
    pub(super) fn deadline(&self, layout: &Layout) -> Option<UnixMillis> {
        let first = self.fetched.content.as_ref()?.field_expiry()?;
        match layout.field_checks {
            _ if layout.locked_hashes.contains(&self.name()) => None,
            FieldChecks::None => None,
            // SORT reads hashes that it doesn't name.
            FieldChecks::All if self.fields.as_ref().is_none_or(|it| it.is_listed) => Some(first),
            FieldChecks::All | FieldChecks::Named => self.fields.as_ref()?.deadline,
        }
    }

    /// Records that a command has named a field that expires at `at`.
    pub(super) fn record_deadline(&mut self, at: UnixMillis) {
        let deadline = &mut self.fields.get_or_insert_default().deadline;
        *deadline = Some(deadline.map_or(at, |known| known.min(at)));
    }
}

impl Workspace {
    /// For each hash, the earliest expiry time of the fields that the execution has read.
    pub fn field_deadlines(&self) -> impl Iterator<Item = (DatabaseKey, UnixMillis)> {
        let touched = self.keys.iter().filter(|loaded| loaded.is_touched.get());
        touched.filter_map(|loaded| loaded.deadline(&self.layout).map(|at| (loaded.name(), at)))
    }

    /// Records the fields that a command is about to read. Every argument after the key counts as a field
    /// name.
    pub(super) fn record_fields(&mut self, command: &Invocation<'_>, named: &[NamedKey<'_>]) {
        let now = self.execution.now;
        for &NamedKey { database, key, needs_value, .. } in named {
            let has_expiry =
                |it: &&mut LoadedKey| it.fetched.content.iter().any(|it| it.field_expiry().is_some());
            let Some(loaded) = self.keys.get_mut(database, key).filter(has_expiry) else { continue };
            let fields = loaded.fields.get_or_insert_default();
            let db = self.execution.keyspace.database(database, now);
            if !names_fields(command.spec) {
                fields.is_listed |= needs_value;
            } else if let Some(hash) = db.hash(key).ok().flatten().filter(|_| !loaded.is_placeholder.get()) {
                let new = command.args[2..].iter().filter(|arg| fields.named.insert(arg.to_vec()));
                let first = new.filter_map(|field| hash.expires_at(field, now)?).min();
                first.into_iter().for_each(|at| loaded.record_deadline(at));
            }
        }
    }
}

fn names_fields(spec: &Spec) -> bool {
    spec.group == Group::Hash
        && !matches!(spec.id, id::HGETALL | id::HKEYS | id::HLEN | id::HRANDFIELD | id::HSCAN | id::HVALS)
}
