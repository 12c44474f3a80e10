//! Metered reimplementations of `string.find`, `match`, `gmatch` and `gsub`. Lua's own functions can take
//! exponential time on a short string, where no hook interrupts them, and can recurse without bound. The
//! reimplementations charge every step to the script's instruction budget, and limit their depth.

use crate::arguments::{Arguments, add, as_number, as_text, metered, type_name};
use crate::error::{Result, call_or_rethrow, raise, rethrow, stop};
use crate::limits::{BYTES_PER_INSTRUCTION, COPIED_BYTES_PER_INSTRUCTION, Meter};
use crate::lua::{Lua, Table, Value};
use crate::stdlib::{BUFFER_BYTES, compare};
use resp::number::push_integer;
use std::cell::Cell;
use std::rc::Rc;

/// How many captures a pattern may have.
const CAPTURES_MAX: usize = 32;

/// The matcher's maximum recursion depth.
const DEPTH_MAX: usize = 200;

/// Steps are charged in batches of this size. Each step costs one instruction.
const STEPS_PER_CHARGE: usize = 1024;

/// Bytes of a set (`[a-z]`) scanned per charged step.
const SET_BYTES_PER_STEP: usize = 8;

/// Replaces the pattern functions of `string`. `prelude` has the prelude's functions.
pub(crate) fn replace(lua: &Lua<'_>, string: Table<'_>, meter: &Rc<Meter>, prelude: Table<'_>) -> Result<()> {
    for (name, finds) in [("find", true), ("match", false)] {
        add(lua, string, meter, name, move |args| find(args, finds))?;
    }
    let iterator = lua.root(prelude.field(lua, "iterator")?)?;
    let step = lua.root(metered(lua, meter, "gmatch", next_match)?)?;
    let gmatch = metered(lua, meter, "gmatch", move |args| {
        args.push(args.lua.get(iterator))?;
        args.push(args.lua.get(step))?;
        for at in 1..=2 {
            match args.value(at) {
                text @ Value::String(_) => args.push(text)?,
                _ => args.push(&*args.text(at)?)?,
            }
        }
        args.push(args.lua.new_table(1, 0)?)?;
        call_or_rethrow(&mut args.lua, 0)
    })?;
    string.set(lua, "gmatch", gmatch)?;
    string.set(lua, "gfind", gmatch)?;
    add(lua, string, meter, "gsub", gsub)
}

/// The value of a capture.
enum Capture<'a> {
    Text(&'a [u8]),
    /// A position in the text, counted from 1.
    Position(usize),
}

impl Capture<'_> {
    fn push(self, lua: &Lua<'_>) -> Result<()> {
        match self {
            Self::Text(text) => lua.push(text),
            Self::Position(at) => lua.push(at),
        }
    }
}

/// The length, or special kind, of a capture.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CaptureLen {
    /// Not closed yet.
    Open,
    /// A position capture, `()`.
    Position,
    /// A closed capture of this length.
    Bytes(usize),
}

/// The state of matching one pattern against one string.
struct Matcher<'a> {
    meter: &'a Meter,
    text: &'a [u8],
    pattern: &'a [u8],
    captures: [(usize, CaptureLen); CAPTURES_MAX],
    level: usize,
    /// Steps that aren't charged yet.
    steps: Cell<usize>,
}

impl Drop for Matcher<'_> {
    fn drop(&mut self) {
        // The meter remembers a stop, and the next charge reports it.
        let _ = self.meter.charge(self.steps.get() as u64);
    }
}

impl<'a> Matcher<'a> {
    fn new(meter: &'a Meter, text: &'a [u8], pattern: &'a [u8]) -> Self {
        // A NUL ends the pattern, as in C.
        let end = pattern.iter().position(|byte| *byte == 0).unwrap_or(pattern.len());
        let captures = [(0, CaptureLen::Open); CAPTURES_MAX];
        let steps = Cell::new(end / BYTES_PER_INSTRUCTION);
        Self { meter, text, pattern: &pattern[..end], captures, level: 0, steps }
    }

    /// Where a match that begins at `begin` ends, if there is one.
    fn matches_at(&mut self, begin: usize, anchored: bool) -> Result<Option<usize>> {
        self.level = 0;
        self.run(begin, usize::from(anchored), DEPTH_MAX)
    }

