//! Consoles, which poll their node with SIHAI GATHER.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use crate::history::gathers::{Gather, Topic};
use resp::Frame;

/// The longest allowed wait for a reply: a starting node first waits for its ACL users, and then for its
/// peers.
const REPLY_MAX: u64 = 3_000 * MILLI;

/// The console workload.
#[derive(Debug, Default)]
pub struct Gathers {
    /// The topic of each command and when it was sent, by command id.
    sent: Vec<(Topic, u64)>,
}

impl PoolWorkload for Gathers {
    fn workers(&self) -> usize {
        2
    }

    fn next(&mut self, _: usize, now: u64, _: &mut History, out: &mut Submission) {
        let (topic, name) = match out.rng.below(8) {
            0 => (Topic::History, "HISTORY"),
            1 => (Topic::Transactions, "TRANSACTIONS"),
            2 => (Topic::SlowLog, "SLOWLOG"),
            3 => (Topic::Clients, "CLIENTS"),
            _ => (Topic::Status, "STATUS"),
        };
        out.push(self.sent.len(), &[&b"SIHAI"[..], b"GATHER", name.as_bytes()]);
        self.sent.push((topic, now));
        out.reply_max = REPLY_MAX;
        out.think_time = out.rng.between(1, 1_000) * MILLI;
        if out.rng.chance(1, 8) {
            out.timeout = Some(out.rng.below(5) * MILLI);
        }
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let (topic, called) = self.sent[command];
        match frame {
            Frame::Bulk(json) => history.gathers.push(Gather { topic, called, returned: now, json }),
            Frame::Error(text) if text.starts_with(b"LOADING") => return Ok(false),
            other => return Err(format!("SIHAI GATHER {topic:?} was answered {other:?}")),
        }
        Ok(true)
    }
}
