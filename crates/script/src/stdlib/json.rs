//! The `cjson` library. A script may change its settings, for the current run only.

use crate::arguments::{Arguments, metered, type_name};
use crate::error::{Error, Result, raise, stop};
use crate::limits::{HEAP_BYTES_PER_INPUT_BYTE, Meter};
use crate::lua::{Lua, Table, Value};
use crate::numbers;
use crate::stdlib::BUFFER_BYTES;
use std::borrow::Cow;
use std::rc::Rc;

/// The `cjson` settings.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    sparse_convert: bool,
    sparse_ratio: i64,
    sparse_safe: i64,
    encode_depth_max: i64,
    decode_depth_max: i64,
    precision: i64,
    keep_buffer: bool,
    encode_invalid: NonFinite,
    decode_invalid: bool,
}

/// How NaN and infinities are encoded, which JSON lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NonFinite {
    Reject,
    Literal,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            precision: 14,
            keep_buffer: true,
            encode_invalid: NonFinite::Reject,
            decode_invalid: true,
        }
    }
}

/// A hard limit on nesting, whatever the settings are: the encoder and decoder recurse on the native stack.
const DEPTH_MAX: i64 = 1000;

/// Strings are escaped in chunks of this size, because the output can grow sixfold. The script's limits are
/// checked after each chunk.
const ESCAPE_CHUNK_BYTES: usize = 4096;

/// The table `cjson`.
pub(crate) fn table<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Table<'l>> {
    let cjson = lua.new_table(0, 0)?;
    let encode = metered(lua, meter, "encode", |args| {
        args.check(args.len() == 1, 1, "expected 1 argument")?;
        let (lua, meter) = (&args.lua, args.meter);
        let settings = meter.json.borrow();
        let mut encoder = Encoder { lua, meter, settings: &settings, to: Vec::with_capacity(BUFFER_BYTES) };
        encoder.value(args.value(1), 0)?;
        args.push(&encoder.to[..])
    })?;
    cjson.set(lua, "encode", encode)?;
    let decode = metered(lua, meter, "decode", |args| {
        args.check(args.len() == 1, 1, "expected 1 argument")?;
        let text = args.text(1)?;
        if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
            return Err(raise("JSON parser does not support UTF-16 or UTF-32"));
        }
        args.charge_bytes(text.len())?;
        args.lua.collect_before(text.len() * HEAP_BYTES_PER_INPUT_BYTE);
        let (lua, meter) = (&args.lua, args.meter);
        let settings = meter.json.borrow();
        let mut decoder = Decoder { lua, meter, settings: &settings, text: &text, at: 0, depth: 0 };
        args.push(decoder.document()?)
    })?;
    cjson.set(lua, "decode", decode)?;
    for (name, set) in SETTERS {
        let function = metered(lua, meter, name, |args| set(args, &mut args.meter.json.borrow_mut()))?;
        cjson.set(lua, *name, function)?;
    }
    cjson.set(lua, "null", Value::Null)?;
    cjson.set(lua, "_NAME", "cjson")?;
    cjson.set(lua, "_VERSION", "2.1.0")?;
    Ok(cjson)
}

