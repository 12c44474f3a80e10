//! Finds out whether a command on keys depends on an earlier gateway command (a command that needs no shard)
//! in its transaction. `effects` collects the facts. A script's calls are checked while the script runs,
//! which is still before the commit.

use super::advance::counts_keys;
use super::plan::exec_abort;
use super::subscriptions::ChangedSubscriptions;
use base::{DatabaseId, OrdMap, slot_of};
use command::spec::Group;
use command::{Scope, Spec, id};
use shard::op::Invocation;
use shard::scripting::step::CallGuard;
use std::sync::Arc;

/// The name of the gateway command that a later command depends on.
pub(super) type Cause = &'static str;

/// The keys that a transaction's gateway commands use, each with the position and name of the first user.
#[derive(Debug, Default)]
pub(super) struct UsedKeys(OrdMap<(DatabaseId, Use), (usize, Cause)>);

/// Keys that a gateway command uses. Later commands must not write these keys, nor read a `Moved` key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    Moved(Vec<u8>),
    Copied(Vec<u8>),
    Slot(i64),
    Prefix(Vec<u8>),
}

/// The changes that gateway commands have made before one position of a transaction.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) position: usize,
    /// Set if a gateway command has made the selected database differ from the database in the plan.
    pub(super) selection: Option<Cause>,
    /// The databases that no longer have their original number.
    pub(super) replaced: OrdMap<DatabaseId, Cause>,
    pub(super) events: Option<Cause>,
    pub(super) encodings: Option<Cause>,
}

/// Checks that a script's calls don't depend on an earlier gateway command of its transaction.
#[derive(Debug)]
pub(super) struct ScriptGuard {
    pub(super) changes: Changes,
    pub(super) subscriptions: ChangedSubscriptions,
    pub(super) used: Arc<UsedKeys>,
}

/// The error text for a transaction in which the command `spec` depends on the gateway command `cause`.
pub(super) fn refusal(spec: &Spec, cause: Cause) -> String {
    format!(
        "'{}' can't follow '{cause}' in this transaction: commands on keys take effect first, and here the order \
         matters. Send them in a pipeline, or end the transaction with '{cause}'",
        spec.name
    )
}

impl UsedKeys {
    pub(super) fn insert(&mut self, database: DatabaseId, keys: Use, position: usize, cause: Cause) {
        self.0.entry((database, keys)).or_insert((position, cause));
    }

    fn conflict(&self, position: usize, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<Cause> {
        let cause_of = |((_, keys), (at, cause)): (&(DatabaseId, Use), &(usize, Cause))| {
            (*at < position && (spec.is_write() || matches!(keys, Use::Moved(_)))).then_some(*cause)
        };
        if self.0.is_empty() || spec.scope == Scope::Cluster {
            return self
                .0
                .iter()
                .filter(|((of, _), _)| *of == database || spec.id == id::FLUSHALL)
                .find_map(cause_of);
        }
        spec.keys(args).iter().find_map(|key| {
            let exact = [
                Use::Moved(key.to_vec()),
                Use::Copied(key.to_vec()),
                Use::Slot(slot_of(key).number().into()),
            ];
            let prefixes = self
                .0
                .range((database, Use::Prefix(Vec::new()))..=(database, Use::Prefix(key.to_vec())))
                .filter(|((_, it), _)| matches!(it, Use::Prefix(prefix) if key.starts_with(prefix)));
            exact
                .into_iter()
                .filter_map(|it| self.0.get_key_value(&(database, it)))
                .chain(prefixes)
                .find_map(cause_of)
        })
    }
}

impl Changes {
    /// The earlier gateway command that a command on keys depends on, if any. `selection` is the command that
    /// changed the selected database, if any. `target` is the second database of MOVE and COPY.
    pub(super) fn conflict(
        &self,
        used: &UsedKeys,
        selection: Option<Cause>,
        databases @ [_, target]: [Option<DatabaseId>; 2],
        spec: &Spec,
        args: &[&[u8]],
    ) -> Option<Cause> {
        selection
            .filter(|cause| (spec.id, *cause) != (id::FLUSHALL, "swapdb"))
            .or(target.and_then(|it| self.replaced.get(&it).copied()))
            .or(self.events.filter(|_| spec.is_write()))
            .or(self.encodings.filter(|_| spec.id == id::OBJECT_ENCODING))
            .or_else(|| {
                databases.iter().flatten().find_map(|it| used.conflict(self.position, *it, spec, args))
            })
    }
}

impl CallGuard for ScriptGuard {
    fn check(&self, call: &Invocation<'_>, has_selected: bool) -> Result<(), String> {
        let Self { changes, subscriptions, used } = self;
        let selection =
            if has_selected { changes.replaced.get(&call.database).copied() } else { changes.selection };
        let cause = match call.spec.id {
            id::INFO => {
                changes.replaced.values().next().copied().filter(|_| counts_keys(call.spec, &call.args))
            }
            _ if call.spec.group == Group::PubSub => subscriptions.conflict(call),
            _ => changes.conflict(used, selection, [Some(call.database), call.target], call.spec, &call.args),
        };
        cause.map_or(Ok(()), |cause| Err(exec_abort(&refusal(call.spec, cause))))
    }
}
