//! The importer's connection to the target while it follows an origin. The link goes on through another node
//! when its node fails, and executes each write exactly once.
//!
//! A batch of writes is one transaction, which also writes the batch's number to the import's `marker`. After
//! a broken connection, the marker shows whether the batch took effect. The link watches the marker before it
//! sends a batch, so a delayed attempt can't commit after a later attempt has.
//!
//! Some writes can't share a transaction with the marker: writes to available and local databases, SWAPDB and
//! FUNCTION. If the connection breaks during such a write, following ends.

use super::marker::Marker;
use crate::load::plan::{Command, to_command};
use crate::load::sender::{TIMEOUT, Target};
use base::OrdSet;
use client::connection::Connection;
use client::human::quoted;
use client::retry::{Failure, retry};
use resp::{ErrorKind, Frame};

/// A batch ends once it has this many commands, or this many bytes.
const BATCH_COMMANDS: usize = 8192;
const BATCH_BYTES: usize = 1 << 20;

/// A command, and the target's database in which it runs.
pub type Write = (u64, Command);

/// A connection that is opened again after an error.
pub struct Link<'a> {
    target: &'a Target,
    connection: Option<Connection>,
    /// The address of the node in use.
    address: String,
    marker: Option<Marker>,
    /// The databases that can't share a transaction with the marker.
    not_consistent: OrdSet<u64>,
    /// The number of batches that have taken effect.
    batches: u64,
    /// Whether the connection watches the marker.
    is_watching: bool,
}

impl<'a> Link<'a> {
    /// A link without a marker. It connects when it is first used.
    pub fn new(target: &'a Target) -> Self {
        let (address, not_consistent) = (target.address.clone(), OrdSet::new());
        Self {
            target,
            connection: None,
            address,
            marker: None,
            not_consistent,
            batches: 0,
            is_watching: false,
        }
    }

    /// Writes the marker, and uses it for all later writes. Fails if the target's user may not write the
    /// marker.
    pub fn set_marker(&mut self, marker: Marker, not_consistent: OrdSet<u64>) -> Result<(), Failure> {
        self.read(marker.database, marker.set_command(0))?;
        self.write_batch(&marker, &[])?;
        (self.marker, self.not_consistent) = (Some(marker), not_consistent);
        Ok(())
    }

    /// Executes a command that may be repeated.
    pub fn read(&mut self, database: u64, command: Command) -> Result<Frame, Failure> {
        let commands = [select(database), command];
        self.retry(|link| Ok(link.exchange_checked(&commands)?.remove(1)))
    }

    /// Visits all keys of a database, page by page.
    pub fn scan(&mut self, database: u64, mut visit: impl FnMut(Vec<&[u8]>)) -> Result<(), Failure> {
        let mut cursor = b"0".to_vec();
        loop {
            // With SLOTS, a scan covers all shards under any `cluster-emulation`.
            let page = self.read(
                database,
                to_command(&[b"SCAN", &cursor, b"COUNT", b"1000", b"SLOTS", b"0", b"16383"]),
            )?;
            let Some([Frame::Bulk(next), Frame::Array(keys)]) = page.elements() else {
                return Err(Failure::permanent("the target gave no page of keys for SCAN".into()));
            };
            visit(keys.iter().filter_map(Frame::as_bytes).collect());
            if next == b"0" {
                return Ok(());
            }
            cursor.clone_from(next);
        }
    }

    /// Whether a command of the origin writes this link's marker. The origin then replicates from the target.
    pub fn is_echo(&self, command: &Command) -> bool {
        let Some(marker) = &self.marker else { return false };
        matches!(&command[..], [_, key, value, ..] if *key == marker.key && *value == marker.value(0))
    }

