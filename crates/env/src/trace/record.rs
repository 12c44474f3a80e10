//! The record of a traced command, and its formatting.

use base::{Duration, GroupId, NodeId};
use bytes::Bytes;
use std::fmt;

/// One client command with the events recorded for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// The completion time, in Unix seconds.
    pub at_s: u64,
    /// The duration, in microseconds.
    pub took_us: u64,
    /// The command's arguments, truncated.
    pub args: Vec<Bytes>,
    /// The client's address.
    pub address: String,
    /// The client's name (CLIENT SETNAME).
    pub name: Vec<u8>,
    /// The events, in order.
    pub events: Vec<TraceEvent>,
}

/// One step of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// The time since the command arrived; on a remote node, since the request arrived there.
    pub after: Duration,
    /// The node that recorded the event.
    pub node: NodeId,
    /// The group concerned, if any.
    pub group: Option<GroupId>,
    /// The kind of event.
    pub kind: Kind,
    /// A value whose meaning depends on the [`Kind`].
    pub number: u64,
}

macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $name:ident = $code:literal, $word:literal, $describe:expr;)*) => {
        /// The kinds of trace events. The codes are part of the wire format (`docs/formats/wire.md`) and
        /// never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($(#[doc = $doc])+ $name = $code,)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$name),*];

            /// The stable one-word name that DEBUG JOURNEY shows.
            pub(crate) fn word(self) -> &'static str {
                match self { $(Kind::$name => $word,)* }
            }

            /// A description of the event, given its number.
            pub(crate) fn describe(self, number: u64) -> String {
                let describe: fn(u64) -> String = match self { $(Kind::$name => $describe,)* };
                describe(number)
            }
        }
    };
}

/// `1 shard`, `2 shards`.
fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

kinds! {
    /// The command was read from the client's socket.
    Arrived = 1, "arrived", |_| "from its client".into();
    /// A request was sent to the group's leader. The number is that node.
    Asked = 2, "asked", |node| format!("node{node}, which leads it");
    /// The request has reached the leader.
    Reached = 3, "reached", |_| "the leader; times with a + count from here".into();
    /// The request waits for a transaction's lock, or behind earlier waiters.
    Waits = 4, "waits", |_| "until a cross-shard transaction releases its locks".into();
    /// The request was proposed in a log entry, which goes to all disks in parallel. The number is the index.
    Proposed = 5, "proposed", |index| format!("as entry {index}, to all disks at once");
    /// The leader knows that the entry is on a node's disk. The number is that node.
    Stored = 6, "stored", |node| format!("on the disk of node{node}");
    /// A majority has the entry on disk.
    Committed = 7, "committed", |index| format!("entry {index} is on the disks of a majority");
    /// The entry was applied here.
    Applied = 8, "applied", |_| "has taken effect".into();
    /// The read was served from memory. The number is the serving node if it is a follower, and otherwise 0.
    Read = 9, "read", |node| match node {
        0 => "from the leader's memory".into(),
        node => format!("from the memory of follower node{node}, in the state that its leader has named"),
    };
    /// Lacking a lease, the leader confirms its leadership with a majority (ReadIndex).
    Confirms = 10, "confirms", |_| "asks a majority whether it still leads".into();
    /// A node's reply has arrived. The number is that node.
    Replied = 11, "replied", |node| format!("the answer of node{node} is here");
    /// A transaction attempt sends prepare to its shards in parallel. The number counts the shards.
    Prepares = 12, "prepares", |shards| format!("{} at once, in one round", count(shards, "shard"));
    /// A shard takes a transaction's locks. The number counts keys and databases.
    Locks = 13, "locks", |locks| count(locks, "lock");
    /// A shard has prepared its part.
    Prepared = 14, "prepared", |_| "its part is executed, and can still be undone".into();
    /// A shard has rejected its part, temporarily or for good.
    Refused = 15, "refused", |_| "its part; the transaction is retried or aborted".into();
    /// All shards have prepared: the commit point.
    Agreed = 16, "agreed", |shards| format!("{} prepared: it is committed", count(shards, "shard"));
    /// Values are fetched from their shards. The number counts the keys.
    Fetches = 17, "fetches", |keys| format!("the values of {}", count(keys, "key"));
    /// The commands or the script run on the fetched values.
    Runs = 18, "runs", |_| "on the values that were fetched".into();
    /// Validation of the read set has failed, and the transaction restarts.
    Again = 19, "again", |tries| format!("after a conflict; attempt {} begins", tries + 1);
    /// A blocking command found nothing and waits.
    Blocks = 20, "blocks", |_| "until a key is ready".into();
    /// A blocking command was woken and may retry.
    Offered = 21, "offered", |_| "a key is ready".into();
    /// An atomic read holds its keys with in-memory locks; nothing is logged.
    Holds = 22, "holds", |_| "the keys being read, with brief in-memory locks".into();
    /// An atomic read was sent to all its shards.
    Looks = 23, "looks", |_| "at all its shards atomically".into();
    /// The reply was written to the client's socket.
    Answered = 24, "answered", |_| "to its client".into();
    /// A follower has served the read without asking its leader. The number bounds the data's age in
    /// milliseconds.
    Stale = 25, "stale", |ms| format!("read from this follower's memory, at most {ms} ms old");
    /// A read has loaded its cold values. The number is 1 if the load has failed.
    Loaded = 26, "loaded", |has_failed| match has_failed {
        0 => "its cold values from the disk".into(),
        _ => "nothing: a cold value is unreadable".into(),
    };
}

