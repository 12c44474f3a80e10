//! Sends the chunks of a large value to its staging key, checks the result, and renames it. A key never gets
//! its name unless it is complete, with one exception. An available database sends a renamed value, or an
//! appended string, to its peers as a whole. Under a memory cap it may refuse to do so, and the value is then
//! sent again under its own name.

use super::{Existing, Worker};
use crate::load::plan::{Assembly, Command, LengthCheck, to_command};
use client::human::{grouped, quoted};
use client::retry::Failure;
use resp::{ErrorKind, Frame};
use std::io;

/// How many bytes of commands are pipelined before their replies are read.
const PIPELINE_BYTES: usize = 256 << 10;

/// The reason why sending the chunks has stopped. It converts from a `String`, the error of a value that
/// can't be read from its temporary file.
struct Stopped(Failure);

impl From<String> for Stopped {
    fn from(message: String) -> Self {
        Self(Failure::permanent(message))
    }
}

impl Worker {
    /// Completes the staging key of `key`, and renames it. Returns false if the key already exists. After a
    /// transient failure the staging key is incomplete, and the key may be retried from the start.
    pub(super) fn assemble(&mut self, assembly: &Assembly<'_>, key: &[u8]) -> Result<bool, Failure> {
        match self.target.existing {
            // This check comes first, so that a large value isn't sent in vain.
            Existing::Fail | Existing::Keep => {
                if self.run_step(key, to_command(&[b"EXISTS", key]))? == Frame::Integer(1) {
                    return Ok(false);
                }
            }
            Existing::Discard => _ = self.run_step(key, to_command(&[b"DEL", key]))?,
            Existing::Replace => {}
        }
        let result = match self.complete(assembly, key) {
            Ok(()) => self.rename(key, assembly.rename()),
            Err(failure) if assembly.is_string() => Err(failure),
            // An element that is too large would be refused under any name.
            Err(failure) => return Err(failure),
        };
        match result {
            Err(failure) if failure.is(ErrorKind::RequestTooLarge) => {
                self.assemble_in_place(assembly, key).map(|()| true)
            }
            result => result,
        }
    }

    /// Adds the remaining chunks to a staging key, and gives it its TTL.
    fn complete(&mut self, assembly: &Assembly<'_>, key: &[u8]) -> Result<(), Failure> {
        if let Some(check) = self.send_chunks(assembly, key)? {
            self.check_length(check, assembly, key)?;
        }
        self.run_step(key, assembly.expiry()).map(drop)
    }

    /// Deletes the staging key, and sends the value under its own name. This function does its own retries,
    /// because another attempt of the whole batch would mistake the partial value for an existing key.
    fn assemble_in_place(&mut self, staged: &Assembly<'_>, key: &[u8]) -> Result<(), Failure> {
        let (plan, database) = (staged.plan_in_place().map_err(Failure::permanent)?, self.database);
        let deletion = to_command(&[b"DEL", key]);
        let mut has_part = false;
        let result = self.retry(|worker, _| {
            database.into_iter().try_for_each(|database| worker.prepare(database))?;
            worker.run_step(key, to_command(&[b"DEL", &staged.name]))?;
            if staged.is_string() {
                match worker.set_whole(staged, key) {
                    Err(failure) if failure.is(ErrorKind::RequestTooLarge) => {}
                    result => return result,
                }
            }
            has_part = true;
            worker.run_steps(key, &[deletion.clone(), plan.first()])?;
            plan.assembly.iter().try_for_each(|assembly| worker.complete(assembly, key))
        });
        if result.is_err() && has_part {
            // If this deletion fails too, the partial value expires by the staging TTL.
            _ = self.call(&deletion);
        }
        result.map_err(|failure| Failure { is_transient: false, ..failure })
    }

