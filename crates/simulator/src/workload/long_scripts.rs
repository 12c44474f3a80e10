//! Long scripts, plain commands and transactions all increment one counter, and return its new value. Another
//! long script keeps a hash field from expiring, which must fail if a reader has already found the field
//! expired.

use super::MILLI;
use super::pool::{Handled, PoolWorkload, Submission};
use crate::history::History;
use resp::{ErrorKind, Frame};
use shard::scripting::{ExecutionStage, ScriptTask, Work};

/// How long a long script takes on a worker thread, in simulated time.
pub const SCRIPT_TIME: u64 = 500 * MILLI;

/// The long script that increments the counter. It needs too much memory to run on the engine's thread.
const SCRIPT: &str = "local _ = string.rep(string.rep('x', 5000), 1000) \
                      redis.call('INCR', KEYS[2]) return redis.call('INCR', KEYS[1])";

/// A script that begins a round with a hash field that expires.
const EXPIRE_FIELD: &str = "redis.call('HINCRBY', KEYS[1], 'round', 1) redis.call('HSET', KEYS[1], 'f', 1) \
                            redis.call('HPEXPIRE', KEYS[1], ARGV[1], 'FIELDS', 1, 'f')";

/// A long script that removes the field's TTL. It returns the round if the field still existed.
const KEEP_FIELD: &str = "local _ = string.rep(string.rep('x', 5000), 1000) \
                          return redis.call('HPERSIST', KEYS[1], 'FIELDS', 1, 'f')[1] == 1 \
                          and redis.call('HGET', KEYS[1], 'round')";

/// The workload's keys.
pub const KEYS: [&[u8]; 3] = [COUNTER.as_bytes(), OTHER.as_bytes(), HASH.as_bytes()];
const HASH: &str = "long:hash";
const COUNTER: &str = "long:counter";
const OTHER: &str = "long:other";
/// The id of a command whose reply isn't recorded.
const IGNORED: usize = 0;
const INCREMENT: usize = 1;
const FIELD: usize = 2;

/// The workload of long scripts.
#[derive(Debug, Default)]
pub struct LongScripts;

/// Whether a task begins a run of a long script.
pub fn is_run_by(task: &ScriptTask) -> bool {
    let Work::Execute(task) = &task.work else { return false };
    let ExecutionStage::New { steps, .. } = &task.state else { return false };
    steps
        .iter()
        .any(|step| step.request.args.get(1).is_some_and(|source| source == SCRIPT || source == KEEP_FIELD))
}

impl PoolWorkload for LongScripts {
    fn workers(&self) -> usize {
        9
    }

    fn next(&mut self, worker: usize, _: u64, history: &mut History, out: &mut Submission) {
        history.long_scripts.keys_max = KEYS.len();
        let ttl = out.rng.between(400, 1_400).to_string();
        let commands: &[&[&str]] = match worker {
            0 | 1 => &[&["EVAL", SCRIPT, "2", COUNTER, OTHER]],
            2 => &[&["INCR", COUNTER]],
            3 => &[&["EVAL", "return redis.call('INCR', KEYS[1])", "1", COUNTER]],
            4 => &[
                &["MULTI"],
                &["INCR", COUNTER],
                &["PUBLISH", OTHER, "m"],
                &["EXEC"],
                &["INCR", OTHER],
                &["INCR", COUNTER],
            ],
            5 => &[&["MULTI"], &["INCR", COUNTER], &["INCR", OTHER], &["EXEC"]],
            6 => &[&["EVAL", EXPIRE_FIELD, "1", HASH, &ttl], &["EVAL", KEEP_FIELD, "1", HASH]],
            7 => &[&["HMGET", HASH, "round", "f"]],
            // These conflicting writes make the script take locks, under which an expired field isn't
            // removed.
            _ => &[&["HINCRBY", HASH, "other", "1"]],
        };
        commands.iter().for_each(|command| resp::push_command(&mut out.bytes, command));
        out.commands.extend(commands[1..].iter().map(|_| IGNORED).chain([if worker < 6 {
            INCREMENT
        } else {
            FIELD
        }]));
        let is_long = matches!(worker, 0 | 1 | 6);
        out.block_time = if is_long { 3 * SCRIPT_TIME } else { 0 };
        out.think_time = out.rng.between(1, if is_long { 2_000 } else { 60 }) * MILLI;
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, _: u64, history: &mut History) -> Handled {
        if command == FIELD {
            let fields = &mut history.long_scripts;
            match (&frame, frame.elements()) {
                (Frame::Bulk(round), _) => fields.kept.insert(round.to_vec()),
                (_, Some([Frame::Bulk(round), field])) if !matches!(field, Frame::Bulk(_)) => {
                    fields.missed.insert(round.to_vec())
                }
                _ => false,
            };
            return Ok(frame.error().is_none());
        }
        match frame.elements().and_then(|replies| replies.first()).unwrap_or(&frame) {
            _ if command == IGNORED || frame.error_kind().is_some_and(ErrorKind::is_transient) => Ok(false),
            _ if frame.error().is_some_and(|error| error.starts_with("EXECABORT")) => Ok(false),
            Frame::Integer(value) => {
                history.long_scripts.values.push(*value);
                Ok(true)
            }
            _ => Err(format!("an increment got {}", crate::commands::render(&frame))),
        }
    }
}
