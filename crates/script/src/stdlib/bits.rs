//! The `bit` library: bitwise operations on 32-bit integers.

use crate::arguments::{Arguments, add};
use crate::error::Result;
use crate::limits::Meter;
use crate::lua::{Lua, Table};
use std::rc::Rc;

/// The table `bit`.
pub(crate) fn table<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Table<'l>> {
    let bit = lua.new_table(0, 0)?;
    let unary = |name: &'static str, op: fn(u32) -> u32| -> Result<()> {
        add(lua, bit, meter, name, move |args| args.push(to_number(op(bits(args, 1)?))))
    };
    unary("tobit", |bits| bits)?;
    unary("bnot", |bits| !bits)?;
    unary("bswap", u32::swap_bytes)?;
    let variadic = |name: &'static str, op: fn(u32, u32) -> u32| -> Result<()> {
        add(lua, bit, meter, name, move |args| {
            let mut result = bits(args, 1)?;
            for at in (2..=args.len()).rev() {
                result = op(result, bits(args, at)?);
            }
            args.push(to_number(result))
        })
    };
    variadic("band", |a, b| a & b)?;
    variadic("bor", |a, b| a | b)?;
    variadic("bxor", |a, b| a ^ b)?;
    let shift = |name: &'static str, op: fn(u32, u32) -> u32| -> Result<()> {
        add(lua, bit, meter, name, move |args| {
            let (bits_, by) = (bits(args, 1)?, bits(args, 2)? & 31);
            args.push(to_number(op(bits_, by)))
        })
    };
    shift("lshift", |bits, by| bits << by)?;
    shift("rshift", |bits, by| bits >> by)?;
    shift("arshift", |bits, by| (bits.cast_signed() >> by).cast_unsigned())?;
    shift("rol", u32::rotate_left)?;
    shift("ror", u32::rotate_right)?;
    add(lua, bit, meter, "tohex", tohex)?;
    Ok(bit)
}

/// The argument rounded to the nearest integer, modulo 2^32.
fn bits(args: &Arguments<'_>, at: usize) -> Result<u32> {
    let number = args.number(at)?;
    // Adding 2^52 + 2^51 rounds away the fraction and leaves the integer in the mantissa's low bits.
    Ok((number + 6_755_399_441_055_744.0).to_bits() as u32)
}

fn to_number(bits: u32) -> f64 {
    f64::from(bits.cast_signed())
}

fn tohex(args: &mut Arguments<'_>) -> Result<()> {
    let value = bits(args, 1)?;
    let digits = if args.len() < 2 { 8 } else { bits(args, 2)?.cast_signed() };
    let count = digits.unsigned_abs().min(8) as usize;
    let written = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    args.push(&written[8 - count..])
}
