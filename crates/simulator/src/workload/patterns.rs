//! A rate limiter, sessions, carts, presence, a bitmap and tokens in an available database, as applications
//! write them. Each has a worker on several hosts. Uses the database that the `available` workload creates.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::patterns::{CART_TTL_MS, Pattern, PatternOp, Step};
use crate::history::{History, Outcome, Reply};
use resp::Frame;

const PATTERNS: [Pattern; 6] =
    [Pattern::Limiter, Pattern::Sessions, Pattern::Cart, Pattern::Presence, Pattern::Bitmap, Pattern::Tokens];
const WORKERS_EACH: usize = 3;
const WORKERS: usize = PATTERNS.len() * WORKERS_EACH;

/// The limiter and the carts move on to another key after this long.
const KEY_PERIOD: u64 = 3_000 * MILLI;
const WINDOW_MS: u64 = 400;
/// A TTL that outlasts the run.
const LONG_TTL_MS: u64 = 100_000_000;

/// For each pattern, a script that returns the items that are left.
const FINAL_READS: [&str; 6] = [
    "local left = {} for _, key in ipairs(redis.call('KEYS', 'limit:*')) do \
     if redis.call('PTTL', key) == -1 then left[#left + 1] = key:sub(7) end end return left",
    "local left = {} for _, key in ipairs(redis.call('KEYS', 'session:*')) do left[#left + 1] = key:sub(9) end return left",
    "local keys = redis.call('KEYS', 'cart:*') return #keys == 0 and {} or redis.call('SUNION', unpack(keys))",
    "return redis.call('ZRANGE', 'online', 0, -1)",
    "local left = {} for bit = 0, 8 * redis.call('STRLEN', 'bits') - 1 do \
     if redis.call('GETBIT', 'bits', bit) == 1 then left[#left + 1] = tostring(bit) end end return left",
    "return redis.call('HKEYS', 'tokens')",
];

/// The workload of the everyday patterns.
#[derive(Debug, Default)]
pub struct Patterns {
    /// The worker and purpose of each command, by command id.
    steps: Vec<(usize, Purpose)>,
    workers: [Worker; WORKERS],
    /// The last item of each pattern.
    items: [u64; PATTERNS.len()],
    /// The newest cart that was given its TTL.
    expired_cart: u64,
}

#[derive(Debug, Default)]
struct Worker {
    is_selected: bool,
    /// The items that the worker has added on its current connection, and that its node therefore has.
    own: Vec<u64>,
    /// The key that the worker must give a TTL next.
    owes_ttl: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Select,
    /// A write, by its index in the history.
    Op(usize),
    Final(Pattern),
}

/// The command of a step.
fn command(pattern: Pattern, step: Step, key: u64, item: u64) -> String {
    match (pattern, step) {
        (Pattern::Limiter, Step::Expire) => format!("PEXPIRE limit:{key} {WINDOW_MS}"),
        (Pattern::Limiter, _) => format!("INCR limit:{key}"),
        (Pattern::Sessions, Step::Add) if item.is_multiple_of(2) => format!("SET session:{item} user"),
        (Pattern::Sessions, Step::Add) => format!("HSET session:{item} user 1"),
        (Pattern::Sessions, Step::Remove) => format!("DEL session:{item}"),
        (Pattern::Sessions, Step::Expire) => format!("PEXPIRE session:{item} {LONG_TTL_MS}"),
        (Pattern::Cart, Step::Expire) => format!("PEXPIRE cart:{key} {CART_TTL_MS}"),
        (Pattern::Cart, _) => format!("SADD cart:{key} {item}"),
        (Pattern::Presence, Step::Add) => format!("ZADD online {item} {item}"),
        (Pattern::Presence, Step::Remove) => format!("ZREM online {item}"),
        (Pattern::Presence, Step::Expire) => format!("PEXPIRE online {LONG_TTL_MS}"),
        (Pattern::Bitmap, Step::Expire) => format!("PEXPIRE bits {LONG_TTL_MS}"),
        (Pattern::Bitmap, _) => format!("SETBIT bits {item} {}", u8::from(step == Step::Add)),
        (Pattern::Tokens, Step::Add) => match item % 3 {
            0 => format!("HSETEX tokens PX {LONG_TTL_MS} FIELDS 1 {item} user"),
            1 => format!("HSET tokens {item} user"),
            _ => format!("HINCRBY tokens {item} 1"),
        },
        (Pattern::Tokens, Step::Remove) => format!("HDEL tokens {item}"),
        (Pattern::Tokens, Step::Expire) if item.is_multiple_of(6) => {
            format!("HPERSIST tokens FIELDS 1 {item}")
        }
        (Pattern::Tokens, Step::Expire) => format!("HPEXPIRE tokens {LONG_TTL_MS} FIELDS 1 {item}"),
    }
}

