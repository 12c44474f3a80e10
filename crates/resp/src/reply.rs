//! The reply encoder. `Writer` uses the client's protocol version and downgrades RESP3 types to RESP2 as
//! Redis does, so a handler needs only one code path.

use crate::Frame;
use crate::number::{IntegerText, as_integer, push_double, push_integer};
use alloc::string::String;
use alloc::vec::Vec;
use base::meter::Meter;
use core::fmt::{self, Display, Write};

/// The protocol version that a client chose with HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// RESP2, the default for a new connection.
    #[default]
    Resp2,
    /// RESP3: adds maps, sets, doubles, booleans and pushes.
    Resp3,
}

/// Enough for the type, the length and the line ends of one string.
const FRAMING_BYTES: usize = 16;

/// Appends replies to a connection's output. With a meter, the writer first charges each element to the
/// request's memory allowance. Once the meter has refused an element, the writer only counts the rest, and
/// its caller must discard the incomplete reply.
#[derive(Debug)]
pub struct Writer<'a> {
    to: &'a mut Vec<u8>,
    protocol: Protocol,
    meter: Meter<'a>,
}

impl<'a> Writer<'a> {
    /// Appends to `to`.
    pub fn new(to: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { to, protocol, meter: Meter::NONE }
    }

    /// Charges the bytes of all further elements to `meter`, which enforces the request's memory allowance.
    #[inline]
    pub fn set_meter(&mut self, meter: Meter<'a>) {
        self.meter = meter;
    }

