//! Queues with blocking pops. One queue has one producer and one consumer, and its order is checked. Two more
//! are shared by a producer, two consumers and a mover. The last two get rare bursts, for which several
//! consumers wait. Some blocked clients disconnect, mostly just as an element arrives. Some consumers
//! send several pops at once.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec, finish, operation};
use crate::history::{History, ORDERED, Operation, Outcome, QUEUES, QueueAction, QueueIndex, Reply};
use resp::Frame;

const ORDERED_PRODUCER: usize = 0;
const PRODUCER: usize = 1;
const ORDERED_CONSUMER: usize = 2;
const MOVER: usize = 5;
/// The workers that may disconnect while blocked.
const FLAKY: std::ops::RangeInclusive<usize> = 3..=MOVER;
const BURST_PRODUCER: usize = 6;
const BURST_CONSUMERS: std::ops::RangeInclusive<usize> = 7..=11;

/// The queues that get bursts.
const BURSTY: [QueueIndex; 2] = [3, 4];

/// The two shared queues.
const SHARED: [QueueIndex; 2] = [1, 2];

/// The queue workload.
#[derive(Debug)]
pub struct Queues {
    /// True if the queues have separate slots, false if they share one.
    pub cross_shard: bool,
}

impl Queues {
    fn push(&self, worker: usize, queue: QueueIndex, now: u64, history: &mut History, out: &mut Submission) {
        let calls = &mut history.queues.calls;
        let element = calls.len();
        codec::put(
            &mut out.bytes,
            &[b"RPUSH", &codec::queue_key(queue, self.cross_shard), element.to_string().as_bytes()],
        );
        let after = out.commands.last().copied();
        calls.push(Operation { after, ..operation(worker, QueueAction::Push(queue), now) });
        out.commands.push(element);
    }

    /// Pushes a burst: a few elements, or so many that the leader lets new consumers overtake the woken
    /// consumers.
    fn push_burst(&self, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.between(500, 2_500) * MILLI;
        let count = if out.rng.chance(1, 10) { 80 } else { out.rng.between(2, 7) };
        let (queue, is_mixed) = (out.rng.below(2) as usize, count < 80 && out.rng.chance(1, 2));
        for nth in 0..count as usize {
            let queue = if is_mixed { (queue + nth) % 2 } else { queue };
            self.push(BURST_PRODUCER, BURSTY[queue], now, history, out);
        }
        if out.rng.chance(1, 2) {
            let who = out.rng.between(*BURST_CONSUMERS.start() as u64, *BURST_CONSUMERS.end() as u64);
            out.disconnect = Some((who as usize, out.rng.between(100, 8_000) * MILLI / 1_000));
        }
    }

    fn block(
        &self,
        worker: usize,
        action: QueueAction,
        now: u64,
        history: &mut History,
        out: &mut Submission,
    ) {
        let mut seconds = *out.rng.pick(&["0.05", "0.4", "1", "1.5", "2", "0"]).unwrap_or(&"1");
        if BURST_CONSUMERS.contains(&worker) {
            seconds = "3";
        }
        let flaky = FLAKY.contains(&worker);
        if seconds == "0" && !flaky {
            seconds = "1";
        }
        let millis = (seconds.parse::<f64>().unwrap_or(0.0) * 1_000.0) as u64;
        out.block_time = out.block_time.max(millis * MILLI);
        if flaky && (millis == 0 || out.rng.chance(1, 6)) {
            out.timeout = Some(out.rng.between(50, 2_500) * MILLI);
        }
        let mut args: Vec<Vec<u8>> = Vec::new();
        match &action {
            QueueAction::Move(from, into) => {
                let ends = [b"LEFT".to_vec(), b"RIGHT".to_vec()];
                if out.rng.chance(1, 3) {
                    // Use the non-blocking LMOVE.
                    out.block_time = 0;
                    seconds = "";
                }
                let name = if seconds.is_empty() { b"LMOVE".to_vec() } else { b"BLMOVE".to_vec() };
                args.extend([
                    name,
                    codec::queue_key(*from, self.cross_shard),
                    codec::queue_key(*into, self.cross_shard),
                ]);
                args.extend(ends);
            }
            QueueAction::Pop { queues, left } => {
                args.push(if *left { b"BLPOP".to_vec() } else { b"BRPOP".to_vec() });
                args.extend(queues.iter().map(|&queue| codec::queue_key(queue, self.cross_shard)));
            }
            QueueAction::Push(_) | QueueAction::Remaining(_) => {}
        }
        out.blocks = !seconds.is_empty();
        if out.blocks {
            args.push(seconds.as_bytes().to_vec());
        }
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let after = out.commands.last().copied();
        out.push(history.queues.calls.len(), &args);
        history.queues.calls.push(Operation { after, ..operation(worker, action, now) });
    }
}

impl PoolWorkload for Queues {
    fn workers(&self) -> usize {
        BURST_CONSUMERS.end() + 1
    }