    /// Executes writes in order, and returns their replies. A reply is `None` if a broken connection has lost
    /// it.
    pub fn write(&mut self, writes: &[Write]) -> Result<Vec<Option<Frame>>, Failure> {
        let mut replies = Vec::with_capacity(writes.len());
        while let rest @ [first, ..] = &writes[replies.len()..] {
            let marker = self.marker.clone().filter(|_| self.fits_transaction(first));
            let mut bytes = 0;
            let fits = |write: &&Write| {
                let has_room = bytes < BATCH_BYTES;
                bytes += write.1.iter().map(Vec::len).sum::<usize>();
                has_room && self.fits_transaction(write) == marker.is_some()
            };
            let batch = &rest[..rest.iter().take(BATCH_COMMANDS).take_while(fits).count()];
            replies.extend(match marker {
                Some(marker) => self.write_batch(&marker, batch)?,
                None => self.write_unmarked(batch)?,
            });
        }
        Ok(replies)
    }

    fn fits_transaction(&self, (database, command): &Write) -> bool {
        self.marker.is_some()
            && !self.not_consistent.contains(database)
            && !matches!(&command[0][..], b"SWAPDB" | b"FUNCTION")
    }

    /// Executes writes and the update of the marker as one transaction.
    fn write_batch(&mut self, marker: &Marker, writes: &[Write]) -> Result<Vec<Option<Frame>>, Failure> {
        let (update, watch) =
            ((marker.database, marker.set_command(self.batches + 1)), to_command(&[b"WATCH", &marker.key]));
        let queued = with_selects(writes.iter().chain([&update]));
        // The WATCH is for the next batch.
        let commands =
            [&[to_command(&[b"MULTI"])], &queued[..], &[to_command(&[b"EXEC"]), watch.clone()]].concat();
        let mut is_in_doubt = false;
        let replies = self.retry(|link| {
            if !std::mem::take(&mut link.is_watching) {
                let check = [select(marker.database), watch.clone(), to_command(&[b"GET", &marker.key])];
                match link.exchange_checked(&check)?[2].as_bytes() {
                    Some(value) if value == marker.value(link.batches + 1) => return Ok(None),
                    Some(value) if value == marker.value(link.batches) => {}
                    Some(_) => {
                        return Err(Failure::permanent("another import of this origin has begun".into()));
                    }
                    None if is_in_doubt => {
                        let why = format!(
                            "the outcome of a write is unknown, because the key {} was deleted or evicted. If the target is at maxmemory, raise that",
                            quoted(&marker.key)
                        );
                        return Err(Failure::permanent(why));
                    }
                    None => {}
                }
            }
            is_in_doubt = true;
            let mut replies = link.exchange(&commands)?;
            let is_watching = replies.pop().is_some_and(|reply| reply.error().is_none());
            link.check_replies(&commands, &replies)?;
            let Some(Frame::Array(replies)) = replies.pop() else {
                return Err(Failure::transient(format!("the key {} keeps changing", quoted(&marker.key))));
            };
            link.is_watching = is_watching;
            Ok(Some(replies))
        })?;
        self.batches += 1;
        let Some(replies) = replies else { return Ok(vec![None; writes.len()]) };
        self.check_replies(&queued, &replies)?;
        Ok(without_selects(&queued, replies).take(writes.len()).collect())
    }

    /// Executes writes as a pipeline, without the marker. A refused write is repeated, unless a later write
    /// has taken effect.
    fn write_unmarked(&mut self, writes: &[Write]) -> Result<Vec<Option<Frame>>, Failure> {
        // SWAPDB would take the marker to another database.
        let moved = self.marker.clone().filter(|_| writes.iter().any(|(_, command)| command[0] == b"SWAPDB"));
        if let Some(marker) = &moved {
            self.read(marker.database, to_command(&[b"DEL", &marker.key]))?;
        }
        let mut done = Vec::with_capacity(writes.len());
        self.retry(|link| {
            // The SELECT detects a connection that has broken while it was idle, before any write is in
            // doubt.
            link.exchange_checked(&[select(writes[done.len()].0)])?;
            let commands = with_selects(&writes[done.len()..]);
            let in_doubt = |failure: Failure| Failure::permanent(failure.message);
            let mut replies = link.exchange(&commands).map_err(in_doubt)?;
            let failed =
                commands.iter().zip(&replies).position(|(command, reply)| is_failure(command, reply));
            let rest = replies.split_off(failed.unwrap_or(replies.len()));
            let is_unexecuted = |(command, reply): (&Command, &Frame)| {
                command[0] == b"SELECT" || reply.error_kind().is_some_and(ErrorKind::is_retryable)
            };
            let refused = &commands[replies.len()..];
            done.extend(without_selects(&commands, replies));
            let is_repeatable = refused.iter().zip(&rest).all(is_unexecuted);
            link.check_replies(refused, &rest)
                .map_err(|failure| if is_repeatable { failure } else { in_doubt(failure) })
        })?;
        if let Some(marker) = &moved {
            self.read(marker.database, marker.set_command(self.batches))?;
        }
        Ok(done)
    }

