//! The gateway's side of large writes (`docs/decisions/0034-large-operations.md`).
//!
//! A large operation is *uploaded*: its encoding goes to the shard in pieces, each an ordinary write with its
//! own timeout. A last, small write then executes the operation. The large parts of a cross-shard transaction
//! are also uploaded, before two-phase commit begins. A *transfer* is all uploads of one write or
//! transaction, one for each shard. `sender` keeps track of one upload.
//!
//! Invariants: nothing takes effect before the last write, so a failure until then is never `UNKNOWN`. Only a
//! few pieces are in flight, so that other writes don't queue behind a large write.

use crate::forward::Forwarder;
use crate::groups::{MultiRaft, Replicas};
use crate::peers::leaders::Leaders;
use crate::replica::growth_of;
use crate::shared::Context;
use base::{Duration, GroupId, OrdMap, Time};
use bytes::Bytes;
use catalog::state::databases::is_available;
use env::request::{Outcome, Waiter};
use env::{Env, Io};
use sender::Sender;
use shard::errors::RequestError;
use shard::limits::{UPLOAD_BYTES_MAX, WRITE_BYTES_MAX};
use shard::lock_set;
use shard::op::upload::{OpSize, UploadId, UploadOp, encode_part_header};
use shard::op::{Op, encode_op};
use shard::state_machine::uploads::UPLOAD_LOST;
use twophase::Part;

mod sender;

/// The most upload pieces in flight to a leader on another node. They must leave room under the
/// forwarder's limit on bytes in flight.
const FORWARDED_PIECES_MAX: usize = 3;

/// The most upload pieces in flight to a leader on this node.
const LOCAL_PIECES_MAX: usize = 8;

/// The most upload pieces in flight to all groups together, since they may end up in one disk write. Each
/// group may always have one piece in flight.
const PIECES_MAX: usize = 16;

/// An upload under locks has priority for this long. After that, it shares the link with the other uploads.
const PRIORITY_TIME: Duration = Duration::from_millis(300);

/// The rate at which a slow machine executes an upload. The timeout of an upload's last step is extended by
/// the execution time at this rate.
const EXECUTED_BYTES_PER_MS: usize = 128 << 10;

/// The longest extension of a timeout for executing an upload. A transaction's deadline must stay within
/// `watermark_lag`.
const EXECUTION_TIME_MAX: Duration = Duration::from_secs(4);

/// The large writes of this node.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    transfers: OrdMap<u64, Transfer>,
    flows: OrdMap<GroupId, Flow>,
    /// The uploads to drop from their shards.
    discards: Vec<(GroupId, UploadId)>,
    /// The last number given out. Transfers and uploads share one sequence of numbers.
    last_number: u64,
    /// Counts the pieces sent, so that uploads take turns.
    turns: u64,
    /// Whether `flush_uploads` may have work.
    is_due: bool,
}

/// One large write.
#[derive(Debug)]
struct Transfer {
    waiter: Waiter,
    purpose: Purpose,
    /// One upload for each shard.
    senders: Vec<Sender>,
    since: Time,
    /// Whether all uploads were complete, and the next step has begun.
    is_uploaded: bool,
}

/// What follows a transfer's uploads.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// The operation is executed, and the waiter gets its outcome.
    Execute { persistent: bool },
    /// The waiter is notified, and commits the parts. The waiter may hold locks on the parts' keys already.
    Prepare { holds_locks: bool },
}

impl Transfer {
    /// Transfers of a lower rank go first, and transfers of equal rank take turns. Transfers under locks have
    /// priority, the smallest first, because they hold up other clients and must start over if their locks
    /// expire.
    fn rank(&self, now: Time) -> usize {
        match self.purpose {
            Purpose::Prepare { holds_locks: true } if now.since(self.since) < PRIORITY_TIME => {
                self.senders.iter().map(Sender::total_bytes).sum()
            }
            _ => usize::MAX,
        }
    }
}

/// The upload pieces on their way to one group.
#[derive(Clone, Copy, Debug, Default)]
struct Flow {
    in_flight: usize,
    /// When an upload to the group last grew. Uploads that wait for their turn meanwhile don't time out.
    progress_at: Time,
}

/// The uploaded parts of a transaction. The shards keep the parts until [`MultiRaft::discard_parts`].
#[derive(Debug)]
pub struct UploadedParts {
    transfer: u64,
    /// The time that the shards may need to execute the parts, beyond the request timeout.
    pub execution_time: Duration,
}

