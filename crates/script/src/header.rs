//! The shebang line, such as `#!lua name=mylib` or `#!lua flags=no-writes,allow-oom`. It is optional for a
//! script and required for a library.

use std::fmt;

/// The flags that a script or function declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u8);

impl Flags {
    /// The script or function only reads.
    pub const NO_WRITES: Self = Self(1);
    /// The script or function may write while memory is full.
    pub const ALLOW_OOM: Self = Self(2);
    /// The script or function may run on stale data.
    pub const ALLOW_STALE: Self = Self(4);
    /// The script or function must not run in a Redis Cluster.
    pub const NO_CLUSTER: Self = Self(8);
    /// The script or function may access keys of several slots, which Sihai always allows.
    pub const ALLOW_CROSS_SLOT_KEYS: Self = Self(16);

    const NAMES: [(Self, &'static str); 5] = [
        (Self::NO_WRITES, "no-writes"),
        (Self::ALLOW_OOM, "allow-oom"),
        (Self::ALLOW_STALE, "allow-stale"),
        (Self::NO_CLUSTER, "no-cluster"),
        (Self::ALLOW_CROSS_SLOT_KEYS, "allow-cross-slot-keys"),
    ];

    /// True if all flags of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The union of both sets.
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Looks up a flag by name.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::NAMES.iter().find(|(_, known)| known.as_bytes() == name).map(|(flag, _)| *flag)
    }

    /// The names of the set flags, in Redis's order.
    pub fn names(self) -> impl Iterator<Item = &'static str> + Clone {
        Self::NAMES.iter().filter(move |(flag, _)| self.has(*flag)).map(|(_, name)| *name)
    }

    /// The bits, for serialization.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// The inverse of `bits`. Returns `None` if an unknown bit is set.
    pub fn from_bits(bits: u8) -> Option<Self> {
        (bits < 32).then_some(Self(bits))
    }
}

/// A parsed shebang line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The library's name; empty in a script.
    pub name: String,
    /// The script's flags; `None` for a script without a shebang, and for a library.
    pub flags: Option<Flags>,
    /// The offset of the code. The code starts with the shebang's line end, so that line numbers stay
    /// correct.
    pub code_at: usize,
}

/// An invalid shebang, with Redis's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderError(pub String);

impl fmt::Display for HeaderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for HeaderError {}

fn invalid<T>(reason: impl Into<String>) -> Result<T, HeaderError> {
    Err(HeaderError(reason.into()))
}

impl Header {
    /// Parses a script's shebang, if it has one.
    pub fn of_script(text: &[u8]) -> Result<Self, HeaderError> {
        if !text.starts_with(b"#!") {
            return Ok(Self { name: String::new(), flags: None, code_at: 0 });
        }
        let Some(code_at) = text.iter().position(|byte| *byte == b'\n') else {
            return invalid("Invalid script shebang");
        };
        let Some(parts) = split(&text[..code_at]).filter(|parts| !parts.is_empty()) else {
            return invalid("Invalid engine in script shebang");
        };
        if parts[0] != b"#!lua" {
            return invalid(format!("Unexpected engine in script shebang: {}", lossy(&parts[0])));
        }
        let mut flags = Flags::default();
        for part in &parts[1..] {
            let Some(names) = part.strip_prefix(b"flags=") else {
                return invalid(format!("Unknown lua shebang option: {}", lossy(part)));
            };
            if names.is_empty() {
                continue;
            }
            for name in names.split(|byte| *byte == b',') {
                let Some(flag) = Flags::named(name) else {
                    return invalid(format!("Unexpected flag in script shebang: {}", lossy(name)));
                };
                flags = flags.with(flag);
            }
        }
        Ok(Self { name: String::new(), flags: Some(flags), code_at })
    }

    /// Parses a library's shebang.
    pub fn of_library(text: &[u8]) -> Result<Self, HeaderError> {
        if !text.starts_with(b"#!") {
            return invalid("Missing library metadata");
        }
        let line = text.iter().position(|byte| *byte == b'\n');
        let Some((code_at, parts)) = line.and_then(|end| Some((end, split(&text[..end])?))) else {
            return invalid("Invalid library metadata");
        };
        let mut name: Option<Vec<u8>> = None;
        for part in &parts[1..] {
            match part.split_at_checked(5) {
                Some((key, value)) if key.eq_ignore_ascii_case(b"name=") => {
                    if name.is_some() {
                        return invalid("Invalid metadata value, name argument was given multiple times");
                    }
                    name = Some(value.to_vec());
                }
                _ => return invalid(format!("Invalid metadata value given: {}", lossy(part))),
            }
        }
        let Some(name) = name else { return invalid("Library name was not given") };
        if !is_valid_name(&name) {
            return invalid(BAD_NAME);
        }
        let engine = &parts[0][2..];
        if !engine.eq_ignore_ascii_case(b"lua") {
            return invalid(format!("Engine '{}' not found", lossy(engine)));
        }
        Ok(Self { name: lossy(&name), flags: None, code_at })
    }
}

