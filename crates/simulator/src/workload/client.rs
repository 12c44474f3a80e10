//! The state of one simulated client: its connection and its commands in flight.

use crate::history::Scan;
use crate::world::MILLI;
use base::Rng;
use resp::{Frame, FrameError};
use std::collections::VecDeque;

/// A client. `P` records the purpose of a command.
#[derive(Debug)]
pub struct Client<P> {
    /// The client's own random number generator.
    pub rng: Rng,
    /// The host that the client connects to.
    pub host: usize,
    /// Whether the client has a connection.
    pub connected: bool,
    /// Received bytes that aren't a complete reply yet.
    input: Vec<u8>,
    /// The commands in flight, oldest first.
    pub pending: VecDeque<Pending<P>>,
    /// The token of the client's current timer. Earlier timers are ignored.
    pub timer: u64,
    /// The timeout for the commands in flight.
    pub timeout: u64,
    /// When the client last received a reply.
    pub last_reply: u64,
    /// When the client last had a successful command.
    pub succeeded: Option<u64>,
}

/// A command in flight.
#[derive(Clone, Debug)]
pub struct Pending<P> {
    /// The command's purpose.
    pub purpose: P,
    /// When the command was sent.
    pub sent: u64,
}

/// The purpose of a base client's command, with its index in the history.
#[derive(Clone, Debug)]
pub enum Purpose {
    /// A command on a key family: the family, and the index within it.
    Family(usize, usize),
    /// INCR of the counter.
    Counter(usize),
    /// APPEND of a fragment.
    Fragment(usize),
    /// SET of a write-once key.
    WriteOnce(u32),
    /// SET of a TTL key.
    TtlWrite(usize),
    /// GET of a TTL key.
    TtlRead(usize),
    /// One step of a SCAN.
    Scan,
    /// KEYS.
    Keys,
    /// DBSIZE.
    DbSize,
    /// A final read.
    Final(Final),
}

/// The target of a final read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Final {
    /// All keys of a family.
    Family(usize),
    /// The counter.
    Counter,
    /// The key with the appended fragments.
    Fragments,
    /// A write-once key.
    WriteOnce(u32),
}

/// A SCAN in progress.
#[derive(Clone, Debug)]
pub struct ScanState {
    /// The cursor for the next step.
    pub cursor: Vec<u8>,
    /// The results so far.
    pub scan: Scan,
}

impl<P> Client<P> {
    /// Records a reply at `now`, and returns the command that it answers.
    pub fn pop_pending(&mut self, now: u64) -> Option<Pending<P>> {
        self.last_reply = now;
        self.pending.pop_front()
    }

    /// The time since which the client has waited for its next reply. A pipelined command's timeout starts
    /// when its predecessor is answered.
    pub fn waits_since(&self) -> Option<u64> {
        self.pending.front().map(|oldest| oldest.sent.max(self.last_reply))
    }

    /// A client that isn't connected yet.
    pub fn new(rng: Rng, host: usize) -> Self {
        Self {
            rng,
            host,
            connected: false,
            input: Vec::new(),
            pending: VecDeque::new(),
            timer: 0,
            timeout: 0,
            last_reply: 0,
            succeeded: None,
        }
    }

    /// Draws the pause between a reply and the client's next command.
    pub fn draw_think_time(&mut self) -> u64 {
        match self.rng.below(10) {
            0..=3 => self.rng.between(1, 10) * MILLI,
            4..=8 => self.rng.between(10, 150) * MILLI,
            _ => self.rng.between(100, 600) * MILLI,
        }
    }

    /// Buffers bytes from the host.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Parses the next complete reply.
    pub fn reply(&mut self) -> Result<Option<Frame>, FrameError> {
        if self.input.is_empty() {
            return Ok(None);
        }
        Ok(Frame::parse(&self.input)?.map(|(frame, used)| {
            self.input.drain(..used);
            frame
        }))
    }

    /// Resets the connection state, and returns the commands that were in flight.
    pub fn disconnect(&mut self) -> VecDeque<Pending<P>> {
        self.connected = false;
        self.input.clear();
        std::mem::take(&mut self.pending)
    }
}
