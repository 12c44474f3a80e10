//! INCR, DECR and their variants: strings as numbers.

use crate::args::integer;
use crate::args::number_text;
use crate::error::Error;
use crate::execute::Context;
use crate::long_double::LongDouble;
use crate::spec::{self, Flags as F, Group, Scope, Spec};
use base::database::EventClass;
use resp::number::IntegerText;

const fn counter(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::String, Scope::Keys)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_READ_AND_CHANGED)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    counter(32, "incr", 2).docs("1.0.0", "O(1)", "Adds one to an integer.").handler(|c| add(c, 1)),
    counter(33, "decr", 2).docs("1.0.0", "O(1)", "Subtracts one from an integer.").handler(|c| add(c, -1)),
    counter(34, "incrby", 3)
        .docs("1.0.0", "O(1)", "Adds a number to an integer.")
        .handler(|c| add(c, integer(c.args[2])?)),
    counter(35, "decrby", 3).docs("1.0.0", "O(1)", "Subtracts a number from an integer.").handler(|c| {
        let by = integer(c.args[2])?.checked_neg().ok_or(Error::DecrementOverflow)?;
        add(c, by)
    }),
    counter(36, "incrbyfloat", 3)
        .docs("2.6.0", "O(1)", "Adds a number to a floating-point number.")
        .handler(add_float),
];

fn add(c: &mut Context<'_>, by: i64) -> Result<(), Error> {
    let key = c.args[1];
    let before = c.db.string(key)?.map_or(Ok(0), |value| integer(&number_text(value)))?;
    let after = before.checked_add(by).ok_or(Error::Overflow)?;
    c.db.add_to_string(key, IntegerText::new(after).as_bytes());
    c.db.notify(EventClass::String, "incrby", key);
    c.reply.integer(after);
    Ok(())
}

fn add_float(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let before = match c.db.string(key)? {
        Some(value) => LongDouble::parse(&number_text(value)).ok_or(Error::NotAFloat)?,
        None => LongDouble::ZERO,
    };
    let by = LongDouble::parse(c.args[2]).ok_or(Error::NotAFloat)?;
    let after = before.plus(by).filter(|sum| sum.is_finite()).ok_or(Error::NotFinite)?;
    let text = after.to_text();
    c.db.add_to_string(key, text.as_bytes());
    c.db.notify(EventClass::String, "incrbyfloat", key);
    c.reply.text(&text);
    Ok(())
}
