//! The messages that wait for one link.
//!
//! While the link keeps up, frames leave whole and in order. Otherwise they are split by [`Flow`]: heartbeats
//! go first, and the other flows take turns with one fragment each. A peer that doesn't accept fragments gets
//! whole messages in the same turns.

use crate::frame::{self, Fragment};
use crate::outgoing::Outgoing;
use base::OrdMap;
use bytes::Bytes;
use node::flow::{Flow, split_by_flow};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Bound;

/// The most that one flow sends in its turn, and about the most that a heartbeat waits for.
pub(super) const FRAGMENT_BYTES: usize = 256 << 10;
/// One call of `write` writes about this much at most, so that a fast reader can't monopolize the engine.
const WRITE_BYTES_MAX: usize = 2 << 20;
/// Once this many bytes are queued, a flow with `FLOW_BYTES_MAX` behind its first message drops further
/// messages. The protocols above recover from the loss.
const CONGESTED_BYTES: usize = 64 << 20;
const FLOW_BYTES_MAX: usize = 4 << 20;
/// With this many bytes queued, all messages but heartbeats are dropped.
const QUEUED_BYTES_MAX: usize = frame::INCOMPLETE_BYTES_MAX - frame::BYTES_MAX;

/// The state of a queue after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// The queue is empty.
    All,
    /// The socket takes no more.
    SocketFull,
    /// The call has reached its limit, and the socket may take more.
    Part,
}

/// The output of one connection.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    /// Frames whose order is final.
    framed: Outgoing,
    /// The flows that aren't empty.
    flows: OrdMap<Flow, FlowQueue>,
    /// The bytes in all flows. A message counts until its last fragment is framed.
    flow_bytes: usize,
    last_turn: Option<Flow>,
    /// The id of the last fragmented message.
    last_id: u32,
    accepts_fragments: bool,
    /// The bytes that must still be written before the wait of `await_drain` is over.
    drain_bytes: Option<usize>,
}

#[derive(Debug, Default)]
struct FlowQueue {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// If the first message is being sent in fragments: its id, and how many of its bytes are framed.
    begun: Option<(u32, usize)>,
}

impl SendQueue {
    /// Records that the peer reassembles fragments.
    pub(super) fn allow_fragments(&mut self) {
        self.accepts_fragments = true;
    }

    /// The number of queued bytes.
    pub(super) fn bytes(&self) -> usize {
        self.framed.bytes() + self.flow_bytes
    }

    /// Queues the messages of a frame. Returns false if any was dropped.
    pub(super) fn push(&mut self, body: Bytes) -> bool {
        if self.flows.is_empty() && self.framed.bytes() + body.len() <= FRAGMENT_BYTES {
            push_frame(&mut self.framed, body);
            return true;
        }
        let mut is_complete = true;
        for (flow, messages) in split_by_flow(&body) {
            if self.is_full(flow) {
                is_complete = false;
                continue;
            }
            let queue = self.flows.entry(flow).or_default();
            queue.bytes += messages.len();
            self.flow_bytes += messages.len();
            queue.messages.push_back(messages);
        }
        is_complete
    }

    /// Begins to wait until as many bytes are written as are queued now. With other traffic, the queue may
    /// never be empty.
    pub(super) fn await_drain(&mut self) {
        self.drain_bytes = Some(self.bytes());
    }

    /// Whether the wait that `await_drain` has begun is over.
    pub(super) fn is_drained(&self) -> bool {
        self.drain_bytes.is_some_and(|bytes| bytes == 0 || self.bytes() == 0)
    }

    /// Like `is_drained`, but returns true only once for each call of `await_drain`.
    pub(super) fn take_drained(&mut self) -> bool {
        self.is_drained() && self.drain_bytes.take().is_some()
    }

    /// Queues an empty frame ahead of all flows.
    pub(super) fn push_keepalive(&mut self) {
        push_frame(&mut self.framed, Bytes::new());
    }

    /// Writes as [`Outgoing::write`] does, up to a limit.
    pub(super) fn write(
        &mut self,
        scratch: &mut Vec<u8>,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<Written> {
        let mut written = 0;
        while written < WRITE_BYTES_MAX {
            while self.framed.bytes() < FRAGMENT_BYTES
                && let Some(flow) = self.next_turn()
            {
                self.frame_next(flow);
            }
            let framed = self.framed.bytes();
            written += framed;
            self.framed.write(scratch, &mut write)?;
            self.drain_bytes =
                self.drain_bytes.map(|bytes| bytes.saturating_sub(framed - self.framed.bytes()));
            if !self.framed.is_empty() {
                return Ok(Written::SocketFull);
            }
            if self.flows.is_empty() {
                return Ok(Written::All);
            }
        }
        Ok(Written::Part)
    }

    fn is_full(&self, flow: Flow) -> bool {
        let behind_first = self.flows.get(&flow).map_or(0, |queue| queue.bytes - queue.messages[0].len());
        self.bytes() >= CONGESTED_BYTES && behind_first >= FLOW_BYTES_MAX
            || self.bytes() >= QUEUED_BYTES_MAX && flow != Flow::Heartbeats
    }

    fn next_turn(&mut self) -> Option<Flow> {
        let first = *self.flows.keys().next()?;
        if first == Flow::Heartbeats {
            return Some(first);
        }
        let after = self.last_turn.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.flows.range((after, Bound::Unbounded)).next().map_or(first, |(flow, _)| *flow);
        self.last_turn = Some(next);
        Some(next)
    }

    /// Frames the flow's first message, or its next fragment.
    fn frame_next(&mut self, flow: Flow) {
        let queue = self.flows.get_mut(&flow).expect("only a flow with messages has a turn");
        let message = queue.messages[0].clone();
        let length = message.len();
        if length <= FRAGMENT_BYTES || !self.accepts_fragments {
            push_frame(&mut self.framed, message);
        } else {
            let (id, start) = queue.begun.take().unwrap_or_else(|| {
                self.last_id = self.last_id.wrapping_add(1);
                (self.last_id, 0)
            });
            let end = length.min(start + FRAGMENT_BYTES);
            let part = message.slice(start..end);
            self.framed.push(Bytes::copy_from_slice(&Fragment { id, length }.header(&part)));
            self.framed.push(part);
            if end < length {
                queue.begun = Some((id, end));
                return;
            }
        }
        queue.messages.pop_front();
        queue.bytes -= length;
        self.flow_bytes -= length;
        if queue.messages.is_empty() {
            self.flows.remove(&flow);
        }
    }
}

fn push_frame(to: &mut Outgoing, body: Bytes) {
    to.push(Bytes::copy_from_slice(&frame::header(&body)));
    to.push(body);
}

#[cfg(test)]
mod tests;
