//! The record of a scene: narration, commands with their replies, and the messages to animate.

use super::scenes::Scene;
use super::text::Text;
use crate::layout::Tone;
use crate::trace::Trace;
use resp::Frame;
use std::time::Duration;
use tokio::time::Instant;

/// The scene that is playing, or the last one.
#[derive(Default)]
pub(super) struct Transcript {
    /// Counts the scenes that were begun.
    pub(super) run: u64,
    pub(super) scene: Option<Scene>,
    pub(super) phase: Phase,
    pub(super) entries: Vec<Entry>,
    /// The latest messages that were animated on the map.
    pub(super) flights: Vec<Flight>,
}

/// How far a scene has come.
#[derive(Clone, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Idle,
    /// The cluster is being repaired before the scene.
    Preparing,
    Playing,
    /// The cluster is being repaired after the scene.
    Repairing,
    /// The scene has ended, with this conclusion.
    Succeeded(Text),
    /// The scene has failed, for this reason.
    Failed(Text),
    Stopped,
}

impl Phase {
    /// Whether the scene has the cluster to itself.
    pub(super) fn is_active(&self) -> bool {
        matches!(self, Self::Preparing | Self::Playing | Self::Repairing)
    }
}

/// One step of a scene.
pub(super) enum Entry {
    Heading(Text),
    Narration(Text),
    /// A remark on what the map shows.
    Note(Text),
    /// A fault that was applied or ended.
    Fault(Tone, Text),
    /// Conversations that take place at the same time.
    Exchanges(Vec<Exchange>),
    /// The trace of the last command.
    Trace(Trace),
    /// The nodes' reports, under a title that names the source.
    Report(Text, Vec<Fact>),
    /// A conclusion from the replies.
    Finding(Text),
}

/// One node's part in a report.
pub(super) struct Fact {
    pub(super) node: u32,
    pub(super) tone: Tone,
    pub(super) text: Text,
}

/// The mode of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Consistent,
    Available,
}

/// One client's commands to one node.
pub(super) struct Exchange {
    pub(super) caller: Text,
    pub(super) node: u32,
    /// The mode of the client's database, in the scenes where it matters.
    pub(super) mode: Option<Mode>,
    pub(super) lines: Vec<Line>,
}

/// A command and its reply. A pushed message has no command.
pub(super) struct Line {
    pub(super) command: String,
    pub(super) reply: Reply,
}

/// The result of a command.
pub(super) enum Reply {
    Pending,
    Frame(Frame),
    /// The connection ended before the reply.
    Lost,
}

/// A message on the map. Its places and kind are those of `packets.js`.
#[derive(Clone)]
pub(super) struct Message {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) kind: &'static str,
}

impl Message {
    pub(super) fn new(from: impl ToString, to: impl ToString, kind: &'static str) -> Self {
        Self { from: from.to_string(), to: to.to_string(), kind }
    }
}

/// The place on the map of the clients that talk to `node`.
pub(super) fn caller_place(node: u32) -> String {
    format!("caller-{node}")
}

/// A message whose animation has begun.
pub(super) struct Flight {
    /// A number that rises by one with each flight, so that a browser animates each flight only once.
    pub(super) serial: u64,
    pub(super) message: Message,
    pub(super) since: Instant,
    pub(super) duration: Duration,
}

/// A reply in one short line.
pub(super) fn abridged(frame: &Frame) -> String {
    let text = |bytes| crate::format::escaped(bytes);
    match frame {
        Frame::Simple(bytes) => text(bytes),
        Frame::Error(bytes) => text(bytes).split(' ').next().unwrap_or_default().into(),
        Frame::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Frame::Integer(number) => number.to_string(),
        Frame::Array(items) => format!("[{}]", items.iter().map(abridged).collect::<Vec<_>>().join(", ")),
        // The scenes speak RESP2, in which all other frames are nulls.
        _ => "(nil)".into(),
    }
}
