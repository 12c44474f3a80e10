//! An EXEC as a local read. If a small transaction only reads shards that this node leads, all its commands
//! run in one step of the engine. Nothing can be applied between them, so they need no lock. The reply waits
//! until every shard's leadership is confirmed, as for a single command (`dispatch::split_read`).

use super::{KeptTransaction, QueuedCommands, exec_error};
use crate::databases::invocation_in;
use crate::diagnostics::slowlog::is_slow;
use crate::dispatch::route::{Route, route_command};
use crate::dispatch::split_read::{LocalReads, run_parts};
use crate::frontend::Frontend;
use base::DatabaseIndex;
use bytes::Bytes;
use command::{Flags, Scope, Spec, id, unchanging};
use coordinator::split::Split;
use env::request::ConnectionId;
use env::{Env, Io};
use multiraft::{LocalRead, MultiRaft};
use resp::Writer;
use shard::op::{Invocation, args_of};

/// A longer transaction goes to its shards, which move long work to another thread.
const COMMANDS_MAX: usize = 32;

/// The most room that is made for replies before their sizes are known.
const RESERVED_BYTES_MAX: usize = 8 << 20;

/// The way in which one command gets its reply.
enum Step<'a> {
    /// The command reads one shard.
    Whole,
    /// The command reads several shards.
    Split(Box<Split<'a>>),
    /// The command is a write that would change nothing.
    Unchanging(unchanging::Answer),
    /// The command is a DBSIZE, which has counted `keys` keys on this number of `shards`.
    Counted { keys: u64, shards: usize },
}

impl Frontend<'_> {
    /// Executes a transaction at once, if it only reads and its shards can serve it now. Returns whether it
    /// did.
    pub(super) fn exec_as_local_read(&mut self, connection: ConnectionId, queued: &QueuedCommands) -> bool {
        let Some(client) = self.connections.at(connection) else { return false };
        let (index, protocol) = (client.database(), client.protocol());
        // The shards record a transaction's commands for client-side caching, traces and the slow log.
        let is_observed = self.state.tracking.of(client.id()).is_some()
            || self.env.tracer().is_on()
            || is_slow(self.env, self.env.now().since(client.arrived()));
        if !(1..=COMMANDS_MAX).contains(&queued.commands.len())
            || !queued.commands.iter().all(|(spec, _)| is_plain_read(spec) || unchanging::is_candidate(spec))
            || client.pending() > 0
            || !client.can_hold_reply()
            || is_observed
        {
            return false;
        }
        let (mut steps, mut reads) = (Vec::with_capacity(queued.commands.len()), LocalReads::new());
        for (spec, args) in &queued.commands {
            let args = args_of(args);
            let Ok(command) = invocation_in(self.env, self.raft, index, protocol, spec, &args) else {
                return false;
            };
            let is_allowed = self.connections.acl_denial(connection, spec, &args).is_none();
            match is_allowed.then(|| self.begin_step(index, &command, &mut reads)).flatten() {
                Some(step) => steps.push((command, step)),
                None => return false,
            }
        }
        base::mark!("exec_is_a_local_read");
        let is_cross_shard = reads.iter().any(|read| read.group() != reads[0].group());
        self.env.counters_mut().transactions.reads += u64::from(is_cross_shard);
        let mut errors = Vec::new();
        self.shard_reader().reply_to_local_read(connection, &[b"exec"], &reads, |raft, env, out| {
            errors = run_steps(raft, env, &steps, &reads, out);
        });
        for (position, (command, _)) in steps.iter().enumerate() {
            self.state.history.record_key_accesses(self.raft, index, command.spec, &command.args);
            let error = errors.iter().find(|(at, _)| *at == position).map(|(_, error)| &error[..]);
            self.connections.record_immediate_part(connection, command.spec, error.unwrap_or_default());
        }
        true
    }

    /// Keeps the transaction of an EXEC whose reply is held, because a deposed leader's EXEC is dispatched
    /// again. The connection's later commands wait for the reply.
    pub(super) fn keep_held_exec(&mut self, connection: ConnectionId, queued: QueuedCommands) {
        if let Some(client) = self.connections.get(connection)
            && let Some(ticket) = client.last_held()
        {
            client.reroute.keep_transaction(ticket, KeptTransaction::new(queued, Vec::new()));
            client.suspend();
        }
    }

    /// Adds the permissions for one command to `reads`. Returns `None` if a shard can't serve it now.
    fn begin_step<'a>(
        &mut self,
        index: DatabaseIndex,
        command: &Invocation<'a>,
        reads: &mut LocalReads,
    ) -> Option<Step<'a>> {
        if command.spec.id == id::DBSIZE {
            let groups = self.raft.view().groups_of(command.database);
            let keys = self.shard_reader().count_keys(command, &groups, reads)?;
            return Some(Step::Counted { keys, shards: groups.len() });
        }
        match route_command(self.raft, index, command.spec, &command.args) {
            Route::One(group) if command.spec.is_write() => {
                let io = &mut Io::new(self.env, self.connections);
                let (read, answer) = self.raft.begin_unchanging_write(io, group, command)?;
                reads.push(read);
                Some(Step::Unchanging(answer))
            }
            Route::One(group) => {
                let io = &mut Io::new(self.env, self.connections);
                reads.push(self.raft.begin_local_read(io, group, command, &mut false)?);
                Some(Step::Whole)
            }
            Route::Split(split) => {
                self.shard_reader().begin_parts(command, &split, reads).then_some(Step::Split(split))
            }
            Route::Optimistic => None,
        }
    }
}

/// Whether a command only reads, and behaves in a transaction as it does alone.
fn is_plain_read(spec: &Spec) -> bool {
    spec.is_readonly() && spec.scope == Scope::Keys && !spec.flags.has(Flags::BLOCKING)
        || spec.id == id::DBSIZE
}

/// Appends the transaction's reply to `out`. Returns the errors in that reply, each with its position.
fn run_steps(
    raft: &mut MultiRaft,
    env: &mut Env,
    steps: &[(Invocation<'_>, Step<'_>)],
    reads: &[LocalRead],
    out: &mut Vec<u8>,
) -> Vec<(usize, Bytes)> {
    let (reply_start, mut reads, mut errors) = (out.len(), reads.iter(), Vec::new());
    Writer::new(out, steps[0].0.protocol).array(steps.len());
    for (position, (command, step)) in steps.iter().enumerate() {
        let start = out.len();
        match step {
            Step::Whole => {
                let read = reads.next().expect("each command has its permission");
                raft.run_local_read(env, read, command, out)
            }
            Step::Split(split) => run_parts(raft, env, (command, split), &mut reads, out),
            Step::Unchanging(answer) => {
                let read = reads.next().expect("each command has its permission");
                raft.answer_unchanging_write(env, (read, *answer), command, out)
            }
            Step::Counted { keys, shards } => {
                reads.nth(shards - 1);
                Writer::new(out, command.protocol).count(*keys)
            }
        }
        // The commands share one allowance, because their replies are sent together.
        if let Err(error) = raft.memory().check_reply_size(env, out.len() - reply_start) {
            out.truncate(reply_start);
            out.extend_from_slice(&exec_error(&error));
            return Vec::new();
        }
        // The other replies are probably as large, and each growth would copy the buffer.
        if position == 0 && env.config().memory_cap_bytes.is_none() {
            out.reserve(((out.len() - start) * (steps.len() - 1)).min(RESERVED_BYTES_MAX));
        }
        if out.get(start) == Some(&b'-') {
            errors.push((position, Bytes::copy_from_slice(&out[start..])));
        }
    }
    errors
}
