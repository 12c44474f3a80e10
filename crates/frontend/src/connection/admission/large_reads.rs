//! Under a memory cap, a gateway's large reads take turns (`docs/decisions/0060-large-requests.md`). A shard
//! can't make its part of an `MGET`, a transaction or a pipeline wait, and knows nothing of slow clients.

use super::dropped_replies::GuessedShards;
use super::unsent_replies::WAITING_BYTES_MIN;
use super::{Admission, SHARE_TIMEOUT, window_load};
use crate::connection::{Client, Connections, QueuedReply, ReplyState};
use crate::frontend::Frontend;
use base::Time;
use command::{Spec, id};
use env::request::ConnectionId;
use multiraft::{ReadSize, returns_values};

/// The classes of the readers that wait: those of resident values don't wait for the disk, nor fast clients
/// for slow ones.
pub(super) const CLASSES: [usize; 3] = [4, 5, SLOW_CLASS];
pub(super) const SLOW_CLASS: usize = 8;

/// The guess for a value that this node lacks, until its connection has had replies.
const FIRST_GUESS_BYTES: u64 = 64 << 10;

/// That guess leaves out this many keys, so that a new connection's short read doesn't wait.
const UNCOUNTED_KEYS: u64 = 8;

/// One reply divides the guess by at most this: it may have been an error.
const GUESS_DECAY_MAX: u64 = 8;

/// A connection's reads that count for the window.
#[derive(Debug, Default)]
pub(super) struct LargeReads {
    /// Those that it has queued for an EXEC.
    queued: ReadSize,
    pending: Option<Pending>,
    /// The keys of the pending or the last reads, and the replies since the first of them.
    keys: u64,
    reply_bytes: u64,
    /// The guess for those keys.
    guess_bytes: Option<u64>,
}

#[derive(Debug)]
struct Pending {
    bytes: u64,
    class: usize,
    /// 0 while they aren't large together.
    load: u64,
    /// The sequence number behind the last of them.
    end: u64,
    since: Time,
    guessed: GuessedShards,
}

impl LargeReads {
    /// The expected size of the replies that are pending.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending.as_ref().map_or(0, |it| it.bytes)
    }

    /// The shards of those whose size is guessed.
    #[inline]
    pub(super) fn guessed(&mut self) -> Option<&mut GuessedShards> {
        self.pending.as_mut().map(|it| &mut it.guessed)
    }

    /// Whether a reply of this size takes the pending ones far above their estimate, and by over `slack`.
    pub(super) fn is_unexpected(&self, bytes: u64, slack: u64) -> bool {
        self.reply_bytes + bytes > 2 * self.pending_bytes() + slack
    }

    /// Makes the next guess at least this size.
    pub(super) fn raise_guess(&mut self, bytes: u64) {
        self.reply_bytes = self.reply_bytes.max(bytes * self.keys);
    }

    /// The expected size of the next value that this node lacks.
    fn guess_bytes(&self) -> u64 {
        let former = self.guess_bytes.unwrap_or(FIRST_GUESS_BYTES);
        let seen = self.reply_bytes.checked_div(self.keys).filter(|_| self.pending.is_none());
        seen.map_or(former, |seen| seen.max(former / GUESS_DECAY_MAX))
    }

    /// The expected size of its pending reads and `more`. Unknown values probably resemble the known ones.
    fn bytes_with(&self, more: ReadSize) -> u64 {
        let each = more.bytes.checked_div(more.known_keys).unwrap_or_else(|| self.guess_bytes());
        let uncounted = if self.guess_bytes.is_none() && more.known_keys == 0 { UNCOUNTED_KEYS } else { 0 };
        let unknown = more.unknown_keys.saturating_sub(uncounted) * each;
        self.pending_bytes() + more.bytes + more.range_bytes_beyond(self.guess_bytes()) + unknown
    }
}

impl Client {
    /// Counts a reply that has come after its command's dispatch, or a part of one.
    #[inline]
    pub(in crate::connection) fn count_late_reply(&mut self, bytes: usize) {
        self.share.large_reads.reply_bytes += bytes as u64;
    }
}

impl Admission {
    /// Whether unsent replies leave no room for the reads of one of `CLASSES`.
    #[inline]
    pub(super) fn are_unsent_replies_full(&self, class: usize) -> bool {
        match class {
            SLOW_CLASS => self.unsent_replies.is_full_for_slow_clients(),
            _ => self.unsent_replies.is_full(),
        }
    }

