//! What a scene adds to the map: the clients with their latest replies, and the messages in flight. Both are
//! rendered hidden, and `demo.js` puts them on the map.

use super::story::mode_name;
use crate::demo::NODES;
use crate::demo::transcript::{Entry, Exchange, Phase, Reply, Transcript, abridged, caller_place};
use crate::language::Language;
use maud::{Markup, html};
use resp::Frame;
use std::time::Duration;

/// An older message isn't animated in a browser that has just connected.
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

/// A box for each client of the latest exchanges, centred on its origin.
pub(super) fn callers(language: Language, transcript: &Transcript) -> Markup {
    let part = transcript.entries.iter().rev().take_while(|entry| !matches!(entry, Entry::Heading(_)));
    let latest = part.filter(|_| matches!(transcript.phase, Phase::Playing)).find_map(|entry| match entry {
        Entry::Exchanges(exchanges) => Some(exchanges.as_slice()),
        _ => None,
    });
    html! {
        svg #callers hidden {
            @for node in NODES {
                @let own: Vec<&Exchange> = latest.unwrap_or_default().iter().filter(|it| it.node == node).collect();
                @if !own.is_empty() { (caller(language, node, &own)) }
            }
        }
    }
}

fn caller(language: Language, node: u32, exchanges: &[&Exchange]) -> Markup {
    let row = if exchanges[0].mode.is_some() { 33 } else { 20 };
    let height = 28 + row * exchanges.len() as i32;
    let top = -height / 2;
    html! {
        g.caller data-node=(caller_place(node)) data-beside=(node) {
            rect x="-44" y=(top) width="88" height=(height) rx="8" {}
            text.who y=(top + 17) { (exchanges[0].caller.get(language)) }
            @for (exchange, number) in exchanges.iter().zip(1..) {
                @let (class, reply) = last_reply(exchange);
                @let y = top + 17 + row * number;
                @if let Some(mode) = exchange.mode { text.mode y=(y - 15) { (mode_name(language, mode)) } }
                text class={ "said " (class) } y=(y) { (reply) }
            }
        }
    }
}

fn last_reply(exchange: &Exchange) -> (&'static str, String) {
    match exchange.lines.last().map(|line| &line.reply) {
        Some(Reply::Frame(frame)) => {
            let class = if frame.error().is_some() { "bad" } else { "good" };
            let text = match frame.elements() {
                // A published message, or the company's account.
                Some([.., last @ (Frame::Bulk(_) | Frame::Integer(_))]) => format!("…{}", abridged(last)),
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
