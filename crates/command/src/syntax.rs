//! The syntax of each command's arguments, for COMMAND DOCS. `syntax.txt` has a line for every command that
//! takes arguments. The line has the command's name, and then this notation:
//!
//! | notation | means |
//! |---|---|
//! | `name`, `name:TYPE` | a value. The types are `key`, `int`, `double`, `time`, `pattern` and `string` |
//! | any other word | that keyword |
//! | `[a]`, `(a b)`, `a \| b`, `a...` | an optional part, a group, a choice, a repetition |
//!
//! A value without a type is a string, unless it is named `key` or `pattern`.

use crate::spec::Spec;
use resp::Writer;
use std::iter::Peekable;

const TABLE: &str = include_str!("syntax.txt");

/// A node of a command's syntax, in the terms of COMMAND DOCS.
#[derive(Debug, Default)]
pub struct Argument {
    /// The argument's name.
    pub name: &'static str,
    /// The type of a value, or `pure-token`, `block` or `oneof`.
    pub kind: &'static str,
    /// The keyword before the argument.
    pub token: Option<&'static str>,
    /// Whether the argument may be left out.
    pub is_optional: bool,
    /// Whether the argument may be repeated.
    pub is_multiple: bool,
    /// Whether each repetition has the keyword.
    pub repeats_token: bool,
    /// The parts of a block, or the alternatives.
    pub parts: Vec<Argument>,
}

/// A command's arguments.
pub fn arguments(spec: &Spec) -> Vec<Argument> {
    let line = TABLE.lines().find_map(|line| line.strip_prefix(spec.name)?.strip_prefix(' '));
    sequence(&mut words(line.unwrap_or_default()).peekable())
}

fn words(line: &'static str) -> impl Iterator<Item = &'static str> {
    let mut rest = line;
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        let length = match rest.find(|c| " []().".contains(c)) {
            Some(0) if rest.starts_with("...") => 3,
            Some(0) => 1,
            end => end.unwrap_or(rest.len()),
        };
        let word;
        (word, rest) = rest.split_at(length);
        Some(word).filter(|word| !word.is_empty())
    })
}

/// Parses up to the next `|` or closing bracket. A keyword becomes the token of the argument after it.
fn sequence(words: &mut Peekable<impl Iterator<Item = &'static str>>) -> Vec<Argument> {
    let mut all: Vec<Argument> = Vec::new();
    while let Some(word) = words.next_if(|word| !["|", "]", ")"].contains(word)) {
        let mut next = match word {
            "[" => Argument { is_optional: true, ..choice(words) },
            "(" => choice(words),
            word => Argument::leaf(word),
        };
        if words.next_if_eq(&"...").is_some() {
            (next.is_multiple, next.repeats_token) = (true, next.token.is_some());
        }
        let takes_token = next.token.is_none() && !next.is_optional;
        if let Some(keyword) = all.pop_if(|last| takes_token && last.kind == KEYWORD && !last.is_optional) {
            next.token = keyword.token;
        }
        all.push(next);
    }
    all
}

/// Parses up to and including the closing bracket.
fn choice(words: &mut Peekable<impl Iterator<Item = &'static str>>) -> Argument {
    let mut alternatives = vec![Argument::of("block", sequence(words))];
    while words.next() == Some("|") {
        alternatives.push(Argument::of("block", sequence(words)));
    }
    Argument::of("oneof", alternatives)
}

const KEYWORD: &str = "pure-token";

impl Argument {
    fn leaf(word: &'static str) -> Self {
        if !word.starts_with(|c: char| c.is_ascii_lowercase()) {
            let token = Some(word.trim_matches('"'));
            return Self { name: word, kind: KEYWORD, token, ..Self::default() };
        }
        let (name, kind) = match word.split_once(':') {
            Some((name, "int")) => (name, "integer"),
            Some((name, "time")) => (name, "unix-time"),
            Some(typed) => typed,
            None if matches!(word, "key" | "pattern") => (word, word),
            None => (word, "string"),
        };
        Self { name, kind, ..Self::default() }
    }

    /// Combines several parts into one argument of this kind. A single part is returned unchanged.
    fn of(kind: &'static str, parts: Vec<Self>) -> Self {
        match <[Self; 1]>::try_from(parts) {
            Ok([only]) => only,
            Err(parts) => Self { name: kind, kind, parts, ..Self::default() },
        }
    }

    /// Writes the argument for COMMAND DOCS. `key_specs` yields the index of each key's spec.
    pub(crate) fn write(&self, key_specs: &mut dyn Iterator<Item = usize>, reply: &mut Writer<'_>) {
        let name = self.name.to_ascii_lowercase();
        let display = self.parts.is_empty().then_some(("display_text", name.as_str()));
        let texts = [Some(("name", name.as_str())), Some(("type", self.kind)), display];
        let texts: Vec<_> = texts.into_iter().flatten().chain(self.token.map(|it| ("token", it))).collect();
        let key_spec = if self.kind == "key" { key_specs.next() } else { None };
        let flags = [
            (self.is_optional, "optional"),
            (self.is_multiple, "multiple"),
            (self.repeats_token, "multiple_token"),
        ];
        let flags: Vec<&str> =
            flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
        let others = [key_spec.is_some(), !flags.is_empty(), !self.parts.is_empty()];
        reply.map(texts.len() + others.into_iter().filter(|is_there| *is_there).count());
        texts.into_iter().flat_map(<[&str; 2]>::from).for_each(|text| reply.text(text));
        if let Some(index) = key_spec {
            reply.text("key_spec_index");
            reply.count(index as u64);
        }
        if !flags.is_empty() {
            reply.text("flags");
            reply.set(flags.len());
            flags.into_iter().for_each(|flag| reply.simple(flag));
        }
        if !self.parts.is_empty() {
            reply.text("arguments");
            reply.array(self.parts.len());
            self.parts.iter().for_each(|part| part.write(key_specs, reply));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::lookup_full;

    /// The fewest words that an argument takes.
    fn least(argument: &Argument) -> usize {
        let own = match argument.kind {
            _ if argument.is_optional => return 0,
            KEYWORD => 0,
            "block" => argument.parts.iter().map(least).sum(),
            "oneof" => argument.parts.iter().map(least).min().unwrap_or(0),
            _ => 1,
        };
        own + usize::from(argument.token.is_some())
    }

    #[test]
    fn every_line_is_of_a_command_and_fits_its_arity() {
        let mut misfits = Vec::new();
        for (name, line) in TABLE.lines().map(|line| line.split_once(' ').unwrap()) {
            let (spec, mut words) = (lookup_full(name.as_bytes()).expect(name), words(line).peekable());
            let least: usize = sequence(&mut words).iter().map(least).sum();
            assert_eq!(words.next(), None, "{name}");
            misfits.extend((!spec.accepts_argc(name.split('|').count() + least)).then_some(name));
        }
        assert_eq!(misfits, [""; 0]);
    }
}
