//! Parses HELLO, and checks the names that a client gives its connection.

use command::args::is;
use resp::Protocol;
use resp::number::parse_integer;
use std::borrow::Cow;

pub(crate) const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";
/// The longest client name, library name or library version (`client-name-bytes-max`).
const NAME_BYTES_MAX: usize = 1 << 10;

/// The options of HELLO.
pub(crate) struct Hello<'a> {
    pub(crate) protocol: Option<Protocol>,
    /// The user name and the password of the AUTH option.
    pub(crate) credentials: Option<(&'a [u8], &'a [u8])>,
    pub(crate) name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    /// Parses the arguments after the command's name.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, Cow<'static, str>> {
        let mut protocol = None;
        if let Some(version) = args.first() {
            protocol = Some(match parse_integer(version) {
                Some(2) => Protocol::Resp2,
                Some(3) => Protocol::Resp3,
                Some(_) => return Err("NOPROTO unsupported protocol version".into()),
                None => return Err("ERR Protocol version is not an integer or out of range".into()),
            });
        }
        let (mut credentials, mut name) = (None, None);
        let mut rest = args.get(1..).unwrap_or_default();
        loop {
            rest = match rest {
                [] => break,
                [option, user, password, rest @ ..] if is(option, "auth") => {
                    credentials = Some((*user, *password));
                    rest
                }
                [option, given, rest @ ..] if is(option, "setname") => {
                    name = Some(*given);
                    rest
                }
                [option, ..] => {
                    return Err(format!(
                        "ERR Syntax error in HELLO option '{}'",
                        String::from_utf8_lossy(option)
                    )
                    .into());
                }
            };
        }
        if name.is_some_and(|name| !is_printable(name)) {
            return Err(BAD_NAME.into());
        }
        name.map_or(Ok(()), check_name_length)?;
        Ok(Self { protocol, credentials, name })
    }
}

/// True if the text is printable ASCII without spaces, and so can't break a line of CLIENT LIST.
pub(crate) fn is_printable(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// Fails if a client's name, library or version is so long that CLIENT LIST could take much memory.
pub(crate) fn check_name_length(text: &[u8]) -> Result<(), String> {
    match text.len() {
        ..=NAME_BYTES_MAX => Ok(()),
        _ => Err(format!(
            "ERR a client's name, library or version may have {NAME_BYTES_MAX} bytes (client-name-bytes-max)"
        )),
    }
}
