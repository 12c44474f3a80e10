//! Binary encoding shared by the wire and the disk: little-endian integers, and byte strings and lists with a
//! 32-bit length prefix. The decoder checks every length against the remaining input, and returns slices of
//! the input rather than copies.

use alloc::vec::Vec;
use bytes::{Buf, Bytes};

mod values;

/// Implements [`Encode`] and [`Decode`] for structs that are the sequence of their fields. The order given
/// here and the fields' types are the format, so neither may change.
#[macro_export]
macro_rules! codec {
    ($($name:ident { $($field:tt),+ $(,)? }),+ $(,)?) => {$(
        impl $crate::codec::Encode for $name {
            #[inline]
            fn encode(&self, to: &mut $crate::codec::Encoder<'_>) {
                $($crate::codec::Encode::encode(&self.$field, to);)+
            }
        }

        impl $crate::codec::Decode for $name {
            #[inline]
            fn decode(from: &mut $crate::codec::Decoder) -> ::core::result::Result<Self, $crate::codec::DecodeError> {
                Ok(Self { $($field: $crate::codec::Decode::decode(from)?),+ })
            }
        }
    )+};
}

/// Implements [`Encode`] and [`Decode`] for an enum whose variants are a tag byte and then the sequence of
/// their fields. The tags, the order given here and the fields' types are the format, so none may change. The
/// text names the enum in the error for an unknown tag.
#[macro_export]
macro_rules! enum_codec {
    ($name:ident, $what:literal, {
        $($tag:literal => $variant:ident $(($($element:ident),+))? $({ $($field:ident),+ })?,)+
    }) => {
        impl $crate::codec::Encode for $name {
            fn encode(&self, to: &mut $crate::codec::Encoder<'_>) {
                match self {
                    $(Self::$variant $(($($element),+))? $({ $($field),+ })? => {
                        to.u8($tag);
                        $($($crate::codec::Encode::encode($element, to);)+)?
                        $($($crate::codec::Encode::encode($field, to);)+)?
                    })+
                }
            }
        }

        impl $crate::codec::Decode for $name {
            fn decode(from: &mut $crate::codec::Decoder) -> ::core::result::Result<Self, $crate::codec::DecodeError> {
                match from.u8()? {
                    $($tag => {
                        $($(let $element = $crate::codec::Decode::decode(from)?;)+)?
                        $($(let $field = $crate::codec::Decode::decode(from)?;)+)?
                        Ok(Self::$variant $(($($element),+))? $({ $($field),+ })?)
                    })+
                    _ => Err($crate::codec::DecodeError::Invalid($what)),
                }
            }
        }
    };
}

/// A value that can be serialized.
pub trait Encode {
    /// Appends the encoded value.
    fn encode(&self, to: &mut Encoder<'_>);

    /// Encodes the value into a new buffer.
    fn to_bytes(&self) -> Bytes {
        let mut buffer = Vec::new();
        self.encode(&mut Encoder::new(&mut buffer));
        Bytes::from(buffer)
    }
}

/// A value that can be deserialized.
pub trait Decode: Sized {
    /// Decodes a value from the front of the remaining input.
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError>;

    /// Decodes a value that must span all of `bytes`.
    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let value = Self::decode(&mut decoder)?;
        if decoder.is_empty() { Ok(value) } else { Err(DecodeError::Invalid("trailing bytes")) }
    }
}

/// A decoding failure. The input comes from a peer or a disk, so this signals bad input, never a local bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The input ends too early.
    Short,
    /// The input has an invalid value. The text names the item being decoded.
    Invalid(&'static str),
}

impl core::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            DecodeError::Short => write!(f, "the bytes end too early"),
            DecodeError::Invalid(what) => write!(f, "invalid encoding of {what}"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// Appends values to a buffer.
#[derive(Debug)]
pub struct Encoder<'a> {
    buffer: &'a mut Vec<u8>,
}

