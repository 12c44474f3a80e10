//! Applies a write set at the shard of its keys, identically on every replica.
//!
//! The read set was validated just before, so the keys are as the transaction saw them. A mutation that still
//! doesn't match the state of its key, because a faulty node sent it, is a no-op.

use crate::state_machine::crdt::CrdtState;
use crate::workspace::write_set::{Action, Mutation, edits};
use base::UnixMillis;
use base::database::{Database, Expiry};
use catalog::state::databases::is_available;
use keyspace::{Keyspace, rdb};

/// Applies mutations in order. `available` is the local group's CRDT state.
pub(crate) fn apply_write_set<'a>(
    keyspace: &mut Keyspace,
    mut available: Option<&mut CrdtState>,
    mutations: impl IntoIterator<Item = Mutation<'a>>,
    now: UnixMillis,
) {
    for Mutation { database, key, action } in mutations {
        match action {
            Action::Notify { class, event, fields } => {
                keyspace.emit_full_event(database, class, event, key, &fields)
            }
            // The results are ignored: the transaction has already seen them in its workspace.
            action => {
                if matches!(action, Action::Remove) {
                    // The transaction may have created the key itself, by a mutation that was left out.
                    keyspace.record_creation(database, key);
                }
                let action = postpone_expiry(action, now);
                let mut view = keyspace.database(database, now);
                let available = available.as_deref_mut().filter(|_| is_available(database));
                let _ = match (&action, available) {
                    (Action::Put { value, expires_at }, None) => view.put_typed(key, value, *expires_at).ok(),
                    (Action::Put { value, expires_at }, Some(available)) => {
                        available.store.view(database, &mut view).release(key);
                        let put = view.put_typed(key, value, *expires_at).ok();
                        available.store.view(database, &mut view).adopt(key);
                        put
                    }
                    (action, None) => replay(&mut view, key, action),
                    (action, Some(available)) => {
                        replay(&mut available.store.view(database, &mut view), key, action)
                    }
                };
            }
        }
    }
}

