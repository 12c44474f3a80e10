//! INCREX: an increment within bounds that also sets a TTL, as a rate limiter needs it.

use super::expiry::set_and_notify;
use super::strings::TtlOption;
use crate::args::number_text;
use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::long_double::LongDouble;
use crate::spec::{self, Flags as F, Group, Scope, Spec};
use base::database::EventClass;
use base::database::StringRef;
use resp::Protocol;

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[Spec::new(37, "increx", -2, Group::String, Scope::Keys)
    .flags(&[F::WRITE, F::DENYOOM, F::FAST])
    .keys_at(spec::KEY_READ_AND_CHANGED)
    .docs("8.8.0", "O(1)", "Adds to a number within bounds, and sets its time to live.")
    .handler(increx)];

const CROSSED_BOUNDS: Error = Error::Other("ERR LBOUND can't be greater than UBOUND");
const STEP_OVERFLOWS: Error = Error::Other("ERR applied increment would overflow");

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a [u8]>,
    is_float: bool,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// SATURATE: a result beyond a bound becomes that bound. Without this option, the increment is refused.
    saturates: bool,
    ttl: TtlOption<'a>,
    /// ENX: an existing TTL stays.
    keeps_ttl: bool,
}

/// The key's value afterwards, and the increment that was applied.
struct Outcome {
    value: String,
    step: String,
    is_refused: bool,
}

impl<'a> Options<'a> {
    /// Parses the options of INCREX. No option may be repeated.
    fn parse(args: &[&'a [u8]]) -> Result<Self, Error> {
        let (mut options, mut at) = (Self::default(), 2);
        while let Some(&arg) = args.get(at) {
            let (value, has_ttl) = (args.get(at + 1).copied(), options.ttl != TtlOption::Unspecified);
            at += match () {
                () if (is(arg, "byint") || is(arg, "byfloat")) && options.by.is_none() => {
                    (options.by, options.is_float) = (Some(value.ok_or(Error::Syntax)?), is(arg, "byfloat"));
                    2
                }
                () if is(arg, "lbound") && options.lower.replace(value.ok_or(Error::Syntax)?).is_none() => 2,
                () if is(arg, "ubound") && options.upper.replace(value.ok_or(Error::Syntax)?).is_none() => 2,
                () if is(arg, "saturate") && !std::mem::replace(&mut options.saturates, true) => 1,
                () if is(arg, "enx") && !std::mem::replace(&mut options.keeps_ttl, true) => 1,
                () if has_ttl => return Err(Error::Syntax),
                () if is(arg, "persist") => {
                    options.ttl = TtlOption::Persist;
                    1
                }
                () => options.ttl.take(args, at)?.ok_or(Error::Syntax)? - at,
            };
        }
        match options.ttl {
            TtlOption::Persist if options.keeps_ttl => Err(Error::Syntax),
            TtlOption::Unspecified if options.keeps_ttl => {
                Err(Error::Other("ERR ENX flag requires an expiration"))
            }
            _ => Ok(options),
        }
    }

    fn add_integer(&self, c: &Context<'_>) -> Result<Outcome, Error> {
        let parse = |arg: Option<&[u8]>, default: i64, name: &str| {
            let invalid =
                |_| Error::Formatted(format!("ERR {name} is not an integer or out of range").into());
            arg.map_or(Ok(default), integer).map(i128::from).map_err(invalid)
        };
        let by = parse(self.by, 1, "Increment")?;
        let (lower, upper) = (parse(self.lower, i64::MIN, "LBOUND")?, parse(self.upper, i64::MAX, "UBOUND")?);
        if lower > upper {
            return Err(CROSSED_BOUNDS);
        }
        let before = i128::from(c.db.string(c.args[1])?.map_or(Ok(0), |value| integer(&number_text(value)))?);
        let bounded = (before + by).clamp(lower, upper);
        let is_refused = bounded != before + by && !self.saturates;
        let after = if is_refused { before } else { bounded };
        let step = i64::try_from(after - before).map_err(|_| STEP_OVERFLOWS)?;
        Ok(Outcome { value: after.to_string(), step: step.to_string(), is_refused })
    }

    fn add_float(&self, c: &Context<'_>) -> Result<Outcome, Error> {
        let parse = |arg: Option<&[u8]>, default: LongDouble, name: &str| {
            let invalid = || Error::Formatted(format!("ERR {name} is not a valid float").into());
            arg.map_or(Some(default), LongDouble::parse).ok_or_else(invalid)
        };
        let by = parse(self.by, LongDouble::ZERO, "Increment")?;
        if !by.is_finite() {
            return Err(Error::Other("ERR BYFLOAT increment cannot be Infinity"));
        }
        let lower = parse(self.lower, LongDouble::MAX.negated(), "LBOUND")?;
        let upper = parse(self.upper, LongDouble::MAX, "UBOUND")?;
        if upper.is_below(lower) {
            return Err(CROSSED_BOUNDS);
        }
        let before =
            parse(c.db.string(c.args[1])?.map(StringRef::bytes).as_deref(), LongDouble::ZERO, "value")?;
        if !before.is_finite() {
            return Err(Error::Other("ERR value cannot be Infinity"));
        }
        let sum = before.plus(by).ok_or(Error::NotFinite)?;
        let bound = [(sum.is_below(lower), lower), (upper.is_below(sum), upper)].into_iter().find(|it| it.0);
        let is_refused = bound.is_some() && !self.saturates;
        let after = if is_refused { before } else { bound.map_or(sum, |(_, bound)| bound) };
        let step = after.plus(before.negated()).filter(|step| step.is_finite()).ok_or(STEP_OVERFLOWS)?;
        Ok(Outcome { value: after.to_text(), step: step.to_text(), is_refused })
    }
}

fn increx(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, options) = (c.args[1], Options::parse(c.args)?);
    let until = options.ttl.at(c.db.now(), "increx")?;
    let outcome = if options.is_float { options.add_float(c) } else { options.add_integer(c) }?;
    c.reply.array(2);
    for number in [&outcome.value, &outcome.step] {
        match (options.is_float, c.reply.protocol()) {
            (false, _) => c.reply.raw(format!(":{number}\r\n").as_bytes()),
            (true, Protocol::Resp2) => c.reply.text(number),
            (true, Protocol::Resp3) => c.reply.raw(format!(",{number}\r\n").as_bytes()),
        }
    }
    if outcome.is_refused {
        return Ok(());
    }
    let is_volatile = matches!(c.db.expires_at(key), Some(Some(_)));
    c.db.add_to_string(key, outcome.value.as_bytes());
    c.db.notify(EventClass::String, if options.is_float { "incrbyfloat" } else { "incrby" }, key);
    match until {
        Some(until) if !(options.keeps_ttl && is_volatile) => set_and_notify(c, key, until),
        None if options.ttl == TtlOption::Persist && is_volatile => {
            c.db.set_expiry(key, None);
            c.db.notify(EventClass::Generic, "persist", key);
        }
        _ => {}
    }
    Ok(())
}
