//! The translation of changes to lists, sets, sorted sets and hashes. Each function sees the state before
//! its change.

use super::values::expire_fields;
use super::{Command, Translation};
use crate::view::View;
use base::UnixMillis;
use base::database::Extension;
use base::database::sets::SetOperation;
use base::database::{Database, Direction, Expiry, Hashes, Lists, SortedSet, SortedSets};

/// A removal from a sorted set is recorded as a range of ranks only if it has at least this many members.
const RANGE_MEMBERS_MIN: usize = 4;
/// A time that no clock reaches, and that Redis accepts for a field: the year 3000.
const FAR_FUTURE: UnixMillis = UnixMillis(32_503_680_000_000);

/// A marker element that no list contains, because clients can't predict it. Redis finds the place of an
/// insertion or removal by an element's value, so that place is first overwritten with the marker.
fn marker(view: &View<'_>) -> Vec<u8> {
    let keyspace = view.keyspace();
    format!("sihai-{:016x}", keyspace.placement.members().of(&keyspace.revision().0.to_le_bytes()))
        .into_bytes()
}

/// The command that replaces an element of a list.
pub(crate) fn list_replace(key: &[u8], at: usize, element: &[u8]) -> Command {
    Command::new(&[b"LSET", key, at.to_string().as_bytes(), element])
}

/// Translates the insertion of elements into a list.
pub(crate) fn list_insert(view: &View<'_>, key: &[u8], at: usize, elements: &[&[u8]]) -> Translation {
    let element = |index| view.list(key).ok()??.get(index);
    let Some(next) = element(at) else { return Command::variadic(&[b"RPUSH", key], elements).into() };
    let Some(previous) = at.checked_sub(1).and_then(element) else {
        return Command::variadic(&[b"LPUSH", key], elements.iter().rev()).into();
    };
    let marker = marker(view);
    let insert = |side: &[u8], element: &[u8]| Command::new(&[b"LINSERT", key, side, &marker, element]);
    // The neighbour that the marker overwrites must be sent again, so the shorter neighbour is chosen.
    let mut commands = Vec::new();
    if next.len() <= previous.len() {
        commands.push(list_replace(key, at, &marker));
        commands.extend(elements.iter().map(|element| insert(b"BEFORE", element)));
        commands.push(list_replace(key, at + elements.len(), next));
    } else {
        commands.push(list_replace(key, at - 1, &marker));
        commands.extend(elements.iter().rev().map(|element| insert(b"AFTER", element)));
        commands.push(list_replace(key, at - 1, previous));
    }
    Translation::Commands(commands)
}

/// Translates the removal of neighbouring elements from a list.
pub(crate) fn list_remove(view: &View<'_>, key: &[u8], from: usize, count: usize) -> Translation {
    let length = view.list(key).ok().flatten().map_or(0, |list| list.len());
    let end = from.saturating_add(count).min(length);
    if from == 0 || end == length {
        let name: &[u8] = if from == 0 { b"LPOP" } else { b"RPOP" };
        return Command::new(&[name, key, end.saturating_sub(from).to_string().as_bytes()]).into();
    }
    let marker = marker(view);
    // A negative count makes Redis search from the tail.
    let signed_count = format!("{}{count}", if from > length - end { "-" } else { "" });
    let remove = Command::new(&[b"LREM", key, signed_count.as_bytes(), &marker]);
    Translation::Commands((from..end).map(|at| list_replace(key, at, &marker)).chain([remove]).collect())
}

/// Translates SUNIONSTORE, SINTERSTORE or SDIFFSTORE.
pub(crate) fn set_store(
    view: &View<'_>,
    target: &[u8],
    operation: SetOperation,
    sources: &[&[u8]],
) -> Translation {
    // The Redis replica would still use a source key that has expired here.
    if sources.iter().any(|key| view.keyspace().is_expired(view.store().id, key, view.now())) {
        return Translation::WholeValue;
    }
    let name: &[u8] = match operation {
        SetOperation::Union => b"SUNIONSTORE",
        SetOperation::Intersection => b"SINTERSTORE",
        SetOperation::Difference => b"SDIFFSTORE",
    };
    Command::new(&[name, target]).with(sources).into()
}

