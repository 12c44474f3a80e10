//! Sorted-set ranges: by rank, by score and lexicographic.
//!
//! Every range is converted to a rank range with two O(log N) searches, so only the returned members are
//! traversed.

use crate::args::{integer, is};
use crate::charges::charge_stored;
use crate::copies::Copies;
use crate::error::Error;
use crate::execute::Context;
use crate::families::sorted_sets::{getter, reader, reply_member, reply_members, sorted_set};
use crate::spec::{self, Flags as F, KeyFlags as K, KeySpec, Spec};
use base::database::{Direction, EventClass, SortedSet};
use std::ops::Range;

const fn remover(id: u16, name: &'static str) -> Spec {
    sorted_set(id, name, 4).flags(&[F::WRITE]).keys_at(spec::KEY_REMOVED_FROM)
}

/// The first key is the destination and the second the source.
pub(crate) const STORED_FROM: &[KeySpec] =
    &[spec::at(1, 0, 1, &[K::OW, K::UPDATE]), spec::at(2, 0, 1, &[K::RO, K::ACCESS])];

const N: &str = "O(log(N)+M) for M members returned of N";
const REMOVAL: &str = "O(log(N)+M) for M members removed of N";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    getter(612, "zcount", 4)
        .docs("2.0.0", "O(log(N)) for N members", "Counts the members in a range of scores.")
        .handler(|c| count(c, By::Score)),
    getter(613, "zlexcount", 4)
        .docs("2.8.9", "O(log(N)) for N members", "Counts the members in a lexicographic range.")
        .handler(|c| count(c, By::Lex)),
    reader(618, "zrange", -4)
        .docs("1.2.0", N, "Returns a range of members, by rank, score or lexicographic order.")
        .handler(|c| range(c, None, Direction::Forward)),
    sorted_set(619, "zrangestore", -5)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(STORED_FROM)
        .docs(
            "6.2.0",
            "O(log(N)+M) for M members stored of N",
            "Stores the members of a range under another key.",
        )
        .handler(zrangestore),
    reader(620, "zrevrange", -4)
        .docs("1.2.0", N, "Returns the members of a range of ranks, the highest score first.")
        .handler(|c| range(c, Some(By::Rank), Direction::Backward)),
    reader(621, "zrangebyscore", -4)
        .docs("1.0.5", N, "Returns the members in a range of scores.")
        .handler(|c| range(c, Some(By::Score), Direction::Forward)),
    reader(622, "zrevrangebyscore", -4)
        .docs("2.2.0", N, "Returns the members in a range of scores, the highest first.")
        .handler(|c| range(c, Some(By::Score), Direction::Backward)),
    reader(623, "zrangebylex", -4)
        .docs("2.8.9", N, "Returns the members in a lexicographic range.")
        .handler(|c| range(c, Some(By::Lex), Direction::Forward)),
    reader(624, "zrevrangebylex", -4)
        .docs("2.8.9", N, "Returns the members in a lexicographic range, the last first.")
        .handler(|c| range(c, Some(By::Lex), Direction::Backward)),
    remover(625, "zremrangebyrank")
        .docs("2.0.0", REMOVAL, "Removes the members in a range of ranks.")
        .handler(|c| remove(c, By::Rank, "zremrangebyrank")),
    remover(626, "zremrangebyscore")
        .docs("1.2.0", REMOVAL, "Removes the members in a range of scores.")
        .handler(|c| remove(c, By::Score, "zremrangebyscore")),
    remover(627, "zremrangebylex")
        .docs("2.8.9", REMOVAL, "Removes the members in a lexicographic range.")
        .handler(|c| remove(c, By::Lex, "zremrangebylex")),
];

/// The kind of range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// The two bounds of a range.
enum Bounds<'a> {
    Rank(i64, i64),
    /// Each score with a flag that is true if the bound is exclusive.
    Score((f64, bool), (f64, bool)),
    Lex(LexBound<'a>, LexBound<'a>),
}

