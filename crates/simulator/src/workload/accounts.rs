//! Transfers between two accounts, which share a slot or lie on two shards. A transfer is a blind MULTI, a
//! script, or a read under WATCH followed by MULTI. Other commands read both accounts at once. With
//! cross-shard pairs, some single-key commands also increment or read the first account. Everything is
//! recorded as operations on the pair, for the linearizability check.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::checkers::linearizability::Call;
use crate::history::{AccountAction, History, Outcome, Pair};
use resp::Frame;

const WORKERS: usize = 4;
/// The commands per pair. With those in flight and the final read, they stay below the checker's `CALLS_MAX`.
const CALLS: usize = 100;
/// A pair is retired at this many writes with an unknown outcome, because each doubles the checker's work.
const UNKNOWN: usize = 7;

/// A script that transfers the amount in its second argument, or only reads if that is 0. It doesn't declare
/// the second account.
const SCRIPT: &[u8] = b"local by = tonumber(ARGV[2]) \
    local first, second = tonumber(redis.call('GET', KEYS[1]) or 0), tonumber(redis.call('GET', ARGV[1]) or 0) \
    if by ~= 0 then redis.call('MSET', KEYS[1], first - by, ARGV[1], second + by) end \
    return {first - by, second + by}";

/// The accounts workload.
#[derive(Debug, Default)]
pub struct Accounts {
    /// The purpose of each command, by command id.
    steps: Vec<Step>,
    /// Each worker's next action.
    plans: [Plan; WORKERS],
    /// The number of writes with an unknown outcome on the newest pair.
    unknown: usize,
    /// The pairs that still need a final read, once final reads have started.
    unread: Option<Vec<usize>>,
    /// True if the accounts of a pair lie on two shards.
    is_cross_shard: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Plan {
    /// A random action.
    #[default]
    Any,
    /// Send MULTI.
    Begin(Txn),
    /// MULTI has succeeded: send the transaction's commands and EXEC.
    Finish(Txn),
}

/// An action on a pair.
#[derive(Clone, Copy, Debug)]
struct Txn {
    pair: usize,
    action: AccountAction,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    worker: usize,
    sent: u64,
    purpose: Purpose,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Watch,
    /// MGET of a pair, with the amount to transfer afterwards if it is watched.
    Read(usize, Option<i64>),
    FinalRead(usize),
    Multi(Txn),
    /// A queued command or DISCARD. Its reply is ignored.
    Queued,
    /// EXEC, or a script.
    Exec(Txn),
    /// A single-key command on the first account.
    Single(Txn),
}

impl Accounts {
    /// The workload with pairs that span two shards.
    pub fn cross_shard() -> Self {
        Self { is_cross_shard: true, ..Self::default() }
    }

    fn keys(&self, pair: usize) -> [Vec<u8>; 2] {
        if self.is_cross_shard { codec::cross_shard_keys(pair) } else { codec::account_keys(pair) }
    }

