//! Sends batches of keys to a node over a pool of connections, each with its own thread, and reports each
//! batch's result.
//!
//! Retries are safe: if it is unknown whether a RESTORE took effect (the connection broke, or the node
//! replied UNKNOWN), the key is sent again, and if it then exists, its value is compared.

use super::Counts;
use super::held::HeldValue;
use super::plan::{Command, RestorePlan, to_command};
use super::room::Room;
use crate::gateways::Gateways;
use base::UnixMillis;
use client::connection::{Connection, Credentials};
use client::human::quoted;
use client::retry::{Deadline, Failure, retry};
use keyspace::rdb::file::Key;
use keyspace::rdb::{Value, read_dump};
use resp::{ErrorKind, Frame, push_command};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

mod assembly;
mod strings;

/// The timeout for one reply. By default a node replies within five seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// A key that is too large for a memory cap is sent again for this long. A node's limit for one request is
/// lower until the memory of earlier requests and of deleted keys has returned to the system.
const ROOM_TIMEOUT: Duration = Duration::from_secs(5);
/// Queued batches per connection.
const QUEUED_BATCHES: usize = 2;

/// The policy for keys that already exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Fail the import.
    Fail,
    /// Keep the existing key.
    Keep,
    /// Overwrite the existing key.
    Replace,
    /// Overwrite the existing key, and delete it before a large value is assembled, so that the node needs no
    /// room for both values.
    Discard,
}

impl Existing {
    fn replaces(self) -> bool {
        matches!(self, Self::Replace | Self::Discard)
    }
}

/// The node to import into, and the import's policy.
#[derive(Clone, Debug)]
pub struct Target {
    /// HOST:PORT of the gateway in use, for messages.
    pub address: String,
    /// The nodes to write through.
    pub gateways: Gateways,
    /// The credentials for that node.
    pub credentials: Credentials,
    /// The policy for existing keys.
    pub existing: Existing,
    /// The import is resumed, so an existing key with an identical value may come from its earlier run.
    pub resumed: bool,
}

impl Target {
    /// Opens an authenticated connection.
    pub fn connect(&self) -> Result<Connection, String> {
        Ok(self.gateways.current().connect(&self.credentials, TIMEOUT)?)
    }

    /// The error message for a broken connection.
    pub fn failed(&self, error: &io::Error) -> String {
        Failure::broken(&self.address, error).into()
    }
}

/// Keys of one database.
#[derive(Debug)]
pub struct Batch {
    /// The sequence number.
    pub number: u64,
    /// The target database.
    pub database: u64,
    /// The keys.
    pub keys: Vec<Key<HeldValue>>,
}

/// The result of a batch.
#[derive(Debug)]
pub struct BatchResult {
    /// The batch's sequence number.
    pub number: u64,
    /// The counts of its keys, or an error message.
    pub outcome: Result<Counts, Failure>,
    /// The keys that were sent again after an unknown outcome. The first attempt may still take effect.
    pub resent: Vec<Vec<u8>>,
}

/// The pool of connections.
#[derive(Debug)]
pub struct SenderPool {
    batches: Option<SyncSender<Batch>>,
    done: Receiver<BatchResult>,
    workers: Vec<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
}

impl SenderPool {
    /// Opens `connections` connections.
    pub fn new(target: &Target, connections: usize) -> io::Result<Self> {
        let (batches, waiting) = sync_channel(connections * QUEUED_BATCHES);
        let (results, done) = channel();
        let waiting = Arc::new(Mutex::new(waiting));
        let (stop, room) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::default()));
        let workers = (0..connections).map(|number| {
            let worker = Worker {
                target: target.clone(),
                connection: None,
                database: None,
                stop: stop.clone(),
                request: Vec::new(),
                resent: Vec::new(),
                refuses_strings: None,
            };
            let (waiting, room, results) = (waiting.clone(), room.clone(), results.clone());
            std::thread::Builder::new()
                .name(format!("import-{number}"))
                .spawn(move || worker.run(&waiting, &room, &results))
        });
        let workers = workers.collect::<io::Result<_>>()?;
        Ok(Self { batches: Some(batches), done, workers, stop })
    }

    /// Queues a batch, blocking while the queue is full. Returns false if the workers have ended.
    pub fn send(&self, batch: Batch) -> bool {
        self.batches.as_ref().is_some_and(|batches| batches.send(batch).is_ok())
    }

    /// Returns a result if one is ready.
    pub fn try_result(&self) -> Option<BatchResult> {
        self.done.try_recv().ok()
    }

    /// Waits for a result. Returns `None` after [`SenderPool::finish`] once there are no more.
    pub fn wait_result(&self) -> Option<BatchResult> {
        self.done.recv().ok()
    }

    /// Closes the queue.
    pub fn finish(&mut self) {
        self.batches = None;
    }

    /// Stops each worker as soon as its current attempt is complete.
    pub fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.batches = None;
    }
}