/// A bound of a lexicographic range.
#[derive(Clone, Copy)]
enum LexBound<'a> {
    /// `-`: before the first member.
    First,
    /// `+`: after the last member.
    Last,
    /// `[member`: the range includes the member.
    Including(&'a [u8]),
    /// `(member`: the range excludes the member.
    Excluding(&'a [u8]),
}

impl<'a> Bounds<'a> {
    fn parse(by: By, low: &'a [u8], high: &'a [u8]) -> Result<Self, Error> {
        Ok(match by {
            By::Rank => Bounds::Rank(integer(low)?, integer(high)?),
            By::Score => Bounds::Score(score_bound(low)?, score_bound(high)?),
            By::Lex => Bounds::Lex(LexBound::parse(low)?, LexBound::parse(high)?),
        })
    }

    /// The range as ascending ranks in `set`. With [`Direction::Backward`], rank bounds count from the last
    /// member.
    fn ranks(&self, set: &dyn SortedSet, direction: Direction) -> Range<usize> {
        let length = set.len();
        let (start, end) = match self {
            Bounds::Rank(start, stop) => {
                let end = length as i64;
                let from_end = |at: i64| if at < 0 { at.saturating_add(end) } else { at };
                let start = from_end(*start).clamp(0, end);
                let stop = from_end(*stop).saturating_add(1).clamp(0, end);
                match direction {
                    Direction::Forward => (start as usize, stop as usize),
                    Direction::Backward => ((end - stop) as usize, (end - start) as usize),
                }
            }
            Bounds::Score((low, above), (high, below)) => {
                (set.count_below(*low, *above), set.count_below(*high, !below))
            }
            Bounds::Lex(low, high) => (low.count_before(set, false), high.count_before(set, true)),
        };
        start..end.max(start)
    }
}

impl<'a> LexBound<'a> {
    fn parse(arg: &'a [u8]) -> Result<Self, Error> {
        match arg {
            b"-" => Ok(LexBound::First),
            b"+" => Ok(LexBound::Last),
            [b'[', member @ ..] => Ok(LexBound::Including(member)),
            [b'(', member @ ..] => Ok(LexBound::Excluding(member)),
            _ => Err(Error::Other("ERR min or max not valid string range item")),
        }
    }

    /// The rank at this bound: the range's first rank, or one past its last if `upper`.
    fn count_before(self, set: &dyn SortedSet, upper: bool) -> usize {
        match self {
            LexBound::First => 0,
            LexBound::Last => set.len(),
            LexBound::Including(member) => set.count_below_lex(member, upper),
            LexBound::Excluding(member) => set.count_below_lex(member, !upper),
        }
    }
}

/// Parses `score` or `(score`. Unlike in a member's score, a value too large for a double is accepted as
/// infinite.
fn score_bound(arg: &[u8]) -> Result<(f64, bool), Error> {
    let (exclusive, number) = match arg {
        [b'(', number @ ..] => (true, number),
        number => (false, number),
    };
    // Redis reads an empty string as zero.
    let number = if number.is_empty() { b"0" } else { number };
    let score = std::str::from_utf8(number).ok().and_then(|number| number.parse::<f64>().ok());
    let score = score.filter(|score| !score.is_nan());
    score.map(|score| (score, exclusive)).ok_or(Error::Other("ERR min or max is not a float"))
}

/// A parsed range request.
struct Request<'a> {
    bounds: Bounds<'a>,
    direction: Direction,
    with_scores: bool,
    /// LIMIT: the offset and the count. A negative count means all.
    limit: (i64, i64),
}

