//! Queries that need cold values. Such a query waits for the disk alone, and holds up neither its shard nor
//! other clients.

use super::limits::PARTS_MAX;
use super::read_queue::Size;
use super::{Purpose, Task, Values};
use crate::groups::MultiRaft;
use crate::replica::large_parts::input_of_part;
use crate::replica::long_operations::{announce_long_read, end_long_read};
use crate::shared::Context;
use base::{Duration, GroupId, NodeId, OrdSet, Time, UnixMillis};
use bytes::Bytes;
use env::request::{Outcome, ReplyTicket, Waiter};
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use env::wire::TxnMessage;
use env::{Io, ReplySink};
use shard::StateMachine;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::cold::read::{ColdRead, ReadContext, ReadResult};
use twophase::{Progress, ReadId, Rejection, Reply, ReplyBody, Requester};

/// The approximate memory of a read, without its values.
const READ_BYTES: u64 = 4 << 10;

/// Beyond this many pending requests to one leader, cold reads at that leader count for admission control
/// again.
const FORWARDED_READS_MAX: usize = 2048;

/// A coordinator is told this often that a part of its read is still loading.
const REPORT_EVERY: Duration = Duration::from_millis(300);

const DISK_LATE: &[u8] = b"-TRYAGAIN not executed: the disk didn't return a cold value in time\r\n";

/// The reads in flight.
#[derive(Debug, Default)]
pub(super) struct Reads {
    bytes: u64,
    /// The clients that have begun a cold read in this flush.
    started: Vec<ReplyTicket>,
    /// When the oldest cold read last returned. The other reads queue behind it, so their timeouts count from
    /// then.
    advanced_at: Time,
    /// The optimistic transactions for which another node has begun a cold read.
    cold_fetches: OrdSet<u64>,
    /// When coordinators were last told that their parts are still loading.
    reported_at: Time,
}

/// The recipient of a read's result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    Waiter(Waiter),
    Coordinator(ReadPart),
}

/// One shard's part of a cross-shard read, with the fields of its request and of `ReplyBody::Deferred`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPart {
    pub(crate) to: Requester,
    pub(crate) read: ReadId,
    /// How long the part's locks are held. `hold` is how much of that time the coordinator may rely on.
    pub(crate) window: Duration,
    pub(crate) hold: Duration,
    /// The number of shards that the read spans. `None` only in the request format from before cluster
    /// version 26, which a gateway sends until it has applied the rise to that version. The load must then
    /// end within the window.
    pub(crate) shards: Option<u32>,
    pub(crate) token: u64,
}

impl Reader {
    /// The node that a reply would travel to.
    pub(super) fn gateway(self) -> Option<NodeId> {
        match self {
            Self::Waiter(Waiter::Forwarded { session, .. }) => Some(session.node),
            Self::Coordinator(ReadPart { to: Requester::Coordinator(session), .. }) => Some(session.node),
            _ => None,
        }
    }
}

impl ReadPart {
    /// The reply that reports the part's progress, or `None` if the request's form has no such reply.
    pub(crate) fn reply(self, progress: Progress) -> Option<ReplyBody> {
        let Self { read, hold, shards, token, .. } = self;
        match (shards, progress) {
            (Some(_), progress) => Some(ReplyBody::Deferred { read, hold, token, progress }),
            (None, Progress::Done(result)) => Some(ReplyBody::Served { read, hold, result }),
            (None, _) => None,
        }
    }

    fn report(self, group: GroupId, progress: Progress) -> Option<TxnMessage> {
        Some(self.message(group, self.reply(progress)?))
    }

    fn message(self, from: GroupId, body: ReplyBody) -> TxnMessage {
        TxnMessage::Reply { to: self.to, reply: Reply { from, body } }
    }
}

impl Reads {
    /// Releases the admission shares of the clients that have begun a cold read. Admission control must not
    /// make other clients wait for these reads.
    pub(super) fn release_shares(&mut self, replies: &mut dyn ReplySink) {
        self.started.drain(..).for_each(|ticket| replies.release_share(ticket));
    }
}

