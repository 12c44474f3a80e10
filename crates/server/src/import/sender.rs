//! Sends batches of keys to a node over a pool of connections, each with its own thread, and reports each
//! batch's result.
//!
//! Retries are safe: if it is unknown whether a RESTORE took effect (the connection broke, or the node
//! replied UNKNOWN), the key is sent again, and if it then exists, its value is compared.

use super::report::Counts;
use super::restore::{Command, RestorePlan, pipelines, to_command};
use crate::connection::{Connection, Credentials, push_command};
use crate::human::quoted;
use base::UnixMillis;
use node::rdb::file::Key;
use node::rdb::{Value, read_dump};
use node::resp::Frame;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a node may be unreachable, or without a quorum, before the import gives up.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a retry.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// The timeout for one reply. By default a node replies within five seconds.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Queued batches per connection.
const QUEUED_BATCHES: usize = 2;

/// The policy for keys that already exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Fail the import.
    Fail,
    /// Keep the existing key.
    Keep,
    /// Overwrite it.
    Replace,
}

/// The node to import into, and the import's policy.
#[derive(Clone, Debug)]
pub struct Target {
    /// HOST:PORT.
    pub address: String,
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
        Connection::to_node(&self.address, &self.credentials, TIMEOUT)
    }

    /// The error message for a broken connection.
    pub fn failed(&self, error: &io::Error) -> String {
        format!("the connection to {} broke: {error}", self.address)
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
    pub keys: Vec<Key>,
    /// Whether all are small strings without a TTL that replace existing keys, so that one MSET writes them.
    pub as_mset: bool,
}

