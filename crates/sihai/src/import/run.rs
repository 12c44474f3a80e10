//! One pass over an RDB stream: reads its keys, hands them to the connections in batches, and tracks what is
//! acknowledged.

use super::apply::Tracking;
use super::estimate::Estimate;
use super::libraries;
use super::live::Shared;
use super::own_keys::OwnKeys;
use super::remap::number;
use super::report::{START_OVER, skipped_line, unreadable};
use super::state::{Fingerprint, State};
use super::{DbMapping, limit};
use crate::load::Counts;
use crate::load::held::HeldValue;
use crate::load::sender::{Batch, BatchResult, Existing, SenderPool, Target};
use crate::origin::END_MARK_BYTES;
use crate::progress::Progress;
use client::errln;
use client::human::{grouped, quoted};
use keyspace::rdb::file::{Checkpoint, Item, Key, Reader};
use keyspace::rdb::{BadValue, Piece};
use resp::ErrorKind;
use server::clock;
use std::collections::VecDeque;
use std::io::Read;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The read buffer size.
const CHUNK_BYTES: usize = 1 << 20;
/// A batch is sent when it has this many keys, or this many source bytes.
const BATCH_KEYS: usize = 512;
const BATCH_BYTES: u64 = 256 << 10;
/// How often progress is saved.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The number of skipped items that are reported individually.
const SKIPPED_LINES_MAX: u64 = 50;

/// Why reading stopped.
enum Failure {
    /// The source is corrupt or unreachable.
    Source(String),
    /// The target doesn't accept the keys.
    Target(String),
}

/// The file in which progress is saved.
struct StateFile {
    path: PathBuf,
    file_bytes: u64,
    saved_at: Instant,
}

/// A batch that is unacknowledged, or that follows an unacknowledged batch.
struct Pending {
    number: u64,
    mark: Option<Checkpoint>,
    counts: Counts,
    sample: Option<(u64, Vec<u8>)>,
    done: bool,
}

/// An import in progress.
pub struct Run<'a> {
    target: &'a Target,
    mapping: DbMapping,
    /// The connections to the target. `None` in a dry run.
    pool: Option<SenderPool>,
    /// The estimate that gets the keys in a dry run.
    estimate: Option<&'a Estimate>,
    keys: Vec<Key<HeldValue>>,
    /// The pieces of a large value that have been read so far.
    incomplete: Option<HeldValue>,
    database: u64,
    /// The source position at which the open batch starts.
    first_byte: u64,
    /// The counts since the last batch.
    found: Counts,
    next: u64,
    pending: VecDeque<Pending>,
    /// The checkpoint in the source before which all keys are acknowledged.
    acknowledged: Option<Checkpoint>,
    /// The outcome of the keys that are acknowledged without a gap.
    pub counts: Counts,
    fingerprint: Fingerprint,
    skipped_lines: u64,
    /// Whether an available database has rejected a key.
    needs_consistency: bool,
    /// Whether the source is corrupt, so that another attempt would fail at the same place.
    is_source_bad: bool,
    progress: Progress,
    state_file: Option<StateFile>,
    /// The state for following the origin's changes. Set only with `--follow`.
    pub tracking: Option<Tracking>,
    /// The state that all origins share. Set only if the source is a running server.
    pub shared: Option<&'a Shared>,
    /// The target's own keys, if they were scanned.
    pub own: Option<&'a OwnKeys>,
}