    #[inline]
    fn is_open_to_reads(&self, connection: ConnectionId) -> bool {
        CLASSES.iter().all(|class| self.is_open_to(*class, connection))
    }

    /// The expected size of a client's pending reads and `more`, and their class. Replies leave in order, so
    /// resident reads behind cold ones wait for the disk anyway.
    fn classify_reads(&self, client: &Client, more: ReadSize) -> (u64, usize) {
        let reads = &client.share.large_reads;
        let bytes = reads.bytes_with(more);
        if self.unsent_replies.is_slow_read(client.share.pace, bytes) {
            return (bytes, SLOW_CLASS);
        }
        (bytes, CLASSES[usize::from(more.is_cold)].max(reads.pending.as_ref().map_or(0, |it| it.class)))
    }

    /// Whether a read takes its turn only at its shard, which knows whether the value is cold. That is so for
    /// a single plain read of a key that this node lacks, unless replies pile up here.
    fn leaves_to_shard(&self, client: &Client, spec: &Spec, size: ReadSize) -> bool {
        size.unknown_keys > 0
            && !(matches!(spec.id, id::MGET | id::EXEC) || spec.is_write())
            && client.share.large_reads.pending.is_none()
            && !self.unsent_replies.is_memory_short()
    }

    /// Counts the reply of a blocking read, which had no part of the window while it was pending.
    #[inline]
    pub(in crate::connection) fn count_blocking_read(
        &mut self,
        client: &Client,
        spec: &Spec,
        bytes: usize,
        now: Time,
    ) {
        if bytes as u64 >= WAITING_BYTES_MIN
            && self.unsent_replies.has_window()
            && returns_values(spec)
            && client.share.large_reads.pending.is_none()
        {
            self.unsent_replies.add(client, bytes as u64, now);
        }
    }

    /// Gives back a client's part of the window once its reads are answered.
    #[inline]
    pub(super) fn release_answered_reads(&mut self, client: &mut Client, now: Time) {
        let Some(Pending { bytes, end, .. }) = client.share.large_reads.pending else { return };
        let mut entries = client.queue.iter().take(end.saturating_sub(client.first) as usize);
        if !entries.any(|entry| matches!(entry, QueuedReply::Pending { .. })) {
            self.release_large_reads(client);
            if client.unsent_bytes() as u64 >= WAITING_BYTES_MIN {
                self.unsent_replies.add(client, bytes, now);
            }
        }
    }

    /// The same for reads that wait for something else than memory, such as a lock.
    pub(super) fn release_late_reads(&mut self, client: &mut Client, now: Time) {
        if let Some(pending) = &mut client.share.large_reads.pending
            && now.since(pending.since) >= SHARE_TIMEOUT
        {
            self.classes[pending.class].load -= std::mem::take(&mut pending.load);
        }
    }

    /// The same at once.
    pub(super) fn release_large_reads(&mut self, client: &mut Client) {
        if let Some(Pending { class, load, .. }) = client.share.large_reads.pending.take() {
            self.classes[class].load -= load;
        }
    }
}