type Setter = fn(&Arguments<'_>, &mut Settings) -> Result<()>;

const SETTERS: &[(&str, Setter)] = &[
    ("encode_sparse_array", |given, settings| {
        at_most(given, 3)?;
        switch(given, 1, &mut settings.sparse_convert)?;
        bounded(given, 2, &mut settings.sparse_ratio, 0, i64::from(i32::MAX))?;
        bounded(given, 3, &mut settings.sparse_safe, 0, i64::from(i32::MAX))
    }),
    ("encode_max_depth", |given, settings| {
        at_most(given, 1)?;
        bounded(given, 1, &mut settings.encode_depth_max, 1, i64::from(i32::MAX))
    }),
    ("decode_max_depth", |given, settings| {
        at_most(given, 1)?;
        bounded(given, 1, &mut settings.decode_depth_max, 1, i64::from(i32::MAX))
    }),
    ("encode_number_precision", |given, settings| {
        at_most(given, 1)?;
        bounded(given, 1, &mut settings.precision, 1, 14)
    }),
    ("encode_keep_buffer", |given, settings| {
        at_most(given, 1)?;
        switch(given, 1, &mut settings.keep_buffer)
    }),
    ("encode_invalid_numbers", |given, settings| {
        at_most(given, 1)?;
        match given.value(1) {
            Value::Nil => {}
            Value::Boolean(true) => settings.encode_invalid = NonFinite::Literal,
            Value::Boolean(false) => settings.encode_invalid = NonFinite::Reject,
            _ => {
                let chosen = option(given, 1, &["off", "on", "null"])?;
                settings.encode_invalid = [NonFinite::Reject, NonFinite::Literal, NonFinite::Null][chosen];
            }
        }
        match settings.encode_invalid {
            NonFinite::Reject => given.push(false),
            NonFinite::Literal => given.push(true),
            NonFinite::Null => given.push("null"),
        }
    }),
    ("decode_invalid_numbers", |given, settings| {
        at_most(given, 1)?;
        switch(given, 1, &mut settings.decode_invalid)
    }),
];

fn at_most(args: &Arguments<'_>, count: usize) -> Result<()> {
    args.check(args.len() <= count, count + 1, "found too many arguments")
}

fn bounded(args: &Arguments<'_>, at: usize, setting: &mut i64, min: i64, max: i64) -> Result<()> {
    if !args.is_absent(at) {
        let chosen = args.integer(at)?;
        args.check((min..=max).contains(&chosen), 1, &format!("expected integer between {min} and {max}"))?;
        *setting = chosen;
    }
    args.push(*setting)
}

fn switch(args: &Arguments<'_>, at: usize, setting: &mut bool) -> Result<()> {
    match args.value(at) {
        Value::Nil => {}
        Value::Boolean(chosen) => *setting = chosen,
        _ => *setting = option(args, at, &["off", "on"])? == 1,
    }
    args.push(*setting)
}

fn option(args: &Arguments<'_>, at: usize, options: &[&str]) -> Result<usize> {
    let name = args.text(at)?;
    args.charge_bytes(name.len())?;
    let known = options.iter().position(|option| option.as_bytes() == &*name);
    known
        .ok_or_else(|| args.bad_argument(at, &format!("invalid option '{}'", String::from_utf8_lossy(&name))))
}

struct Encoder<'a> {
    lua: &'a Lua<'a>,
    meter: &'a Meter,
    settings: &'a Settings,
    to: Vec<u8>,
}

