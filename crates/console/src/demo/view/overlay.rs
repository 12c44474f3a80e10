//! A scene's overlay on the map: the clients with their latest replies, and the messages in flight. Both are
//! rendered hidden, and `demo.js` puts them on the map.

use super::story::mode_name;
use crate::demo::NODES;
use crate::demo::transcript::{Entry, Exchange, Phase, Reply, Transcript, abridged, caller_place};
use crate::language::Language;
use maud::{Markup, html};
use std::time::Duration;

/// A message older than this isn't animated in a browser that has just connected.
const FLIGHT_AGE_MAX: Duration = Duration::from_secs(1);
/// The most characters of a reply that fit into a client's box.
const REPLY_CHARACTERS_MAX: usize = 11;

pub(super) fn legend(language: Language) -> Markup {
    let kinds = [
        ("request", language.pick("Request", "请求")),
        ("replicate", language.pick("Replication", "复制")),
        ("reply", language.pick("Reply", "回复")),
        ("refusal", language.pick("Refusal", "拒绝")),
    ];
    html! {
        ul.legend.aside {
            li { i.swatch.ring {} (language.pick("Share of leaders", "领导的分片占比")) }
            @for (kind, label) in kinds { li { i class={ "swatch message " (kind) } {} (label) } }
        }
    }
}

/// A box for the latest client of each node in the current part of the scene. Each box is centred on the
/// origin of its coordinates, and `demo.js` moves it beside its node.
pub(super) fn callers(language: Language, transcript: &Transcript) -> Markup {
    let entries = if matches!(transcript.phase, Phase::Playing) { &transcript.entries[..] } else { &[] };
    let latest = |node| {
        let mut part = entries.iter().rev().take_while(|entry| !matches!(entry, Entry::Heading(_)));
        part.find_map(|entry| {
            let Entry::Exchanges(exchanges) = entry else { return None };
            let own: Vec<&Exchange> = exchanges.iter().filter(|exchange| exchange.node == node).collect();
            (!own.is_empty()).then_some(own)
        })
    };
    html! {
        svg #callers hidden {
            @for node in NODES { @if let Some(exchanges) = latest(node) { (caller(language, node, &exchanges)) } }
        }
    }
}

fn caller(language: Language, node: u32, exchanges: &[&Exchange]) -> Markup {
    let row = if exchanges[0].mode.is_some() { 33 } else { 20 };
    let height = 28 + row * exchanges.len() as i32;
    let top = -height / 2;
    html! {
        g.caller data-node=(caller_place(node)) data-beside=(node) {
            line {}
            rect x="-44" y=(top) width="88" height=(height) rx="8" {}
            text.who y=(top + 17) { (exchanges[0].caller.get(language)) }
            @for (exchange, number) in exchanges.iter().zip(1..) {
                @let (class, reply) = last_reply(language, exchange);
                @let y = top + 17 + row * number;
                @if let Some(mode) = exchange.mode { text.mode y=(y - 15) { (mode_name(language, mode)) } }
                text class={ "answer " (class) } y=(y) { (reply) }
            }
        }
    }
}

fn last_reply(language: Language, exchange: &Exchange) -> (&'static str, String) {
    match exchange.lines.last().map(|line| &line.reply) {
        Some(Reply::Frame(frame)) => {
            let class = if frame.error().is_some() { "bad" } else { "good" };
            let text = match frame.elements() {
                Some([kind, _, message]) if kind.as_bytes() == Some(b"message") => abridged(message),
                Some(values) => format!("{} {}", values.len(), language.pick("values", "个值")),
                _ => abridged(frame),
            };
            (class, text.chars().take(REPLY_CHARACTERS_MAX).collect())
        }
        Some(Reply::Lost) => ("bad", "?".into()),
        _ => ("neutral", "…".into()),
    }
}

pub(super) fn flights(transcript: &Transcript) -> Markup {
    html! {
        div #flights hidden {
            @for flight in transcript.flights.iter().filter(|flight| flight.since.elapsed() < FLIGHT_AGE_MAX) {
                i data-serial=(flight.serial) data-from=(flight.message.from) data-to=(flight.message.to)
                    data-kind=(flight.message.kind) data-duration=(flight.duration.as_millis()) {}
            }
        }
    }
}
