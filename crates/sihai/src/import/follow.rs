//! Reads an origin's replication stream after the initial copy, until a signal or an error ends it.
//!
//! After a broken link, the origin is asked to continue where the stream has stopped.
//!
//! After a signal, the changes that the origin had made by then are still applied, because a change may
//! extend a TTL.

use super::apply::Applier;
use super::deadlines::{PASS_EVERY_MS, Pass};
use super::live::Shared;
use super::report::inexact;
use crate::origin::{FullSync, Origin};
use crate::progress::Progress;
use client::human::plural;
use client::retry::{Failure, RETRY_TIMEOUT, retry};
use resp::push_command;
use std::io::{ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// How often REPLCONF ACK is sent. The origin disconnects a replica that is silent for a minute.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);
/// How often the origin's offset is polled while catching up. If the origin doesn't report it, a silence of
/// this length counts as caught up.
const OFFSET_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long one read waits for changes; the shorter time applies while a pass over the expiry times has work.
const READ_TIMEOUT: Duration = Duration::from_millis(50);
const READ_TIMEOUT_IN_PASS: Duration = Duration::from_millis(1);
/// After a signal, an origin that neither reports its offset nor pauses is followed for this long, and then
/// until one read yields fewer than this many bytes, which shows that no backlog is left.
const DRAIN_WITHOUT_OFFSET: Duration = Duration::from_secs(2);
const BACKLOG_BYTES_MIN: u64 = 32 << 10;
/// A master sends a PING every ten seconds, so a link that is silent for this long counts as broken.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// After a signal, a broken link is tried again for only this long.
const RECONNECT_TIMEOUT_WHEN_STOPPING: Duration = Duration::from_secs(5);
/// The creation of a key takes at least this many bytes of the replication stream.
const NEW_KEY_BYTES_MIN: u64 = 12;
/// The read buffer size. The commands of one read are applied together.
const CHUNK_BYTES: usize = 256 << 10;

/// Sends REPLCONF ACK from its own thread, so that the origin keeps the connection however long applying
/// takes.
#[derive(Debug)]
pub struct Acknowledger {
    offset: Arc<AtomicU64>,
    /// Dropping this ends the thread.
    _alive: Sender<()>,
}

impl Acknowledger {
    /// Starts the thread. Call it once the RDB data are received.
    pub fn new(sync: &FullSync) -> Result<Self, String> {
        let failed = |error| format!("changes can't be followed: {error}");
        let mut stream = sync.connection.sender().map_err(failed)?;
        let offset = Arc::new(AtomicU64::new(sync.offset));
        let (alive, ended) = channel::<()>();
        let reached = offset.clone();
        let send_acks = move || {
            loop {
                let mut request = Vec::new();
                let offset = reached.load(Ordering::Relaxed).to_string();
                push_command(&mut request, &[&b"REPLCONF"[..], b"ACK", offset.as_bytes()]);
                // The reader of the connection reports the failure.
                if stream.write_all(&request).is_err()
                    || ended.recv_timeout(ACKNOWLEDGE_EVERY) != Err(RecvTimeoutError::Timeout)
                {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("acknowledge".into()).spawn(send_acks).map_err(failed)?;
        Ok(Self { offset, _alive: alive })
    }
}

/// Follows until `shared` signals a stop. Returns the offset that was reached.
pub fn follow(
    sync: &mut FullSync,
    origin: &Origin,
    acknowledger: Acknowledger,
    applier: &mut Applier<'_>,
    progress: &mut Progress,
    shared: &Shared,
) -> Result<u64, String> {
    let (input, chunk) = (Vec::new(), vec![0; CHUNK_BYTES]);
    let (offset, received_at) = (sync.offset, Instant::now());
    let mut stream =
        Stream { sync, origin, acknowledger, applier, progress, shared, input, chunk, offset, received_at };
    let mut catch_up = CatchUp::default();
    let (mut is_caught_up, mut is_announced) = (false, false);
    let mut pass_at = stream.applier.tracking.now().plus(PASS_EVERY_MS);
    while !shared.is_stopping() {
        let is_silent = stream.advance()? && stream.received_at.elapsed() >= OFFSET_POLL_INTERVAL;
        let now = stream.applier.tracking.now();
        let deadlines = &mut stream.applier.tracking.deadlines;
        if !is_caught_up && catch_up.is_done(origin, &stream.sync.replid, stream.offset, is_silent) {
            (is_caught_up, pass_at) = (true, now);
        }
        if deadlines.is_in_pass() {
            continue;
        }
        if now >= pass_at {
            deadlines.begin_pass(Pass::Renew);
            pass_at = now.plus(PASS_EVERY_MS);
        } else if is_caught_up && !std::mem::replace(&mut is_announced, true) && shared.mark_caught_up() {
            stream.progress.print_line("caught up with the origin; following until Ctrl-C");
        }
    }
    stream.drain(catch_up.goal.is_some())?;
    stream.check_key_counts()?;
    Ok(stream.offset)
}

/// The replication stream and its consumer.
struct Stream<'a, 'b> {
    sync: &'a mut FullSync,
    origin: &'a Origin,
    acknowledger: Acknowledger,
    applier: &'a mut Applier<'b>,
    progress: &'a mut Progress,
    shared: &'a Shared,
    /// Received bytes of an incomplete command.
    input: Vec<u8>,
    chunk: Vec<u8>,
    /// The replication offset up to which the stream is applied.
    offset: u64,
    received_at: Instant,
}

impl Stream<'_, '_> {
    /// Applies the changes that arrive within the read timeout, and one step of a running pass. Returns
    /// whether none arrived.
    fn advance(&mut self) -> Result<bool, String> {
        let is_idle = match self.receive() {
            Ok(is_idle) => is_idle,
            Err(cause) => self.reconnect(&cause).map(|()| false)?,
        };
        let applied = self.applier.apply(if is_idle { &[] } else { &self.input });
        for line in self.applier.skipped.drain(..) {
            self.progress.print_line(&line);
            self.shared.mark_incomplete();
        }
        let taken = applied?;
        self.input.drain(..taken);
        self.offset += taken as u64;
        self.acknowledger.offset.store(self.offset, Ordering::Relaxed);
        self.progress.show("following", self.applier.applied, self.offset);
        self.applier.step_pass()?;
        Ok(is_idle)
    }

    /// Appends the bytes that arrive within the read timeout to `input`. Returns whether none arrived. The
    /// error says how the link has broken.
    fn receive(&mut self) -> Result<bool, String> {
        let broke = |error| format!("the connection to the origin broke ({error})");
        let is_in_pass = self.applier.tracking.deadlines.is_in_pass();
        let timeout = if is_in_pass { READ_TIMEOUT_IN_PASS } else { READ_TIMEOUT };
        self.sync.connection.set_read_timeout(timeout).map_err(broke)?;
        match self.sync.connection.receive_some(&mut self.chunk) {
            Ok(0) => Err("the origin hung up".into()),
            Ok(count) => {
                self.input.extend_from_slice(&self.chunk[..count]);
                self.received_at = Instant::now();
                Ok(false)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(false),
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Err(broke(error))
            }
            Err(_) if self.received_at.elapsed() >= SILENCE_MAX => Err("the origin fell silent".into()),
            Err(_) => Ok(true),
        }
    }

    /// Continues the stream on a new connection, after the link has broken for this `cause`.
    fn reconnect(&mut self, cause: &str) -> Result<(), String> {
        let (offset, began) = (self.offset + self.input.len() as u64, Instant::now());
        self.progress.print_line(&format!("{cause} at offset {offset}; asking it to continue"));
        let continued = retry(|_| {
            self.origin.resume(self.sync, offset).map_err(|failure| {
                let is_given_up =
                    self.shared.is_stopping() && began.elapsed() >= RECONNECT_TIMEOUT_WHEN_STOPPING;
                Failure { is_transient: failure.is_transient && !is_given_up, ..failure }
            })
        });
        continued.map_err(|failure| {
            let applied = plural(self.applier.applied, "command");
            inexact(format!("{cause}, and only its complete transactions are applied ({applied}): {failure}"))
        })?;
        (self.acknowledger, self.received_at) = (Acknowledger::new(self.sync)?, Instant::now());
        self.progress.print_line("the origin continues, and no change is lost");
        Ok(())
    }

    /// Compares the numbers of keys, to report losses that the stream doesn't show: a flush of the target,
    /// merged databases, or writes to an origin that is a replica. The target must not have expired a key
    /// yet.
    fn check_key_counts(&mut self) -> Result<(), String> {
        let Some((offset, mut counts)) = self.origin.key_counts(&self.sync.replid) else {
            self.progress
                .print_line("the numbers of keys aren't compared, because the origin doesn't report them");
            return Ok(());
        };
        let newer_keys_max = offset.abs_diff(self.offset) / NEW_KEY_BYTES_MIN;
        counts.values_mut().for_each(|count| *count = count.saturating_sub(newer_keys_max));
        // Skipped keys would count as missing, and they have been reported already.
        if !self.shared.is_incomplete() {
            for line in self.applier.report_missing_keys(&counts)? {
                self.progress.print_line(&line);
                self.shared.mark_incomplete();
            }
        }
        Ok(())
    }

    /// Applies the changes that the origin has made by now. `reports_offset` is true if it has reported its
    /// offset before.
    fn drain(&mut self, reports_offset: bool) -> Result<(), String> {
        let began = Instant::now();
        // Read first, to notice a broken link. After a reconnection the origin may have another replication
        // id.
        self.advance()?;
        let goal = self.origin.offset(&self.sync.replid);
        if let Some(behind) = goal.and_then(|goal| goal.checked_sub(self.offset)).filter(|behind| *behind > 0)
        {
            let behind = client::human::bytes(behind);
            self.progress.print_line(&format!(
                "stopping after the {behind} of changes that the origin has made by now"
            ));
        }
        loop {
            let before = self.offset;
            let is_idle = self.advance()?;
            let is_done = match goal {
                Some(goal) => self.offset >= goal,
                None if is_idle => self.received_at.elapsed() >= READ_TIMEOUT,
                None => {
                    began.elapsed() >= DRAIN_WITHOUT_OFFSET
                        && (1..BACKLOG_BYTES_MIN).contains(&(self.offset - before))
                }
            };
            if is_done && !self.applier.is_in_transaction() {
                break;
            }
            if is_idle && self.received_at.max(began).elapsed() > RETRY_TIMEOUT {
                let offset = self.offset;
                return Err(inexact(format!(
                    "the origin has sent nothing after offset {offset}, though it has more changes"
                )));
            }
        }
        if self.origin.has_lost_its_master() {
            return Err(inexact(
                "the origin is a replica that has lost its master, so the last changes may be missing",
            ));
        }
        if goal.is_none() && reports_offset {
            let offset = self.offset;
            return Err(inexact(format!(
                "the origin no longer answers, so changes after offset {offset} may be missing"
            )));
        }
        Ok(())
    }
}

/// Detects when the copy has caught up. A short silence doesn't prove it: an origin on a slow link may have a
/// large backlog.
#[derive(Default)]
struct CatchUp {
    polled_at: Option<Instant>,
    /// The origin's offset at the last poll, if it reported one.
    goal: Option<u64>,
}

impl CatchUp {
    fn is_done(&mut self, origin: &Origin, replid: &str, offset: u64, silent: bool) -> bool {
        // An origin that doesn't report its offset the first time isn't polled again.
        if self.polled_at.is_none_or(|at| self.goal.is_some() && at.elapsed() >= OFFSET_POLL_INTERVAL) {
            self.goal = origin.offset(replid).or(self.goal);
            self.polled_at = Some(Instant::now());
        }
        self.goal.map_or(silent, |goal| offset >= goal)
    }
}
