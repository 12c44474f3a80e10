//! A few clients send commands of all kinds and in all forms, in short bursts on a few hot keys. Each round
//! has its own keys. One client fills them, all clients send their programs, and one client reads the result.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, WorkloadSet};
use crate::commands::{Command, Generator, Keys, Program, is_out_of_memory};
use crate::history::History;
use crate::history::commands::{Call, Outcome, Round};
use catalog::memory::EvictionPolicy;
use command::{Spec, id};
use resp::{ErrorKind, Frame};
use std::collections::VecDeque;

const WORKERS: usize = 4;

/// The clients send at the multiples of this time, so that their commands meet in one log entry.
const BURST_INTERVAL: u64 = 15 * MILLI;

/// The pairs of databases that the rounds use. A flush or a swap without a reply may take effect at any time,
/// so the rounds then move to the next pair. The last pair but one gets no flush or swap, and the last pair
/// is for the healed cluster.
const PAIRS: [[u32; 2]; 5] = [[1, 2], [3, 4], [5, 6], [7, 8], [10, 11]];

/// The command id of a preparation's last command. Its earlier commands have the id `PREPARING`.
const PREPARED: usize = usize::MAX;
const PREPARING: usize = usize::MAX - 1;

/// The workload of all commands.
#[derive(Debug, Default)]
pub struct Commands {
    set: WorkloadSet,
    /// The databases' policy, if their memory is limited.
    policy: Option<EvictionPolicy>,
    /// Pipelines that must succeed before the next round. Their commands are separated by semicolons.
    preparations: VecDeque<String>,
    /// The generator of the current round.
    generator: Option<Generator>,
    stage: Stage,
    /// The programs of the burst that no worker has begun yet. Any worker may take one.
    programs: Vec<Program>,
    workers: [Worker; WORKERS],
    in_flight: usize,
    pair: usize,
    /// Whether the databases may have keys of earlier rounds, or may still get such keys from a write in
    /// doubt.
    has_leftovers: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    Setup,
    Burst,
    #[default]
    FinalRead,
}

#[derive(Debug, Default)]
struct Worker {
    program: Program,
    selected: Option<u32>,
    watch: Option<usize>,
    /// Whether a command of the worker's current request was refused with a transient error.
    was_refused: bool,
}

impl Commands {
    /// The workload. `set` says whether its databases are local, and whether their memory is limited.
    pub fn new(set: WorkloadSet) -> Self {
        Self { set, ..Self::default() }
    }

    fn declare_databases(&mut self, rng: &mut base::Rng) {
        // A CONFIG SET without a reply may take effect at any time, so the nodes keep their policy.
        let drawn =
            rng.pick(&EvictionPolicy::ALL).copied().filter(|_| self.set.eviction || self.set.maxmemory);
        self.policy = self.policy.filter(|_| self.set.maxmemory).or(drawn);
        for index in PAIRS[self.pair] {
            if self.set.local {
                self.preparations.push_back(format!("DATABASE CREATE local{index} MODE local INDEX {index}"));
            }
            if let Some(EvictionPolicy { name, .. }) = self.policy {
                let bytes = rng.between(400, 1_200);
                self.preparations.push_back(match self.set.maxmemory {
                    true => format!("CONFIG SET maxmemory {} maxmemory-policy {name}", 3 * bytes),
                    false => format!("DATABASE SET {index} MAXMEMORY {bytes} MAXMEMORY-POLICY {name}"),
                });
            }
        }
    }

    fn send_preparation(&mut self, worker: usize, out: &mut Submission) {
        for command in self.preparations[0].split(';') {
            out.push_line(PREPARING, command);
        }
        out.commands.splice(out.commands.len() - 1.., [PREPARED]);
        (self.in_flight, self.workers[worker].selected) = (1, None);
    }

    fn handle_prepared(&mut self, reply: &Frame) -> Result<bool, String> {
        self.in_flight -= 1;
        match reply.error() {
            Some(error) if ErrorKind::of(&error).is_transient() => Ok(false),
            // An earlier attempt without a reply may have created the database, or may still be creating it.
            Some(error) if error.contains("is being closed") => Ok(false),
            Some(error) if !error.contains("already") => Err(format!("{} got {error}", self.preparations[0])),
            _ => Ok(self.preparations.pop_front().is_some()),
        }
    }

    /// Begins the round's next stage. The previous stage must have ended.
    fn advance(&mut self, history: &mut History, out: &mut Submission) {
        let calls = history.rounds.last_mut().map(|round| &mut round.calls);
        let Some((generator, calls)) = self.generator.as_mut().zip(calls) else {
            return self.begin_round(history, out);
        };
        let has_succeeded = matches!(calls.last(), Some(Call { outcome: Outcome::Done(..), .. }));
        match (self.stage, has_succeeded) {
            (Stage::Setup, true) => {
                self.programs = (0..WORKERS).map(|_| generator.program()).collect();
                self.stage = Stage::Burst;
            }
            (Stage::Burst, _) | (Stage::FinalRead, false) => {
                calls.pop_if(|_| self.stage == Stage::FinalRead);
                (self.programs, self.stage) = (vec![[vec![generator.final_read()]].into()], Stage::FinalRead);
            }
            (Stage::Setup, false) | (Stage::FinalRead, true) => {
                self.has_leftovers |= !has_succeeded && history.rounds.len() > 1;
                self.begin_round(history, out);
            }
        }
    }