impl TraceEvent {
    /// The event's description. `events` are all events of the trace, which can affect the wording.
    fn describe(&self, events: &[TraceEvent]) -> String {
        let is_load = |it: &Self| (it.kind, it.node, it.group) == (Kind::Loaded, self.node, self.group);
        let object = if self.kind == Kind::Read && events.iter().any(is_load) { "its keys " } else { "" };
        format!("{object}{}", self.kind.describe(self.number))
    }
}

/// Displays a duration in microseconds, e.g. `120us`.
#[derive(Clone, Copy, Debug)]
struct Micros(Duration);

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}us", self.0.as_micros()))
    }
}

impl Trace {
    /// Formats events as lines of space-separated columns: time, node, shard (or `-`), kind, description.
    /// Times of nodes other than `me` begin with `+`, because they count from the request's arrival there.
    pub fn lines(events: &[TraceEvent], me: NodeId) -> Vec<String> {
        let cells: Vec<[String; 4]> = events
            .iter()
            .map(|event| {
                let plus = if event.node == me { "" } else { "+" };
                let group = match event.group {
                    None => "-".to_string(),
                    Some(GroupId::META) => "meta".to_string(),
                    Some(GroupId(number)) => format!("shard{number}"),
                };
                [
                    format!("{plus}{}", Micros(event.after)),
                    format!("node{}", event.node),
                    group,
                    event.kind.word().to_string(),
                ]
            })
            .collect();
        let width = |at: usize| cells.iter().map(|cells| cells[at].len()).max().unwrap_or(0);
        let widths = [width(0), width(1), width(2), width(3)];
        let line = |(cells, event): (&[String; 4], &TraceEvent)| {
            let [time, node, group, word] = cells;
            let [time_width, node_width, group_width, word_width] = widths;
            let description = event.describe(events);
            format!(
                "{time:>time_width$}  {node:node_width$}  {group:group_width$}  {word:word_width$}  {description}"
            )
        };
        cells.iter().zip(events).map(line).collect()
    }

    /// The command, its client and its duration.
    pub fn title(&self) -> String {
        let args: Vec<String> = self.args.iter().map(|word| word.escape_ascii().to_string()).collect();
        format!("{} of {} took {}us", args.join(" "), self.address, self.took_us)
    }
}

/// One line for the log. The arguments are user data and are left out; SLOWLOG has them.
impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.args.first().map_or(&[][..], |name| name);
        write!(f, "{} of {} took {}us", name.escape_ascii(), self.address, self.took_us)?;
        for (nth, event) in self.events.iter().enumerate() {
            let before = if nth == 0 { ':' } else { ',' };
            write!(f, "{before} {}", event.kind.word())?;
            if let Some(group) = event.group {
                write!(f, " {group}")?;
            }
            if matches!(event.kind, Kind::Asked | Kind::Replied | Kind::Stored) {
                write!(f, " node {}", event.number)?;
            }
            write!(f, " at {}", Micros(event.after))?;
        }
        Ok(())
    }
}
