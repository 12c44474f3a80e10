//! `RequestError`: why a request to one or several shards has no result.
//!
//! The layers pass the error on, and act on its variant. The error is encoded as RESP only for a client, for
//! a peer, or for a rejection in the log. An error from a peer or from the log is parsed back into a variant.
//!
//! Nodes of different releases recognize a logged rejection by its bytes, so those texts must never change.

use base::GroupId;
use base::meter::Overdraft;
use bytes::Bytes;
use resp::ErrorKind;

/// Redis's error for a write that would reach fewer nodes than `min-replicas-to-write`.
pub const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";

/// Redis's error for a command rejected by `maxmemory`.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// `RequestError::UnknownReply` as RESP, for use as one reply among the replies of several commands.
pub const UNKNOWN_REPLY: &[u8] = b"-ERR a node of another release answered something unknown\r\n";

/// The failure of a request. Nothing was executed, unless the error is `Unknown`, or an `Other` whose text
/// says that the request may have been executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The request may have been executed.
    Unknown,
    /// This node reaches no majority of the group.
    NoQuorum(GroupId),
    /// The shard's leader changed.
    LeaderChanged,
    /// A shard has no leader at the moment.
    NoLeader,
    /// The node hasn't loaded the catalog.
    NoCatalog,
    /// A read's reply was lost. Repeating the read could show the effect of a later command of its
    /// connection.
    Overtaken,
    /// The request was interrupted before it had any effect, such as by its client's disconnection.
    Interrupted,
    /// A read, or a write that wasn't sent yet, reached `request-timeout`.
    TimedOut,
    /// A cross-shard transaction holds a key. The gateway may retry by itself.
    Locked,
    /// A cross-shard transaction holds a key, and the gateway has stopped retrying. Unlike `Locked`, this
    /// error is never logged.
    KeyHeld,
    /// An optimistic transaction timed out while it waited for its turn.
    QueueTimedOut,
    /// A cross-shard transaction waited too long for other transactions, or for a leader.
    ShardsBusy,
    /// A cross-shard read timed out.
    ReadTimedOut,
    /// An optimistic transaction kept conflicting until its timeout.
    Contention,
    /// A script has lost a conflict, and another attempt wouldn't end within `script-timeout`.
    NoTimeForRetry,
    /// A script has reached `script-timeout`.
    ScriptTimedOut,
    /// A function over all shards has reached `request-timeout`.
    MapReduceTimedOut,
    /// A memory limit is reached.
    OutOfMemory,
    /// Other requests were using the memory that this request needs. The gateway retries the request.
    MemoryBusy,
    /// The disk of the shard's leader is full.
    LeaderDiskFull,
    /// The data directory of the shard's leader was deleted.
    LeaderDirectoryGone,
    /// Too few of the shard's replicas have room on their disks.
    MajorityDisksFull,
    /// The write has a relative TTL, and the current time isn't known.
    UnknownTime,
    /// The database is fenced or dropped.
    DatabaseGone,
    /// The shard has been split, and the request was routed by the shard's former range of slots.
    Moved,
    /// The request was routed by a mapping of database numbers that a SWAPDB has since replaced.
    Swapped,
    /// A peer's reply can't be decoded.
    UnknownReply,
    /// An error reply without a variant of its own. It comes from a command, a limit or another release.
    Other(Bytes),
}

use RequestError::*;

/// The variants with a fixed text.
const FIXED: [RequestError; 26] = [
    Unknown,
    LeaderChanged,
    NoLeader,
    NoCatalog,
    Overtaken,
    Interrupted,
    LeaderDirectoryGone,
    TimedOut,
    Locked,
    KeyHeld,
    QueueTimedOut,
    NoTimeForRetry,
    ShardsBusy,
    ReadTimedOut,
    Contention,
    ScriptTimedOut,
    MapReduceTimedOut,
    OutOfMemory,
    MemoryBusy,
    LeaderDiskFull,
    MajorityDisksFull,
    UnknownTime,
    DatabaseGone,
    Moved,
    Swapped,
    UnknownReply,
];

