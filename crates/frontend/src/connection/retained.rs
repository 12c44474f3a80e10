//! Refuses commands that retain state other than data, such as watches, subscriptions and index definitions,
//! while a node is close to its memory cap. No budget covers this state, so the resident memory is its only
//! limit (`docs/decisions/0060-memory.md`).

use super::Admitter;
use command::{Flags, Scope, Spec, id};
use env::request::ConnectionId;

/// A retained argument takes about twice its length, plus this many bytes in lookup tables.
const ARGUMENT_BYTES: usize = 256;

/// A blocking command's key takes this many times the usual memory, since its shard also keeps a wait queue.
const BLOCKING_FACTOR: usize = 5;

/// Up to this size, commands that replace earlier state are never refused. A connection has only one name and
/// one blocked command, and an operator must be able to change a user.
const REPLACED_BYTES_MAX: usize = 4 << 10;

const NO_ROOM: &str = "OOM not executed: a node is close to its memory cap, and has no room for what this command \
                       would keep. End watches and subscriptions, delete keys, or raise the cap";

impl Admitter<'_> {
    /// Refuses a command if there is no room for the state that it would retain. Returns true if refused.
    #[inline]
    pub(crate) fn refuse_if_retaining(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> bool {
        let is_added = matches!(
            spec.id,
            id::WATCH | id::SUBSCRIBE | id::PSUBSCRIBE | id::SSUBSCRIBE | id::CLIENT_TRACKING | id::FT_CREATE
        );
        let is_replaced = spec.flags.has(Flags::BLOCKING)
            || spec.scope != Scope::Keys
                && matches!(spec.name, "client|setname" | "client|setinfo" | "hello" | "acl|setuser");
        (is_added || is_replaced) && self.refuse_without_room(connection, spec, args, is_replaced)
    }

    /// Refuses a command that retains state, unless the state fits. Returns whether the command was refused.
    /// `is_replaced` says that the new state replaces earlier state.
    fn refuse_without_room(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        is_replaced: bool,
    ) -> bool {
        if !self.raft.memory().may_grant(self.env) && self.env.config().memory_cap_bytes.is_none() {
            return false;
        }
        let bytes: usize = args.iter().map(|arg| 2 * arg.len() + ARGUMENT_BYTES).sum();
        if is_replaced && bytes <= REPLACED_BYTES_MAX {
            return false;
        }
        let bytes = if spec.flags.has(Flags::BLOCKING) { bytes * BLOCKING_FACTOR } else { bytes };
        // Every node keeps the catalog, so an index or a user needs room on all of them.
        let is_in_catalog = spec.id == id::FT_CREATE || spec.name == "acl|setuser";
        let fits_everywhere =
            || self.raft.memory().least_allowance(self.env).is_none_or(|it| bytes <= it.growth_bytes);
        if (!is_in_catalog || fits_everywhere())
            && self.raft.memory_mut().retain_beside_resident(self.env, bytes)
        {
            return false;
        }
        base::mark!("retaining_command_refused");
        self.connections.reject(connection, NO_ROOM);
        true
    }
}