impl Values {
    /// Drops the parts of a cross-shard read whose loads haven't begun.
    pub(crate) fn abandon_read(&mut self, read: ReadId) {
        for size in self.read_queue.take_parts(read) {
            base::mark!("queued_part_abandoned");
            self.reads.bytes -= READ_BYTES + size.loaded_bytes;
        }
    }

    /// Records that a cold read has returned.
    pub(super) fn record_read(&mut self, id: u64, now: Time) {
        if !self.tasks.range(..id).any(|(_, task)| matches!(task.purpose, Purpose::Read(..))) {
            self.reads.advanced_at = now;
        }
    }
}

impl MultiRaft {
    /// Handles the notice that a leader has begun a forwarded read on a fork. The read may wait for a disk
    /// there, as a local cold read does here.
    pub(crate) fn handle_read_started(&mut self, io: &mut Io, from: NodeId, group: GroupId, id: u64) {
        let started =
            self.forwarders.get_mut(group.0 as usize).and_then(|it| it.handle_read_started(from, id));
        match started.filter(|_| self.shared.values.cached_nodes.contains_key(&from)) {
            Some((Waiter::Client(ticket) | Waiter::Exec(ticket), ..FORWARDED_READS_MAX)) => {
                io.replies.release_share(ticket);
            }
            Some((Waiter::Fetch { txn, .. }, _)) => _ = self.shared.values.reads.cold_fetches.insert(txn),
            _ => {}
        }
    }

    /// The optimistic transactions whose fetches have met cold values at other nodes, since the last call.
    pub fn take_cold_fetches(&mut self) -> OrdSet<u64> {
        std::mem::take(&mut self.shared.values.reads.cold_fetches)
    }
}

/// Starts a read on the present state if it needs a cold value. Returns whether it needs a cold value.
#[inline]
pub(crate) fn start_if_cold(
    machine: &mut StateMachine,
    cx: &mut Context,
    (group, reader): (GroupId, Reader),
    op: &Op<'_>,
    time: UnixMillis,
) -> bool {
    let read = machine.begin_cold_read(op, || ReadContext {
        input: match reader {
            Reader::Waiter(_) => cx.shared.read_input(cx.env, time),
            Reader::Coordinator(part) => input_of_part(cx, (group, part), time),
        },
        is_part: matches!(reader, Reader::Coordinator(..)),
        settings: (cx.shared.encodings, cx.shared.observers.event_classes()),
    });
    let Some(read) = read else { return false };
    let parts = match reader {
        Reader::Waiter(_) => 1,
        Reader::Coordinator(part) => part.shards.map_or(PARTS_MAX, |shards| shards as usize),
    };
    match cx.shared.values.check_size(read.size(), parts, false) {
        // A page isn't rejected, because it has its own bound.
        Err(error) if read.fills_cache() => reply(cx, group, reader, Outcome::Rejected(error)),
        _ => start(cx, group, reader, read),
    }
    true
}

fn start(cx: &mut Context, group: GroupId, reader: Reader, read: ColdRead) {
    if matches!(reader, Reader::Waiter(waiter) if !announce_long_read(cx, group, waiter)) {
        return;
    }
    base::mark!("cold_read");
    if let Reader::Coordinator(part) = reader {
        cx.shared.txn_messages.extend(part.report(group, Progress::Pending));
    }
    let (reads, size) = (&mut cx.shared.values.reads, Size::of(cx.env, &read));
    reads.bytes += READ_BYTES + size.loaded_bytes;
    if let Reader::Coordinator(part) = reader
        && size.is_large
    {
        cx.shared.served_reads.remember(part.read);
    }
    if let Reader::Waiter(Waiter::Client(ticket) | Waiter::Exec(ticket)) = reader {
        match cx.env.config().value_cache.is_some_and(|settings| reads.bytes <= 2 * settings.queue_bytes) {
            true => reads.started.push(ticket),
            false => cx.replies.suspend(ticket),
        }
    }
    cx.shared.values.submit_read(cx.env, group, reader, size, read);
}

