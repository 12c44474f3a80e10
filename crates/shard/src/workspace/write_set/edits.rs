//! Encodes the edits in a write set: edits of documents, of filters, and of a stream's producers.

use super::{id, many, put_id, score};
use crate::op::{BadBatch, slice};
use base::compact::{byte, put_slice, put_varint, varint};
use base::database::documents::{Change, DEPTH_MAX, Edit, Json};
use base::database::filters::{FilterEdit, FilterOptions};
use base::database::streams::{DeduplicationEdit, MessageKey, PRODUCER_BYTES_MAX};

const BAD_EDIT: BadBatch = BadBatch("an edit");

/// Encodes an edit of a document.
pub fn encode_of_document(edit: &Edit) -> Vec<u8> {
    let mut to = Vec::new();
    let put_rank = |to: &mut Vec<u8>, rank: usize| put_varint(to, rank as u64);
    let put_value = |to: &mut Vec<u8>, value: &Json| put_slice(to, &json::to_text(value));
    put_rank(&mut to, edit.at.len());
    edit.at.iter().for_each(|rank| put_rank(&mut to, *rank));
    match &edit.change {
        Change::Put(value) => {
            to.push(0);
            put_value(&mut to, value);
        }
        Change::Insert(rank, values) => {
            to.push(1);
            put_rank(&mut to, *rank);
            put_rank(&mut to, values.len());
            values.iter().for_each(|value| put_value(&mut to, value));
        }
        Change::Add(name, value) => {
            to.push(2);
            put_slice(&mut to, name);
            put_value(&mut to, value);
        }
        Change::Remove(ranks) => {
            to.push(3);
            put_rank(&mut to, ranks.start);
            put_rank(&mut to, ranks.end);
        }
        Change::Append(text) => {
            to.push(4);
            put_slice(&mut to, text);
        }
    }
    to
}

/// Decodes an edit of a document.
pub fn decode_of_document(mut encoded: &[u8]) -> Result<Edit, BadBatch> {
    let rest = &mut encoded;
    let rank = |rest: &mut &[u8]| usize::try_from(varint(rest)?).map_err(|_| BAD_EDIT);
    let value = |rest: &mut &[u8]| json::parse(slice(rest)?).map_err(|_| BAD_EDIT);
    let text = |rest: &mut &[u8]| str::from_utf8(slice(rest)?).map(Vec::from).map_err(|_| BAD_EDIT);
    let at = many(rest, rank)?;
    let change = match byte(rest)? {
        0 => Change::Put(value(rest)?),
        1 => Change::Insert(rank(rest)?, many(rest, value)?),
        2 => Change::Add(text(rest)?, value(rest)?),
        3 => Change::Remove(rank(rest)?..rank(rest)?),
        4 => Change::Append(text(rest)?),
        _ => return Err(BAD_EDIT),
    };
    Some(Edit { at, change }).filter(|edit| rest.is_empty() && edit.depth() <= DEPTH_MAX).ok_or(BAD_EDIT)
}

pub(super) fn put_of_filter(to: &mut Vec<u8>, edit: &FilterEdit<'_>) {
    match edit {
        FilterEdit::Create(options) => {
            to.push(u8::from(options.is_scaling));
            to.extend_from_slice(&options.error_rate.to_le_bytes());
            put_varint(to, options.capacity);
            put_varint(to, options.expansion.into());
        }
        FilterEdit::Add(item) => {
            to.push(2);
            put_slice(to, item);
        }
        FilterEdit::Load(cursor, chunk) => {
            to.push(3);
            put_varint(to, *cursor);
            put_slice(to, chunk);
        }
    }
}

pub(super) fn of_filter<'a>(rest: &mut &'a [u8]) -> Result<FilterEdit<'a>, BadBatch> {
    Ok(match byte(rest)? {
        kind @ (0 | 1) => {
            let (error_rate, capacity) = (score(rest)?, varint(rest)?);
            let expansion = u32::try_from(varint(rest)?).map_err(|_| BAD_EDIT)?;
            FilterEdit::Create(FilterOptions { error_rate, capacity, expansion, is_scaling: kind == 1 })
        }
        2 => FilterEdit::Add(slice(rest)?),
        3 => FilterEdit::Load(varint(rest)?, slice(rest)?),
        _ => return Err(BAD_EDIT),
    })
}

pub(super) fn put_of_producers(to: &mut Vec<u8>, edit: &DeduplicationEdit<'_>) {
    let put_key = |to: &mut Vec<u8>, key: &MessageKey<'_>| {
        put_slice(to, key.producer);
        put_slice(to, key.message);
    };
    match edit {
        DeduplicationEdit::Configure(duration_s, messages_max) => {
            to.push(0);
            put_varint(to, *duration_s);
            put_varint(to, *messages_max);
        }
        DeduplicationEdit::Record(key, id) => {
            to.push(1);
            put_key(to, key);
            put_id(to, *id);
        }
        DeduplicationEdit::Forget(key) => {
            to.push(2);
            put_key(to, key);
        }
        DeduplicationEdit::CountDuplicate(id) => {
            to.push(3);
            put_id(to, *id);
        }
    }
}

pub(super) fn of_producers<'a>(rest: &mut &'a [u8]) -> Result<DeduplicationEdit<'a>, BadBatch> {
    let key = |rest: &mut &'a [u8]| {
        let key = MessageKey { producer: slice(rest)?, message: slice(rest)? };
        if key.producer.len() <= PRODUCER_BYTES_MAX { Ok(key) } else { Err(BAD_EDIT) }
    };
    Ok(match byte(rest)? {
        0 => DeduplicationEdit::Configure(varint(rest)?, varint(rest)?),
        1 => DeduplicationEdit::Record(key(rest)?, id(rest)?),
        2 => DeduplicationEdit::Forget(key(rest)?),
        3 => DeduplicationEdit::CountDuplicate(id(rest)?),
        _ => return Err(BAD_EDIT),
    })
}