impl Drop for SenderPool {
    fn drop(&mut self) {
        self.stop();
        for worker in self.workers.drain(..) {
            // A panic has already been printed.
            let _ = worker.join();
        }
    }
}

/// One connection, which reconnects when it breaks.
struct Worker {
    target: Target,
    connection: Option<Connection>,
    /// The selected database.
    database: Option<u64>,
    stop: Arc<AtomicBool>,
    request: Vec<u8>,
    /// [`BatchResult::resent`] of the current batch.
    resent: Vec<Vec<u8>>,
    /// The database in which a write of several strings has failed, and would probably fail again.
    refuses_strings: Option<u64>,
}

/// A key that isn't confirmed yet.
struct PendingKey<'a> {
    plan: RestorePlan<'a>,
    at: usize,
    /// Whether an earlier attempt may have created the key.
    maybe_sent: bool,
    /// When a node has first refused the key as too large.
    too_large_since: Option<Instant>,
}

impl PendingKey<'_> {
    /// Whether the key is sent again after this failure.
    fn is_retried(&mut self, failure: &Failure) -> bool {
        failure.is_transient
            || failure.is(ErrorKind::RequestTooLarge)
                && self.too_large_since.get_or_insert_with(Instant::now).elapsed() < ROOM_TIMEOUT
    }
}

