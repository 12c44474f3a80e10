//! Derives from a trace the messages between nodes that the map animates.

use super::Trace;
use serde::Serialize;

/// A message between two places of the map, or work at one place.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Message {
    from: String,
    to: String,
    /// A class of `map.css`.
    kind: &'static str,
    /// The start in microseconds. The client's own messages lie just outside the trace.
    start: i64,
    end: i64,
}

const CLIENT: &str = "client";

pub(super) fn of(trace: &Trace) -> Vec<Message> {
    let mut messages = Vec::new();
    let mut add = |from: &dyn ToString, to: &dyn ToString, kind, start: i64, end: i64| {
        messages.push(Message {
            from: from.to_string(),
            to: to.to_string(),
            kind,
            start,
            end: end.max(start + 1),
        });
    };
    add(&CLIENT, &trace.gateway, "request", -1, 0);
    for (index, event) in trace.events.iter().enumerate() {
        let (node, other, at) = (&event.node, &event.number, event.at_us as i64);
        match event.kind.as_str() {
            "asked" => {
                let reached = trace.next(index, &["reached", "replied", "asked"]);
                add(node, other, "request", at, reached.map_or(at, |it| it.at_us as i64));
            }
            "replied" => {
                let last = trace.events[..index].iter().rfind(|it| it.group == event.group);
                let kind = if last.is_some_and(|it| it.kind == "refused") { "refusal" } else { "reply" };
                add(other, node, kind, last.map_or(at, |it| it.at_us as i64), at);
            }
            "stored" => {
                let start = trace.previous(index, "proposed").map_or(at, |it| it.at_us as i64);
                // Only the whole round trip is measured. It is shown in three equal parts.
                let third = if node == other { 0 } else { (at - start) / 3 };
                add(other, other, "replicate", start + third, at - third);
                if node != other {
                    add(node, other, "replicate", start, start + third);
                    add(other, node, "replicate", at - third, at);
                }
            }
            "read" | "stale" | "runs" => add(node, node, "request", at, at),
            "waits" | "blocks" => add(node, node, "wait", at, at),
            _ => {}
        }
    }
    let end = trace.total_us as i64 + 1;
    add(&trace.gateway, &CLIENT, "reply", end, end + 1);
    messages
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_forwarded_write_goes_through_the_leader_and_a_follower() {
        let messages = super::of(&crate::trace::tests::forwarded());
        let hops: Vec<String> = messages
            .iter()
            .filter(|it| it.from != it.to)
            .map(|it| format!("{}>{}", it.from, it.to))
            .collect();
        assert_eq!(hops, ["client>1", "1>2", "2>3", "3>2", "2>1", "1>client"]);
    }
}
