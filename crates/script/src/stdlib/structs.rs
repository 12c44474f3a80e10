//! The `struct` library: packs numbers and strings into binary records, by a format such as `>I2i4s`.

use crate::arguments::{Arguments, add, as_number};
use crate::error::{Result, raise, stop};
use crate::limits::Meter;
use crate::lua::{Lua, Table};
use std::rc::Rc;

/// The widest integer, in bytes.
const INTEGER_BYTES_MAX: i64 = 32;

/// The strictest alignment of C's types.
const ALIGNMENT_MAX: i64 = 8;

/// The table `struct`.
pub(crate) fn table<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Table<'l>> {
    let library = lua.new_table(0, 0)?;
    add(lua, library, meter, "pack", pack)?;
    add(lua, library, meter, "unpack", unpack)?;
    add(lua, library, meter, "size", size)?;
    Ok(library)
}

/// A format string being parsed, with the current byte order and alignment.
struct Format<'a> {
    meter: &'a Meter,
    text: Vec<u8>,
    at: usize,
    big_endian: bool,
    align: i64,
}

impl<'a> Format<'a> {
    fn new(args: &Arguments<'a>) -> Result<Self> {
        let text = args.text(1)?;
        // A NUL ends the format, as in C.
        let end = text.iter().position(|byte| *byte == 0).unwrap_or(text.len());
        args.charge_bytes(end)?;
        Ok(Self { meter: args.meter, text: text[..end].to_vec(), at: 0, big_endian: false, align: 1 })
    }

    /// The next option and the size of its field.
    fn next(&mut self) -> Result<Option<(u8, i64)>> {
        let Some(&option) = self.text.get(self.at) else { return Ok(None) };
        self.meter.charge(1).map_err(stop)?;
        self.at += 1;
        let size = match option {
            b'B' | b'b' | b'x' => 1,
            b'H' | b'h' => 2,
            b'L' | b'l' | b'T' | b'd' => 8,
            b'f' => 4,
            b'c' => self.number(1)?,
            b'i' | b'I' => {
                let size = self.number(4)?;
                if size > INTEGER_BYTES_MAX {
                    let reason = format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                    return Err(raise(reason));
                }
                size
            }
            _ => 0,
        };
        Ok(Some((option, size)))
    }

    /// Parses the number after an option, or returns `default` if there is none.
    fn number(&mut self, default: i64) -> Result<i64> {
        if !self.text.get(self.at).is_some_and(u8::is_ascii_digit) {
            return Ok(default);
        }
        let mut number: i64 = 0;
        while let Some(digit) = self.text.get(self.at).filter(|byte| byte.is_ascii_digit()) {
            number = number * 10 + i64::from(digit - b'0');
            if number > i64::from(i32::MAX) {
                return Err(raise("integral size overflow"));
            }
            self.at += 1;
        }
        Ok(number)
    }

    /// Handles an option that has no field but affects the following ones.
    fn control(&mut self, args: &Arguments<'_>, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'>' => self.big_endian = true,
            b'<' => self.big_endian = false,
            b'!' => {
                let align = self.number(ALIGNMENT_MAX)?;
                if align <= 0 || align & (align - 1) != 0 {
                    return Err(raise(format!("alignment {align} is not a power of 2")));
                }
                self.align = align;
            }
            other => {
                let reason = format!("invalid format option '{}'", char::from(other));
                return Err(args.bad_argument(1, &reason));
            }
        }
        Ok(())
    }

    /// The padding before a field of this size at offset `length`.
    fn padding(&self, length: usize, option: u8, size: i64) -> usize {
        if size == 0 || option == b'c' {
            return 0;
        }
        let size = size.min(self.align) as usize;
        size.wrapping_sub(length & (size - 1)) & (size - 1)
    }
}

fn pack(args: &mut Arguments<'_>) -> Result<()> {
    let mut format = Format::new(args)?;
    let mut packed = Vec::new();
    let mut at = 2;
    while let Some((option, size)) = format.next()? {
        let before = packed.len();
        packed.resize(packed.len() + format.padding(packed.len(), option, size), 0);
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                push_integer(&mut packed, args.number(at)?, size as usize, format.big_endian);
                at += 1;
            }
            b'x' => packed.push(0),
            b'f' => {
                let bytes = (args.number(at)? as f32).to_le_bytes();
                push_in_order(&mut packed, &bytes, format.big_endian);
                at += 1;
            }
            b'd' => {
                push_in_order(&mut packed, &args.number(at)?.to_le_bytes(), format.big_endian);
                at += 1;
            }
            b'c' | b's' => {
                let text = args.text(at)?;
                at += 1;
                let size = if size == 0 { text.len() } else { size as usize };
                // C increments the argument index before this check.
                args.check(text.len() >= size, at, "string too short")?;
                packed.extend_from_slice(&text[..size]);
                if option == b's' {
                    packed.push(0);
                }
            }
            control => format.control(args, control)?,
        }
        args.meter.charge_growth(packed.len(), packed.len() - before).map_err(stop)?;
    }
    args.push(&packed[..])
}