pub(super) fn finish(cx: &mut Context, group: GroupId, reader: Reader, size: Size, read: ColdRead) {
    cx.shared.values.reads.bytes -= READ_BYTES + size.loaded_bytes;
    cx.shared.values.read_queue.release(size);
    if cx.env.tracer().is_on() {
        let has_failed = read.lacks_value().into();
        match reader {
            Reader::Waiter(waiter) => cx.env.trace_for(&waiter, group, Kind::Loaded, has_failed),
            Reader::Coordinator(ReadPart { read, .. }) => {
                cx.env.trace(TraceKey::Span(group, SpanId::Read(read)), group, Kind::Loaded, has_failed);
            }
        }
    }
    let outcome = match read.into_result() {
        ReadResult::Done(reply) => Outcome::Done(reply),
        ReadResult::Fetched(values) => Outcome::Fetched(Box::new(values)),
        ReadResult::Failed(error) => Outcome::Rejected(RequestError::Other(error)),
    };
    reply(cx, group, reader, outcome);
}

fn reply(cx: &mut Context, group: GroupId, reader: Reader, outcome: Outcome) {
    let message = match (reader, outcome) {
        (Reader::Waiter(waiter), outcome) => return end_long_read(cx, group, waiter, outcome),
        (Reader::Coordinator(part), Outcome::Done(result)) => part.report(group, Progress::Done(result)),
        // The read then comes back as a Prepare, whose error names the limit and divides a batch.
        (Reader::Coordinator(part), _) => {
            Some(part.message(group, ReplyBody::ReadRejected { read: part.read, rejection: Rejection::Busy }))
        }
    };
    cx.shared.txn_messages.extend(message);
}

pub(super) fn tick(cx: &mut Context) {
    time_out(cx);
    let (now, values) = (cx.env.now(), &mut cx.shared.values);
    if now.since(values.reads.reported_at) < REPORT_EVERY {
        return;
    }
    values.reads.reported_at = now;
    let old = values.tasks.values().take_while(|task| now.since(task.since) >= REPORT_EVERY);
    let running = old.filter_map(|task| match task.purpose {
        Purpose::Read(reader, _) => Some((task.group, reader)),
        _ => None,
    });
    for (group, reader) in running.chain(values.read_queue.readers()) {
        if let Reader::Coordinator(part) = reader {
            cx.shared.txn_messages.extend(part.report(group, Progress::Pending));
        }
    }
}

/// Fails the reads that the disk doesn't answer in time.
fn time_out(cx: &mut Context) {
    let (now, timeout) = (cx.env.now(), cx.env.config().request_timeout);
    let (values, is_late) = (&mut cx.shared.values, |since| now.since(since) >= timeout);
    // Without a task that is late, the queue waits for a link, or has only just stopped doing so.
    let is_read = |task: &&Task| matches!(task.purpose, Purpose::Read(..));
    if !is_late(values.reads.advanced_at)
        || cx.env.just_resumed()
        || !values.tasks.values().find(is_read).is_some_and(|task| is_late(task.since))
    {
        return;
    }
    let late = values.tasks.values_mut().take_while(|task| is_late(task.since));
    let mut readers = Vec::from_iter(late.filter_map(|task| match &mut task.purpose {
        Purpose::Read(reader, _) => {
            Some((task.group, std::mem::replace(reader, Reader::Waiter(Waiter::None))))
        }
        _ => None,
    }));
    for (group, reader, size) in values.read_queue.take_late(cx.env, is_late) {
        values.reads.bytes -= READ_BYTES + size.loaded_bytes;
        readers.push((group, reader));
    }
    for (group, reader) in readers {
        let error = Bytes::from_static(DISK_LATE);
        match reader {
            Reader::Waiter(waiter) => {
                end_long_read(cx, group, waiter, Outcome::Rejected(RequestError::Other(error)));
            }
            Reader::Coordinator(part) => {
                cx.shared.txn_messages.extend(part.report(group, Progress::Failed(error)));
            }
        }
    }
}