impl Frontend<'_> {
    /// The part of `admit` for reads.
    #[inline]
    pub(super) fn admit_read(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let admission = &self.connections.admission;
        let is_open = admission.is_open_to_reads(connection);
        if is_open && !admission.unsent_replies.is_memory_short() {
            return true;
        }
        let Some(spec) = self.resolve_read(connection, args) else { return true };
        if self.await_share_of_output(connection) {
            return false;
        }
        is_open || !self.await_turn_to_read(connection, spec, args)
    }

    /// Resolves a command that would execute reads now.
    fn resolve_read(&self, connection: ConnectionId, args: &[&[u8]]) -> Option<&'static Spec> {
        let client = self.connections.at(connection)?;
        command::resolve(args).ok().filter(|spec| match spec.id {
            id::EXEC => client.share.large_reads.queued.keys() > 0,
            _ => returns_values(spec) && !client.transaction.in_multi(),
        })
    }

    /// Stops a connection at a read that is large or follows a large one, unless it is its turn. Returns
    /// whether it has.
    fn await_turn_to_read(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) -> bool {
        let size = match self.connections.at(connection) {
            Some(client) if spec.id == id::EXEC => client.share.large_reads.queued,
            _ => self.estimate_reply(connection, spec, args),
        };
        let (Some(client), admission) = (self.connections.at(connection), &self.connections.admission) else {
            return false;
        };
        let (bytes, class) = admission.classify_reads(client, size);
        if size.keys() == 0
            || admission.leaves_to_shard(client, spec, size)
            || admission.is_open_to(class, connection)
        {
            return false;
        }
        let is_full = admission.are_unsent_replies_full(class);
        if self.env.is_large_read(bytes) || is_full && bytes >= WAITING_BYTES_MIN {
            base::mark!("large_read_waits_for_admission");
            return !self.await_admission(connection, class);
        }
        // A read below both sizes waits only for its own connection.
        is_full && self.await_output(connection, WAITING_BYTES_MIN - bytes)
    }

    /// Counts the command that was just dispatched against a `window` of this many bytes.
    #[inline]
    pub(super) fn charge_large_read(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        window: u64,
        is_pending: bool,
    ) {
        let Some(client) = self.connections.get(connection) else { return };
        let (spec, in_multi) = (client.current, client.transaction.in_multi());
        let mut size = std::mem::take(&mut client.share.large_reads.queued);
        if !is_pending && !in_multi {
            if spec.id == id::EXEC || returns_values(spec) {
                self.charge_immediate_reply(connection, window);
            }
            return;
        }
        size += self.estimate_reply(connection, spec, args);
        match self.connections.get(connection) {
            Some(client) if in_multi => client.share.large_reads.queued = size,
            _ if size.keys() > 0 => self.charge_pending_reads(connection, size, window),
            _ => {}
        }
    }

    /// The same for a command that has been dispatched again.
    pub(in crate::connection) fn charge_repeated(&mut self, connection: ConnectionId, args: &[&[u8]]) {
        let Some((client, window)) = self.connections.get(connection).zip(self.env.reply_window_bytes())
        else {
            return;
        };
        // What is queued belongs to a later MULTI.
        let queued = std::mem::take(&mut client.share.large_reads.queued);
        let is_pending = client.reply_state == ReplyState::Pending && !super::blocks(client.current, args);
        self.charge_large_read(connection, args, window, is_pending);
        self.connections.get(connection).into_iter().for_each(|it| it.share.large_reads.queued = queued);
    }

    /// Counts a read that was answered at once, if its connection's output is large by now.
    #[inline]
    fn charge_immediate_reply(&mut self, connection: ConnectionId, window: u64) {
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref() else { return };
        let unsent = client.unsent_bytes() as u64;
        if let ReplyState::Replied { bytes, .. } = client.reply_state
            && self.env.is_large_read(unsent)
        {
            admission.unsent_replies.add(client, bytes as u64, *now);
            if matches!(client.current.id, id::MGET | id::EXEC) {
                // Only a flush hands replies to their sockets, so they count until then.
                for class in [CLASSES[0], SLOW_CLASS] {
                    let (class, load) = (&mut admission.classes[class], window_load(unsent, window));
                    (class.load, class.flush_load) = (class.load + load, class.flush_load + load);
                }
            }
        }
    }

    /// Adds `size` to a connection's pending reads.
    fn charge_pending_reads(&mut self, connection: ConnectionId, size: ReadSize, window: u64) {
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let (bytes, class) = admission.classify_reads(client, size);
        let shard = match client.queue.back() {
            Some(QueuedReply::Pending { group, .. }) => *group,
            _ => None,
        };
        let counts = shard.is_none() || !admission.leaves_to_shard(client, client.current, size);
        let (end, reads) = (client.next_sequence(), &mut client.share.large_reads);
        let mut guessed = GuessedShards::default();
        if let Some(former) = reads.pending.take() {
            admission.classes[former.class].load -= former.load;
            guessed = former.guessed;
        } else {
            (reads.guess_bytes, reads.keys, reads.reply_bytes) = (Some(reads.guess_bytes()), 0, 0);
        }
        if size.is_guessed() {
            guessed.add(shard);
        }
        let load = if counts && self.env.is_large_read(bytes) { window_load(bytes, window) } else { 0 };
        admission.classes[class].load += load;
        reads.pending = Some(Pending { bytes, class, load, end, since: *now, guessed });
        reads.keys += size.keys();
    }

    /// The values that a command returns, as far as this node knows them.
    #[inline]
    fn estimate_reply(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) -> ReadSize {
        let client =
            self.connections.at(connection).filter(|_| returns_values(spec) && spec.accepts_argc(args.len()));
        let command = client.and_then(|it| self.invocation_in(it.database(), it.protocol(), spec, args).ok());
        command.map(|command| self.raft.estimate_read(&command)).unwrap_or_default()
    }
}
