//! Unions, intersections and differences of sorted sets. Plain sets are valid inputs, with a score of 1 for
//! each member.

use crate::Dialect;
use crate::args::{float, integer, is};
use crate::copies::Copies;
use crate::error::Error;
use crate::execute::Context;
use crate::families::sorted_ranges::store;
use crate::families::sorted_sets::{normalize_zero, reply_member, reply_members, sorted_set};
use crate::spec::{self, Flags as F, KeyFlags as K, KeySpec, Spec};
use base::database::sets::Member;
use base::database::sorted_sets::{ScoreSeeker, VisitHashed};
use base::database::{Database, Kind, Set, SortedSet};
use base::meter::{Meter, Overdraft};
use base::sort::{float_prefix, sort_by_prefix};
use twox_hash::XxHash3_64;

/// The argument at `index` is the number of keys that follow.
const fn counted(index: usize) -> KeySpec {
    spec::counted(index, 1, &[K::RO, K::ACCESS])
}

const READ: &[KeySpec] = &[counted(1)];
const READ_AND_STORED: &[KeySpec] = &[spec::at(1, 0, 1, &[K::OW, K::UPDATE]), counted(2)];

const fn reader(id: u16, name: &'static str) -> Spec {
    sorted_set(id, name, -3).flags(&[F::READONLY, F::MOVABLEKEYS]).keys_at(READ)
}

const fn stored(id: u16, name: &'static str) -> Spec {
    sorted_set(id, name, -4).flags(&[F::WRITE, F::DENYOOM, F::MOVABLEKEYS]).keys_at(READ_AND_STORED)
}

const UNION: &str = "O(N*log(M)) for N members altogether and M different ones";
const INTERSECTION: &str = "O(K*N*log(N)) for K sets and N members in the smallest";
const DIFFERENCE: &str = "O(K*N*log(N)) for K sets and N members in the first";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    reader(636, "zunion")
        .docs("6.2.0", UNION, "Returns the union of sorted sets.")
        .handler(|c| reply(c, Operation::Union, "zunion")),
    reader(637, "zinter")
        .docs("6.2.0", INTERSECTION, "Returns the intersection of sorted sets.")
        .handler(|c| reply(c, Operation::Intersection, "zinter")),
    reader(638, "zdiff")
        .docs("6.2.0", DIFFERENCE, "Returns the members of the first set that no other has.")
        .handler(|c| reply(c, Operation::Difference, "zdiff")),
    stored(639, "zunionstore")
        .docs("2.0.0", UNION, "Stores the union of sorted sets.")
        .handler(|c| put(c, Operation::Union, "zunionstore")),
    stored(640, "zinterstore")
        .docs("2.0.0", INTERSECTION, "Stores the intersection of sorted sets.")
        .handler(|c| put(c, Operation::Intersection, "zinterstore")),
    stored(641, "zdiffstore")
        .docs("6.2.0", DIFFERENCE, "Stores the members of the first set that no other has.")
        .handler(|c| put(c, Operation::Difference, "zdiffstore")),
    reader(642, "zintercard")
        .docs("7.0.0", INTERSECTION, "Counts the members in the intersection of sorted sets.")
        .handler(zintercard),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// AGGREGATE: how a member's scores from several sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the sets' weights, whatever the scores are.
    Count,
}

impl Aggregate {
    /// A member's weighted score in one set.
    fn term(self, weight: f64, score: f64) -> f64 {
        if self == Aggregate::Count { weight } else { weight * score }
    }

    fn of(self, a: f64, b: f64) -> f64 {
        match self {
            // Opposite infinities sum to zero, as in Redis.
            Aggregate::Sum | Aggregate::Count => normalize_score(a + b),
            Aggregate::Min => {
                if b < a {
                    b
                } else {
                    a
                }
            }
            Aggregate::Max => {
                if b > a {
                    b
                } else {
                    a
                }
            }
        }
    }
}

/// Maps NaN and negative zero to zero.
fn normalize_score(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { normalize_zero(score) }
}

/// Members of the inputs, with scores.
type Scored<'a> = Vec<(Member<'a>, f64)>;

