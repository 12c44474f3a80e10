//! Pops of the lowest- or highest-scored members of sorted sets.
//!
//! A blocking command makes one attempt here; the node does the waiting.

use crate::args::{block_seconds, integer, is};
use crate::error::{Error, NilReply};
use crate::execute::Context;
use crate::families::sorted_sets::{Scored, reply_member, reply_members, sorted_set};
use crate::spec::{self, Flags as F, KeyFlags as K, KeySpec, Spec};
use base::database::{Direction, EventClass};
use resp::Protocol;

/// The last argument is the timeout.
const KEYS_BEFORE_TIMEOUT: &[KeySpec] = &[spec::at(1, -2, 1, &[K::RW, K::ACCESS, K::DELETE])];

const fn blocking(id: u16, name: &'static str) -> Spec {
    sorted_set(id, name, -3).flags(&[F::WRITE, F::BLOCKING, F::FAST]).keys_at(KEYS_BEFORE_TIMEOUT)
}

/// The argument at `index` is the number of keys that follow.
const fn counted(index: usize) -> KeySpec {
    spec::counted(index, 1, &[K::RW, K::ACCESS, K::DELETE])
}

const MANY: &str = "O(K)+O(M*log(N)) for K keys and M members out of N";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    sorted_set(628, "zpopmin", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .docs("5.0.0", "O(M*log(N)) for M members out of N", "Pops the members with the lowest scores.")
        .handler(|c| pop(c, End::Lowest)),
    sorted_set(629, "zpopmax", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .docs("5.0.0", "O(M*log(N)) for M members out of N", "Pops the members with the highest scores.")
        .handler(|c| pop(c, End::Highest)),
    sorted_set(630, "zmpop", -4)
        .flags(&[F::WRITE, F::MOVABLEKEYS])
        .keys_at(&[counted(1)])
        .docs("7.0.0", MANY, "Pops members of the first sorted set that has any.")
        .handler(zmpop),
    blocking(631, "bzpopmin")
        .docs("5.0.0", "O(log(N)) for N members", "Pops the member with the lowest score, or blocks.")
        .handler(|c| pop_first(c, End::Lowest)),
    blocking(632, "bzpopmax")
        .docs("5.0.0", "O(log(N)) for N members", "Pops the member with the highest score, or blocks.")
        .handler(|c| pop_first(c, End::Highest)),
    sorted_set(633, "bzmpop", -5)
        .flags(&[F::WRITE, F::BLOCKING, F::MOVABLEKEYS])
        .keys_at(&[counted(2)])
        .docs("7.0.0", MANY, "Pops members of the first sorted set that has any, or blocks.")
        .handler(bzmpop),
];

/// The end to pop from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Lowest,
    Highest,
}

/// Pops up to `count` members and emits the keyspace event.
fn take(c: &mut Context<'_>, key: &[u8], end: End, count: usize) -> Result<Scored, Error> {
    let mut members = Vec::new();
    if let Some(set) = c.db.sorted_set(key)? {
        let (rank, direction) = match end {
            End::Lowest => (0, Direction::Forward),
            End::Highest => (set.len().saturating_sub(1), Direction::Backward),
        };
        if count > 0 {
            set.walk(rank, direction, &mut |member, score| {
                if c.meter.charge_copy(member.len()).is_err() {
                    return false;
                }
                members.push((member.to_vec(), score));
                members.len() < count
            });
        }
    }
    c.meter.check()?;
    let removed: Vec<_> = members.iter().map(|(member, _)| &member[..]).collect();
    if !removed.is_empty() {
        c.db.sorted_set_remove(key, &removed)?;
        let event = if end == End::Lowest { "zpopmin" } else { "zpopmax" };
        c.notify_removal(EventClass::SortedSet, event, key);
    }
    Ok(members)
}

fn pop(c: &mut Context<'_>, end: End) -> Result<(), Error> {
    let count = match &c.args[2..] {
        [] => None,
        [count] => {
            let count = integer(count).ok().and_then(|count| usize::try_from(count).ok());
            Some(count.ok_or(Error::Other("ERR value is out of range, must be positive"))?)
        }
        _ => return Err(Error::Syntax),
    };
    let members = take(c, c.args[1], end, count.unwrap_or(1))?;
    // Without a count, the RESP3 reply is a flat member and score, not a list of pairs.
    if count.is_none() && c.reply.protocol() == Protocol::Resp3 {
        c.reply.array(2 * members.len());
        for (member, score) in &members {
            c.reply.bulk(member);
            c.reply.double(*score);
        }
        return Ok(());
    }
    reply_members(&mut c.reply, members.len(), true);
    for (member, score) in &members {
        reply_member(&mut c.reply, member, Some(*score));
    }
    Ok(())
}