/// The result of a batch.
#[derive(Debug)]
pub struct BatchResult {
    /// The batch's sequence number.
    pub number: u64,
    /// The counts of its keys, or an error message.
    pub outcome: Result<Counts, String>,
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
        let stop = Arc::new(AtomicBool::new(false));
        let workers = (0..connections).map(|number| {
            let worker = Worker {
                target: target.clone(),
                connection: None,
                database: None,
                stop: stop.clone(),
                request: Vec::new(),
            };
            let (waiting, results) = (waiting.clone(), results.clone());
            std::thread::Builder::new()
                .name(format!("import-{number}"))
                .spawn(move || worker.run(&waiting, &results))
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
}

/// A key that isn't confirmed yet.
struct PendingKey {
    plan: RestorePlan,
    at: usize,
    /// Whether an earlier attempt may have created the key.
    maybe_sent: bool,
}

/// The meaning of a node's reply.
#[derive(Debug)]
pub enum ReplyKind {
    /// Executed.
    Done,
    /// The key already exists (BUSYKEY).
    Exists,
    /// Not executed; a retry may succeed.
    Retry(String),
    /// Possibly executed.
    Unknown(String),
    /// Not executed; a retry won't help.
    Rejected(String),
}

impl Worker {
    fn run(mut self, waiting: &Mutex<Receiver<Batch>>, results: &Sender<BatchResult>) {
        loop {
            let batch = match waiting.lock() {
                Ok(waiting) => waiting.recv(),
                Err(_) => return,
            };
            let Ok(batch) = batch else { return };
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let outcome = if batch.as_mset { self.deliver_mset(&batch) } else { self.deliver(&batch) };
            if results.send(BatchResult { number: batch.number, outcome }).is_err() {
                return;
            }
        }
    }

    fn deliver_mset(&mut self, batch: &Batch) -> Result<Counts, String> {
        let mut args: Vec<&[u8]> = vec![b"MSET"];
        for key in &batch.keys {
            let Value::String(value) = &key.value else { return self.deliver(batch) };
            args.extend([&key.key[..], value]);
        }
        let (commands, began) = ([args], Instant::now());
        loop {
            let replies = self.prepare(batch.database)?.and_then(|()| self.call_all(&commands));
            let address = &self.target.address;
            let transient = match replies.map(|replies| classify(&replies[0])) {
                Ok(ReplyKind::Done | ReplyKind::Exists) => {
                    return Ok(Counts { imported: batch.keys.len() as u64, ..Counts::default() });
                }
                Ok(ReplyKind::Rejected(error)) => {
                    return Err(format!(
                        "keys of database {} weren't taken by {address}: {error}",
                        batch.database
                    ));
                }
                Ok(ReplyKind::Retry(error) | ReplyKind::Unknown(error)) => {
                    format!("{address} answers: {error}")
                }
                Err(transient) => transient,
            };
            if began.elapsed() > RETRY_TIMEOUT || self.stop.load(Ordering::Relaxed) {
                return Err(transient);
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Counts, String> {
        let replace = self.target.existing == Existing::Replace;
        let mut counts = Counts::default();
        let mut items: Vec<PendingKey> = batch
            .keys
            .iter()
            .enumerate()
            .map(|(at, key)| PendingKey {
                plan: RestorePlan::new(key, replace),
                at,
                maybe_sent: self.target.resumed,
            })
            .collect();
        let mut progress_at = Instant::now();
        while !items.is_empty() {
            let before = items.len();
            let transient = match self.attempt(batch, &mut items, &mut counts)? {
                None => continue,
                Some(transient) => transient,
            };
            if items.len() < before {
                progress_at = Instant::now();
            }
            if progress_at.elapsed() > RETRY_TIMEOUT || self.stop.load(Ordering::Relaxed) {
                return Err(transient);
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
        Ok(counts)
    }

    /// Sends the remaining keys of a batch and removes the completed ones from `items`. Returns `Ok(Some(_))`
    /// for a transient error, and `Err` for a permanent one.
    fn attempt(
        &mut self,
        batch: &Batch,
        items: &mut Vec<PendingKey>,
        counts: &mut Counts,
    ) -> Result<Option<String>, String> {
        if let Err(transient) = self.prepare(batch.database)? {
            return Ok(Some(transient));
        }
        let address = self.target.address.clone();
        let Some(connection) = &mut self.connection else { return Ok(Some("there is no connection".into())) };
        self.request.clear();
        for item in items.iter() {
            push_command(&mut self.request, &item.plan.first);
        }
        let mut broken = connection.send(&self.request).err();
        let mut classified = Vec::new();
        while broken.is_none() && classified.len() < items.len() {
            match connection.receive() {
                Ok(frame) => classified.push(classify(&frame)),
                Err(error) => broken = Some(error),
            }
        }
        let mut transient = broken.map(|error| {
            self.connection = None;
            format!("the connection to {address} broke: {error}")
        });
        let mut classified = classified.into_iter();
        for mut item in std::mem::take(items) {
            let key = &batch.keys[item.at];
            let (maybe_sent, cause) = match classified.next() {
                Some(classified @ (ReplyKind::Done | ReplyKind::Exists)) => {
                    match self.finish_key(&item, key, &classified)? {
                        Ok(true) => {
                            counts.imported += 1;
                            continue;
                        }
                        Ok(false) if self.target.existing == Existing::Keep => {
                            counts.kept += 1;
                            continue;
                        }
                        Ok(false) => {
                            return Err(exists_already(key, batch.database, &address, item.maybe_sent));
                        }
                        Err(cause) => (item.maybe_sent || !item.plan.rest.is_empty(), cause),
                    }
                }
                Some(ReplyKind::Retry(cause)) => (item.maybe_sent, format!("{address} answers: {cause}")),
                Some(ReplyKind::Unknown(cause)) => (true, format!("{address} answers: {cause}")),
                Some(ReplyKind::Rejected(error)) => {
                    let (key, database) = (quoted(&key.key), batch.database);
                    return Err(format!(
                        "the key {key} of database {database} wasn't taken by {address}: {error}"
                    ));
                }
                None => (true, String::new()),
            };
            item.maybe_sent = maybe_sent;
            if !cause.is_empty() {
                transient.get_or_insert(cause);
            }
            items.push(item);
        }
        Ok(transient)
    }

    /// Connects and selects the database, if needed. The inner error is transient.
    fn prepare(&mut self, database: u64) -> Result<Result<(), String>, String> {
        if self.connection.is_none() {
            self.database = None;
            match self.target.connect() {
                Ok(connection) => self.connection = Some(connection),
                Err(transient) => return Ok(Err(transient)),
            }
        }
        if self.database == Some(database) {
            return Ok(Ok(()));
        }
        let number = database.to_string();
        match self.call(&to_command(&[b"SELECT", number.as_bytes()])) {
            Err(transient) => Ok(Err(transient)),
            Ok(frame) => match classify(&frame) {
                ReplyKind::Done => {
                    self.database = Some(database);
                    Ok(Ok(()))
                }
                ReplyKind::Retry(error) | ReplyKind::Unknown(error) => Ok(Err(error)),
                ReplyKind::Exists => Ok(Err("an unexpected reply to SELECT".into())),
                ReplyKind::Rejected(error) => Err(format!(
                    "{} has no database {database} for this import: {error}. --db and --into choose one and rename it",
                    self.target.address
                )),
            },
        }
    }

    /// Completes a key whose first command got the reply `kind`. Returns false if a different value exists
    /// under its name. The inner error is transient.
    fn finish_key(
        &mut self,
        item: &PendingKey,
        key: &Key,
        kind: &ReplyKind,
    ) -> Result<Result<bool, String>, String> {
        if matches!(kind, ReplyKind::Done) {
            match self.assemble(&item.plan.rest)? {
                Ok(false) => {}
                done => return Ok(done),
            }
            // Delete the unused staging key at once.
            if let Err(transient) = self.call(&to_command(&[b"DEL", &item.plan.first[1]])) {
                return Ok(Err(transient));
            }
        }
        self.compare(key, item.maybe_sent)
    }

    /// Sends the remaining commands of a chunked key. Returns false if the key already exists. After an inner
    /// error the key is incomplete and may be retried from the start.
    fn assemble(&mut self, rest: &[Command]) -> Result<Result<bool, String>, String> {
        for run in pipelines(rest) {
            let frames = match self.call_all(run) {
                Ok(frames) => frames,
                Err(transient) => return Ok(Err(transient)),
            };
            for (command, frame) in run.iter().zip(&frames) {
                let rejection = frame.error();
                let mentions = |what: &str| rejection.as_ref().is_some_and(|error| error.contains(what));
                match (&command[0][..], frame) {
                    (b"EXISTS", Frame::Integer(1)) | (b"RENAMENX", Frame::Integer(0)) => {
                        return Ok(Ok(false));
                    }
                    // The key has expired during assembly.
                    (b"RENAMENX" | b"RENAME", _) if mentions("no such key") => return Ok(Ok(true)),
                    // An available database has no RENAMENX. The key didn't exist a moment ago.
                    (b"RENAMENX", _) if mentions("available database") => {
                        let [_, from, to] = &command[..] else { return Ok(Ok(false)) };
                        return self.assemble(&[to_command(&[b"RENAME", from, to])]);
                    }
                    _ => {}
                }
                match frame.error().as_deref().map(|error| (error_code(error), error)) {
                    None => {}
                    Some(("NOQUORUM" | "TRYAGAIN" | "LOADING" | "UNKNOWN", error)) => {
                        return Ok(Err(error.into()));
                    }
                    Some((_, error)) => {
                        let (name, key) = (quoted(&command[0]), quoted(&command[1]));
                        return Err(format!(
                            "{name} for {key}, the staging key of a large value, was rejected: {error}"
                        ));
                    }
                }
            }
        }
        Ok(Ok(true))
    }

    /// Whether an existing key equals the one that was sent. The inner error is transient.
    fn compare(&mut self, key: &Key, maybe_sent: bool) -> Result<Result<bool, String>, String> {
        if !maybe_sent {
            return Ok(Ok(false));
        }
        let dump = match self.call(&to_command(&[b"DUMP", &key.key])) {
            Ok(Frame::Bulk(dump)) => dump,
            // The key has expired or was deleted meanwhile, so it is sent again.
            Ok(Frame::Null) => return Ok(Err("a key disappeared before it could be compared".into())),
            Ok(frame) => match classify(&frame) {
                ReplyKind::Rejected(error) => {
                    return Err(format!("DUMP {} was refused: {error}", quoted(&key.key)));
                }
                _ => return Ok(Err("a key can't be compared now".into())),
            },
            Err(transient) => return Ok(Err(transient)),
        };
        let expires_at = match self.call(&to_command(&[b"PEXPIRETIME", &key.key])) {
            Ok(Frame::Integer(at)) => u64::try_from(at).ok(),
            Ok(_) => return Ok(Err("a key can't be compared now".into())),
            Err(transient) => return Ok(Err(transient)),
        };
        let same = read_dump(&dump).is_ok_and(|there| normalize(there) == normalize(key.value.clone()));
        Ok(Ok(same && expires_at == key.expires_at.map(|at| at.0)))
    }

    /// Sends one command. Drops the connection if it breaks.
    fn call(&mut self, command: &Command) -> Result<Frame, String> {
        let mut frames = self.call_all(std::slice::from_ref(command))?;
        frames.pop().ok_or_else(|| "there is no answer".into())
    }

    /// Sends commands as a pipeline. Drops the connection if it breaks.
    fn call_all<W: AsRef<[u8]>>(&mut self, commands: &[Vec<W>]) -> Result<Vec<Frame>, String> {
        let Some(connection) = &mut self.connection else { return Err("the connection broke".into()) };
        connection.call_all(commands).map_err(|error| {
            self.connection = None;
            format!("the connection to {} broke: {error}", self.target.address)
        })
    }
}

fn error_code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// Classifies a reply.
pub fn classify(frame: &Frame) -> ReplyKind {
    let Some(error) = frame.error() else { return ReplyKind::Done };
    let text = error.clone().into_owned();
    match error_code(&error) {
        "BUSYKEY" => ReplyKind::Exists,
        "NOQUORUM" | "TRYAGAIN" | "LOADING" => ReplyKind::Retry(text),
        "UNKNOWN" => ReplyKind::Unknown(text),
        _ => ReplyKind::Rejected(text),
    }
}

/// Sorts a value's members, for comparison. Also clears what chunked assembly doesn't preserve: the activity
/// times of a stream's consumers.
pub fn normalize(mut value: Value) -> Value {
    match &mut value {
        Value::Set(members) => members.sort_unstable(),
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
        Value::String(_) | Value::List(_) | Value::SortedSet(_) | Value::Json(_) | Value::Bloom(_) => {}
    }
    value
}

fn exists_already(key: &Key, database: u64, address: &str, maybe_sent: bool) -> String {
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