const OF_VALUES: &str = "-ERR not executed, because its values can't be loaded: ";

impl RequestError {
    /// The error of a request whose cold values are too large, or unreadable.
    pub fn of_values(why: &str) -> Self {
        Self::Other(format!("{OF_VALUES}{why}\r\n").into())
    }

    /// Whether this error was made by `of_values`: the request's cold values can't be loaded.
    pub fn is_of_values(&self) -> bool {
        matches!(self, Self::Other(reply) if reply.starts_with(OF_VALUES.as_bytes()))
    }

    /// The error of a request that needs more memory than one request may have.
    pub fn of_overdraft(overdraft: Overdraft) -> Self {
        Self::Other(format!("-{}\r\n", command::Error::Overdraft(overdraft)).into())
    }

    /// Whether this error was made by `of_overdraft`: the request needs more memory than a request may have.
    pub fn is_overdraft(&self) -> bool {
        matches!(self, Self::Other(reply) if Self::is_overdraft_reply(reply))
    }

    /// Whether a command's reply says that the request needs more memory than a request may have.
    pub fn is_overdraft_reply(reply: &[u8]) -> bool {
        reply.starts_with(b"-OOM the request needs at least ")
    }

    /// Whether the gateway dispatches the request again, together with the later requests of its pipeline.
    pub fn is_repeated(&self) -> bool {
        matches!(self, Swapped | MemoryBusy)
    }

    /// Parses an error reply from a peer, the log or a script.
    pub fn from_resp(reply: Bytes) -> Self {
        FIXED.into_iter().find(|error| error.to_resp() == reply).unwrap_or(Other(reply))
    }

    /// Parses a reply from the log. Returns `None` unless the reply is a rejection of the request.
    #[inline]
    pub fn of_logged(reply: &Bytes) -> Option<Self> {
        let error = (reply.first() == Some(&b'-')).then(|| Self::from_resp(reply.clone()))?;
        let is_logged = matches!(
            error,
            Locked
                | DatabaseGone
                | Moved
                | Swapped
                | MemoryBusy
                | UnknownTime
                | LeaderDiskFull
                | MajorityDisksFull
        );
        (is_logged || error.is_out_of_memory()).then_some(error)
    }

    /// Whether the request may have been executed.
    pub fn is_unknown(&self) -> bool {
        self.has_code("UNKNOWN")
    }

    /// Whether nothing was executed, and a retry may succeed soon.
    pub fn is_retryable(&self) -> bool {
        self.has_code("TRYAGAIN")
    }

    /// Whether nothing was executed, because no majority is reachable.
    pub fn is_no_quorum(&self) -> bool {
        self.has_code("NOQUORUM")
    }

    /// Whether the cause is a temporary state of the cluster, and not the request itself.
    pub fn is_transient(&self) -> bool {
        self.is_retryable() || self.is_unknown() || self.is_no_quorum() || *self == DatabaseGone
    }

    /// Whether the loss of a leader or a majority can cause this error. False for limits and script errors.
    pub fn is_outage(&self) -> bool {
        match self {
            Other(_) => ErrorKind::of(&self.to_string()) == ErrorKind::NoQuorum,
            NoLeader | NoCatalog | Overtaken | Interrupted => true,
            error => matches!(
                error,
                Unknown
                    | NoQuorum(_)
                    | LeaderChanged
                    | TimedOut
                    | Locked
                    | KeyHeld
                    | QueueTimedOut
                    | ShardsBusy
                    | ReadTimedOut
            ),
        }
    }

    /// Whether a memory limit caused the error.
    pub fn is_out_of_memory(&self) -> bool {
        self.has_code("OOM")
    }

