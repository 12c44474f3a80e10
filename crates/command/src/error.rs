//! Command errors. The messages are Redis's, because clients match on them. A failed command has changed
//! nothing.

use base::database::WrongType;
use base::meter::Overdraft;
use std::borrow::Cow;
use std::fmt;

/// The kind of nil with which a command reports that it found nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NilReply {
    /// A null bulk string.
    Null,
    /// A null array.
    NullArray,
}

/// The reason a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The key holds a value of another type.
    WrongType,
    /// An argument is not an integer, or is too large.
    NotAnInteger,
    /// An integer doesn't fit in 32 bits.
    OutOfRange,
    /// An argument is not a floating-point number.
    NotAFloat,
    /// The arguments are not a valid combination.
    Syntax,
    /// An invalid expire time. Carries the command's name.
    InvalidExpire(&'static str),
    /// A string would be longer than `proto-max-bulk-len`.
    StringTooLong,
    /// A counter would overflow 64 bits.
    Overflow,
    /// A decrement can't be negated.
    DecrementOverflow,
    /// A floating-point counter would become infinite or NaN.
    NotFinite,
    /// A string offset is negative.
    OffsetOutOfRange,
    /// A bit offset is negative or too large.
    BitOffset,
    /// A bit is neither 0 nor 1.
    BitValue,
    /// The bit to look for is neither 0 nor 1.
    BitArgument,
    /// The key doesn't exist.
    NoSuchKey,
    /// The key already exists.
    BusyKey,
    /// The payload of RESTORE is invalid.
    BadDump,
    /// The reply would exceed `REPLY_BYTES_MAX`.
    ReplyTooLong,
    /// The command needs more memory than its allowance.
    Overdraft(Overdraft),
    /// Source and target are the same key.
    SameObject,
    /// No data is available yet, and the command may block. Carries the reply to send if the command can't
    /// block: after its timeout, or in a transaction.
    ///
    /// XREADGROUP has already created its consumer and updated its seen time, as it does on every attempt.
    WouldBlock(NilReply),
    /// There is no database with this number.
    DatabaseIndex,
    /// The cursor is not valid.
    InvalidCursor,
    /// An unknown command. Carries its name and first arguments, formatted for the message.
    UnknownCommand(Box<str>),
    /// An unknown subcommand. Carries its name and the container's.
    UnknownSubcommand(Box<str>, &'static str),
    /// EXPIRE has no such condition.
    UnsupportedOption(Box<str>),
    /// Wrong number of arguments. Carries the command's full name.
    Arity(&'static str),
    /// Any other error, formatted at run time: the full message, starting with its code.
    Formatted(Box<str>),
    /// Any other error with a fixed message, starting with its code.
    Other(&'static str),
    /// Any other error that quotes the request: the full message, starting with its code.
    Quoting(Box<str>),
}

impl Error {
    /// The full message, starting with its code.
    pub fn text(&self) -> Cow<'_, str> {
        Cow::Borrowed(match self {
            Error::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
            Error::NotAnInteger => "ERR value is not an integer or out of range",
            Error::OutOfRange => "ERR value is out of range, value must between -2147483648 and 2147483647",
            Error::NotAFloat => "ERR value is not a valid float",
            Error::Syntax => "ERR syntax error",
            Error::InvalidExpire(name) => {
                return Cow::Owned(format!("ERR invalid expire time in '{name}' command"));
            }
            Error::StringTooLong => "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            Error::Overflow => "ERR increment or decrement would overflow",
            Error::DecrementOverflow => "ERR decrement would overflow",
            Error::NotFinite => "ERR increment would produce NaN or Infinity",
            Error::OffsetOutOfRange => "ERR offset is out of range",
            Error::BitOffset => "ERR bit offset is not an integer or out of range",
            Error::BitValue => "ERR bit is not an integer or out of range",
            Error::BitArgument => "ERR The bit argument must be 1 or 0.",
            Error::NoSuchKey => "ERR no such key",
            Error::BusyKey => "BUSYKEY Target key name already exists.",
            Error::BadDump => "ERR DUMP payload version or checksum are wrong",
            Error::ReplyTooLong => {
                "ERR the reply would be longer than 512 MB, nothing was done: request fewer elements"
            }
            Error::Overdraft(overdraft) => return Cow::Owned(format!("OOM {overdraft}")),
            Error::WouldBlock(_) => "ERR there is nothing yet, and the command can't block here",
            Error::SameObject => "ERR source and destination objects are the same",
            Error::DatabaseIndex => "ERR DB index is out of range",
            Error::InvalidCursor => "ERR invalid cursor",
            Error::UnknownCommand(what) => {
                return Cow::Owned(format!("ERR unknown command {what}"));
            }
            Error::UnknownSubcommand(name, command) => {
                let command = command.to_ascii_uppercase();
                return Cow::Owned(format!("ERR unknown subcommand '{name}'. Try {command} HELP."));
            }
            Error::UnsupportedOption(option) => {
                return Cow::Owned(format!("ERR Unsupported option {option}"));
            }
            Error::Arity(name) => {
                return Cow::Owned(format!("ERR wrong number of arguments for '{name}' command"));
            }
            Error::Formatted(text) => text,
            Error::Other(text) => text,
            Error::Quoting(text) => text,
        })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

impl std::error::Error for Error {}

impl From<Overdraft> for Error {
    fn from(overdraft: Overdraft) -> Self {
        Self::Overdraft(overdraft)
    }
}

impl From<WrongType> for Error {
    fn from(_: WrongType) -> Self {
        Self::WrongType
    }
}