    /// Repeats an attempt after a transient failure, through the next node.
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        retry(|_| {
            attempt(self).inspect_err(|failure| {
                (self.connection, self.is_watching) = (None, false);
                if failure.is_transient {
                    self.target.gateways.pass_over(&self.address);
                }
            })
        })
    }

    /// Sends commands as a pipeline, and returns a reply for each.
    fn exchange(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        let Target { gateways, credentials, .. } = self.target;
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => {
                let endpoint = gateways.current();
                self.address.clone_from(&endpoint.address);
                self.connection.insert(gateways.connect(endpoint, credentials, TIMEOUT)?)
            }
        };
        connection.call_all(commands).map_err(|error| Failure::broken(&self.address, &error))
    }

    /// Like `exchange`, but an error reply is a failure.
    fn exchange_checked(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        let replies = self.exchange(commands)?;
        self.check_replies(commands, &replies).map(|()| replies)
    }

    /// Fails at the first error reply that isn't harmless.
    fn check_replies(&self, commands: &[Command], replies: &[Frame]) -> Result<(), Failure> {
        let failed = commands.iter().zip(replies).find(|(command, reply)| is_failure(command, reply));
        let Some((command, Some(error))) = failed.map(|(command, reply)| (command, reply.error())) else {
            return Ok(());
        };
        Err(Failure::explained(&self.address, &error, || {
            let command = quoted(&command[..command.len().min(2)].join(&b' '));
            format!("{command} was refused by {}: {error}", self.address)
        }))
    }
}

fn select(database: u64) -> Command {
    to_command(&[b"SELECT", database.to_string().as_bytes()])
}

/// The commands of these writes, with a SELECT before the first and at each change of database.
fn with_selects<'a>(writes: impl IntoIterator<Item = &'a Write>) -> Vec<Command> {
    let (mut commands, mut selected) = (Vec::new(), None);
    for (database, command) in writes {
        commands.extend((selected.replace(*database) != Some(*database)).then(|| select(*database)));
        commands.push(command.clone());
    }
    commands
}

/// The replies to the commands of [`with_selects`], without those to its SELECTs.
fn without_selects(commands: &[Command], replies: Vec<Frame>) -> impl Iterator<Item = Option<Frame>> {
    commands.iter().zip(replies).filter(|(command, _)| command[0] != b"SELECT").map(|(_, reply)| Some(reply))
}

/// Whether a reply is an error that makes the copy inexact. Two kinds of error are harmless.
fn is_failure(command: &[Vec<u8>], reply: &Frame) -> bool {
    let Some(kind) = reply.error_kind() else { return false };
    let word = |index: usize| command.get(index).map_or(&[][..], Vec::as_slice);
    match (word(0), word(1), word(3)) {
        // Only a pass over the expiry times sends XX. The key holds another type by now.
        (b"HPEXPIREAT", _, b"XX") => kind != ErrorKind::WrongType,
        // Another master of the cluster has deleted the library first.
        (b"FUNCTION", b"DELETE", _) => kind != ErrorKind::NoSuchLibrary,
        _ => true,
    }
}
