//! Set commands.
//!
//! The picks of SPOP and SRANDMEMBER depend only on the seed and the set's internal order, so all replicas
//! pick the same members. A pick is made when the command is applied, after all earlier commands, so no two
//! SPOPs return the same member.

use crate::args::{at_least, is};
use crate::charges::charge_stored;
use crate::copies::Copies;
use crate::error::Error;
use crate::execute::{Context, check_length};
use crate::families::sampling::{Sample, SampleRequest};
use crate::families::scans::{ElementScan, reply_page};
use crate::spec::{self, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};
use base::database::sets::{Member, SetOperation};
use base::database::{Database, EventClass, Set, WrongType};
use base::meter::{Meter, Overdraft};
use resp::Writer;
use resp::number::{IntegerText, parse_integer};

/// Sets of at most this many integers are returned in numeric order.
const INTSET_ENTRIES_MAX: usize = 512;

/// From this many members in all sources together, the database may combine the sets itself (`set_store`).
/// Fewer members are cheaper to copy.
const COMBINED_IN_PLACE_MIN: usize = 256;

const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];
const ANY_ORDER: &[&str] = &["nondeterministic_output_order"];

const fn set(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Set, Scope::Keys)
}

/// SINTER, SUNION and SDIFF.
const fn combining(id: u16, name: &'static str) -> Spec {
    set(id, name, -2).flags(&[F::READONLY]).keys_at(ALL_READ).tips(ANY_ORDER)
}

/// SINTERSTORE, SUNIONSTORE and SDIFFSTORE.
const fn storing(id: u16, name: &'static str, keys: &'static [KeySpec]) -> Spec {
    set(id, name, -3).flags(&[F::WRITE, F::DENYOOM]).keys_at(keys)
}

const ALL_READ: &[KeySpec] = &[spec::at(1, -1, 1, &[K::RO, K::ACCESS])];
const SOURCES: KeySpec = spec::at(2, -1, 1, &[K::RO, K::ACCESS]);
const TARGET_AND_SOURCES: &[KeySpec] = &[spec::at(1, 0, 1, &[K::OW, K::UPDATE]), SOURCES];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    set(545, "sadd", -3)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_ADDED_TO)
        .docs("1.0.0", "O(N) for N members given", "Adds members to a set.")
        .handler(sadd),
    set(546, "srem", -3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_REMOVED_FROM)
        .docs("1.0.0", "O(N) for N members given", "Removes members from a set.")
        .handler(srem),
    set(547, "sismember", 3)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_INSPECTED)
        .docs("1.0.0", "O(1)", "Returns whether a set has a member.")
        .handler(sismember),
    set(548, "smismember", -3)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_READ)
        .docs("6.2.0", "O(N) for N members given", "Returns which of several members a set has.")
        .handler(smismember),
    set(549, "smembers", 2)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("1.0.0", "O(N) for N members", "Returns all members of a set.")
        .tips(ANY_ORDER)
        .handler(smembers),
    set(550, "scard", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_INSPECTED)
        .docs("1.0.0", "O(1)", "Returns how many members a set has.")
        .handler(scard),
    set(551, "spop", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .docs("1.0.0", "O(N) for N members returned", "Pops random members of a set.")
        .tips(NONDETERMINISTIC)
        .handler(spop),
    set(552, "srandmember", -2)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("1.0.0", "O(N) for N members returned", "Returns random members of a set.")
        .tips(NONDETERMINISTIC)
        .handler(srandmember),
    set(553, "smove", 4)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::DELETE]), spec::at(2, 0, 1, &[K::RW, K::INSERT])])
        .docs("1.0.0", "O(1)", "Moves a member between two sets.")
        .handler(smove),
    combining(554, "sinter")
        .docs("1.0.0", "O(N*M) for N members in the smallest of M sets", "Returns the intersection of sets.")
        .handler(|c| combine(c, SetOperation::Intersection)),
    set(555, "sintercard", -3)
        .flags(&[F::READONLY, F::MOVABLEKEYS])
        .keys_at(&[spec::counted(1, 1, &[K::RO, K::ACCESS])])
        .docs(
            "7.0.0",
            "O(N*M) for N members in the smallest of M sets",
            "Counts the members in the intersection of sets.",
        )
        .handler(sintercard),
    storing(556, "sinterstore", &[spec::at(1, 0, 1, &[K::RW, K::UPDATE]), SOURCES])
        .docs("1.0.0", "O(N*M) for N members in the smallest of M sets", "Stores the intersection of sets.")
        .handler(|c| store(c, SetOperation::Intersection, "sinterstore")),
    combining(557, "sunion")
        .docs("1.0.0", "O(N*log(N)) for N members in all sets", "Returns the union of sets.")
        .handler(|c| combine(c, SetOperation::Union)),
    storing(558, "sunionstore", TARGET_AND_SOURCES)
        .docs("1.0.0", "O(N*log(N)) for N members in all sets", "Stores the union of sets.")
        .handler(|c| store(c, SetOperation::Union, "sunionstore")),
    combining(559, "sdiff")
        .docs(
            "1.0.0",
            "O(N*M) for N members in the first of M sets",
            "Returns the members that only the first set has.",
        )
        .handler(|c| combine(c, SetOperation::Difference)),
    storing(560, "sdiffstore", TARGET_AND_SOURCES)
        .docs(
            "1.0.0",
            "O(N*M) for N members in the first of M sets",
            "Stores the members that only the first set has.",
        )
        .handler(|c| store(c, SetOperation::Difference, "sdiffstore")),
    set(561, "sscan", -3)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs(
            "2.8.0",
            "O(1) per call, O(N) for a full scan of N members",
            "Iterates over a set, one page per call.",
        )
        .tips(NONDETERMINISTIC)
        .handler(sscan),
];

