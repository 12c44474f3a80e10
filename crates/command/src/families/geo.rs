//! GEOADD, GEOPOS, GEODIST and GEOHASH: sorted-set members whose scores are geohashes. Searches are in
//! `geo_search`.

use crate::args::{float, is};
use crate::error::Error;
use crate::execute::Context;
use crate::families::sorted_sets::{AddOptions, add};
use crate::geohash::Point;
use crate::long_double::divide_by_power_of_two;
use crate::spec::{self, Flags as F, Group, Scope as At, Spec};
use base::database::SortedSet;
use resp::number::IntegerText;
use resp::{Protocol, Writer};
use smallvec::SmallVec;

pub(crate) const fn geo(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Geo, At::Keys)
}

const fn reader(id: u16, name: &'static str, arity: i32) -> Spec {
    geo(id, name, arity).flags(&[F::READONLY]).keys_at(spec::KEY_READ)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    geo(656, "geoadd", -5)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_UPDATED)
        .docs("3.2.0", "O(M*log(N)) for M members into N", "Adds members with coordinates to a sorted set.")
        .handler(geoadd),
    reader(657, "geopos", -2)
        .docs("3.2.0", "O(N) for N members asked for", "Returns the coordinates of members.")
        .handler(geopos),
    reader(658, "geodist", -4)
        .docs("3.2.0", "O(1)", "Returns how far apart two members are.")
        .handler(geodist),
    reader(659, "geohash", -2)
        .docs("3.2.0", "O(N) for N members asked for", "Returns the geohashes of members.")
        .handler(geohash),
];

/// Parses a longitude and a latitude.
pub(crate) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Error> {
    let longitude = float(longitude).ok_or(Error::NotAFloat)?;
    let latitude = float(latitude).ok_or(Error::NotAFloat)?;
    let point = Point { longitude, latitude };
    if point.is_encodable() {
        Ok(point)
    } else {
        let text = format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
        Err(Error::Quoting(text.into()))
    }
}

/// Parses a distance unit and returns its length in meters.
pub(crate) fn unit_m(arg: &[u8]) -> Result<f64, Error> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let unit = units.into_iter().find(|(name, _)| is(arg, name));
    unit.map(|(_, meters)| meters)
        .ok_or(Error::Other("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

/// Formats `value` as `{:.decimals$}` does, but faster. Without its point, the result must fit a `u64`.
fn fixed_point(value: f64, decimals: usize) -> SmallVec<u8, 32> {
    const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
    if !value.is_finite() {
        return value.to_string().bytes().collect();
    }
    // The magnitude is `mantissa / 2^power`. A subnormal number is so small that its mantissa doesn't matter.
    let bits = value.abs().to_bits();
    let mantissa = bits & ((1 << FRACTION_BITS) - 1) | 1 << FRACTION_BITS;
    let power = 1023 + FRACTION_BITS - (bits >> FRACTION_BITS) as u32;
    let unit = 10u64.pow(decimals as u32);
    let units = divide_by_power_of_two(u128::from(mantissa) * u128::from(unit), power) as u64;
    let mut text = SmallVec::new();
    if value.is_sign_negative() {
        text.push(b'-');
    }
    text.extend(IntegerText::unsigned(units / unit).as_bytes());
    text.push(b'.');
    // Adding the unit keeps the fraction's leading zeros.
    text.extend(&IntegerText::unsigned(unit + units % unit).as_bytes()[1..]);
    text
}

/// Writes a distance with four decimals.
pub(crate) fn reply_distance(reply: &mut Writer<'_>, distance: f64) {
    reply.bulk(&fixed_point(distance, 4));
}

/// Writes a point as two doubles with up to 17 decimals, without trailing zeros.
pub(crate) fn reply_point(reply: &mut Writer<'_>, point: Point) {
    reply.array(2);
    for degrees in [point.longitude, point.latitude] {
        let mut text = fixed_point(degrees, 17);
        while text.last() == Some(&b'0') {
            text.pop();
        }
        let text = text.strip_suffix(b".").unwrap_or(&text);
        let text = if text == b"-0" { b"0" } else { text };
        match reply.protocol() {
            Protocol::Resp2 => reply.bulk(text),
            Protocol::Resp3 => reply.raw(&[b",", text, b"\r\n"].concat()),
        }
    }
}

fn geoadd(c: &mut Context<'_>) -> Result<(), Error> {
    let (mut options, mut rest) = (AddOptions::default(), &c.args[2..]);
    while let [arg, tail @ ..] = rest {
        let option = if is(arg, "nx") {
            &mut options.nx
        } else if is(arg, "xx") {
            &mut options.xx
        } else if is(arg, "ch") {
            &mut options.ch
        } else {
            break;
        };
        *option = true;
        rest = tail;
    }
    let (triples, odd) = rest.as_chunks::<3>();
    if triples.is_empty() || !odd.is_empty() || options.nx && options.xx {
        return Err(Error::Syntax);
    }
    let mut members = Vec::with_capacity(triples.len());
    for [longitude, latitude, member] in triples {
        members.push((*member, parse_point(longitude, latitude)?.score()));
    }
    add(c, options, &members)
}

/// The member's position, if it exists.
pub(crate) fn point_of(set: Option<&dyn SortedSet>, member: &[u8]) -> Option<Point> {
    set.and_then(|set| set.score(member)).map(Point::from_score)
}

fn geopos(c: &mut Context<'_>) -> Result<(), Error> {
    let set = c.db.sorted_set(c.args[1])?;
    c.reply.array(c.args.len() - 2);
    for member in &c.args[2..] {
        match point_of(set, member) {
            Some(point) => reply_point(&mut c.reply, point),
            None => c.reply.null_array(),
        }
    }
    Ok(())
}

fn geohash(c: &mut Context<'_>) -> Result<(), Error> {
    let set = c.db.sorted_set(c.args[1])?;
    c.reply.array(c.args.len() - 2);
    for member in &c.args[2..] {
        let text = point_of(set, member).map(Point::geohash);
        c.reply.bulk_or_null(text.as_ref().map(|text| &text[..]));
    }
    Ok(())
}

fn geodist(c: &mut Context<'_>) -> Result<(), Error> {
    let unit_m = match &c.args[4..] {
        [] => 1.0,
        [unit] => unit_m(unit)?,
        _ => return Err(Error::Syntax),
    };
    let set = c.db.sorted_set(c.args[1])?;
    match (point_of(set, c.args[2]), point_of(set, c.args[3])) {
        (Some(from), Some(to)) => reply_distance(&mut c.reply, from.distance_m(to) / unit_m),
        _ => c.reply.null(),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Fractions with a power of two as their denominator include the ties of rounding.
        #[test]
        fn fixed_point_matches_the_standard_format(
            degrees in -180.0..=180.0f64, distance in 0.0..1e8f64, numerator in 0..=180u8, scale in 0..80,
        ) {
            let fraction = f64::from(numerator) / 2f64.powi(scale);
            for value in [degrees, fraction, -fraction, 180.0, f64::MIN_POSITIVE / 2.0] {
                prop_assert_eq!(fixed_point(value, 17).to_vec(), format!("{value:.17}").into_bytes());
            }
            for value in [distance, fraction, f64::from(numerator) / 32.0, f64::NAN, f64::NEG_INFINITY] {
                prop_assert_eq!(fixed_point(value, 4).to_vec(), format!("{value:.4}").into_bytes());
            }
        }
    }
}
