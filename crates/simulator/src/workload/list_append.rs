//! Elle's list-append workload: transactions append unique elements to lists in different slots and read
//! them, so that reads reveal the order of the appends. A transaction is a MULTI, a single command, or one
//! script of a pipeline. Some lists are JSON documents, whose elements are the names of their members.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::{History, ListTxn, MicroOp, Outcome, Status};
use resp::Frame;

const WORKERS: usize = 5;
/// The number of lists in use at a time.
const LISTS: usize = 4;
/// New lists are used after this many transactions, which bounds the size of reads.
const TRANSACTIONS: usize = 60;
/// The most final reads that one pipeline contains.
const FINAL_READS: usize = 100;

/// Runs a command on each key. Each argument has a command's words without the key.
const SCRIPT: &[u8] = b"local replies = {} for i, key in ipairs(KEYS) do local words = {} \
    for word in ARGV[i]:gmatch('%S+') do words[#words + 1] = word end \
    replies[i] = redis.call(words[1], key, unpack(words, 2)) end return replies";

/// The key of an operation, and the other words of its command.
fn command_of(op: &MicroOp) -> (Vec<u8>, String) {
    let (MicroOp::Append { key, .. } | MicroOp::Read { key, .. }) = *op;
    let words = match (op, key % LISTS == 0) {
        (MicroOp::Append { element, .. }, false) => format!("RPUSH {element}"),
        (MicroOp::Append { element, .. }, true) => format!(r#"JSON.MERGE $ {{"{element}":0}}"#),
        (MicroOp::Read { .. }, false) => "LRANGE 0 -1".to_string(),
        (MicroOp::Read { .. }, true) => "JSON.OBJKEYS".to_string(),
    };
    (codec::list_key(key), words)
}

/// The list-append workload.
#[derive(Debug, Default)]
pub struct ListAppend {
    /// The purpose of each command, by command id.
    steps: Vec<Step>,
    /// For each worker: the transaction whose MULTI has succeeded.
    begun: [Option<usize>; WORKERS],
    elements: u64,
    /// The lists that still need a final read, once final reads have started.
    unread: Option<Vec<usize>>,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    worker: usize,
    purpose: Purpose,
}

/// The purpose of a command, with its transaction's index in the history.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    Multi(usize),
    /// A queued command or DISCARD. Its reply is ignored.
    Queued,
    Exec(usize),
    /// A single command that is the whole transaction.
    Single(usize),
    /// A final read: the transaction and the list.
    FinalRead(usize, usize),
}

impl ListAppend {
    fn put(&mut self, worker: usize, args: &[&[u8]], purpose: Purpose, out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push(Step { worker, purpose });
    }

    fn put_op(&mut self, worker: usize, op: &MicroOp, purpose: Purpose, out: &mut Submission) {
        let (key, words) = command_of(op);
        let mut args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        args.insert(1, &key);
        self.put(worker, &args, purpose, out);
    }

    /// Sends a new transaction as a script.
    fn put_script(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        let ops: Vec<MicroOp> =
            (0..out.rng.between(1, 4)).map(|_| self.random_op(history.lists, out)).collect();
        let (keys, arguments): (Vec<_>, Vec<_>) = ops.iter().map(command_of).unzip();
        let count = keys.len().to_string();
        let mut args = vec![b"EVAL", SCRIPT, count.as_bytes()];
        args.extend(keys.iter().map(Vec::as_slice).chain(arguments.iter().map(String::as_bytes)));
        self.put(worker, &args, Purpose::Exec(history.list_txns.len()), out);
        history.list_txns.push(ListTxn { ops, called: now, returned: None, status: Status::Unknown });
    }

    fn random_op(&mut self, lists: usize, out: &mut Submission) -> MicroOp {
        // One of the newest lists.
        let key = lists - 1 - out.rng.below(LISTS as u64) as usize;
        if out.rng.chance(1, 2) {
            return MicroOp::Read { key, seen: Vec::new() };
        }
        self.elements += 1;
        MicroOp::Append { key, element: self.elements }
    }

    /// Records a transaction's outcome.
    fn record(number: usize, status: Status, now: u64, history: &mut History) {
        let txn = &mut history.list_txns[number];
        txn.status = status;
        txn.returned = (status == Status::Done).then_some(now);
    }