impl<'a> Run<'a> {
    /// Opens this many `connections` to the target, unless the keys go to the `estimate` of a dry run.
    pub fn new(
        target: &'a Target,
        mapping: DbMapping,
        connections: usize,
        estimate: Option<&'a Estimate>,
        progress: Progress,
    ) -> Result<Self, String> {
        let mut fingerprint = Fingerprint::default();
        let pool = if estimate.is_none() {
            // Fail before reading anything if the target is unreachable.
            fingerprint = Fingerprint::of(&mut target.connect()?).map_err(|error| target.failed(&error))?;
            Some(
                SenderPool::new(target, connections)
                    .map_err(|error| format!("a thread can't be started: {error}"))?,
            )
        } else {
            None
        };
        Ok(Self {
            target,
            mapping,
            pool,
            estimate,
            keys: Vec::new(),
            incomplete: None,
            database: 0,
            first_byte: 0,
            found: Counts::default(),
            next: 0,
            pending: VecDeque::new(),
            acknowledged: None,
            counts: Counts::default(),
            fingerprint,
            skipped_lines: 0,
            needs_consistency: false,
            is_source_bad: false,
            progress,
            state_file: None,
            tracking: None,
            shared: None,
            own: None,
        })
    }

    /// Saves progress to `path` from now on, and takes over the counts of an `earlier` import.
    pub fn save_state_to(&mut self, path: PathBuf, file_bytes: u64, earlier: Option<State>) {
        self.state_file = Some(StateFile { path, file_bytes, saved_at: Instant::now() });
        if let Some(state) = earlier {
            (self.counts, self.fingerprint) = (state.counts, state.traces);
        }
    }

    /// Reads the whole source and submits its keys.
    pub fn pump(&mut self, source: &mut dyn Read, mut reader: Reader) -> Result<(), String> {
        match self.read_all(source, &mut reader) {
            Ok(()) => Ok(()),
            Err(Failure::Target(message)) => Err(message),
            Err(Failure::Source(message)) => {
                // Import the keys that could be read.
                let flushed = self.send(reader.checkpoint()).and_then(|()| self.finish());
                Err(flushed.err().map_or(message.clone(), |error| format!("{message}. Besides, {error}")))
            }
        }
    }