/// An input: a set, a sorted set, or a missing key.
#[derive(Clone, Copy)]
enum Members<'a> {
    None,
    Plain(&'a dyn Set),
    Sorted(&'a dyn SortedSet),
}

impl<'a> Members<'a> {
    fn of(db: &'a dyn Database, key: &[u8]) -> Result<Self, Error> {
        Ok(match db.kind(key) {
            Some(Kind::Set) => db.set(key)?.map_or(Members::None, Members::Plain),
            _ => db.sorted_set(key)?.map_or(Members::None, Members::Sorted),
        })
    }

    fn len(self) -> usize {
        match self {
            Members::None => 0,
            Members::Plain(set) => set.len(),
            Members::Sorted(set) => set.len(),
        }
    }

    /// Looks up the members of another input, in the order of that input's `walk`.
    fn seeker(self) -> ScoreSeeker<'a> {
        match self {
            Members::None => Box::new(|_, _| None),
            Members::Plain(set) => {
                // A set's seeker needs the order of hashes, which a walk without hashes may lack.
                let mut seek = set.seeker();
                Box::new(move |hash, member| {
                    (if hash.is_some() { seek(hash, member) } else { set.contains(member) }).then_some(1.0)
                })
            }
            Members::Sorted(set) => set.seeker(),
        }
    }

    /// Visits the members. If `visit` gets their hashes, the members are in the order of these hashes.
    fn walk(self, visit: &mut VisitHashed<'_, Member<'a>>) {
        match self {
            Members::None => {}
            Members::Plain(set) => set.walk_hashed(&mut |hash, member| visit(hash, member, 1.0)),
            Members::Sorted(set) => {
                set.walk_hashed(&mut |hash, member, score| visit(hash, Member::Stored(member), score));
            }
        }
    }

    /// Whether `walk` gives the hash of every member.
    fn has_hashes(self) -> bool {
        let mut has_hashes = true;
        self.walk(&mut |hash, _, _| {
            has_hashes = hash.is_some();
            false
        });
        has_hashes
    }

    /// The members for which `new_score` returns a score, with that score.
    fn filter_map(self, mut new_score: impl FnMut(Option<u64>, &[u8], f64) -> Option<f64>) -> Scored<'a> {
        let mut kept = Vec::with_capacity(self.len());
        self.walk(&mut |hash, member, score| {
            kept.extend(new_score(hash, &member, score).map(|score| (member, score)));
            true
        });
        kept
    }
}

/// An input with its weight.
#[derive(Clone, Copy)]
struct Source<'a> {
    members: Members<'a>,
    weight: f64,
}

/// The options after the keys.
struct Options {
    weights: Option<Vec<f64>>,
    aggregate: Aggregate,
    with_scores: bool,
}

/// A slice of a request's arguments.
type Args<'a, 'b> = &'b [&'a [u8]];

/// Splits `args`, which start with numkeys, into the keys and the remaining arguments.
fn keys<'a, 'b>(args: &'b [&'a [u8]], command: &'static str) -> Result<(Args<'a, 'b>, Args<'a, 'b>), Error> {
    let number = integer(args[0])?;
    if number < 1 {
        let text = format!("ERR at least 1 input key is needed for '{command}' command");
        return Err(Error::Quoting(text.into()));
    }
    let number = usize::try_from(number).map_err(|_| Error::Syntax)?;
    args[1..].split_at_checked(number).ok_or(Error::Syntax)
}

fn sets<'a>(db: &'a dyn Database, keys: &[&[u8]]) -> Result<Vec<Members<'a>>, Error> {
    keys.iter().map(|key| Members::of(db, key)).collect()
}

fn options(args: &[&[u8]], operation: Operation, sets: usize, storing: bool) -> Result<Options, Error> {
    let mut options = Options { weights: None, aggregate: Aggregate::Sum, with_scores: false };
    let weighs = operation != Operation::Difference;
    let mut rest = args;
    loop {
        rest = match rest {
            [] => return Ok(options),
            [arg, tail @ ..] if weighs && is(arg, "weights") && tail.len() >= sets => {
                let (weights, tail) = tail.split_at(sets);
                let weights: Option<Vec<_>> = weights.iter().map(|weight| float(weight)).collect();
                options.weights = Some(weights.ok_or(Error::Other("ERR weight value is not a float"))?);
                tail
            }
            [arg, how, tail @ ..] if weighs && is(arg, "aggregate") => {
                options.aggregate = if is(how, "sum") {
                    Aggregate::Sum
                } else if is(how, "min") {
                    Aggregate::Min
                } else if is(how, "max") {
                    Aggregate::Max
                } else if is(how, "count") {
                    Aggregate::Count
                } else {
                    return Err(Error::Syntax);
                };
                tail
            }
            [arg, tail @ ..] if !storing && is(arg, "withscores") => {
                options.with_scores = true;
                tail
            }
            _ => return Err(Error::Syntax),
        };
    }
}

/// Parses `args`, starting at numkeys, and computes the result in sorted-set order. Also returns whether
/// WITHSCORES was given.
fn result<'a>(
    (db, dialect, meter): (&'a dyn Database, Dialect, Meter<'_>),
    args: &[&[u8]],
    operation: Operation,
    storing: bool,
    command: &'static str,
) -> Result<(Scored<'a>, bool), Error> {
    let (keys, rest) = keys(args, command)?;
    let sets = sets(db, keys)?;
    let options = options(rest, operation, sets.len(), storing)?;
    if options.aggregate == Aggregate::Count && dialect < Dialect::Redis8 {
        return Err(Error::Syntax);
    }
    let weight = |index| options.weights.as_ref().map_or(1.0, |weights| weights[index]);
    let mut sources: Vec<_> = sets
        .iter()
        .enumerate()
        .map(|(index, members)| Source { members: *members, weight: weight(index) })
        .collect();
    if operation != Operation::Difference {
        // Smallest set first, as in Redis: floating-point sums depend on the order.
        sources.sort_by_key(|source| source.members.len());
    }
    if operation != Operation::Union {
        meter.charge_elements(sources.first().map_or(0, |first| first.members.len()))?;
    }
    let mut members = match operation {
        Operation::Union => union(&sources, options.aggregate, meter)?,
        Operation::Intersection => intersection(&sources, options.aggregate),
        Operation::Difference => difference(&sources),
    };
    sort_by_prefix(&mut members, |(_, score)| float_prefix(*score), |(a, _), (b, _)| a[..].cmp(b));
    Ok((members, options.with_scores))
}