    #[inline(always)]
    fn step(&self) -> Result<()> {
        self.add_steps(1);
        if self.steps.get() >= STEPS_PER_CHARGE {
            self.meter.charge(self.steps.take() as u64).map_err(stop)?;
        }
        Ok(())
    }

    /// Records work for the next charge.
    fn add_steps(&self, steps: usize) {
        self.steps.set(self.steps.get() + steps);
    }

    fn at(&self, pos: usize) -> Option<u8> {
        self.pattern.get(pos).copied()
    }

    /// Matches the pattern from `p` on with the text from `s` on.
    fn run(&mut self, mut s: usize, mut p: usize, depth: usize) -> Result<Option<usize>> {
        let Some(depth) = depth.checked_sub(1) else { return Err(raise("pattern too complex")) };
        loop {
            self.step()?;
            match (self.at(p), self.at(p + 1)) {
                (None, _) => return Ok(Some(s)),
                (Some(b'('), Some(b')')) => return self.open(s, p + 2, CaptureLen::Position, depth),
                (Some(b'('), _) => return self.open(s, p + 1, CaptureLen::Open, depth),
                (Some(b')'), _) => return self.close(s, p + 1, depth),
                (Some(b'$'), None) => return Ok((s == self.text.len()).then_some(s)),
                (Some(b'%'), Some(b'b')) => match self.balance(s, p + 2)? {
                    Some(end) => (s, p) = (end, p + 4),
                    None => return Ok(None),
                },
                (Some(b'%'), Some(b'f')) => match self.frontier(s, p + 2)? {
                    Some(end) => p = end,
                    None => return Ok(None),
                },
                (Some(b'%'), Some(digit @ b'0'..=b'9')) => match self.back_reference(s, digit)? {
                    Some(end) => (s, p) = (end, p + 2),
                    None => return Ok(None),
                },
                _ => {
                    let end = self.class_end(p)?;
                    let fits = self.matches_byte(s, p, end);
                    match self.at(end) {
                        Some(b'?') => {
                            if fits && let Some(found) = self.run(s + 1, end + 1, depth)? {
                                return Ok(Some(found));
                            }
                            p = end + 1;
                        }
                        Some(b'*') => return self.max_expand(s, p, end, depth),
                        Some(b'+') if fits => return self.max_expand(s + 1, p, end, depth),
                        Some(b'-') => return self.min_expand(s, p, end, depth),
                        Some(b'+') => return Ok(None),
                        _ if !fits => return Ok(None),
                        _ => (s, p) = (s + 1, end),
                    }
                }
            }
        }
    }

    fn open(&mut self, s: usize, p: usize, length: CaptureLen, depth: usize) -> Result<Option<usize>> {
        if self.level >= CAPTURES_MAX {
            return Err(raise("too many captures"));
        }
        self.captures[self.level] = (s, length);
        self.level += 1;
        let found = self.run(s, p, depth)?;
        if found.is_none() {
            self.level -= 1;
        }
        Ok(found)
    }

    fn close(&mut self, s: usize, p: usize, depth: usize) -> Result<Option<usize>> {
        let open = self.captures[..self.level].iter().rposition(|(_, length)| *length == CaptureLen::Open);
        let Some(open) = open else { return Err(raise("invalid pattern capture")) };
        self.captures[open].1 = CaptureLen::Bytes(s - self.captures[open].0);
        let found = self.run(s, p, depth)?;
        if found.is_none() {
            self.captures[open].1 = CaptureLen::Open;
        }
        Ok(found)
    }

