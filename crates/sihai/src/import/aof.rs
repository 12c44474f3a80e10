//! Append-only files: an optional RDB snapshot, then commands.
//!
//! The commands are replayed in memory, and only the result is imported. If the commands were sent to the
//! target, a logged FLUSHALL would delete the target's own keys, and a key could expire there before the
//! command that extends its TTL.

/// The list of files in an append-only directory.
pub mod manifest;

use super::DbMapping;
use super::dialect::Dialect;
use super::list_move::ListMove;
use super::remap::number;
use super::report::{skipped_line, unreadable};
use crate::load::plan::Command;
use crate::progress::Progress;
use base::{OrdMap, UnixMillis};
use client::human::{plural, quoted};
use keyspace::rdb::STRING_BYTES_MAX;
use keyspace::rdb::file::{Item, Key, Reader, Skipped, Writer};
use server::clock;
use shard::offline::Dataset;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::time::SystemTime;

/// The read buffer size.
const CHUNK_BYTES: usize = 1 << 20;
/// The longest line that announces a count or a length, or holds an annotation.
const LINE_BYTES_MAX: u64 = 1024;

/// One file of an append-only directory, or a whole append-only file.
pub struct Part {
    /// The file's name in messages.
    pub name: String,
    /// The file's decompressed bytes.
    pub bytes: Box<dyn Read>,
    /// The file's modification time, if it is known.
    pub modified: Option<SystemTime>,
}

