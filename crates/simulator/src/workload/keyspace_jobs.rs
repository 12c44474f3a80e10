//! Operators start, pause, resume and cancel jobs over a small database. Meanwhile writers append to its
//! keys, and delete them in transactions that are certain to abort.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::History;
use crate::history::keyspace_jobs::{BAD_KEY, Job, KEYS, marks};
use resp::Frame;

const OPERATORS: usize = 2;
const WRITERS: usize = 2;

/// The jobs' function library. The functions' arguments are the job's number and a key to fail on, either in
/// the function or in an emitted command. The padding makes the accumulators large enough to be folded.
const LIBRARY: &str = "#!lua name=marks
local function read(keys, arguments)
  for _, key in ipairs(keys) do
    if key == arguments[2] then error('a bad key') end
  end
  return {#keys, string.rep('-', 300)}
end
local function mark(keys, arguments)
  for _, key in ipairs(keys) do
    redis.call('APPEND', key, arguments[1] .. ';')
    local number = tonumber(string.sub(key, 3))
    if number % 3 == 0 then redis.emit('RPUSH', 'log' .. number % 2, arguments[1] .. ':' .. number) end
    if key == arguments[2] then redis.emit('RPUSH', key, 'it is a string') end
  end
  return read(keys, arguments[1] % 2 == 0 and arguments or {})
end
local function sum(partials)
  local keys = 0
  for _, partial in ipairs(partials) do keys = keys + partial[1] end
  return {keys}
end
redis.register_function{function_name = 'read', callback = read, flags = {'no-writes'}}
redis.register_function('mark', mark)
redis.register_function('sum', sum)
redis.register_function('first', function(partials) return partials[1][1] end)";

/// The workload of jobs over a database.
#[derive(Debug, Default)]
pub struct KeyspaceJobs {
    workers: [Worker; OPERATORS + WRITERS],
    /// Each command's worker, by its id. Only the last command of a submission has one.
    commands: Vec<Option<usize>>,
    has_library: bool,
    /// The number of keys that are known to exist.
    created: usize,
}

#[derive(Debug, Default)]
struct Worker {
    has_selected: bool,
    /// The step that the worker sends next, or has in flight.
    step: Step,
    job: usize,
    /// The options of the worker's JOB START, which a retry must repeat.
    options: String,
    /// Whether a RESUME of the worker's job has an unknown outcome, and may still take effect.
    is_in_doubt: bool,
    /// Whether a command of the worker's current submission has failed.
    has_failed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    Load,
    Create(usize),
    Start,
    Wait,
    Pause,
    Cancel,
    /// Reads all keys of a stopped job, this many more times.
    Observe(u8),
    Resume,
    Result,
    Delete,
    Append,
    /// Watches a key and changes it, so that the next transaction aborts.
    Spoil,
    /// Deletes a key in a transaction, which the changed watched key must abort.
    Abort,
    FinalValues,
    FinalLists,
}

impl KeyspaceJobs {
    /// Chooses the next step of a worker that has none.
    fn choose(&mut self, number: usize, history: &mut History, out: &mut Submission) {
        let worker = &mut self.workers[number];
        worker.step = match () {
            () if !self.has_library && number == 0 => Step::Load,
            () if self.created < KEYS || !self.has_library => Step::Create(self.created.min(KEYS - 8)),
            () if number >= OPERATORS && out.rng.chance(1, 2) => Step::Append,
            () if number >= OPERATORS => Step::Spoil,
            () => Step::Start,
        };
        if worker.step == Step::Start {
            let job = Job { only_reads: out.rng.chance(1, 5), skips: out.rng.chance(1, 4), ..Job::default() };
            (worker.job, worker.is_in_doubt) = (history.keyspace_jobs.jobs.len(), false);
            worker.options = format!(
                "{} MATCH k:* COMBINE sum MERGE first RATE {} SKIP 1 ARGS {} {}",
                if job.only_reads { "read" } else { "mark" },
                [0, 0, 40, 200][out.rng.below(4) as usize],
                worker.job,
                key(if job.skips { BAD_KEY } else { KEYS })
            );
            history.keyspace_jobs.jobs.push(job);
        }
    }

    fn send(&mut self, number: usize, out: &mut Submission) {
        let Worker { has_selected, step, job, options, .. } = &self.workers[number];
        let any_key = key(out.rng.below(KEYS as u64) as usize);
        let commands = match step {
            _ if !has_selected => "SELECT 9".into(),
            Step::Idle => return,
            Step::Load => "FUNCTION LOAD REPLACE library".into(),
            Step::Create(from) => (*from..from + 8).map(|nth| format!("APPEND {} ;\n", key(nth))).collect(),
            Step::Start => format!("JOB START j{job} {options}"),
            Step::Wait => format!("JOB WAIT j{job} 0.{:03}", out.rng.between(1, 300)),
            Step::Pause => format!("JOB PAUSE j{job}"),
            Step::Cancel => format!("JOB CANCEL j{job}"),
            Step::Resume => format!("JOB RESUME j{job}"),
            Step::Result => format!("JOB RESULT j{job}"),
            Step::Delete => format!("JOB DELETE j{job}"),
            Step::Observe(_) | Step::FinalValues => {
                (0..KEYS).fold("MGET".into(), |all, nth| format!("{all} {}", key(nth)))
            }
            Step::Append => format!("APPEND {any_key} ;"),
            Step::Spoil => format!("WATCH spoiled{number}\nINCR spoiled{number}"),
            Step::Abort => format!("MULTI\nDEL {any_key}\nEXEC"),
            Step::FinalLists => "MULTI\nLRANGE log0 0 -1\nLRANGE log1 0 -1\nEXEC".into(),
        };
        for command in commands.lines() {
            let args = command.split(' ').map(|arg| if arg == "library" { LIBRARY } else { arg }.as_bytes());
            out.push(self.commands.len(), &args.collect::<Vec<_>>());
            self.commands.push(None);
        }
        self.commands.pop();
        self.commands.push(Some(number));
        out.block_time = if *step == Step::Wait { 300 * MILLI } else { 0 };
        let pause_max = match step {
            Step::Pause | Step::Cancel => 2,
            Step::Observe(_) | Step::Delete => 300,
            _ => 60,
        };
        out.think_time = out.rng.between(1, pause_max) * MILLI;
    }

    /// The step that follows a successful one.
    fn advance(&mut self, number: usize, reply: &Frame, history: &mut History) -> Result<Step, String> {
        let (worker, all) = (&self.workers[number], &mut history.keyspace_jobs);
        match (worker.step, reply) {
            (Step::Load, _) => self.has_library = true,
            (Step::Create(from), _) => self.created = self.created.max(from + 8),
            (Step::Start | Step::Resume, _) => return Ok(Step::Wait),
            (Step::Wait, Frame::Bulk(state)) => {
                return match &state[..] {
                    b"running" | b"cancelling" => Ok(Step::Wait),
                    b"paused" => Ok(Step::Resume),
                    b"done" => Ok(Step::Result),
                    b"cancelled" => Ok(Step::Delete),
                    _ => Err(format!("job {} has failed", worker.job)),
                };
            }
            (Step::Pause, _) if worker.is_in_doubt => return Ok(Step::Resume),
            (Step::Pause | Step::Cancel, _) => {
                all.jobs[worker.job].stops.push(Vec::new());
                all.jobs[worker.job].is_cancelled = worker.step == Step::Cancel;
                return Ok(Step::Observe(1));
            }
            (Step::Observe(left), values) => {
                let (job, values) = (&mut all.jobs[worker.job], texts(values)?);
                let count = values.iter().map(|value| marks(value, worker.job)).sum();
                job.stops.last_mut().into_iter().for_each(|counts| counts.push(count));
                return Ok(left.checked_sub(1).map_or(Step::Wait, Step::Observe));
            }
            (Step::Result, Frame::Integer(result)) => {
                all.jobs[worker.job].result = Some(*result);
                return Ok(Step::Delete);
            }
            (Step::Spoil, _) => return Ok(Step::Abort),
            (Step::FinalValues, values) => all.values = Some(texts(values)?),
            (Step::FinalLists, Frame::Array(lists)) => {
                all.emitted = Some(lists.iter().map(texts).collect::<Result<Vec<_>, _>>()?.concat());
            }
            (Step::Delete | Step::Append, _) | (Step::Abort, Frame::NullArray) => {}
            (step, reply) => return Err(format!("{step:?} was answered {reply:?}")),
        }
        Ok(Step::Idle)
    }

    fn handle_failure(&mut self, number: usize) {
        let worker = &mut self.workers[number];
        worker.is_in_doubt |= worker.step == Step::Resume;
        worker.step = match worker.step {
            step @ (Step::Start | Step::Wait | Step::Result | Step::Observe(_)) => step,
            Step::Pause | Step::Cancel | Step::Resume => Step::Wait,
            _ => Step::Idle,
        };
    }
}

impl PoolWorkload for KeyspaceJobs {
    fn workers(&self) -> usize {
        self.workers.len()
    }

    fn next(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        match self.workers[worker].step {
            Step::Idle => self.choose(worker, history, out),
            Step::Wait if out.rng.chance(1, 6) => self.workers[worker].step = Step::Pause,
            Step::Wait if out.rng.chance(1, 25) => self.workers[worker].step = Step::Cancel,
            _ => {}
        }
        self.send(worker, out);
    }

    fn next_final(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        if worker == OPERATORS && self.workers[..=OPERATORS].iter().all(|worker| worker.step == Step::Idle) {
            self.workers[worker].step = match &history.keyspace_jobs {
                all if all.values.is_none() => Step::FinalValues,
                all if all.emitted.is_none() => Step::FinalLists,
                _ => Step::Idle,
            };
        }
        if self.workers[worker].step != Step::Idle {
            self.send(worker, out);
        }
    }

    fn final_reads_done(&self, history: &History) -> bool {
        history.keyspace_jobs.emitted.is_some()
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, history: &mut History) -> Handled {
        let number = self.commands[command..].iter().flatten().copied().next().expect("a submission ends");
        let worker = &mut self.workers[number];
        if let Some(error) = frame.error() {
            // A node without a quorum answers from its own catalog, which may be behind.
            let expected = [
                "TRYAGAIN",
                "NOQUORUM",
                "UNKNOWN",
                "LOADING",
                "EXECABORT",
                "ERR EXEC",
                "ERR no such job",
                "ERR job",
            ];
            if !expected.iter().any(|start| error.starts_with(start) || codec::error_code(&error) == *start) {
                return Err(format!("{:?} was answered {error}", worker.step));
            }
            worker.has_failed = true;
        }
        if self.commands[command].is_none() {
            return Ok(false);
        }
        let has_failed = std::mem::take(&mut worker.has_failed);
        match (worker.has_selected, has_failed) {
            (false, _) => worker.has_selected = !has_failed,
            (true, true) => self.handle_failure(number),
            (true, false) => self.workers[number].step = self.advance(number, &frame, history)?,
        }
        Ok(!has_failed)
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, _: &mut History) {
        self.commands[command].into_iter().for_each(|number| self.handle_failure(number));
    }

    fn handle_disconnect(&mut self, number: usize) {
        let worker = &mut self.workers[number];
        (worker.has_selected, worker.has_failed) = (false, false);
        // The watch has ended with the connection.
        if worker.step == Step::Abort {
            worker.step = Step::Idle;
        }
    }
}

fn key(number: usize) -> String {
    format!("k:{number}")
}

fn texts(reply: &Frame) -> Result<Vec<String>, String> {
    let text = |element: &Frame| Some(String::from_utf8_lossy(element.as_bytes()?).into_owned());
    let all = reply.elements().and_then(|elements| elements.iter().map(text).collect());
    all.ok_or_else(|| format!("a key is missing in {reply:?}"))
}