    /// Greedy repetition (`*`, `+`): matches as many as possible, then backtracks.
    fn max_expand(&mut self, s: usize, p: usize, end: usize, depth: usize) -> Result<Option<usize>> {
        let mut count = 0;
        while self.matches_byte(s + count, p, end) {
            self.step()?;
            count += 1;
        }
        // Backtracking only leads further away from the end of the text.
        let shortest = if &self.pattern[end + 1..] == b"$" { count } else { 0 };
        let literal = self.required_literal(end + 1);
        for at in (s + shortest..=s + count).rev() {
            if literal.is_some_and(|literal| self.text.get(at) != Some(&literal)) {
                self.step()?;
            } else if let Some(found) = self.run(at, end + 1, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The byte with which every match of the pattern from `p` on begins, if the pattern has a literal there.
    fn required_literal(&self, p: usize) -> Option<u8> {
        let is_optional = matches!(self.at(p + 1), Some(b'?' | b'*' | b'-'));
        self.at(p).filter(|byte| !is_optional && !b"()$%[.".contains(byte))
    }

    /// Lazy repetition (`-`): matches as few as possible.
    fn min_expand(&mut self, mut s: usize, p: usize, end: usize, depth: usize) -> Result<Option<usize>> {
        loop {
            if let Some(found) = self.run(s, end + 1, depth)? {
                return Ok(Some(found));
            }
            if !self.matches_byte(s, p, end) {
                return Ok(None);
            }
            s += 1;
        }
    }

    /// `%bxy`: matches from an x to its balancing y.
    fn balance(&mut self, s: usize, p: usize) -> Result<Option<usize>> {
        let (Some(opens), Some(closes)) = (self.at(p), self.at(p + 1)) else {
            return Err(raise("unbalanced pattern"));
        };
        if self.text.get(s) != Some(&opens) {
            return Ok(None);
        }
        let mut open = 1;
        for at in s + 1..self.text.len() {
            self.step()?;
            let byte = self.text[at];
            if byte == closes {
                open -= 1;
                if open == 0 {
                    return Ok(Some(at + 1));
                }
            } else if byte == opens {
                open += 1;
            }
        }
        Ok(None)
    }

    /// `%f[set]`: matches at a transition into the set. Returns the pattern position after it.
    fn frontier(&self, s: usize, p: usize) -> Result<Option<usize>> {
        if self.at(p) != Some(b'[') {
            return Err(raise("missing '[' after '%f' in pattern"));
        }
        let end = self.class_end(p)?;
        let before = if s == 0 { 0 } else { self.text[s - 1] };
        let here = self.text.get(s).copied().unwrap_or(0);
        let begins = !self.in_set(before, p, end - 1) && self.in_set(here, p, end - 1);
        Ok(begins.then_some(end))
    }

    /// `%1` to `%9`: matches the text of an earlier capture.
    fn back_reference(&self, s: usize, digit: u8) -> Result<Option<usize>> {
        let index = usize::from(digit).wrapping_sub(usize::from(b'1'));
        let captured = self.captures[..self.level].get(index).copied();
        let Some((begin, length)) = captured.filter(|(_, length)| *length != CaptureLen::Open) else {
            return Err(raise("invalid capture index"));
        };
        // A position capture never matches: C gives it an impossible length.
        let CaptureLen::Bytes(length) = length else { return Ok(None) };
        let captured = &self.text[begin..begin + length];
        Ok(begins_with(self.meter, &self.text[s..], captured)?.then_some(s + length))
    }

    /// The pattern position after the class that starts at `p`.
    #[inline(always)]
    fn class_end(&self, p: usize) -> Result<usize> {
        match self.at(p) {
            Some(b'%') => match self.at(p + 1) {
                None => Err(raise("malformed pattern (ends with '%')")),
                Some(_) => Ok(p + 2),
            },
            Some(b'[') => {
                let mut at = p + 1;
                if self.at(at) == Some(b'^') {
                    at += 1;
                }
                loop {
                    match self.at(at) {
                        None => return Err(raise("malformed pattern (missing ']')")),
                        Some(b'%') if self.at(at + 1).is_some() => at += 2,
                        Some(_) => at += 1,
                    }
                    if self.at(at) == Some(b']') {
                        self.add_steps((at - p) / SET_BYTES_PER_STEP);
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(p + 1),
        }
    }

    /// True if the byte at `s` matches the class between `p` and `end`.
    #[inline(always)]
    fn matches_byte(&self, s: usize, p: usize, end: usize) -> bool {
        let Some(&byte) = self.text.get(s) else { return false };
        match self.pattern[p] {
            b'.' => true,
            b'%' => is_of_class(byte, self.pattern[p + 1]),
            b'[' => self.in_set(byte, p, end - 1),
            literal => literal == byte,
        }
    }

    /// Whether a byte is in the set from the `[` at `p` to the `]` at `end`.
    #[inline(always)]
    fn in_set(&self, byte: u8, p: usize, end: usize) -> bool {
        self.add_steps((end - p) / SET_BYTES_PER_STEP);
        let mut at = p + 1;
        let wanted = self.pattern[at] != b'^';
        if !wanted {
            at += 1;
        }
        while at < end {
            if self.pattern[at] == b'%' {
                at += 1;
                if is_of_class(byte, self.pattern[at]) {
                    return wanted;
                }
                at += 1;
            } else if self.pattern[at + 1] == b'-' && at + 2 < end {
                if (self.pattern[at]..=self.pattern[at + 2]).contains(&byte) {
                    return wanted;
                }
                at += 3;
            } else {
                if self.pattern[at] == byte {
                    return wanted;
                }
                at += 1;
            }
        }
        !wanted
    }

    /// The value of capture `index`. Without any captures, index 0 is the whole match.
    fn capture(&self, index: usize, begin: usize, end: usize) -> Result<Capture<'a>> {
        let text = match self.captures[..self.level].get(index) {
            None if index == 0 => &self.text[begin..end],
            None => return Err(raise("invalid capture index")),
            Some(&(at, CaptureLen::Position)) => return Ok(Capture::Position(at + 1)),
            Some(&(at, CaptureLen::Bytes(length))) => &self.text[at..at + length],
            Some((_, CaptureLen::Open)) => return Err(raise("unfinished capture")),
        };
        self.add_steps(text.len() / COPIED_BYTES_PER_INSTRUCTION);
        Ok(Capture::Text(text))
    }

    /// Pushes all captures. If there are none, pushes the `whole` match, if that is given.
    fn push_captures(&self, lua: &Lua<'_>, whole: Option<(usize, usize)>) -> Result<()> {
        let (begin, end) = whole.unwrap_or((0, 0));
        let count = if self.level == 0 && whole.is_some() { 1 } else { self.level };
        (0..count).try_for_each(|index| self.capture(index, begin, end)?.push(lua))
    }
}

/// True if `byte` is in the class named by the letter `class`. An upper-case letter negates the class.
#[inline]
fn is_of_class(byte: u8, class: u8) -> bool {
    let is = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is != class.is_ascii_uppercase()
}

/// `string.find` and `string.match`.
fn find(args: &Arguments<'_>, finds: bool) -> Result<()> {
    let meter = args.meter;
    let (text, pattern) = (args.text(1)?, args.text(2)?);
    let init = args.integer_or(3, 1)?;
    let begin = if init < 0 { (init + text.len() as i64).max(0) } else { init.max(1) - 1 };
    let begin = (begin as usize).min(text.len());
    let is_plain = !matches!(args.value(4), Value::Nil | Value::Boolean(false));
    args.charge_bytes(if is_plain { 0 } else { pattern.len() })?;
    let is_special =
        |byte: &u8| matches!(byte, b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-');
    if finds && (is_plain || !pattern.iter().any(is_special)) {
        let Some(at) = position(meter, &text[begin..], &pattern)? else { return args.push(Value::Nil) };
        args.push(begin + at + 1)?;
        return args.push(begin + at + pattern.len());
    }
    let anchored = pattern.first() == Some(&b'^');
    let mut matcher = Matcher::new(meter, &text, &pattern);
    for at in begin..=text.len() {
        if let Some(end) = matcher.matches_at(at, anchored)? {
            if finds {
                args.push(at + 1)?;
                args.push(end)?;
            }
            return matcher.push_captures(&args.lua, (!finds).then_some((at, end)));
        }
        if anchored {
            break;
        }
    }
    args.push(Value::Nil)
}

/// The first occurrence of `wanted` in `text`.
fn position(meter: &Meter, text: &[u8], wanted: &[u8]) -> Result<Option<usize>> {
    let Some((first, rest)) = wanted.split_first() else { return Ok(Some(0)) };
    let mut from = 0;
    loop {
        let found = text[from..].iter().position(|byte| byte == first);
        let passed = found.unwrap_or(text.len() - from);
        meter.charge((passed / BYTES_PER_INSTRUCTION) as u64).map_err(stop)?;
        let Some(at) = found.map(|at| from + at) else { return Ok(None) };
        if text.len() - at < wanted.len() {
            return Ok(None);
        }
        if begins_with(meter, &text[at + 1..], rest)? {
            return Ok(Some(at));
        }
        from = at + 1;
    }
}

fn begins_with(meter: &Meter, text: &[u8], prefix: &[u8]) -> Result<bool> {
    let Some(beginning) = text.get(..prefix.len()) else { return Ok(false) };
    Ok(compare(meter, beginning, prefix)?.is_eq())
}

/// The step function of `string.gmatch`. Each call takes the text, the pattern and an array with the next
/// position, and returns the next match.
fn next_match(args: &mut Arguments<'_>) -> Result<()> {
    let (lua, text, pattern, progress) = (&args.lua, args.text(1)?, args.text(2)?, args.table(3)?);
    let next = as_number(progress.at(lua, 1)).unwrap_or(0.0);
    let mut matcher = Matcher::new(args.meter, &text, &pattern);
    for at in next as usize..=text.len() {
        if let Some(end) = matcher.matches_at(at, false)? {
            progress.set_at(lua, 1, if end == at { end + 1 } else { end })?;
            return matcher.push_captures(lua, Some((at, end)));
        }
    }
    progress.set_at(lua, 1, text.len() + 1)?;
    args.push(Value::Nil)
}

/// `string.gsub`.
fn gsub(args: &mut Arguments<'_>) -> Result<()> {
    let (meter, text, pattern) = (args.meter, args.text(1)?, args.text(2)?);
    let template = as_text(args.value(3));
    let is_valid = template.is_some() || matches!(args.value(3), Value::Table(_) | Value::Function(_));
    args.check(is_valid, 3, "string/function/table expected")?;
    let times_max = args.integer_or(4, text.len() as i64 + 1)?;
    let anchored = pattern.first() == Some(&b'^');
    let mut matcher = Matcher::new(meter, &text, &pattern);
    let (mut replaced, mut at, mut times) = (Vec::with_capacity(BUFFER_BYTES), 0, 0);
    while times < times_max {
        let end = matcher.matches_at(at, anchored)?;
        if let Some(end) = end {
            times += 1;
            let length = replaced.len();
            match &template {
                Some(template) => expand(template, &matcher, (at, end), &mut replaced)?,
                None => look_up(&mut args.lua, &matcher, (at, end), &mut replaced)?,
            }
            meter.charge_growth(replaced.len(), replaced.len() - length).map_err(stop)?;
        }
        match end {
            Some(end) if end > at => at = end,
            _ if at < text.len() => {
                replaced.push(text[at]);
                at += 1;
            }
            _ => break,
        }
        if anchored {
            break;
        }
    }
    let rest = &text[at.min(text.len())..];
    replaced.extend_from_slice(rest);
    meter.charge_growth(replaced.len(), rest.len()).map_err(stop)?;
    args.push(&replaced[..])?;
    args.push(times)
}

/// Appends the replacement that the table or the function of `string.gsub` gives for one match.
fn look_up(
    lua: &mut Lua<'_>,
    matcher: &Matcher<'_>,
    (begin, end): (usize, usize),
    to: &mut Vec<u8>,
) -> Result<()> {
    // A lookup in a table may run no Lua code, and each capture becomes garbage.
    lua.collect_before(0);
    lua.push(lua.argument(3))?;
    let has_succeeded = if let Value::Table(_) = lua.argument(3) {
        matcher.capture(0, begin, end)?.push(lua)?;
        lua.index()
    } else {
        matcher.push_captures(lua, Some((begin, end)))?;
        lua.call(0, None)
    };
    let value = lua.pushed(0);
    lua.truncate(0);
    match (value, as_text(value)) {
        _ if !has_succeeded => return Err(rethrow(lua, value)),
        (Value::Nil | Value::Boolean(false), _) => to.extend_from_slice(&matcher.text[begin..end]),
        (_, Some(text)) => to.extend_from_slice(&text),
        (_, None) => return Err(raise(format!("invalid replacement value (a {})", type_name(value)))),
    }
    Ok(())
}

/// Appends a replacement string for one match, expanding `%0` to `%9`.
fn expand(
    template: &[u8],
    matcher: &Matcher<'_>,
    (begin, end): (usize, usize),
    to: &mut Vec<u8>,
) -> Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            to.push(byte);
            continue;
        }
        // Each `%0` repeats the match: one replacement may outgrow the memory limit many times.
        matcher.meter.charge_growth(to.len(), 0).map_err(stop)?;
        match bytes.next() {
            Some(b'0') => to.extend_from_slice(&matcher.text[begin..end]),
            Some(digit @ b'1'..=b'9') => match matcher.capture(usize::from(digit - b'1'), begin, end)? {
                Capture::Text(captured) => to.extend_from_slice(captured),
                Capture::Position(at) => push_integer(to, at as i64),
            },
            // After a trailing `%`, C appends the string's terminating NUL.
            other => to.push(other.unwrap_or(0)),
        }
    }
    Ok(())
}
