//! HyperLogLog commands. Values are strings in Redis's encoding, so they can move between Redis and Sihai.
//!
//! Unlike in Redis, PFCOUNT is read-only: it never caches its result in the string. A cached cardinality in
//! an imported string is trusted until the next change. Recent counts are cached outside the data, in
//! `cache`.

use crate::args::is;
use crate::charges::contiguous;
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::database::{Database, EventClass, Expiry, StringRef};
use base::meter::Meter;
pub use encoding::SPARSE_BYTES_MAX;
use encoding::{DENSE_BYTES, Sketch};
use registers::{REGISTERS, Registers, ZERO_REGISTERS};

/// The cache of recent counts.
mod cache;
/// The string encoding.
mod encoding;
/// The cardinality estimator.
mod estimate;
/// Loops over all registers, in vector instructions.
mod registers;
#[cfg(test)]
mod tests;

const fn hyperloglog(id: u16, name: &'static str) -> Spec {
    Spec::new(id, name, -2, Group::HyperLogLog, Scope::Keys)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    hyperloglog(720, "pfadd")
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_ADDED_TO)
        .docs("2.8.9", "O(1) for each element", "Adds elements to a HyperLogLog.")
        .handler(pfadd),
    hyperloglog(721, "pfcount")
        .flags(&[F::READONLY])
        .keys_at(&[spec::at(1, -1, 1, &[K::RW, K::ACCESS])])
        .docs(
            "2.8.9",
            "O(N) for N keys",
            "Estimates the number of distinct elements in all the keys together.",
        )
        .handler(pfcount),
    hyperloglog(722, "pfmerge")
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[
            spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::INSERT]),
            spec::at(2, -1, 1, &[K::RO, K::ACCESS]),
        ])
        .docs("2.8.9", "O(N) for N keys", "Stores the union of several HyperLogLogs.")
        .handler(pfmerge),
    Spec::new(723, "pfdebug", 3, Group::HyperLogLog, Scope::Keys)
        .flags(&[F::WRITE, F::DENYOOM, F::ADMIN])
        .keys_at(&[spec::at(2, 0, 1, &[K::RW, K::ACCESS])])
        .docs("2.8.9", "O(N) for N registers", "Shows the registers or the encoding of a HyperLogLog.")
        .handler(pfdebug),
    Spec::new(724, "pfselftest", 1, Group::HyperLogLog, Scope::Node).flags(&[F::ADMIN]).docs(
        "2.8.9",
        "O(N) for N registers",
        "Tests the accuracy of the estimates.",
    ),
];

/// The sketch at `key`, if it exists.
fn sketch<'a>(db: &'a dyn Database, key: &[u8], meter: Meter<'_>) -> Result<Option<Sketch<'a>>, Error> {
    db.string(key)?.map(|value| meter.within(|| Sketch::read(contiguous(value, meter)?))).transpose()
}

/// Charges the growth by a sketch of this length to the request's memory allowance: a few bytes of arguments
/// can add 12 kB. In an available database the whole sketch is charged, because all of it is sent to the
/// peers.
fn charge_sketch(c: &Context<'_>, key: &[u8], length: usize) -> Result<(), Error> {
    if c.meter.is_on() {
        let replaced = c.db.string(key)?.filter(|_| !c.is_available).map_or(0, |old| old.len());
        c.meter.charge_growth(length.saturating_sub(replaced))?;
    }
    Ok(())
}

fn store(c: &mut Context<'_>, key: &[u8], sketch: &[u8]) -> Result<(), Error> {
    charge_sketch(c, key, sketch.len())?;
    c.db.put_string(key, sketch, Expiry::Keep);
    Ok(())
}

fn pfadd(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, elements) = (c.args[1], &c.args[2..]);
    let mut updates = elements.iter().map(|element| encoding::register_and_value(element)).peekable();
    let before = sketch(c.db, key, c.meter)?;
    let mut changed = before.is_none();
    let mut sketch = before.unwrap_or_else(Sketch::empty);
    if sketch.is_dense() {
        // A dense sketch keeps its length, so it is changed in place instead of being copied.
        while updates.next_if(|(register, value)| sketch.dense(*register) >= *value).is_some() {}
        changed = updates.peek().is_some();
        if changed {
            charge_sketch(c, key, DENSE_BYTES)?;
            c.db.edit_string(key, &mut |bytes| encoding::raise_in_place(bytes, &mut updates));
        }
    } else {
        for (register, value) in updates {
            changed |= sketch.raise(register, value)?;
        }
        if changed {
            sketch.invalidate_cardinality();
            let bytes = sketch.into_bytes();
            store(c, key, &bytes)?;
        }
    }
    if changed {
        c.db.notify(EventClass::String, "pfadd", key);
    }
    c.reply.integer(i64::from(changed));
    Ok(())
}

/// Whether `key` holds a sketch that none of the `elements` would change.
pub(crate) fn has_counted(db: &dyn Database, key: &[u8], elements: &[&[u8]]) -> bool {
    let Ok(Some(StringRef::Contiguous(bytes))) = db.string(key) else { return false };
    let mut updates = elements.iter().map(|element| encoding::register_and_value(element));
    Sketch::read(bytes.into()).is_ok_and(|mut sketch| match sketch.is_dense() {
        true => updates.all(|(register, value)| sketch.dense(register) >= value),
        false => updates.all(|(register, value)| matches!(sketch.raise(register, value), Ok(false))),
    })
}

