//! Those who are told things without asking. Each listens to a channel on which all of them publish, and keeps what it has read of counters
//! that all of them raise, until it hears that they have changed (CLIENT TRACKING). Counters are in use for a moment only: so an
//! invalidation that is lost isn't made good by the next.

use super::crew::{Sending, Trade};
use super::{MILLI, speech};
use crate::history::{Fate, History, Listener, Outcome, Published};
use node::resp::Frame;

const WORKERS: usize = 4;
/// For so long a counter is in use.
const IN_USE: u64 = 400 * MILLI;
/// What a connection begins with, one after the other. The database is theirs alone: others count their keys.
const OPENING: [&str; 4] = ["HELLO 3", "SELECT 7", "CLIENT TRACKING ON", "SUBSCRIBE news"];

/// The trade.
#[derive(Debug, Default)]
pub struct Listeners {
    /// Who sent each command, and what for, by its number.
    steps: Vec<(usize, What)>,
    stages: [Stage; WORKERS],
}

/// How far a worker's connection is.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// So many commands of the opening are done.
    Opening(usize),
    /// It is this listener of the history.
    Listening(usize),
    /// And has said what it keeps in the end.
    Done(usize),
}

impl Default for Stage {
    fn default() -> Self {
        Stage::Opening(0)
    }
}

#[derive(Clone, Copy, Debug)]
enum What {
    Open,
    /// A message, by its place in the history.
    Publish(usize),
    Raise(u64),
    Read(u64),
    /// Behind its answer nothing is on its way any more.
    Last,
}

impl Listeners {
    fn put(&mut self, worker: usize, command: &str, what: What, to: &mut Sending) {
        speech::put(&mut to.bytes, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        to.commands.push(self.steps.len());
        self.steps.push((worker, what));
    }
}

fn number(frame: &Frame) -> Result<u64, String> {
    let digits = frame.as_bytes().and_then(|digits| std::str::from_utf8(digits).ok());
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| format!("nobody has written {frame:?}"))
}

impl Trade for Listeners {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, to: &mut Sending) {
        to.rest = to.rng.below(100) * MILLI;
        let by = match self.stages[worker] {
            Stage::Opening(done) => return self.put(worker, OPENING[done], What::Open, to),
            Stage::Listening(listener) | Stage::Done(listener) => listener,
        };
        let (news, counter) = (&mut history.news, now / IN_USE);
        for _ in 0..to.rng.between(1, 3) {
            match to.rng.below(4) {
                0 => {
                    let message = news.published.len();
                    news.published.push(Published { by, called: now, fate: Fate::Unknown });
                    self.put(worker, &format!("PUBLISH news {message}"), What::Publish(message), to);
                }
                1 => self.put(worker, &format!("INCR {counter}"), What::Raise(counter), to),
                _ => self.put(worker, &format!("GET {counter}"), What::Read(counter), to),
            }
        }
    }

    fn last(&mut self, worker: usize, _: u64, _: &mut History, to: &mut Sending) {
        if let Stage::Listening(_) = self.stages[worker] {
            self.put(worker, "PING", What::Last, to);
        }
    }

    fn has_read_everything(&self, _: &History) -> bool {
        !self.stages.iter().any(|stage| matches!(stage, Stage::Listening(_)))
    }

    fn answered(
        &mut self,
        command: usize,
        frame: Frame,
        now: u64,
        history: &mut History,
    ) -> Result<bool, String> {
        let ((worker, what), news) = (self.steps[command], &mut history.news);
        if let Frame::Error(_) = frame {
            match (what, speech::outcome_of(frame)) {
                (What::Publish(message), Outcome::Refused) => news.published[message].fate = Fate::Refused,
                (_, Outcome::Refused | Outcome::Unknown) => {}
                (_, other) => return Err(format!("{what:?} was answered {other:?}")),
            }
            return Ok(false);
        }
        let stage = &mut self.stages[worker];
        match (what, *stage, frame) {
            (What::Open, Stage::Opening(done), _) if done + 1 < OPENING.len() => {
                *stage = Stage::Opening(done + 1)
            }
            (What::Open, _, Frame::Push(_)) => {
                *stage = Stage::Listening(news.listeners.len());
                news.listeners.push(Listener { since: now, ..Listener::default() });
            }
            (What::Publish(message), _, Frame::Integer(_)) => news.published[message].fate = Fate::Done,
            (What::Raise(counter), _, Frame::Integer(count)) => {
                let highest = news.counts.entry(counter).or_default();
                *highest = count.unsigned_abs().max(*highest);
            }
            (What::Read(counter), Stage::Listening(listener), frame) => {
                let count = if frame == Frame::Null { 0 } else { number(&frame)? };
                // A cache wouldn't have asked again: what it has stays until it is told otherwise.
                news.listeners[listener].kept.entry(counter).or_insert(count);
            }
            (What::Last, Stage::Listening(listener), _) => {
                *stage = Stage::Done(listener);
                news.listeners[listener].stayed = true;
            }
            (what, stage, frame) => {
                return Err(format!("{what:?} of who is {stage:?} was answered {frame:?}"));
            }
        }
        Ok(true)
    }

    fn pushed(&mut self, worker: usize, parts: &[Frame], history: &mut History) -> Result<bool, String> {
        let kind = parts.first().and_then(Frame::as_bytes).unwrap_or_default();
        let (Stage::Listening(listener) | Stage::Done(listener)) = self.stages[worker] else {
            // It keeps nothing yet; and SUBSCRIBE is answered in this form.
            return Ok(kind == b"invalidate");
        };
        let listener = &mut history.news.listeners[listener];
        match (kind, parts) {
            (b"message", [_, _, message]) => listener.heard.push(number(message)? as usize),
            (b"invalidate", [_, Frame::Null]) => listener.kept.clear(),
            (b"invalidate", [_, Frame::Array(keys)]) => {
                for key in keys {
                    listener.kept.remove(&number(key)?);
                }
            }
            _ => return Err(format!("a listener was told {parts:?}")),
        }
        Ok(true)
    }

    // Its fate was unknown from the beginning.
    fn lost(&mut self, _: usize, _: bool, _: u64, _: &mut History) {}

    fn went(&mut self, worker: usize) {
        self.stages[worker] = Stage::default();
    }

    fn said_in_vain(&mut self, _: Frame, _: &mut History) {}
}