impl Patterns {
    fn put(&mut self, worker: usize, args: &[&str], purpose: Purpose, out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push((worker, purpose));
    }

    fn ensure_selected(&mut self, worker: usize, out: &mut Submission) -> bool {
        if !self.workers[worker].is_selected {
            self.put(worker, &["SELECT", "40"], Purpose::Select, out);
            out.think_time = 100 * MILLI;
        }
        self.workers[worker].is_selected
    }

    /// A worker's next step, with its key and its item.
    fn choose(&mut self, worker: usize, now: u64, out: &mut Submission) -> (Step, u64, u64) {
        let (nth, key) = (worker / WORKERS_EACH, now / KEY_PERIOD);
        let (Worker { own, owes_ttl, .. }, last) = (&mut self.workers[worker], &mut self.items[nth]);
        if let Some(key) = owes_ttl.take() {
            return (Step::Expire, key, 0);
        }
        let can_remove = !matches!(PATTERNS[nth], Pattern::Limiter | Pattern::Cart);
        match out.rng.below(8) {
            // Few items are kept, so that the metadata stays small.
            choice if can_remove && own.len() > choice as usize % 4 && choice < 4 => {
                (Step::Remove, 0, own.remove(0))
            }
            4..=6 if can_remove => (Step::Expire, 0, last.saturating_sub(out.rng.below(4))),
            _ => {
                *last += 1;
                // A cart is written to for two periods.
                let key =
                    if PATTERNS[nth] == Pattern::Cart { key.saturating_sub(out.rng.below(2)) } else { key };
                (Step::Add, key, *last)
            }
        }
    }
}

impl PoolWorkload for Patterns {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if !self.ensure_selected(worker, out) {
            return;
        }
        let (pattern, (step, key, item)) = (PATTERNS[worker / WORKERS_EACH], self.choose(worker, now, out));
        let line = command(pattern, step, key, item);
        let ops = &mut history.patterns.ops;
        self.put(worker, &line.split(' ').collect::<Vec<_>>(), Purpose::Op(ops.len()), out);
        ops.push(PatternOp {
            pattern,
            key,
            item,
            step,
            host: out.host,
            called: now,
            returned: 0,
            outcome: Outcome::Pending,
        });
        out.think_time = out.rng.below(240) * MILLI;
    }

    fn next_final(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        let nth = worker / WORKERS_EACH;
        out.think_time = 200 * MILLI;
        if !history.patterns.left.contains_key(&PATTERNS[nth]) && self.ensure_selected(worker, out) {
            self.put(worker, &["EVAL", FINAL_READS[nth], "0"], Purpose::Final(PATTERNS[nth]), out);
        }
    }

    fn final_reads_done(&self, history: &History) -> bool {
        history.patterns.left.len() == PATTERNS.len()
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let (worker, purpose) = self.steps[command];
        let (worker, is_done) = (&mut self.workers[worker], frame.error().is_none());
        match purpose {
            Purpose::Select => worker.is_selected = is_done,
            Purpose::Op(number) => {
                let op = &mut history.patterns.ops[number];
                // A command on the TTLs of hash fields replies with an array, which has an element for each
                // field.
                let frame = match frame {
                    Frame::Array(mut each) if each.len() == 1 => each.remove(0),
                    frame => frame,
                };
                (op.returned, op.outcome) = (now, codec::outcome_of(frame));
                match (op.pattern, op.step, &op.outcome) {
                    (_, _, Outcome::Done(Reply::Error(error))) => {
                        return Err(format!("{op:?} has failed: {error}"));
                    }
                    (Pattern::Limiter, Step::Add, Outcome::Done(Reply::Integer(1))) => {
                        worker.owes_ttl = Some(op.key)
                    }
                    (Pattern::Cart, Step::Add, Outcome::Done(_)) if op.key > self.expired_cart => {
                        (worker.owes_ttl, self.expired_cart) = (Some(op.key), op.key)
                    }
                    (_, Step::Add, Outcome::Done(_)) => worker.own.push(op.item),
                    _ => {}
                }
            }
            Purpose::Final(pattern) if is_done => {
                let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                let left = frame.elements().and_then(|all| all.iter().map(number).collect());
                history
                    .patterns
                    .left
                    .insert(pattern, left.ok_or(format!("the items of {pattern:?} are {frame:?}"))?);
            }
            Purpose::Final(_) => {}
        }
        Ok(is_done)
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, history: &mut History) {
        if let (_, Purpose::Op(number)) = self.steps[command] {
            history.patterns.ops[number].outcome = Outcome::Unknown;
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        // The next node may not have the worker's items yet.
        self.workers[worker] = Worker::default();
    }
}