/// If an expiry time has passed since the command ran, postpones the expiry until just after `now`. Otherwise
/// a following mutation would find the key missing and recreate it without a TTL.
fn postpone_expiry(action: Action<'_>, now: UnixMillis) -> Action<'_> {
    let later = |at: UnixMillis| at.max(now.plus(1));
    match action {
        Action::Put { value, expires_at } => Action::Put { value, expires_at: expires_at.map(later) },
        Action::PutString { value, expiry: Expiry::At(at) } => {
            Action::PutString { value, expiry: Expiry::At(later(at)) }
        }
        Action::SetExpiry { at } => Action::SetExpiry { at: at.map(later) },
        Action::HashSet { fields, expiry: Expiry::At(at) } => {
            Action::HashSet { fields, expiry: Expiry::At(later(at)) }
        }
        Action::HashSetExpiry { field, at } => Action::HashSetExpiry { field, at: at.map(later) },
        action => action,
    }
}

/// Converts the offset of a string's part. `None` if the part would end beyond the maximum string length.
fn offset_of(offset: u64, part: &[u8]) -> Option<usize> {
    usize::try_from(offset).ok().filter(|offset| offset.saturating_add(part.len()) <= rdb::STRING_BYTES_MAX)
}

/// Applies one action. Returns `None` if the action doesn't match the state of its key.
fn replay(db: &mut dyn Database, key: &[u8], action: &Action<'_>) -> Option<()> {
    match action {
        Action::PutString { value, expiry } => {
            db.put_string(key, value, *expiry);
            Some(())
        }
        Action::AddToString { sum } => {
            db.add_to_string(key, sum);
            Some(())
        }
        Action::Splice { offset, part } => {
            db.splice_string(key, offset_of(*offset, part)?, part).ok().map(drop)
        }
        Action::SetBits { offset, part, mask } => {
            db.set_bits(key, offset_of(*offset, part).filter(|_| mask.len() == part.len())?, part, mask).ok()
        }
        Action::Remove => db.remove(key).then_some(()),
        Action::SetExpiry { at } => db.set_expiry(key, *at).then_some(()),
        Action::SetUsage { idle_ms, frequency } => {
            db.set_usage(key, *idle_ms, *frequency);
            Some(())
        }
        Action::Rename { to } => db.rename(key, to).then_some(()),
        Action::Copy { into, to } => db.copy(key, *into, to).then_some(()),
        Action::ListInsert { at, elements } => {
            let length = db.list(key).ok()?.map_or(0, |list| list.len());
            let at = usize::try_from(*at).ok().filter(|at| *at <= length)?;
            db.list_insert(key, at, elements).ok().map(drop)
        }
        Action::ListRemove { from, count } => {
            let length = db.list(key).ok()??.len();
            let from = usize::try_from(*from).ok().filter(|from| *from < length)?;
            let count = usize::try_from(*count).ok()?.min(length - from);
            db.list_remove(key, from, count).ok()
        }
        Action::ListReplace { at, element } => {
            db.list_replace(key, usize::try_from(*at).ok()?, element).ok().map(drop)
        }
        Action::SetAdd { members } => db.set_add(key, members).ok().map(drop),
        Action::SetRemove { members } => db.set_remove(key, members).ok().map(drop),
        Action::HashSet { fields, expiry } => db.hash_set(key, fields, *expiry).ok().map(drop),
        Action::HashRemove { fields } => db.hash_remove(key, fields).ok().map(drop),
        Action::HashSetExpiry { field, at } => db.hash_set_expiry(key, field, *at).ok().map(drop),
        Action::SortedSetPut { members } => db.sorted_set_put(key, members).ok().map(drop),
        Action::SortedSetRemove { members } => db.sorted_set_remove(key, members).ok().map(drop),
        Action::HashAdd { field, sum } => db.hash_add(key, field, sum).ok(),
        Action::SortedSetAdd { member, sum } => db.sorted_set_add(key, member, *sum).ok(),
        Action::DocumentEdit { edit } => {
            db.document_edit(key, &edits::decode_of_document(edit).ok()?).ok().map(drop)
        }
        Action::FilterEdit { edit } => db.filter_edit(key, *edit).ok()?.ok(),
        action => replay_on_stream(db, key, action),
    }
}

fn replay_on_stream(db: &mut dyn Database, key: &[u8], action: &Action<'_>) -> Option<()> {
    match action {
        Action::StreamCreate => db.stream_create(key).ok().map(drop),
        Action::StreamAppend { id, fields } => {
            let last = db.stream(key).ok()?.map(|stream| stream.info().last_id);
            if last.unwrap_or_default() >= *id {
                return None;
            }
            db.stream_append(key, *id, *fields).ok()
        }
        Action::StreamRemove { ids } => db.stream_remove(key, ids).ok().map(drop),
        Action::StreamTrim { count } => db.stream_trim(key, usize::try_from(*count).ok()?).ok(),
        Action::StreamSetInfo { info } => db.stream_set_info(key, *info).ok().map(drop),
        Action::StreamDeduplicate { edit } => db.stream_deduplicate(key, *edit).ok().map(drop),
        Action::GroupPut { group, info } => db.group_put(key, group, *info).ok().map(drop),
        Action::GroupRemove { group } => db.group_remove(key, group).ok().map(drop),
        Action::ConsumerPut { group, consumer, info } => {
            db.consumer_put(key, group, consumer, *info).ok().map(drop)
        }
        Action::ConsumerRemove { group, consumer } => db.consumer_remove(key, group, consumer).ok().map(drop),
        Action::PendingPut { group, id, pending } => {
            db.pending_put(key, group, *id, pending.clone()).ok().map(drop)
        }
        Action::PendingRemove { group, id } => db.pending_remove(key, group, *id).ok().map(drop),
        _ => None,
    }
}