fn push_integer(to: &mut Vec<u8>, number: f64, size: usize, big_endian: bool) {
    let value = if number < 0.0 { (number as i64).cast_unsigned() } else { number as u64 };
    let mut bytes = [0; INTEGER_BYTES_MAX as usize];
    bytes[..8].copy_from_slice(&value.to_le_bytes());
    push_in_order(to, &bytes[..size], big_endian);
}

fn push_in_order(to: &mut Vec<u8>, little_endian: &[u8], big_endian: bool) {
    if big_endian {
        to.extend(little_endian.iter().rev());
    } else {
        to.extend_from_slice(little_endian);
    }
}

fn unpack(args: &mut Arguments<'_>) -> Result<()> {
    let mut format = Format::new(args)?;
    let data = args.text(2)?;
    let begin = args.integer_or(3, 1)?;
    args.check(begin != 0, 3, "offset must be 1 or greater")?;
    // In C a negative offset wraps to one far past the end.
    args.check((0..=data.len() as i64 + 1).contains(&begin), 2, "data string too short")?;
    let mut at = begin as usize - 1;
    let fits = |at: usize, size: usize| size <= data.len() && at <= data.len() - size;
    while let Some((option, size)) = format.next()? {
        at += format.padding(at, option, size);
        let mut size = size as usize;
        args.check(fits(at, size), 2, "data string too short")?;
        if args.lua.height() >= crate::stdlib::VALUES_MAX {
            return Err(raise("stack overflow (too many results)"));
        }
        match option {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let is_signed = option.is_ascii_lowercase();
                args.push(integer(&data[at..at + size], is_signed, format.big_endian))?;
            }
            b'f' => {
                let bytes = in_order::<4>(&data[at..at + 4], format.big_endian);
                args.push(f64::from(f32::from_le_bytes(bytes)))?;
            }
            b'd' => {
                let bytes = in_order::<8>(&data[at..at + 8], format.big_endian);
                args.push(f64::from_le_bytes(bytes))?;
            }
            b'x' => {}
            b'c' => {
                if size == 0 {
                    let Some(length) = as_number(args.lua.pop()) else {
                        return Err(raise("format 'c0' needs a previous size"));
                    };
                    // A negative size never fits.
                    size = if length < 0.0 { usize::MAX } else { length as usize };
                    args.check(fits(at, size), 2, "data string too short")?;
                }
                args.push(&data[at..at + size])?;
            }
            b's' => {
                let Some(length) = data[at..].iter().position(|byte| *byte == 0) else {
                    args.charge_bytes(data.len() - at)?;
                    return Err(raise("unfinished string in data"));
                };
                args.push(&data[at..at + length])?;
                size = length + 1;
            }
            control => format.control(args, control)?,
        }
        args.charge_bytes(size)?;
        at += size;
    }
    args.push(at + 1)
}

fn in_order<const N: usize>(bytes: &[u8], big_endian: bool) -> [u8; N] {
    std::array::from_fn(|at| if big_endian { bytes[N - 1 - at] } else { bytes[at] })
}

fn integer(bytes: &[u8], is_signed: bool, big_endian: bool) -> f64 {
    let mut value: u64 = 0;
    let mut push = |byte: &u8| value = (value << 8) | u64::from(*byte);
    if big_endian {
        bytes.iter().for_each(&mut push)
    } else {
        bytes.iter().rev().for_each(&mut push)
    }
    if !is_signed {
        return value as f64;
    }
    let unused = 64u32.saturating_sub(8 * bytes.len() as u32);
    ((value << unused.min(63)).cast_signed() >> unused.min(63)) as f64
}

fn size(args: &mut Arguments<'_>) -> Result<()> {
    let mut format = Format::new(args)?;
    let mut at: usize = 0;
    while let Some((option, size)) = format.next()? {
        at += format.padding(at, option, size);
        match option {
            b's' => return Err(args.bad_argument(1, "option 's' has no fixed size")),
            b'c' if size == 0 => return Err(args.bad_argument(1, "option 'c0' has no fixed size")),
            option if !option.is_ascii_alphanumeric() => format.control(args, option)?,
            _ => {}
        }
        at += size as usize;
    }
    args.push(at)
}