impl Encoder<'_> {
    fn fail(&self, value: Value<'_>, reason: &str) -> Error {
        raise(format!("Cannot serialise {}: {reason}", type_name(value)))
    }

    fn value(&mut self, value: Value<'_>, depth: i64) -> Result<()> {
        self.meter.charge_value().map_err(stop)?;
        self.meter.check_size(self.to.len()).map_err(stop)?;
        match value {
            Value::String(text) => self.text(text.as_bytes())?,
            Value::Number(number) => self.number(number, value)?,
            Value::Boolean(boolean) => self.to.extend_from_slice(if boolean { b"true" } else { b"false" }),
            Value::Nil | Value::Null => self.to.extend_from_slice(b"null"),
            Value::Table(table) => self.table(table, depth + 1)?,
            value => return Err(self.fail(value, "type not supported")),
        }
        Ok(())
    }

    fn table(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        self.meter.check_depth(depth as usize).map_err(stop)?;
        if depth > self.settings.encode_depth_max.min(DEPTH_MAX) {
            return Err(raise(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let (mut highest, mut items, mut is_array) = (0.0f64, 0.0f64, true);
        for (key, _) in table.pairs(self.lua) {
            self.meter.charge_value().map_err(stop)?;
            match key {
                Value::Number(number) if number >= 1.0 && number.fract() == 0.0 => {
                    highest = highest.max(number)
                }
                _ => {
                    is_array = false;
                    break;
                }
            }
            items += 1.0;
        }
        let settings = self.settings;
        if is_array
            && settings.sparse_ratio > 0
            && highest > items * settings.sparse_ratio as f64
            && highest > settings.sparse_safe as f64
        {
            if !settings.sparse_convert {
                return Err(self.fail(Value::Table(table), "excessively sparse array"));
            }
            is_array = false;
        }
        if is_array && highest > 0.0 { self.array(table, highest, depth) } else { self.object(table, depth) }
    }

    fn array(&mut self, table: Table<'_>, length: f64, depth: i64) -> Result<()> {
        self.to.push(b'[');
        // The C library counts with an `int`.
        for at in 1..=length.min(f64::from(i32::MAX)) as usize {
            if at > 1 {
                self.to.push(b',');
            }
            self.value(table.at(self.lua, at), depth)?;
        }
        self.to.push(b']');
        Ok(())
    }

    fn object(&mut self, table: Table<'_>, depth: i64) -> Result<()> {
        self.to.push(b'{');
        let mut is_first = true;
        for (key, value) in table.pairs(self.lua) {
            if !std::mem::take(&mut is_first) {
                self.to.push(b',');
            }
            match key {
                Value::Number(number) => {
                    self.to.push(b'"');
                    self.number(number, key)?;
                    self.to.push(b'"');
                }
                Value::String(text) => self.text(text.as_bytes())?,
                key => return Err(self.fail(key, "table key must be a number or string")),
            }
            self.to.push(b':');
            self.value(value, depth)?;
        }
        self.to.push(b'}');
        Ok(())
    }

    fn number(&mut self, number: f64, value: Value<'_>) -> Result<()> {
        if !number.is_finite() {
            match self.settings.encode_invalid {
                NonFinite::Reject => return Err(self.fail(value, "must not be NaN or Inf")),
                NonFinite::Literal if number.is_nan() => {
                    self.to.extend_from_slice(b"nan");
                    return Ok(());
                }
                NonFinite::Literal => {}
                NonFinite::Null => {
                    self.to.extend_from_slice(b"null");
                    return Ok(());
                }
            }
        }
        let before = self.to.len();
        numbers::push_general(&mut self.to, number, self.settings.precision as usize);
        self.meter.charge_growth(self.to.len(), self.to.len() - before).map_err(stop)
    }

    fn text(&mut self, text: &[u8]) -> Result<()> {
        self.to.push(b'"');
        for chunk in text.chunks(ESCAPE_CHUNK_BYTES) {
            let before = self.to.len();
            self.escape(chunk);
            self.meter.charge_growth(self.to.len(), self.to.len() - before).map_err(stop)?;
        }
        self.to.push(b'"');
        Ok(())
    }

    fn escape(&mut self, mut text: &[u8]) {
        while let Some(at) =
            text.iter().position(|byte| matches!(byte, 0..=0x1f | b'"' | b'\\' | b'/' | 0x7f))
        {
            self.to.extend_from_slice(&text[..at]);
            let byte = text[at];
            text = &text[at + 1..];
            let escaped: &[u8] = match byte {
                b'"' => b"\\\"",
                b'\\' => b"\\\\",
                b'/' => b"\\/",
                8 => b"\\b",
                9 => b"\\t",
                10 => b"\\n",
                12 => b"\\f",
                13 => b"\\r",
                _ => {
                    let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
                    &[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 0xf)]
                }
            };
            self.to.extend_from_slice(escaped);
        }
        self.to.extend_from_slice(text);
    }
}

enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Bad(&'static str),
}

impl Token<'_> {
    /// The token's name in error messages.
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Bad(reason) => reason,
        }
    }
}

