//! The spec and argument parsing of MIGRATE. The node executes it, as a client of the destination server.

use crate::args::{integer, is};
use crate::error::Error;
use crate::spec::{self, Categories, Find, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};
use base::Duration;
use std::ops::Range;

/// The timeout used if the given one isn't positive.
const TIMEOUT_MS: u64 = 1000;

const FIRST_KEY: KeySpec = spec::at(3, 0, 1, &[K::RW, K::ACCESS, K::DELETE]);

/// The keys after KEYS. [`keys`] finds them with the command's own parser.
const FURTHER_KEYS: KeySpec = KeySpec {
    flags: K::RW.with(K::ACCESS).with(K::DELETE).with(K::INCOMPLETE),
    begin: spec::Begin::Keyword { keyword: "KEYS", from: 6 },
    find: Find::Range { last: -1, step: 1, limit: 0 },
};

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[Spec::new(910, "migrate", -6, Group::Generic, Scope::Node)
    .flags(&[F::WRITE, F::MOVABLEKEYS])
    .keys_at(&[FIRST_KEY, FURTHER_KEYS])
    .category(Categories::KEYSPACE.with(Categories::DANGEROUS))
    .docs(
        "2.6.0",
        "O(N) for N keys and their elements, on both servers",
        "Moves keys to another server, or copies them there.",
    )
    .tips(&["nondeterministic_output"])];

/// A parsed MIGRATE request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migrate<'a> {
    /// The destination's host.
    pub host: &'a [u8],
    /// The destination's port.
    pub port: &'a [u8],
    /// The destination's database number.
    pub database: &'a [u8],
    /// The timeout of each exchange with the destination.
    pub timeout: Duration,
    /// COPY: keep the local keys.
    pub copies: bool,
    /// REPLACE: overwrite existing keys at the destination.
    pub replaces: bool,
    /// AUTH or AUTH2: the optional user name and the password.
    pub credentials: Option<(Option<&'a [u8]>, &'a [u8])>,
    /// The argument indexes of the keys.
    pub keys: Range<usize>,
}

impl<'a> Migrate<'a> {
    /// Parses the arguments.
    pub fn parse(args: &[&'a [u8]]) -> Result<Self, Error> {
        let [_, host, port, first, database, timeout, ..] = *args else { return Err(Error::Syntax) };
        let mut migrate = Migrate {
            host,
            port,
            database,
            timeout: Duration::ZERO,
            copies: false,
            replaces: false,
            credentials: None,
            keys: 3..4,
        };
        let mut at = 6;
        while let Some(&arg) = args.get(at) {
            let more = args.len() - at - 1;
            if is(arg, "copy") {
                migrate.copies = true;
            } else if is(arg, "replace") {
                migrate.replaces = true;
            } else if is(arg, "auth") && more >= 1 {
                migrate.credentials = Some((None, args[at + 1]));
                at += 1;
            } else if is(arg, "auth2") && more >= 2 {
                migrate.credentials = Some((Some(args[at + 1]), args[at + 2]));
                at += 2;
            } else if is(arg, "keys") {
                if !first.is_empty() {
                    return Err(Error::Other(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                migrate.keys = at + 1..args.len();
                at = args.len();
            } else {
                return Err(Error::Syntax);
            }
            at += 1;
        }
        let millis = integer(timeout)?;
        integer(database)?;
        let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0).unwrap_or(TIMEOUT_MS);
        migrate.timeout = Duration::from_millis(millis);
        Ok(migrate)
    }
}

/// The argument indexes of the keys; empty if the request is malformed.
pub(crate) fn keys(args: &[&[u8]]) -> Range<usize> {
    Migrate::parse(args).map_or(0..0, |migrate| migrate.keys)
}

/// The argument indexes of the credentials, even if the rest of the request is malformed.
pub fn secrets(args: &[&[u8]]) -> Range<usize> {
    for (at, arg) in args.iter().enumerate().skip(6) {
        if is(arg, "keys") {
            break;
        }
        let count = if is(arg, "auth") {
            1
        } else if is(arg, "auth2") {
            2
        } else {
            continue;
        };
        return at + 1..args.len().min(at + 1 + count);
    }
    0..0
}

#[cfg(test)]
mod tests;
