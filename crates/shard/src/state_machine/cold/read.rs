//! Reads that need cold values. A read's keys are forked at its linearization point. Another thread then
//! loads the values and executes the read. So the read blocks no other request, and later writes don't affect
//! it.

use crate::keyspace_events::{notify_misses, record_lookups};
use crate::op::{FetchKey, FetchLevel, Invocation, Op, Transaction, decode_op, encode_op};
use crate::state_machine::execute::{Attached, Execution, run_command, run_transaction};
use crate::state_machine::{ReadInput, State, StateMachine};
use crate::workspace::read_set::{ReadSet, too_large};
use base::OrdSet;
use base::database::{Database, EventClasses};
use bytes::Bytes;
use keyspace::cold::Load;
use keyspace::{Encodings, Keyspace};

/// The inputs of a cold read, besides its query and the data.
#[derive(Clone, Copy, Debug)]
pub struct ReadContext {
    /// The read's time, random seed and memory allowance.
    pub input: ReadInput,
    /// Whether the read is one shard's part of a cross-shard read.
    pub is_part: bool,
    /// The encoding thresholds and the enabled event classes, which `StateMachine::evaluate` needs.
    pub settings: (Encodings, EventClasses),
}

/// The result of a read.
#[derive(Debug)]
pub enum ReadResult {
    /// The read's reply.
    Done(Bytes),
    /// The keys that an `Op::Fetch` has fetched.
    Fetched(ReadSet),
    /// An error.
    Failed(Bytes),
}

/// A read with a fork of its keys.
#[derive(Debug)]
pub struct ColdRead {
    pub(super) load: Load,
    query: Vec<u8>,
    context: ReadContext,
    in_entry: bool,
    is_page: bool,
    is_simple: bool,
    copied_bytes: u64,
    /// The copy-on-write fork of the read's keys. It is `None` once the read has run.
    fork: Option<Keyspace>,
    /// The output that needed no disk: the start of a page, or a transaction's output without its cold
    /// commands.
    known: Vec<u8>,
    /// For each command, whether it needs a cold value and so runs on the fork.
    deferred: Vec<bool>,
    result: Option<ReadResult>,
}

impl StateMachine {
    /// Begins a read, if it needs a cold value.
    #[inline]
    pub fn begin_cold_read(
        &mut self,
        op: &Op<'_>,
        context: impl FnOnce() -> ReadContext,
    ) -> Option<ColdRead> {
        self.may_have_cold_values().then(|| self.fork_cold_read(op, context()))?
    }

    /// The bytes of resident values that a read would copy to its fork; 0 unless it needs a cold value.
    pub fn cold_read_copies(&self, op: &Op<'_>) -> u64 {
        let (Some(keyspace), mut is_cold, mut bytes) = (self.keyspace(), false, 0) else { return 0 };
        self.visit_needed_keys(op, false, &mut |database, key| {
            is_cold = is_cold || keyspace.is_cold(database, key);
            bytes += keyspace.copied_bytes(database, key).unwrap_or(0);
        });
        match op {
            _ if !is_cold => 0,
            // The fork of a fetch also holds the keys whose values the fetch doesn't return.
            Op::Fetch(keys, _) => {
                keys.iter().filter_map(|it| keyspace.copied_bytes(it.database, it.key)).sum()
            }
            _ => bytes,
        }
    }

    fn fork_cold_read(&mut self, op: &Op<'_>, context: ReadContext) -> Option<ColdRead> {
        if let Op::Scan { database, from } = *op {
            let (known, keys) = self.begin_page(database, from, context.input.time)?;
            let wanted = keys.iter().map(|key| FetchKey { database, key, level: FetchLevel::Value });
            let fetch = self.fork_cold_read(&Op::Fetch(wanted.collect(), Default::default()), context)?;
            return Some(ColdRead { known, is_page: true, ..fetch });
        }
        let (keyspace, mut is_cold) = (self.keyspace()?, false);
        self.visit_needed_keys(op, false, &mut |database, key| {
            is_cold = is_cold || keyspace.is_cold(database, key)
        });
        if !is_cold {
            return None;
        }
        let mut fork = keyspace.fork_for_reading();
        let (mut values, mut keys, mut copied_bytes) = (Vec::new(), 0, 0);
        self.visit_needed_keys(op, false, &mut |database, key| {
            keys += 1;
            if keyspace.add_to_fork(&mut fork, database, key) {
                match keyspace.cold_value(database, key) {
                    Some(value) => values.push(value),
                    None => copied_bytes += keyspace.copied_bytes(database, key).unwrap_or(0),
                }
            }
        });
        let (load, mut query) = (keyspace.new_load(values), Vec::new());
        encode_op(&mut query, op);
        let deferred = Vec::from_iter(op.commands().iter().map(|command| self.is_cold_command(command)));
        let known = self.run_resident_commands(op, &deferred, context);
        if let (Op::Fetch(wanted, _), Some(keyspace)) = (op, self.keyspace_mut()) {
            for FetchKey { database, key, level } in wanted {
                if keyspace.add_to_fork(&mut fork, *database, key) {
                    copied_bytes += keyspace.copied_bytes(*database, key).unwrap_or(0);
                }
                (*level > FetchLevel::Metadata)
                    .then(|| keyspace.database(*database, context.input.time).touch(key));
            }
        }
        let (in_entry, fork) = (self.in_entry, Some(fork));
        let (is_page, is_simple, result) = (false, keys == 1 && matches!(op, Op::Command(_)), None);
        Some(ColdRead {
            load,
            query,
            context,
            in_entry,
            is_page,
            is_simple,
            copied_bytes,
            fork,
            known,
            deferred,
            result,
        })
    }