    fn pairs<'a>(&self, history: &'a mut History) -> &'a mut Vec<Vec<Call<AccountAction, Pair>>> {
        if self.is_cross_shard { &mut history.cross_shard } else { &mut history.accounts }
    }

    fn put(&mut self, worker: usize, now: u64, args: &[&[u8]], purpose: Purpose, out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push(Step { worker, sent: now, purpose });
    }

    fn put_read(&mut self, worker: usize, now: u64, pair: usize, purpose: Purpose, out: &mut Submission) {
        let [a, b] = self.keys(pair);
        self.put(worker, now, &[b"MGET", &a, &b], purpose, out);
    }

    fn begin(&mut self, worker: usize, now: u64, txn: Txn, out: &mut Submission) {
        self.put(worker, now, &[b"MULTI"], Purpose::Multi(txn), out);
    }

    fn finish(&mut self, worker: usize, now: u64, txn: Txn, out: &mut Submission) {
        let [a, b] = self.keys(txn.pair);
        let text = |number: i64| number.to_string().into_bytes();
        let commands: [Vec<Vec<u8>>; 2] = match txn.action {
            AccountAction::Read | AccountAction::ReadFirst | AccountAction::Add(_) => {
                [vec![b"GET".to_vec(), a], vec![b"GET".to_vec(), b]]
            }
            AccountAction::Transfer(by) => {
                [vec![b"DECRBY".to_vec(), a, text(by)], vec![b"INCRBY".to_vec(), b, text(by)]]
            }
            AccountAction::WatchedTransfer(seen, by) => {
                let (first, second) = transferred(seen, by);
                [vec![b"SET".to_vec(), a, text(first)], vec![b"SET".to_vec(), b, text(second)]]
            }
        };
        for args in commands {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            self.put(worker, now, &args, Purpose::Queued, out);
        }
        self.put(worker, now, &[b"EXEC"], Purpose::Exec(txn), out);
    }

    fn record(&mut self, step: Step, txn: Txn, reply: Option<Pair>, now: u64, history: &mut History) {
        let Txn { pair, action } = txn;
        if reply.is_none() {
            if matches!(action, AccountAction::Read | AccountAction::ReadFirst) {
                return;
            }
            self.unknown += usize::from(pair + 1 == self.pairs(history).len());
        }
        let returned = reply.map(|_| now);
        self.pairs(history)[pair].push(Call { called: step.sent, returned, action, reply, after: None });
    }

    fn handle_read(
        &mut self,
        step: Step,
        pair: usize,
        frame: Frame,
        now: u64,
        history: &mut History,
    ) -> Handled {
        let seen = match frame {
            Frame::Array(values) => two_numbers(&values),
            error => return not_executed(error),
        };
        let seen = seen.ok_or("MGET of two accounts didn't answer two numbers")?;
        let txn = Txn { pair, action: AccountAction::Read };
        self.record(step, txn, Some(seen), now, history);
        if let Purpose::Read(_, Some(by)) = step.purpose
            && let plan @ Plan::Any = &mut self.plans[step.worker]
        {
            *plan = Plan::Begin(Txn { pair, action: AccountAction::WatchedTransfer(seen, by) });
        }
        Ok(true)
    }

    fn handle_exec(
        &mut self,
        step: Step,
        txn: Txn,
        frame: Frame,
        now: u64,
        history: &mut History,
    ) -> Handled {
        let reply = match (txn.action, frame) {
            // A watched account has changed.
            (_, Frame::NullArray | Frame::Null) => return Ok(false),
            (AccountAction::WatchedTransfer(seen, by), Frame::Array(replies)) => {
                let ok = |reply: &Frame| matches!(reply, Frame::Simple(text) if text == b"OK");
                (replies.len() == 2 && replies.iter().all(ok)).then(|| transferred(seen, by))
            }
            (_, Frame::Array(replies)) => two_numbers(&replies),
            (_, Frame::Error(text)) if text.starts_with(b"UNKNOWN") => {
                self.record(step, txn, None, now, history);
                return Ok(false);
            }
            (_, error) => return not_executed(error),
        };
        let reply = reply.ok_or_else(|| format!("EXEC of {:?} got an unexpected reply", txn.action))?;
        self.record(step, txn, Some(reply), now, history);
        Ok(true)
    }
}

impl Accounts {
    fn put_single(&mut self, worker: usize, now: u64, txn: Txn, out: &mut Submission) {
        let [a, _] = self.keys(txn.pair);
        match txn.action {
            AccountAction::Add(by) => {
                let by = by.to_string().into_bytes();
                self.put(worker, now, &[b"INCRBY", &a, &by], Purpose::Single(txn), out);
            }
            _ => self.put(worker, now, &[b"GET", &a], Purpose::Single(txn), out),
        }
    }

    fn put_script(&mut self, worker: usize, now: u64, txn: Txn, out: &mut Submission) {
        let [a, b] = self.keys(txn.pair);
        let by = if let AccountAction::Transfer(by) = txn.action { by } else { 0 };
        self.put(
            worker,
            now,
            &[b"EVAL", SCRIPT, b"1", &a, &b, by.to_string().as_bytes()],
            Purpose::Exec(txn),
            out,
        );
    }

    fn handle_single(
        &mut self,
        step: Step,
        txn: Txn,
        frame: Frame,
        now: u64,
        history: &mut History,
    ) -> Handled {
        if let Frame::Error(text) = &frame {
            if text.starts_with(b"UNKNOWN") {
                self.record(step, txn, None, now, history);
                return Ok(false);
            }
            return not_executed(frame);
        }
        let number = number(&frame).ok_or("one account's answer was no number")?;
        self.record(step, txn, Some((number, 0)), now, history);
        Ok(true)
    }
}