    /// The meter that the elements are charged to.
    pub fn meter(&self) -> Meter<'a> {
        self.meter
    }

    /// The protocol version being written.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The buffer's length, including bytes from before this writer was created.
    pub fn position(&self) -> usize {
        self.to.len()
    }

    /// Reserves room for a collection of `count` strings with this total length. Growing a large buffer step
    /// by step would leave freed allocations as large as the buffer itself.
    #[inline]
    pub fn reserve_strings(&mut self, count: usize, bytes: usize) {
        let bytes = bytes + (count + 1) * FRAMING_BYTES;
        if bytes <= self.meter.work_bytes_left() {
            // The reservation is only an optimization, so a failure is ignored.
            let _ = self.to.try_reserve(bytes);
        }
    }

    /// Discards everything after `position`, as when a command fails halfway.
    pub fn truncate(&mut self, position: usize) {
        self.to.truncate(position);
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// A simple string. Line breaks become spaces.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// An error: its code, a space and the message. Line breaks become spaces.
    pub fn error(&mut self, text: impl Display) {
        self.line(b'-', text);
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.element(b':', value);
    }

    /// An unsigned integer, saturated to `i64::MAX`.
    #[inline]
    pub fn count(&mut self, value: u64) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, value: &[u8]) {
        if self.charge(value.len()) {
            self.push_bulk(value);
        }
    }

    /// A bulk string of `length` bytes, which come as several slices.
    pub fn bulk_of_pieces<'p>(&mut self, length: usize, pieces: impl Iterator<Item = &'p [u8]>) {
        if !self.charge(length) {
            return;
        }
        self.to.reserve(length + FRAMING_BYTES);
        self.header(b'$', length as i64);
        pieces.for_each(|piece| self.to.extend_from_slice(piece));
        self.to.extend_from_slice(b"\r\n");
    }

    /// A bulk string, from a `str`.
    pub fn text(&mut self, value: &str) {
        self.bulk(value.as_bytes());
    }

    /// A bulk string, or null.
    #[inline]
    pub fn bulk_or_null(&mut self, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bulk(value),
            None => self.null(),
        }
    }

    /// Null; in RESP2, a null bulk string.
    #[inline]
    pub fn null(&mut self) {
        self.raw(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n".as_slice(),
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Null; in RESP2, a null array.
    pub fn null_array(&mut self) {
        self.raw(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n".as_slice(),
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// An array header. `count` elements must follow.
    #[inline]
    pub fn array(&mut self, count: usize) {
        self.element(b'*', count as i64);
    }

    /// A map header. `pairs` keys must follow, each with its value. In RESP2, a flat array.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.element(b'*', 2 * pairs as i64),
            Protocol::Resp3 => self.element(b'%', pairs as i64),
        }
    }

    /// A set header for `count` elements; in RESP2, an array.
    pub fn set(&mut self, count: usize) {
        self.element(if self.protocol == Protocol::Resp2 { b'*' } else { b'~' }, count as i64);
    }

    /// A push header for `count` elements; in RESP2, an array.
    pub fn push(&mut self, count: usize) {
        self.element(if self.protocol == Protocol::Resp2 { b'*' } else { b'>' }, count as i64);
    }

    /// A double; in RESP2, a bulk string.
    pub fn double(&mut self, value: f64) {
        if !self.charge(FRAMING_BYTES) {
            return;
        }
        match self.protocol {
            Protocol::Resp3 => {
                self.to.push(b',');
                push_double(self.to, value);
                self.to.extend_from_slice(b"\r\n");
            }
            Protocol::Resp2 if let Some(integer) = as_integer(value) => {
                self.push_bulk(IntegerText::new(integer).as_bytes());
            }
            Protocol::Resp2 => {
                let start = self.to.len();
                push_double(self.to, value);
                let length = self.to.len() - start;
                self.to.extend_from_slice(b"\r\n");
                // The length is only known now. Append the header (at most two digits, since no double
                // exceeds 99 characters) and rotate it to the front.
                let header_start = self.to.len();
                self.header(b'$', length as i64);
                let header = self.to.len() - header_start;
                self.to[start..].rotate_right(header);
            }
        }
    }

    /// A boolean; in RESP2, 1 or 0.
    pub fn bool(&mut self, value: bool) {
        self.raw(match (self.protocol, value) {
            (Protocol::Resp2, false) => b":0\r\n",
            (Protocol::Resp2, true) => b":1\r\n",
            (Protocol::Resp3, false) => b"#f\r\n",
            (Protocol::Resp3, true) => b"#t\r\n",
        });
    }

    /// A big number in decimal; in RESP2, a bulk string.
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.text(digits),
            Protocol::Resp3 => self.line(b'(', digits),
        }
    }

    /// A verbatim string with its format (`txt`, `mkd`); in RESP2, a bulk string.
    pub fn verbatim(&mut self, format: [u8; 3], text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 if !self.charge(text.len()) => {}
            Protocol::Resp3 => {
                self.header(b'=', text.len() as i64 + 4);
                self.to.extend_from_slice(&format);
                self.to.push(b':');
                self.to.extend_from_slice(text);
                self.to.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Replies already encoded in this protocol version, such as those from another node or a cache.
    #[inline]
    pub fn raw(&mut self, replies: &[u8]) {
        if self.charge(replies.len()) {
            self.to.extend_from_slice(replies);
        }
    }

    /// A parsed value, in this writer's protocol.
    pub fn frame(&mut self, frame: &Frame) {
        match frame {
            Frame::Simple(text) => self.simple(&String::from_utf8_lossy(text)),
            Frame::Error(text) => self.error(String::from_utf8_lossy(text)),
            Frame::Integer(number) => self.integer(*number),
            Frame::Bulk(bytes) => self.bulk(bytes),
            Frame::Null => self.null(),
            Frame::NullArray => self.null_array(),
            Frame::Array(all) => self.array(all.len()),
            Frame::Map(pairs) => self.map(pairs.len()),
            Frame::Set(all) => self.set(all.len()),
            Frame::Push(all) => self.push(all.len()),
            Frame::Double(number) => self.double(*number),
            Frame::Bool(value) => self.bool(*value),
            Frame::BigNumber(digits) => self.big_number(&String::from_utf8_lossy(digits)),
            Frame::Verbatim { format, text } => self.verbatim(*format, text),
        }
        match frame {
            Frame::Array(all) | Frame::Set(all) | Frame::Push(all) => {
                all.iter().for_each(|element| self.frame(element))
            }
            Frame::Map(pairs) => {
                pairs.iter().flat_map(|(key, value)| [key, value]).for_each(|part| self.frame(part))
            }
            _ => {}
        }
    }

    /// Charges an element with `bytes` of content to the memory allowance. Returns whether it may be written.
    #[inline]
    fn charge(&self, bytes: usize) -> bool {
        self.meter.charge_work(bytes + FRAMING_BYTES).is_ok()
    }

    /// Appends a bulk string that is already charged.
    #[inline(always)]
    fn push_bulk(&mut self, value: &[u8]) {
        self.to.reserve(value.len() + FRAMING_BYTES);
        self.header(b'$', value.len() as i64);
        self.to.extend_from_slice(value);
        self.to.extend_from_slice(b"\r\n");
    }

    /// An element that consists of its header.
    #[inline(always)]
    fn element(&mut self, kind: u8, value: i64) {
        if self.charge(0) {
            self.header(kind, value);
        }
    }

    #[inline(always)]
    fn header(&mut self, kind: u8, value: i64) {
        // Most lengths are small, and a slice of fixed size is copied with a single store.
        match value {
            0..=9 => self.to.extend_from_slice(&[kind, b'0' + value as u8, b'\r', b'\n']),
            10..=99 => {
                let (tens, ones) = (value as u8 / 10, value as u8 % 10);
                self.to.extend_from_slice(&[kind, b'0' + tens, b'0' + ones, b'\r', b'\n']);
            }
            _ => self.long_header(kind, value),
        }
    }

    fn long_header(&mut self, kind: u8, value: i64) {
        self.to.push(kind);
        push_integer(self.to, value);
        self.to.extend_from_slice(b"\r\n");
    }

    fn line(&mut self, kind: u8, text: impl Display) {
        if !self.charge(0) {
            return;
        }
        self.to.push(kind);
        // `OneLine` never fails. If the `Display` impl does, the text is just shorter.
        let _ = write!(OneLine(self.to), "{text}");
        self.to.extend_from_slice(b"\r\n");
    }
}

/// Replaces CR and LF with spaces, so that text from a client can't inject a reply.
struct OneLine<'a>(&'a mut Vec<u8>);

impl Write for OneLine<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let start = self.0.len();
        self.0.extend_from_slice(text.as_bytes());
        for byte in &mut self.0[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
