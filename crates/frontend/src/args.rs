//! Conversions of a command's arguments that many commands share.

use bytes::Bytes;
use resp::number::parse_integer;
use std::borrow::Cow;

/// Copies the arguments, for a command that outlives its client's input buffer.
pub(crate) fn owned_args(args: &[&[u8]]) -> Vec<Bytes> {
    args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()
}

/// The argument as an integer, if the integer is in the range of `T`.
pub(crate) fn parse_number<T: TryFrom<i64>>(arg: &[u8]) -> Option<T> {
    T::try_from(parse_integer(arg)?).ok()
}

/// The argument as an integer of type `T`, or Redis's error for any other argument.
pub(crate) fn require_number<T: TryFrom<i64>>(arg: &[u8]) -> Result<T, Cow<'static, str>> {
    parse_number(arg).ok_or_else(|| command::Error::NotAnInteger.text().into_owned().into())
}