    /// Runs the commands of a transaction that need no cold value, and returns their output. They run on the
    /// shard itself, because they may need data that a fork lacks, such as all keys or an index.
    fn run_resident_commands(&mut self, op: &Op<'_>, deferred: &[bool], context: ReadContext) -> Vec<u8> {
        let (State::Shard(keyspace), mut output) = (&mut self.state, Vec::new()) else { return Vec::new() };
        let those =
            |is_cold| op.commands().iter().zip(deferred).filter(move |it| *it.1 == is_cold).map(|it| it.0);
        let ReadContext { input: input @ ReadInput { time, .. }, is_part, .. } = context;
        if let Op::Transaction(whole) = op {
            let resident = Transaction { commands: those(false).cloned().collect(), ..whole.clone() };
            let attached = Attached { available: None, indexes: Some(&mut self.indexes) };
            if !input.execute(|execution| {
                run_transaction(keyspace, attached, &resident, !is_part, execution, &mut output)
            }) {
                return output;
            }
        }
        those(true)
            .for_each(|it| record_lookups(&mut keyspace.database(it.database, time), it.spec, &it.args));
        notify_misses(keyspace, op.commands(), time);
        output
    }
}

impl ColdRead {
    /// Whether the loaded values are worth keeping in memory. The values of a scan over all keys aren't.
    pub fn fills_cache(&self) -> bool {
        !self.is_page
    }

    /// Whether the read is one command on one key, so that the size of that key's value bounds the work.
    pub fn is_simple(&self) -> bool {
        self.is_simple
    }

    /// The number and the total size of the values that the read loads.
    pub fn size(&self) -> (usize, u64) {
        (self.load.values().len(), self.load.bytes())
    }

    /// The size of the data that the read has copied from memory.
    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes + self.known.len() as u64
    }

    /// Whether a value that the read needs isn't loaded.
    pub fn lacks_value(&self) -> bool {
        self.load.missing().next().is_some()
    }

    /// Executes the read. A command whose value wasn't loaded gets an error that names the key.
    pub(super) fn execute(&mut self) {
        let Some(mut fork) = self.fork.take() else { return };
        fork.install(&self.load);
        let failure = self.load.describe_failure().map(|why| Bytes::from(format!("-ERR {why}\r\n")));
        let missing = OrdSet::from_iter(self.load.missing().map(|it| (it.database, &it.key[..])));
        let ReadContext {
            input: input @ ReadInput { time, seed, .. }, settings: (encodings, classes), ..
        } = self.context;
        let (mut rng, spending) = (base::Rng::new(seed), self.context.input.spending());
        let mut run = |command: &Invocation<'_>, to: &mut Vec<u8>| {
            let Invocation { spec, database, args, .. } = command;
            let is_affected = || {
                !spec.key_patterns(args).is_empty()
                    || spec.keys(args).iter().any(|key| missing.contains(&(*database, *key)))
            };
            match failure.as_ref().filter(|_| is_affected()) {
                Some(error) => to.extend_from_slice(error),
                None => {
                    let execution =
                        Execution { now: time, seed: rng.next_u64(), spending: spending.as_ref() };
                    _ = run_command(&mut fork, None, command, false, execution, to)
                }
            }
        };
        let machine =
            |fork| StateMachine { in_entry: self.in_entry, ..StateMachine::new(State::Shard(fork)) };
        self.result = Some(match decode_op(&mut &self.query[..]).expect("it was encoded here") {
            Op::Command(command) | Op::Wakeup { invocation: command, .. } => {
                let mut reply = Vec::new();
                run(&command, &mut reply);
                ReadResult::Done(reply.into())
            }
            Op::Transaction(transaction) => ReadResult::Done(self.merge(&transaction.commands, run).into()),
            _ if let Some(error) = &failure => ReadResult::Failed(error.clone()),
            Op::Evaluate(it) => {
                ReadResult::Done(machine(fork).evaluate(&it, input, encodings, classes).into())
            }
            Op::Fetch(wanted, _) => match machine(fork).fetch(&wanted, time) {
                Some(values) if !self.is_page => ReadResult::Fetched(values),
                Some(values) if let Some(values) = values.encode() => {
                    ReadResult::Done([&self.known[..], &values].concat().into())
                }
                _ => ReadResult::Failed(too_large()),
            },
            _ => ReadResult::Failed(crate::errors::RequestError::UnknownReply.to_resp()),
        });
    }

    /// Runs a transaction's cold commands, and merges their replies with `known` in `run_transaction`'s
    /// format.
    fn merge(
        &self,
        commands: &[Invocation<'_>],
        mut run: impl FnMut(&Invocation<'_>, &mut Vec<u8>),
    ) -> Vec<u8> {
        let (Some((1, mut known)), mut output) = (self.known.split_first(), vec![1]) else { return vec![0] };
        for (command, is_cold) in commands.iter().zip(&self.deferred) {
            let start = output.len();
            if *is_cold {
                output.extend_from_slice(&[0; 4]);
                run(command, &mut output);
                let length = (output.len() - start - 4) as u32;
                output[start..start + 4].copy_from_slice(&length.to_le_bytes());
            } else if let Some(length) = known.first_chunk().copied().map(u32::from_le_bytes) {
                output.extend_from_slice(&known[..4 + length as usize]);
                known = &known[output.len() - start..];
            }
        }
        output
    }

    /// The read's result. If the read hasn't run because loading a value failed, it is executed now.
    pub fn into_result(mut self) -> ReadResult {
        self.execute();
        self.result.expect("it has been executed")
    }
}