fn pfcount(c: &mut Context<'_>) -> Result<(), Error> {
    let count = match &c.args[1..] {
        [key] => match sketch(c.db, key, c.meter)? {
            None => 0,
            Some(sketch) => match sketch.cardinality() {
                Some(count) => count,
                None => cache::cardinality(key, &sketch)?,
            },
        },
        keys => {
            let mut registers = ZERO_REGISTERS;
            union(c, keys, &mut registers)?;
            estimate::cardinality(&registers::histogram(&registers))
        }
    };
    c.reply.count(count);
    Ok(())
}

fn pfmerge(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let mut registers = ZERO_REGISTERS;
    let any_dense = union(c, &c.args[1..], &mut registers)?;
    let mut sketch = sketch(c.db, key, c.meter)?.unwrap_or_else(Sketch::empty);
    if any_dense {
        sketch.make_dense()?;
    }
    sketch.raise_all(&registers)?;
    sketch.invalidate_cardinality();
    let bytes = sketch.into_bytes();
    store(c, key, &bytes)?;
    // As in Redis, a merge emits `pfadd`.
    c.db.notify(EventClass::String, "pfadd", key);
    c.reply.ok();
    Ok(())
}

fn pfdebug(c: &mut Context<'_>) -> Result<(), Error> {
    let (subcommand, key) = (c.args[1], c.args[2]);
    let mut sketch =
        sketch(c.db, key, c.meter)?.ok_or(Error::Other("ERR The specified key does not exist"))?;
    if is(subcommand, "getreg") {
        // Redis converts to the dense encoding here, which isn't necessary.
        let registers = sketch.registers()?;
        c.reply.array(registers.len());
        registers.iter().for_each(|value| c.reply.integer(i64::from(*value)));
    } else if is(subcommand, "decode") {
        let runs = sketch.describe().ok_or(Error::Other("ERR HLL encoding is not sparse"))?;
        c.reply.bulk(runs.as_bytes());
    } else if is(subcommand, "encoding") {
        c.reply.simple(if sketch.is_dense() { "dense" } else { "sparse" });
    } else if is(subcommand, "todense") {
        let changes = !sketch.is_dense();
        if changes {
            sketch.make_dense()?;
            let bytes = sketch.into_bytes();
            store(c, key, &bytes)?;
        }
        c.reply.integer(i64::from(changes));
    } else {
        return Err(Error::Other(
            "ERR Unknown PFDEBUG subcommand: GETREG, DECODE, ENCODING and TODENSE are known",
        ));
    }
    Ok(())
}

/// PFSELFTEST. Checks that both encodings store their registers correctly, and that estimates up to 100,000
/// stay within four standard errors (1.04 / sqrt(registers)).
pub fn self_test() -> Result<(), String> {
    let (mut sparse, mut dense) = (Sketch::empty(), Sketch::empty());
    let failed = |error: Error| error.text().into_owned();
    dense.make_dense().map_err(failed)?;
    let mut model = ZERO_REGISTERS;
    let mut checkpoint = 1_u64;
    for number in 1..=100_000_u64 {
        let (register, value) = encoding::register_and_value(&number.to_le_bytes());
        model[register] = model[register].max(value);
        sparse.raise(register, value).map_err(failed)?;
        dense.raise(register, value).map_err(failed)?;
        if number != checkpoint {
            continue;
        }
        checkpoint *= 10;
        for (name, sketch) in [("sparse", &sparse), ("dense", &dense)] {
            let registers = sketch.registers().map_err(failed)?;
            if registers != model {
                return Err(format!(
                    "TESTFAILED registers of the {name} form differ after {number} elements"
                ));
            }
            let estimate = estimate::cardinality(&sketch.histogram().map_err(failed)?);
            let error = estimate.abs_diff(number) as f64;
            let bound = 4.0 * 1.04 / (REGISTERS as f64).sqrt() * number as f64;
            if error > bound.max(0.5) {
                return Err(format!("TESTFAILED {number} elements are estimated as {estimate}"));
            }
        }
    }
    Ok(())
}

/// Merges two encoded sketches by taking the maximum of each register. Returns `None` if either is invalid.
pub fn merge(left: &[u8], right: &[u8]) -> Option<Vec<u8>> {
    let (mut sketch, other) = (Sketch::read(left.into()).ok()?, Sketch::read(right.into()).ok()?);
    if other.is_dense() {
        sketch.make_dense().ok()?;
    }
    sketch.raise_all(&other.registers().ok()?).ok()?;
    sketch.invalidate_cardinality();
    Some(sketch.into_bytes())
}

/// Raises `registers` to the maximum of each register over all keys. Returns whether any key is dense.
fn union(c: &Context<'_>, keys: &[&[u8]], registers: &mut Registers) -> Result<bool, Error> {
    let mut any_dense = false;
    for key in keys {
        let Some(sketch) = sketch(c.db, key, c.meter)? else { continue };
        any_dense |= sketch.is_dense();
        sketch.merge_into(registers)?;
    }
    Ok(any_dense)
}
