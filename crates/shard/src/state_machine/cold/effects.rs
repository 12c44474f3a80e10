//! Tells admission control how a write affects eligible values, which are the values that may leave memory.

use super::uses_values;
use crate::op::{Invocation, Op, WriteSet};
use crate::workspace::write_set::{Action, Mutation};
use base::database::Expiry;
use command::id;
use keyspace::Keyspace;
use keyspace::cold::VALUE_BYTES_MIN;

/// Returns whether an operation may change or move an eligible value, and whether the operation may make such
/// a value fixed, so that the value has to stay in memory.
pub fn effects_on_values(keyspace: &Keyspace, op: &Op<'_>) -> (bool, bool) {
    let (mut changes, mut changes_document, mut fixes) = (false, false, false);
    let mut visit = |database, key: &[u8], is_fixing: bool| {
        let is_eligible = keyspace.eligible_bytes(database, key).is_some();
        changes |= is_eligible;
        changes_document |= is_eligible && keyspace.is_indexable(database, key);
        // An earlier command may have renamed an eligible value to this key.
        fixes |= changes_document && is_fixing || is_eligible && keyspace.is_awaited_by_index(database, key);
    };
    for Invocation { spec, database, target, args, .. } in op.commands() {
        let is_fixing = match (spec.id, &args[..]) {
            (id::GETDEL | id::GETEX | id::DELEX, _) => continue,
            _ if !spec.is_write() || !uses_values(spec, args) => continue,
            // The option is EX, PX, EXAT or PXAT, which gives fields a TTL.
            (id::HGETEX, [_, _, option, ..]) => matches!(option, [_, b'x' | b'X', ..]),
            (id::RENAME | id::RENAMENX, [_, _, to]) => keyspace.is_under_index(*database, to),
            (id::MOVE, [_, key, _]) => target.is_some_and(|into| keyspace.is_under_index(into, key)),
            _ => false,
        };
        args.get(1).into_iter().for_each(|key| visit(*database, key, is_fixing));
    }
    let write_set = if let Op::Transaction(transaction) = op { transaction.write_set } else { None };
    let (mut puts, mut puts_indexed) = (false, false);
    for Mutation { database, key, action } in write_set.iter().flat_map(WriteSet::mutations) {
        match action {
            // A `Put` may bring an eligible value from another shard.
            Action::Put { value, .. } if value.len() >= VALUE_BYTES_MIN as usize => {
                puts = true;
                puts_indexed |= !keyspace::rdb::is_string(value) && keyspace.is_under_index(database, key);
            }
            Action::Remove | Action::SetExpiry { .. } | Action::SetUsage { .. } | Action::Notify { .. } => {}
            Action::Rename { to } => visit(database, key, keyspace.is_under_index(database, to)),
            Action::Copy { into, to } => visit(database, key, keyspace.is_under_index(into, to)),
            Action::HashSetExpiry { at: Some(_), .. } | Action::HashSet { expiry: Expiry::At(_), .. } => {
                visit(database, key, true);
            }
            _ => visit(database, key, false),
        }
    }
    (changes || puts, fixes || puts_indexed)
}
