//! Sorted-set commands on individual members: adding, removing, scores and ranks. Ranges are in
//! `sorted_ranges`, pops in `sorted_pops`, and set operations in `sorted_algebra`.

use crate::Dialect;
use crate::args::{float, is};
use crate::error::Error;
use crate::execute::{Context, check_length};
use crate::families::sampling::{Sample, SampleRequest};
use crate::families::scans::{ElementScan, reply_page};
use crate::spec::{self, Flags as F, Group, Scope, Spec};
use base::database::{EventClass, SortedSet};
use resp::number::push_double;
use resp::{Protocol, Writer};

pub(crate) const fn sorted_set(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::SortedSet, Scope::Keys)
}

/// Members with their scores.
pub(crate) type Scored = Vec<(Vec<u8>, f64)>;

/// From this many members on, ZADD writes them all at once. Tests use a small number, to exercise that path.
const ADDED_AT_ONCE_MIN: usize = if cfg!(test) { 2 } else { 64 };

/// A fast read of one sorted set.
pub(crate) const fn getter(id: u16, name: &'static str, arity: i32) -> Spec {
    sorted_set(id, name, arity).flags(&[F::READONLY, F::FAST]).keys_at(spec::KEY_READ)
}

/// A read of many members of one sorted set.
pub(crate) const fn reader(id: u16, name: &'static str, arity: i32) -> Spec {
    sorted_set(id, name, arity).flags(&[F::READONLY]).keys_at(spec::KEY_READ)
}

const fn setter(id: u16, name: &'static str, arity: i32) -> Spec {
    sorted_set(id, name, arity).flags(&[F::WRITE, F::DENYOOM, F::FAST])
}

const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    setter(608, "zadd", -4)
        .keys_at(spec::KEY_UPDATED)
        .docs(
            "1.2.0",
            "O(M*log(N)) for M members into N",
            "Adds members to a sorted set, or sets their scores.",
        )
        .handler(zadd),
    setter(609, "zincrby", 4)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("1.2.0", "O(log(N)) for N members", "Adds a number to the score of a member.")
        .handler(zincrby),
    sorted_set(610, "zrem", -3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_REMOVED_FROM)
        .docs(
            "1.2.0",
            "O(M*log(N)) for M members out of N",
            "Removes members of a sorted set, and the key with the last one.",
        )
        .handler(zrem),
    getter(611, "zcard", 2)
        .keys_at(spec::KEY_INSPECTED)
        .docs("1.2.0", "O(1)", "Counts the members of a sorted set.")
        .handler(zcard),
    getter(614, "zscore", 3).docs("1.2.0", "O(1)", "Returns the score of a member.").handler(zscore),
    getter(615, "zmscore", -3)
        .docs("6.2.0", "O(N) for N members asked for", "Returns the scores of several members.")
        .handler(zmscore),
    getter(616, "zrank", -3)
        .docs("2.0.0", "O(log(N)) for N members", "Returns a member's rank, counted from the lowest score.")
        .handler(|c| rank(c, false, "zrank")),
    getter(617, "zrevrank", -3)
        .docs("2.0.0", "O(log(N)) for N members", "Returns a member's rank, counted from the highest score.")
        .handler(|c| rank(c, true, "zrevrank")),
    reader(634, "zrandmember", -2)
        .docs("6.2.0", "O(M*log(N)) for M members returned of N", "Returns random members.")
        .tips(NONDETERMINISTIC)
        .handler(zrandmember),
    reader(635, "zscan", -3)
        .docs(
            "2.8.0",
            "O(1) per call, O(N) for a full scan of N members",
            "Iterates over a sorted set, one page per call.",
        )
        .tips(NONDETERMINISTIC)
        .handler(zscan),
];

/// Writes a member and optionally its score: as a nested pair in RESP3, flat in RESP2.
pub(crate) fn reply_member(reply: &mut Writer<'_>, member: &[u8], score: Option<f64>) {
    if score.is_some() && reply.protocol() == Protocol::Resp3 {
        reply.array(2);
    }
    reply.bulk(member);
    if let Some(score) = score {
        reply.double(score);
    }
}

/// Writes the array header for `members` members, with or without scores, as [`reply_member`] writes them.
pub(crate) fn reply_members(reply: &mut Writer<'_>, members: usize, scores: bool) {
    let pairs_apart = scores && reply.protocol() == Protocol::Resp2;
    reply.array(if pairs_apart { 2 * members } else { members });
}

/// The options of ZADD and GEOADD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddOptions {
    /// NX: only add new members.
    pub(crate) nx: bool,
    /// XX: only update existing members.
    pub(crate) xx: bool,
    /// GT: only raise scores.
    gt: bool,
    /// LT: only lower scores.
    lt: bool,
    /// CH: count updated members in the reply too.
    pub(crate) ch: bool,
    /// INCR: the number is added to the score.
    increment: bool,
}

