//! Counter increments and set additions and removals in an available database, each through the worker's own
//! node and regardless of partitions. Acknowledged writes must eventually be visible everywhere, and removed
//! members must stay removed.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::{AvailableAction, AvailableOp, FinalRead, History, Outcome, Reply};
use base::OrdSet;
use resp::Frame;

/// The number of workers whose writes are checked individually.
const CHECKED: usize = 6;
/// The total number of workers. The rest send arbitrary writes to a second database, which only has to
/// converge.
const WORKERS: usize = 9;
/// The databases, by name and number.
const DATABASES: [[&[u8]; 2]; 2] = [[b"rumours", b"40"], [b"anything", b"41"]];

/// The available database workload.
#[derive(Debug, Default)]
pub struct Available {
    /// The worker and purpose of each command, by command id.
    steps: Vec<(usize, Purpose)>,
    /// For each worker: whether it has selected its database.
    selected: [bool; WORKERS],
    /// The members that each worker has added on its current connection, and that its node therefore has.
    known: [Vec<u64>; WORKERS],
    members: u64,
    /// Whether the run uses `appendfsync everysec`, once that is decided.
    every_second: Option<bool>,
    /// For each database: whether it is known to exist.
    declared: [bool; 2],
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Declare,
    Select,
    /// A checked write, by its index in the history.
    Op(usize),
    /// An unchecked write, which only has to converge.
    Noise,
    /// Drops the second database. It is then recreated with the same number.
    Drop,
    /// The final reads of the counters and of the members.
    Counters,
    Members,
}

/// True if an available database may fail a write with this error: the node has just started, or its disk is
/// full. Unreachable peers are no valid reason. `UNKNOWN` is allowed only while the node's own disk hangs,
/// which after a pause can outlast the request timeout.
fn is_allowed_error(error: &str, disk_hangs: bool) -> bool {
    ["LOADING", "TRYAGAIN"].contains(&codec::error_code(error))
        || (disk_hangs && error.starts_with("UNKNOWN"))
}

/// The index of a worker's database in `DATABASES`.
fn database_of(worker: usize) -> usize {
    usize::from(worker >= CHECKED)
}

impl Available {
    fn put(&mut self, worker: usize, args: &[&[u8]], purpose: Purpose, out: &mut Submission) {
        out.push(self.steps.len(), args);
        self.steps.push((worker, purpose));
    }

    /// Returns true if the worker has selected its database. Otherwise sends the command that creates or
    /// selects it.
    fn ensure_selected(&mut self, worker: usize, out: &mut Submission) -> bool {
        if self.selected[worker] {
            return true;
        }
        let [name, number] = DATABASES[database_of(worker)];
        if self.declared[database_of(worker)] || ![0, CHECKED].contains(&worker) {
            self.put(worker, &[b"SELECT", number], Purpose::Select, out);
        } else {
            let args: [&[u8]; 7] = [b"DATABASE", b"CREATE", name, b"MODE", b"available", b"INDEX", number];
            self.put(worker, &args, Purpose::Declare, out);
        }
        out.think_time = 100 * MILLI;
        false
    }

    fn noise(&mut self, worker: usize, out: &mut Submission) {
        let any = |most: u64, out: &mut Submission| out.rng.below(most).to_string().into_bytes();
        let (key, field, value) = (any(3, out), any(4, out), any(1_000, out));
        let text = [b"t", &key[..]].concat();
        let hash = [b"h", &key[..]].concat();
        let sorted = [b"z", &key[..]].concat();
        let kinds = if worker < CHECKED { 17 } else { 18 };
        let args: Vec<&[u8]> = match out.rng.below(kinds) {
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
            14 => vec![b"SETBIT", &text, &value, b"1"],
            15 => vec![b"PEXPIRE", &text, &value],
            16 => vec![b"PEXPIRE", &hash, &value],
            _ => vec![b"FLUSHDB"],
        };
        self.put(worker, &args, Purpose::Noise, out);
    }
}

