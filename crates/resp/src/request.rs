//! The incremental request parser, for arrays of bulk strings and for inline commands.
//!
//! `Reader` doesn't buffer input. The caller owns the connection's buffer, passes the unconsumed bytes to
//! `Reader::next` whenever more arrive, and gets the arguments as slices of it. The reader remembers its
//! position, so a request that arrives in thousands of chunks is parsed once. Declared lengths are checked
//! against the limits before the data arrives, and no memory is reserved for them.

use crate::number::INTEGER_CHARS_MAX;
use alloc::vec::Vec;
use core::fmt;

/// The maximum length of an inline command.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// The most arguments of one command (`command-words-max`). A log entry can't hold so many arguments, unless
/// they are shorter than four bytes.
pub const ARGS_MAX: usize = 8 * 1024 * 1024;
/// The longest bulk string, `proto-max-bulk-len`.
pub const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// The maximum total size of a command: `client-query-buffer-limit`, unless that is set lower.
pub const COMMAND_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// The most arguments of a command from an unauthenticated client.
pub const UNAUTHENTICATED_ARGS_MAX: usize = 10;
/// The longest bulk string from an unauthenticated client.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * 1024;

/// The argument capacity that a reader retains between commands. Any excess from a huge command is freed.
const RETAINED_ARGS_MAX: usize = 128;

/// Limits on a client's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most arguments of one command.
    pub args_max: usize,
    /// The longest bulk string.
    pub bulk_bytes_max: usize,
    /// The longest inline line.
    pub inline_bytes_max: usize,
    /// The maximum total size of a command; below 4 GiB.
    pub command_bytes_max: usize,
    /// Whether the tighter limits for unauthenticated clients apply, with their own errors.
    pub unauthenticated: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            args_max: ARGS_MAX,
            bulk_bytes_max: BULK_BYTES_MAX,
            inline_bytes_max: INLINE_BYTES_MAX,
            command_bytes_max: COMMAND_BYTES_MAX,
            unauthenticated: false,
        }
    }
}

/// The result of `Reader::next`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A complete command. Its arguments are available from [`Reader::args`] until the next call, whose input
    /// must start after it.
    Command {
        /// The command's size in bytes.
        consumed: usize,
    },
    /// An empty line, an empty array, or a part of a discarded command. The next input must start after it.
    Empty {
        /// The size of the skipped input in bytes.
        consumed: usize,
    },
    /// More input is needed. The next call must pass the same bytes with more appended.
    Incomplete {
        /// The minimum number of missing bytes, never zero. It comes from a length that the client declared:
        /// use it as a hint for growing the buffer, but never reserve that much.
        needed: usize,
    },
}

/// A protocol violation. The client gets the error and is disconnected, because the start of its next command
/// is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// The argument count isn't a valid number.
    MultibulkLength,
    /// The argument count exceeds this limit.
    TooManyArgs(usize),
    /// The argument count is too large for an unauthenticated client.
    UnauthenticatedMultibulkLength,
    /// An argument's length isn't a number, or is negative or too large.
    BulkLength,
    /// An argument's length is too large for an unauthenticated client.
    UnauthenticatedBulkLength,
    /// An argument starts with this byte instead of `$`.
    ExpectedDollar(u8),
    /// An argument isn't followed by CRLF.
    ExpectedLineEnd,
    /// An inline line is too long.
    TooBigInline,
    /// The command's total size is too large.
    TooBigCommand,
    /// The quotes of an inline line don't match.
    UnbalancedQuotes,
    /// An HTTP request, as a browser can be tricked into sending (cross-protocol scripting).
    Http,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            ProtocolError::MultibulkLength => "invalid multibulk length",
            ProtocolError::TooManyArgs(limit) => {
                return write!(
                    f,
                    "Protocol error: invalid multibulk length: at most {limit} words (command-words-max)"
                );
            }
            ProtocolError::UnauthenticatedMultibulkLength => "unauthenticated multibulk length",
            ProtocolError::BulkLength => "invalid bulk length",
            ProtocolError::UnauthenticatedBulkLength => "unauthenticated bulk length",
            ProtocolError::ExpectedDollar(byte) => {
                // A control byte would end or garble the error line that carries it.
                let shown = match *byte {
                    b'\r' | b'\n' => ' ',
                    byte if byte.is_ascii_graphic() || byte == b' ' => char::from(byte),
                    _ => '?',
                };
                return write!(f, "Protocol error: expected '$', got '{shown}'");
            }
            ProtocolError::ExpectedLineEnd => "expected CRLF after bulk string",
            ProtocolError::TooBigInline => "too big inline request",
            ProtocolError::TooBigCommand => "too big request (client-query-buffer-limit)",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
            ProtocolError::Http => "this is not an HTTP port",
        };
        write!(f, "Protocol error: {text}")
    }
}