    fn read_all(&mut self, source: &mut dyn Read, reader: &mut Reader) -> Result<(), Failure> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut mark = reader.checkpoint();
        // Truncation is permanent only in a stored file. A pipe or a connection may deliver everything next
        // time.
        let is_stored = self.state_file.as_ref().is_some_and(|file| file.file_bytes > 0);
        self.first_byte = reader.position();
        loop {
            let next = reader.next_piece();
            if reader.is_complete() {
                check_trailer(reader, source)
                    .inspect_err(|_| self.is_source_bad = is_stored)
                    .map_err(Failure::Source)?;
                break;
            }
            let piece = next.map_err(|error| {
                self.is_source_bad = is_stored || error != BadValue::Truncated;
                Failure::Source(unreadable(&error, reader.position()))
            })?;
            if let Some(piece) = piece {
                if self.acknowledged.is_none() && self.next == 0 && self.keys.is_empty() && mark.is_some() {
                    // Save at once, so that an import that is interrupted from here on is recognized as
                    // resumed.
                    self.acknowledged = mark;
                    if let Err(why) = self.save() {
                        // A short import needs no state file; a longer one fails at its next save.
                        self.progress.print_line(&why);
                    }
                }
                let is_last = piece.is_last;
                self.handle_piece(piece, mark).map_err(Failure::Target)?;
                if !is_last {
                    continue;
                }
                mark = reader.checkpoint();
                if self.keys.len() >= BATCH_KEYS || reader.position() - self.first_byte >= BATCH_BYTES {
                    self.send(mark).map_err(Failure::Target)?;
                    self.first_byte = reader.position();
                }
                continue;
            }
            if self.shared.is_some_and(Shared::is_stopping) {
                return Err(Failure::Target("the copy was interrupted".into()));
            }
            match source.read(&mut chunk) {
                Ok(0) => reader.finish(),
                Ok(count) => reader.feed(&chunk[..count]),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // An error without an OS error code comes from decompression.
                    self.is_source_bad = is_stored && error.raw_os_error().is_none();
                    let position = reader.position();
                    let message = format!("the source can't be read after byte {position}: {error}");
                    return Err(Failure::Source(message));
                }
            }
        }
        self.send(mark).map_err(Failure::Target)
    }

    /// Handles one piece of an RDB item. `mark` is the position before the item.
    fn handle_piece(&mut self, piece: Piece<Item>, mark: Option<Checkpoint>) -> Result<(), String> {
        match piece.item {
            Item::Aux { name, value } if name == keyspace::rdb::file::WITHOUT_PRODUCERS_FIELD => errln!(
                "The source has left out the messages that idempotent XADD remembers, in {} of its streams",
                client::human::printable(&String::from_utf8_lossy(&value))
            ),
            Item::Aux { name, value } => {
                if let Some(tracking) = self.tracking.as_mut().filter(|_| name == b"repl-stream-db") {
                    tracking.first_database = number(&value).unwrap_or(0);
                }
            }
            Item::Function(source) => self.load_library(&source)?,
            Item::Skipped(skipped) => {
                match skipped.key() {
                    None => self.found.left_out += 1,
                    Some((database, key)) => {
                        self.found.read += 1;
                        if self.mapping.target_of(database).is_none() {
                            self.found.unwanted += 1;
                            return Ok(());
                        }
                        self.count_unreadable(key);
                    }
                }
                self.report_skipped(&skipped_line(&skipped));
            }
            // The value of a key that won't be imported needn't be kept.
            Item::Key(key) if !piece.is_last && self.mapping.target_of(key.database).is_none() => {}
            Item::Key(key) => {
                let key = key.map(|value| HeldValue::extended(self.incomplete.take(), value));
                match piece.is_last {
                    true => self.handle_key(key, mark)?,
                    false => self.incomplete = Some(key.value),
                }
            }
        }
        Ok(())
    }

    /// Adds a key to the open batch, unless it is left out. `mark` is the position before the key.
    fn handle_key(&mut self, mut key: Key<HeldValue>, mark: Option<Checkpoint>) -> Result<(), String> {
        self.found.read += 1;
        let Some(database) = self.mapping.target_of(key.database) else {
            self.found.unwanted += 1;
            return Ok(());
        };
        // An RDB file doesn't say whether its server was standalone. This key of JuiceFS shows that it was.
        if key.key == b"nextinode" {
            super::report::warn_of_cluster_detection(self.pool.is_some().then_some(self.target));
        }
        if self.own.is_some_and(|own| own.keeps(database, &key.key)) {
            self.found.kept += 1;
            return Ok(());
        }
        if let Some(tracking) = &mut self.tracking {
            tracking.keys.insert(database, &key.key);
            key = tracking.deadlines.postpone_key(tracking.now(), database, key)?;
        }
        if key.expires_at.is_some_and(|at| at <= clock::wall()) {
            self.found.expired += 1;
            return Ok(());
        }
        let longest = key.value.longest_element();
        let longest_max = match longest > limit::ELEMENT_BYTES_SAFE {
            true => limit::element_bytes_max(self.pool.is_some().then_some(self.target), database)?,
            false => limit::ELEMENT_BYTES_SAFE,
        };
        if longest > longest_max {
            self.count_unreadable(&key.key);
            self.report_skipped(&format!(
                        "NOT taken: {} of database {}, for one of its elements has {} bytes, and a node takes {} at once",
                        quoted(&key.key),
                        key.database,
                        grouped(longest as u64),
                        grouped(longest_max as u64)
                    ));
            return Ok(());
        }
        if database != self.database && !self.keys.is_empty() {
            // The batch ends before this key, which is counted with the next.
            let found = std::mem::take(&mut self.found);
            self.found = Counts { read: found.read - 1, ..found };
            self.send(mark)?;
            self.found.read = 1;
        }
        self.database = database;
        self.keys.push(key);
        Ok(())
    }

    fn count_unreadable(&mut self, key: &[u8]) {
        self.found.unreadable += 1;
        if let Some(tracking) = &mut self.tracking {
            tracking.dialect.mark_skipped(key);
        }
    }

    fn load_library(&mut self, source: &[u8]) -> Result<(), String> {
        let is_claimed = self.pool.is_some() && self.shared.is_none_or(|shared| shared.claim_library(source));
        if (!is_claimed || self.send_library(source)?)
            && let Some(tracking) = &mut self.tracking
        {
            tracking.keys.insert_library(source);
        }
        Ok(())
    }

    /// Sends a function library to the target. Returns whether the target has the library afterwards.
    fn send_library(&mut self, source: &[u8]) -> Result<bool, String> {
        let mut args: Vec<&[u8]> = vec![b"FUNCTION", b"LOAD"];
        if self.target.existing == Existing::Replace {
            args.push(b"REPLACE");
        }
        args.push(source);
        let mut connection = self.target.connect()?;
        let reply = connection.call(&args).map_err(|error| self.target.failed(&error))?;
        // An earlier import may have loaded the same library.
        if reply.error().is_some()
            && libraries::sources(&mut connection).is_ok_and(|all| all.contains(source))
        {
            return Ok(true);
        }
        if let Some(error) = reply.error() {
            self.found.left_out += 1;
            self.report_skipped(&format!(
                "NOT taken: the library of functions {}: {error}. --replace replaces a library",
                quoted(&libraries::name(source))
            ));
        }
        Ok(reply.error().is_none())
    }

    /// Prints a line about a skipped item, up to `SKIPPED_LINES_MAX` of them.
    pub fn report_skipped(&mut self, line: &str) {
        self.skipped_lines += 1;
        if self.skipped_lines <= SKIPPED_LINES_MAX {
            self.progress.print_line(line);
        } else if self.skipped_lines == SKIPPED_LINES_MAX + 1 {
            self.progress.print_line("NOT taken: more of them, which aren't named but counted");
        }
    }

    /// Sends the open batch. Everything before `mark` is in it or in earlier batches.
    fn send(&mut self, mark: Option<Checkpoint>) -> Result<(), String> {
        let keys = std::mem::take(&mut self.keys);
        let counts = std::mem::take(&mut self.found);
        let number = self.next;
        self.next += 1;
        let sample = Fingerprint::choose_sample(self.database, &keys);
        let mut pending = Pending { number, mark, counts, sample, done: keys.is_empty() };
        match &self.pool {
            None => {
                pending.counts.imported += keys.len() as u64;
                if let Some(estimate) = self.estimate {
                    estimate.add(self.database, keys)?;
                }
                pending.done = true;
                self.pending.push_back(pending);
            }
            Some(pool) => {
                let sent = keys.is_empty() || {
                    let batch = Batch { number, database: self.database, keys };
                    pool.send(batch)
                };
                self.pending.push_back(pending);
                if !sent {
                    return Err("the import's threads have ended".into());
                }
            }
        }
        while let Some(done) = self.pool.as_ref().and_then(SenderPool::try_result) {
            self.handle_result(done)?;
        }
        self.advance()
    }

    fn handle_result(&mut self, done: BatchResult) -> Result<(), String> {
        let counts =
            done.outcome.inspect_err(|it| self.needs_consistency |= it.is(ErrorKind::NeedsConsistency))?;
        if let Some(tracking) = &mut self.tracking {
            tracking.unconfirmed.extend(done.resent);
        }
        if let Some(pending) = self.pending.iter_mut().find(|pending| pending.number == done.number) {
            pending.counts.add(&counts);
            pending.done = true;
        }
        Ok(())
    }

    /// Adds up the batches that are acknowledged without a gap.
    fn collect_acknowledged(&mut self) {
        while self.pending.front().is_some_and(|first| first.done)
            && let Some(first) = self.pending.pop_front()
        {
            self.counts.add(&first.counts);
            self.acknowledged = first.mark.or(self.acknowledged);
            if let Some(sample) = first.sample {
                self.fingerprint.add_sample(sample);
            }
        }
    }

    /// Updates the counts and the display, and saves progress periodically.
    fn advance(&mut self) -> Result<(), String> {
        self.collect_acknowledged();
        let (keys, bytes) = (self.counts.imported, self.acknowledged.map_or(0, |mark| mark.position));
        let what = if self.pool.is_some() { "importing" } else { "reading" };
        self.progress.show(what, keys, bytes);
        match &self.state_file {
            Some(file) if file.saved_at.elapsed() >= SAVE_EVERY => self.save(),
            _ => Ok(()),
        }
    }

    fn save(&mut self) -> Result<(), String> {
        let (Some(file), Some(mark)) = (&mut self.state_file, self.acknowledged) else { return Ok(()) };
        file.saved_at = Instant::now();
        let address = &self.target.address;
        let state = State::new(mark, file.file_bytes, address, self.mapping, self.counts, &self.fingerprint);
        state.write(&file.path).map_err(|error| {
            format!(
                "the import's progress can't be saved to {}: {error}. --state FILE names another place",
                file.path.display()
            )
        })
    }

    /// Waits until everything is acknowledged.
    pub fn finish(&mut self) -> Result<(), String> {
        if let Some(pool) = &mut self.pool {
            pool.finish();
        }
        while let Some(done) = self.pool.as_ref().and_then(SenderPool::wait_result) {
            self.handle_result(done)?;
            self.advance()?;
        }
        self.advance()?;
        self.progress.end();
        if self.pending.is_empty() { Ok(()) } else { Err("the import's threads have ended too early".into()) }
    }

    /// Waits for the batches in flight, saves progress, and returns the full error message.
    pub fn failed(&mut self, message: &str) -> String {
        if let Some(pool) = &mut self.pool {
            pool.stop();
        }
        while let Some(done) = self.pool.as_ref().and_then(SenderPool::wait_result) {
            // Only the first error is reported.
            let _ = self.handle_result(done);
        }
        self.collect_acknowledged();
        let unsaved = self.save().err().map(|error| format!(" Besides, {error}")).unwrap_or_default();
        self.progress.end();
        let beyond: u64 = self.pending.iter().map(|pending| pending.counts.imported).sum();
        let more = if beyond > 0 { format!(" (and {} after a gap)", grouped(beyond)) } else { String::new() };
        let advice = match (&self.pool, &self.state_file, self.shared) {
            (None, ..) => "",
            // Another attempt would end at the same key.
            _ if self.needs_consistency => "",
            (_, Some(_), _) if self.is_source_bad && self.acknowledged.is_some() => {
                " Import a readable copy with --restart and --replace."
            }
            _ if self.is_source_bad => "",
            (_, Some(_), _) => " Run the same command again to resume.",
            (_, None, None) => " Progress isn't saved for a pipe without --state: start over with --replace.",
            (_, None, Some(_)) => &format!(" A copy of a running Redis can't be resumed: {START_OVER}."),
        };
        let counts = match self.counts.read {
            0 => "no key is confirmed".into(),
            _ => format!("up to the failure, {}", self.counts.describe()),
        };
        format!("{message}.\nNOT complete: {counts}{more}.{advice}{unsaved}")
    }

    /// Removes the state file of an import that is done.
    pub fn remove_state(&mut self) {
        if let Some(file) = self.state_file.take()
            && let Err(error) = std::fs::remove_file(&file.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            self.progress
                .print_line(&format!("{} can't be removed: {error}; it can be deleted", file.path.display()));
        }
    }
}

/// Checks the bytes after a complete file. `redis-cli --rdb -` leaves the transfer's end mark there, as it
/// can't truncate a pipe.
fn check_trailer(reader: &Reader, source: &mut dyn Read) -> Result<(), String> {
    let position = reader.position();
    let mut trailer = Vec::new();
    let read = reader.rest().chain(source).take(END_MARK_BYTES as u64 + 1).read_to_end(&mut trailer);
    read.map_err(|error| format!("the source can't be read after byte {position}: {error}"))?;
    if trailer.is_empty() || trailer.len() == END_MARK_BYTES && trailer.iter().all(u8::is_ascii_alphanumeric)
    {
        return Ok(());
    }
    Err(format!("the data end at byte {position}, and the bytes behind that can't be read"))
}
