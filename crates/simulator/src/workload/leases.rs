//! Redis's documented lock pattern: acquire with `SET … NX PX`, and release with a script that checks the
//! token. The holder reads a count and writes the next one with a script that checks the lock, which is on
//! another shard. If the lock is exclusive, no count is overwritten twice.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::{History, Outcome, Reply};
use resp::Frame;

const WORKERS: usize = 3;

const WRITE: &[u8] = b"if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
    redis.call('SET', KEYS[2], ARGV[2]) return 1";
const RELEASE: &[u8] =
    b"if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

/// The lease workload.
#[derive(Debug, Default)]
pub struct Leases {
    /// The worker and purpose of each command, by command id.
    steps: Vec<(usize, Plan)>,
    /// Each worker's next action.
    plans: [Plan; WORKERS],
    /// True once the load has ended.
    is_over: bool,
}

/// A worker's next action. `token` is the unique value that it stored in the lock.
#[derive(Clone, Copy, Debug, Default)]
enum Plan {
    #[default]
    Acquire,
    Read {
        token: usize,
    },
    Write {
        token: usize,
        count: u64,
    },
    Release {
        token: usize,
    },
}

impl PoolWorkload for Leases {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, _: u64, _: &mut History, out: &mut Submission) {
        // Some workers are slow enough for their lease to expire.
        let think_max = if out.rng.chance(1, 10) { 500 } else { 20 };
        out.think_time = out.rng.below(think_max) * MILLI;
        let [lock, guarded] = codec::lease_keys();
        let number = |number: u64| number.to_string().into_bytes();
        let plan = self.plans[worker];
        match plan {
            Plan::Acquire => {
                let token = number(self.steps.len() as u64);
                let ttl = number(out.rng.between(50, 400));
                codec::put(&mut out.bytes, &[b"SET", &lock, &token, b"NX", b"PX", &ttl]);
            }
            Plan::Read { .. } => codec::put(&mut out.bytes, &[b"GET", &guarded]),
            Plan::Write { token, count } => {
                let (token, next) = (number(token as u64), number(count + 1));
                codec::put(&mut out.bytes, &[b"EVAL", WRITE, b"2", &lock, &guarded, &token, &next]);
            }
            Plan::Release { token } => {
                codec::put(&mut out.bytes, &[b"EVAL", RELEASE, b"1", &lock, &number(token as u64)]);
            }
        }
        out.commands.push(self.steps.len());
        self.steps.push((worker, plan));
    }

    fn next_final(&mut self, _: usize, _: u64, _: &mut History, _: &mut Submission) {
        self.is_over = true;
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.is_over
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, history: &mut History) -> Handled {
        let (worker, plan) = self.steps[command];
        let reply = match codec::outcome_of(frame) {
            Outcome::Done(reply) => reply,
            // Not executed: retry the same step.
            Outcome::Rejected => return Ok(false),
            _ => {
                // Any lease that the worker may hold expires by itself.
                self.plans[worker] = Plan::Acquire;
                return Ok(false);
            }
        };
        self.plans[worker] = match (plan, reply) {
            (Plan::Acquire, Reply::Ok) => Plan::Read { token: command },
            (Plan::Acquire, Reply::Nil) => Plan::Acquire,
            (Plan::Read { token }, Reply::Nil) => Plan::Write { token, count: 0 },
            (Plan::Read { token }, Reply::Value(digits)) => {
                let count = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse().ok());
                Plan::Write { token, count: count.ok_or("a count has a value that was never written")? }
            }
            (Plan::Write { token, count }, Reply::Integer(1)) => {
                history.leased.push((count, worker));
                Plan::Release { token }
            }
            (Plan::Write { .. }, Reply::Integer(0)) | (Plan::Release { .. }, Reply::Integer(0 | 1)) => {
                Plan::Acquire
            }
            (plan, reply) => return Err(format!("{plan:?} was answered {reply:?}")),
        };
        Ok(true)
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, _: &mut History) {
        self.plans[self.steps[command].0] = Plan::Acquire;
    }

    // A lock isn't tied to a connection.
    fn handle_disconnect(&mut self, _: usize) {}
}
