//! The trace of one command, from `DEBUG JOURNEY`: parsed here, drawn by [`waterfall`], and turned into
//! [`messages`] that `trace.js` animates on the map.

mod messages;
mod waterfall;

pub(crate) use waterfall::render as waterfall;

use crate::format;
use crate::language::Language;
use base::OrdMap;
use resp::Frame;

/// A command's events, on the gateway's clock.
#[derive(Clone, Debug)]
pub(crate) struct Trace {
    /// The node that the client talked to.
    pub(crate) gateway: u32,
    /// From the command's arrival to its reply.
    pub(crate) total_us: u64,
    /// The events in the order of the trace, which within one group is the order of time.
    pub(crate) events: Vec<Event>,
    /// The trace as the node wrote it.
    lines: Vec<String>,
}

/// One line of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) at_us: u64,
    /// The node that recorded the event.
    pub(crate) node: u32,
    pub(crate) group: Option<u32>,
    /// The stable one-word name, such as `proposed`.
    pub(crate) kind: String,
    /// The first number in the event's description. It is a node's id for `asked`, `replied` and `stored`.
    pub(crate) number: u32,
}

impl Trace {
    /// Splits the reply to `DEBUG JOURNEY` into the command's own reply and its trace.
    pub(crate) fn parse(reply: &Frame) -> Option<(Frame, Self)> {
        let [reply, lines] = reply.elements()? else { return None };
        let lines = lines.elements()?.iter().filter_map(Frame::as_bytes);
        Some((
            reply.clone(),
            Self::from_lines(lines.map(|line| String::from_utf8_lossy(line).into()).collect()),
        ))
    }

    fn from_lines(lines: Vec<String>) -> Self {
        let mut events: Vec<Event> = lines.iter().filter_map(|line| Event::parse(line)).collect();
        let gateway = events.first().map_or(0, |event| event.node);
        align(&mut events, gateway);
        let total_us = events.iter().map(|event| event.at_us).max().unwrap_or(0);
        Self { gateway, total_us, events, lines }
    }

    /// How long the command took. A node reads its clock once for each input, so a command that waited for
    /// nothing has no duration.
    pub(crate) fn duration(&self, language: Language) -> String {
        match self.total_us {
            0 => tr!(language, "no wait", "无等待"),
            micros => format::micros(micros),
        }
    }

    /// The messages as JSON, for `play` of `trace.js`.
    pub(crate) fn messages_json(&self) -> String {
        serde_json::to_string(&messages::of(self)).expect("messages are plain data")
    }

    /// The first event of one of `kinds` that follows event `index` in its group.
    fn next(&self, index: usize, kinds: &[&str]) -> Option<&Event> {
        let group = self.events[index].group;
        self.events[index + 1..]
            .iter()
            .find(|event| event.group == group && kinds.contains(&event.kind.as_str()))
    }

    /// The last event of `kind` that precedes event `index` in its group.
    fn previous(&self, index: usize, kind: &str) -> Option<&Event> {
        self.events[..index]
            .iter()
            .rfind(|event| event.group == self.events[index].group && event.kind == kind)
    }
}

impl Event {
    fn is_follower_read(&self) -> bool {
        self.kind == "stale" || self.kind == "read" && self.number > 0
    }

    fn parse(line: &str) -> Option<Self> {
        let mut columns = line.split_whitespace();
        let at_us = columns.next()?.trim_start_matches('+').strip_suffix("us")?.parse().ok()?;
        let node = columns.next()?.strip_prefix("node")?.parse().ok()?;
        let group = match columns.next()? {
            "-" => None,
            "meta" => Some(0),
            shard => Some(shard.strip_prefix("shard")?.parse().ok()?),
        };
        let kind = columns.next()?.into();
        let number = columns.find_map(|word| word.trim_matches(|it: char| !it.is_ascii_digit()).parse().ok());
        Some(Self { at_us, node, group, kind, number: number.unwrap_or(0) })
    }
}

/// Moves the events of other nodes onto the gateway's clock. Their times count from the request's arrival at
/// that node. The arrival is estimated by assuming, as NTP does, that the request and the reply took equally
/// long.
fn align(events: &mut [Event], gateway: u32) {
    #[derive(Default)]
    struct Request {
        asked_us: u64,
        replied_us: u64,
        remote: Vec<usize>,
    }
    let mut groups = OrdMap::<Option<u32>, Vec<Request>>::new();
    for (index, event) in events.iter().enumerate() {
        let requests = groups.entry(event.group).or_default();
        match (event.kind.as_str(), requests.last_mut()) {
            ("asked", _) => requests.push(Request { asked_us: event.at_us, ..Request::default() }),
            ("replied", Some(request)) => request.replied_us = event.at_us,
            (_, Some(request)) if event.node != gateway => request.remote.push(index),
            _ => {}
        }
    }
    for request in groups.into_values().flatten() {
        let remote_us = request.remote.iter().map(|index| events[*index].at_us).max().unwrap_or(0);
        let offset_us =
            request.asked_us + request.replied_us.saturating_sub(request.asked_us + remote_us) / 2;
        request.remote.iter().for_each(|index| events[*index].at_us += offset_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write that node 1 forwards to node 2.
    pub(super) fn forwarded() -> Trace {
        let text = "\
    0us  node1  -       arrived    from its client
   20us  node1  shard4  asked      node2, which leads it
   +0us  node2  shard4  reached    the leader; times with a + count from here
  +30us  node2  shard4  proposed   as entry 7, to all disks at once
 +600us  node2  shard4  stored     on the disk of node2
 +930us  node2  shard4  stored     on the disk of node3
+1000us  node2  shard4  committed  entry 7 is on the disks of a majority
+1000us  node2  shard4  applied    has taken effect
 1320us  node1  shard4  replied    the answer of node2 is here
 1340us  node1  -       answered   to its client";
        Trace::from_lines(text.lines().map(String::from).collect())
    }

    #[test]
    fn a_remote_span_is_centred_between_request_and_reply() {
        let trace = forwarded();
        let times: Vec<u64> = trace.events.iter().map(|event| event.at_us).collect();
        assert_eq!(times, [0, 20, 170, 200, 770, 1100, 1170, 1170, 1320, 1340]);
        assert_eq!((trace.gateway, trace.total_us, trace.events[5].number), (1, 1340, 3));
    }
}