impl AddOptions {
    /// Consumes options from the front of `args`, and returns them with the remaining arguments.
    fn take<'a, 'b>(args: &'b [&'a [u8]]) -> (Self, &'b [&'a [u8]]) {
        let mut all = Self::default();
        let mut rest = args;
        while let [arg, tail @ ..] = rest {
            let option = if is(arg, "nx") {
                &mut all.nx
            } else if is(arg, "xx") {
                &mut all.xx
            } else if is(arg, "gt") {
                &mut all.gt
            } else if is(arg, "lt") {
                &mut all.lt
            } else if is(arg, "ch") {
                &mut all.ch
            } else if is(arg, "incr") {
                &mut all.increment
            } else {
                break;
            };
            *option = true;
            rest = tail;
        }
        (all, rest)
    }

    fn check(self, members: usize) -> Result<(), Error> {
        if self.nx && self.xx {
            return Err(Error::Other("ERR XX and NX options at the same time are not compatible"));
        }
        if [self.nx, self.gt, self.lt].into_iter().filter(|option| *option).count() > 1 {
            return Err(Error::Other("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.increment && members > 1 {
            return Err(Error::Other("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// The member's new score, or `None` if the options skip it.
    fn score(self, before: Option<f64>, number: f64) -> Result<Option<f64>, Error> {
        let Some(before) = before else { return Ok((!self.xx).then_some(normalize_zero(number))) };
        if self.nx {
            return Ok(None);
        }
        let after = if self.increment { before + number } else { number };
        if after.is_nan() {
            return Err(Error::Other("ERR resulting score is not a number (NaN)"));
        }
        let skipped = self.gt && after <= before || self.lt && after >= before;
        Ok((!skipped).then_some(normalize_zero(after)))
    }
}

/// Maps negative zero to zero, so that members with equal scores are ordered by their bytes.
pub(crate) fn normalize_zero(score: f64) -> f64 {
    score + 0.0
}

fn zadd(c: &mut Context<'_>) -> Result<(), Error> {
    let (options, rest) = AddOptions::take(&c.args[2..]);
    let (pairs, odd) = rest.as_chunks::<2>();
    if pairs.is_empty() || !odd.is_empty() {
        return Err(Error::Syntax);
    }
    options.check(pairs.len())?;
    let mut members = Vec::with_capacity(pairs.len());
    for [score, member] in pairs {
        members.push((*member, float(score).ok_or(Error::NotAFloat)?));
    }
    add(c, options, &members)
}

fn zincrby(c: &mut Context<'_>) -> Result<(), Error> {
    let by = float(c.args[2]).ok_or(Error::NotAFloat)?;
    add(c, AddOptions { increment: true, ..AddOptions::default() }, &[(c.args[3], by)])
}

/// Adds or updates members according to `options`, and writes the reply.
pub(crate) fn add(c: &mut Context<'_>, options: AddOptions, members: &[(&[u8], f64)]) -> Result<(), Error> {
    let key = c.args[1];
    if members.len() >= ADDED_AT_ONCE_MIN && add_at_once(c, options, members)? {
        return Ok(());
    }
    let (mut new, mut updated, mut last) = (0, 0, None);
    for (member, number) in members {
        let before = c.db.sorted_set(key)?.and_then(|set| set.score(member));
        // Only INCR can fail here, and it has one member: nothing has changed yet.
        last = options.score(before, *number)?;
        let Some(after) = last else { continue };
        if before == Some(after) && !c.is_available {
            continue;
        }
        if options.increment {
            c.db.sorted_set_add(key, member, after)?;
        } else {
            c.db.sorted_set_put(key, &[(member, after)])?;
        }
        match before {
            None => new += 1,
            Some(before) => updated += i64::from(before != after),
        }
    }
    if new + updated > 0 {
        c.db.notify(EventClass::SortedSet, if options.increment { "zincr" } else { "zadd" }, key);
    }
    match (options.increment, last) {
        (true, Some(score)) => c.reply.double(score),
        (true, None) => c.reply.null(),
        (false, _) => c.reply.integer(if options.ch { new + updated } else { new }),
    }
    Ok(())
}

/// Does the work of [`add`] in one write, which a database can do in bulk. Returns false, and does nothing,
/// if the outcome for a member would depend on its old score.
fn add_at_once(c: &mut Context<'_>, options: AddOptions, members: &[(&[u8], f64)]) -> Result<bool, Error> {
    let AddOptions { nx, xx, gt, lt, ch, increment } = options;
    if nx || xx || gt || lt || ch || increment || c.is_available {
        return Ok(false);
    }
    let (key, set) = (c.args[1], c.db.sorted_set(c.args[1])?);
    let before = |member| set.and_then(|set| set.score(member));
    // RESTORE can store a negative zero. A new score of zero equals that score, and must leave it unchanged.
    let keeps_sign = |&(member, score): &(_, f64)| {
        score == 0.0 && before(member).map(f64::to_bits) == Some((-0.0f64).to_bits())
    };
    if members.iter().any(keeps_sign) {
        return Ok(false);
    }
    let changes = members.iter().skip_while(|(member, score)| before(member) == Some(*score));
    let changes: Vec<_> = changes.map(|(member, score)| (*member, normalize_zero(*score))).collect();
    let mut new = 0;
    if !changes.is_empty() {
        new = c.db.sorted_set_put(key, &changes)?;
        c.db.notify(EventClass::SortedSet, "zadd", key);
    }
    c.reply.count(new as u64);
    Ok(true)
}

fn zrem(c: &mut Context<'_>) -> Result<(), Error> {
    let removed = c.db.sorted_set_remove(c.args[1], &c.args[2..])?;
    if removed > 0 {
        c.notify_removal(EventClass::SortedSet, "zrem", c.args[1]);
    }
    c.reply.count(removed as u64);
    Ok(())
}

fn zcard(c: &mut Context<'_>) -> Result<(), Error> {
    let length = c.db.sorted_set(c.args[1])?.map_or(0, SortedSet::len);
    c.reply.count(length as u64);
    Ok(())
}

fn reply_score(reply: &mut Writer<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

fn zscore(c: &mut Context<'_>) -> Result<(), Error> {
    let score = c.db.sorted_set(c.args[1])?.and_then(|set| set.score(c.args[2]));
    reply_score(&mut c.reply, score);
    Ok(())
}

fn zmscore(c: &mut Context<'_>) -> Result<(), Error> {
    let set = c.db.sorted_set(c.args[1])?;
    c.reply.array(c.args.len() - 2);
    for member in &c.args[2..] {
        reply_score(&mut c.reply, set.and_then(|set| set.score(member)));
    }
    Ok(())
}

fn rank(c: &mut Context<'_>, from_the_end: bool, command: &'static str) -> Result<(), Error> {
    let member = c.args[2];
    let with_score = match &c.args[3..] {
        [] => false,
        [arg] if is(arg, "withscore") => true,
        [_] => return Err(Error::Syntax),
        _ => return Err(Error::Arity(command)),
    };
    let set = c.db.sorted_set(c.args[1])?;
    let Some((set, rank)) = set.and_then(|set| set.rank(member).map(|rank| (set, rank))) else {
        if with_score {
            c.reply.null_array();
        } else {
            c.reply.null();
        }
        return Ok(());
    };
    let rank = if from_the_end { set.len() - 1 - rank } else { rank };
    if with_score {
        c.reply.array(2);
    }
    c.reply.count(rank as u64);
    if with_score {
        c.reply.double(set.score(member).unwrap_or_default());
    }
    Ok(())
}

fn zrandmember(c: &mut Context<'_>) -> Result<(), Error> {
    let request = SampleRequest::parse(&c.args[2..], "withscores")?;
    let Some(set) = c.db.sorted_set(c.args[1])? else {
        request.reply_empty(&mut c.reply);
        return Ok(());
    };
    let picks = Sample::new(&request, set.len(), c.seed, c.meter)?;
    let start = c.reply.position();
    request.reply_header(picks.len(), &mut c.reply);
    for rank in picks {
        let (member, score) = set.at(rank).unwrap_or_default();
        reply_member(&mut c.reply, member, request.with_values.then_some(score));
        check_length(c.reply.position() - start, c.meter)?;
    }
    Ok(())
}

fn zscan(c: &mut Context<'_>) -> Result<(), Error> {
    let cursor = ElementScan::cursor(c.args[2])?;
    let Some(set) = c.db.sorted_set(c.args[1])? else {
        reply_page(&mut c.reply, None, &[]);
        return Ok(());
    };
    let (scan, without_scores) = ElementScan::parse_with(&c.args[3..], "noscores")?;
    if without_scores && !c.has(Dialect::Redis8) {
        return Err(Error::Syntax);
    }
    let mut items = Vec::new();
    let next = set.scan(cursor, scan.count, &mut |member, score| {
        if scan.takes(member, b"", c.meter) {
            items.push(member.to_vec());
            if !without_scores {
                let mut text = Vec::new();
                push_double(&mut text, score);
                items.push(text);
            }
        }
    });
    reply_page(&mut c.reply, next, &items);
    Ok(())
}
