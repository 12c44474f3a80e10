//! Scripts and transactions change many keys of an available database together, and readers check that the
//! keys never differ. A batch must be atomically visible on every node, whether it arrived as a delta or by
//! range repair. Uses the database that the `available` workload creates.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use resp::Frame;

const WORKERS: usize = 5;
/// Sets that always have equal members. They lie in different repair ranges.
const KEYS: [&[u8]; 8] = [b"w0", b"w1", b"w2", b"w3", b"w4", b"w5", b"w6", b"w7"];
/// Few members, so that an added one is often removed again soon.
const MEMBERS: u64 = 6;
const CHANGE: &[u8] = b"for _, key in ipairs(KEYS) do redis.call(ARGV[1], key, ARGV[2]) end";
const COUNT: &[u8] =
    b"local counts = {} for i, key in ipairs(KEYS) do counts[i] = redis.call('SCARD', key) end return counts";

/// The atomic batch workload.
#[derive(Debug, Default)]
pub struct Batches {
    /// The worker and purpose of each command, by command id.
    steps: Vec<(usize, Purpose)>,
    /// For each worker: whether it has selected the database.
    selected: [bool; WORKERS],
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Select,
    /// A script that changes all sets, or a command that a transaction queues.
    Change,
    /// The EXEC of a transaction that changes all sets. None of its commands may fail alone.
    Exec,
    /// SDIFF of two of the sets, which must be empty.
    Difference,
    /// A script that returns the sizes of all sets, which must be equal.
    Counts,
}

impl Batches {
    fn put(&mut self, worker: usize, args: &[&[u8]], purpose: Purpose, out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push((worker, purpose));
    }
}

impl PoolWorkload for Batches {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, _: u64, _: &mut History, out: &mut Submission) {
        let [one, other] = [(); 2].map(|()| KEYS[out.rng.below(KEYS.len() as u64) as usize]);
        let (member, count) = (out.rng.below(MEMBERS).to_string(), KEYS.len().to_string());
        let verb: &[u8] = if out.rng.chance(1, 2) { b"SADD" } else { b"SREM" };
        let script = |text| [&[&b"EVAL"[..], text, count.as_bytes()][..], &KEYS].concat();
        let (purpose, args) = match out.rng.below(8) {
            _ if !self.selected[worker] => (Purpose::Select, vec![&b"SELECT"[..], b"40"]),
            0 if out.rng.chance(1, 2) => {
                self.put(worker, &[b"MULTI"], Purpose::Change, out);
                KEYS.iter()
                    .for_each(|key| self.put(worker, &[verb, key, member.as_bytes()], Purpose::Change, out));
                // COPY needs memory, which an entry lacks under `Config::starves_entries`.
                self.put(worker, &[b"COPY", one, b"w-copy"], Purpose::Change, out);
                self.put(worker, &[b"DEL", b"w-copy"], Purpose::Change, out);
                (Purpose::Exec, vec![&b"EXEC"[..]])
            }
            0 => (Purpose::Change, [script(CHANGE), vec![verb, member.as_bytes()]].concat()),
            1 | 2 => (Purpose::Counts, script(COUNT)),
            _ => (Purpose::Difference, vec![b"SDIFF", one, other]),
        };
        self.put(worker, &args, purpose, out);
        out.think_time = if self.selected[worker] { out.rng.below(80) } else { 100 } * MILLI;
    }

    fn next_final(&mut self, _: usize, _: u64, _: &mut History, out: &mut Submission) {
        out.think_time = 1_000 * MILLI;
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, _: &mut History) -> Handled {
        let (worker, purpose) = self.steps[command];
        let (is_done, elements) = (frame.error().is_none(), frame.elements().unwrap_or_default());
        let is_atomic = match purpose {
            Purpose::Select => {
                self.selected[worker] = is_done;
                true
            }
            Purpose::Change => true,
            Purpose::Exec => elements.iter().all(|reply| reply.error().is_none()),
            Purpose::Difference => elements.is_empty(),
            Purpose::Counts => elements.windows(2).all(|pair| pair[0] == pair[1]),
        };
        if is_atomic {
            Ok(is_done)
        } else {
            Err(format!("a batch is partly visible: {purpose:?} {elements:?}"))
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.selected[worker] = false;
    }
}