impl core::error::Error for ProtocolError {}

/// The byte range of an argument.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: u32,
    end: u32,
}

/// The parser's state: the next expected item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// A new command.
    Start,
    /// The end of an inline command. The first `searched` bytes contain no line end.
    Inline { searched: usize },
    /// `$` and an argument's length.
    Header,
    /// An argument of this length.
    Body { length: usize },
    /// The rest of a refused command: this many bytes, and then its other arguments.
    Discard { bytes: usize },
}

/// Reads the requests of one connection.
#[derive(Debug)]
pub struct Reader {
    limits: Limits,
    stage: Stage,
    /// The offset at which the current stage starts, from the command's first byte.
    at: usize,
    /// The number of declared arguments not yet read.
    args_left: usize,
    spans: Vec<Span>,
    /// The arguments of an inline command, with quotes and escapes resolved.
    unquoted: Vec<u8>,
    inline: bool,
}

impl Default for Reader {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl Reader {
    /// A reader for a connection with these limits.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            stage: Stage::Start,
            at: 0,
            args_left: 0,
            spans: Vec::new(),
            unquoted: Vec::new(),
            inline: false,
        }
    }

    /// Changes the limits from the next argument on, as after AUTH.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Parses one command from `input`, which holds all unconsumed bytes and starts at a command's first
    /// byte. After [`Progress::Incomplete`], pass the same bytes again with more appended.
    #[inline(always)]
    pub fn next(&mut self, input: &[u8]) -> Result<Progress, ProtocolError> {
        if self.stage == Stage::Start {
            match input {
                [] => return Ok(Progress::Incomplete { needed: 1 }),
                [b'*', ..] => match self.start_array(input)? {
                    Some(progress) => return Ok(progress),
                    None => return self.read_args(input),
                },
                _ => {
                    self.begin();
                    self.inline = true;
                    self.stage = Stage::Inline { searched: 0 };
                }
            }
        }
        match self.stage {
            Stage::Inline { searched } => self.read_inline(input, searched),
            Stage::Discard { bytes } => self.discard_input(input, bytes),
            _ => self.read_args(input),
        }
    }

    /// Discards the incomplete array of bulk strings that [`Reader::next`] has just reported. Further calls
    /// report all of the command's bytes as [`Progress::Empty`], so that the caller needn't keep them.
    /// Returns false if the reader isn't in the middle of such a command.
    pub fn discard_command(&mut self) -> bool {
        let bytes = match self.stage {
            Stage::Header => self.at,
            Stage::Body { length } => {
                self.args_left -= 1;
                self.at + length + 2
            }
            Stage::Start | Stage::Inline { .. } | Stage::Discard { .. } => return false,
        };
        self.begin();
        self.stage = Stage::Discard { bytes };
        true
    }

    /// Skips the next `bytes` of a discarded command, or else its next argument.
    #[cold]
    fn discard_input(&mut self, input: &[u8], mut bytes: usize) -> Result<Progress, ProtocolError> {
        if bytes == 0 {
            let Some(length) = self.header(input)? else { return Ok(Progress::Incomplete { needed: 1 }) };
            (bytes, self.at, self.args_left) = (self.at + length + 2, 0, self.args_left - 1);
        }
        let consumed = bytes.min(input.len());
        let is_done = consumed == bytes && self.args_left == 0;
        self.stage = if is_done { Stage::Start } else { Stage::Discard { bytes: bytes - consumed } };
        Ok(if consumed == 0 { Progress::Incomplete { needed: 1 } } else { Progress::Empty { consumed } })
    }

    /// True if a command has been started but is incomplete.
    #[inline]
    pub fn is_mid_command(&self) -> bool {
        self.stage != Stage::Start
    }

    /// The length that an incomplete command will have at the end of its current argument, as the client has
    /// declared it. Zero if the input doesn't end within an argument.
    pub fn declared_bytes(&self) -> usize {
        if let Stage::Body { length } = self.stage { self.at + length + 2 } else { 0 }
    }

    /// The command's number of arguments, including its name.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there is no command.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// One argument of the command that [`Reader::next`] found in `input`.
    ///
    /// # Panics
    /// If `index` is out of range, or `input` isn't the buffer that the command was parsed from.
    #[inline]
    pub fn arg<'a>(&'a self, input: &'a [u8], index: usize) -> &'a [u8] {
        let Span { start, end } = self.spans[index];
        let from = if self.inline { &self.unquoted } else { input };
        &from[start as usize..end as usize]
    }

    /// The arguments of the command that [`Reader::next`] found in `input`, starting with its name.
    #[inline]
    pub fn args<'a>(&'a self, input: &'a [u8]) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let from = if self.inline { &self.unquoted } else { input };
        self.spans.iter().map(move |span| &from[span.start as usize..span.end as usize])
    }

    /// Frees the memory of the last command, whose arguments can then no longer be read. Call it when a
    /// connection's input has ended for now, since thousands of connections may stay idle.
    #[inline]
    pub fn release_command(&mut self) {
        if !self.is_mid_command() {
            self.begin();
        }
    }

    /// Resets the state for a new command.
    #[inline]
    fn begin(&mut self) {
        self.spans.clear();
        if self.spans.capacity() > RETAINED_ARGS_MAX {
            self.spans.shrink_to(RETAINED_ARGS_MAX);
        }
        if self.inline {
            self.inline = false;
            self.unquoted = Vec::new();
        }
        self.at = 0;
    }

    /// Parses `*` and the argument count. Returns `None` if arguments follow, and otherwise the call's
    /// result.
    #[inline]
    fn start_array(&mut self, input: &[u8]) -> Result<Option<Progress>, ProtocolError> {
        let (count, next) = match read_header(input, 1) {
            Header::Value(count, next) => (count, next),
            Header::Incomplete => return Ok(Some(Progress::Incomplete { needed: 1 })),
            Header::Invalid => return Err(ProtocolError::MultibulkLength),
        };
        self.begin();
        if count <= 0 {
            return Ok(Some(Progress::Empty { consumed: next }));
        }
        let count = usize::try_from(count).map_err(|_| ProtocolError::MultibulkLength)?;
        if count > self.limits.args_max {
            return Err(ProtocolError::TooManyArgs(self.limits.args_max));
        }
        if self.limits.unauthenticated && count > UNAUTHENTICATED_ARGS_MAX {
            return Err(ProtocolError::UnauthenticatedMultibulkLength);
        }
        self.args_left = count;
        self.at = next;
        self.stage = Stage::Header;
        Ok(None)
    }

    /// Parses arguments until the command is complete or the input ends.
    fn read_args(&mut self, input: &[u8]) -> Result<Progress, ProtocolError> {
        loop {
            let length = match self.stage {
                Stage::Body { length } => length,
                _ => match self.header(input)? {
                    Some(length) => length,
                    None => return Ok(Progress::Incomplete { needed: 1 }),
                },
            };
            let end = self.at + length;
            match input.get(end..end + 2) {
                Some(b"\r\n") => {}
                Some(_) => return Err(ProtocolError::ExpectedLineEnd),
                None => {
                    self.stage = Stage::Body { length };
                    return Ok(Progress::Incomplete { needed: end + 2 - input.len() });
                }
            }
            // `header` has limited the command to less than 4 GiB.
            self.spans.push(Span { start: self.at as u32, end: end as u32 });
            self.at = end + 2;
            self.args_left -= 1;
            if self.args_left == 0 {
                self.stage = Stage::Start;
                return Ok(Progress::Command { consumed: self.at });
            }
            self.stage = Stage::Header;
        }
    }

    /// Parses `$` and a length, and advances past them. Returns `None` if the header is incomplete.
    #[inline(always)]
    fn header(&mut self, input: &[u8]) -> Result<Option<usize>, ProtocolError> {
        match input.get(self.at) {
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::ExpectedDollar(other)),
            None => return Ok(None),
        }
        let (length, next) = match read_header(input, self.at + 1) {
            Header::Value(length, next) => (length, next),
            Header::Incomplete => return Ok(None),
            Header::Invalid => return Err(ProtocolError::BulkLength),
        };
        let length = usize::try_from(length).map_err(|_| ProtocolError::BulkLength)?;
        if length > self.limits.bulk_bytes_max {
            return Err(ProtocolError::BulkLength);
        }
        if self.limits.unauthenticated && length > UNAUTHENTICATED_BULK_BYTES_MAX {
            return Err(ProtocolError::UnauthenticatedBulkLength);
        }
        let command_bytes_max = self.limits.command_bytes_max.min(u32::MAX as usize - 2);
        if next.saturating_add(length) > command_bytes_max {
            return Err(ProtocolError::TooBigCommand);
        }
        self.at = next;
        Ok(Some(length))
    }

    /// Reads an inline command, whose first `searched` bytes have no line end.
    fn read_inline(&mut self, input: &[u8], searched: usize) -> Result<Progress, ProtocolError> {
        let limit = self.limits.inline_bytes_max;
        let Some(end) = input[searched..].iter().position(|&byte| byte == b'\n').map(|at| searched + at)
        else {
            if input.len() > limit {
                return Err(ProtocolError::TooBigInline);
            }
            self.stage = Stage::Inline { searched: input.len() };
            return Ok(Progress::Incomplete { needed: 1 });
        };
        if end > limit {
            return Err(ProtocolError::TooBigInline);
        }
        self.stage = Stage::Start;
        let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
        split_line(line, &mut self.unquoted, &mut self.spans)?;
        let consumed = end + 1;
        match self.args(input).next() {
            None => Ok(Progress::Empty { consumed }),
            Some(name) if name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:") => {
                Err(ProtocolError::Http)
            }
            Some(_) => Ok(Progress::Command { consumed }),
        }
    }
}

