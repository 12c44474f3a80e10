//! SORT and SORT_RO, on a list, set or sorted set.
//!
//! BY and GET name external keys by patterns, in which `*` stands for an element. These keys aren't known
//! before the command runs, and the handler reads only the database in its context. So the gateway sends the
//! command to a single shard only if that shard has all keys that the patterns can name.

use crate::families::strings::write_string;
use base::database::sets::Member;
use base::meter::Meter;

use crate::args::{float, integer, is};
use crate::charges::{charge_stored, contiguous};
use crate::copies::Copies;
use crate::error::Error;
use crate::execute::{Context, check_length};
use crate::spec::{self, Begin, Categories, Flags as F, Group, KeyFlags as K, KeySpec, Keys, Scope, Spec};
use base::database::StringRef;
use base::database::{Database, EventClass, Kind, List, Set, SortedSet};

use std::cmp::Ordering;

const fn sort(id: u16, name: &'static str, keys: &'static [KeySpec]) -> Spec {
    Spec::new(id, name, -2, Group::Generic, Scope::Keys)
        .keys_at(keys)
        .category(Categories::SET)
        .category(Categories::SORTED_SET)
        .category(Categories::LIST)
        .category(Categories::DANGEROUS)
}

const SORTED: KeySpec = spec::at(1, 0, 1, &[K::RO, K::ACCESS]);
const READ_BY_PATTERN: KeySpec = KeySpec { begin: Begin::Unknown, ..SORTED };
const STORED: KeySpec = KeySpec { begin: Begin::Unknown, ..spec::at(1, 0, 1, &[K::OW, K::UPDATE]) };

const COMPLEXITY: &str = "O(N+M*log(M)) for N elements of which M are sorted";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    sort(568, "sort", &[SORTED, READ_BY_PATTERN, STORED])
        .flags(&[F::WRITE, F::DENYOOM, F::MOVABLEKEYS])
        .docs("1.0.0", COMPLEXITY, "Sorts a list, a set or a sorted set, and may store the result.")
        .handler(|c| run(c, true)),
    sort(569, "sort_ro", &[SORTED, READ_BY_PATTERN])
        .flags(&[F::READONLY, F::MOVABLEKEYS])
        .docs("7.0.0", COMPLEXITY, "Sorts a list, a set or a sorted set.")
        .handler(|c| run(c, false)),
];

/// The options of SORT.
struct Options<'a> {
    /// BY: the pattern of the sort keys.
    by: Option<&'a [u8]>,
    /// GET: the patterns of the values to return instead of the elements.
    get: Vec<&'a [u8]>,
    /// LIMIT: the number of results to skip.
    offset: usize,
    /// LIMIT: the number of results to return.
    count: usize,
    descending: bool,
    /// ALPHA: compare bytes instead of numbers.
    alpha: bool,
    /// STORE: the argument index of the destination key.
    store: Option<usize>,
}

impl<'a> Options<'a> {
    fn parse(args: &[&'a [u8]], may_store: bool) -> Result<Self, Error> {
        let mut options = Self {
            by: None,
            get: Vec::new(),
            offset: 0,
            count: usize::MAX,
            descending: false,
            alpha: false,
            store: None,
        };
        let mut at = 2;
        while let Some(option) = args.get(at) {
            at += 1;
            let values = args.len() - at;
            if is(option, "asc") {
                options.descending = false;
            } else if is(option, "desc") {
                options.descending = true;
            } else if is(option, "alpha") {
                options.alpha = true;
            } else if is(option, "limit") && values >= 2 {
                options.offset = usize::try_from(integer(args[at])?).unwrap_or(0);
                options.count = usize::try_from(integer(args[at + 1])?).unwrap_or(usize::MAX);
                at += 2;
            } else if is(option, "store") && values >= 1 && may_store {
                options.store = Some(at);
                at += 1;
            } else if is(option, "by") && values >= 1 {
                options.by = Some(args[at]);
                at += 1;
            } else if is(option, "get") && values >= 1 {
                options.get.push(args[at]);
                at += 1;
            } else {
                return Err(Error::Syntax);
            }
        }
        Ok(options)
    }

    /// False if sorting is disabled by a BY pattern without `*`.
    fn sorts(&self) -> bool {
        self.by.is_none_or(|pattern| pattern.contains(&b'*'))
    }
}

/// The argument index of the STORE key, if any.
pub(crate) fn store_key_index(args: &[&[u8]]) -> Option<usize> {
    Options::parse(args, true).ok()?.store
}

/// The BY and GET patterns that read external keys.
pub(crate) fn patterns<'a>(args: &[&'a [u8]]) -> Keys<'a> {
    let Ok(options) = Options::parse(args, true) else { return Keys::new() };
    options.by.into_iter().chain(options.get).filter(|pattern| pattern.contains(&b'*')).collect()
}

