//! Writers send pipelines of writes and reads to sets on several shards, and readers look for the writes that
//! are in flight.

use super::pool::{Handled, PoolWorkload, Submission};
use super::{MILLI, codec};
use crate::history::History;
use crate::history::pipelines::{CommandId, Observation, Pipeline};
use resp::Frame;

/// The sets.
pub const KEYS: [&[u8]; 6] = [b"order.a", b"order.b", b"order.c", b"order.d", b"order.e", b"order.f"];

const WRITERS: usize = 3;
const READERS: usize = 3;

/// The pipeline workload.
#[derive(Debug, Default)]
pub struct Pipelines {
    /// Each command by its id, with the write that it makes or looks for.
    commands: Vec<(CommandId, CommandId)>,
    /// The number of each writer's last pipeline.
    last: [Option<usize>; WRITERS],
    /// The writes without a known outcome. The final reads look for them.
    in_doubt: Vec<CommandId>,
}

impl Pipelines {
    /// Adds a write of set `key` to the newest pipeline.
    fn put_write(&mut self, key: usize, history: &mut History, out: &mut Submission) {
        let id = self.begin_command(Some(key), history, out);
        put(b"SADD", KEYS[key], id, out);
        self.commands.push((id, id));
    }

    /// Adds a read that looks for `write` to the newest pipeline.
    fn put_read(&mut self, write: CommandId, history: &mut History, out: &mut Submission) {
        let Some(key) = history.pipelines.sent[write.0].writes[write.1] else { return };
        let id = self.begin_command(None, history, out);
        put(b"SISMEMBER", KEYS[key], write, out);
        self.commands.push((id, write));
    }

    fn begin_command(&self, key: Option<usize>, history: &mut History, out: &mut Submission) -> CommandId {
        let number = history.pipelines.sent.len() - 1;
        let writes = &mut history.pipelines.sent[number].writes;
        writes.push(key);
        out.commands.push(self.commands.len());
        (number, writes.len() - 1)
    }

    /// A random command of a writer's last pipeline.
    fn recent_command(&self, history: &History, out: &mut Submission) -> Option<CommandId> {
        let number = self.last[out.rng.below(WRITERS as u64) as usize]?;
        Some((number, out.rng.below(history.pipelines.sent[number].writes.len() as u64) as usize))
    }
}

impl PoolWorkload for Pipelines {
    fn workers(&self) -> usize {
        WRITERS + READERS
    }

    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission) {
        history.pipelines.sent.push(Pipeline { called: now, ..Pipeline::default() });
        // The pipeline must arrive in one segment: a failure stops only the commands that the node has
        // received.
        out.may_split = false;
        let is_writer = worker < WRITERS;
        // Some pipelines stay on one shard.
        let keys = if out.rng.chance(1, 4) { 1 } else { KEYS.len() as u64 };
        let length_max = if out.rng.chance(1, 10) { 24 } else { 6 };
        for _ in 0..if is_writer { out.rng.between(2, length_max) } else { 1 } {
            if is_writer && out.rng.chance(3, 4) {
                self.put_write(out.rng.below(keys) as usize, history, out);
            } else if let Some(write) = self.recent_command(history, out) {
                self.put_read(write, history, out);
            }
        }
        // A reader that has found a write must then find the earlier writes of the same pipeline.
        if let Some((number, end)) = self.recent_command(history, out).filter(|_| !is_writer && keys > 1) {
            (0..=end).rev().for_each(|position| self.put_read((number, position), history, out));
        }
        if is_writer && !out.commands.is_empty() {
            self.last[worker] = Some(history.pipelines.sent.len() - 1);
        }
        out.think_time = out.rng.between(1, if is_writer { 250 } else { 60 }) * MILLI;
    }

    fn next_final(&mut self, _: usize, now: u64, history: &mut History, out: &mut Submission) {
        if self.in_doubt.is_empty() {
            return;
        }
        history.pipelines.sent.push(Pipeline { called: now, ..Pipeline::default() });
        // Read a pipeline's last write first. If it is found, the later reads must find the earlier writes.
        self.in_doubt.sort_unstable_by_key(|(_, position)| *position);
        let position = self.in_doubt.last().map(|(_, position)| *position);
        while let Some(write) = self.in_doubt.pop_if(|write| Some(write.1) == position) {
            self.put_read(write, history, out);
        }
    }

    fn final_reads_done(&self, _: &History) -> bool {
        self.in_doubt.is_empty()
    }

    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled {
        let (id, write) = self.commands[command];
        let pipeline = &mut history.pipelines.sent[id.0];
        if let Frame::Integer(found) = frame {
            if id == write && found != 1 {
                return Err(format!("write {id:?} was executed twice"));
            }
            let (is_present, called) = (found == 1, pipeline.called);
            history.pipelines.observations.push(Observation {
                write,
                is_present,
                read: id,
                called,
                returned: now,
            });
            return Ok(true);
        }
        let error = frame.error().unwrap_or_default();
        match codec::error_code(&error) {
            "TRYAGAIN" | "NOQUORUM" | "LOADING" => pipeline.rejected.push(id.1),
            "UNKNOWN" => {}
            _ => return Err(format!("command {id:?} of a pipeline was answered {frame:?}")),
        }
        self.in_doubt.extend((id == write).then_some(id));
        Ok(false)
    }

    fn handle_no_reply(&mut self, command: usize, _: bool, _: u64, _: &mut History) {
        let (id, write) = self.commands[command];
        self.in_doubt.extend((id == write).then_some(id));
    }
}

/// Adds a command on the set member that stands for a write, either plainly or inside a script.
fn put(name: &[u8], key: &[u8], (number, position): CommandId, out: &mut Submission) {
    let member = format!("{number}.{position}").into_bytes();
    if number.is_multiple_of(3) && out.rng.chance(1, 2) {
        let script = b"return redis.call(ARGV[1], KEYS[1], ARGV[2])";
        codec::put(&mut out.bytes, &[b"EVAL", script, b"1", key, name, &member]);
    } else {
        codec::put(&mut out.bytes, &[name, key, &member]);
    }
}
