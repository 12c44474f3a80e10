//! Clients change counters in two databases, on every execution path, and swap those databases. They send in
//! bursts, so that their commands meet in one log entry. Revisions are raised, as after a restore.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::History;
use crate::history::swaps::{Outcome, Request, Step};
use resp::Frame;

const WORKERS: usize = 6;

/// The indexes of the two databases.
pub const DATABASES: [&str; 2] = ["13", "14"];

/// The clients send at the multiples of this time.
pub const BURST_INTERVAL: u64 = 120 * MILLI;

/// A round ends at this many requests. At most as many swaps run beside it, so that both fit the checker.
const ROUND_REQUESTS: usize = 40;

/// A round ends, or the swaps pause, at this many unknown outcomes: each doubles the checker's work.
const UNKNOWN_MAX: usize = 3;

const INCREMENT_ALL: &str =
    "local all = {} for i, key in ipairs(KEYS) do all[i] = redis.call('INCR', key) end return all";

/// The swap workload.
#[derive(Debug, Default)]
pub struct Swaps {
    /// Each command by its id.
    commands: Vec<Purpose>,
    round: usize,
    watches: [Option<Watch>; WORKERS],
    /// The workers that watch an unrelated key. The watch makes their next script fetch its keys from the
    /// leaders.
    watch_others: [bool; WORKERS],
    has_raised_revisions: bool,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// A command whose reply says nothing about the counters.
    Other,
    Raise,
    /// A worker's WATCH.
    Watch(usize),
    /// A worker's request, by its position in the history.
    Request(usize, usize),
}

/// A watch on the first counter. A read under the watch must agree with a read in the EXEC that follows.
#[derive(Clone, Copy, Debug)]
struct Watch {
    round: usize,
    database: usize,
    read: Option<i64>,
}

impl Swaps {
    fn put(&mut self, args: &[&str], purpose: Purpose, out: &mut Submission) {
        out.push(self.commands.len(), args);
        self.commands.push(purpose);
    }

    /// Sends `commands` as one request: a transaction if `in_multi`, and otherwise the single command.
    fn put_request(
        &mut self,
        commands: &[Vec<&str>],
        in_multi: bool,
        purpose: Purpose,
        out: &mut Submission,
    ) {
        if !in_multi {
            return self.put(&commands[0], purpose, out);
        }
        self.put(&["MULTI"], Purpose::Other, out);
        commands.iter().for_each(|command| self.put(command, Purpose::Other, out));
        self.put(&["EXEC"], purpose, out);
    }

    fn put_any(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        use Step::{Get, Increment, Swap, Take};
        let watch = self.watches[worker];
        let (round, db) =
            watch.map_or((self.round, usize::from(out.rng.chance(1, 5))), |it| (it.round, it.database));
        let keys = counter_keys(round);
        let ([a, b], swap) =
            (keys.each_ref().map(String::as_str), vec!["SWAPDB", DATABASES[0], DATABASES[1]]);
        self.put(&["SELECT", DATABASES[db]], Purpose::Other, out);
        let kind = match round % 6 {
            // Increments and scripts only, since a swap aborts a script that has a watch.
            2 | 5 => out.rng.below(14),
            // Watches, increments and deletions only, so that watched keys come and go.
            1 => [0, 1, 14][out.rng.below(3) as usize],
            _ => out.rng.below(if may_swap(history) { 30 } else { 24 }),
        };
        let (commands, in_multi, steps) = match kind {
            24.. if watch.is_some_and(|watch| watch.read.is_some()) => {
                (vec![vec!["GET", a], vec!["INCR", b], swap], true, vec![Get(db, 0), Increment(db, 1), Swap])
            }
            _ if let Some(watch) = watch => (vec![vec!["GET", a]], watch.read.is_some(), vec![Get(db, 0)]),
            _ if std::mem::take(&mut self.watch_others[worker]) => {
                (vec![vec!["EVAL", INCREMENT_ALL, "1", a]], true, vec![Increment(db, 0)])
            }
            0 if out.commands.len() == 1 => {
                self.watches[worker] = Some(Watch { round, database: db, read: None });
                return self.put(&["WATCH", a], Purpose::Watch(worker), out);
            }
            0..=9 => (vec![vec!["INCR", a]], false, vec![Increment(db, 0)]),
            10..=13 => {
                self.watch_others[worker] = true;
                return self.put(&["WATCH", "other"], Purpose::Other, out);
            }
            14..=17 => (vec![vec!["GETDEL", a]], false, vec![Take(db, 0)]),
            18..=20 => (vec![vec!["GET", a]], false, vec![Get(db, 0)]),
            21 => (vec![vec!["MGET", a, b]], false, vec![Get(db, 0), Get(db, 1)]),
            22 => (
                vec![vec!["EVAL", INCREMENT_ALL, "2", a, b]],
                false,
                vec![Increment(db, 0), Increment(db, 1)],
            ),
            23 => (vec![vec!["INCR", a], vec!["INCR", b]], true, vec![Increment(db, 0), Increment(db, 1)]),
            24 => (vec![vec!["GET", a], swap], true, vec![Get(db, 0), Swap]),
            25 => (vec![swap, vec!["GET", a]], true, vec![Swap, Get(db, 0)]),
            26 => (vec![vec!["INCR", a], swap], true, vec![Increment(db, 0), Swap]),
            27 => (vec![vec!["EVAL", INCREMENT_ALL, "1", a], swap], true, vec![Increment(db, 0), Swap]),
            _ => (vec![swap], false, vec![Swap]),
        };
        if in_multi && steps.contains(&Swap) {
            // The swap has a timeout of its own.
            out.block_time = out.reply_max;
        }
        self.put_request(&commands, in_multi, Purpose::Request(worker, history.swaps.len()), out);
        history.swaps.push(Request { round, steps, called: now, outcome: Outcome::Pending });
    }
}