impl PoolWorkload for Available {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        out.think_time = out.rng.below(80) * MILLI;
        if !self.ensure_selected(worker, out) {
            return;
        }
        if worker == CHECKED && self.every_second.is_none() {
            let enough = out.rng.chance(1, 2);
            self.every_second = Some(enough);
            if enough {
                history.available.every_second = true;
                let args: [&[u8]; 4] = [b"CONFIG", b"SET", b"appendfsync", b"everysec"];
                return self.put(worker, &args, Purpose::Noise, out);
            }
        }
        if worker == CHECKED && out.rng.chance(1, 100) {
            let args: [&[u8]; 4] = [b"DATABASE", b"DROP", DATABASES[database_of(worker)][0], b"FORCE"];
            return self.put(worker, &args, Purpose::Drop, out);
        }
        if worker >= CHECKED || out.rng.chance(1, 3) {
            return self.noise(worker, out);
        }
        let action = match out.rng.below(8) {
            0..=3 => AvailableAction::Increment {
                counter: out.rng.below(3) as usize,
                by: out.rng.between(1, 4) as i64,
            },
            4 | 5 if !self.known[worker].is_empty() => {
                let at = out.rng.below(self.known[worker].len() as u64) as usize;
                AvailableAction::Remove(self.known[worker].swap_remove(at))
            }
            _ => {
                self.members += 1;
                AvailableAction::Add(self.members)
            }
        };
        let number = |number: i64| number.to_string().into_bytes();
        match action {
            AvailableAction::Increment { counter, by } => {
                let by = number(by);
                let args: [&[&[u8]]; 3] = [
                    &[b"INCRBY", b"count", &by],
                    &[b"HINCRBY", b"counts", b"f", &by],
                    &[b"ZINCRBY", b"scores", &by, b"m"],
                ];
                self.put(worker, args[counter], Purpose::Op(history.available.ops.len()), out);
            }
            AvailableAction::Add(member) => {
                let member = number(member as i64);
                self.put(
                    worker,
                    &[b"SADD", b"members", &member],
                    Purpose::Op(history.available.ops.len()),
                    out,
                );
            }
            AvailableAction::Remove(member) => {
                let member = number(member as i64);
                self.put(
                    worker,
                    &[b"SREM", b"members", &member],
                    Purpose::Op(history.available.ops.len()),
                    out,
                );
            }
        }
        let op = AvailableOp { action, host: out.host, called: now, outcome: Outcome::Pending };
        history.available.ops.push(op);
    }

    fn next_final(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        history.available.final_reads.resize(CHECKED, FinalRead::default());
        out.think_time = 200 * MILLI;
        if worker >= CHECKED || self.final_reads_done(history) || !self.ensure_selected(worker, out) {
            return;
        }
        let script = b"return {redis.call('GET','count') or '0', redis.call('HGET','counts','f') or '0', \
            redis.call('ZSCORE','scores','m') or '0'}";
        self.put(worker, &[b"EVAL", script, b"0"], Purpose::Counters, out);
        self.put(worker, &[b"SMEMBERS", b"members"], Purpose::Members, out);
    }

    fn final_reads_done(&self, history: &History) -> bool {
        let reads = &history.available.final_reads;
        let (Some(first), true) = (reads.first(), reads.len() == CHECKED) else { return false };
        first.counts.is_some() && first.members.is_some() && reads.iter().all(|other| other == first)
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let (worker, purpose) = self.steps[command];
        let is_error = matches!(frame, Frame::Error(_));
        match purpose {
            Purpose::Declare => {
                self.declared[database_of(worker)] |=
                    !is_error || frame.error().is_some_and(|error| error.contains("already"));
                Ok(false)
            }
            Purpose::Select => {
                self.selected[worker] = !is_error;
                // The database may have been dropped. If it wasn't, DATABASE CREATE will say so.
                self.declared[database_of(worker)] &= !is_error;
                Ok(!is_error)
            }
            Purpose::Noise => {
                // The second database may have been dropped.
                self.selected[worker] &= !is_error || worker < CHECKED;
                Ok(!is_error)
            }
            Purpose::Drop => {
                self.declared[database_of(worker)] = false;
                self.selected[worker] = false;
                Ok(!is_error)
            }
            Purpose::Op(number) => {
                let AvailableOp { action, host, .. } = history.available.ops[number];
                let disk_hangs = history.available.hung_until.get(&host).is_some_and(|until| now < *until);
                if history.available.removed_hosts.contains(&host)
                    && frame.error().is_some_and(|error| error.starts_with("READONLY"))
                {
                    history.available.ops[number].outcome = Outcome::Rejected;
                    return Ok(false);
                }
                if let Some(error) = frame.error().filter(|error| !is_allowed_error(error, disk_hangs)) {
                    return Err(format!("an available database rejected {action:?}: {error}"));
                }
                let outcome = codec::outcome_of(frame);
                if matches!(action, AvailableAction::Remove(_)) && outcome == Outcome::Done(Reply::Integer(0))
                {
                    return Err(format!(
                        "{action:?} missed a member that was just added through the same node"
                    ));
                }
                let done = matches!(outcome, Outcome::Done(_));
                if let (AvailableAction::Add(member), Outcome::Done(Reply::Integer(1))) = (action, &outcome) {
                    self.known[worker].push(member);
                }
                history.available.ops[number].outcome = outcome;
                Ok(done)
            }
            Purpose::Counters => {
                let texts = frame.elements().unwrap_or_default().iter();
                let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                history.available.final_reads[worker].counts =
                    texts.map(number).collect::<Option<Vec<i64>>>().filter(|_| !is_error);
                Ok(!is_error)
            }
            Purpose::Members => {
                let texts = frame.elements().unwrap_or_default().iter();
                let number = |frame: &Frame| std::str::from_utf8(frame.as_bytes()?).ok()?.parse().ok();
                history.available.final_reads[worker].members =
                    texts.map(number).collect::<Option<OrdSet<u64>>>().filter(|_| !is_error);
                Ok(!is_error)
            }
        }
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, history: &mut History) {
        if let (_, Purpose::Op(number)) = self.steps[command] {
            history.available.ops[number].outcome = Outcome::Unknown;
        }
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.selected[worker] = false;
        // The next node may not have these members yet.
        self.known[worker].clear();
    }
}

#[cfg(test)]
mod tests {
    use super::is_allowed_error;

    #[test]
    fn unknown_is_allowed_only_while_the_disk_hangs() {
        assert!(is_allowed_error("UNKNOWN the command may have been executed", true));
        assert!(!is_allowed_error("UNKNOWN the command may have been executed", false));
        assert!(!is_allowed_error("NOQUORUM not executed", true));
    }
}
