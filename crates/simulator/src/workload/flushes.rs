//! A client gives a database a search index and keys on several shards, and flushes it, over and over.
//!
//! A command without a reply may take effect at any time. So the client then moves to a new database. It
//! reads a database whose flush has an unknown outcome only after the cluster has been healed.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::History;
use crate::history::flushes::Remains;
use resp::Frame;

/// The index of the workload's first database. `DATABASES_MAX` is the most databases that it creates.
const FIRST_DATABASE: usize = 100;
const DATABASES_MAX: usize = 40;

/// How long a healed cluster may take to drop the index that a flush has left behind.
const DROP_TIME_MAX: u64 = 5_000 * MILLI;

/// The flush workload.
#[derive(Debug, Default)]
pub struct Flushes {
    /// The number of the database of the present round.
    database: usize,
    /// The round's next command.
    step: Step,
    /// The database that the connection has selected.
    selected: Option<usize>,
    /// The command in flight.
    sent: Step,
    /// Whether the last read has found the index.
    has_index: bool,
    /// The databases whose flush has an unknown outcome.
    unsettled: Vec<usize>,
    /// The time at which the final reads began.
    final_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    CreateDatabase,
    Select,
    CreateIndex,
    Fill,
    Flush,
    ReadIndex,
    ReadKeys,
}

impl Flushes {
    fn put_next(&mut self, out: &mut Submission) {
        let is_selected = self.selected == Some(self.database);
        self.sent = if is_selected || self.step == Step::CreateDatabase { self.step } else { Step::Select };
        let index = FIRST_DATABASE + self.database;
        let command = match self.sent {
            Step::CreateDatabase => &format!("DATABASE CREATE flushed{index} MODE consistent INDEX {index}"),
            Step::Select => &format!("SELECT {index}"),
            Step::CreateIndex => "FT.CREATE flushed SCHEMA body TEXT",
            Step::Fill => "MSET a 1 b 1",
            Step::Flush if out.rng.chance(1, 3) => "EVAL return(redis.call('FLUSHDB')) 0",
            Step::Flush => "FLUSHDB",
            Step::ReadIndex => "FT._LIST",
            Step::ReadKeys => "EXISTS a b",
        };
        out.push_line(0, command);
    }

    /// Handles a command that has failed, or whose outcome is unknown.
    fn give_up(&mut self) {
        if matches!(self.sent, Step::Select | Step::ReadIndex | Step::ReadKeys) {
            return;
        }
        self.unsettled.extend((self.sent == Step::Flush).then_some(self.database));
        (self.database, self.step) = (self.database + 1, Step::CreateDatabase);
    }

    /// Records what a flush has left behind, unless a leader may still be about to drop the index.
    fn record_remains(&mut self, keys: i64, now: u64, history: &mut History) {
        let Self { database, has_index, final_since, .. } = *self;
        if has_index && keys == 0 && final_since.is_some_and(|since| now < since + DROP_TIME_MAX) {
            return;
        }
        let was_acknowledged = !self.unsettled.contains(&database);
        self.unsettled.retain(|unsettled| *unsettled != database);
        history.flushes.remains.push(Remains { database, read_at: now, was_acknowledged, has_index, keys });
    }
}

impl PoolWorkload for Flushes {
    fn needs_this_release(&self) -> bool {
        true
    }

    fn workers(&self) -> usize {
        1
    }

    fn next(&mut self, _: usize, _: u64, history: &mut History, out: &mut Submission) {
        if self.database < DATABASES_MAX {
            self.put_next(out);
        }
        out.think_time = out.rng.between(1, 100) * MILLI;
        if self.sent == Step::Flush && !out.commands.is_empty() {
            history.flushes.gateway = Some(out.host);
            out.timeout = out.rng.chance(1, 8).then(|| out.rng.below(5) * MILLI);
        }
    }

    fn next_final(&mut self, _: usize, now: u64, _: &mut History, out: &mut Submission) {
        let Some(&database) = self.unsettled.last() else { return };
        if self.final_since.is_none() || self.step != Step::ReadKeys {
            (self.database, self.step) = (database, Step::ReadIndex);
        }
        self.final_since.get_or_insert(now);
        self.put_next(out);
        out.think_time = 5 * MILLI;
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.unsettled.is_empty()
    }

    fn handle_reply(&mut self, _: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        history.flushes.gateway = None;
        if let Some(error) = frame.error() {
            match codec::error_code(&error) {
                "TRYAGAIN" | "NOQUORUM" | "LOADING" if self.sent != Step::Flush => {}
                "TRYAGAIN" | "NOQUORUM" | "LOADING" | "UNKNOWN" => self.give_up(),
                _ => {
                    return Err(format!(
                        "{:?} in database {} was answered {error}",
                        self.sent, self.database
                    ));
                }
            }
            return Ok(false);
        }
        self.step = match (self.sent, frame) {
            (Step::Select, _) => {
                self.selected = Some(self.database);
                self.step
            }
            (Step::CreateDatabase, _) => Step::CreateIndex,
            (Step::CreateIndex, _) => Step::Fill,
            (Step::Fill, _) => Step::Flush,
            (Step::Flush, _) => Step::ReadIndex,
            (Step::ReadIndex, Frame::Array(names)) => {
                self.has_index = !names.is_empty();
                Step::ReadKeys
            }
            (Step::ReadKeys, Frame::Integer(keys)) => {
                self.record_remains(keys, now, history);
                Step::CreateIndex
            }
            (step, frame) => return Err(format!("{step:?} was answered {frame:?}")),
        };
        Ok(true)
    }

    fn handle_no_reply(&mut self, _: usize, _: bool, _: u64, history: &mut History) {
        history.flushes.gateway = None;
        self.give_up();
    }

    fn handle_disconnect(&mut self, _: usize) {
        self.selected = None;
    }
}
