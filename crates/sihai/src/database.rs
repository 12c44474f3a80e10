//! `sihai database`: sends a DATABASE command to a node and prints the reply in readable form.

use crate::cli::Database;
use crate::query::call;
use base::OrdMap;
use client::human::printable;
use client::human::table;
use client::{out, outln};
use resp::Frame;

/// Sends the command and prints the reply.
pub fn run(arguments: &Database) -> Result<(), String> {
    let args = std::iter::once("DATABASE").chain(arguments.words.iter().map(String::as_str));
    let args: Vec<&[u8]> = args.map(str::as_bytes).collect();
    let reply = call(&arguments.asked.addr, &arguments.asked.credentials()?, &args)?;
    let is_help = arguments.words.first().is_some_and(|word| word.eq_ignore_ascii_case("help"));
    match &reply {
        // The help is a list of lines, not of names and values.
        Frame::Array(lines) if is_help => lines.iter().for_each(|line| outln!("{}", text_of(line))),
        reply => out!("{}", render(reply, arguments.words.get(1).map_or("", String::as_str))),
    }
    Ok(())
}

fn render(reply: &Frame, name: &str) -> String {
    match reply {
        Frame::Integer(index) => {
            format!("Database '{name}' has the number {index}: SELECT {name}, or SELECT {index}\n")
        }
        Frame::Array(rows) if rows.iter().all(|row| matches!(row, Frame::Array(_))) => {
            let rows = rows.iter().map(fields_of).map(|fields| {
                let field = |name: &str| fields.get(name).cloned().unwrap_or_default();
                let mode = match fields.get("nodes").or(fields.get("node")) {
                    Some(nodes) if nodes.is_empty() => format!("{} (on no member)", field("mode")),
                    Some(nodes) if nodes.contains(' ') => format!("{} (nodes {nodes})", field("mode")),
                    Some(node) => format!("{} (node {node})", field("mode")),
                    None => field("mode"),
                };
                [field("index"), field("name"), mode, field("state"), field("keys")]
            });
            table(["NUMBER", "NAME", "MODE", "STATE", "KEYS HERE"], rows)
        }
        Frame::Array(items) if items.len() > 1 => {
            let (pairs, _) = items.as_chunks::<2>();
            pairs.iter().map(|[name, value]| format!("{:<12} {}\n", text_of(name), text_of(value))).collect()
        }
        Frame::Array(items) => items.iter().map(|item| text_of(item) + "\n").collect(),
        other => text_of(other) + "\n",
    }
}

/// Decodes a map, which RESP2 sends as a flat list of names and values.
fn fields_of(row: &Frame) -> OrdMap<String, String> {
    let Frame::Array(items) = row else { return OrdMap::new() };
    let (pairs, _) = items.as_chunks::<2>();
    pairs.iter().map(|[name, value]| (text_of(name), text_of(value))).collect()
}

fn text_of(frame: &Frame) -> String {
    match frame {
        Frame::Integer(number) => number.to_string(),
        Frame::Array(items) => items.iter().map(text_of).collect::<Vec<_>>().join(" "),
        other => other
            .as_bytes()
            .map(|bytes| printable(&String::from_utf8_lossy(bytes)).into_owned())
            .unwrap_or_default(),
    }
}
