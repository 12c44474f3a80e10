//! The grammar of paths. Spaces may stand between any two tokens.
//!
//! ```text
//! segment   := "." name | ".*" | ["."] bracket | ".." (name | "*" | bracket)
//! bracket   := "[" ("*" | string ("," string)* | index ("," index)* | slice | "?" condition) "]"
//! slice     := [index] ":" [index] [":" [step]]
//! condition := test (("&&" | "||") test)*
//! test      := "(" condition ")" | term [("==" | "!=" | "<" | "<=" | ">" | ">=" | "=~") term]
//! term      := ("@" | "$") [name | "*"] segment* | number | string | "true" | "false" | "null"
//! ```

use super::select::STEPS_MIN;
use super::{Alphabet, BadPath, Condition, Pattern, Segment, Selector, Term};
use base::database::documents::Json;
use std::cmp::Ordering;

/// The longest path (`json-path-bytes-max`).
const BYTES_MAX: usize = 1 << 20;
/// The deepest nesting of filters and parentheses, which bounds the stack.
const NESTING_MAX: usize = 32;
/// The most regular expressions in a path, which bounds their memory.
const PATTERNS_MAX: usize = 256;

/// Parses a whole path.
pub(super) fn path(text: &[u8], is_legacy: bool, alphabet: Alphabet) -> Result<Vec<Segment>, BadPath> {
    if text == b"." {
        return Ok(Vec::new());
    }
    if text.len() > BYTES_MAX {
        return Err(BadPath::Syntax(BYTES_MAX, "its end (json-path-bytes-max)"));
    }
    str::from_utf8(text).map_err(|error| BadPath::Syntax(error.valid_up_to(), "UTF-8"))?;
    let mut parser = Parser {
        text,
        at: usize::from(!is_legacy),
        nesting: 0,
        patterns: 0,
        alphabet,
        steps_left: STEPS_MIN,
    };
    let segments = parser.segments()?;
    if parser.peek().is_some() || is_legacy && segments.is_empty() {
        return Err(parser.expected("'.' or '['"));
    }
    Ok(segments)
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    nesting: usize,
    patterns: usize,
    alphabet: Alphabet,
    /// The budget for compiling the regular expressions.
    steps_left: u64,
}

impl<'a> Parser<'a> {
    /// Parses as many segments as there are. The first segment needs no dot.
    fn segments(&mut self) -> Result<Vec<Segment>, BadPath> {
        let first = self.name_or_wildcard().map(|selector| Segment { descends: false, selector });
        let mut segments = Vec::from_iter(first);
        loop {
            let descends = self.eat("..");
            let has_dot = descends || self.eat(".");
            let selector = if self.eat("[") {
                self.bracket()?
            } else if has_dot {
                self.name_or_wildcard().ok_or_else(|| self.expected("a name, '*' or '['"))?
            } else {
                return Ok(segments);
            };
            segments.push(Segment { descends, selector });
        }
    }

    fn name_or_wildcard(&mut self) -> Option<Selector> {
        if self.eat("*") {
            return Some(Selector::All);
        }
        let name = self
            .take(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"-_`~+#%$^/:".contains(&byte));
        (!name.is_empty()).then(|| Selector::Names(vec![name.to_vec()]))
    }

    /// Parses what follows `[`.
    fn bracket(&mut self) -> Result<Selector, BadPath> {
        let selector = if self.eat("*") {
            Selector::All
        } else if self.eat("?") {
            Selector::Filter(self.condition()?)
        } else if let Some(b'"' | b'\'') = self.peek() {
            Selector::Names(self.list(",", Self::string)?)
        } else {
            self.indexes_or_slice()?
        };
        if self.eat("]") { Ok(selector) } else { Err(self.expected("']'")) }
    }

    fn indexes_or_slice(&mut self) -> Result<Selector, BadPath> {
        let before = self.at;
        let start = self.index();
        if !self.eat(":") {
            self.at = before;
            let index = |parser: &mut Self| {
                parser.index().ok_or_else(|| parser.expected("an index or a quoted name"))
            };
            return self.list(",", index).map(Selector::Indexes);
        }
        let end = self.index();
        let step = if self.eat(":") { self.index() } else { None };
        let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
        let step = step.ok_or_else(|| self.expected("a step above zero"))?;
        Ok(Selector::Slice { start: start.unwrap_or(0), end: end.unwrap_or(i64::MAX), step })
    }

    /// Parses an integer. A number out of range saturates.
    fn index(&mut self) -> Option<i64> {
        self.peek();
        let is_negative = matches!(self.text[self.at..], [b'-', b'0'..=b'9', ..]);
        self.at += usize::from(is_negative);
        let digits = self.take(|byte| byte.is_ascii_digit());
        let push =
            |number: i64, digit: &u8| number.saturating_mul(10).saturating_add(i64::from(digit - b'0'));
        let number = digits.iter().fold(0, push);
        (!digits.is_empty()).then_some(if is_negative { -number } else { number })
    }

