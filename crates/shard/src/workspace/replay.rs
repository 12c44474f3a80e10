//! Logs a script's command instead of its mutations, if the command computes a large value from other keys.
//! The shard then *replays* the command during the commit. A BITOP of two megabytes takes a few bytes of the
//! log in this way.
//!
//! Invariant: a replayed command has the effect that it had in the workspace. The command depends on neither
//! the time nor a seed, the commit validates the versions of all its keys, and no mutation precedes it.

use super::read_plan::named_keys;
use super::{OwnedInvocation, Workspace};
use crate::op::Invocation;
use catalog::state::databases::is_available;
use command::{Spec, id, work};

/// A command is replayed only if its mutations are more than this many times as large as its arguments.
const RESULT_PER_ARGUMENTS_MIN: usize = 4;

/// A command isn't replayed if it reads more than this many times the size of its mutations, because every
/// replica would read as much.
const WORK_PER_RESULT_MAX: u64 = 32;

/// Whether a command stores a value that depends only on its arguments and on the values of its keys.
fn is_replayable(spec: &Spec) -> bool {
    matches!(spec.id, id::BITOP | id::PFMERGE | id::SDIFFSTORE | id::SINTERSTORE | id::SUNIONSTORE)
        || matches!(spec.id, id::ZDIFFSTORE | id::ZINTERSTORE | id::ZUNIONSTORE)
}

impl Workspace {
    /// Replaces the mutations of the command that has just run by the command itself, if that is cheaper.
    /// `writes_before` is the number of mutations before the command.
    #[inline]
    pub(crate) fn replay_if_cheaper(&mut self, command: &Invocation<'_>, writes_before: usize) {
        let Invocation { spec, database, ref args, .. } = *command;
        let writes = &self.execution.writes;
        if !is_replayable(spec) || writes_before > writes.replayed().len() || is_available(database) {
            return;
        }
        let (result_bytes, named) = (writes.stored_bytes(), named_keys(command, 0));
        let argument_bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let db = self.execution.keyspace.database(database, self.execution.now);
        if result_bytes > RESULT_PER_ARGUMENTS_MIN * argument_bytes
            && work::walked_bytes(spec, args, &db) <= WORK_PER_RESULT_MAX * result_bytes as u64
            && self.is_one_shard(&named)
            && !named.iter().any(|key| self.is_withheld(key))
        {
            base::mark!("script_command_replayed");
            let group = self.layout.slots.group_of_key(named[0].key);
            self.execution.writes.replace_by_command(group, OwnedInvocation::of(command));
        }
    }
}
