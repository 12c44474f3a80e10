//! The TOML file of `--config`. Each value is turned into text and goes through the parser of its flag, so
//! `shards = 8` and `shards = "8"` are the same. Errors name a line and a key, and never quote the file: it
//! may be the wrong file, with a password in it.

use super::{Options, redis_conf, spelling};
use clap::{Args, Command, FromArgMatches};
use client::files;
use std::error::Error;
use std::path::Path;
use toml::{Table, Value};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads and parses the file.
pub(super) fn read(path: &Path) -> Result<Options, String> {
    let shown = path.display();
    let bytes = files::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("the configuration file {shown} can't be read: {error}"))?;
    // A comment in another encoding is harmless; a value in another encoding is rejected below.
    let text = files::decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).into_owned());
    Options::from_toml(&text)
        .map_err(|error| format!("the configuration file {shown} can't be used: {error}"))
}

impl Options {
    /// Parses a configuration file's text. The error names the line and the problem.
    pub fn from_toml(text: &str) -> Result<Self, String> {
        let table: Table = text.parse().map_err(|error| syntax_error(text, &error))?;
        let flags = Options::augment_args(Command::new("file").no_binary_name(true));
        let mut flags = flags.mut_args(|flag| flag.env(None).value_delimiter(None));
        let names = flags.get_arguments().filter_map(|flag| flag.get_long()).filter(|name| *name != "config");
        let names: Vec<String> = names.map(str::to_string).collect();
        let mut entries: Vec<_> = table.iter().map(|(key, value)| (line_of(text, key), key, value)).collect();
        entries.sort_by_key(|(line, ..)| *line);
        let (mut options, mut seen) = (Options::default(), Vec::new());
        for (line, key, value) in entries {
            let name = key.to_ascii_lowercase().replace('_', "-");
            let parsed = if value.is_table() {
                Err("this file has no sections: put every setting at the top level".to_string())
            } else if !names.contains(&name) {
                Err(unknown(&name, &names))
            } else if seen.contains(&name) {
                Err(format!("{name} is set twice"))
            } else {
                parse_setting(&mut flags, &name, value)
            };
            let line = line.map_or(String::new(), |line| format!("line {line}, "));
            options = options.or(parsed.map_err(|why| format!("{line}{}: {why}", key.escape_debug()))?);
            seen.push(name);
        }
        Ok(options)
    }
}

/// Parses one setting into otherwise empty options. An empty string sets nothing.
fn parse_setting(flags: &mut Command, name: &str, value: &Value) -> Result<Options, String> {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let mut arguments = Vec::new();
    for value in values {
        let text = match value {
            Value::String(text) if text.contains('\u{fffd}') => return Err("save the file as UTF-8".into()),
            // As with SIHAI_DIR, the default would hide the node's data.
            Value::String(text) if text.trim().is_empty() && name == "dir" => {
                return Err("name a directory".into());
            }
            Value::String(text) if text.trim().is_empty() => continue,
            Value::String(text) => text.clone(),
            Value::Integer(number) => number.to_string(),
            // `1.000` must not pass for 1.
            Value::Float(number) => format!("{number:?}"),
            Value::Boolean(yes) => yes.to_string(),
            _ => return Err("say a text, a number, or true or false".into()),
        };
        arguments.push(format!("--{name}={text}"));
    }
    let parsed =
        flags.try_get_matches_from_mut(arguments).and_then(|found| Options::from_arg_matches(&found));
    parsed.map_err(|error| match (error.source(), error.get(clap::error::ContextKind::ValidValue)) {
        (Some(why), _) => why.to_string(),
        (None, Some(choices)) => format!("say one of {choices}"),
        (None, None) => "it takes one value, not a list".to_string(),
    })
}

fn unknown(name: &str, names: &[String]) -> String {
    if let Some(advice) = redis_conf::advice(name) {
        return format!("unknown here, though Redis has it; {advice}");
    }
    let plain = name.trim_start_matches('-').trim_start_matches("sihai-");
    match spelling::closest(plain, names.iter().map(String::as_str)) {
        Some(suggestion) => format!("unknown setting; did you mean {suggestion}?"),
        None => "unknown setting; sihai serve --help lists them all".to_string(),
    }
}

fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    if let Some(explanation) = redis_conf::explain(text) {
        return explanation;
    }
    let before = &text.as_bytes()[..error.span().map_or(0, |span| span.start).min(text.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    // Text that is copied from a web page or a word processor has these, and they are hard to see.
    let is_typographic = |character: &char| {
        !character.is_ascii()
            && (character.is_whitespace() || matches!(character, '\u{200b}' | '\u{2010}'..='\u{201f}'))
    };
    let odd = text.lines().nth(line - 1).and_then(|line| line.chars().find(is_typographic));
    let cause = odd.map_or(error.message().to_string(), |odd| {
        format!("it has a typographic space, dash or quote, U+{:04X}", u32::from(odd))
    });
    format!(
        "line {line} isn't valid TOML ({cause}). Write name = \"value\", with straight quotes, once for each setting"
    )
}

/// The number of the line that sets `key`, or opens a section of that name.
fn line_of(text: &str, key: &str) -> Option<usize> {
    let is_decoration = |character: char| character.is_whitespace() || "\"'[]".contains(character);
    let sets_it =
        |line: &str| line.split('=').next().is_some_and(|name| name.trim_matches(is_decoration) == key);
    text.lines().position(sets_it).map(|index| index + 1)
}
