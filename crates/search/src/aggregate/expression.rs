//! The expressions of APPLY and FILTER. Arithmetic on a missing value gives a missing value. A missing value
//! equals only NULL or another missing value.

use super::functions::Function;
use crate::args::{is, number};
use crate::budget::Budget;
use crate::error::{Error, Result, check_limit, rejected, shown};
use crate::limits::{DEPTH_MAX, QUERY_BYTES_MAX};
use crate::query::parse::Context;
use crate::row::Row;
use crate::text::{find_unescaped, is_separator, unescape};
use crate::value::Value;

/// The binary operators by precedence, from the loosest to the tightest. `<=` must be tried before `<`.
const LEVELS: [&[&str]; 6] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"], &["^"]];
/// The precedence level of the operand of `!`, which is the level of comparisons.
const NEGATED_LEVEL: usize = 2;

#[derive(Debug)]
pub(crate) enum Expression {
    Literal(Value),
    Column(usize),
    Not(Box<Expression>),
    /// Operators of one precedence level, applied from left to right. A flat list keeps a long chain from
    /// nesting deeply.
    Chain(Box<Expression>, Vec<(&'static str, Expression)>),
    Call(Function, Vec<Expression>),
}

struct Parser<'a> {
    text: &'a [u8],
    rest: &'a [u8],
    depth: usize,
    context: &'a Context<'a>,
    column: &'a mut dyn FnMut(&[u8]) -> Result<usize>,
}

impl Expression {
    /// Parses an expression. `column` resolves the name of a property to its column.
    pub(crate) fn parse(
        text: &[u8],
        context: &Context<'_>,
        column: &mut dyn FnMut(&[u8]) -> Result<usize>,
    ) -> Result<Self> {
        check_limit(text.len(), QUERY_BYTES_MAX, "bytes in an expression", "search-query-bytes-max")?;
        let mut parser = Parser { text, rest: text, depth: 0, context, column };
        let expression = parser.binary(0)?;
        if parser.rest.trim_ascii().is_empty() { Ok(expression) } else { Err(parser.syntax_error()) }
    }

    /// Whether the expression is true as an index's FILTER, where every comparison with a missing value is
    /// false.
    pub(crate) fn holds(&self, row: &Row, budget: &mut Budget<'_>) -> Result<bool> {
        match self {
            Expression::Not(operand) => Ok(!operand.holds(row, budget)?),
            Expression::Chain(first, rest) if matches!(rest[0].0, "&&" | "||") => {
                rest.iter().try_fold(first.holds(row, budget)?, |left, (operator, right)| {
                    if left == (*operator == "||") { Ok(left) } else { right.holds(row, budget) }
                })
            }
            Expression::Chain(left, rest) if let [(operator, right)] = &rest[..] => {
                match (left.evaluate(row, budget)?, right.evaluate(row, budget)?) {
                    (Value::Missing, _) | (_, Value::Missing) => Ok(false),
                    (left, right) => Ok(apply(&left, operator, &right)?.is_true()),
                }
            }
            _ => Ok(self.evaluate(row, budget)?.is_true()),
        }
    }