/// The option, BY or GET, by which the request reads external keys. `None` if there is none or the request is
/// malformed.
pub(crate) fn external_key_option(args: &[&[u8]]) -> Option<&'static str> {
    let options = Options::parse(args, true).ok()?;
    if options.by.is_some_and(|pattern| pattern.contains(&b'*')) {
        return Some("BY");
    }
    // As in Redis, this includes `#` and patterns without `*`.
    (!options.get.is_empty()).then_some("GET")
}

/// Resolves `pattern` for `element`: the element itself for `#`, otherwise the string at the substituted key,
/// or the hash field after `->`. A pattern without `*` yields `None`.
fn look_up<'a>(db: &'a dyn Database, pattern: &[u8], element: &'a [u8]) -> Option<StringRef<'a>> {
    if pattern == b"#" {
        return Some(element.into());
    }
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let (prefix, suffix) = (&pattern[..star], &pattern[star + 1..]);
    let arrow = suffix.windows(2).position(|pair| pair == b"->").filter(|at| at + 2 < suffix.len());
    let (suffix, field) = match arrow {
        Some(at) => (&suffix[..at], Some(&suffix[at + 2..])),
        None => (suffix, None),
    };
    let key = [prefix, element, suffix].concat();
    // A key of another type counts as missing.
    match field {
        Some(field) => db.hash(&key).ok()??.get(field, db.now()).map(StringRef::from),
        None => db.string(&key).ok()?,
    }
}

/// Parses a number like C's `strtod`: empty text is zero, and leading white space is allowed.
fn number(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    let first = text.iter().position(|byte| !byte.is_ascii_whitespace() && *byte != 0x0b)?;
    float(&text[first..])
}

const NOT_NUMBERS: Error = Error::Other("ERR One or more scores can't be converted into double");