/// The error for an invalid library or function name.
pub const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// True if `name` is a valid library or function name.
pub(crate) fn is_valid_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// Splits a line into arguments, with redis-cli's quoting rules. Returns `None` if a quote is unbalanced.
fn split(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut args = Vec::new();
    let mut rest = line;
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(args);
        }
        let (arg, taken) = next_arg(rest)?;
        args.push(arg);
        rest = &rest[taken..];
    }
}

fn next_arg(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (mut arg, mut at, mut quote) = (Vec::new(), 0, None);
    loop {
        let byte = text.get(at).copied();
        at += 1;
        match (quote, byte) {
            (None, None) => return Some((arg, at - 1)),
            (Some(_), None) => return None,
            (None, Some(byte)) if byte.is_ascii_whitespace() => return Some((arg, at)),
            (None, Some(delimiter @ (b'"' | b'\''))) => quote = Some(delimiter),
            (Some(delimiter), Some(byte)) if byte == delimiter => {
                // A closing quote must be followed by white space or the end.
                return text.get(at).is_none_or(u8::is_ascii_whitespace).then_some((arg, at));
            }
            (Some(b'"'), Some(b'\\')) => {
                let escaped = text.get(at).copied()?;
                at += 1;
                let hex = |at: usize| text.get(at).and_then(|byte| char::from(*byte).to_digit(16));
                if escaped == b'x'
                    && let (Some(high), Some(low)) = (hex(at), hex(at + 1))
                {
                    arg.push((high * 16 + low) as u8);
                    at += 2;
                } else {
                    arg.push(match escaped {
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        b'b' => 8,
                        b'a' => 7,
                        other => other,
                    });
                }
            }
            (Some(b'\''), Some(b'\\')) if text.get(at) == Some(&b'\'') => {
                arg.push(b'\'');
                at += 1;
            }
            (_, Some(byte)) => arg.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str) -> Result<Header, String> {
        Header::of_script(text.as_bytes()).map_err(|error| error.0)
    }

    fn library(text: &str) -> Result<String, String> {
        Header::of_library(text.as_bytes()).map(|header| header.name).map_err(|error| error.0)
    }

    #[test]
    fn script_shebang_is_optional() {
        assert_eq!(script("return 1").map(|header| (header.flags, header.code_at)), Ok((None, 0)));
        let header = script("#!lua flags=no-writes,allow-oom\nreturn 1").expect("a first line");
        assert_eq!(header.flags, Some(Flags::NO_WRITES.with(Flags::ALLOW_OOM)));
        assert_eq!(header.code_at, 31);
        assert_eq!(script("#!lua\n").map(|header| header.flags), Ok(Some(Flags::default())));
        assert_eq!(script("#!lua"), Err("Invalid script shebang".into()));
        assert_eq!(script("#!python\n"), Err("Unexpected engine in script shebang: #!python".into()));
        assert_eq!(script("#!lua bad=1\n"), Err("Unknown lua shebang option: bad=1".into()));
        assert_eq!(script("#!lua flags=bad\n"), Err("Unexpected flag in script shebang: bad".into()));
        assert_eq!(script("#!lua \"flags=\n"), Err("Invalid engine in script shebang".into()));
    }

    #[test]
    fn library_shebang_is_required() {
        assert_eq!(library("#!lua name=abc\n"), Ok("abc".into()));
        assert_eq!(library("#!lua NAME=\"abc\"\n"), Ok("abc".into()));
        assert_eq!(library("return 1"), Err("Missing library metadata".into()));
        assert_eq!(library("#!lua name=abc"), Err("Invalid library metadata".into()));
        assert_eq!(library("#!lua\n"), Err("Library name was not given".into()));
        assert_eq!(
            library("#!lua name=a name=b\n").unwrap_err(),
            "Invalid metadata value, name argument was given multiple times"
        );
        assert_eq!(library("#!lua name=a b=c\n"), Err("Invalid metadata value given: b=c".into()));
        assert_eq!(library("#!lua name=a-b\n"), Err(BAD_NAME.into()));
        assert_eq!(library("#!ruby name=ab\n"), Err("Engine 'ruby' not found".into()));
    }

    #[test]
    fn flags_round_trip_through_bits() {
        for bits in 0..32 {
            assert_eq!(Flags::from_bits(bits).map(Flags::bits), Some(bits));
        }
        assert_eq!(Flags::from_bits(32), None);
        let named: Vec<_> = Flags::from_bits(31).expect("all").names().collect();
        assert_eq!(named, ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"]);
    }
}