/// The command that sets the scores of members.
pub(crate) fn sorted_set_put(key: &[u8], members: &[(&[u8], f64)]) -> Command {
    let command = Command::variadic(&[b"ZADD", key], [b""; 0]);
    members
        .iter()
        .fold(command, |command, (member, score)| command.with([format!("{score:?}").as_bytes(), member]))
}

/// The command that removes members from a sorted set. Adjacent members are removed as a range of ranks.
pub(crate) fn sorted_set_remove(view: &View<'_>, key: &[u8], members: &[&[u8]]) -> Command {
    let set = view.sorted_set(key).ok().flatten().filter(|_| members.len() >= RANGE_MEMBERS_MIN);
    match set.and_then(|set| lowest_rank_of_range(set, members)) {
        Some(first) => Command::new(&[b"ZREMRANGEBYRANK", key])
            .with([first, first + members.len() - 1].map(|rank| rank.to_string())),
        None => Command::variadic(&[b"ZREM", key], members),
    }
}

/// The lowest rank of these members, if they are neighbours in ascending or descending order.
fn lowest_rank_of_range(set: &dyn SortedSet, members: &[&[u8]]) -> Option<usize> {
    let (first, last) = (set.rank(members.first()?)?, set.rank(members.last()?)?);
    let (direction, mut rest) =
        (if first < last { Direction::Forward } else { Direction::Backward }, members);
    set.walk(first, direction, &mut |member, _| {
        let is_next = rest.first() == Some(&member);
        rest = &rest[usize::from(is_next)..];
        is_next
    });
    rest.is_empty().then_some(first.min(last))
}

/// The command that removes fields from a hash.
pub(crate) fn hash_remove(key: &[u8], fields: &[impl AsRef<[u8]>]) -> Command {
    Command::variadic(&[b"HDEL", key], fields)
}

/// Translates the setting of hash fields. HSET clears the fields' expiry times, so further commands set the
/// times that should remain.
pub(crate) fn hash_set(
    view: &View<'_>,
    key: &[u8],
    fields: &[(&[u8], &[u8])],
    expiry: Expiry,
) -> Translation {
    let names = || fields.iter().map(|(name, _)| *name);
    let mut commands =
        vec![Command::variadic(&[b"HSET", key], fields.iter().flat_map(|(name, value)| [name, value]))];
    match expiry {
        Expiry::At(at) if at <= view.now() => return hash_remove(key, &Vec::from_iter(names())).into(),
        Expiry::At(at) => commands.push(expire_fields(key, at, &Vec::from_iter(names()))),
        Expiry::Keep => commands.extend(
            names().filter_map(|name| Some(expire_fields(key, field_expiry(view, key, name)?, &[name]))),
        ),
        Expiry::Clear => {}
    }
    Translation::Commands(commands)
}

/// Translates the change of a field's expiry time.
pub(crate) fn hash_set_expiry(
    view: &View<'_>,
    key: &[u8],
    field: &[u8],
    at: Option<UnixMillis>,
) -> Translation {
    match at {
        _ if at == field_expiry(view, key, field) => Translation::NONE,
        Some(at) if at <= view.now() => hash_remove(key, &[field]).into(),
        Some(at) => expire_fields(key, at, &[field]).into(),
        // HPERSIST ignores a field that has expired by the replica's clock, so postpone the expiry first.
        None => Translation::Commands(vec![
            expire_fields(key, FAR_FUTURE, &[field]),
            Command::new(&[b"HPERSIST", key, b"FIELDS", b"1", field]).needing(Extension::FieldExpiry),
        ]),
    }
}

fn field_expiry(view: &View<'_>, key: &[u8], field: &[u8]) -> Option<UnixMillis> {
    view.hash(key).ok()??.expires_at(field, view.now())?
}
