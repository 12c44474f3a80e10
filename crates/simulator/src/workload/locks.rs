//! Locks without a TTL, of three kinds. Every second lock is two keys on two shards, acquired with `MSETNX`.
//! A quarter of the locks are one key, acquired with `SET … NX`. The rest are a key of the holder's own,
//! which a script sets if `KEYS` finds no other worker's key. All are released with `DEL`.
//!
//! The holder reads a count and writes the next count with two separate commands. If the lock is exclusive,
//! no count is read twice.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::{History, LockHold, Outcome, Reply};
use resp::Frame;

const WORKERS: usize = 4;
/// After this many failed attempts in a row, a lock counts as left behind by a worker whose command had an
/// unknown outcome.
const TRIES: usize = 60;

/// A script that sets its key unless a key matches the pattern in its argument. It reads no other worker's
/// key, so no key's version can reveal a conflict.
const CLAIM: &[u8] =
    b"if #redis.call('KEYS', ARGV[1]) > 0 then return 0 end redis.call('SET', KEYS[1], 1) return 1";

/// The lock workload.
#[derive(Debug, Default)]
pub struct Locks {
    /// The purpose of each command, by command id.
    steps: Vec<Step>,
    /// Each worker's next action.
    plans: [Plan; WORKERS],
    /// Failed attempts on the newest lock since it was last acquired.
    failed_tries: usize,
    /// True once the load has ended.
    is_over: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Plan {
    /// Try to acquire the newest lock.
    #[default]
    Acquire,
    /// The lock is held: read its count.
    Read(usize),
    /// Write the next count.
    Write(usize, u64),
    /// Release the lock.
    Release(usize),
}

#[derive(Clone, Copy, Debug)]
struct Step {
    worker: usize,
    lock: usize,
    plan: Plan,
}

/// True if the lock consists of two keys.
fn is_double(lock: usize) -> bool {
    lock % 2 == 1
}

/// The key that a worker sets, if the lock is acquired by `CLAIM`.
fn claim_key(lock: usize, worker: &str) -> Option<Vec<u8>> {
    lock.is_multiple_of(4).then(|| format!("k{lock}.claim.{worker}").into_bytes())
}

impl Locks {
    fn put(&mut self, worker: usize, lock: usize, args: &[&[u8]], out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push(Step { worker, lock, plan: self.plans[worker] });
    }

    /// Switches to a new lock, because the holder of this one is unknown.
    fn abandon(&mut self, lock: usize, history: &mut History) {
        if lock + 1 == history.locks {
            history.locks += 1;
            self.failed_tries = 0;
        }
    }
}

impl PoolWorkload for Locks {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.below(4) * MILLI;
        if out.rng.chance(1, 50) {
            out.timeout = Some(out.rng.below(1_500) * MILLI);
        }
        history.locks = history.locks.max(1);
        if !matches!(self.plans[worker], Plan::Acquire) {
            // The critical section takes a while.
            out.think_time = out.rng.below(20) * MILLI;
        }
        match self.plans[worker] {
            Plan::Acquire => {
                let lock = history.locks - 1;
                let ([a, b], _) = codec::lock_keys(lock);
                let token = worker.to_string().into_bytes();
                if let Some((own, all)) = claim_key(lock, &worker.to_string()).zip(claim_key(lock, "*")) {
                    self.put(worker, lock, &[b"EVAL", CLAIM, b"1", &own, &all], out);
                } else if is_double(lock) {
                    self.put(worker, lock, &[b"MSETNX", &a, &token, &b, &token], out);
                } else {
                    self.put(worker, lock, &[b"SET", &a, &token, b"NX"], out);
                }
            }
            Plan::Read(lock) => self.put(worker, lock, &[b"GET", &codec::lock_keys(lock).1], out),
            Plan::Write(lock, count) => {
                let count = count.to_string().into_bytes();
                self.put(worker, lock, &[b"SET", &codec::lock_keys(lock).1, &count], out);
            }
            Plan::Release(lock) => {
                let ([a, b], _) = codec::lock_keys(lock);
                out.think_time = out.rng.between(1, 200) * MILLI;
                let a = claim_key(lock, &worker.to_string()).unwrap_or(a);
                let args: [&[u8]; 3] = [b"DEL", &a, &b];
                self.put(worker, lock, if is_double(lock) { &args } else { &args[..2] }, out);
            }
        }
    }

    fn next_final(&mut self, _: usize, _: u64, _: &mut History, _: &mut Submission) {
        self.is_over = true;
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.is_over
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let Step { worker, lock, plan } = self.steps[command];
        let reply = match codec::outcome_of(frame) {
            Outcome::Done(reply) => reply,
            // Not executed: retry the same step.
            Outcome::Rejected => return Ok(false),
            _ => {
                self.plans[worker] = Plan::Acquire;
                self.abandon(lock, history);
                return Ok(false);
            }
        };
        self.plans[worker] = match (plan, reply) {
            (Plan::Acquire, Reply::Integer(1) | Reply::Ok) => {
                self.failed_tries = 0;
                Plan::Read(lock)
            }
            (Plan::Acquire, Reply::Integer(0) | Reply::Nil) => {
                self.failed_tries += 1;
                if self.failed_tries > TRIES {
                    self.abandon(lock, history);
                }
                Plan::Acquire
            }
            (Plan::Read(_), Reply::Nil) => {
                history.lock_holds.push(LockHold { lock, count: 0, worker, at: now });
                Plan::Write(lock, 1)
            }
            (Plan::Read(_), Reply::Value(digits)) => {
                let count = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse().ok());
                let count = count.ok_or("a count has a value that was never written")?;
                history.lock_holds.push(LockHold { lock, count, worker, at: now });
                Plan::Write(lock, count + 1)
            }
            (Plan::Write(..), Reply::Ok) => Plan::Release(lock),
            (Plan::Release(_), Reply::Integer(keys)) => {
                if keys != 1 + i64::from(is_double(lock)) {
                    history.stolen.push((lock, worker));
                }
                Plan::Acquire
            }
            (plan, reply) => return Err(format!("{plan:?} was answered {reply:?}")),
        };
        Ok(true)
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, history: &mut History) {
        let Step { worker, lock, .. } = self.steps[command];
        self.plans[worker] = Plan::Acquire;
        self.abandon(lock, history);
    }

    // A lock isn't tied to a connection.
    fn handle_disconnect(&mut self, _: usize) {}
}
