//! Under a memory cap, a gateway's large `MGET`s, transactions and pipelines take turns
//! (`docs/decisions/0060-large-requests.md`). A shard can't make its part of one wait.

use super::{Admission, SHARE_TIMEOUT, window_load};
use crate::connection::{Client, Connections, QueuedReply};
use crate::frontend::Frontend;
use base::Time;
use command::{Spec, id};
use env::request::ConnectionId;
use multiraft::{ReadSize, returns_values};

/// The classes of the readers that wait: those of resident values don't wait for the disk.
pub(super) const CLASSES: [usize; 2] = [4, 5];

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

#[derive(Clone, Copy, Debug)]
struct Pending {
    bytes: u64,
    class: usize,
    /// 0 while they aren't large together.
    load: u64,
    /// The sequence number behind the last of them.
    end: u64,
    since: Time,
}

impl LargeReads {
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
        self.pending.map_or(0, |it| it.bytes)
            + more.bytes
            + more.unknown_keys.saturating_sub(uncounted) * each
    }

    /// Replies leave in order, so resident reads behind cold ones wait for the disk anyway.
    fn class_with(&self, more: ReadSize) -> usize {
        CLASSES[usize::from(more.is_cold)].max(self.pending.map_or(0, |it| it.class))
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
    /// Gives back a client's part of the window once its reads are answered.
    #[inline]
    pub(super) fn release_answered_reads(&mut self, client: &mut Client) {
        let Some(Pending { end, .. }) = client.share.large_reads.pending else { return };
        let mut entries = client.queue.iter().take(end.saturating_sub(client.first) as usize);
        if !entries.any(|entry| matches!(entry, QueuedReply::Pending { .. })) {
            self.release_large_reads(client);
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
    /// The class in which a command must wait, if it is a large read or follows one, and it isn't its turn.
    #[inline]
    pub(super) fn awaited_read_class(&mut self, connection: ConnectionId, args: &[&[u8]]) -> Option<usize> {
        if CLASSES.iter().all(|class| self.connections.admission.is_open_to(*class, connection)) {
            return None;
        }
        let (spec, client) = (command::resolve(args).ok()?, self.connections.at(connection)?);
        let reads = &client.share.large_reads;
        let size = match spec.id {
            id::EXEC => reads.queued,
            _ if !client.transaction.in_multi() && takes_turn(spec, reads.pending.is_some()) => {
                self.estimate_read(connection, spec, args)
            }
            _ => return None,
        };
        let reads = &self.connections.at(connection)?.share.large_reads;
        let is_large = size.keys() > 0 && self.env.is_large_read(reads.bytes_with(size));
        Some(reads.class_with(size))
            .filter(|it| is_large && !self.connections.admission.is_open_to(*it, connection))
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
            if matches!(spec.id, id::MGET | id::EXEC) {
                let bytes = client.unsent_bytes() as u64;
                self.charge_unflushed_replies(bytes, window);
            }
            return;
        }
        let is_part =
            in_multi || matches!(client.queue.back(), Some(QueuedReply::Pending { group: None, .. }));
        if takes_turn(spec, is_part) {
            size += self.estimate_read(connection, spec, args);
        }
        match self.connections.get(connection) {
            Some(client) if in_multi => client.share.large_reads.queued = size,
            _ if size.keys() > 0 => self.charge_pending_reads(connection, size, window),
            _ => {}
        }
    }

    /// Only a flush hands replies to their sockets, so they count until then.
    fn charge_unflushed_replies(&mut self, bytes: u64, window: u64) {
        if self.env.is_large_read(bytes) {
            let (class, load) =
                (&mut self.connections.admission.classes[CLASSES[0]], window_load(bytes, window));
            (class.load, class.flush_load) = (class.load + load, class.flush_load + load);
        }
    }

    /// Adds `size` to a connection's pending reads.
    fn charge_pending_reads(&mut self, connection: ConnectionId, size: ReadSize, window: u64) {
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        let (end, reads) = (client.next_sequence(), &mut client.share.large_reads);
        let (bytes, class) = (reads.bytes_with(size), reads.class_with(size));
        match reads.pending {
            Some(former) => admission.classes[former.class].load -= former.load,
            None => (reads.guess_bytes, reads.keys, reads.reply_bytes) = (Some(reads.guess_bytes()), 0, 0),
        }
        let load = if self.env.is_large_read(bytes) { window_load(bytes, window) } else { 0 };
        admission.classes[class].load += load;
        reads.pending = Some(Pending { bytes, class, load, end, since: *now });
        reads.keys += size.keys();
    }

    fn estimate_read(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) -> ReadSize {
        let client = self.connections.at(connection).filter(|_| spec.accepts_argc(args.len()));
        let command = client.and_then(|it| self.invocation_in(it.database(), it.protocol(), spec, args).ok());
        command.map(|command| self.raft.estimate_read(&command)).unwrap_or_default()
    }
}

/// Whether a command's reply counts for the gateway's window, if it `is_part` of a transaction or not. A
/// plain read of one key takes its turn at its shard.
#[inline]
fn takes_turn(spec: &Spec, is_part: bool) -> bool {
    returns_values(spec) && (is_part || spec.id == id::MGET || spec.is_write())
}