    /// Parses a quoted string. A backslash escapes only the string's quote and another backslash.
    fn string(&mut self) -> Result<Vec<u8>, BadPath> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else { return Err(self.expected("a quoted name")) };
        let mut string = Vec::new();
        loop {
            self.at += 1;
            match self.text[self.at..] {
                [] => return Err(self.expected("the closing quote")),
                [b'\\', next, ..] if next == quote || next == b'\\' => {
                    string.push(next);
                    self.at += 1;
                }
                [b'\\', ..] => return Err(self.expected("a quote or a backslash after the backslash")),
                [byte, ..] if byte == quote => break,
                [byte, ..] => string.push(byte),
            }
        }
        self.at += 1;
        Ok(string)
    }

    fn condition(&mut self) -> Result<Condition, BadPath> {
        if self.nesting == NESTING_MAX {
            return Err(self.expected("less deeply nested filters"));
        }
        self.nesting += 1;
        let any = self.list("||", |parser| parser.list("&&", Self::test).map(Condition::All))?;
        self.nesting -= 1;
        Ok(Condition::Any(any))
    }

    fn test(&mut self) -> Result<Condition, BadPath> {
        if self.eat("(") {
            let condition = self.condition()?;
            return if self.eat(")") { Ok(condition) } else { Err(self.expected("')'")) };
        }
        let left = self.term()?;
        let operators = ["==", "!=", "=~", "<=", ">=", "<", ">"];
        let Some(operator) = operators.into_iter().find(|operator| self.eat(operator)) else {
            return Ok(Condition::Exists(left));
        };
        let right_at = self.at;
        Ok(match (operator, self.term()?) {
            ("==", right) => Condition::Equal(left, right),
            ("!=", right) => Condition::Unequal(left, right),
            ("<=", right) => Condition::Ordered(left, Ordering::is_le, right),
            (">=", right) => Condition::Ordered(left, Ordering::is_ge, right),
            ("<", right) => Condition::Ordered(left, Ordering::is_lt, right),
            (">", right) => Condition::Ordered(left, Ordering::is_gt, right),
            (_, Term::Literal(Json::String(_))) if self.patterns == PATTERNS_MAX => {
                return Err(self.expected("fewer regular expressions"));
            }
            (_, Term::Literal(Json::String(text))) => {
                Condition::Matches(left, self.pattern(&text, right_at)?)
            }
            (_, right) => Condition::MatchesTerm(left, right),
        })
    }

    /// Compiles the regular expression that stands at this offset.
    fn pattern(&mut self, text: &[u8], at: usize) -> Result<Pattern, BadPath> {
        self.patterns += 1;
        let charge = |steps: usize| {
            let left = self.steps_left.checked_sub(steps as u64);
            self.steps_left =
                left.ok_or(BadPath::Syntax(at, "simpler regular expressions (json-path-steps-max)"))?;
            Ok(())
        };
        let expected = match self.alphabet {
            Alphabet::Ascii => "a regular expression without Unicode classes",
            Alphabet::Unicode => "a valid regular expression of at most 10 MiB when compiled",
        };
        Pattern::compile(text, self.alphabet, charge)?.ok_or(BadPath::Syntax(at, expected))
    }

    fn term(&mut self) -> Result<Term, BadPath> {
        if self.eat("@") {
            return self.segments().map(Term::Relative);
        }
        if self.eat("$") {
            return self.segments().map(Term::Absolute);
        }
        if let Some(b'"' | b'\'') = self.peek() {
            return self.string().map(|string| Term::Literal(Json::String(string)));
        }
        let invalid = self.expected("'@', '$', a number, a string, true, false or null");
        let word = self.take(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        crate::parse(word).map(Term::Literal).map_err(|_| invalid)
    }

    /// Parses one or more items with a separator.
    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, BadPath>,
    ) -> Result<Vec<T>, BadPath> {
        let mut items = vec![item(self)?];
        while self.eat(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Skips spaces, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.at += self.text[self.at..].iter().take_while(|byte| **byte == b' ').count();
        self.text.get(self.at).copied()
    }

    /// Takes the token if it is next.
    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.peek().is_some() && self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Takes a run of accepted bytes.
    fn take(&mut self, is_accepted: impl Fn(u8) -> bool) -> &'a [u8] {
        self.peek();
        let rest = &self.text[self.at..];
        let length = rest.iter().take_while(|byte| is_accepted(**byte)).count();
        self.at += length;
        &rest[..length]
    }

    fn expected(&self, what: &'static str) -> BadPath {
        BadPath::Syntax(self.at, what)
    }
}