    /// Whether the error was caused only by other clients, a change of leader, a split or a swap.
    pub fn is_contention(&self) -> bool {
        matches!(
            self,
            Locked
                | KeyHeld
                | QueueTimedOut
                | NoTimeForRetry
                | TimedOut
                | LeaderChanged
                | NoLeader
                | NoCatalog
                | Overtaken
                | Interrupted
                | Contention
                | Moved
                | Swapped
                | MemoryBusy
        )
    }

    /// Whether the error's first word is `code`. All releases use the same codes, so this works for `Other`.
    fn has_code(&self, code: &str) -> bool {
        self.to_resp().split(|byte| *byte == b' ').next().and_then(|word| word.strip_prefix(b"-"))
            == Some(code.as_bytes())
    }

    /// The error as a RESP reply.
    pub fn to_resp(&self) -> Bytes {
        let text = match self {
            Other(reply) => return reply.clone(),
            NoQuorum(group) => {
                return Bytes::from(format!(
                    "-NOQUORUM not executed: this node reaches no majority of {group}; the database is consistent, so it \
                     refuses rather than answer wrongly. Retry here later, or at a node on the majority's side\r\n"
                ));
            }
            Unknown => {
                "-UNKNOWN the command may have been executed: no answer came in time (its shard's leader was lost, or \
                 is slow); read before you retry\r\n"
            }
            LeaderChanged => "-TRYAGAIN not executed: the shard's leader changed meanwhile; retry\r\n",
            NoLeader => "-TRYAGAIN not executed: a shard has no leader that this node reaches; retry\r\n",
            NoCatalog => {
                "-TRYAGAIN not executed: this node hasn't loaded the cluster's catalog yet; retry\r\n"
            }
            Overtaken => {
                "-TRYAGAIN not executed: its reply was lost with a leader or a link, and repeating it would show a \
                 later command of this connection; retry\r\n"
            }
            Interrupted => "-TRYAGAIN not executed: it was interrupted before it had any effect; retry\r\n",
            LeaderDirectoryGone => {
                "-TRYAGAIN not executed: the data directory of the shard's leader was deleted. Export its data before \
                 that node stops, unless other nodes have it\r\n"
            }
            TimedOut => {
                "-TRYAGAIN not executed: no answer came in time (the shard's leader is slow, is catching up, or was \
                 lost); retry\r\n"
            }
            Locked => {
                "-TRYAGAIN not executed: a transaction over several shards holds a key of it, and its outcome isn't \
                 known yet; retry\r\n"
            }
            KeyHeld => {
                "-TRYAGAIN not executed: a transaction over several shards or a long script holds a key of it; retry\r\n"
            }
            QueueTimedOut => {
                "-TRYAGAIN not executed: it timed out behind other requests, which run a long script, or wait for \
                 locks or for the disk; retry\r\n"
            }
            ShardsBusy => {
                "-TRYAGAIN not executed: other transactions hold its keys, such as a long script, or one of its shards is \
                 overloaded or has no leader at the moment; retry\r\n"
            }
            NoTimeForRetry => {
                "-TRYAGAIN not executed: other clients kept changing its keys, and script-timeout leaves no time for \
                 another attempt; retry\r\n"
            }
            ReadTimedOut => {
                "-TRYAGAIN not executed: one of its shards didn't answer in time (its leader was lost, or its disk is \
                 slow or full); retry\r\n"
            }
            Contention => {
                "-TRYAGAIN not executed: other clients kept changing its keys, or they kept expiring, until request-timeout; retry\r\n"
            }
            ScriptTimedOut => {
                "-ERR the script was ended, and nothing that it did took effect: it ran for as long as a script may \
                 take (script-timeout)\r\n"
            }
            MapReduceTimedOut => {
                "-ERR the script was ended, and nothing that it did took effect: it ran for as long as a request may \
                 take (request-timeout)\r\n"
            }
            OutOfMemory => "-OOM command not allowed when used memory > 'maxmemory'.\r\n",
            MemoryBusy => "-TRYAGAIN not executed: other requests are using the memory for it; retry\r\n",
            LeaderDiskFull => {
                "-TRYAGAIN not executed: the disk of the shard's leader is full. Free some space, or delete keys; \
                 nothing that was acknowledged is lost\r\n"
            }
            MajorityDisksFull => {
                "-TRYAGAIN not executed: too few of the shard's replicas have room on their disks. Free some space, or \
                 delete keys; nothing that was acknowledged is lost\r\n"
            }
            UnknownTime => {
                "-TRYAGAIN not executed: a time to live can't be counted while the clock of this node, or of the \
                 shard's leader, differs from the others'; retry, and if it lasts, set the clocks\r\n"
            }
            DatabaseGone => "-ERR the selected database is gone or closing; SELECT another\r\n",
            Moved => {
                "-TRYAGAIN not executed: its shard was split, and this node didn't know that yet; retry\r\n"
            }
            Swapped => {
                "-TRYAGAIN not executed: its database is being swapped, and this node hasn't seen the end of that; retry\r\n"
            }
            UnknownReply => return Bytes::from_static(UNKNOWN_REPLY),
        };
        Bytes::from_static(text.as_bytes())
    }
}

