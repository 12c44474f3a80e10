//! Write sets for the replication stream. A key with a mutation that no command expresses is sent by value.

use super::streams::format_id;
use super::{Argv, CommandList, argv};
use crate::workspace::write_set::{Action, Mutation};
use base::database::filters::FilterEdit;
use base::database::{Database, Expiry, Lists, Streams};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use keyspace::{Keyspace, View};
use std::collections::{BTreeMap, BTreeSet};

/// A write set as commands, and the keys whose values must follow them.
pub(super) struct RewrittenSet<'a> {
    pub(super) commands: CommandList,
    pub(super) by_value: BTreeSet<(DatabaseId, &'a [u8])>,
}

/// Rewrites mutations that were just applied. `None` if all their keys must be sent by value.
pub(super) fn rewrite<'a>(
    keyspace: &mut Keyspace,
    mutations: &[Mutation<'a>],
    now: UnixMillis,
) -> Option<RewrittenSet<'a>> {
    let fields_expire = keyspace.has_expiring_fields();
    let (mut commands, mut by_value) = (Vec::new(), BTreeSet::new());
    // Backwards, since only the final length of each list and stream is known.
    let mut lengths = BTreeMap::new();
    for mutation in mutations.iter().rev() {
        let (Mutation { database, key, action }, view) =
            (mutation, keyspace.database(mutation.database, now));
        let length = *lengths.entry((*database, *key)).or_insert_with(|| length_of(&view, key));
        let command = match length.and_then(|length| rewrite_at_an_end(key, action, length)) {
            Some(command) => Some(Some(command)),
            None => rewrite_action(&view, key, action, fields_expire),
        };
        let before = length.and_then(|length| length_before(action, length));
        lengths.extend(mutation.written_keys().map(|key| (key, before)));
        match command {
            Some(command) => commands.extend(command.map(|command| (mutation, command))),
            None => by_value.extend(mutation.written_keys()),
        }
    }
    let mut kept = Vec::new();
    for (mutation, command) in commands.into_iter().rev() {
        if !mutation.written_keys().any(|key| by_value.contains(&key)) {
            kept.push((mutation.database, command));
        } else if matches!(mutation.action, Action::Rename { .. }) {
            return None;
        }
    }
    Some(RewrittenSet { commands: kept, by_value })
}

/// The length of a list or a stream; 0 for a missing key.
fn length_of(view: &View<'_>, key: &[u8]) -> Option<u64> {
    match view.list(key) {
        Ok(list) => Some(list.map_or(0, |list| list.len() as u64)),
        Err(_) => Some(view.stream(key).ok()??.len() as u64),
    }
}

/// The length of a key that has `length` after this action, if that can be told.
fn length_before(action: &Action<'_>, length: u64) -> Option<u64> {
    match action {
        Action::ListInsert { elements, .. } => length.checked_sub(elements.len() as u64),
        Action::StreamAppend { .. } => length.checked_sub(1),
        Action::ListRemove { count, .. } | Action::StreamTrim { count } => length.checked_add(*count),
        Action::ListReplace { .. } | Action::SetExpiry { .. } | Action::SetUsage { .. } => Some(length),
        _ => None,
    }
}

/// Rewrites a change at either end of a list, or at the start of a stream, that leaves it with this length.
fn rewrite_at_an_end(key: &[u8], action: &Action<'_>, length: u64) -> Option<Argv> {
    let trim = |first: u64, last: i64| {
        argv(&[b"LTRIM", key, first.to_string().as_bytes(), last.to_string().as_bytes()])
    };
    Some(match action {
        Action::ListInsert { elements, .. } if elements.is_empty() => return None,
        Action::ListInsert { at, elements } if at.checked_add(elements.len() as u64) == Some(length) => {
            argv(&[&[b"RPUSH", key], &elements[..]].concat())
        }
        Action::ListInsert { at: 0, elements } => {
            let mut command = argv(&[&[b"LPUSH", key], &elements[..]].concat());
            command[2..].reverse();
            command
        }
        Action::ListRemove { from: 0, count } => trim(*count, -1),
        Action::ListRemove { from, .. } if *from == length => trim(0, i64::try_from(length).ok()? - 1),
        Action::StreamTrim { .. } => argv(&[b"XTRIM", key, b"MAXLEN", b"=", length.to_string().as_bytes()]),
        _ => return None,
    })
}

/// Rewrites one mutation of a write set. `Some(None)` if it needs no command; `None` if no command has the
/// same effect.
fn rewrite_action(
    view: &View<'_>,
    key: &[u8],
    action: &Action<'_>,
    fields_expire: bool,
) -> Option<Option<Argv>> {
    let command = match action {
        Action::Notify { .. } | Action::SetUsage { .. } => return Some(None),
        Action::PutString { value, expiry: Expiry::Clear } => argv(&[b"SET", key, value]),
        Action::PutString { value, expiry: Expiry::Keep } | Action::AddToString { sum: value } => {
            argv(&[b"SET", key, value, b"KEEPTTL"])
        }
        Action::PutString { value, expiry: Expiry::At(at) } => {
            argv(&[b"SET", key, value, b"PXAT", at.0.to_string().as_bytes()])
        }
        Action::Remove => argv(&[b"DEL", key]),
        Action::SetExpiry { at: Some(at) } => argv(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()]),
        Action::SetExpiry { at: None } => argv(&[b"PERSIST", key]),
        Action::Rename { to } => argv(&[b"RENAME", key, to]),
        Action::SetAdd { members } => argv(&[&[b"SADD", key], &members[..]].concat()),
        Action::SetRemove { members } => argv(&[&[b"SREM", key], &members[..]].concat()),
        Action::Splice { offset, part } if !part.is_empty() => {
            argv(&[b"SETRANGE", key, offset.to_string().as_bytes(), part])
        }
        Action::ListReplace { at, element } => argv(&[b"LSET", key, at.to_string().as_bytes(), element]),
        Action::StreamAppend { id, fields } => {
            let id = format_id(*id);
            argv(&[b"XADD", key, id.as_bytes()])
                .into_iter()
                .chain(fields.items().map(Bytes::copy_from_slice))
                .collect()
        }
        Action::HashAdd { field, sum } if !fields_expire => argv(&[b"HSET", key, field, sum]),
        Action::HashSet { fields, expiry }
            if *expiry == Expiry::Clear || *expiry == Expiry::Keep && !fields_expire =>
        {
            let pairs = fields.iter().flat_map(|(field, value)| argv(&[field, value]));
            argv(&[b"HSET", key]).into_iter().chain(pairs).collect()
        }
        Action::SortedSetPut { members } => {
            let pairs =
                members.iter().flat_map(|(member, score)| argv(&[format!("{score:?}").as_bytes(), member]));
            argv(&[b"ZADD", key]).into_iter().chain(pairs).collect()
        }
        Action::SortedSetAdd { member, sum } => argv(&[b"ZADD", key, format!("{sum:?}").as_bytes(), member]),
        // The last live field takes the expired ones with it.
        Action::HashRemove { fields } if view.expires_at(key).is_some() => {
            argv(&[&[b"HDEL", key], &fields[..]].concat())
        }
        Action::FilterEdit { edit: FilterEdit::Add(item) } => argv(&[b"BF.ADD", key, item]),
        Action::SortedSetRemove { members } => argv(&[&[b"ZREM", key], &members[..]].concat()),
        _ => return None,
    };
    Some(Some(command))
}
