//! The state of one connection.

use super::QueuedReply;
use super::admission::Share;
use super::failure::Failure;
use super::held_replies::Run;
use super::reroute::Reroute;
use super::shared_output::SharedOutput;
use super::withheld::Withheld;
use crate::diagnostics::traffic::Observed;
use crate::multi::MultiState;
use crate::swap::selection::Selection;
use crate::sync::ReplConf;
use base::{DatabaseIndex, Duration, GroupId, Time};
use catalog::acl::permissions::Access;
use command::Spec;
use env::api::ClientId;
use resp::Protocol;
use resp::request::Reader;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;

mod access;
mod grants;
mod order;

pub(crate) use access::ClientOption;
pub(crate) use grants::GrantMin;
pub(crate) use order::Batch;

/// A client that half-closes and still reads, such as `nc`, does so within this time of its last command.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(10);

/// One connection. Each `pub(crate)` field is a feature's state, whose contents are private to the feature.
#[derive(Debug)]
pub(crate) struct Client {
    /// The driver's id for the connection.
    pub(super) id: ClientId,
    /// The client's address.
    pub(super) address: String,
    /// The address isn't a loopback address.
    pub(super) is_remote: bool,
    /// The client has connected to the Sentinel port.
    pub(super) is_sentinel: bool,
    /// When the client connected.
    pub(super) since: Time,
    /// When the client last sent a command.
    pub(super) last_command_at: Time,
    /// The name of the last command, for CLIENT LIST.
    pub(super) last_command: &'static str,
    /// The RESP version.
    pub(super) protocol: Protocol,
    /// The selected database.
    pub(crate) selection: Selection,
    /// CLIENT SETNAME.
    pub(super) name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME and LIB-VER.
    pub(super) library: (Vec<u8>, Vec<u8>),
    pub(super) has_sent_info: bool,
    /// If false, only commands that need no authentication are allowed.
    pub(super) authenticated: bool,
    /// The current ACL user; the default user before authentication.
    pub(super) user: Arc<Access>,
    /// Authenticated as a user without restrictions, so ACL checks are skipped.
    pub(super) unrestricted: bool,
    /// CLIENT REPLY OFF or SKIP.
    pub(super) reply_mode: ReplyMode,
    /// CLIENT NO-EVICT.
    pub(super) no_evict: bool,
    /// CLIENT NO-TOUCH. It is reported but has no effect.
    pub(super) no_touch: bool,
    /// CLIENT CAPA REDIRECT. Only the filters of CLIENT LIST and KILL look at it.
    pub(super) can_redirect: bool,
    /// The keys of the pending commands, for COMMANDLOG and HOTKEYS.
    pub(crate) observed: Observed,
    /// The connection closes after its last reply, and no more input is parsed.
    pub(super) closing: bool,
    /// A reply or a message had no room under the memory cap, so the connection closes without output.
    pub(super) is_evicted: bool,
    /// The client has closed its sending side. The connection closes once all its commands are answered.
    pub(super) input_closed: bool,
    /// The client closed its input only after waiting for a reply, so it has probably closed both directions.
    pub(super) has_given_up: bool,
    /// The client has waited while its socket wasn't read, so it may have closed its input long ago.
    has_waited_unread: bool,
    /// Parsing waits for the pending commands. Only the module `order` changes this field and the next five.
    suspended: bool,
    /// The batch that orders the pending commands. `None` if their shards alone order them.
    batch: Option<Batch>,
    /// More input follows the command being dispatched.
    has_more: bool,
    /// The client has recently sent commands that `Batch::Log` can't take, so writes should open a pipeline.
    prefers_pipeline: bool,
    /// Since the last pipeline, a PUBLISH has had to wait behind reads, so reads should open a pipeline.
    collects_reads: bool,
    /// Since the last pipeline, the input has named several shards that this node can't read in one step.
    is_input_spread: bool,
    /// The sequence number of the connection's last write.
    pub(super) last_write: u64,
    pub(super) failure: Option<Box<Failure>>,
    pub(crate) reroute: Reroute,
    /// Backpressure: reading has stopped because of too many pending commands, too many pending bytes, or too
    /// much output.
    pub(super) throttled: bool,
    /// The total size of the commands accepted since the reply queue was last empty.
    pub(super) pending_bytes: usize,
    /// The connection's part of the node's load, and its reservations for admission control.
    pub(super) share: Share,
    /// The bytes that have been received and not yet parsed.
    pub(super) input: Vec<u8>,
    /// When the timeout of the command being parsed began: at the command's admission, or at the completion
    /// of the last command that it waited for.
    pub(super) arrived: Time,
    /// The value of `arrived` when a split or a swap last held a command back.
    pub(super) held_since: Option<Time>,
    /// The RESP parser.
    pub(super) reader: Reader,
    /// Bytes that the driver could not yet hand to the socket.
    pub(super) backlog: usize,
    /// The size of a reply in the backlog that alone exceeds the output limit. The limit grows by as much.
    pub(super) oversized_bytes: usize,
    /// The options sent with REPLCONF.
    pub(crate) replconf: ReplConf,
    /// The size of the CLIENT INFO or CLIENT LIST command being executed, for `argv-mem`; otherwise 0.
    pub(super) argv_bytes: usize,
    /// The command being dispatched.
    pub(super) current: &'static Spec,
    /// The number of writes and scripts since the client's last other command. Affects only prefetching.
    pub(super) writes_in_a_row: u8,
    /// The reply state of `current`.
    pub(super) reply_state: ReplyState,
    /// The client has subscriptions, so the pub/sub output limits apply.
    pub(super) subscribed: bool,
    /// The client receives the replication stream, so the replica output limits apply.
    pub(super) is_replica: bool,
    /// Since when the output has exceeded the soft limit.
    pub(super) soft_since: Option<Time>,
    /// MULTI and WATCH state.
    pub(crate) transaction: MultiState,
    /// The replies that wait for the EXEC of `transaction`.
    pub(super) withheld: Withheld,
    pub(super) output: Vec<u8>,
    pub(super) shared: SharedOutput,
    /// The buffer for pushes between `hold_pushes` and `release_pushes`.
    pub(super) held_pushes: Option<Vec<u8>>,
    /// A multipart reply is being assembled, and nothing is sent until it is complete.
    pub(super) assembling: bool,
    pub(super) queue: VecDeque<QueuedReply>,
    /// The runs of reads whose replies are held until leadership is confirmed. Each has an entry in `queue`.
    pub(super) runs: VecDeque<Run>,
    /// The total size of the ready replies in `queue` and of the held replies in `runs`.
    pub(super) queued_bytes: usize,
    /// The sequence number of the first entry in `queue`.
    pub(super) first: u64,
    /// The number of tracked entries in `queue`.
    pub(super) tracked: u32,
    /// The pending commands per group.
    pub(super) pending_by_group: SmallVec<PendingAt, 4>,
    pub(super) grant_min: GrantMin,
    pub(super) dirty: bool,
}

