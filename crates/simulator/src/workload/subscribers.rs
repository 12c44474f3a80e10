//! Pub/sub and client-side caching. All workers subscribe and publish to one channel, and cause
//! keyspace events. They also increment counters, and cache the values they read until these are invalidated
//! (CLIENT TRACKING). Each counter is used only briefly, so that a later invalidation can't mask a lost one.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::{History, Outcome, Published, Status, Subscriber};
use resp::Frame;

const WORKERS: usize = 4;
/// How long each counter is in use.
const IN_USE: u64 = 400 * MILLI;
/// The first commands of a connection, sent one at a time. The database is separate, because other checkers
/// count the keys of database 0.
const HANDSHAKE: [&str; 5] =
    ["HELLO 3", "SELECT 7", "CLIENT TRACKING ON", "SUBSCRIBE __keyevent@7__:json.set", "SUBSCRIBE news"];
/// Enables the keyspace events of JSON documents, which few other workloads write.
const ENABLE_EVENTS: &str = "CONFIG SET notify-keyspace-events Ed";

/// The pub/sub and tracking workload.
#[derive(Debug, Default)]
pub struct Subscribers {
    /// The worker and purpose of each command, by command id.
    steps: Vec<(usize, Purpose)>,
    stages: [Stage; WORKERS],
    has_events: bool,
}

/// The stage of a worker's connection.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// This many handshake commands have succeeded.
    Handshake(usize),
    /// Subscribed, with this index among the history's subscribers.
    Subscribed(usize),
    /// The connection's final PING has been answered, so its cache is final.
    Done(usize),
}

impl Default for Stage {
    fn default() -> Self {
        Stage::Handshake(0)
    }
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Handshake,
    EnableEvents,
    /// A message or a keyspace event, by its index in the history.
    Publish(usize),
    Increment(u64),
    Read(u64),
    /// The final PING. No push is in flight once it is answered.
    Final,
}

impl Subscribers {
    fn put(&mut self, worker: usize, command: &str, purpose: Purpose, out: &mut Submission) {
        out.push_line(self.steps.len(), command);
        self.steps.push((worker, purpose));
    }
}

fn number(frame: &Frame) -> Result<u64, String> {
    let digits = frame.as_bytes().and_then(|digits| std::str::from_utf8(digits).ok());
    digits
        .and_then(|digits| digits.trim_start_matches('e').parse().ok())
        .ok_or_else(|| format!("nobody has written {frame:?}"))
}

impl PoolWorkload for Subscribers {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.below(100) * MILLI;
        let by = match self.stages[worker] {
            Stage::Handshake(0) if worker == 0 && !self.has_events => {
                return self.put(worker, ENABLE_EVENTS, Purpose::EnableEvents, out);
            }
            Stage::Handshake(done) => return self.put(worker, HANDSHAKE[done], Purpose::Handshake, out),
            Stage::Subscribed(subscriber) | Stage::Done(subscriber) => subscriber,
        };
        let (pubsub, counter) = (&mut history.pubsub, now / IN_USE);
        for _ in 0..out.rng.between(1, 3) {
            let (message, status) = (pubsub.published.len(), Status::Unknown);
            match out.rng.below(5) {
                0 => {
                    pubsub.published.push(Published { by: Some(by), called: now, status });
                    self.put(worker, &format!("PUBLISH news {message}"), Purpose::Publish(message), out);
                }
                4 if self.has_events => {
                    pubsub.published.push(Published { by: None, called: now, status });
                    self.put(worker, &format!("JSON.SET e{message} $ 1"), Purpose::Publish(message), out);
                }
                1 => self.put(worker, &format!("INCR {counter}"), Purpose::Increment(counter), out),
                _ => self.put(worker, &format!("GET {counter}"), Purpose::Read(counter), out),
            }
        }
    }

    fn next_final(&mut self, worker: usize, _: u64, _: &mut History, out: &mut Submission) {
        if let Stage::Subscribed(_) = self.stages[worker] {
            self.put(worker, "PING", Purpose::Final, out);
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        !self.stages.iter().any(|stage| matches!(stage, Stage::Subscribed(_)))
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let ((worker, purpose), pubsub) = (self.steps[command], &mut history.pubsub);
        if let Frame::Error(_) = frame {
            match (purpose, codec::outcome_of(frame)) {
                (Purpose::Publish(message), Outcome::Rejected) => {
                    pubsub.published[message].status = Status::Rejected
                }
                (_, Outcome::Rejected | Outcome::Unknown) => {}
                (_, other) => return Err(format!("{purpose:?} was answered {other:?}")),
            }
            return Ok(false);
        }
        let stage = &mut self.stages[worker];
        match (purpose, *stage, frame) {
            (Purpose::Handshake, Stage::Handshake(done), _) if done + 1 < HANDSHAKE.len() => {
                *stage = Stage::Handshake(done + 1)
            }
            (Purpose::Handshake, _, Frame::Push(_)) => {
                *stage = Stage::Subscribed(pubsub.subscribers.len());
                pubsub.subscribers.push(Subscriber { since: now, ..Subscriber::default() });
            }
            (Purpose::EnableEvents, ..) => self.has_events = true,
            (Purpose::Publish(message), _, Frame::Integer(_) | Frame::Simple(_)) => {
                pubsub.published[message].status = Status::Done
            }
            (Purpose::Increment(counter), _, Frame::Integer(count)) => {
                let highest = pubsub.counts.entry(counter).or_default();
                *highest = count.unsigned_abs().max(*highest);
            }
            (Purpose::Read(counter), Stage::Subscribed(subscriber), frame) => {
                let count = if frame == Frame::Null { 0 } else { number(&frame)? };
                // A real cache wouldn't have read again, so the first value stays until it is invalidated.
                pubsub.subscribers[subscriber].cached.entry(counter).or_insert(count);
            }
            (Purpose::Final, Stage::Subscribed(subscriber), _) => {
                *stage = Stage::Done(subscriber);
                pubsub.subscribers[subscriber].stayed = true;
            }
            (purpose, stage, frame) => {
                return Err(format!("{purpose:?} at stage {stage:?} was answered {frame:?}"));
            }
        }
        Ok(true)
    }

    fn handle_push(&mut self, worker: usize, parts: &[Frame], history: &mut History) -> Result<bool, String> {
        let kind = parts.first().and_then(Frame::as_bytes).unwrap_or_default();
        let (Stage::Subscribed(subscriber) | Stage::Done(subscriber)) = self.stages[worker] else {
            // Nothing is cached yet. The other pushes at this stage are the replies to SUBSCRIBE.
            return Ok(kind != b"subscribe");
        };
        let subscriber = &mut history.pubsub.subscribers[subscriber];
        match (kind, parts) {
            (b"message", [_, _, message]) => subscriber.received.push(number(message)? as usize),
            (b"invalidate", [_, Frame::Null]) => subscriber.cached.clear(),
            (b"invalidate", [_, Frame::Array(keys)]) => {
                for key in keys {
                    subscriber.cached.remove(&number(key)?);
                }
            }
            _ => return Err(format!("a subscriber got the unexpected push {parts:?}")),
        }
        Ok(true)
    }

    // The status of a published message is `Unknown` from the start.
    fn handle_no_reply(&mut self, _: usize, _: bool, _: u64, _: &mut History) {}

    fn handle_disconnect(&mut self, worker: usize) {
        self.stages[worker] = Stage::default();
    }
}
