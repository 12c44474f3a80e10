//! Decodes the CBOR (RFC 8949) in which Redis 8.8 saves a document. Arrays of numbers are packed, as the
//! little-endian typed arrays of RFC 8746.

use crate::parse::object_of;
use crate::precision::half_to_f64;
use crate::{BadJson, Precision};
use base::database::documents::{
    CONTAINER_BYTES, DEPTH_MAX, DOCUMENT_BYTES_MAX, Json, NODE_BYTES, Number, text_size,
};
use minicbor::Decoder;
use minicbor::data::Type;

/// Decodes one document.
pub fn decode(bytes: &[u8]) -> Result<Json, BadJson> {
    let mut reader = Reader { from: Decoder::new(bytes), size_left: DOCUMENT_BYTES_MAX };
    let value = reader.value(0)?;
    if reader.from.position() == bytes.len() { Ok(value) } else { Err(malformed()) }
}

fn malformed() -> BadJson {
    BadJson::Syntax("CBOR that isn't a JSON document".to_string())
}

impl From<minicbor::decode::Error> for BadJson {
    fn from(_: minicbor::decode::Error) -> Self {
        malformed()
    }
}

struct Reader<'a> {
    from: Decoder<'a>,
    size_left: u64,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Json, BadJson> {
        let datatype = self.from.datatype()?;
        if datatype == Type::String {
            return self.text().map(Json::String);
        }
        let is_container = matches!(datatype, Type::Array | Type::Map | Type::Tag);
        self.charge(if is_container { CONTAINER_BYTES } else { NODE_BYTES })?;
        match datatype {
            _ if is_container && depth == DEPTH_MAX => Err(BadJson::TooDeep),
            Type::Array => {
                let count = self.from.array()?.ok_or_else(malformed)?;
                (0..count).map(|_| self.value(depth + 1)).collect::<Result<_, _>>().map(Json::Array)
            }
            Type::Map => {
                let count = self.from.map()?.ok_or_else(malformed)?;
                let members = (0..count).map(|_| Ok((self.text()?, self.value(depth + 1)?)));
                members.collect::<Result<_, _>>().map(object_of)
            }
            Type::Tag => self.packed_array(),
            Type::Null => Ok(self.from.null().map(|()| Json::Null)?),
            Type::Bool => Ok(Json::Bool(self.from.bool()?)),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => Ok(unsigned(self.from.u64()?)),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 => Ok(signed(self.from.i64()?)),
            Type::F32 | Type::F64 => Ok(float(self.from.f64()?)),
            Type::F16 => {
                // `minicbor` decodes half-precision floats only with two more dependencies.
                let start = self.from.position() + 1;
                let bits = self.from.input()[start..].first_chunk().ok_or_else(malformed)?;
                self.from.set_position(start + bits.len());
                Ok(float(half_to_f64(u16::from_be_bytes(*bits))))
            }
            _ => Err(malformed()),
        }
    }

    fn text(&mut self) -> Result<Vec<u8>, BadJson> {
        let text = self.from.str()?.as_bytes();
        self.charge(text_size(text)).map(|()| text.to_vec())
    }

    fn packed_array(&mut self) -> Result<Json, BadJson> {
        /// Redis's own tag for arrays of bfloat16, for which the RFC has no tag.
        const BFLOAT16: u64 = 0x10000;
        let narrow = |precision: Precision, number| float(precision.shortest(number));
        match self.from.tag()?.as_u64() {
            64 => self.elements(|bytes| unsigned(u8::from_le_bytes(bytes).into())),
            69 => self.elements(|bytes| unsigned(u16::from_le_bytes(bytes).into())),
            70 => self.elements(|bytes| unsigned(u32::from_le_bytes(bytes).into())),
            71 => self.elements(|bytes| unsigned(u64::from_le_bytes(bytes))),
            72 => self.elements(|bytes| signed(i8::from_le_bytes(bytes).into())),
            77 => self.elements(|bytes| signed(i16::from_le_bytes(bytes).into())),
            78 => self.elements(|bytes| signed(i32::from_le_bytes(bytes).into())),
            79 => self.elements(|bytes| signed(i64::from_le_bytes(bytes))),
            84 => self.elements(|bytes| narrow(Precision::Half, half_to_f64(u16::from_le_bytes(bytes)))),
            85 => self.elements(|bytes| narrow(Precision::Single, f32::from_le_bytes(bytes).into())),
            86 => self.elements(|bytes| float(f64::from_le_bytes(bytes))),
            BFLOAT16 => self.elements(|[low, high]| {
                narrow(Precision::Brain, f32::from_le_bytes([0, 0, low, high]).into())
            }),
            _ => Err(malformed()),
        }
    }

    fn elements<const N: usize>(&mut self, element: impl Fn([u8; N]) -> Json) -> Result<Json, BadJson> {
        let (elements, []) = self.from.bytes()?.as_chunks::<N>() else { return Err(malformed()) };
        self.charge(NODE_BYTES * elements.len() as u64)?;
        Ok(Json::Array(elements.iter().copied().map(element).collect()))
    }

    fn charge(&mut self, size: u64) -> Result<(), BadJson> {
        self.size_left = self.size_left.checked_sub(size).ok_or(BadJson::TooLarge)?;
        Ok(())
    }
}

fn unsigned(number: u64) -> Json {
    Json::Number(Number::unsigned(number))
}

fn signed(number: i64) -> Json {
    Json::Number(Number::Integer(number))
}

/// Converts a float. Infinity and NaN, which JSON lacks, become null as in Redis.
fn float(number: f64) -> Json {
    if number.is_finite() { Json::Number(Number::Float(number)) } else { Json::Null }
}