/// The result of parsing a number and its CRLF.
enum Header {
    /// The number, and the offset after the CRLF.
    Value(i64, usize),
    /// More input is needed.
    Incomplete,
    /// Not a valid number.
    Invalid,
}

/// Parses a canonical decimal number and CRLF at `at`. Partial input is validated too, so an endless header
/// is rejected after 20 bytes.
#[inline(always)]
fn read_header(input: &[u8], at: usize) -> Header {
    // Nearly every header is one or two digits.
    match input[at..] {
        [a @ b'0'..=b'9', b'\r', b'\n', ..] => Header::Value(i64::from(a - b'0'), at + 3),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Header::Value(i64::from(a - b'0') * 10 + i64::from(b - b'0'), at + 4)
        }
        _ => read_any_header(input, at),
    }
}

/// The general case of `read_header`.
fn read_any_header(input: &[u8], at: usize) -> Header {
    let rest = &input[at..];
    let sign = usize::from(rest.first() == Some(&b'-'));
    let digits = rest[sign..].iter().take(INTEGER_CHARS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    let end = sign + digits;
    let no_number = digits == 0 || digits == INTEGER_CHARS_MAX;
    let leading_zero = rest.get(sign) == Some(&b'0') && end > 1;
    match &rest[end..] {
        _ if leading_zero || digits == INTEGER_CHARS_MAX => Header::Invalid,
        [] => Header::Incomplete,
        _ if no_number => Header::Invalid,
        [b'\r'] => Header::Incomplete,
        [b'\r', b'\n', ..] => match crate::number::parse_integer(&rest[..end]) {
            Some(value) => Header::Value(value, at + end + 2),
            None => Header::Invalid,
        },
        _ => Header::Invalid,
    }
}

/// Looks ahead at pipelined commands, for prefetching. Yields each command's first argument after the name or
/// the subcommand, usually its key, with the offset at which the command ends.
///
/// The look-ahead is cheap and validates nothing. It stops at the first command that isn't a complete array
/// of bulk strings.
pub fn peek_keys(input: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut end = 0;
    core::iter::from_fn(move || {
        let rest = input.get(end..)?;
        let (count, mut at) = peek_header(rest, b'*')?;
        let (mut key, mut key_index): (&[u8], _) = (&[], 1);
        for index in 0..count {
            let header = rest.get(at..)?;
            let (length, start) = peek_header(header, b'$')?;
            let body = header.get(start..start + length)?;
            if index == key_index {
                key = body;
            } else if index == 0 && has_key_after_subcommand(body) {
                key_index = 2;
            }
            at += start + length + 2;
        }
        end += at;
        Some((key, end))
    })
}

#[inline]
fn has_key_after_subcommand(name: &[u8]) -> bool {
    ["object", "memory", "xinfo", "xgroup"].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Parses a header of type `kind`. Returns its number and the offset after it.
#[inline(always)]
fn peek_header(input: &[u8], kind: u8) -> Option<(usize, usize)> {
    if *input.first()? != kind {
        return None;
    }
    match read_header(input, 1) {
        Header::Value(value, next) => Some((usize::try_from(value).ok()?, next)),
        Header::Incomplete | Header::Invalid => None,
    }
}

/// Splits an inline command as Redis does: at white space, with escapes in `"…"` and only `\'` in `'…'`. A
/// NUL ends the line.
fn split_line(line: &[u8], into: &mut Vec<u8>, spans: &mut Vec<Span>) -> Result<(), ProtocolError> {
    let end = line.iter().position(|&byte| byte == 0).unwrap_or(line.len());
    let mut rest = &line[..end];
    loop {
        while let [b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c, tail @ ..] = rest {
            rest = tail;
        }
        if rest.is_empty() {
            return Ok(());
        }
        let start = into.len() as u32;
        rest = split_arg(rest, into)?;
        spans.push(Span { start, end: into.len() as u32 });
    }
}

/// Appends one argument to `into`, and returns the remaining input.
fn split_arg<'a>(mut rest: &'a [u8], into: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    loop {
        match rest {
            [] => return Ok(rest),
            [b' ' | b'\n' | b'\r' | b'\t', ..] => return Ok(rest),
            [quote @ (b'"' | b'\''), tail @ ..] => {
                rest = split_quoted(tail, into, *quote)?;
                // A closing quote must end the argument.
                return match rest.first() {
                    None | Some(b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c) => Ok(rest),
                    Some(_) => Err(ProtocolError::UnbalancedQuotes),
                };
            }
            [byte, tail @ ..] => {
                into.push(*byte);
                rest = tail;
            }
        }
    }
}

/// Appends the text up to the closing `quote` to `into`, and returns the input after it.
fn split_quoted<'a>(mut rest: &'a [u8], into: &mut Vec<u8>, quote: u8) -> Result<&'a [u8], ProtocolError> {
    loop {
        let (byte, tail) = match rest {
            [] => return Err(ProtocolError::UnbalancedQuotes),
            [byte, tail @ ..] if *byte == quote => return Ok(tail),
            [b'\\', b'x', high, low, tail @ ..]
                if quote == b'"' && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex(*high) * 16 + hex(*low), tail)
            }
            [b'\\', escaped, tail @ ..] if quote == b'"' => {
                let byte = match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 0x08,
                    b'a' => 0x07,
                    other => *other,
                };
                (byte, tail)
            }
            [b'\\', b'\'', tail @ ..] if quote == b'\'' => (b'\'', tail),
            [byte, tail @ ..] => (*byte, tail),
        };
        into.push(byte);
        rest = tail;
    }
}

fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => (digit | 0x20) - b'a' + 10,
    }
}

#[cfg(test)]
mod tests;