    fn times_wakeups(&self) -> bool {
        true
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        match worker {
            ORDERED_PRODUCER | PRODUCER => {
                out.think_time = out.rng.between(10, 250) * MILLI;
                let queue = if worker == PRODUCER { SHARED[out.rng.below(2) as usize] } else { ORDERED };
                let count = if out.rng.chance(1, 4) { out.rng.between(2, 4) } else { 1 };
                (0..count).for_each(|_| self.push(worker, queue, now, history, out));
                if worker == PRODUCER && out.rng.chance(1, 3) {
                    let who = out.rng.between(*FLAKY.start() as u64, *FLAKY.end() as u64) as usize;
                    out.disconnect = Some((who, out.rng.between(100, 8_000) * MILLI / 1_000));
                }
            }
            ORDERED_CONSUMER => {
                out.think_time = out.rng.below(20) * MILLI;
                for _ in 0..if out.rng.chance(1, 4) { out.rng.between(2, 4) } else { 1 } {
                    let pop = QueueAction::Pop { queues: vec![ORDERED], left: true };
                    self.block(worker, pop, now, history, out);
                }
            }
            BURST_PRODUCER => self.push_burst(now, history, out),
            _ if BURST_CONSUMERS.contains(&worker) => {
                out.think_time = out.rng.below(20) * MILLI;
                let queues = [&BURSTY[..1], &BURSTY[1..], &BURSTY[..]][worker % 3].to_vec();
                self.block(worker, QueueAction::Pop { queues, left: true }, now, history, out);
            }
            MOVER => {
                out.think_time = out.rng.below(200) * MILLI;
                self.block(worker, QueueAction::Move(SHARED[0], SHARED[1]), now, history, out);
            }
            _ if !self.cross_shard && out.rng.chance(1, 3) => {
                // The pause lets elements gather, so that some pops of the pipeline find data.
                out.think_time = out.rng.below(600) * MILLI;
                for _ in 0..out.rng.between(2, 5) {
                    let queues = vec![SHARED[out.rng.below(2) as usize]];
                    let pop = QueueAction::Pop { queues, left: out.rng.chance(1, 2) };
                    self.block(worker, pop, now, history, out);
                }
            }
            _ => {
                out.think_time = out.rng.below(40) * MILLI;
                let mut queues = SHARED.to_vec();
                if out.rng.chance(1, 3) {
                    queues.reverse();
                }
                let left = out.rng.chance(1, 2);
                self.block(worker, QueueAction::Pop { queues, left }, now, history, out);
            }
        }
    }

    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if worker != ORDERED_PRODUCER {
            return;
        }
        for queue in 0..QUEUES as QueueIndex {
            if remaining(history, queue).is_none() {
                out.push(
                    history.queues.calls.len(),
                    &[&b"LRANGE"[..], &codec::queue_key(queue, self.cross_shard), b"0", b"-1"],
                );
                history.queues.calls.push(operation(worker, QueueAction::Remaining(queue), now));
            }
        }
    }

    fn final_reads_done(&self, history: &History) -> bool {
        (0..QUEUES as QueueIndex).all(|queue| remaining(history, queue).is_some())
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let outcome = codec::outcome_of(frame);
        let call = &mut history.queues.calls[command];
        let done = match (&call.action, &outcome) {
            (QueueAction::Push(_), Outcome::Done(Reply::Integer(_)))
            | (QueueAction::Remaining(_), Outcome::Done(Reply::Values(_)))
            | (QueueAction::Pop { .. }, Outcome::Done(Reply::Values(_) | Reply::Nil))
            | (QueueAction::Move(..), Outcome::Done(Reply::Value(_) | Reply::Nil)) => true,
            (action, Outcome::Done(reply)) => return Err(format!("{action:?} was answered {reply:?}")),
            _ => false,
        };
        history.unknown += u64::from(outcome == Outcome::Unknown);
        finish(call, outcome, now);
        Ok(done)
    }

    fn handle_no_reply(&mut self, command: usize, abandoned: bool, now: u64, history: &mut History) {
        finish(&mut history.queues.calls[command], Outcome::Unknown, now);
        if abandoned {
            history.queues.abandoned.insert(command);
        }
    }

    fn handle_undelivered(&mut self, frame: Frame, history: &mut History) {
        if let Outcome::Done(reply) = codec::outcome_of(frame) {
            history.queues.undelivered.push(reply);
        }
    }
}

/// The elements left in a queue at the end, if the final read succeeded.
pub fn remaining(history: &History, queue: QueueIndex) -> Option<&[Option<Vec<u8>>]> {
    history.queues.calls.iter().rev().find_map(|call| match (&call.action, &call.outcome) {
        (QueueAction::Remaining(of), Outcome::Done(Reply::Values(values))) if *of == queue => {
            Some(&values[..])
        }
        _ => None,
    })
}