impl PoolWorkload for Swaps {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        if !now.is_multiple_of(BURST_INTERVAL) {
            out.idle_time = now.next_multiple_of(BURST_INTERVAL) - now;
            return;
        }
        (out.think_time, out.may_split) = (MILLI, false);
        if !self.has_raised_revisions {
            return self.put(&["SIHAI", "RESTORE", "REVISIONS", "1", "1000000"], Purpose::Raise, out);
        }
        let own = || history.swaps.iter().filter(|request| request.round == self.round);
        if own().count() >= ROUND_REQUESTS
            || own().filter(|it| it.outcome == Outcome::Unknown).count() >= UNKNOWN_MAX
        {
            self.round += 1;
        }
        self.put_any(worker, now, history, out);
        if self.watches[worker].is_none() && out.rng.chance(1, 8) {
            self.put_any(worker, now, history, out);
        }
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let is_ok = frame.error().is_none();
        let (worker, at) = match self.commands[command] {
            Purpose::Request(worker, at) => (worker, at),
            Purpose::Raise => {
                self.has_raised_revisions |= is_ok;
                return Ok(is_ok);
            }
            Purpose::Watch(worker) => {
                self.watches[worker].take_if(|_| !is_ok);
                return Ok(is_ok);
            }
            Purpose::Other => return Ok(false),
        };
        let (request, mut results) = (&mut history.swaps[at], Vec::new());
        let is_healthy = history.healthy_since.is_some_and(|since| since <= request.called);
        let error = collect_numbers(&frame, &mut results).err();
        request.outcome = match error.as_ref().map_or(Ok(()), |it| Err(codec::error_code(it))) {
            _ if frame == Frame::NullArray => Outcome::Rejected,
            Ok(()) => Outcome::Done(now, results),
            Err("EXECABORT") if !is_healthy || request.steps[0] == Step::Swap => Outcome::Rejected,
            Err("TRYAGAIN" | "NOQUORUM" | "LOADING") if !is_healthy => Outcome::Rejected,
            Err("UNKNOWN") if !is_healthy => Outcome::Unknown,
            Err(_) => return Err(format!("{request:?} was answered {}", error.unwrap_or_default())),
        };
        let value =
            if let Outcome::Done(_, results) = &request.outcome { results.first().copied() } else { None };
        match self.watches[worker].take() {
            Some(watch @ Watch { read: None, .. }) if value.is_some() => {
                self.watches[worker] = Some(Watch { read: value, ..watch })
            }
            Some(Watch { read, .. }) if value.is_some() && read != value => {
                return Err(format!(
                    "EXEC has committed, although its watched key went from {read:?} to {value:?}"
                ));
            }
            _ => {}
        }
        Ok(value.is_some())
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, history: &mut History) {
        if let Purpose::Request(_, at) = self.commands[command] {
            history.swaps[at].outcome = Outcome::Unknown;
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.watches[worker] = None;
    }
}

/// The keys of a round's counters.
pub fn counter_keys(round: usize) -> [String; 2] {
    [format!("hits{round}"), format!("misses{round}")]
}

/// Whether the checker can take another swap.
fn may_swap(history: &History) -> bool {
    let unknown = history.swaps.iter().filter(|it| it.may_swap() && it.outcome == Outcome::Unknown);
    let oldest_round =
        history.swaps.iter().filter(|it| it.outcome == Outcome::Pending).map(|it| it.round).min();
    let since = history.swaps.iter().skip_while(|it| Some(it.round) != oldest_round);
    (unknown.count() < UNKNOWN_MAX || history.healthy_since.is_some())
        && since.filter(|it| it.may_swap()).count() < ROUND_REQUESTS
}

/// Appends the numbers of a reply, with 0 for nil and OK. Returns its first error.
fn collect_numbers(frame: &Frame, to: &mut Vec<i64>) -> Result<(), String> {
    match frame {
        _ if let Some(error) = frame.error() => return Err(error.to_string()),
        Frame::Array(parts) => return parts.iter().try_for_each(|part| collect_numbers(part, to)),
        Frame::Integer(number) => to.push(*number),
        Frame::Bulk(digits) => to.push(resp::number::parse_integer(digits).ok_or("no number")?),
        _ => to.push(0),
    }
    Ok(())
}
