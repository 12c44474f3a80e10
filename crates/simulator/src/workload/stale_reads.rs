//! Clients of a user with bounded staleness read a few counters, and now and then increment one.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use crate::history::stale_reads::{Operation, STALENESS_MS};
use resp::{ErrorKind, Frame};

/// The counters.
pub const KEYS: [&str; 2] = ["stale.a", "stale.b"];

const WORKERS: usize = 4;

/// The workload of stale reads.
#[derive(Debug, Default)]
pub struct StaleReads {
    /// Each command by its id.
    commands: Vec<Purpose>,
    has_user: bool,
    is_configured: bool,
    /// Each worker's connection, once it has logged in. A connection is identified by the id of its AUTH.
    connections: [Option<usize>; WORKERS],
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    CreateUser,
    Configure,
    LogIn(usize),
    /// A GET or an INCR, by its position in the history.
    Operation(usize),
}

impl StaleReads {
    fn put(&mut self, command: &str, purpose: Purpose, out: &mut Submission) {
        out.push_line(self.commands.len(), command);
        self.commands.push(purpose);
    }
}

impl PoolWorkload for StaleReads {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.between(1, 80) * MILLI;
        if !self.has_user {
            return self.put("ACL SETUSER reader on nopass ~* +@all", Purpose::CreateUser, out);
        } else if !self.is_configured {
            let command = format!("CONFIG SET stale-read-users reader stale-read-ms {STALENESS_MS}");
            return self.put(&command, Purpose::Configure, out);
        }
        let Some(connection) = self.connections[worker] else {
            return self.put("AUTH reader none", Purpose::LogIn(worker), out);
        };
        for _ in 0..out.rng.between(1, 4) {
            // Half of the workers never write, and so go on reading when their node is cut off.
            let (key, writes) =
                (out.rng.below(KEYS.len() as u64) as usize, worker.is_multiple_of(2) && out.rng.chance(1, 4));
            let command = format!("{} {}", if writes { "INCR" } else { "GET" }, KEYS[key]);
            self.put(&command, Purpose::Operation(history.stale_reads.len()), out);
            history.stale_reads.push(Operation { connection, key, writes, called: now, reply: None });
        }
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let value = match &frame {
            Frame::Integer(value) => Some(*value),
            Frame::Null => Some(0),
            other => other.as_bytes().and_then(resp::number::parse_integer),
        };
        match (self.commands[command], &frame, value) {
            _ if frame.error_kind().is_some_and(ErrorKind::is_transient) => return Ok(false),
            (Purpose::CreateUser, Frame::Simple(_), _) => self.has_user = true,
            (Purpose::Configure, Frame::Simple(_), _) => self.is_configured = true,
            (Purpose::LogIn(worker), Frame::Simple(_), _) => self.connections[worker] = Some(command),
            // The worker's node may not know the user yet.
            (Purpose::LogIn(_), ..) => return Ok(false),
            (Purpose::Operation(at), _, Some(value)) => history.stale_reads[at].reply = Some((now, value)),
            (purpose, ..) => return Err(format!("{purpose:?} was answered {frame:?}")),
        }
        Ok(true)
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.connections[worker] = None;
    }
}