impl Worker {
    fn run(mut self, waiting: &Mutex<Receiver<Batch>>, room: &Mutex<Room>, results: &Sender<BatchResult>) {
        loop {
            let batch = match waiting.lock() {
                Ok(waiting) => waiting.recv(),
                Err(_) => return,
            };
            let Ok(batch) = batch else { return };
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let bytes: usize = batch.keys.iter().map(|it| it.key.len() + it.value.approximate_bytes()).sum();
            let Ok(mut room) = room.lock() else { return };
            let _alone = (!room.reserve(&self.target, bytes as u64)).then_some(room);
            let outcome = self.deliver(&batch);
            let resent = std::mem::take(&mut self.resent);
            if results.send(BatchResult { number: batch.number, outcome, resent }).is_err() {
                return;
            }
        }
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Counts, Failure> {
        let replace = self.target.existing.replaces();
        let mut counts = Counts::default();
        let mut items = Vec::with_capacity(batch.keys.len());
        for (at, key) in batch.keys.iter().enumerate() {
            let plan = RestorePlan::new(key, replace).map_err(Failure::permanent)?;
            items.push(PendingKey { plan, at, maybe_sent: self.target.resumed, too_large_since: None });
        }
        let staging_keys = items.iter().filter_map(|item| item.plan.assembly.as_ref());
        let deletions = Vec::from_iter(staging_keys.map(|assembly| to_command(&[b"DEL", &assembly.name])));
        let mut is_first_attempt = true;
        let delivered = self.retry(|worker, deadline| {
            if std::mem::take(&mut is_first_attempt) {
                worker.write_strings(batch, &mut items, &mut counts)?;
            }
            let before = items.len();
            let result = worker.attempt(batch, &mut items, &mut counts);
            if items.len() < before {
                deadline.renew();
            }
            result
        });
        if delivered.is_err() && !deletions.is_empty() && self.database == Some(batch.database) {
            // Staging keys take memory that a full node needs. If this deletion fails too, their TTL removes
            // them.
            let _ = self.call_all(&deletions);
        }
        delivered.map(|()| counts)
    }

    /// Repeats `attempt` after a transient failure, through the next gateway. A stop of the pool ends the
    /// retries.
    fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self, &mut Deadline) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        retry(|deadline| match attempt(self, deadline) {
            Err(failure) if self.stop.load(Ordering::Relaxed) => {
                Err(Failure { is_transient: false, ..failure })
            }
            Err(failure) if failure.is_transient && self.target.gateways.has_alternatives() => {
                self.target.gateways.pass_over(&self.target.address);
                self.connection = None;
                Err(failure)
            }
            result => result,
        })
    }

    /// Sends the remaining keys of a batch and removes the completed ones from `items`. Succeeds if none is
    /// left.
    fn attempt(
        &mut self,
        batch: &Batch,
        items: &mut Vec<PendingKey<'_>>,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        if items.is_empty() {
            return Ok(());
        }
        self.prepare(batch.database)?;
        // An interrupted attempt may have left a large staging key. A node under a memory cap may refuse to
        // replace that key, but it never refuses to delete it.
        for assembly in items.iter().filter_map(|item| item.plan.assembly.as_ref()) {
            self.call(&to_command(&[b"DEL", &assembly.name]))?;
        }
        let (replies, mut transient) = self.send_first_commands(items);
        let mut replies = replies.into_iter();
        for mut item in std::mem::take(items) {
            let Some(reply) = replies.next() else {
                items.push(PendingKey { maybe_sent: true, ..item });
                continue;
            };
            self.resent.extend(item.maybe_sent.then(|| batch.keys[item.at].key.clone()));
            match self.handle_reply(batch, &mut item, &reply) {
                Ok(true) => counts.imported += 1,
                Ok(false) if self.target.existing == Existing::Keep => counts.kept += 1,
                Ok(false) => {
                    let (key, address) = (&batch.keys[item.at], &self.target.address);
                    let message = exists_already(key, batch.database, address, item.maybe_sent);
                    return Err(Failure::permanent(message));
                }
                Err(failure) if item.is_retried(&failure) => {
                    transient.get_or_insert(Failure { is_transient: true, ..failure });
                    items.push(item);
                }
                Err(permanent) => return Err(permanent),
            }
        }
        transient.map_or(Ok(()), Err)
    }

    /// Pipelines the first command of each key. Returns the replies that arrived, and why the others didn't.
    fn send_first_commands(&mut self, items: &[PendingKey<'_>]) -> (Vec<Frame>, Option<Failure>) {
        self.request.clear();
        let mut dump = Vec::new();
        for item in items {
            item.plan.with_first(&mut dump, |args| push_command(&mut self.request, args));
        }
        let mut replies = Vec::with_capacity(items.len());
        let mut exchange = || {
            let connection = self.connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            connection.send(&self.request)?;
            items.iter().try_for_each(|_| connection.receive().map(|reply| replies.push(reply)))
        };
        let failure = exchange().err().map(|error| self.disconnect(&error));
        (replies, failure)
    }

    /// Completes a key whose first command got `reply`. Returns false if a different value exists under its
    /// name.
    fn handle_reply(
        &mut self,
        batch: &Batch,
        item: &mut PendingKey<'_>,
        reply: &Frame,
    ) -> Result<bool, Failure> {
        let key = &batch.keys[item.at];
        let error = reply.error();
        if let Some(error) = error.as_deref().filter(|error| ErrorKind::of(error) != ErrorKind::KeyExists) {
            item.maybe_sent |= ErrorKind::of(error) == ErrorKind::Unknown;
            let (address, database) = (&self.target.address, batch.database);
            return Err(Failure::explained(address, error, || {
                format!(
                    "the key {} of database {database} wasn't taken by {address}: {error}",
                    quoted(&key.key)
                )
            }));
        }
        let result =
            if error.is_none() { self.finish_key(item, key) } else { self.compare(key, item.maybe_sent) };
        result.inspect_err(|_| item.maybe_sent |= item.plan.assembly.is_some())
    }

    /// Connects and selects the database, if needed.
    fn prepare(&mut self, database: u64) -> Result<(), Failure> {
        if self.connection.is_none() {
            self.database = None;
            let Target { address, gateways, credentials, .. } = &mut self.target;
            let endpoint = gateways.current();
            address.clone_from(&endpoint.address);
            self.connection = Some(gateways.connect(endpoint, credentials, TIMEOUT)?);
        }
        if self.database == Some(database) {
            return Ok(());
        }
        let reply = self.call(&to_command(&[b"SELECT", database.to_string().as_bytes()]))?;
        if let Some(error) = reply.error() {
            let address = &self.target.address;
            if ErrorKind::of(&error).is_denied() {
                return Err(Failure::answered(address, &error));
            }
            return Err(Failure::explained(address, &error, || {
                format!(
                    "{address} has no database {database} for this import: {error}. --db and --into choose one and rename it"
                )
            }));
        }
        self.database = Some(database);
        Ok(())
    }

    /// Completes a key whose first command was executed. Returns false if a different value exists under its
    /// name.
    fn finish_key(&mut self, item: &PendingKey<'_>, key: &Key<HeldValue>) -> Result<bool, Failure> {
        let Some(assembly) = &item.plan.assembly else { return Ok(true) };
        if self.assemble(assembly, &key.key)? {
            return Ok(true);
        }
        // Delete the unused staging key at once.
        self.call(&to_command(&[b"DEL", &assembly.name]))?;
        self.compare(key, item.maybe_sent)
    }

    /// Whether the existing key equals the key that was sent. Always false unless an earlier attempt may have
    /// created it (`maybe_sent`).
    fn compare(&mut self, key: &Key<HeldValue>, maybe_sent: bool) -> Result<bool, Failure> {
        if !maybe_sent {
            return Ok(false);
        }
        let not_now = || Failure::transient("a key can't be compared now".into());
        let dump = match self.call(&to_command(&[b"DUMP", &key.key]))? {
            Frame::Bulk(dump) => dump,
            // The key has expired or was deleted meanwhile, so it is sent again.
            Frame::Null => {
                return Err(Failure::transient("a key disappeared before it could be compared".into()));
            }
            reply => {
                let error = reply.error().ok_or_else(not_now)?;
                return Err(Failure::explained(&self.target.address, &error, || {
                    format!("DUMP {} was refused: {error}", quoted(&key.key))
                }));
            }
        };
        let Frame::Integer(expires_at) = self.call(&to_command(&[b"PEXPIRETIME", &key.key]))? else {
            return Err(not_now());
        };
        let sent = key.value.to_whole().map_err(Failure::permanent)?;
        let same = read_dump(&dump).is_ok_and(|there| normalize(there) == normalize(sent));
        Ok(same && u64::try_from(expires_at).ok() == key.expires_at.map(|at| at.0))
    }

    /// Sends one command.
    fn call(&mut self, command: &Command) -> Result<Frame, Failure> {
        Ok(self.call_all(std::slice::from_ref(command))?.remove(0))
    }

    /// Sends commands as a pipeline, and returns a reply for each.
    fn call_all<W: AsRef<[u8]>>(&mut self, commands: &[Vec<W>]) -> Result<Vec<Frame>, Failure> {
        let connection = self.connection.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into());
        connection
            .and_then(|connection| connection.call_all(commands))
            .map_err(|error| self.disconnect(&error))
    }

    /// Drops a connection that has broken.
    fn disconnect(&mut self, error: &io::Error) -> Failure {
        self.connection = None;
        Failure::broken(&self.target.address, error)
    }
}