struct Decoder<'a> {
    lua: &'a Lua<'a>,
    meter: &'a Meter,
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    depth: i64,
}

impl<'a> Decoder<'a> {
    fn document(&mut self) -> Result<Value<'a>> {
        let first = self.token();
        let value = self.value(first)?;
        match self.token() {
            (Token::End, _) => Ok(value),
            other => Err(self.unexpected("the end", &other)),
        }
    }

    fn unexpected(&self, wanted: &str, (found, at): &(Token<'a>, usize)) -> Error {
        let (found, at) = (found.name(), at + 1);
        raise(format!("Expected {wanted} but found {found} at character {at}"))
    }

    fn value(&mut self, token: (Token<'a>, usize)) -> Result<Value<'a>> {
        self.meter.charge_value().map_err(stop)?;
        match token.0 {
            Token::Text(text) => self.lua.string(&text),
            Token::Number(number) => Ok(Value::Number(number)),
            Token::Boolean(boolean) => Ok(Value::Boolean(boolean)),
            Token::ObjectBegin => self.object(),
            Token::ArrayBegin => self.array(),
            Token::Null => Ok(Value::Null),
            _ => Err(self.unexpected("value", &token)),
        }
    }

    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        self.meter.check_depth(self.depth as usize).map_err(stop)?;
        if self.depth > self.settings.decode_depth_max.min(DEPTH_MAX) {
            let (depth, at) = (self.depth, self.at);
            let reason = format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(raise(reason));
        }
        Ok(())
    }

    fn object(&mut self) -> Result<Value<'a>> {
        self.descend()?;
        let table = self.lua.new_table(0, 0)?;
        let mut token = self.token();
        if !matches!(token.0, Token::ObjectEnd) {
            loop {
                let Token::Text(key) = token.0 else {
                    return Err(self.unexpected("object key string", &token));
                };
                match self.token() {
                    (Token::Colon, _) => {}
                    other => return Err(self.unexpected("colon", &other)),
                }
                let next = self.token();
                let value = self.value(next)?;
                table.set(self.lua, &*key, value)?;
                match self.token() {
                    (Token::ObjectEnd, _) => break,
                    (Token::Comma, _) => token = self.token(),
                    other => return Err(self.unexpected("comma or object end", &other)),
                }
            }
        }
        self.depth -= 1;
        Ok(Value::Table(table))
    }

    fn array(&mut self) -> Result<Value<'a>> {
        self.descend()?;
        let table = self.lua.new_table(0, 0)?;
        let mut token = self.token();
        if !matches!(token.0, Token::ArrayEnd) {
            for at in 1.. {
                let value = self.value(token)?;
                table.set_at(self.lua, at, value)?;
                match self.token() {
                    (Token::ArrayEnd, _) => break,
                    (Token::Comma, _) => token = self.token(),
                    other => return Err(self.unexpected("comma or array end", &other)),
                }
            }
        }
        self.depth -= 1;
        Ok(Value::Table(table))
    }

    /// The next token, and where it begins.
    fn token(&mut self) -> (Token<'a>, usize) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        let begin = self.at;
        let rest = &self.text[begin..];
        let single = match rest.first() {
            // A NUL ends the input, as in C.
            None | Some(0) => return (Token::End, begin),
            Some(b'{') => Some(Token::ObjectBegin),
            Some(b'}') => Some(Token::ObjectEnd),
            Some(b'[') => Some(Token::ArrayBegin),
            Some(b']') => Some(Token::ArrayEnd),
            Some(b',') => Some(Token::Comma),
            Some(b':') => Some(Token::Colon),
            Some(_) => None,
        };
        if let Some(token) = single {
            self.at += 1;
            return (token, begin);
        }
        let starts_with = |starts_with: &[u8]| rest.starts_with(starts_with);
        let (token, length) = match rest[0] {
            b'"' => return self.text_token(),
            b'-' | b'0'..=b'9' => {
                if !self.settings.decode_invalid && is_invalid_number(rest) {
                    return (Token::Bad("invalid number"), begin);
                }
                return self.number_token();
            }
            _ if starts_with(b"true") => (Token::Boolean(true), 4),
            _ if starts_with(b"false") => (Token::Boolean(false), 5),
            _ if starts_with(b"null") => (Token::Null, 4),
            b'+' | b'i' | b'I' | b'n' | b'N' if self.settings.decode_invalid && is_invalid_number(rest) => {
                return self.number_token();
            }
            _ => (Token::Bad("invalid token"), 0),
        };
        self.at += length;
        (token, begin)
    }

    fn number_token(&mut self) -> (Token<'a>, usize) {
        let begin = self.at;
        match numbers::parse_prefix(&self.text[begin..]) {
            Some((number, taken)) => {
                self.at += taken;
                (Token::Number(number), begin)
            }
            None => (Token::Bad("invalid number"), begin),
        }
    }

    fn text_token(&mut self) -> (Token<'a>, usize) {
        let begin = self.at;
        self.at += 1;
        // A string without escapes needs no copy.
        let rest = &self.text[self.at..];
        let plain =
            &rest[..rest.iter().position(|byte| matches!(byte, 0 | b'"' | b'\\')).unwrap_or(rest.len())];
        self.at += plain.len();
        if rest.get(plain.len()) == Some(&b'"') {
            self.at += 1;
            return (Token::Text(plain.into()), begin);
        }
        let mut text = plain.to_vec();
        loop {
            match self.text.get(self.at) {
                None | Some(0) => return (Token::Bad("unexpected end of string"), self.at),
                Some(b'"') => break,
                Some(b'\\') => match self.text.get(self.at + 1) {
                    Some(b'u') => match self.unicode() {
                        Some(character) => {
                            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                            continue;
                        }
                        None => return (Token::Bad("invalid unicode escape code"), self.at),
                    },
                    Some(b'b') => text.push(8),
                    Some(b't') => text.push(9),
                    Some(b'n') => text.push(10),
                    Some(b'f') => text.push(12),
                    Some(b'r') => text.push(13),
                    Some(byte @ (b'"' | b'\\' | b'/')) => text.push(*byte),
                    _ => return (Token::Bad("invalid escape code"), self.at),
                },
                Some(byte) => {
                    text.push(*byte);
                    self.at += 1;
                    continue;
                }
            }
            self.at += 2;
        }
        self.at += 1;
        (Token::Text(text.into()), begin)
    }

    /// Decodes a `\u` escape, or a surrogate pair of two, and advances past it.
    fn unicode(&mut self) -> Option<char> {
        let unit = |at: usize| -> Option<u32> {
            let digits = self.text.get(at..at + 4)?;
            digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
        };
        let first = unit(self.at + 2)?;
        if first & 0xf800 != 0xd800 {
            self.at += 6;
            return char::from_u32(first);
        }
        if first & 0x400 != 0 || self.text.get(self.at + 6..self.at + 8) != Some(b"\\u") {
            return None;
        }
        let second = unit(self.at + 8)?;
        if second & 0xfc00 != 0xdc00 {
            return None;
        }
        self.at += 12;
        char::from_u32((((first & 0x3ff) << 10) | (second & 0x3ff)) + 0x10000)
    }
}

/// True for number syntax that C accepts and JSON doesn't.
fn is_invalid_number(text: &[u8]) -> bool {
    if text.first() == Some(&b'+') {
        return true;
    }
    let text = text.strip_prefix(b"-").unwrap_or(text);
    match text.first() {
        Some(b'0') => text.get(1).is_some_and(|byte| byte | 0x20 == b'x' || byte.is_ascii_digit()),
        Some(byte) if *byte <= b'9' => false,
        _ => {
            let begins = |prefix: &[u8]| text.len() >= 3 && text[..3].eq_ignore_ascii_case(prefix);
            begins(b"inf") || begins(b"nan")
        }
    }
}