/// A connection's pending commands at one group.
#[derive(Debug)]
pub(super) struct PendingAt {
    group: GroupId,
    count: u32,
    are_at_follower: bool,
}

/// The reply state of the command being dispatched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyState {
    /// No reply and no ticket yet.
    Unanswered,
    /// Answered at once.
    Replied {
        /// The reply was an error.
        failed: bool,
        /// The reply's size.
        bytes: usize,
    },
    /// Has a ticket, and will be answered later.
    Pending,
}

/// The CLIENT REPLY mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    /// Send all replies.
    #[default]
    On,
    /// Send no replies.
    Off,
    /// Skip the current command's reply.
    SkipThis,
    /// Skip the next command's reply.
    SkipNext,
}

impl Client {
    pub(super) fn new(id: ClientId, address: String, now: Time, user: Arc<Access>) -> Self {
        let authenticated = user.user().is_open();
        Self {
            id,
            address,
            is_remote: false,
            is_sentinel: false,
            since: now,
            last_command_at: now,
            last_command: "NULL",
            protocol: Protocol::Resp2,
            selection: Selection::new(DatabaseIndex(0)),
            name: Vec::new(),
            library: (Vec::new(), Vec::new()),
            has_sent_info: false,
            authenticated,
            unrestricted: authenticated && user.is_unrestricted(),
            user,
            reply_mode: ReplyMode::On,
            no_evict: false,
            no_touch: false,
            can_redirect: false,
            observed: Observed::default(),
            closing: false,
            is_evicted: false,
            input_closed: false,
            has_given_up: false,
            has_waited_unread: false,
            suspended: false,
            batch: None,
            has_more: false,
            prefers_pipeline: false,
            collects_reads: false,
            is_input_spread: false,
            last_write: 0,
            failure: None,
            reroute: Reroute::default(),
            throttled: false,
            pending_bytes: 0,
            share: Share::default(),
            input: Vec::new(),
            arrived: now,
            held_since: None,
            reader: Reader::default(),
            backlog: 0,
            oversized_bytes: 0,
            replconf: ReplConf::default(),
            argv_bytes: 0,
            current: &command::table::COMMANDS[0],
            writes_in_a_row: 0,
            reply_state: ReplyState::Unanswered,
            subscribed: false,
            is_replica: false,
            soft_since: None,
            transaction: MultiState::default(),
            withheld: Withheld::default(),
            output: Vec::new(),
            shared: SharedOutput::default(),
            held_pushes: None,
            assembling: false,
            queue: VecDeque::new(),
            runs: VecDeque::new(),
            queued_bytes: 0,
            first: 0,
            tracked: 0,
            pending_by_group: SmallVec::new(),
            grant_min: Some(0),
            dirty: false,
        }
    }