/// Sorts a value's members, for comparison. Also clears what chunked assembly may not preserve: the activity
/// times of a stream's consumers.
pub fn normalize(mut value: Value) -> Value {
    match &mut value {
        Value::Set(members) => members.sort_unstable(),
        Value::SortedSet(members) => members.sort_unstable_by(|(a, _), (b, _)| a.cmp(b)),
        Value::Hash(fields) => fields.sort_unstable_by(|a, b| a.field.cmp(&b.field)),
        Value::Stream(stream) => {
            stream.groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            for group in &mut stream.groups {
                group.consumers.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                for consumer in &mut group.consumers {
                    (consumer.seen_at, consumer.active_at) = (UnixMillis(0), None);
                }
            }
        }
        Value::String(_) | Value::List(_) | Value::Json(_) | Value::Bloom(_) => {}
    }
    value
}

fn exists_already(key: &Key<HeldValue>, database: u64, address: &str, maybe_sent: bool) -> String {
    let detail = if maybe_sent {
        ", with another value than the one that an interrupted import may have put there"
    } else {
        ""
    };
    format!(
        "the key {} exists already in database {database} of {address}{detail}, and was left as it is. --replace would \
         replace such keys, --skip-existing keep them; what is in already stays in",
        quoted(&key.key)
    )
}