fn union<'a>(
    sources: &[Source<'a>],
    aggregate: Aggregate,
    meter: Meter<'_>,
) -> Result<Scored<'a>, Overdraft> {
    // Sorting brings a member's scores together. Comparing hashes first avoids most comparisons of bytes.
    // If all inputs store their hashes, each input is in order already, and the sort only merges them.
    let has_hashes = sources.iter().all(|source| source.members.has_hashes());
    let mut all: Vec<((u64, Member<'a>), f64)> = Vec::new();
    let mut compact_at = 0;
    for (index, source) in sources.iter().enumerate() {
        meter.within(|| meter.charge_elements(all.len() + source.members.len()))?;
        all.reserve(source.members.len());
        source.members.walk(&mut |hash, member, score| {
            let hash = hash.filter(|_| has_hashes).unwrap_or_else(|| XxHash3_64::oneshot(&member));
            all.push(((hash, member), normalize_score(aggregate.term(source.weight, score))));
            true
        });
        // Merge duplicates along the way, so that a key that is given many times doesn't multiply the memory.
        if all.len() > compact_at || index + 1 == sources.len() {
            // The sort is stable, so that scores are aggregated in the order of their sources.
            sort_by_prefix(&mut all, |((hash, _), _)| *hash, |((_, a), _), ((_, b), _)| a[..].cmp(b));
            all.dedup_by(|(later, score), (member, sum)| {
                let is_same = later.0 == member.0 && later.1[..] == member.1[..];
                if is_same {
                    *sum = aggregate.of(*sum, *score);
                }
                is_same
            });
            compact_at = 2 * all.len();
        }
    }
    meter.charge_elements(all.len())?;
    Ok(all.into_iter().map(|((_, member), score)| (member, score)).collect())
}

fn intersection<'a>(sources: &[Source<'a>], aggregate: Aggregate) -> Scored<'a> {
    let [smallest, others @ ..] = sources else { return Vec::new() };
    let mut others = Vec::from_iter(others.iter().map(|other| (other.weight, other.members.seeker())));
    smallest.members.filter_map(|hash, member, score| {
        let first = normalize_score(aggregate.term(smallest.weight, score));
        others.iter_mut().try_fold(first, |sum, (weight, score_of)| {
            Some(normalize_zero(aggregate.of(sum, aggregate.term(*weight, score_of(hash, member)?))))
        })
    })
}

fn difference<'a>(sources: &[Source<'a>]) -> Scored<'a> {
    let [first, others @ ..] = sources else { return Vec::new() };
    let mut others = Vec::from_iter(others.iter().map(|other| other.members.seeker()));
    first.members.filter_map(|hash, member, score| {
        others.iter_mut().all(|score_of| score_of(hash, member).is_none()).then_some(score)
    })
}

fn reply(c: &mut Context<'_>, operation: Operation, command: &'static str) -> Result<(), Error> {
    let (members, with_scores) = result((c.db, c.dialect, c.meter), &c.args[1..], operation, false, command)?;
    reply_members(&mut c.reply, members.len(), with_scores);
    for (member, score) in &members {
        reply_member(&mut c.reply, member, with_scores.then_some(*score));
    }
    Ok(())
}

fn put(c: &mut Context<'_>, operation: Operation, command: &'static str) -> Result<(), Error> {
    let (members, _) = result((c.db, c.dialect, c.meter), &c.args[2..], operation, true, command)?;
    let copies = Copies::of(members.iter().map(|(member, _)| *member), c.meter)?;
    let members: Vec<_> = copies.iter().zip(members.iter().map(|(_, score)| *score)).collect();
    store(c, c.args[1], &members, command)
}

fn zintercard(c: &mut Context<'_>) -> Result<(), Error> {
    let (keys, mut rest) = keys(&c.args[1..], "zintercard")?;
    let mut sets = sets(c.db, keys)?;
    let mut limit = usize::MAX;
    loop {
        rest = match rest {
            [] => break,
            [arg, number, tail @ ..] if is(arg, "limit") => {
                let number = integer(number).ok().and_then(|number| usize::try_from(number).ok());
                limit = match number.ok_or(Error::Other("ERR LIMIT can't be negative"))? {
                    0 => usize::MAX,
                    limit => limit,
                };
                tail
            }
            _ => return Err(Error::Syntax),
        };
    }
    sets.sort_by_key(|set| set.len());
    let mut count = 0;
    if let [smallest, others @ ..] = &sets[..] {
        let mut others = Vec::from_iter(others.iter().map(|other| other.seeker()));
        smallest.walk(&mut |hash, member, _| {
            count += usize::from(others.iter_mut().all(|score_of| score_of(hash, &member).is_some()));
            count < limit
        });
    }
    c.reply.count(count as u64);
    Ok(())
}