/// Whether a file that begins with `head` is an append-only file, or the base file of an append-only
/// directory.
pub fn is_aof(head: &[u8]) -> bool {
    if matches!(head, [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', b':', ..]) {
        return true;
    }
    let mut reader = Reader::new();
    reader.feed(head);
    while let Ok(Some(Item::Aux { name, value })) = reader.next_item() {
        if matches!(&name[..], b"aof-base" | b"aof-preamble") {
            return value == b"1";
        }
    }
    false
}

/// Replays `parts`; `listed` means that a manifest guarantees they are complete. Returns the result as an RDB
/// file, and one line for each skipped item.
pub fn replay(
    parts: Vec<Part>,
    listed: bool,
    total_bytes: Option<u64>,
    mapping: DbMapping,
) -> Result<(Box<dyn Read>, Vec<String>), String> {
    let mut replay = Replay::new(total_bytes);
    let count = parts.len();
    for (index, part) in parts.into_iter().enumerate() {
        let name = part.name.clone();
        let read = replay.read_part(part, listed, index + 1 == count);
        if let Err(error) = read {
            replay.progress.end();
            return Err(format!("{name}: {error}. Nothing was imported"));
        }
    }
    replay.progress.end();
    let is_wanted = |database: Option<u64>| {
        replay.crossed_databases || database.is_none_or(|database| mapping.target_of(database).is_some())
    };
    let skipped = replay.skipped.into_iter().filter(|(database, _)| is_wanted(*database));
    let skipped = skipped.map(|(_, line)| line).collect();
    let mut writer = Writer::newest();
    replay.libraries.values().for_each(|source| writer.function(source));
    let keys = replay.dataset.into_keys();
    Ok((Box::new(Encoded { keys, writer: Some(writer), ready: Cursor::default() }), skipped))
}

struct Replay {
    dataset: Dataset,
    /// Function libraries by name.
    libraries: OrdMap<Vec<u8>, Vec<u8>>,
    dialect: Dialect,
    database: u64,
    /// The time at which commands are replayed, which Redis streams store. It is the file's modification
    /// time, so that a resumed import computes the same result.
    stream_time: UnixMillis,
    /// Messages about skipped items, each with its database.
    skipped: Vec<(Option<u64>, String)>,
    /// Whether keys have moved between databases, so that a skipped key may belong to any database.
    crossed_databases: bool,
    progress: Progress,
    /// The size of the parts that are done.
    done_bytes: u64,
}

impl Replay {
    fn new(total_bytes: Option<u64>) -> Self {
        Self {
            dataset: Dataset::default(),
            libraries: OrdMap::new(),
            dialect: Dialect::default(),
            database: 0,
            stream_time: UnixMillis(0),
            skipped: Vec::new(),
            crossed_databases: false,
            progress: Progress::new(0, total_bytes),
            done_bytes: 0,
        }
    }

    fn read_part(&mut self, part: Part, listed: bool, is_last: bool) -> Result<(), String> {
        let modified = part.modified.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        self.stream_time = modified.map_or_else(clock::wall, |time| UnixMillis(time.as_millis() as u64));
        self.database = 0;
        let mut source = BufReader::with_capacity(CHUNK_BYTES, part.bytes);
        let first = source.fill_buf().map_err(|error| error.to_string())?.first().copied();
        let mut reader = Reader::new();
        let is_base = matches!(first, Some(b'R' | b'V')) && self.read_snapshot(&mut reader, &mut source)?;
        let start = reader.position();
        let mut commands = Commands { source: reader.rest().chain(source), position: start };
        if let Some(position) = self.read_commands(&mut commands)? {
            if !is_last {
                return Err(format!(
                    "the file is truncated: what begins at byte {position} isn't there to its end"
                ));
            }
            let line = format!(
                "NOT taken: the last {} of {}, an incomplete command or transaction. Either the server crashed while writing \
                 it, or this copy is truncated",
                plural(commands.position - position, "byte"),
                part.name
            );
            self.skipped.push((None, line));
        }
        if !listed && (manifest::is_name_of_part(&part.name) || is_base && commands.position == start) {
            let line = format!(
                "NOT taken: the rest of the append-only directory that {} is one file of, as no manifest beside it lists it. Import \
                 the whole directory",
                part.name
            );
            self.skipped.push((None, line));
        }
        self.done_bytes += commands.position;
        Ok(())
    }

    /// Loads an RDB snapshot. Returns whether its `aof-base` field marks it as the base file of a directory.
    fn read_snapshot(&mut self, reader: &mut Reader, source: &mut impl BufRead) -> Result<bool, String> {
        let mut is_base = false;
        loop {
            let item = reader.next_item();
            if reader.is_complete() {
                return Ok(is_base);
            }
            match item.map_err(|error| unreadable(&error, reader.position()))? {
                Some(Item::Aux { name, value }) => is_base |= name == b"aof-base" && value == b"1",
                Some(Item::Function(source)) => {
                    _ = self.libraries.insert(super::libraries::name(&source), source)
                }
                Some(Item::Key(key)) => self.dataset.put(key).map_err(|_| {
                    format!("the value that ends at byte {} is inconsistent", reader.position())
                })?,
                Some(Item::Skipped(skipped)) => self.skip(&skipped),
                None => {
                    let chunk = source.fill_buf().map_err(|error| error.to_string())?;
                    let count = chunk.len();
                    if count == 0 {
                        reader.finish()
                    } else {
                        reader.feed(chunk)
                    }
                    source.consume(count);
                    self.show_progress(reader.position());
                }
            }
        }
    }

    fn skip(&mut self, skipped: &Skipped) {
        if let Some((_, key)) = skipped.key() {
            self.dialect.mark_skipped(key);
        }
        self.skipped.push((skipped.key().map(|(database, _)| database), skipped_line(skipped)));
    }

    /// Executes all commands; returns where an incomplete last command or transaction begins, if there is
    /// one.
    fn read_commands(&mut self, commands: &mut Commands<impl BufRead>) -> Result<Option<u64>, String> {
        let mut transaction: Option<u64> = None;
        let mut queued = Vec::new();
        loop {
            let position = commands.position;
            let command = match commands.next() {
                Ok(Some(command)) => command,
                Ok(None) => return Ok(transaction),
                Err(Unreadable::Truncated) => return Ok(transaction.or(Some(position))),
                Err(Unreadable::Malformed) => {
                    return Err(format!("what begins at byte {position} is no command"));
                }
                Err(Unreadable::Io(error)) => {
                    return Err(format!("it can't be read after byte {position}: {error}"));
                }
            };
            if command[0].eq_ignore_ascii_case(b"multi") {
                transaction = Some(position);
            } else if command[0].eq_ignore_ascii_case(b"exec") {
                transaction = None;
            } else {
                queued.push((position, command));
            }
            if transaction.is_none() {
                for (position, command) in queued.drain(..) {
                    self.execute(command).map_err(|error| {
                        format!(
                            "the command at byte {position} can't be replayed: {error}. Have Redis load the file, and import what \
                             BGSAVE or BGREWRITEAOF then writes"
                        )
                    })?;
                }
                self.show_progress(commands.position);
            }
        }
    }

    fn execute(&mut self, command: Command) -> Result<(), String> {
        let translated = self.dialect.translate(self.database, command, clock::wall())?;
        self.skipped.extend(translated.skipped.map(|line| (Some(self.database), line)));
        for command in &translated.commands {
            let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            match args[..] {
                [b"SELECT", database] => {
                    self.database = number(database).ok_or("SELECT names no database")?
                }
                [b"PING" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"REPLCONF", ..] => {}
                [b"LMOVEM", ..] if let Some(block) = ListMove::parse(command) => {
                    self.execute(block.query())?;
                    let reply = resp::Frame::parse(self.dataset.last_reply()).ok().flatten();
                    let (reply, _) = reply.ok_or("the elements of LMOVEM can't be read")?;
                    block.writes(&reply).into_iter().try_for_each(|write| self.execute(write))?;
                }
                [b"FUNCTION", b"FLUSH", ..] => self.libraries.clear(),
                [b"FUNCTION", b"DELETE", name] => _ = self.libraries.remove(name),
                [b"FUNCTION", b"LOAD", .., source] => {
                    _ = self.libraries.insert(super::libraries::name(source), source.to_vec())
                }
                _ => {
                    self.crossed_databases |= matches!(args[0], b"SWAPDB" | b"MOVE" | b"COPY");
                    let now = self.stream_time.max(delivery_time(&args));
                    let executed = self.dataset.execute(self.database, &args, now);
                    executed.map_err(|error| {
                        format!("{} fails with {}", quoted(args[0]), quoted(error.as_bytes()))
                    })?;
                }
            }
        }
        Ok(())
    }

    fn show_progress(&mut self, position: u64) {
        self.progress.show("replaying", self.dataset.key_count(), self.done_bytes + position);
    }
}

/// The TIME option of an XCLAIM, which must not lie in the future when it is executed; 0 for other commands.
fn delivery_time(args: &[&[u8]]) -> UnixMillis {
    let [b"XCLAIM", _, _, _, _, options @ ..] = args else { return UnixMillis(0) };
    let time = options.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(b"time"));
    UnixMillis(time.and_then(|pair| number(pair[1])).unwrap_or(0))
}