    fn begin_round(&mut self, history: &mut History, out: &mut Submission) {
        let before = history.rounds.last();
        let mut unknown =
            before.into_iter().flat_map(|it| &it.calls).filter(|it| it.outcome == Outcome::Unknown);
        self.has_leftovers |= unknown.clone().any(|it| it.request.action.is_write());
        let pair = match history.healthy_since {
            Some(_) => PAIRS.len() - 1,
            None => {
                self.pair + usize::from(unknown.any(|it| it.request.action.any(&Command::changes_databases)))
            }
        };
        if std::mem::replace(&mut self.pair, pair) != pair || before.is_none() {
            self.has_leftovers = false;
            self.declare_databases(&mut out.rng);
        }
        // The old keys are deleted separately, because a full database would refuse the whole setup.
        if let Some(Round { keys, policy: Some(_), .. }) = before {
            let deletions = keys.databases.map(|it| format!("SELECT {it};UNLINK {}", keys.names().join(" ")));
            self.preparations.push_back(deletions.join(";"));
        }
        // An attached Redis is compared at the end, and a flush or a swap would force it into a new full
        // sync.
        let keeps_keys = self.set.attached && history.healthy_since.is_some();
        self.has_leftovers |= keeps_keys;
        let is_allowed = |spec: &Spec| match spec.id {
            id::FLUSHDB | id::SWAPDB if keeps_keys => false,
            id::DBSIZE | id::RANDOMKEY => !self.has_leftovers,
            // In local databases, a crash may separate a swap from the rest of its transaction.
            id::SWAPDB if self.set.local => history.healthy_since.is_some(),
            id::FLUSHDB | id::SWAPDB => pair != PAIRS.len() - 2,
            _ => true,
        };
        let keys = Keys::draw(&mut out.rng, history.rounds.len() as u64, PAIRS[pair]);
        let generator = self.generator.insert(Generator::new(out.rng.fork(), keys.clone(), is_allowed));
        let setup = generator.setup(before.filter(|_| !keeps_keys).map(|it| &it.keys), true);
        (self.programs, self.stage) = (vec![[vec![setup]].into()], Stage::Setup);
        history.rounds.push(Round { keys, policy: self.policy, calls: Vec::new() });
    }
}

/// A command's id, which encodes its call's position and whether it gets the call's reply.
fn command_id(at: usize, is_last: bool) -> usize {
    2 * at + usize::from(is_last)
}

impl PoolWorkload for Commands {
    fn workers(&self) -> usize {
        WORKERS
    }

    fn needs_first_host(&self) -> bool {
        self.set.local
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        (out.idle_time, out.may_split) = (BURST_INTERVAL - now % BURST_INTERVAL, false);
        if !now.is_multiple_of(BURST_INTERVAL) {
            return;
        }
        if self.in_flight == 0
            && self.programs.is_empty()
            && self.workers.iter().all(|it| it.program.is_empty())
        {
            self.advance(history, out);
        }
        if !self.preparations.is_empty() {
            if self.in_flight == 0 {
                self.send_preparation(worker, out);
            }
            return;
        }
        let (this, Some(Round { calls, .. })) = (&mut self.workers[worker], history.rounds.last_mut()) else {
            return;
        };
        if this.program.is_empty() {
            this.program = self.programs.pop().unwrap_or_default();
        }
        for request in this.program.pop_front().unwrap_or_default() {
            let commands = request.encode(&mut this.selected);
            for (nth, args) in commands.iter().enumerate() {
                out.push(command_id(calls.len(), nth + 1 == commands.len()), args);
            }
            out.blocks |= request.action.blocks();
            if request.action.any(&Command::changes_databases) {
                // A change of the catalog has a timeout of its own.
                out.block_time = out.reply_max;
            }
            let watch = std::mem::replace(&mut this.watch, request.action.watched_key().map(|_| calls.len()));
            calls.push(Call { worker, request, called: now, watch, outcome: Outcome::Unknown });
            self.in_flight += 1;
        }
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        match command {
            PREPARING => return Ok(false),
            PREPARED => return self.handle_prepared(&frame),
            _ => {}
        }
        let is_full = self.policy.is_some() && is_out_of_memory(&frame);
        let call = &mut history.rounds.last_mut().ok_or("no round has begun")?.calls[command / 2];
        let (worker, kind) = (&mut self.workers[call.worker], frame.error_kind());
        if command != command_id(command / 2, true) {
            worker.was_refused |= kind.is_some();
            worker.selected.take_if(|_| kind.is_some());
            let unexpected = frame.error().filter(|error| !ErrorKind::of(error).is_retryable() && !is_full);
            return unexpected.map_or(Ok(is_full), |error| Err(format!("{:?} got {error}", call.request)));
        }
        self.in_flight -= 1;
        let was_refused = std::mem::take(&mut worker.was_refused);
        call.outcome = match kind {
            Some(ErrorKind::Unknown) => Outcome::Unknown,
            // A SWAPDB that is alone in its transaction has its own error.
            None if matches!(frame.elements(), Some([only]) if only.error_kind() == Some(ErrorKind::Unknown)) => {
                Outcome::Unknown
            }
            Some(kind) if kind.is_retryable() || was_refused || is_full => Outcome::Rejected,
            None if frame == Frame::NullArray && call.watch.is_some() => Outcome::Rejected,
            _ => Outcome::Done(now, call.request.action.normalize(&frame)),
        };
        Ok(is_full || matches!(call.outcome, Outcome::Done(..)))
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, _: &mut History) {
        self.in_flight -= command % 2;
    }

    fn handle_disconnect(&mut self, worker: usize) {
        self.workers[worker] = Worker::default();
    }
}
