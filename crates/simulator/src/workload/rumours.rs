//! Those who count, collect and forget in an available database, each through its own node, whatever the network does: what they are told is
//! done counts in the end, everywhere; and what was taken out stays out.

use super::crew::{Sending, Trade};
use super::{MILLI, speech};
use crate::history::{Deed, DeedAction, Hearsay, History, Outcome, Reply};
use node::resp::Frame;
use std::collections::BTreeSet;

/// Those whose deeds are judged one by one.
const JUDGED: usize = 6;
/// Behind them come those who do anything at all in a database of their own, which only has to come out equal.
const WORKERS: usize = 9;
/// The databases, by name and number.
const DATABASES: [[&[u8]; 2]; 2] = [[b"rumours", b"40"], [b"anything", b"41"]];

/// The trade.
#[derive(Debug, Default)]
pub struct Rumours {
    /// What every command is for, by its number.
    steps: Vec<(usize, What)>,
    /// Who has selected the database.
    inside: [bool; WORKERS],
    /// Members that each worker has put in on its present connection, so that its node knows them.
    known: [Vec<u64>; WORKERS],
    members: u64,
    /// Whether a sync every second is enough, once that is decided.
    every_second: Option<bool>,
    /// Which databases are known to be there.
    declared: [bool; 2],
}

#[derive(Clone, Copy, Debug)]
enum What {
    Declare,
    Select,
    /// What was done, by its place in the history.
    Deed(usize),
    /// Something that only has to come out equal.
    Noise,
    /// The database in which anything happens ends, and another one gets its number.
    Drop,
    /// The last looks: at the counters, and at the members.
    Counters,
    Members,
}

type Answer = Result<bool, String>;

/// Whether an available database may refuse a change with these words: its node has just started, or its disk is full. That others can't
/// be reached is no excuse. That it doesn't know is one only while its own disk hangs: after a pause, that can outlast a client's wait (seed 8001320).
fn is_excuse(error: &str, disk_hangs: bool) -> bool {
    ["LOADING", "TRYAGAIN"].iter().any(|word| error.starts_with(word))
        || (disk_hangs && error.starts_with("UNKNOWN"))
}

/// In which database a worker is.
fn which(worker: usize) -> usize {
    usize::from(worker >= JUDGED)
}

impl Rumours {
    fn put(&mut self, worker: usize, words: &[&[u8]], what: What, to: &mut Sending) {
        speech::put(&mut to.bytes, words);
        to.commands.push(self.steps.len());
        self.steps.push((worker, what));
    }

    /// Whether the worker is where it belongs; otherwise it goes there first.
    fn is_inside(&mut self, worker: usize, to: &mut Sending) -> bool {
        if self.inside[worker] {
            return true;
        }
        let [name, number] = DATABASES[which(worker)];
        if self.declared[which(worker)] || ![0, JUDGED].contains(&worker) {
            self.put(worker, &[b"SELECT", number], What::Select, to);
        } else {
            let words: [&[u8]; 7] = [b"DATABASE", b"CREATE", name, b"MODE", b"available", b"INDEX", number];
            self.put(worker, &words, What::Declare, to);
        }
        to.rest = 100 * MILLI;
        false
    }

    fn noise(&mut self, worker: usize, to: &mut Sending) {
        let any = |most: u64, to: &mut Sending| to.rng.below(most).to_string().into_bytes();
        let (key, field, value) = (any(3, to), any(4, to), any(1_000, to));
        let text = [b"t", &key[..]].concat();
        let hash = [b"h", &key[..]].concat();
        let sorted = [b"z", &key[..]].concat();
        let kinds = if worker < JUDGED { 14 } else { 15 };
        let words: Vec<&[u8]> = match to.rng.below(kinds) {
            0 => vec![b"SET", &text, &value],
            1 => vec![b"SET", &text, &value, b"PX", &value],
            2 => vec![b"INCRBY", &text, &value],
            3 => vec![b"HSET", &hash, &field, &value],
            4 => vec![b"HDEL", &hash, &field],
            5 => vec![b"ZADD", &sorted, &value, &field],
            6 => vec![b"DEL", &hash, &text, &sorted],
            7 => vec![b"PEXPIRE", &sorted, &value],
            8 => vec![b"RENAME", &hash, &text],
            9 => vec![b"HINCRBY", &hash, &field, &value],
            10 => vec![b"ZINCRBY", &sorted, &value, &field],
            11 => vec![b"ZREM", &sorted, &field],
            12 => vec![b"PERSIST", &sorted],
            13 => vec![b"APPEND", &text, &value],
            _ => vec![b"FLUSHDB"],
        };
        self.put(worker, &words, What::Noise, to);
    }
}

