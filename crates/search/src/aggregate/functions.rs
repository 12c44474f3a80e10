//! The functions of expressions. A missing argument gives a missing result, except in `exists`, `case` and
//! `format`.

use crate::args::is;
use crate::budget::Budget;
use crate::edition::Edition;
use crate::error::{Result, rejected, shown, unsupported};
use crate::geo::Point;
use crate::text::{Rules, lower};
use crate::value::Value;
use bytes::Bytes;
use chrono::{DateTime, Datelike, NaiveDate};
use std::ops::RangeInclusive;

const DAY_S: f64 = 86_400.0;
/// The 400 years after which the Gregorian calendar repeats.
const CYCLE_S: f64 = 146_097.0 * DAY_S;

/// A function whose number of arguments has been checked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Function {
    /// Folds a text into the form in which the index compares it.
    Fold(Rules),
    Numeric(fn(f64) -> f64),
    /// Like the `Other` function of this name, but gives nil unless its argument is text.
    OfText(&'static str),
    Other(&'static str),
}

type Numeric = (&'static str, fn(f64) -> f64);

/// The functions of one number. The date functions take seconds since 1970, and count from 0 where Redis
/// does.
const NUMERIC: [Numeric; 17] = [
    ("abs", f64::abs),
    ("ceil", f64::ceil),
    ("floor", f64::floor),
    ("sqrt", f64::sqrt),
    ("exp", libm::exp),
    ("log", libm::log),
    ("log2", libm::log2),
    ("to_number", |number| number),
    ("minute", |time| (time / 60.0).floor() * 60.0),
    ("hour", |time| (time / 3600.0).floor() * 3600.0),
    ("day", |time| (time / DAY_S).floor() * DAY_S),
    ("month", |time| ((time / DAY_S).floor() - date_part(time, NaiveDate::day0)) * DAY_S),
    ("year", |time| date_part(time, |date| date.year_ce().1) + 400.0 * (time / CYCLE_S).floor()),
    ("monthofyear", |time| date_part(time, NaiveDate::month0)),
    ("dayofyear", |time| date_part(time, NaiveDate::ordinal0)),
    ("dayofmonth", |time| date_part(time, NaiveDate::day)),
    ("dayofweek", |time| ((time / DAY_S).floor() + 4.0).rem_euclid(7.0)),
];

const OTHERS: [(&str, RangeInclusive<usize>); 12] = [
    ("exists", 1..=1),
    ("case", 3..=3),
    ("format", 1..=usize::MAX),
    ("upper", 1..=1),
    ("lower", 1..=1),
    ("strlen", 1..=1),
    ("to_str", 1..=1),
    ("startswith", 2..=2),
    ("contains", 2..=2),
    ("substr", 3..=3),
    ("split", 1..=3),
    ("geodistance", 2..=4),
];

impl Function {
    pub(super) fn named(name: &[u8], args: usize, edition: Edition) -> Result<Self> {
        let numeric = NUMERIC.into_iter().map(|(name, function)| (name, 1..=1, Function::Numeric(function)));
        let other = |name| match name {
            "upper" | "lower" if edition >= Edition::V27 => Function::OfText(name),
            _ => Function::Other(name),
        };
        let mut all = numeric.chain(OTHERS.into_iter().map(|(name, arity)| (name, arity, other(name))));
        match all.find(|(known, ..)| is(name, known)) {
            Some((_, arity, function)) if arity.contains(&args) => Ok(function),
            Some((name, ..)) => {
                Err(rejected(format_args!("Function '{name}' doesn't take {args} arguments")))
            }
            None => Err(unsupported(format_args!("the function '{}'", shown(name)))),
        }
    }

    /// Whether the function is `case`, which evaluates only the argument that it chooses.
    pub(super) fn is_choice(self) -> bool {
        matches!(self, Function::Other("case"))
    }

    pub(super) fn call(self, args: &[Value], budget: &mut Budget<'_>) -> Result<Value> {
        let bytes = args.iter().map(Value::bytes).sum();
        budget.check_bytes(bytes)?;
        budget.spend(bytes / 8)?;
        let text =
            |at: usize| args[at].to_text().ok_or_else(|| rejected("a function of text can't take a list"));
        let count = |count: usize| Value::Number(count as f64);
        Ok(match self {
            Function::Other("exists") => Value::of_bool(!args[0].is_absent()),
            Function::Other("format") => Value::Text(format(&text(0)?, &args[1..])?.into()),
            _ if args.iter().any(Value::is_absent) => Value::Missing,
            Function::Numeric(function) => Value::Number(function(number(&args[0])?)),
            Function::OfText(name) if matches!(args[0], Value::Text(_)) => {
                Function::Other(name).call(args, budget)?
            }
            Function::OfText(_) => Value::Null,
            Function::Other("upper") => Value::Text(String::from_utf8_lossy(&text(0)?).to_uppercase().into()),
            Function::Fold(rules) => Value::text(&rules.fold(&text(0)?)),
            Function::Other("lower") => Value::text(&lower(&text(0)?)),
            Function::Other("strlen") => count(text(0)?.len()),
            Function::Other("to_str") => Value::Text(text(0)?),
            Function::Other("startswith") => Value::of_bool(text(0)?.starts_with(&text(1)?)),
            Function::Other("contains") => {
                let (whole, part) = (text(0)?, text(1)?);
                budget.spend(whole.len() * (1 + part.len() / 64) / 2)?;
                count(if part.is_empty() {
                    whole.len() + 1
                } else {
                    whole.windows(part.len()).filter(|it| **it == *part).count()
                })
            }
            Function::Other("substr") => {
                Value::Text(substring(&text(0)?, number(&args[1])?, number(&args[2])?))
            }
            Function::Other("split") => {
                let or = |at: usize, default| {
                    if at < args.len() { text(at) } else { Ok(Bytes::from_static(default)) }
                };
                let (whole, separators, stripped) = (text(0)?, or(1, b",")?, or(2, b" ")?);
                budget.spend(whole.len() * (1 + (separators.len() + stripped.len()) / 64))?;
                budget.check_bytes(whole.len() / 2 * size_of::<Value>())?;
                Value::List(
                    whole
                        .split(|byte| separators.contains(byte))
                        .filter_map(|part| strip(part, &stripped))
                        .collect(),
                )
            }
            Function::Other(_) => distance(args)
                .map_or(Value::Missing, |meters| Value::Number((meters * 100.0).round() / 100.0)),
        })
    }
}

pub(super) fn number(value: &Value) -> Result<f64> {
    let error = || {
        rejected(format_args!(
            "Could not convert '{}' to a number",
            shown(&value.to_text().unwrap_or_default())
        ))
    };
    value.to_number().ok_or_else(error)
}

fn format(template: &[u8], args: &[Value]) -> Result<Vec<u8>> {
    let (mut text, mut bytes, mut args) = (Vec::new(), template.iter(), args.iter());
    while let Some(byte) = bytes.next() {
        match (*byte == b'%').then(|| bytes.next()) {
            None | Some(Some(b'%')) => text.push(*byte),
            Some(Some(b's')) => {
                let arg = args.next().ok_or_else(|| rejected("Not enough arguments for format"))?;
                text.extend_from_slice(arg.to_text().as_deref().unwrap_or(b"(null)"));
            }
            Some(_) => return Err(rejected("Unknown format specifier: format() has only %s and %%")),
        }
    }
    Ok(text)
}

/// Implements `substr`. A negative offset or length counts from the end, and a length of -1 takes all the
/// rest.
fn substring(text: &Bytes, offset: f64, length: f64) -> Bytes {
    let all = text.len() as f64;
    let start = (if offset < 0.0 { all + offset } else { offset }).clamp(0.0, all) as usize;
    let end =
        (if length < 0.0 { all + length + 1.0 } else { start as f64 + length }).clamp(0.0, all) as usize;
    text.slice(start..end.max(start))
}

fn strip(text: &[u8], stripped: &[u8]) -> Option<Value> {
    let is_kept = |byte: &u8| !stripped.contains(byte);
    Some(Value::text(&text[text.iter().position(is_kept)?..=text.iter().rposition(is_kept)?]))
}

/// The distance in meters between two points. Each point is given as one text or as two numbers.
fn distance(args: &[Value]) -> Option<f64> {
    let mut args = args.iter();
    let mut point = || {
        let first = args.next()?;
        first
            .to_text()
            .and_then(|text| Point::parse(&text))
            .or_else(|| Point::new(first.to_number()?, args.next()?.to_number()?))
    };
    Some(point()?.distance_m(point()?))
}

/// A part of the date in UTC. The calendar repeats every 400 years, so the time is moved into the first cycle
/// after 1970, and no time is out of range.
fn date_part(time: f64, part: fn(&NaiveDate) -> u32) -> f64 {
    let date =
        DateTime::from_timestamp(time.floor().rem_euclid(CYCLE_S) as i64, 0).filter(|_| time.is_finite());
    date.map_or(f64::NAN, |date| part(&date.date_naive()).into())
}