/// The result of an operation on sets, which is charged as temporary data.
type Members<'a> = Result<Vec<Member<'a>>, Overdraft>;

fn sadd(c: &mut Context<'_>) -> Result<(), Error> {
    let added = c.db.set_add(c.args[1], &c.args[2..])?;
    if added > 0 {
        c.db.notify(EventClass::Set, "sadd", c.args[1]);
    }
    c.reply.count(added as u64);
    Ok(())
}

fn srem(c: &mut Context<'_>) -> Result<(), Error> {
    let removed = c.db.set_remove(c.args[1], &c.args[2..])?;
    if removed > 0 {
        c.notify_removal(EventClass::Set, "srem", c.args[1]);
    }
    c.reply.count(removed as u64);
    Ok(())
}

fn sismember(c: &mut Context<'_>) -> Result<(), Error> {
    let exists = c.db.set(c.args[1])?.is_some_and(|set| set.contains(c.args[2]));
    c.reply.integer(i64::from(exists));
    Ok(())
}

fn smismember(c: &mut Context<'_>) -> Result<(), Error> {
    let set = c.db.set(c.args[1])?;
    c.reply.array(c.args.len() - 2);
    for member in &c.args[2..] {
        c.reply.integer(i64::from(set.is_some_and(|set| set.contains(member))));
    }
    Ok(())
}

fn smembers(c: &mut Context<'_>) -> Result<(), Error> {
    let set = c.db.set(c.args[1])?;
    c.reply.set(set.map_or(0, Set::len));
    let Some(set) = set else { return Ok(()) };
    let walk = |visit: &mut dyn FnMut(&[u8]) -> bool| set.walk(visit);
    if !reply_as_intset(&mut c.reply, set.len(), walk) {
        set.walk(&mut |member| {
            c.reply.bulk(member);
            true
        });
    }
    Ok(())
}

/// Writes the `count` members in numeric order if they are a small set of integers, as clients expect from
/// Redis's intset encoding. Otherwise writes nothing and returns false.
fn reply_as_intset(
    reply: &mut Writer<'_>,
    count: usize,
    walk: impl FnOnce(&mut dyn FnMut(&[u8]) -> bool),
) -> bool {
    let mut numbers = Vec::new();
    if count <= INTSET_ENTRIES_MAX {
        walk(&mut |member| {
            let number = parse_integer(member);
            numbers.extend(number);
            number.is_some()
        });
    }
    if numbers.len() < count {
        return false;
    }
    numbers.sort_unstable();
    numbers.iter().for_each(|number| reply.bulk(IntegerText::new(*number).as_bytes()));
    true
}

fn scard(c: &mut Context<'_>) -> Result<(), Error> {
    let count = c.db.set(c.args[1])?.map_or(0, Set::len);
    c.reply.count(count as u64);
    Ok(())
}