/// The first of `keys` that has members.
fn first_nonempty<'a>(c: &Context<'_>, keys: &[&'a [u8]]) -> Result<Option<&'a [u8]>, Error> {
    for key in keys {
        match c.db.sorted_set(key) {
            Ok(Some(_)) => return Ok(Some(key)),
            Ok(None) => {}
            // The wrong type is an error on the first attempt, but a blocked client keeps waiting.
            Err(_) if c.has_waited => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

fn pop_first(c: &mut Context<'_>, end: End) -> Result<(), Error> {
    let [keys @ .., timeout] = &c.args[1..] else { return Err(Error::Syntax) };
    block_seconds(timeout)?;
    let key = first_nonempty(c, keys)?.ok_or(Error::WouldBlock(NilReply::NullArray))?;
    for (member, score) in take(c, key, end, 1)? {
        c.reply.array(3);
        c.reply.bulk(key);
        c.reply.bulk(&member);
        c.reply.double(score);
    }
    Ok(())
}

/// The arguments of ZMPOP and BZMPOP, starting at numkeys.
struct MultiPop<'a, 'b> {
    keys: &'b [&'a [u8]],
    end: End,
    count: usize,
}

impl<'a, 'b> MultiPop<'a, 'b> {
    fn parse(args: &'b [&'a [u8]]) -> Result<Self, Error> {
        let number = integer(args[0]).ok().filter(|number| *number > 0);
        let number = number.ok_or(Error::Other("ERR numkeys should be greater than 0"))?;
        let number = usize::try_from(number).map_err(|_| Error::Syntax)?;
        let (keys, rest) = args[1..].split_at_checked(number).ok_or(Error::Syntax)?;
        let (end, rest) = match rest {
            [arg, rest @ ..] if is(arg, "min") => (End::Lowest, rest),
            [arg, rest @ ..] if is(arg, "max") => (End::Highest, rest),
            _ => return Err(Error::Syntax),
        };
        let count = match rest {
            [] => 1,
            [arg, count] if is(arg, "count") => {
                let count = integer(count).ok().filter(|count| *count > 0);
                let count = count.ok_or(Error::Other("ERR count should be greater than 0"))?;
                usize::try_from(count).unwrap_or(usize::MAX)
            }
            // An invalid count is reported before any trailing arguments.
            [arg, count, ..] if is(arg, "count") => {
                let valid = integer(count).is_ok_and(|count| count > 0);
                return Err(if valid {
                    Error::Syntax
                } else {
                    Error::Other("ERR count should be greater than 0")
                });
            }
            _ => return Err(Error::Syntax),
        };
        Ok(Self { keys, end, count })
    }
}

/// Whether these are valid arguments of ZMPOP.
pub(crate) fn is_multi_pop(args: &[&[u8]]) -> bool {
    !args.is_empty() && MultiPop::parse(args).is_ok()
}

fn zmpop(c: &mut Context<'_>) -> Result<(), Error> {
    if !pop_counted(c, 1)? {
        c.reply.null_array();
    }
    Ok(())
}

fn bzmpop(c: &mut Context<'_>) -> Result<(), Error> {
    block_seconds(c.args[1])?;
    if pop_counted(c, 2)? { Ok(()) } else { Err(Error::WouldBlock(NilReply::NullArray)) }
}

/// Pops and replies with the key and its members. Returns false, without a reply, if all keys are empty.
fn pop_counted(c: &mut Context<'_>, from: usize) -> Result<bool, Error> {
    let request = MultiPop::parse(&c.args[from..])?;
    let Some(key) = first_nonempty(c, request.keys)? else { return Ok(false) };
    let members = take(c, key, request.end, request.count)?;
    c.reply.array(2);
    c.reply.bulk(key);
    c.reply.array(members.len());
    for (member, score) in &members {
        c.reply.array(2);
        c.reply.bulk(member);
        c.reply.double(*score);
    }
    Ok(true)
}