impl PoolWorkload for Accounts {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.below(3) * MILLI;
        if out.rng.chance(1, 30) {
            out.timeout = Some(out.rng.below(1_500) * MILLI);
        }
        match std::mem::take(&mut self.plans[worker]) {
            Plan::Begin(txn) => return self.begin(worker, now, txn, out),
            Plan::Finish(txn) => {
                out.think_time = out.rng.between(5, 600) * MILLI;
                return self.finish(worker, now, txn, out);
            }
            Plan::Any => {}
        }
        let unknown = self.unknown;
        let pairs = self.pairs(history);
        let is_new = unknown >= UNKNOWN || pairs.last().is_none_or(|calls| calls.len() >= CALLS);
        if is_new {
            pairs.push(Vec::new());
        }
        let pair = pairs.len() - 1;
        if is_new {
            self.unknown = 0;
        }
        // Amounts rarely repeat, so different orders lead to different states.
        let by = out.rng.below(2_000_000) as i64 - 1_000_000;
        match out.rng.below(if self.is_cross_shard { 11 } else { 8 }) {
            8 => self.put_single(worker, now, Txn { pair, action: AccountAction::Add(by) }, out),
            9..=10 => self.put_single(worker, now, Txn { pair, action: AccountAction::ReadFirst }, out),
            0 => {
                out.think_time = out.rng.between(5, 600) * MILLI;
                self.put_read(worker, now, pair, Purpose::Read(pair, None), out);
            }
            1 => self.put_script(worker, now, Txn { pair, action: AccountAction::Read }, out),
            3 => self.put_script(worker, now, Txn { pair, action: AccountAction::Transfer(by) }, out),
            2 => self.begin(worker, now, Txn { pair, action: AccountAction::Read }, out),
            4 => self.begin(worker, now, Txn { pair, action: AccountAction::Transfer(by) }, out),
            _ => {
                let [a, b] = self.keys(pair);
                self.put(worker, now, &[b"WATCH", &a, &b], Purpose::Watch, out);
                self.put_read(worker, now, pair, Purpose::Read(pair, Some(by)), out);
            }
        }
    }

    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if worker > 0 {
            return;
        }
        if let Plan::Finish(_) = std::mem::take(&mut self.plans[worker]) {
            self.put(worker, now, &[b"DISCARD"], Purpose::Queued, out);
        }
        let count = self.pairs(history).len();
        let unread = self.unread.get_or_insert_with(|| (0..count).collect());
        for pair in std::mem::take(unread) {
            self.put_read(worker, now, pair, Purpose::FinalRead(pair), out);
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.unread.as_ref().is_some_and(Vec::is_empty)
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let step = self.steps[command];
        let is_error = matches!(frame, Frame::Error(_));
        match step.purpose {
            Purpose::Watch if is_error => {
                // The read that follows isn't watched.
                let next = &mut self.steps[command + 1].purpose;
                if let Purpose::Read(pair, _) = *next {
                    *next = Purpose::Read(pair, None);
                }
                not_executed(frame)
            }
            Purpose::Multi(txn) if !is_error => {
                self.plans[step.worker] = Plan::Finish(txn);
                // Nothing has been executed yet.
                Ok(false)
            }
            Purpose::Multi(_) => not_executed(frame),
            Purpose::Watch | Purpose::Queued => Ok(false),
            Purpose::Read(pair, _) => self.handle_read(step, pair, frame, now, history),
            Purpose::FinalRead(pair) => {
                let reply = self.handle_read(step, pair, frame, now, history);
                if reply == Ok(false) {
                    self.unread.get_or_insert_default().push(pair);
                }
                reply
            }
            Purpose::Exec(txn) => self.handle_exec(step, txn, frame, now, history),
            Purpose::Single(txn) => self.handle_single(step, txn, frame, now, history),
        }
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, now: u64, history: &mut History) {
        let step = self.steps[command];
        match step.purpose {
            Purpose::Exec(txn) | Purpose::Single(txn) => self.record(step, txn, None, now, history),
            Purpose::FinalRead(pair) => self.unread.get_or_insert_default().push(pair),
            _ => {}
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        // MULTI and WATCH state belong to the connection.
        self.plans[worker] = Plan::Any;
    }
}

/// The balances after a transfer of `by`.
pub fn transferred((first, second): Pair, by: i64) -> Pair {
    (first - by, second + by)
}

/// Returns `Ok(false)` for a rejection or `UNKNOWN`, and a violation for any other reply.
fn not_executed(frame: Frame) -> Handled {
    match codec::outcome_of(frame) {
        Outcome::Rejected | Outcome::Unknown => Ok(false),
        other => Err(format!("a transaction was answered {other:?}")),
    }
}

fn two_numbers(frames: &[Frame]) -> Option<Pair> {
    let [first, second] = frames else { return None };
    Some((number(first)?, number(second)?))
}

fn number(frame: &Frame) -> Option<i64> {
    match frame {
        Frame::Integer(number) => Some(*number),
        Frame::Bulk(digits) => std::str::from_utf8(digits).ok()?.parse().ok(),
        // An account that was never written has a balance of zero.
        Frame::Null => Some(0),
        _ => None,
    }
}
