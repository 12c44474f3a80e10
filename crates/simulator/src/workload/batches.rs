//! Those who change many keys of an available database together, and look whether they ever differ: a batch shows whole or not at all, on every node and at
//! every moment, however it came there (COUNTEREXAMPLES.md, 28). The database is that of `rumours`.

use super::crew::{Sending, Trade};
use super::{MILLI, speech};
use crate::history::History;
use node::resp::Frame;

const WORKERS: usize = 5;
/// Sets that always have the same members. They lie in different ranges.
const KEYS: [&[u8]; 8] = [b"w0", b"w1", b"w2", b"w3", b"w4", b"w5", b"w6", b"w7"];
/// So few that what is added is often gone again soon.
const MEMBERS: u64 = 6;
const CHANGE: &[u8] = b"for _, key in ipairs(KEYS) do redis.call(ARGV[1], key, ARGV[2]) end";
const COUNT: &[u8] =
    b"local counts = {} for i, key in ipairs(KEYS) do counts[i] = redis.call('SCARD', key) end return counts";

/// The trade.
#[derive(Debug, Default)]
pub struct Batches {
    /// What every command is for, by its number.
    steps: Vec<(usize, What)>,
    /// Who has selected the database.
    inside: [bool; WORKERS],
}

#[derive(Clone, Copy, Debug)]
enum What {
    Select,
    Change,
    /// A plain command asks what one of the sets has and another hasn't.
    Difference,
    /// A script counts them all.
    Counts,
}

impl Trade for Batches {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, _: u64, _: &mut History, to: &mut Sending) {
        let [one, other] = [(); 2].map(|()| KEYS[to.rng.below(KEYS.len() as u64) as usize]);
        let (member, count) = (to.rng.below(MEMBERS).to_string(), KEYS.len().to_string());
        let verb: &[u8] = if to.rng.chance(1, 2) { b"SADD" } else { b"SREM" };
        let script = |text| [&[&b"EVAL"[..], text, count.as_bytes()][..], &KEYS].concat();
        let (what, words) = match to.rng.below(8) {
            _ if !self.inside[worker] => (What::Select, vec![&b"SELECT"[..], b"40"]),
            0 => (What::Change, [script(CHANGE), vec![verb, member.as_bytes()]].concat()),
            1 | 2 => (What::Counts, script(COUNT)),
            _ => (What::Difference, vec![b"SDIFF", one, other]),
        };
        speech::put(&mut to.bytes, &words);
        to.commands.push(self.steps.len());
        self.steps.push((worker, what));
        to.rest = if self.inside[worker] { to.rng.below(80) } else { 100 } * MILLI;
    }

    fn last(&mut self, _: usize, _: u64, _: &mut History, to: &mut Sending) {
        to.rest = 1_000 * MILLI;
    }

    fn has_read_everything(&self, _: &History) -> bool {
        true
    }

    fn answered(&mut self, command: usize, frame: Frame, _: u64, _: &mut History) -> Result<bool, String> {
        let (worker, what) = self.steps[command];
        let (is_done, elements) = (frame.error().is_none(), frame.elements().unwrap_or_default());
        let is_whole = match what {
            What::Select => {
                self.inside[worker] = is_done;
                true
            }
            What::Change => true,
            What::Difference => elements.is_empty(),
            What::Counts => elements.windows(2).all(|pair| pair[0] == pair[1]),
        };
        if is_whole { Ok(is_done) } else { Err(format!("a batch shows in part: {what:?} {elements:?}")) }
    }

    fn lost(&mut self, _: usize, _: bool, _: u64, _: &mut History) {}

    fn went(&mut self, worker: usize) {
        self.inside[worker] = false;
    }

    fn said_in_vain(&mut self, _: Frame, _: &mut History) {}
}