/// Reads commands in the Redis protocol.
struct Commands<R> {
    source: R,
    position: u64,
}

enum Unreadable {
    Truncated,
    Malformed,
    Io(io::Error),
}

impl<R: BufRead> Commands<R> {
    /// The next command, which is never empty; `None` at the end.
    fn next(&mut self) -> Result<Option<Command>, Unreadable> {
        let count = loop {
            match self.source.fill_buf().map_err(Unreadable::Io)?.first() {
                None => return Ok(None),
                // An annotation, such as a timestamp.
                Some(b'#') => _ = self.line(b'#')?,
                Some(_) => break self.length(b'*')?,
            }
        };
        let mut command = Vec::new();
        for _ in 0..count {
            let wanted = self.length(b'$')? + 2;
            // The buffer grows with the actual data, not with the announced length.
            let mut arg = Vec::with_capacity(CHUNK_BYTES.min(wanted as usize));
            let read = self.source.by_ref().take(wanted).read_to_end(&mut arg).map_err(Unreadable::Io)?;
            self.position += read as u64;
            if (read as u64) < wanted {
                return Err(Unreadable::Truncated);
            }
            let length = arg.strip_suffix(b"\r\n").ok_or(Unreadable::Malformed)?.len();
            arg.truncate(length);
            command.push(arg);
        }
        if command.is_empty() { Err(Unreadable::Malformed) } else { Ok(Some(command)) }
    }

    fn length(&mut self, prefix: u8) -> Result<u64, Unreadable> {
        let length = number(&self.line(prefix)?);
        length.filter(|length| *length <= STRING_BYTES_MAX as u64).ok_or(Unreadable::Malformed)
    }

    /// Reads a line that begins with `prefix`, and returns the text between the prefix and CRLF.
    fn line(&mut self, prefix: u8) -> Result<Vec<u8>, Unreadable> {
        let mut line = Vec::new();
        let read = self.source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        self.position += read.map_err(Unreadable::Io)? as u64;
        match &line[..] {
            [first, ..] if *first != prefix => Err(Unreadable::Malformed),
            [_, text @ .., b'\r', b'\n'] => Ok(text.to_vec()),
            _ if line.ends_with(b"\n") || line.len() as u64 == LINE_BYTES_MAX => Err(Unreadable::Malformed),
            _ => Err(Unreadable::Truncated),
        }
    }
}

/// Keys as the bytes of an RDB file, encoded as they are read.
struct Encoded<I> {
    keys: I,
    /// The RDB encoder. `None` once the end of the file is in `ready`.
    writer: Option<Writer>,
    ready: Cursor<Vec<u8>>,
}

impl<I: Iterator<Item = Key>> Read for Encoded<I> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.ready.fill_buf()?.is_empty()
            && let Some(mut writer) = self.writer.take()
        {
            self.ready = Cursor::new(match self.keys.next() {
                Some(key) => {
                    writer.key(&key).map_err(|_| io::Error::from(ErrorKind::InvalidData))?;
                    self.writer.insert(writer).take()
                }
                None => writer.finish(),
            });
        }
        self.ready.read(to)
    }
}
