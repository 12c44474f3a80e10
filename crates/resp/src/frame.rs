//! The client-side reply parser, for tests, simulated clients and the command line. A `Frame` owns its bytes,
//! so it is not meant for the server's hot path.

use crate::number::parse_integer;
use alloc::vec::Vec;
use core::fmt;

/// The maximum nesting depth. Deeper frames are rejected so that they can't exhaust the stack.
pub const DEPTH_MAX: usize = 64;

/// A RESP2 or RESP3 value.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// A simple string.
    Simple(Vec<u8>),
    /// A simple error or a bulk error.
    Error(Vec<u8>),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// A RESP3 null, or a RESP2 null bulk string.
    Null,
    /// A null array; RESP2 only.
    NullArray,
    /// An array.
    Array(Vec<Frame>),
    /// A map, in wire order.
    Map(Vec<(Frame, Frame)>),
    /// A set, in wire order.
    Set(Vec<Frame>),
    /// An out-of-band push message.
    Push(Vec<Frame>),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Bool(bool),
    /// An integer of any size, in decimal.
    BigNumber(Vec<u8>),
    /// A verbatim string.
    Verbatim {
        /// `txt` or `mkd`.
        format: [u8; 3],
        /// The text.
        text: Vec<u8>,
    },
}

/// Malformed input, with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameError(pub &'static str);

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the reply can't be read: {}", self.0)
    }
}

impl core::error::Error for FrameError {}

impl Frame {
    /// Parses one frame from the front of `input`. Returns it with its size in bytes, or `None` if it is
    /// incomplete.
    ///
    /// Attributes are skipped. The parser is not incremental: each call starts at the frame's first byte.
    pub fn parse(input: &[u8]) -> Result<Option<(Frame, usize)>, FrameError> {
        let mut parser = Parser { input, at: 0 };
        Ok(parser.frame(DEPTH_MAX)?.map(|frame| (frame, parser.at)))
    }

    /// The bytes of a simple, bulk or verbatim string, or of a big number.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Frame::Simple(bytes) | Frame::Bulk(bytes) | Frame::BigNumber(bytes) => Some(bytes),
            Frame::Verbatim { text, .. } => Some(text),
            _ => None,
        }
    }

    /// The elements of an array, set or push.
    pub fn elements(&self) -> Option<&[Frame]> {
        match self {
            Frame::Array(elements) | Frame::Set(elements) | Frame::Push(elements) => Some(elements),
            _ => None,
        }
    }

    /// The error's text, if this frame is an error.
    pub fn error(&self) -> Option<alloc::borrow::Cow<'_, str>> {
        match self {
            Frame::Error(text) => Some(alloc::string::String::from_utf8_lossy(text)),
            _ => None,
        }
    }

    /// The kind of an error reply.
    pub fn error_kind(&self) -> Option<crate::ErrorKind> {
        self.error().map(|error| crate::ErrorKind::of(&error))
    }
}

struct Parser<'a> {
    input: &'a [u8],
    at: usize,
}

/// The result of a parsing step: `None` if the input is incomplete.
type Step<T> = Result<Option<T>, FrameError>;

/// Unwraps a step's value, or returns early if it failed or is incomplete.
macro_rules! whole {
    ($step:expr) => {
        match $step? {
            Some(value) => value,
            None => return Ok(None),
        }
    };
}

impl<'a> Parser<'a> {
    fn frame(&mut self, depth: usize) -> Step<Frame> {
        let Some(depth) = depth.checked_sub(1) else { return Err(FrameError("it is nested too deep")) };
        let Some(&kind) = self.input.get(self.at) else { return Ok(None) };
        if !b"+-:$*_#,(!=%~>|".contains(&kind) {
            return Err(FrameError("unknown type byte"));
        }
        self.at += 1;
        let line = whole!(self.line());
        Ok(Some(match kind {
            b'+' => Frame::Simple(line.to_vec()),
            b'-' => Frame::Error(line.to_vec()),
            b':' => Frame::Integer(integer(line)?),
            b'(' => Frame::BigNumber(line.to_vec()),
            b'_' => Frame::Null,
            b'#' => match line {
                b"t" => Frame::Bool(true),
                b"f" => Frame::Bool(false),
                _ => return Err(FrameError("a boolean is neither t nor f")),
            },
            b',' => Frame::Double(double(line)?),
            b'$' if line == b"-1" => Frame::Null,
            b'*' if line == b"-1" => Frame::NullArray,
            b'$' => Frame::Bulk(whole!(self.body(line)).to_vec()),
            b'!' => Frame::Error(whole!(self.body(line)).to_vec()),
            b'=' => match whole!(self.body(line)) {
                [a, b, c, b':', text @ ..] => Frame::Verbatim { format: [*a, *b, *c], text: text.to_vec() },
                _ => return Err(FrameError("a verbatim text has no format")),
            },
            b'*' => Frame::Array(whole!(self.elements(line, depth))),
            b'~' => Frame::Set(whole!(self.elements(line, depth))),
            b'>' => Frame::Push(whole!(self.elements(line, depth))),
            b'%' => Frame::Map(whole!(self.pairs(line, depth))),
            _ => {
                whole!(self.pairs(line, depth));
                whole!(self.frame(depth))
            }
        }))
    }

    fn line(&mut self) -> Step<&'a [u8]> {
        let rest = &self.input[self.at..];
        let Some(end) = rest.iter().position(|&byte| byte == b'\r') else { return Ok(None) };
        match rest.get(end + 1) {
            None => Ok(None),
            Some(b'\n') => {
                self.at += end + 2;
                Ok(Some(&rest[..end]))
            }
            Some(_) => Err(FrameError("CR is not followed by LF")),
        }
    }

    fn body(&mut self, length: &[u8]) -> Step<&'a [u8]> {
        let length = count(length)?;
        let rest = &self.input[self.at..];
        let Some(with_end) = length.checked_add(2).and_then(|end| rest.get(..end)) else { return Ok(None) };
        let Some(body) = with_end.strip_suffix(b"\r\n") else {
            return Err(FrameError("a bulk string is longer than its declared length"));
        };
        self.at += with_end.len();
        Ok(Some(body))
    }

    fn elements(&mut self, length: &[u8], depth: usize) -> Step<Vec<Frame>> {
        let length = count(length)?;
        let mut elements = Vec::new();
        for _ in 0..length {
            elements.push(whole!(self.frame(depth)));
        }
        Ok(Some(elements))
    }

    fn pairs(&mut self, length: &[u8], depth: usize) -> Step<Vec<(Frame, Frame)>> {
        let length = count(length)?;
        let mut pairs = Vec::new();
        for _ in 0..length {
            let key = whole!(self.frame(depth));
            pairs.push((key, whole!(self.frame(depth))));
        }
        Ok(Some(pairs))
    }
}

fn integer(text: &[u8]) -> Result<i64, FrameError> {
    parse_integer(text.strip_prefix(b"+").unwrap_or(text)).ok_or(FrameError("invalid integer"))
}

fn count(text: &[u8]) -> Result<usize, FrameError> {
    integer(text)?.try_into().map_err(|_| FrameError("a length is negative"))
}

fn double(text: &[u8]) -> Result<f64, FrameError> {
    core::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(FrameError("invalid double"))
}

#[cfg(test)]
mod tests;