    /// Sends a string in one SET, without holding all of it in memory.
    fn set_whole(&mut self, string: &Assembly<'_>, key: &[u8]) -> Result<(), Failure> {
        let address = self.target.address.clone();
        let broken = |error| Failure::broken(&address, &error);
        // Take the connection out, so that it is dropped if only a part of the command gets sent.
        let mut connection =
            self.connection.take().ok_or_else(|| broken(io::ErrorKind::NotConnected.into()))?;
        let sent = string.emit_set(&mut |bytes| connection.send(bytes).map_err(|it| Stopped(broken(it))));
        sent.map_err(|Stopped(failure)| failure)?;
        let reply = connection.receive().map_err(broken)?;
        self.connection = Some(connection);
        self.require_success(key, &to_command(&[b"SET"]), &reply)
    }

    fn send_chunks(&mut self, assembly: &Assembly<'_>, key: &[u8]) -> Result<Option<LengthCheck>, Failure> {
        let (mut pipeline, mut pipeline_bytes) = (Vec::new(), 0);
        let emitted = assembly.emit_chunks(&mut |command| {
            let bytes: usize = command.iter().map(Vec::len).sum();
            if pipeline_bytes + bytes > PIPELINE_BYTES {
                self.run_steps(key, &std::mem::take(&mut pipeline)).map_err(Stopped)?;
                pipeline_bytes = 0;
            }
            pipeline_bytes += bytes;
            pipeline.push(command);
            Ok(())
        });
        let check = emitted.map_err(|Stopped(failure)| failure)?;
        self.run_steps(key, &pipeline).map(|_| check)
    }

    /// Fails, and deletes the staging key, unless that key has all elements.
    fn check_length(
        &mut self,
        check: LengthCheck,
        assembly: &Assembly<'_>,
        key: &[u8],
    ) -> Result<(), Failure> {
        let length = match self.run_step(key, check.command)? {
            Frame::Integer(length) => length.unsigned_abs(),
            _ => 0,
        };
        if check.lengths.contains(&length) {
            return Ok(());
        }
        self.call(&to_command(&[b"DEL", &assembly.name]))?;
        Err(Failure::permanent(format!(
            "the large key {} has arrived with a length of {} instead of {}, and was left out. Its staging key \
             was evicted or changed meanwhile, or the source repeats an element",
            quoted(key),
            grouped(length),
            grouped(*check.lengths.end())
        )))
    }

    /// Gives the staging key its name. Returns false if the key already exists.
    fn rename(&mut self, key: &[u8], mut command: Command) -> Result<bool, Failure> {
        let reply = self.call(&command)?;
        match reply.error_kind() {
            // The key has expired during assembly.
            Some(ErrorKind::NoSuchKey) => Ok(true),
            // An available database has no RENAMENX. The key didn't exist a moment ago.
            Some(ErrorKind::NeedsConsistency) if command[0] == b"RENAMENX" => {
                command[0] = b"RENAME".to_vec();
                self.rename(key, command)
            }
            _ => self.require_success(key, &command, &reply).map(|()| reply != Frame::Integer(0)),
        }
    }

    fn run_step(&mut self, key: &[u8], command: Command) -> Result<Frame, Failure> {
        Ok(self.run_steps(key, &[command])?.remove(0))
    }

    /// Sends commands for `key` as a pipeline, and fails if one of them fails.
    fn run_steps(&mut self, key: &[u8], commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        let replies = self.call_all(commands)?;
        commands
            .iter()
            .zip(&replies)
            .try_for_each(|(command, reply)| self.require_success(key, command, reply))?;
        Ok(replies)
    }

    fn require_success(&self, key: &[u8], command: &Command, reply: &Frame) -> Result<(), Failure> {
        let Some(error) = reply.error() else { return Ok(()) };
        Err(Failure::explained(&self.target.address, &error, || {
            let (name, key) = (quoted(&command[0]), quoted(key));
            format!(
                "{name} was rejected while the large key {key} was assembled under a staging key: {error}"
            )
        }))
    }
}