impl Trade for Rumours {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, to: &mut Sending) {
        to.rest = to.rng.below(80) * MILLI;
        if !self.is_inside(worker, to) {
            return;
        }
        if worker == JUDGED && self.every_second.is_none() {
            let enough = to.rng.chance(1, 2);
            self.every_second = Some(enough);
            if enough {
                history.rumours.every_second = true;
                let words: [&[u8]; 4] = [b"CONFIG", b"SET", b"appendfsync", b"everysec"];
                return self.put(worker, &words, What::Noise, to);
            }
        }
        if worker == JUDGED && to.rng.chance(1, 100) {
            let words: [&[u8]; 4] = [b"DATABASE", b"DROP", DATABASES[which(worker)][0], b"FORCE"];
            return self.put(worker, &words, What::Drop, to);
        }
        if worker >= JUDGED || to.rng.chance(1, 3) {
            return self.noise(worker, to);
        }
        let action = match to.rng.below(8) {
            0..=3 => DeedAction::Count { counter: to.rng.below(3) as usize, by: to.rng.between(1, 4) as i64 },
            4 | 5 if !self.known[worker].is_empty() => {
                let at = to.rng.below(self.known[worker].len() as u64) as usize;
                DeedAction::Take(self.known[worker].swap_remove(at))
            }
            _ => {
                self.members += 1;
                DeedAction::Put(self.members)
            }
        };
        let number = |number: i64| number.to_string().into_bytes();
        match action {
            DeedAction::Count { counter, by } => {
                let by = number(by);
                let words: [&[&[u8]]; 3] = [
                    &[b"INCRBY", b"count", &by],
                    &[b"HINCRBY", b"counts", b"f", &by],
                    &[b"ZINCRBY", b"scores", &by, b"m"],
                ];
                self.put(worker, words[counter], What::Deed(history.rumours.deeds.len()), to);
            }
            DeedAction::Put(member) => {
                let member = number(member as i64);
                self.put(
                    worker,
                    &[b"SADD", b"members", &member],
                    What::Deed(history.rumours.deeds.len()),
                    to,
                );
            }
            DeedAction::Take(member) => {
                let member = number(member as i64);
                self.put(
                    worker,
                    &[b"SREM", b"members", &member],
                    What::Deed(history.rumours.deeds.len()),
                    to,
                );
            }
        }
        let deed = Deed { action, host: to.host, called: now, outcome: Outcome::Open };
        history.rumours.deeds.push(deed);
    }

    fn last(&mut self, worker: usize, _: u64, history: &mut History, to: &mut Sending) {
        history.rumours.heard.resize(JUDGED, Hearsay::default());
        to.rest = 200 * MILLI;
        if worker >= JUDGED || self.has_read_everything(history) || !self.is_inside(worker, to) {
            return;
        }
        let script = b"return {redis.call('GET','count') or '0', redis.call('HGET','counts','f') or '0', \
            redis.call('ZSCORE','scores','m') or '0'}";
        self.put(worker, &[b"EVAL", script, b"0"], What::Counters, to);
        self.put(worker, &[b"SMEMBERS", b"members"], What::Members, to);
    }

    fn has_read_everything(&self, history: &History) -> bool {
        let heard = &history.rumours.heard;
        let (Some(first), true) = (heard.first(), heard.len() == JUDGED) else { return false };
        first.counts.is_some() && first.members.is_some() && heard.iter().all(|other| other == first)
    }

    fn answered(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Answer {
        let (worker, what) = self.steps[command];
        let is_error = matches!(frame, Frame::Error(_));
        match what {
            What::Declare => {
                self.declared[which(worker)] |=
                    !is_error || frame.error().is_some_and(|error| error.contains("already"));
                Ok(false)
            }
            What::Select => {
                self.inside[worker] = !is_error;
                // It may have ended after all: whoever declares it is told if it hasn't.
                self.declared[which(worker)] &= !is_error;
                Ok(!is_error)
            }
            What::Noise => {
                // It may have ended.
                self.inside[worker] &= !is_error || worker < JUDGED;
                Ok(!is_error)
            }
            What::Drop => {
                self.declared[which(worker)] = false;
                self.inside[worker] = false;
                Ok(!is_error)
            }
            What::Deed(number) => {
                let Deed { action, host, .. } = history.rumours.deeds[number];
                let disk_hangs = history.rumours.hung_until.get(&host).is_some_and(|until| now < *until);
                if let Some(error) = frame.error().filter(|error| !is_excuse(error, disk_hangs)) {
                    return Err(format!("an available database doesn't take {action:?}: {error}"));
                }
                let outcome = speech::outcome_of(frame);
                if matches!(action, DeedAction::Take(_)) && outcome == Outcome::Done(Reply::Integer(0)) {
                    return Err(format!("{action:?} finds nothing where it was put in a moment ago"));
                }
                let done = matches!(outcome, Outcome::Done(_));
                if let (DeedAction::Put(member), Outcome::Done(Reply::Integer(1))) = (action, &outcome) {
                    self.known[worker].push(member);
                }
                history.rumours.deeds[number].outcome = outcome;
                Ok(done)
            }
            What::Counters => {
                let texts = frame.elements().unwrap_or_default().iter();
                let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                history.rumours.heard[worker].counts =
                    texts.map(number).collect::<Option<Vec<i64>>>().filter(|_| !is_error);
                Ok(!is_error)
            }
            What::Members => {
                let texts = frame.elements().unwrap_or_default().iter();
                let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                history.rumours.heard[worker].members =
                    texts.map(number).collect::<Option<BTreeSet<u64>>>().filter(|_| !is_error);
                Ok(!is_error)
            }
        }
    }

    fn lost(&mut self, command: usize, _: bool, _: u64, history: &mut History) {
        if let (_, What::Deed(number)) = self.steps[command] {
            history.rumours.deeds[number].outcome = Outcome::Unknown;
        }
    }

    fn went(&mut self, worker: usize) {
        self.inside[worker] = false;
        // The next node may not have heard of them.
        self.known[worker].clear();
    }

    fn said_in_vain(&mut self, _: Frame, _: &mut History) {}
}

#[cfg(test)]
mod tests {
    use super::is_excuse;

    #[test]
    fn a_disk_that_hangs_excuses_not_knowing_and_nothing_else() {
        assert!(is_excuse("UNKNOWN the command may have been executed", true));
        assert!(!is_excuse("UNKNOWN the command may have been executed", false));
        assert!(!is_excuse("NOQUORUM not executed", true));
    }
}
