//! Each worker gives a new key or hash field a short TTL, and polls it until it is gone. The writes and the
//! reads are plain commands, scripts and transactions across shards.

use super::MILLI;
use super::codec::outcome_of;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::{History, Outcome, Reply, TtlKey};
use resp::Frame;

/// The prefix of the workload's keys.
pub const KEY_PREFIX: &str = "short:";

const WORKERS: usize = 3;

/// In these templates, `K` stands for the key, `T` for its TTL, and `O` for another key that never exists.
const KEY_WRITES: [&str; 3] = [
    "SET K v PX T",
    "EVAL return(redis.call('set',KEYS[1],'v','px',ARGV[1])) 1 K T",
    "MULTI;SET K v PX T;DEL O;EXEC",
];
const KEY_READS: [&str; 3] =
    ["EXISTS K", "EXISTS K O", "EVAL return(redis.call('exists',KEYS[2],KEYS[1])) 2 O K"];
const FIELD_WRITES: [&str; 1] = ["HSETEX K PX T FIELDS 1 f v"];
const FIELD_READS: [&str; 2] = ["HEXISTS K f", "EVAL return(redis.call('hexists',KEYS[1],'f')) 1 K"];

/// The workload of short TTLs.
#[derive(Debug, Default)]
pub struct ShortTtls {
    /// Each command by its id.
    commands: Vec<Purpose>,
    /// The number of the key that each worker is polling.
    polled: [Option<usize>; WORKERS],
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// MULTI, or a command that it queues.
    Queue,
    Write {
        worker: usize,
        number: usize,
    },
    Read {
        worker: usize,
        number: usize,
        called: u64,
    },
}

impl PoolWorkload for ShortTtls {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.between(5, 40) * MILLI;
        let keys = &mut history.short_ttl_keys;
        let number = self.polled[worker].unwrap_or_else(|| {
            let (outcome, millis) = (Outcome::Pending, out.rng.between(100, 500));
            keys.push(TtlKey { called: now, returned: 0, outcome, millis, reads: Vec::new() });
            keys.len() - 1
        });
        let (templates, purpose): (&[&str], _) = match (self.polled[worker], number.is_multiple_of(4)) {
            (None, false) => (&KEY_WRITES, Purpose::Write { worker, number }),
            (None, true) => (&FIELD_WRITES, Purpose::Write { worker, number }),
            (Some(_), false) => (&KEY_READS, Purpose::Read { worker, number, called: now }),
            (Some(_), true) => (&FIELD_READS, Purpose::Read { worker, number, called: now }),
        };
        let fill = |word: &str| match word {
            "K" => format!("{KEY_PREFIX}{number}"),
            "O" => format!("{KEY_PREFIX}{number}:other"),
            "T" => keys[number].millis.to_string(),
            word => word.to_string(),
        };
        let mut commands = templates[out.rng.below(templates.len() as u64) as usize].split(';').peekable();
        while let Some(command) = commands.next() {
            out.push(self.commands.len(), &Vec::from_iter(command.split(' ').map(fill)));
            self.commands.push(if commands.peek().is_some() { Purpose::Queue } else { purpose });
        }
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        match (self.commands[command], frame) {
            (Purpose::Queue, _) => return Ok(false),
            (_, frame) if frame.error_kind().is_some() => {
                return match outcome_of(frame) {
                    Outcome::Done(reply) => Err(format!("a command on a short TTL was answered {reply:?}")),
                    _ => Ok(false),
                };
            }
            (Purpose::Write { worker, number }, _) => {
                let key = &mut history.short_ttl_keys[number];
                (key.returned, key.outcome) = (now, Outcome::Done(Reply::Ok));
                self.polled[worker] = Some(number);
            }
            (Purpose::Read { worker, number, called }, Frame::Integer(count @ (0 | 1))) => {
                let reads = &mut history.short_ttl_keys[number].reads;
                reads.push((called, now, count == 1));
                // Polling goes on after the first miss, to notice an expired key that comes back.
                if reads.iter().filter(|(.., exists)| !exists).count() >= 3 {
                    self.polled[worker] = None;
                }
            }
            (purpose, frame) => return Err(format!("{purpose:?} was answered {frame:?}")),
        }
        Ok(true)
    }
}
