//! An operator who starts a continuous backup, and now and then also takes a single full backup.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use base::UnixMillis;
use resp::Frame;

/// The longest allowed wait for a reply: a start waits for every member to reach the store.
const REPLY_MAX: u64 = 30_000 * MILLI;

/// The backup workload.
#[derive(Debug, Default)]
pub struct Backups {
    is_started: bool,
    is_reading: bool,
    /// The bytes received so far of the backup object that is being read.
    object: Vec<u8>,
}

/// The commands' ids.
const START: usize = 0;
const OPEN: usize = 1;
const READ: usize = 2;
const PING: usize = 3;

impl PoolWorkload for Backups {
    fn workers(&self) -> usize {
        1
    }

    fn next(&mut self, _: usize, _: u64, _: &mut History, out: &mut Submission) {
        (out.reply_max, out.think_time) = (REPLY_MAX, out.rng.between(1, 20) * MILLI);
        let (command, args): (_, &[&[u8]]) = if !self.is_started {
            (out.timeout, out.think_time) = (Some(2_000 * MILLI), 100 * MILLI);
            let full_every_ms: &[u8] = if out.rng.chance(1, 2) { b"7000" } else { b"3600000" };
            let keep_ms: &[u8] = if out.rng.chance(1, 4) { b"10000" } else { b"3600000" };
            (START, &[b"SIHAI", b"BACKUP", b"START", b"/backups", full_every_ms, keep_ms])
        } else if self.is_reading {
            (READ, &[b"SIHAI", b"BACKUP", b"READ"])
        } else if out.rng.chance(1, 10) {
            (OPEN, &[b"SIHAI", b"BACKUP", b"OPEN"])
        } else {
            out.think_time = 700 * MILLI;
            (PING, &[b"PING"])
        };
        out.push(command, args);
    }

    /// Finishes reading a single backup. If it were left half read, the continuous backup couldn't take a
    /// full backup.
    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if self.is_reading {
            self.next(worker, now, history, out);
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        !self.is_reading
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, history: &mut History) -> Handled {
        match (command, frame) {
            (_, Frame::Error(_)) => {
                self.handle_disconnect(0);
                return Ok(false);
            }
            (START, _) => self.is_started = true,
            (OPEN, _) => self.is_reading = true,
            (READ, Frame::Array(piece)) => self.store(&piece, history)?,
            (PING, _) => {}
            (_, other) => return Err(format!("SIHAI BACKUP READ was answered {other:?}")),
        }
        Ok(true)
    }

    fn handle_disconnect(&mut self, _: usize) {
        (self.is_reading, self.object) = (false, Vec::new());
    }
}

impl Backups {
    fn store(&mut self, piece: &[Frame], history: &mut History) -> Result<(), String> {
        let (name, bytes, is_last) = match piece {
            [] => return Ok(()),
            [Frame::Bulk(name), Frame::Bulk(bytes), Frame::Integer(is_last), ..] => (name, bytes, *is_last),
            other => return Err(format!("SIHAI BACKUP READ was answered {other:?}")),
        };
        self.object.extend_from_slice(bytes);
        if is_last == 1 {
            let name = String::from_utf8_lossy(name).into_owned();
            self.is_reading = !name.ends_with(backup::format::MANIFEST);
            history.backups.objects.insert(name, (std::mem::take(&mut self.object).into(), UnixMillis(0)));
        }
        Ok(())
    }
}