fn spop(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let count = match &c.args[2..] {
        [] => None,
        [count] => Some(at_least(count, 0, "ERR value is out of range, must be positive")? as i64),
        _ => return Err(Error::Syntax),
    };
    let Some(set) = c.db.set(key)? else {
        match count {
            None => c.reply.null(),
            Some(_) => c.reply.set(0),
        }
        return Ok(());
    };
    let picks = Sample::new(&SampleRequest { count, with_values: false }, set.len(), c.seed, c.meter)?;
    let members = Copies::of(picks.filter_map(|index| set.get(index)), c.meter)?;
    let members: Vec<&[u8]> = members.iter().collect();
    if count.is_some() {
        c.reply.set(members.len());
    }
    members.iter().for_each(|member| c.reply.bulk(member));
    if c.db.set_remove(key, &members)? > 0 {
        c.notify_removal(EventClass::Set, "spop", key);
    }
    Ok(())
}

fn srandmember(c: &mut Context<'_>) -> Result<(), Error> {
    if c.args.len() > 3 {
        return Err(Error::Syntax);
    }
    let request = SampleRequest::parse(&c.args[2..], "")?;
    let Some(set) = c.db.set(c.args[1])? else {
        request.reply_empty(&mut c.reply);
        return Ok(());
    };
    let start = c.reply.position();
    let picks = Sample::new(&request, set.len(), c.seed, c.meter)?;
    request.reply_header(picks.len(), &mut c.reply);
    for member in picks.filter_map(|index| set.get(index)) {
        c.reply.bulk(&member);
        check_length(c.reply.position() - start, c.meter)?;
    }
    Ok(())
}

fn smove(c: &mut Context<'_>) -> Result<(), Error> {
    let (from, to, member) = (c.args[1], c.args[2], c.args[3]);
    let Some(source) = c.db.set(from)? else {
        c.reply.integer(0);
        return Ok(());
    };
    let exists = source.contains(member);
    c.db.set(to)?;
    if exists && from != to {
        c.db.set_remove(from, &[member])?;
        c.notify_removal(EventClass::Set, "srem", from);
        if c.db.set_add(to, &[member])? > 0 {
            c.db.notify(EventClass::Set, "sadd", to);
        }
    }
    c.reply.integer(i64::from(exists));
    Ok(())
}

/// The result of a set operation. Missing keys count as empty sets.
fn result<'a>(operation: SetOperation, sets: &[Option<&'a dyn Set>], meter: Meter<'_>) -> Members<'a> {
    match operation {
        SetOperation::Union => union(sets, meter),
        SetOperation::Intersection => intersection(sets, usize::MAX, meter),
        SetOperation::Difference => difference(sets, meter),
    }
}

/// The first `limit` members of the intersection.
fn intersection<'a>(sets: &[Option<&'a dyn Set>], limit: usize, meter: Meter<'_>) -> Members<'a> {
    let Some(mut sets) = sets.iter().copied().collect::<Option<Vec<_>>>() else { return Ok(Vec::new()) };
    sets.sort_by_key(|set| set.len());
    let Some((smallest, others)) = sets.split_first() else { return Ok(Vec::new()) };
    select(*smallest, others.iter().copied(), true, limit, meter)
}

fn union<'a>(sets: &[Option<&'a dyn Set>], meter: Meter<'_>) -> Members<'a> {
    let mut distinct: Vec<Member<'a>> = Vec::new();
    let mut compact_at = 0;
    for (index, set) in sets.iter().enumerate() {
        meter.within(|| meter.charge_elements(distinct.len() + set.map_or(0, Set::len)))?;
        distinct.extend(set.map(Set::members).unwrap_or_default());
        // Remove duplicates along the way, so that a key that is given many times doesn't multiply the
        // memory.
        if distinct.len() > compact_at || index + 1 == sets.len() {
            distinct.sort_by(|a, b| a[..].cmp(b));
            distinct.dedup_by(|a, b| a[..] == b[..]);
            compact_at = 2 * distinct.len();
        }
    }
    meter.charge_elements(distinct.len()).map(|()| distinct)
}

fn difference<'a>(sets: &[Option<&'a dyn Set>], meter: Meter<'_>) -> Members<'a> {
    let Some((Some(first), others)) = sets.split_first() else { return Ok(Vec::new()) };
    select(*first, others.iter().flatten().copied(), false, usize::MAX, meter)
}

/// The first `limit` members of `set` that are in all of the `others` if `is_wanted`, and otherwise in none.
fn select<'a>(
    set: &'a dyn Set,
    others: impl Iterator<Item = &'a dyn Set>,
    is_wanted: bool,
    limit: usize,
    meter: Meter<'_>,
) -> Members<'a> {
    let (mut seekers, mut kept) = (Vec::from_iter(others.map(Set::seeker)), Vec::new());
    set.walk_hashed(&mut |hash, member| {
        let is_kept = seekers.iter_mut().all(|contains| contains(hash, &member) == is_wanted);
        if is_kept && meter.charge_elements(1).is_ok() {
            kept.push(member);
        }
        kept.len() < limit
    });
    meter.check().map(|()| kept)
}