impl Uploads {
    /// Whether another round of the flush is needed.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    fn next_id(&mut self, env: &Env) -> UploadId {
        self.last_number += 1;
        UploadId { session: env.session(), number: self.last_number }
    }

    fn flow(&self, group: GroupId) -> Flow {
        self.flows.get(&group).copied().unwrap_or_default()
    }

    /// Removes a transfer, and schedules the removal of its uploads.
    fn discard(&mut self, id: u64) -> Option<Transfer> {
        let transfer = self.transfers.remove(&id)?;
        let begun = transfer.senders.iter().filter(|sender| sender.has_begun());
        self.discards.extend(begun.map(|sender| (sender.group, sender.id)));
        self.is_due = true;
        Some(transfer)
    }

    fn begin(&mut self, cx: &mut Context, waiter: Waiter, purpose: Purpose, senders: Vec<Sender>) -> u64 {
        base::mark!("a_large_write_is_uploaded");
        let id = self.next_id(cx.env).number;
        let oversized = senders.iter().find(|sender| sender.total_bytes() > UPLOAD_BYTES_MAX);
        let oversized = oversized.map(|sender| (sender.group, sender.total_bytes()));
        self.transfers
            .insert(id, Transfer { waiter, purpose, senders, since: cx.env.now(), is_uploaded: false });
        self.is_due = true;
        if let Some((group, bytes)) = oversized {
            self.fail_transfer(cx, id, group, too_large_to_upload(bytes));
        }
        id
    }

    /// The transfer and the position of the upload whose turn it is, among the uploads whose group
    /// has room for another piece.
    fn next_sender(&self, replicas: &Replicas, forwarders: &[Forwarder], now: Time) -> Option<(u64, usize)> {
        let in_flight: usize = self.flows.values().map(|flow| flow.in_flight).sum();
        let has_room = |group| {
            let is_local = replicas.is_serving(group) && forwarders[group.0 as usize].is_empty();
            let max = if is_local { LOCAL_PIECES_MAX } else { FORWARDED_PIECES_MAX };
            let own = self.flow(group).in_flight;
            own == 0 || (own < max && in_flight < PIECES_MAX)
        };
        let transfers = self.transfers.iter().filter(|(_, transfer)| !transfer.is_uploaded);
        transfers
            .flat_map(|(id, transfer)| {
                let rank = transfer.rank(now);
                transfer.senders.iter().enumerate().map(move |(at, sender)| ((*id, at), rank, sender))
            })
            .filter(|(_, _, sender)| sender.has_piece() && has_room(sender.group))
            .min_by_key(|(_, rank, sender)| (*rank, sender.turn()))
            .map(|(place, ..)| place)
    }

    /// Handles the outcome of the upload's piece that ends at offset `end`. Submits nothing, because the
    /// requests that a former leader hands back must be forwarded first.
    pub(crate) fn handle_piece_outcome(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        (transfer, position, end): (u64, u32, u64),
        outcome: Outcome,
    ) {
        self.is_due = true;
        let flow = self.flows.entry(group).or_default();
        flow.in_flight -= 1;
        let Some(Transfer { senders, .. }) = self.transfers.get_mut(&transfer) else { return };
        let received = match outcome {
            Outcome::Done(reply) => <[u8; 8]>::try_from(&reply[..]).ok().map(u64::from_le_bytes),
            Outcome::Rejected(error) if !error.is_retryable() && !error.is_no_quorum() => {
                return self.fail_transfer(cx, transfer, group, error);
            }
            _ => None,
        };
        if senders[position as usize].handle_reply(end as usize, received.map(|bytes| bytes as usize)) {
            flow.progress_at = cx.env.now();
        }
    }

    /// Passes the outcome of an uploaded operation to its waiter.
    pub(crate) fn handle_outcome(&mut self, cx: &mut Context, group: GroupId, id: u64, outcome: Outcome) {
        let outcome = match outcome {
            Outcome::Done(reply) if reply == UPLOAD_LOST => Outcome::Rejected(RequestError::Other(reply)),
            outcome => outcome,
        };
        // Executing the operation has already removed the upload from the shard.
        let is_executed = matches!(outcome, Outcome::Done(_));
        let transfer = if is_executed { self.transfers.remove(&id) } else { self.discard(id) };
        let Some(Transfer { waiter, senders, .. }) = transfer else { return };
        cx.shared.observers.record_slow_upload(cx.env, waiter, senders[0].body());
        cx.complete(group, waiter, outcome);
    }

    /// The shard and the error if a transfer must fail. Without a majority, a transfer fails at once like any
    /// other write, unless a shard has taken some pieces: a brief outage shouldn't waste that progress.
    fn error_of(&self, leaders: Leaders, env: &Env, transfer: &Transfer) -> Option<(GroupId, RequestError)> {
        let has_progressed = transfer.senders.iter().any(Sender::has_progressed);
        transfer.senders.iter().filter(|sender| !sender.has_arrived()).find_map(
            |&Sender { group, .. }| {
                let progress_at = transfer.since.max(self.flow(group).progress_at);
                let is_late = env.now().since(progress_at) >= env.config().request_timeout;
                if leaders.lacks_majority(env, group) && (is_late || !has_progressed) {
                    Some((group, RequestError::NoQuorum(group)))
                } else {
                    is_late.then_some((group, RequestError::TimedOut))
                }
            },
        )
    }

    fn fail_transfer(&mut self, cx: &mut Context, id: u64, group: GroupId, error: RequestError) {
        if let Some(transfer) = self.discard(id) {
            base::mark!("an_upload_fails");
            cx.complete(group, transfer.waiter, Outcome::Rejected(error));
        }
    }
}