    pub(super) fn evaluate(&self, row: &Row, budget: &mut Budget<'_>) -> Result<Value> {
        budget.spend(4)?;
        Ok(match self {
            Expression::Literal(value) => value.clone(),
            Expression::Column(column) => row.value(*column).clone(),
            Expression::Not(operand) => Value::of_bool(!operand.evaluate(row, budget)?.is_true()),
            Expression::Chain(first, rest) => {
                let mut left = first.evaluate(row, budget)?;
                for (operator, right) in rest {
                    left = match *operator {
                        "||" => Value::of_bool(left.is_true() || right.evaluate(row, budget)?.is_true()),
                        "&&" => Value::of_bool(left.is_true() && right.evaluate(row, budget)?.is_true()),
                        operator => apply(&left, operator, &right.evaluate(row, budget)?)?,
                    };
                }
                left
            }
            Expression::Call(function, args) if function.is_choice() => {
                args[if args[0].evaluate(row, budget)?.is_true() { 1 } else { 2 }].evaluate(row, budget)?
            }
            Expression::Call(function, args) => {
                let (mut values, mut bytes) = (Vec::with_capacity(args.len()), 0);
                for arg in args {
                    let value = budget.holding(bytes, |budget| arg.evaluate(row, budget))?;
                    bytes += value.bytes();
                    values.push(value);
                }
                function.call(&values, budget)?
            }
        })
    }
}

fn apply(left: &Value, operator: &str, right: &Value) -> Result<Value> {
    if LEVELS[NEGATED_LEVEL].contains(&operator) {
        // A field that isn't NUMERIC is text even if it holds digits, so two such fields compare as text.
        let order = match (left, right) {
            _ if left.is_absent() || right.is_absent() => {
                (left.is_absent() == right.is_absent()).then_some(std::cmp::Ordering::Equal)
            }
            (Value::Number(_), _) | (_, Value::Number(_)) => {
                left.to_number().zip(right.to_number()).and_then(|(x, y)| x.partial_cmp(&y))
            }
            _ => Some(left.cmp(right)),
        };
        return Ok(Value::of_bool(order.map_or(operator == "!=", |order| match operator {
            "==" => order.is_eq(),
            "!=" => order.is_ne(),
            "<=" => order.is_le(),
            ">=" => order.is_ge(),
            "<" => order.is_lt(),
            _ => order.is_gt(),
        })));
    }
    if left.is_absent() || right.is_absent() {
        return Ok(Value::Missing);
    }
    let (x, y) = (super::functions::number(left)?, super::functions::number(right)?);
    Ok(Value::Number(match operator {
        "+" => x + y,
        "-" => x - y,
        "*" => x * y,
        "/" => x / y,
        "%" => libm::fmod(x, y),
        _ => libm::pow(x, y),
    }))
}

impl<'a> Parser<'a> {
    /// Parses an expression whose operators have precedence `level_min` or bind tighter.
    fn binary(&mut self, level_min: usize) -> Result<Expression> {
        self.depth += 1;
        check_limit(self.depth, DEPTH_MAX, "levels of nesting", "search-depth-max")?;
        let mut left = self.operand()?;
        for level in (level_min..LEVELS.len()).rev() {
            let mut rest = Vec::new();
            while let Some(operator) = LEVELS[level].iter().find(|operator| self.eat(operator)) {
                // Powers associate to the right.
                rest.push((*operator, self.binary((level + 1).min(LEVELS.len() - 1))?));
            }
            if !rest.is_empty() {
                left = Expression::Chain(Box::new(left), rest);
            }
        }
        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self) -> Result<Expression> {
        if self.eat("(") {
            let inner = self.binary(0)?;
            return if self.eat(")") { Ok(inner) } else { Err(self.syntax_error()) };
        }
        if self.eat("!") {
            return Ok(Expression::Not(Box::new(self.binary(NEGATED_LEVEL)?)));
        }
        if let Some(sign) = ["-", "+"].into_iter().find(|sign| self.eat(sign)) {
            let zero = Box::new(Expression::Literal(Value::Number(0.0)));
            return Ok(Expression::Chain(zero, vec![(sign, self.binary(LEVELS.len() - 1)?)]));
        }
        if self.eat("@") {
            let name = unescape(self.take_until(is_separator));
            return (self.column)(&name).map(Expression::Column);
        }
        if self.eat("$") {
            let name = self.take_until(is_separator);
            return Ok(Expression::Literal(Value::text(self.context.parameter(name)?)));
        }
        if let Some(quote) = ["'", "\""].into_iter().find(|quote| self.eat(quote)) {
            let text = self.take_until(|byte| byte == quote.as_bytes()[0]);
            let text = Value::text(&self.context.edition.unescape_quoted(text));
            return if self.eat(quote) { Ok(Expression::Literal(text)) } else { Err(self.syntax_error()) };
        }
        self.word()
    }

    /// Parses a number, NULL, or a function call.
    fn word(&mut self) -> Result<Expression> {
        let mut length = find_unescaped(self.rest, |byte| is_separator(byte) && byte != b'.');
        if let ([b'0'..=b'9' | b'.', .., b'e' | b'E'], [b'+' | b'-', exponent @ ..]) =
            self.rest.split_at(length)
        {
            length += 1 + exponent.iter().take_while(|byte| byte.is_ascii_digit()).count();
        }
        let (word, error) = (&self.rest[..length], self.syntax_error());
        self.rest = &self.rest[length..];
        match number(word) {
            Some(number) => Ok(Expression::Literal(Value::Number(number))),
            None if is(word, "NULL") => Ok(Expression::Literal(Value::Null)),
            None if !word.is_empty() && self.eat("(") => {
                let mut args = Vec::new();
                while !self.eat(")") {
                    if !args.is_empty() && !self.eat(",") {
                        return Err(self.syntax_error());
                    }
                    args.push(self.binary(0)?);
                }
                Ok(Expression::Call(Function::named(word, args.len(), self.context.edition)?, args))
            }
            None => Err(error),
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(token.as_bytes()).map(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = find_unescaped(self.rest, is_end);
        self.rest.split_off(..length).unwrap_or_default()
    }

    fn syntax_error(&self) -> Error {
        let at = self.text.len() - self.rest.len();
        rejected(format_args!(
            "Syntax error at offset {at} near '{}'",
            shown(&self.rest[..self.rest.len().min(32)])
        ))
    }
}