    fn done(number: usize, replies: &[Frame], now: u64, history: &mut History) -> Handled {
        let ops = &mut history.list_txns[number].ops;
        if replies.len() != ops.len() {
            return Err(format!("{} commands got {} replies", ops.len(), replies.len()));
        }
        for (op, reply) in ops.iter_mut().zip(replies) {
            match (op, reply) {
                (MicroOp::Append { .. }, Frame::Integer(_) | Frame::Simple(_))
                | (MicroOp::Read { .. }, Frame::Null) => {}
                (MicroOp::Read { seen, .. }, Frame::Array(elements)) => {
                    let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                    let all: Option<Vec<u64>> = elements.iter().map(number).collect();
                    *seen = all.ok_or("a list holds what nobody has appended")?;
                }
                (op, reply) => return Err(format!("{op:?} was answered {reply:?}")),
            }
        }
        Self::record(number, Status::Done, now, history);
        Ok(true)
    }

    fn failed(number: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let status = match codec::outcome_of(frame) {
            Outcome::Rejected => Status::Rejected,
            Outcome::Unknown => Status::Unknown,
            other => return Err(format!("a transaction on lists was answered {other:?}")),
        };
        Self::record(number, status, now, history);
        Ok(false)
    }
}

impl PoolWorkload for ListAppend {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.below(60) * MILLI;
        if out.rng.chance(1, 30) {
            out.timeout = Some(out.rng.below(1_500) * MILLI);
        }
        if let Some(number) = self.begun[worker].take() {
            history.list_txns[number].called = now;
            // From here on the transaction may take effect.
            history.list_txns[number].status = Status::Unknown;
            for op in history.list_txns[number].ops.clone() {
                self.put_op(worker, &op, Purpose::Queued, out);
            }
            return self.put(worker, &[b"EXEC"], Purpose::Exec(number), out);
        }
        if history.list_txns.len() >= history.lists / LISTS * TRANSACTIONS {
            history.lists += LISTS;
        }
        if out.rng.chance(1, 6) {
            return (0..out.rng.between(1, 4)).for_each(|_| self.put_script(worker, now, history, out));
        }
        let count = if out.rng.chance(1, 5) { 1 } else { out.rng.between(2, 5) };
        let ops: Vec<MicroOp> = (0..count).map(|_| self.random_op(history.lists, out)).collect();
        let number = history.list_txns.len();
        let single = ops.len() == 1 && out.rng.chance(2, 3);
        let status = if single { Status::Unknown } else { Status::Rejected };
        history.list_txns.push(ListTxn { ops: ops.clone(), called: now, returned: None, status });
        if single {
            self.put_op(worker, &ops[0], Purpose::Single(number), out);
        } else {
            out.think_time = 0;
            self.put(worker, &[b"MULTI"], Purpose::Multi(number), out);
        }
    }

    fn next_final(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if self.begun[worker].take().is_some() {
            self.put(worker, &[b"DISCARD"], Purpose::Queued, out);
        }
        let unread = self.unread.get_or_insert_with(|| (0..history.lists).collect());
        // The pipeline is limited, because each read waits for the earlier reads and must still be answered
        // in time.
        let some: Vec<usize> = unread.drain(..unread.len().min(FINAL_READS)).collect();
        for key in some {
            let ops = vec![MicroOp::Read { key, seen: Vec::new() }];
            let number = history.list_txns.len();
            self.put_op(worker, &ops[0], Purpose::FinalRead(number, key), out);
            history.list_txns.push(ListTxn { ops, called: now, returned: None, status: Status::Unknown });
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.unread.as_ref().is_some_and(Vec::is_empty)
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let Step { worker, purpose } = self.steps[command];
        let is_error = matches!(frame, Frame::Error(_));
        match purpose {
            Purpose::Multi(number) if !is_error => {
                self.begun[worker] = Some(number);
                Ok(false)
            }
            Purpose::Multi(number) => Self::failed(number, frame, now, history),
            Purpose::Queued => Ok(false),
            Purpose::Exec(number) => match frame {
                Frame::Array(replies) => Self::done(number, &replies, now, history),
                frame => Self::failed(number, frame, now, history),
            },
            Purpose::Single(number) if !is_error => Self::done(number, &[frame], now, history),
            Purpose::Single(number) => Self::failed(number, frame, now, history),
            Purpose::FinalRead(number, _) if !is_error => Self::done(number, &[frame], now, history),
            Purpose::FinalRead(number, key) => {
                self.unread.get_or_insert_default().push(key);
                Self::failed(number, frame, now, history)
            }
        }
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, _: &mut History) {
        // The status is already right: unknown if the transaction was sent, rejected if it never started.
        if let Purpose::FinalRead(_, key) = self.steps[command].purpose {
            self.unread.get_or_insert_default().push(key);
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        // MULTI state belongs to the connection.
        self.begun[worker] = None;
    }
}