impl MultiRaft {
    /// Starts to upload a write if it is too large for one log entry. Returns false if the caller must submit
    /// the write whole.
    #[inline]
    pub(super) fn upload_if_large(
        &mut self,
        io: &mut Io,
        group: GroupId,
        waiter: Waiter,
        op: &Op<'_>,
        persistent: bool,
    ) -> bool {
        let size = OpSize::of(op);
        size.encoded_bytes() > io.env.unsplit_bytes_max()
            && self.upload_op(io, group, waiter, op, size, persistent)
    }

    #[cold]
    fn upload_op(
        &mut self,
        io: &mut Io,
        group: GroupId,
        waiter: Waiter,
        op: &Op<'_>,
        size: OpSize,
        persistent: bool,
    ) -> bool {
        // The attempt of a blocking command holds only keys, and must stay where it can be cancelled.
        if matches!(waiter, Waiter::Blocked { .. }) {
            return false;
        }
        if group == self.view.local_group && !lock_set::visit_locks(op, &mut |id, _, _| !is_available(id)) {
            let is_too_large = size.data_bytes > WRITE_BYTES_MAX;
            if is_too_large {
                let rejection = Outcome::Rejected(too_large_for_available(size.data_bytes));
                self.shared.context(io).complete(group, waiter, rejection);
            }
            return is_too_large;
        }
        if let Waiter::Client(ticket) | Waiter::Exec(ticket) = waiter {
            io.replies.suspend(ticket);
        }
        let mut encoded = Vec::with_capacity(size.encoded_bytes() + size.overhead_bytes);
        encode_op(&mut encoded, op);
        let (id, grows) = (self.uploads.next_id(io.env), growth_of(op).is_some());
        let sender = Sender::new(group, id, Bytes::new(), encoded.into(), grows);
        let persistent = persistent || matches!(waiter, Waiter::Requeue(_));
        let cx = &mut self.shared.context(io);
        self.uploads.begin(cx, waiter, Purpose::Execute { persistent }, vec![sender]);
        true
    }

    /// Uploads the parts of a transaction that are larger than `bytes_max`, and replaces them with
    /// references. `waiter` gets an empty reply once the transaction can be prepared. Returns `None` if no
    /// part is that large.
    pub fn upload_parts(
        &mut self,
        io: &mut Io,
        waiter: Waiter,
        parts: &mut OrdMap<GroupId, Part>,
        bytes_max: usize,
        holds_locks: bool,
    ) -> Option<UploadedParts> {
        let mut senders = Vec::new();
        for (group, part) in parts.iter_mut().filter(|(_, part)| part_bytes(part) > bytes_max) {
            let id = self.uploads.next_id(io.env);
            let part = std::mem::replace(part, id.to_part());
            let grows = lock_set::decode(&part.operations)
                .is_some_and(|(_, transaction)| growth_of(&Op::Transaction(transaction)).is_some());
            senders.push(Sender::new(*group, id, encode_part_header(&part), part.operations, grows));
        }
        if senders.is_empty() {
            return None;
        }
        let (execution_time, purpose) = (execution_time(&senders), Purpose::Prepare { holds_locks });
        let transfer = self.uploads.begin(&mut self.shared.context(io), waiter, purpose, senders);
        Some(UploadedParts { transfer, execution_time })
    }

    /// Drops a transaction's uploads when it has ended. A Prepare that still arrives is rejected.
    pub fn discard_parts(&mut self, parts: UploadedParts) {
        self.uploads.discard(parts.transfer);
    }

