//! The values in rows, with their order and their text.

use crate::args::number;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use resp::Writer;
use std::cmp::Ordering;

/// The deepest nesting of lists that is decoded. Real lists are far shallower: `split` makes a list, and each
/// GROUPBY with TOLIST flattens it.
const LIST_DEPTH_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    /// The row has no such value, and a reply omits the column.
    #[default]
    Missing,
    Null,
    Number(f64),
    Text(Bytes),
    List(Vec<Value>),
}

impl Value {
    pub(crate) fn text(text: &[u8]) -> Self {
        Value::Text(Bytes::copy_from_slice(text))
    }

    pub(crate) fn of_bool(value: bool) -> Self {
        Value::Number(u8::from(value).into())
    }

    pub(crate) fn is_absent(&self) -> bool {
        matches!(self, Value::Missing | Value::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(elements) => !elements.is_empty(),
        }
    }

    pub(crate) fn to_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => number(text),
            _ => None,
        }
    }

    pub(crate) fn to_text(&self) -> Option<Bytes> {
        match self {
            Value::Number(number) => Some(format_number(*number).into()),
            Value::Text(text) => Some(text.clone()),
            _ => None,
        }
    }

    /// The elements of a list, or else the value itself.
    pub(crate) fn elements(&self) -> &[Value] {
        if let Value::List(elements) = self { elements } else { std::slice::from_ref(self) }
    }

    /// The value's approximate memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Value::Text(text) => text.len(),
                Value::List(elements) => elements.iter().map(Self::bytes).sum(),
                _ => 0,
            }
    }

    /// The order of SORTBY: absent values and NaN come last in both directions.
    pub(crate) fn sort_order(&self, other: &Self, is_descending: bool) -> Ordering {
        let order = if is_descending { other.cmp(self) } else { self.cmp(other) };
        let is_last = |value: &Self| value.is_absent() || matches!(value, Value::Number(it) if it.is_nan());
        is_last(self).cmp(&is_last(other)).then(order)
    }

    pub(crate) fn write(&self, to: &mut Writer<'_>) {
        match self {
            Value::List(elements) => {
                to.array(elements.len());
                elements.iter().for_each(|element| element.write(to));
            }
            value => to.bulk_or_null(value.to_text().as_deref()),
        }
    }

    fn tag(&self) -> u8 {
        match self {
            Value::Missing => 0,
            Value::Null => 1,
            Value::Number(_) => 2,
            Value::Text(_) => 3,
            Value::List(_) => 4,
        }
    }

    fn decode_within(from: &mut Decoder, depth: usize) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            0 => Value::Missing,
            1 => Value::Null,
            2 => Value::Number(f64::from_bits(from.u64()?)),
            3 => Value::Text(from.bytes()?),
            4 if depth > 0 => Value::List(
                (0..from.u32()?).map(|_| Self::decode_within(from, depth - 1)).collect::<Result<_, _>>()?,
            ),
            _ => return Err(DecodeError::Invalid("a value of a search")),
        })
    }
}

/// Formats a number as Redis does: an integer in full, and any other number with twelve significant digits. A
/// number with twelve or more digits before its point isn't rounded.
fn format_number(number: f64) -> Vec<u8> {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string().into_bytes();
    }
    let rounded = format!("{number:.11e}").parse().ok().filter(|_| number.abs() < 1e11).unwrap_or(number);
    let mut text = Vec::new();
    resp::number::push_double(&mut text, rounded);
    text
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Value::Number(one), Value::Number(other)) => {
                one.partial_cmp(other).unwrap_or_else(|| one.is_nan().cmp(&other.is_nan()))
            }
            (Value::Text(one), Value::Text(other)) => one.cmp(other),
            (Value::List(one), Value::List(other)) => one.cmp(other),
            _ => self.tag().cmp(&other.tag()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl Encode for Value {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(self.tag());
        match self {
            Value::Missing | Value::Null => {}
            Value::Number(number) => to.u64(number.to_bits()),
            Value::Text(text) => to.bytes(text),
            Value::List(elements) => to.list(elements.iter()),
        }
    }
}

impl Decode for Value {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Self::decode_within(from, LIST_DEPTH_MAX)
    }
}