impl<'a> Encoder<'a> {
    /// Appends to `buffer`.
    pub fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self { buffer }
    }

    /// One byte.
    pub fn u8(&mut self, value: u8) {
        self.buffer.push(value);
    }

    /// Two bytes.
    pub fn u16(&mut self, value: u16) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// Four bytes.
    pub fn u32(&mut self, value: u32) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// Eight bytes.
    pub fn u64(&mut self, value: u64) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// One byte, 0 or 1.
    pub fn bool(&mut self, value: bool) {
        self.u8(u8::from(value));
    }

    /// A length and that many bytes.
    ///
    /// # Panics
    /// If there are 4 GiB or more: every limit in Sihai is far below.
    pub fn bytes(&mut self, value: &[u8]) {
        self.u32(u32::try_from(value.len()).expect("byte strings are bounded far below 4 GiB"));
        self.buffer.extend_from_slice(value);
    }

    /// A string, encoded like `bytes`.
    pub fn str(&mut self, value: &str) {
        self.bytes(value.as_bytes());
    }

    /// 0, or 1 and the value.
    pub fn option<T: Encode>(&mut self, value: Option<&T>) {
        self.bool(value.is_some());
        if let Some(value) = value {
            value.encode(self);
        }
    }

    /// A tag byte and the fields of an enum's variant. Several fields are passed as a tuple.
    #[inline]
    pub fn tagged(&mut self, tag: u8, fields: impl Encode) {
        self.u8(tag);
        fields.encode(self);
    }

    /// A count and that many values.
    pub fn list<'v, T: Encode + 'v>(&mut self, values: impl ExactSizeIterator<Item = &'v T>) {
        self.u32(u32::try_from(values.len()).expect("lists are bounded far below 4 Gi elements"));
        for value in values {
            value.encode(self);
        }
    }
}

/// Decodes values from the front of a buffer.
#[derive(Debug)]
pub struct Decoder {
    rest: Bytes,
}

impl Decoder {
    /// Reads from `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    /// True if all input was consumed.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The next byte, which is left in the input.
    pub fn peek(&self) -> Result<u8, DecodeError> {
        self.rest.first().copied().ok_or(DecodeError::Short)
    }

    /// Exactly `count` bytes, shared with the source.
    pub fn take(&mut self, count: usize) -> Result<Bytes, DecodeError> {
        if count > self.rest.len() {
            return Err(DecodeError::Short);
        }
        Ok(self.rest.split_to(count))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (head, _) = self.rest.split_first_chunk::<N>().ok_or(DecodeError::Short)?;
        let head = *head;
        self.rest.advance(N);
        Ok(head)
    }

    /// One byte.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    /// Two bytes.
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    /// Four bytes.
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    /// Eight bytes.
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    /// One byte that must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Invalid("a flag")),
        }
    }

    /// A length and that many bytes, shared with the source.
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let count = self.u32()? as usize;
        self.take(count)
    }

    /// A length-prefixed UTF-8 string.
    pub fn string(&mut self) -> Result<alloc::string::String, DecodeError> {
        let bytes = self.bytes()?;
        core::str::from_utf8(&bytes).map(Into::into).map_err(|_| DecodeError::Invalid("a text"))
    }

    /// 0, or 1 and a value.
    pub fn option<T: Decode>(&mut self) -> Result<Option<T>, DecodeError> {
        if self.bool()? { T::decode(self).map(Some) } else { Ok(None) }
    }

    /// Decodes an optional value that takes its space even when absent: 0 and the default value, or 1 and the
    /// value.
    pub fn padded_option<T: Default + PartialEq>(
        &mut self,
        value: fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        match (self.bool()?, value(self)?) {
            (true, value) => Ok(Some(value)),
            (false, padding) if padding == T::default() => Ok(None),
            (false, _) => Err(DecodeError::Invalid("an absent value")),
        }
    }

    /// A count and that many values. Memory grows with the values decoded, not with the declared count.
    pub fn list<T: Decode>(&mut self) -> Result<Vec<T>, DecodeError> {
        let count = self.u32()? as usize;
        // Every element takes at least one byte.
        if count > self.rest.len() {
            return Err(DecodeError::Short);
        }
        let mut values = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            values.push(T::decode(self)?);
        }
        Ok(values)
    }
}