    /// Submits the writes that are due: discards, the last steps of complete transfers, and upload pieces.
    #[inline]
    pub(crate) fn flush_uploads(&mut self, io: &mut Io) {
        if !std::mem::take(&mut self.uploads.is_due) {
            return;
        }
        for (group, id) in std::mem::take(&mut self.uploads.discards) {
            self.write(io, group, Waiter::None, &Op::Upload(UploadOp::Discard(id)));
        }
        let is_complete =
            |transfer: &Transfer| !transfer.is_uploaded && transfer.senders.iter().all(Sender::is_complete);
        let complete = self.uploads.transfers.iter().filter(|(_, transfer)| is_complete(transfer));
        for id in complete.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.finish_uploading(io, id);
        }
        while let Some((transfer, position)) =
            self.uploads.next_sender(&self.replicas, &self.forwarders, io.env.now())
        {
            self.send_piece(io, transfer, position);
        }
    }

    fn send_piece(&mut self, io: &mut Io, transfer: u64, position: usize) {
        let uploads = &mut self.uploads;
        let sender = &mut uploads.transfers.get_mut(&transfer).expect("the transfer was just chosen").senders
            [position];
        uploads.turns += 1;
        let piece = sender.take_piece(io.env, uploads.turns);
        let group = sender.group;
        uploads.flows.entry(group).or_default().in_flight += 1;
        let waiter = Waiter::Piece { transfer, position: position as u32, end: piece.end() as u64 };
        self.write(io, group, waiter, &Op::Upload(UploadOp::Piece(piece.borrow())));
    }

    /// Takes the step that follows a transfer's uploads.
    fn finish_uploading(&mut self, io: &mut Io, id: u64) {
        let Some(transfer) = self.uploads.transfers.get_mut(&id) else { return };
        let (group, upload, waiter) = (transfer.senders[0].group, transfer.senders[0].id, transfer.waiter);
        let Purpose::Execute { persistent } = transfer.purpose else {
            transfer.is_uploaded = true;
            transfer.senders.iter_mut().for_each(Sender::release);
            return self.shared.context(io).complete(group, waiter, Outcome::Done(Bytes::new()));
        };
        // An earlier command of the connection that is resent or retried must not come after this write.
        if waiter.client().is_some_and(|client| self.forwarders[group.0 as usize].has_request_of(client)) {
            base::mark!("upload_waits_for_earlier_command");
            return;
        }
        transfer.is_uploaded = true;
        let since = io.env.now() + execution_time(&transfer.senders);
        let waiter = Waiter::Upload { transfer: id, client: waiter.author(), since };
        let op = Op::Upload(UploadOp::Execute(upload));
        if persistent {
            self.write_persistently(io, group, waiter, &op)
        } else {
            self.write(io, group, waiter, &op)
        }
    }

    /// Resumes the uploads that have lost a piece, and fails the uploads that make no progress.
    pub(crate) fn tick_uploads(&mut self, io: &mut Io) {
        for group in self.ticks.due() {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            replica.drop_abandoned_uploads(&mut self.shared.context(io));
        }
        for transfer in self.uploads.transfers.values_mut().filter(|transfer| !transfer.is_uploaded) {
            transfer.senders.iter_mut().for_each(|sender| sender.tick(io.env.now()));
            self.uploads.is_due = true;
        }
        let transfers =
            self.uploads.transfers.iter().filter(|(_, it)| !it.is_uploaded && !io.env.just_resumed());
        let error_of = |transfer| self.uploads.error_of(self.leaders(), io.env, transfer);
        let failed = Vec::from_iter(transfers.filter_map(|(id, it)| Some((*id, error_of(it)?))));
        for (id, (group, error)) in failed {
            self.uploads.fail_transfer(&mut self.shared.context(io), id, group, error);
        }
    }
}

/// The approximate size of a part in a Prepare.
fn part_bytes(part: &Part) -> usize {
    let locks = part.locks.iter().map(|lock| lock.key.as_ref().map_or(0, Bytes::len));
    let checks = part.checks.iter().map(|check| check.key.len());
    part.operations.len() + locks.chain(checks).map(|key| key + 16).sum::<usize>()
}

fn execution_time(senders: &[Sender]) -> Duration {
    let bytes: usize = senders.iter().map(Sender::total_bytes).sum();
    Duration::from_millis((bytes / EXECUTED_BYTES_PER_MS) as u64).min(EXECUTION_TIME_MAX)
}

fn too_large_for_available(bytes: usize) -> RequestError {
    RequestError::Other(Bytes::from(format!(
        "-ERR not executed: it writes {bytes} bytes, and write-bytes-max is {WRITE_BYTES_MAX} in an available \
         database. Split it, or use a consistent or a local database\r\n"
    )))
}

fn too_large_to_upload(bytes: usize) -> RequestError {
    RequestError::Other(Bytes::from(format!(
        "-ERR not executed: with the keys that it reads or watches, it takes {bytes} bytes of one shard's log, \
         which exceeds write-bytes-max. Split it\r\n"
    )))
}