/// The text of the reply, without its dash and line end.
impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let reply = self.to_resp();
        f.write_str(&String::from_utf8_lossy(reply.strip_prefix(b"-").unwrap_or(&reply).trim_ascii()))
    }
}

#[cfg(test)]
mod tests {
    use super::{FIXED, RequestError};
    use bytes::Bytes;

    #[test]
    fn fixed_errors_survive_the_wire() {
        for error in FIXED {
            assert_eq!(RequestError::from_resp(error.to_resp()), error);
        }
    }

    #[test]
    fn rejections_logged_by_release_0_1_0_are_recognized() {
        for (error, text) in [
            (
                RequestError::Locked,
                "-TRYAGAIN not executed: a transaction over several shards holds a key of it, and its outcome isn't \
                 known yet; retry\r\n",
            ),
            (RequestError::DatabaseGone, "-ERR the selected database is gone or closing; SELECT another\r\n"),
            (
                RequestError::UnknownTime,
                "-TRYAGAIN not executed: a time to live can't be counted while the clock of this node, or of the \
                 shard's leader, differs from the others'; retry, and if it lasts, set the clocks\r\n",
            ),
            (RequestError::OutOfMemory, "-OOM command not allowed when used memory > 'maxmemory'.\r\n"),
        ] {
            assert_eq!(RequestError::of_logged(&Bytes::from(text)), Some(error));
        }
        assert_eq!(RequestError::of_logged(&Bytes::from("-ERR syntax error\r\n")), None);
    }

    /// Replicas of different releases must classify a logged rejection alike, so these texts can't change.
    #[test]
    fn rejections_logged_since_cluster_version_9_are_recognized() {
        for (error, cause) in [
            (RequestError::LeaderDiskFull, "the disk of the shard's leader is full"),
            (RequestError::MajorityDisksFull, "too few of the shard's replicas have room on their disks"),
        ] {
            let advice = "Free some space, or delete keys; nothing that was acknowledged is lost";
            let text = format!("-TRYAGAIN not executed: {cause}. {advice}\r\n");
            assert_eq!(RequestError::of_logged(&Bytes::from(text)), Some(error));
        }
    }

    #[test]
    fn another_wording_is_classified_by_its_first_word() {
        let parse = |text: &'static str| RequestError::from_resp(Bytes::from(text));
        assert!(parse("-TRYAGAIN later\r\n").is_retryable());
        assert!(parse("-UNKNOWN perhaps\r\n").is_unknown());
        assert!(parse("-NOQUORUM alone\r\n").is_no_quorum());
        assert!(!parse("-UNKNOWNX other\r\n").is_unknown());
    }
}