/// The collection to sort.
#[derive(Clone, Copy)]
enum Source<'a> {
    Missing,
    List(&'a dyn List),
    Set(&'a dyn Set),
    SortedSet(&'a dyn SortedSet),
}

impl<'a> Source<'a> {
    fn new(db: &'a dyn Database, key: &[u8]) -> Result<Self, Error> {
        Ok(match db.kind(key) {
            Some(Kind::List) => db.list(key)?.map_or(Source::Missing, Source::List),
            Some(Kind::Set) => db.set(key)?.map_or(Source::Missing, Source::Set),
            Some(Kind::SortedSet) => db.sorted_set(key)?.map_or(Source::Missing, Source::SortedSet),
            Some(_) => return Err(Error::WrongType),
            None => Source::Missing,
        })
    }

    fn len(self) -> usize {
        match self {
            Source::Missing => 0,
            Source::List(list) => list.len(),
            Source::Set(set) => set.len(),
            Source::SortedSet(set) => set.len(),
        }
    }

    /// All elements. The members of a set are stored in `held`.
    fn elements<'b>(self, held: &'b mut Vec<Member<'a>>) -> Vec<&'b [u8]> {
        match self {
            Source::Missing => Vec::new(),
            Source::List(list) => list.elements(),
            Source::Set(set) => hold(held, set.members()),
            Source::SortedSet(set) => set.members().into_iter().map(|(member, _)| member).collect(),
        }
    }

    fn get(self, index: usize) -> Option<Member<'a>> {
        match self {
            Source::Missing => None,
            Source::List(list) => list.get(index).map(Member::Stored),
            Source::Set(set) => set.get(index),
            Source::SortedSet(set) => set.at(index).map(|(member, _)| Member::Stored(member)),
        }
    }
}

/// Stores `members` in `held`, and borrows their bytes from there.
fn hold<'a, 'b>(held: &'b mut Vec<Member<'a>>, members: Vec<Member<'a>>) -> Vec<&'b [u8]> {
    *held = members;
    held.iter().map(|member| &member[..]).collect()
}

/// Sorts bytewise, by the elements or by their BY values. Missing values sort first.
fn sort_by_bytes(
    db: &dyn Database,
    elements: &mut [&[u8]],
    by: Option<&[u8]>,
    descending: bool,
    meter: Meter<'_>,
) -> Result<(), Error> {
    match by {
        None => elements.sort_unstable_by(|a, b| directed(a.cmp(b), descending)),
        Some(by) => {
            let key_of = |element| look_up(db, by, element).map(|key| contiguous(key, meter)).transpose();
            let keyed = elements.iter().map(|element| key_of(element).map(|key| (key, *element)));
            let mut keyed = keyed.collect::<Result<Vec<_>, _>>()?;
            keyed.sort_by(|(a, _), (b, _)| directed(a.cmp(b), descending));
            keyed.iter().zip(elements).for_each(|((_, element), slot)| *slot = element);
        }
    }
    Ok(())
}

/// Sorts numerically, by the elements or by their BY values. Missing values count as zero, and ties are
/// ordered by the elements' bytes.
fn sort_by_number(
    db: &dyn Database,
    elements: &mut [&[u8]],
    by: Option<&[u8]>,
    descending: bool,
    meter: Meter<'_>,
) -> Result<(), Error> {
    let score = |element: &[u8]| match by {
        None => number(element),
        Some(by) => look_up(db, by, element).map_or(Some(0.0), |text| {
            meter.within(|| contiguous(text, meter).map(|text| number(&text))).ok()?
        }),
    };
    let scored: Option<Vec<_>> = elements.iter().map(|element| Some((score(element)?, *element))).collect();
    meter.check()?;
    let mut scored = scored.ok_or(NOT_NUMBERS)?;
    scored.sort_by(|(a, left), (b, right)| {
        let order = a.partial_cmp(b).unwrap_or(Ordering::Equal);
        directed(order.then_with(|| left.cmp(right)), descending)
    });
    scored.iter().zip(elements).for_each(|((_, element), slot)| *slot = element);
    Ok(())
}

fn directed(order: Ordering, descending: bool) -> Ordering {
    if descending { order.reverse() } else { order }
}

/// The sorted elements within LIMIT, which may borrow from `held`.
fn results<'a, 'b>(
    db: &'a dyn Database,
    key: &[u8],
    options: &Options<'_>,
    in_script: bool,
    meter: Meter<'_>,
    held: &'b mut Vec<Member<'a>>,
) -> Result<Vec<&'b [u8]>, Error> {
    let source = Source::new(db, key)?;
    let length = source.len();
    let first = options.offset.min(length);
    let window = first..first.saturating_add(options.count).min(length);
    // A set's internal order is arbitrary, so sort it anyway if the result is stored or goes to a script.
    let wants_order = options.store.is_some() || in_script;
    let is_unordered = matches!(source, Source::Set(_)) && wants_order && !options.sorts();
    if !options.sorts() && !is_unordered {
        let backward = options.descending && matches!(source, Source::SortedSet(_) | Source::List(_));
        let index = |at: usize| if backward { length - 1 - at } else { at };
        meter.charge_elements(window.len())?;
        return Ok(hold(held, window.filter_map(|at| source.get(index(at))).collect()));
    }
    meter.charge_elements(length)?;
    let mut elements = source.elements(held);
    if is_unordered {
        sort_by_bytes(db, &mut elements, None, options.descending, meter)?;
    } else if options.alpha {
        sort_by_bytes(db, &mut elements, options.by, options.descending, meter)?;
    } else {
        sort_by_number(db, &mut elements, options.by, options.descending, meter)?;
    }
    elements.truncate(window.end);
    Ok(elements.split_off(window.start))
}

fn run(c: &mut Context<'_>, may_store: bool) -> Result<(), Error> {
    let options = Options::parse(c.args, may_store)?;
    let db: &dyn Database = c.db;
    let mut held = Vec::new();
    let elements = results(db, c.args[1], &options, c.in_script, c.meter, &mut held)?;
    let get = if options.get.is_empty() { &[&b"#"[..]] } else { &options.get[..] };
    let found = elements.iter().flat_map(|element| get.iter().map(|pattern| look_up(db, pattern, element)));
    match options.store {
        None => {
            let start = c.reply.position();
            // Without STORE, SORT changes nothing, so its reply is charged like the reply of a read.
            let outer = c.reply.meter();
            c.reply.set_meter(c.meter);
            c.reply.array(elements.len() * get.len());
            let written = found.into_iter().try_for_each(|value| {
                write_string(&mut c.reply, value);
                check_length(c.reply.position() - start, c.meter)
            });
            c.reply.set_meter(outer);
            // The writer may also have refused the header of an empty array.
            written.and_then(|()| Ok(c.meter.check()?))
        }
        Some(target) => {
            let mut bytes = 0;
            let mut values = Copies::default();
            for value in found {
                let value = value.unwrap_or_default();
                bytes += value.len();
                check_length(bytes, c.meter)?;
                values.push(&c.meter.within(|| contiguous(value, c.meter))?, c.meter)?;
            }
            store(c, c.args[target], &values)
        }
    }
}

/// Overwrites `target` with a list of `values`, or deletes it if there are none.
fn store(c: &mut Context<'_>, target: &[u8], values: &Copies) -> Result<(), Error> {
    charge_stored(values.iter(), c.meter)?;
    let values: Vec<&[u8]> = values.iter().collect();
    let before = c.overwritten_kind(target);
    let replaced = c.db.remove(target);
    if !values.is_empty() {
        c.db.list_insert(target, 0, &values)?;
        c.notify_overwrite(target, before);
        c.db.notify(EventClass::List, "sortstore", target);
    } else if replaced {
        c.db.notify(EventClass::Generic, "del", target);
    }
    c.reply.count(values.len() as u64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_parse_like_strtod() {
        for (text, expected) in [
            ("", Some(0.0)),
            (" 5", Some(5.0)),
            ("\t-2.5e1", Some(-25.0)),
            ("+.5", Some(0.5)),
            ("inf", Some(f64::INFINITY)),
            ("-Infinity", Some(f64::NEG_INFINITY)),
            ("0e999", Some(0.0)),
            ("nan", None),
            ("5 ", None),
            (" ", None),
            ("x", None),
            ("1e400", None),
            ("1e-400", None),
            ("5x", None),
        ] {
            assert_eq!(number(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(number(b"\xff"), None);
    }
}
