//! The conditional string commands: MSETEX sets several keys with one TTL, DELEX and DELIFEQ delete a key
//! if its value or digest matches, and DIGEST returns that digest. SET shares their `Comparison`.

use super::strings::{SetOptions, put};
use crate::Dialect;
use crate::args::{integer, is};
use crate::charges::contiguous;
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::database::EventClass;
use base::database::StringRef;
use base::meter::Meter;
use twox_hash::XxHash3_64;

const fn string(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::String, Scope::Keys)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    string(17, "msetex", -4)
        .flags(&[F::WRITE, F::DENYOOM, F::MOVABLEKEYS])
        .keys_at(&[spec::counted(1, 2, &[K::OW, K::UPDATE])])
        .docs("8.4.0", "O(N) for N keys", "Sets several strings atomically, with one time to live.")
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .handler(msetex),
    string(18, "delex", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[spec::at(1, 0, 1, &[K::RM, K::DELETE])])
        .docs("8.4.0", "O(1), or O(N) for N bytes compared", "Deletes a key if its value meets a condition.")
        .handler(delex),
    string(19, "digest", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_READ)
        .docs("8.4.0", "O(N) for N bytes", "Returns the XXH3 digest of a string, as DELEX takes it.")
        .handler(digest),
    string(20, "delifeq", 3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[spec::at(1, 0, 1, &[K::RM, K::DELETE])])
        .docs("9.0.0", "O(N) for N bytes compared", "Deletes a key if it holds this string.")
        .handler(delifeq),
];

/// MSETEX numkeys key value … [NX | XX] [EX … | PX … | EXAT … | PXAT … | KEEPTTL].
fn msetex(c: &mut Context<'_>) -> Result<(), Error> {
    const NUMBER: Error = Error::Other("ERR invalid numkeys value");
    let count = integer(c.args[1]).map_err(|_| NUMBER)?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or(NUMBER)?;
    let pair_args = count.checked_mul(2).ok_or(NUMBER)?;
    let pairs = c.args[2..].get(..pair_args).ok_or(Error::Arity("msetex"))?;
    let (pairs, _) = pairs.as_chunks::<2>();
    let (mut options, mut at) = (SetOptions::default(), 2 + pair_args);
    while at < c.args.len() {
        at = options.take(c.args, at)?.ok_or(Error::Syntax)?;
    }
    let expiry = options.ttl.expiry(c.db.now(), "msetex")?;
    let applies = pairs.iter().all(|[key, _]| options.condition.holds(|| c.db.kind(key).is_some()));
    if applies {
        for [key, value] in pairs {
            put(c, key, value, expiry);
        }
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}

/// IFEQ, IFNE, IFDEQ or IFDNE, with its operand.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'a> {
    by_digest: bool,
    wants_equal: bool,
    operand: &'a [u8],
}

impl<'a> Comparison<'a> {
    /// Parses a comparison at the start of `args`.
    pub(super) fn parse(args: &[&'a [u8]]) -> Option<Self> {
        let [name, operand, ..] = *args else { return None };
        let kind = ["ifeq", "ifne", "ifdeq", "ifdne"].iter().position(|kind| is(name, kind))?;
        Some(Self { by_digest: kind >= 2, wants_equal: kind % 2 == 0, operand })
    }

    pub(crate) fn is_named(arg: &'a [u8]) -> bool {
        Self::parse(&[arg, b""]).is_some()
    }

    /// Whether both comparisons use the same option, whatever their operands are.
    pub(super) fn is_like(self, other: Self) -> bool {
        (self.by_digest, self.wants_equal) == (other.by_digest, other.wants_equal)
    }

    /// Whether the comparison is true for a key's value. A missing value equals no operand.
    pub(super) fn holds(self, value: Option<StringRef<'_>>, meter: Meter<'_>) -> Result<bool, Error> {
        let is_equal = match value {
            None => false,
            Some(_) if self.by_digest && self.operand.len() != DIGEST_DIGITS => return Err(BAD_DIGEST),
            Some(value) if self.by_digest => {
                digest_of(&contiguous(value, meter)?).eq_ignore_ascii_case(self.operand)
            }
            Some(value) => value == self.operand.into(),
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest].
fn delex(c: &mut Context<'_>) -> Result<(), Error> {
    let applies = match &c.args[2..] {
        [] => c.db.kind(c.args[1]).is_some(),
        condition @ [_, operand] => {
            let value = c.db.string(c.args[1])?;
            let comparison = Comparison::parse(condition)
                .ok_or(Error::Other("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
            let is_digest = operand.len() == DIGEST_DIGITS && operand.iter().all(u8::is_ascii_hexdigit);
            if comparison.by_digest && !is_digest && !c.has(Dialect::Redis8) {
                return Err(BAD_DIGEST);
            }
            value.is_some() && comparison.holds(value, c.meter)?
        }
        _ => return Err(Error::Arity("delex")),
    };
    delete_if(c, applies)
}

fn delifeq(c: &mut Context<'_>) -> Result<(), Error> {
    let applies = c.db.string(c.args[1])? == Some(c.args[2].into());
    delete_if(c, applies)
}

fn delete_if(c: &mut Context<'_>, applies: bool) -> Result<(), Error> {
    if applies {
        c.db.remove(c.args[1]);
        c.db.notify(EventClass::Generic, "del", c.args[1]);
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}

fn digest(c: &mut Context<'_>) -> Result<(), Error> {
    let digest =
        c.db.string(c.args[1])?
            .map(|value| contiguous(value, c.meter).map(|bytes| digest_of(&bytes)))
            .transpose()?;
    c.reply.bulk_or_null(digest.as_ref().map(|digest| &digest[..]));
    Ok(())
}

const DIGEST_DIGITS: usize = 16;
const BAD_DIGEST: Error = Error::Other("ERR digest must be exactly 16 hexadecimal characters");

/// The unseeded 64-bit XXH3 hash, in hexadecimal.
fn digest_of(value: &[u8]) -> Vec<u8> {
    format!("{:016x}", XxHash3_64::oneshot(value)).into_bytes()
}
