//! Deleting entries that consumer groups still refer to: XDELEX, XACKDEL, and trimming with DELREF or ACKED.

use super::ids;
use crate::args::{at_least, is};
use crate::error::Error;
use crate::execute::Context;
use base::database::{Database, Direction, EventClass, Stream, StreamId};

/// The possible results of XDELEX and XACKDEL for one id.
const ABSENT: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

/// The deletion policy for entries that consumer groups refer to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum References {
    /// KEEPREF: the entry is deleted, but its id stays in the groups' pending lists.
    Keep,
    /// DELREF: the entry is deleted, and its id is removed from the groups' pending lists.
    Delete,
    /// ACKED: the entry stays until every group has read and acknowledged it.
    Await,
}

impl References {
    pub(super) fn parse(arg: &[u8]) -> Option<Self> {
        let all = [("keepref", Self::Keep), ("delref", Self::Delete), ("acked", Self::Await)];
        all.into_iter().find_map(|(name, references)| is(arg, name).then_some(references))
    }
}

/// The groups of a stream.
struct Groups {
    names: Vec<Vec<u8>>,
    /// The last entry that all groups have read.
    read_by_all: StreamId,
}

impl Groups {
    fn of(stream: &dyn Stream) -> Self {
        let mut groups = Self { names: Vec::new(), read_by_all: StreamId::MAX };
        stream.walk_groups(&mut |name, info| {
            groups.names.push(name.to_vec());
            groups.read_by_all = groups.read_by_all.min(info.last_delivered);
        });
        groups
    }

    fn need(&self, stream: &dyn Stream, id: StreamId) -> bool {
        id > self.read_by_all || self.names.iter().any(|group| stream.pending(group, id).is_some())
    }

    fn forget(&self, db: &mut dyn Database, key: &[u8], id: StreamId) -> Result<(), Error> {
        Ok(self.names.iter().try_for_each(|group| db.pending_remove(key, group, id).map(drop))?)
    }
}

/// Trims up to `count` of the oldest entries before `end`, and returns their number.
pub(super) fn trim(
    db: &mut dyn Database,
    key: &[u8],
    references: References,
    (count, end): (usize, Option<StreamId>),
) -> Result<usize, Error> {
    let Some(stream) = db.stream(key)?.filter(|_| count > 0) else { return Ok(0) };
    let (groups, info, mut chosen) = (Groups::of(stream), stream.info(), Vec::new());
    let awaits = references == References::Await;
    stream.walk(StreamId::MIN, Direction::Forward, &mut |id, _| {
        let is_beyond = end.is_some_and(|end| id >= end) || awaits && id > groups.read_by_all;
        if !(is_beyond || awaits && groups.need(stream, id)) {
            chosen.push(id);
        }
        !is_beyond && chosen.len() < count
    });
    let are_oldest = chosen.last().is_none_or(|last| stream.count_below(*last) + 1 == chosen.len());
    if references == References::Delete {
        chosen.iter().try_for_each(|id| groups.forget(db, key, *id))?;
    }
    if are_oldest {
        db.stream_trim(key, chosen.len())?;
    } else {
        db.stream_remove(key, &chosen)?;
        // Restore the metadata, because trimming doesn't count as a deletion.
        db.stream_set_info(key, info)?;
    }
    Ok(chosen.len())
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS numids id …`, in any order.
fn parse<'a, 'b>(mut args: &'b [&'a [u8]]) -> Result<(References, &'b [&'a [u8]]), Error> {
    let (mut references, mut all) = (None, None);
    while let [arg, rest @ ..] = args {
        args = match (References::parse(arg), rest) {
            (Some(given), _) if references.replace(given).is_none() => rest,
            (None, [count, rest @ ..]) if is(arg, "ids") => {
                let count = at_least(count, 1, "ERR Number of IDs must be a positive integer")?;
                let mismatch = Error::Other("ERR The `numids` parameter must match the number of arguments");
                let (given, rest) = rest.split_at_checked(count).ok_or(mismatch)?;
                all = Some(given);
                rest
            }
            _ => return Err(Error::Syntax),
        };
    }
    Ok((references.unwrap_or(References::Keep), all.ok_or(Error::Other("ERR IDS option is required"))?))
}

pub(super) fn xdelex(c: &mut Context<'_>) -> Result<(), Error> {
    delete(c, None, &c.args[2..])
}

pub(super) fn xackdel(c: &mut Context<'_>) -> Result<(), Error> {
    delete(c, Some(c.args[2]), &c.args[3..])
}

/// Runs XDELEX, or XACKDEL if there is a `group`. XACKDEL deletes only the group's pending entries, and
/// acknowledges them first.
fn delete(c: &mut Context<'_>, group: Option<&[u8]>, options: &[&[u8]]) -> Result<(), Error> {
    let key = c.args[1];
    let stream = c.db.stream(key)?.filter(|stream| group.is_none_or(|group| stream.group(group).is_some()));
    let (references, all) = parse(options)?;
    c.reply.array(all.len());
    let Some(groups) = stream.map(Groups::of) else {
        all.iter().for_each(|_| c.reply.integer(ABSENT));
        return Ok(());
    };
    let all: Vec<StreamId> = all.iter().map(|arg| ids::exact(arg, 0)).collect::<Result<_, _>>()?;
    let mut has_removed = false;
    for id in all {
        let outcome = if !group.map_or(Ok(true), |group| c.db.pending_remove(key, group, id))? {
            ABSENT
        } else if references == References::Await && groups.need(ids::expect(c, key)?, id) {
            STILL_REFERENCED
        } else {
            if references == References::Delete {
                groups.forget(c.db, key, id)?;
            }
            let is_removed = c.db.stream_remove(key, &[id])? > 0;
            has_removed |= is_removed;
            if is_removed || group.is_some() { DELETED } else { ABSENT }
        };
        c.reply.integer(outcome);
    }
    if has_removed {
        c.db.notify(EventClass::Stream, "xdel", key);
    }
    Ok(())
}
