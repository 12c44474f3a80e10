//! JSON.ARRAPPEND, JSON.ARRINSERT, JSON.ARRPOP, JSON.ARRTRIM and JSON.ARRINDEX.

use super::plan::{self, write_length};
use super::{NO_PATH, expected, path_at, read};
use crate::args::integer;
use crate::error::Error;
use crate::execute::{Context, check_length};
use base::database::documents::{Change, Content, Json, Node};

const NOT_AN_ARRAY: &str = "not an array";

fn length_of(node: &dyn Node) -> Option<usize> {
    (node.content() == Content::Array).then(|| node.count())
}

/// The rank of an index, which counts from the end if it is negative, within `0..=length`.
fn rank_of(index: i64, length: usize) -> usize {
    (if index < 0 { index + length as i64 } else { index }).clamp(0, length as i64) as usize
}

pub(super) fn append(c: &mut Context<'_>) -> Result<(), Error> {
    add(c, "json.arrappend", None, &c.args[3..])
}

pub(super) fn insert(c: &mut Context<'_>) -> Result<(), Error> {
    add(c, "json.arrinsert", Some(integer(c.args[3])?), &c.args[4..])
}

/// Inserts elements before `index`, or at the end.
fn add(
    c: &mut Context<'_>,
    event: &'static str,
    index: Option<i64>,
    elements: &[&[u8]],
) -> Result<(), Error> {
    let path = path_at(c, 2)?;
    let elements: Vec<Json> =
        elements.iter().map(|element| json::parse_metered(element, c.meter)).collect::<Result<_, _>>()?;
    let results = plan::update(c, &path, event, |node| {
        let Some(length) = length_of(node) else { return Ok(None) };
        if index.is_some_and(|index| index.unsigned_abs() > length as u64) {
            return Err(Error::Other("ERR index out of bounds"));
        }
        let rank = index.map_or(length, |index| rank_of(index, length));
        Ok(Some((vec![Change::Insert(rank, elements.clone())], length + elements.len())))
    })?;
    plan::reply(c, &path, results, NOT_AN_ARRAY, write_length)
}

pub(super) fn pop(c: &mut Context<'_>) -> Result<(), Error> {
    let (path, index) = (path_at(c, 2)?, c.args.get(3).map_or(Ok(-1), |index| integer(index))?);
    let (meter, mut reply_bytes) = (c.meter, 0);
    let results = plan::update(c, &path, "json.arrpop", |node| {
        let Some(length) = length_of(node) else { return Ok(None) };
        let rank = rank_of(index, length).min(length.saturating_sub(1));
        let Some(element) = node.child(rank) else { return Ok(Some((Vec::new(), None))) };
        let text = read::format(element, json::Layout::default(), meter)?;
        meter.charge_copy(text.len())?;
        reply_bytes += text.len();
        check_length(reply_bytes, meter)?;
        Ok(Some((vec![Change::Remove(rank..rank + 1)], Some(text))))
    })?;
    plan::reply(c, &path, results, NOT_AN_ARRAY, |reply, text| reply.bulk_or_null(text.as_deref()))
}

pub(super) fn trim(c: &mut Context<'_>) -> Result<(), Error> {
    let (path, start, stop) = (path_at(c, 2)?, integer(c.args[3])?, integer(c.args[4])?);
    let results = plan::update(c, &path, "json.arrtrim", |node| {
        let Some(length) = length_of(node) else { return Ok(None) };
        let end = (rank_of(stop, length) + 1).min(length);
        let start = rank_of(start, length).min(end);
        let removed = [0..start, end..length].into_iter().filter(|ranks| !ranks.is_empty());
        Ok(Some((removed.map(Change::Remove).collect(), end - start)))
    })?;
    plan::reply(c, &path, results, NOT_AN_ARRAY, write_length)
}

pub(super) fn index(c: &mut Context<'_>) -> Result<(), Error> {
    if c.args.len() > 6 {
        return Err(Error::Arity("json.arrindex"));
    }
    let bound = |index: usize| c.args.get(index).map_or(Ok(0), |bound| integer(bound));
    let (start, stop) = (bound(4)?, bound(5)?);
    let document = c.db.document(c.args[1])?;
    let (path, wanted) = (path_at(c, 2)?, json::parse_metered(c.args[3], c.meter)?);
    let find = |node: &dyn Node| {
        let length = length_of(node)?;
        let start = rank_of(start, length).min(length.saturating_sub(1));
        let mut candidates = node
            .children()
            .enumerate()
            .take(if stop == 0 { length } else { rank_of(stop, length) })
            .skip(start);
        let found = candidates
            .find(|(_, (_, element))| json::are_equal(&wanted, *element, |one, other| one == other));
        Some(found.map_or(-1, |(rank, _)| rank as i64))
    };
    let matches = path.select_metered(document.ok_or(NO_PATH)?, c.meter)?;
    read::write_each(
        &mut c.reply,
        &path,
        &matches,
        Err(NO_PATH),
        || expected("array"),
        |reply, node| find(node).map(|rank| reply.integer(rank)),
    )
}