/// The sets at `keys`. Every key is type-checked before anything is computed.
fn sets_at<'a>(db: &'a dyn Database, keys: &[&[u8]]) -> Result<Vec<Option<&'a dyn Set>>, WrongType> {
    keys.iter().map(|key| db.set(key)).collect()
}

/// Replies with the result of a set operation.
fn combine(c: &mut Context<'_>, operation: SetOperation) -> Result<(), Error> {
    let members = result(operation, &sets_at(c.db, &c.args[1..])?, c.meter)?;
    c.reply.set(members.len());
    let walk = |visit: &mut dyn FnMut(&[u8]) -> bool| {
        members.iter().all(|member| visit(member));
    };
    if !reply_as_intset(&mut c.reply, members.len(), walk) {
        members.iter().for_each(|member| c.reply.bulk(member));
    }
    Ok(())
}

/// Overwrites the first key with the result of a set operation.
fn store(c: &mut Context<'_>, operation: SetOperation, event: &'static str) -> Result<(), Error> {
    let (target, sources) = (c.args[1], &c.args[2..]);
    let before = c.overwritten_kind(target);
    let sets = sets_at(c.db, sources)?;
    if c.meter.is_on() {
        c.meter.within(|| {
            charge_stored(result(operation, &sets, c.meter)?.iter().map(|member| &member[..]), c.meter)
        })?;
    }
    let (count, replaced) =
        if sets.iter().flatten().map(|set| set.len()).sum::<usize>() < COMBINED_IN_PLACE_MIN {
            let members = Copies::of(result(operation, &sets, c.meter)?.into_iter(), c.meter)?;
            replace(c.db, target, &members)?
        } else {
            match c.db.set_store(target, operation, sources) {
                Some(stored) => stored,
                None => {
                    let members = result(operation, &sets_at(c.db, sources)?, c.meter)?;
                    let members = Copies::of(members.into_iter(), c.meter)?;
                    replace(c.db, target, &members)?
                }
            }
        };
    if count > 0 {
        c.notify_overwrite(target, before);
        c.db.notify(EventClass::Set, event, target);
    } else if replaced {
        c.db.notify(EventClass::Generic, "del", target);
    }
    c.reply.count(count as u64);
    Ok(())
}

/// Overwrites `target` with distinct members. Returns their number, and whether the key existed.
fn replace(db: &mut dyn Database, target: &[u8], members: &Copies) -> Result<(usize, bool), WrongType> {
    let members: Vec<&[u8]> = members.iter().collect();
    let replaced = db.remove(target);
    if !members.is_empty() {
        db.set_add(target, &members)?;
    }
    Ok((members.len(), replaced))
}

fn sintercard(c: &mut Context<'_>) -> Result<(), Error> {
    let numkeys = at_least(c.args[1], 1, "ERR numkeys should be greater than 0")?;
    let rest = &c.args[2..];
    if numkeys > rest.len() {
        return Err(Error::Other("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, options) = rest.split_at(numkeys);
    let mut limit = 0;
    let (options, odd) = options.as_chunks::<2>();
    for [option, value] in options {
        if !is(option, "limit") {
            return Err(Error::Syntax);
        }
        limit = at_least(value, 0, "ERR LIMIT can't be negative")?;
    }
    if !odd.is_empty() {
        return Err(Error::Syntax);
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let count = intersection(&sets_at(c.db, keys)?, limit, c.meter)?.len();
    c.reply.count(count as u64);
    Ok(())
}

fn sscan(c: &mut Context<'_>) -> Result<(), Error> {
    let cursor = ElementScan::cursor(c.args[2])?;
    let Some(set) = c.db.set(c.args[1])? else {
        reply_page(&mut c.reply, None, &[]);
        return Ok(());
    };
    let scan = ElementScan::parse(&c.args[3..])?;
    let mut found = Vec::new();
    let next = set.scan(cursor, scan.count, &mut |member| {
        if scan.takes(member, b"", c.meter) {
            found.push(member.to_vec());
        }
    });
    // Sort integers numerically, as SMEMBERS does.
    found.sort_by_cached_key(|member| parse_integer(member));
    reply_page(&mut c.reply, next, &found);
    Ok(())
}
