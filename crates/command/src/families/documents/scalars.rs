//! JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.NUMPOWBY, JSON.TOGGLE and JSON.STRAPPEND.

use super::plan::{self, write_length};
use super::{expected, path_at};
use crate::error::Error;
use crate::execute::Context;
use base::database::documents::{Change, Content, Json, Number};
use resp::Protocol;

pub(super) fn increment(c: &mut Context<'_>) -> Result<(), Error> {
    calculate(c, "json.numincrby", i128::checked_add, |one, other| one + other)
}

pub(super) fn multiply(c: &mut Context<'_>) -> Result<(), Error> {
    calculate(c, "json.nummultby", i128::checked_mul, |one, other| one * other)
}

pub(super) fn power(c: &mut Context<'_>) -> Result<(), Error> {
    // The platform's `pow` may differ between replicas, so the `libm` crate is used.
    calculate(c, "json.numpowby", |base, exponent| base.checked_pow(exponent.try_into().ok()?), libm::pow)
}

fn widen(number: Number) -> Option<i128> {
    match number {
        Number::Integer(number) => Some(number.into()),
        Number::Large(number) => Some(number.into()),
        Number::Float(_) => None,
    }
}

fn narrow(number: i128) -> Option<Number> {
    number.try_into().map(Number::Integer).or_else(|_| number.try_into().map(Number::Large)).ok()
}

/// Combines each matched number with the argument: as integers if both are integers, and otherwise as
/// doubles.
fn calculate(
    c: &mut Context<'_>,
    event: &'static str,
    of_integers: fn(i128, i128) -> Option<i128>,
    of_floats: fn(f64, f64) -> f64,
) -> Result<(), Error> {
    let (path, operand) = (path_at(c, 2)?, json::parse_metered(c.args[3], c.meter));
    let results = plan::update(c, &path, event, |node| {
        let Content::Number(number) = node.content() else { return Ok(None) };
        let Json::Number(operand) = *operand.as_ref().map_err(Clone::clone)? else {
            return Err(Error::Other("ERR bad input number"));
        };
        let result = match widen(number).zip(widen(operand)) {
            Some((number, operand)) => {
                of_integers(number, operand).and_then(narrow).ok_or(Error::Other("ERR numeric overflow"))?
            }
            None => {
                let result =
                    Some(of_floats(number.to_f64(), operand.to_f64())).filter(|result| result.is_finite());
                Number::Float(result.ok_or(Error::Other("ERR result is not a number"))?)
            }
        };
        Ok(Some((vec![Change::Put(Json::Number(result))], result)))
    })?;
    if c.reply.protocol() == Protocol::Resp3 {
        c.reply.array(results.len());
        results.into_iter().for_each(|result| match result {
            Some(number) => super::read::write_number(&mut c.reply, number),
            None => c.reply.null(),
        });
    } else if path.is_legacy() {
        return plan::reply(c, &path, results, "does not contains a number", |reply, number| {
            reply.bulk(&json::to_text(&Json::Number(number)));
        });
    } else {
        let values = results.into_iter().map(|result| result.map_or(Json::Null, Json::Number));
        c.reply.bulk(&json::to_text(&Json::Array(values.collect())));
    }
    Ok(())
}

pub(super) fn toggle(c: &mut Context<'_>) -> Result<(), Error> {
    let path = path_at(c, 2)?;
    let results = plan::update(c, &path, "json.toggle", |node| {
        let Content::Bool(value) = node.content() else { return Ok(None) };
        Ok(Some((vec![Change::Put(Json::Bool(!value))], !value)))
    })?;
    plan::reply(c, &path, results, "not a bool", |reply, value| match path.is_legacy() {
        true => reply.text(&value.to_string()),
        false => reply.integer(value.into()),
    })
}

pub(super) fn append(c: &mut Context<'_>) -> Result<(), Error> {
    let (path, suffix) = match c.args[2..] {
        [path, suffix, ..] => (path, suffix),
        _ => (&b"."[..], c.args[2]),
    };
    let (path, suffix) = (super::parse_path(c, path)?, json::parse_metered(suffix, c.meter));
    let meter = c.meter;
    let results = plan::update(c, &path, "json.strappend", |node| {
        let Content::String(text) = node.content() else { return Ok(None) };
        let Json::String(suffix) = suffix.as_ref().map_err(Clone::clone)? else {
            return Err(expected("string"));
        };
        // The edit copies the string.
        meter.charge_copy(text.len())?;
        Ok(Some((vec![Change::Append(suffix.clone())], text.len() + suffix.len())))
    })?;
    plan::reply(c, &path, results, "not a string", write_length)
}