impl<'a> Request<'a> {
    /// Parses both bounds and the options. If the command's name fixes the kind of range (`by`), BYSCORE,
    /// BYLEX and REV are not accepted.
    fn parse(
        args: &[&'a [u8]],
        by: Option<By>,
        mut direction: Direction,
        storing: bool,
    ) -> Result<Self, Error> {
        let [low, high, options @ ..] = args else { return Err(Error::Syntax) };
        let fixed = by.is_some();
        let mut by = by;
        let mut with_scores = false;
        let mut limit = (0, -1);
        let mut rest = options;
        loop {
            rest = match rest {
                [] => break,
                [arg, tail @ ..] if !storing && is(arg, "withscores") => {
                    with_scores = true;
                    tail
                }
                [arg, offset, count, tail @ ..] if is(arg, "limit") => {
                    limit = (integer(offset)?, integer(count)?);
                    tail
                }
                [arg, tail @ ..] if !fixed && direction == Direction::Forward && is(arg, "rev") => {
                    direction = Direction::Backward;
                    tail
                }
                [arg, tail @ ..] if by.is_none() && is(arg, "bylex") => {
                    by = Some(By::Lex);
                    tail
                }
                [arg, tail @ ..] if by.is_none() && is(arg, "byscore") => {
                    by = Some(By::Score);
                    tail
                }
                _ => return Err(Error::Syntax),
            };
        }
        let by = by.unwrap_or(By::Rank);
        if by == By::Rank && limit.1 != -1 {
            return Err(Error::Other(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Lex && with_scores {
            return Err(Error::Other("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        // In reverse, the upper bound comes first. Rank bounds keep their order and count from the end.
        let swapped = direction == Direction::Backward && by != By::Rank;
        let (low, high) = if swapped { (high, low) } else { (low, high) };
        Ok(Self { bounds: Bounds::parse(by, low, high)?, direction, with_scores, limit })
    }

    /// The starting rank and the number of members to visit.
    fn plan(&self, set: &dyn SortedSet) -> (usize, usize) {
        let range = self.bounds.ranks(set, self.direction);
        let (offset, count) = if matches!(self.bounds, Bounds::Rank(..)) { (0, -1) } else { self.limit };
        // A negative offset skips everything, as in Redis.
        let skipped = usize::try_from(offset).unwrap_or(usize::MAX).min(range.len());
        let left = range.len() - skipped;
        let count = usize::try_from(count).map_or(left, |count| count.min(left));
        match self.direction {
            _ if count == 0 => (0, 0),
            Direction::Forward => (range.start + skipped, count),
            Direction::Backward => (range.end - 1 - skipped, count),
        }
    }
}

/// Visits `count` members starting at `rank`. That many must exist.
fn visit(
    set: &dyn SortedSet,
    (rank, count): (usize, usize),
    direction: Direction,
    member: &mut dyn FnMut(&[u8], f64),
) {
    if count == 0 {
        return;
    }
    let mut left = count;
    set.walk(rank, direction, &mut |name, score| {
        member(name, score);
        left -= 1;
        left > 0
    });
}

fn range(c: &mut Context<'_>, by: Option<By>, direction: Direction) -> Result<(), Error> {
    let request = Request::parse(&c.args[2..], by, direction, false)?;
    let Some(set) = c.db.sorted_set(c.args[1])? else {
        c.reply.array(0);
        return Ok(());
    };
    let plan = request.plan(set);
    reply_members(&mut c.reply, plan.1, request.with_scores);
    visit(set, plan, request.direction, &mut |member, score| {
        reply_member(&mut c.reply, member, request.with_scores.then_some(score));
    });
    Ok(())
}

fn zrangestore(c: &mut Context<'_>) -> Result<(), Error> {
    let request = Request::parse(&c.args[3..], None, Direction::Forward, true)?;
    let (mut members, mut scores) = (Copies::default(), Vec::new());
    if let Some(set) = c.db.sorted_set(c.args[2])? {
        visit(set, request.plan(set), request.direction, &mut |member, score| {
            scores.extend(members.push(member, c.meter).is_ok().then_some(score));
        });
    }
    c.meter.check()?;
    store(c, c.args[1], &members.iter().zip(scores).collect::<Vec<_>>(), "zrangestore")
}

/// Overwrites `key` with `members` and replies with their number. An empty result deletes the key.
pub(crate) fn store(
    c: &mut Context<'_>,
    key: &[u8],
    members: &[(&[u8], f64)],
    event: &'static str,
) -> Result<(), Error> {
    charge_stored(members.iter().map(|(member, _)| *member), c.meter)?;
    let before = c.overwritten_kind(key);
    let existed = c.db.remove(key);
    if !members.is_empty() {
        c.db.sorted_set_put(key, members)?;
        c.notify_overwrite(key, before);
        c.db.notify(EventClass::SortedSet, event, key);
    } else if existed {
        c.db.notify(EventClass::Generic, "del", key);
    }
    c.reply.count(members.len() as u64);
    Ok(())
}

fn count(c: &mut Context<'_>, by: By) -> Result<(), Error> {
    let bounds = Bounds::parse(by, c.args[2], c.args[3])?;
    let set = c.db.sorted_set(c.args[1])?;
    let count = set.map_or(0, |set| bounds.ranks(set, Direction::Forward).len());
    c.reply.count(count as u64);
    Ok(())
}

fn remove(c: &mut Context<'_>, by: By, event: &'static str) -> Result<(), Error> {
    let key = c.args[1];
    let bounds = Bounds::parse(by, c.args[2], c.args[3])?;
    let mut members = Copies::default();
    if let Some(set) = c.db.sorted_set(key)? {
        let range = bounds.ranks(set, Direction::Forward);
        visit(set, (range.start, range.len()), Direction::Forward, &mut |member, _| {
            _ = members.push(member, c.meter);
        });
    }
    c.meter.check()?;
    let removed: Vec<_> = members.iter().collect();
    if !removed.is_empty() {
        c.db.sorted_set_remove(key, &removed)?;
        c.notify_removal(EventClass::SortedSet, event, key);
    }
    c.reply.count(removed.len() as u64);
    Ok(())
}