    /// The number of entries in the reply queue.
    pub(crate) fn pending(&self) -> usize {
        self.queue.len()
    }

    /// The sequence number of the next entry of the reply queue.
    #[inline]
    pub(crate) fn next_sequence(&self) -> u64 {
        self.first + self.queue.len() as u64
    }

    /// The sequence number of the last pending command for which `is_wanted(spec, group)` is true.
    pub(crate) fn last_pending(&self, is_wanted: impl Fn(&Spec, Option<GroupId>) -> bool) -> Option<u64> {
        let is_it = |entry: &QueuedReply| matches!(entry, QueuedReply::Pending { spec, group, .. } if is_wanted(spec, *group));
        self.queue.iter().rposition(is_it).map(|at| self.first + at as u64)
    }

    /// Whether the commands up to this sequence number are answered.
    pub(crate) fn has_answered(&self, sequence: u64) -> bool {
        sequence < self.first
    }

    /// True if this client has a command pending at `group`.
    #[inline]
    pub(crate) fn has_pending_at(&self, group: GroupId) -> bool {
        !self.queue.is_empty() && self.pending_by_group.iter().any(|it| it.group == group && it.count > 0)
    }

    /// Whether a tracked reply may be unsent. Such a reply may also wait behind a command that is repeated.
    pub(crate) fn has_tracked_in_flight(&self) -> bool {
        self.tracked > 0 || self.reroute.may_have_tracked()
    }

    /// The capacity of the output buffer.
    pub(super) fn output_capacity(&self) -> usize {
        self.output.capacity()
    }

    /// The memory that this connection uses.
    pub(crate) fn memory_bytes(&self) -> usize {
        let waiting: usize = self.queue.iter().map(QueuedReply::bytes).sum();
        size_of::<Self>()
            + self.input.capacity()
            + self.argv_bytes
            + self.transaction.bytes()
            + self.reroute.bytes()
            + waiting
            + self.held_bytes()
            + self.output_capacity()
            + self.shared.piece_bytes()
            + self.shared.driver_bytes(self.backlog)
    }

    /// Output bytes that haven't reached the socket.
    pub(crate) fn output_bytes(&self) -> usize {
        self.shared.piece_bytes() + self.output.len() + self.backlog
    }

    /// `output_bytes` plus the ready replies that wait in the queue.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.output_bytes() + self.queued_bytes
    }

    /// Restarts the timeout of the command being parsed, after a wait that must not count against it.
    #[inline]
    pub(crate) fn restart_timeout(&mut self, now: Time) {
        self.has_waited_unread |= self.throttled && now.since(self.arrived) > HALF_CLOSE_WITHIN;
        self.arrived = now;
    }

    /// Records that the client has closed its sending side.
    pub(super) fn close_input(&mut self, now: Time) {
        self.input_closed = true;
        self.has_given_up = self.has_waited_unread || now.since(self.arrived) > HALF_CLOSE_WITHIN;
    }

    /// True if the client has closed its sending side.
    pub(crate) fn is_input_closed(&self) -> bool {
        self.input_closed
    }

    /// Whether the client closed its input only after waiting for a reply, and so has probably disconnected.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// True if nothing more will be sent, so the connection can close.
    pub(super) fn is_done(&self) -> bool {
        // A suspended or throttled client may have more commands to parse. Any other client has at most one
        // incomplete command.
        let parsed = self.input_closed && !self.suspended && !self.throttled;
        self.queue.is_empty() && !self.reroute.has_backlog() && (self.closing || parsed)
    }

    pub(super) fn add_pending(&mut self, group: GroupId) {
        match self.pending_by_group.iter_mut().find(|it| it.group == group) {
            Some(pending) => (pending.count, pending.are_at_follower) = (pending.count + 1, false),
            None => self.pending_by_group.push(PendingAt { group, count: 1, are_at_follower: false }),
        }
    }

    pub(super) fn remove_pending(&mut self, group: GroupId) {
        if let Some(pending) = self.pending_by_group.iter_mut().find(|it| it.group == group) {
            pending.count -= 1;
        }
    }
}
