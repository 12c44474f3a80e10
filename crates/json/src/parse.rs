//! Parses JSON text. The limits are checked during parsing, so that a refused value is never built in full.

use crate::BadJson;
use base::database::documents::{
    CONTAINER_BYTES, DEPTH_MAX, DOCUMENT_BYTES_MAX, Json, NODE_BYTES, Number, text_size,
};
use base::meter::Meter;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

/// Parses one value. If an object repeats a member's name, the last value counts.
pub fn parse(text: &[u8]) -> Result<Json, BadJson> {
    parse_metered(text, Meter::NONE)
}

/// Parses a value, and charges its size to the request's memory allowance as temporary data.
pub fn parse_metered(text: &[u8], meter: Meter<'_>) -> Result<Json, BadJson> {
    parse_within(text, DOCUMENT_BYTES_MAX, meter)
}

pub(crate) fn parse_within(text: &[u8], size_max: u64, meter: Meter<'_>) -> Result<Json, BadJson> {
    let (size_left, exceeded) = (Cell::new(size_max), Cell::new(None));
    let mut from = serde_json::Deserializer::from_slice(text);
    from.disable_recursion_limit();
    let value =
        Builder { depth: 0, size_left: &size_left, exceeded: &exceeded, meter }.deserialize(&mut from);
    let value = value.and_then(|value| from.end().map(|()| value));
    value.map_err(|error| exceeded.take().unwrap_or_else(|| BadJson::Syntax(error.to_string())))
}

/// An object of members whose names may repeat. A name keeps its first position, and gets its last value.
pub(crate) fn object_of(members: Vec<(Vec<u8>, Json)>) -> Json {
    let mut names: Vec<&[u8]> = members.iter().map(|(name, _)| &name[..]).collect();
    names.sort_unstable();
    if names.is_sorted_by(|one, next| one < next) {
        return Json::Object(members);
    }
    let (mut ranks, mut distinct) = (BTreeMap::new(), Vec::new());
    for member in members {
        let rank = *ranks.entry(member.0.clone()).or_insert(distinct.len());
        if rank < distinct.len() { distinct[rank] = member } else { distinct.push(member) }
    }
    Json::Object(distinct)
}

/// Builds the value at one depth.
#[derive(Clone, Copy)]
struct Builder<'a> {
    depth: usize,
    size_left: &'a Cell<u64>,
    /// The limit that has stopped the parser, if any.
    exceeded: &'a Cell<Option<BadJson>>,
    meter: Meter<'a>,
}

impl Builder<'_> {
    fn stop<E: de::Error>(self, limit: BadJson) -> E {
        self.exceeded.set(Some(limit));
        E::custom("a limit is exceeded")
    }

    fn charge<E: de::Error>(self, size: u64) -> Result<(), E> {
        let left = self.size_left.get().checked_sub(size).ok_or_else(|| self.stop(BadJson::TooLarge))?;
        self.size_left.set(left);
        self.meter.charge_work(size as usize).map_err(|overdraft| self.stop(BadJson::Overdraft(overdraft)))
    }

    fn scalar<E: de::Error>(self, value: Json) -> Result<Json, E> {
        self.charge(NODE_BYTES).map(|()| value)
    }

    /// Begins an array or object, and returns the builder of its children.
    fn descend<E: de::Error>(self) -> Result<Self, E> {
        if self.depth == DEPTH_MAX {
            return Err(self.stop(BadJson::TooDeep));
        }
        self.charge(CONTAINER_BYTES).map(|()| Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Json, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Json, E> {
        self.scalar(Json::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Json, E> {
        self.scalar(Json::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Json, E> {
        self.scalar(Json::Number(Number::Integer(number)))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Json, E> {
        self.scalar(Json::Number(Number::unsigned(number)))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Json, E> {
        self.scalar(Json::Number(Number::Float(number)))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Json, E> {
        self.charge(text_size(text.as_bytes())).map(|()| Json::String(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let (child, mut elements) = (self.descend()?, Vec::new());
        while let Some(element) = from.next_element_seed(child)? {
            elements.push(element);
        }
        Ok(Json::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let (child, mut members) = (self.descend()?, Vec::new());
        while let Some(name) = from.next_key::<String>()? {
            self.charge(text_size(name.as_bytes()))?;
            members.push((name.into_bytes(), from.next_value_seed(child)?));
        }
        Ok(object_of(members))
    }
}
