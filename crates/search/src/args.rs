//! A cursor over a command's arguments.

use crate::error::{Error, Result, check_limit, rejected, shown, unsupported};
use crate::limits::TERMS_MAX;

/// The arguments that are left.
#[derive(Debug)]
pub(crate) struct Args<'a>(pub(crate) &'a [&'a [u8]]);

impl<'a> Args<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// The next argument, in upper case.
    pub(crate) fn keyword(&mut self) -> Option<String> {
        self.next().map(|arg| shown(arg).to_ascii_uppercase())
    }

    /// Takes the next argument if it is this keyword.
    pub(crate) fn eat(&mut self, keyword: &str) -> bool {
        self.0.first().is_some_and(|arg| is(arg, keyword)) && self.next().is_some()
    }

    /// The value of `option`.
    pub(crate) fn value(&mut self, option: &str) -> Result<&'a [u8]> {
        self.next().ok_or_else(|| rejected(format_args!("Bad arguments for {option}: a value is missing")))
    }

    /// The name after AS, if that follows.
    pub(crate) fn alias(&mut self) -> Result<Option<&'a [u8]>> {
        self.eat("AS").then(|| self.value("AS")).transpose()
    }

    pub(crate) fn count(&mut self, option: &str) -> Result<usize> {
        count(self.value(option)?, option)
    }

    pub(crate) fn number(&mut self, option: &str) -> Result<f64> {
        let arg = self.value(option)?;
        number(arg).ok_or_else(|| bad_value(option, arg, "a number"))
    }

    /// Takes a count, and then that many arguments.
    pub(crate) fn list(&mut self, option: &str) -> Result<&'a [&'a [u8]]> {
        let count = self.count(option)?;
        check_limit(count, TERMS_MAX, &format!("arguments of {option}"), "search-terms-max")?;
        let found = self.0.len();
        self.0.split_off(..count).ok_or_else(|| {
            rejected(format_args!(
                "Bad arguments for {option}: its count is {count}, but {found} arguments follow"
            ))
        })
    }
}

/// Whether an argument is this keyword, in any case.
pub(crate) fn is(arg: &[u8], keyword: &str) -> bool {
    arg.eq_ignore_ascii_case(keyword.as_bytes())
}

pub(crate) fn count(arg: &[u8], option: &str) -> Result<usize> {
    let count = str::from_utf8(arg).ok().and_then(|text| text.parse().ok());
    // redis-py writes 2000.0 for two seconds.
    let is_whole = |it: &f64| (0.0..=u32::MAX.into()).contains(it) && it.fract() == 0.0;
    count
        .or_else(|| number(arg).filter(is_whole).map(|it| it as usize))
        .ok_or_else(|| bad_value(option, arg, "a whole number that isn't negative"))
}

/// Parses a decimal number or an infinity.
pub(crate) fn number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

pub(crate) fn bad_value(option: &str, arg: &[u8], expected: &str) -> Error {
    rejected(format_args!("Bad arguments for {option}: '{}' is not {expected}", shown(arg)))
}

/// The error for an option that no parser has taken. `of_redis` lists the options that only Redis supports.
pub(crate) fn unknown_option(option: &str, of_redis: &[&str]) -> Error {
    match of_redis.contains(&option) {
        true => unsupported(option),
        false => rejected(format_args!("Unknown argument `{option}`")),
    }
}
