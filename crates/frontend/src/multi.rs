//! MULTI, EXEC and WATCH.
//!
//! Between MULTI and EXEC the gateway queues a client's commands. EXEC executes them atomically or, if a
//! watched key has changed, not at all:
//! - If all queued and watched keys lie on one shard, the transaction is one operation of that shard's log.
//! - Otherwise each shard gets its commands, and the coordinator commits them by two-phase commit.
//! - If a command is a script or must see keys of several shards at once, all commands run on the gateway as
//!   one optimistic transaction.
//! - A small transaction without WATCH may instead be a part of its connection's pipeline (`collect`).
//! - A small transaction that only reads shards that this node leads is executed at once (`local_read`).
//!
//! *Gateway commands*, which need no shard (PING, CLIENT …), run on the gateway after the commands on keys
//! have committed, one after the other. `order` refuses a transaction if this reordering would change its
//! result.

use crate::args::owned_args;
use crate::connection::Acknowledgement;
use crate::connection::reply::SHORT_REPLY_BYTES_MAX;
use crate::databases::database_index_of;
use crate::frontend::Frontend;
use base::{DatabaseId, DatabaseIndex, GroupId, MappingEpoch, Revision};
use bytes::Bytes;
use catalog::acl::permissions::Denied;
use catalog::state::databases::is_available;
use command::scatter::slots::{SLOTS_NOT_ATOMIC, has_slots_option};
use command::{Scope, Spec, id};
use coordinator::split::Merge;
use env::Io;
use env::request::{ConnectionId, ReplyTicket};
use resp::{Protocol, Writer};
use shard::errors::OUT_OF_MEMORY;
use smallvec::SmallVec;

mod advance;
mod collect;
mod conflicts;
mod effects;
mod exec;
mod local_read;
mod order;
pub(crate) mod plan;
mod reply;
mod subscriptions;
mod watch;

pub(crate) use reply::{ClosedInExec, exec_error};

/// The most commands that a transaction can queue. Short commands take far more memory than their arguments,
/// so the limit on a transaction's bytes isn't enough.
pub(crate) const COMMANDS_MAX: usize = 2 << 20;

/// The memory that a queued command takes besides its arguments.
const COMMAND_BYTES: usize = 64;

/// The most keys that a client watches at once.
pub(crate) const WATCHED_MAX: usize = 100_000;

/// A connection's MULTI and WATCH state.
#[derive(Debug, Default)]
pub(crate) struct MultiState {
    /// The queued commands; `None` outside MULTI.
    commands: Option<QueuedCommands>,
    /// The watched keys, with their versions.
    watched: Vec<WatchedKey>,
    /// Whether the WATCH that is being dispatched is to be deferred.
    defers_watch: bool,
    /// Whether a WATCH was deferred, so that its keys are missing from `watched`.
    has_deferred_watch: bool,
    /// The EXEC in flight.
    executing: Option<PendingExec>,
    /// The EXEC whose reply waits for a command that runs on this node.
    paused: Option<Box<reply::PausedReply>>,
}

/// A copy of a transaction's commands and watched keys, with which its EXEC can be dispatched again.
#[derive(Debug, Default)]
pub(crate) struct KeptTransaction {
    commands: Option<QueuedCommands>,
    watched: Vec<WatchedKey>,
    has_deferred_watch: bool,
}

impl KeptTransaction {
    fn new(queued: QueuedCommands, watched: Vec<WatchedKey>) -> Self {
        Self { commands: Some(queued), watched, has_deferred_watch: false }
    }

    /// The memory of the transaction's commands.
    pub(crate) fn bytes(&self) -> usize {
        self.commands.as_ref().map_or(0, QueuedCommands::memory_bytes)
    }
}

#[derive(Debug, Default)]
struct QueuedCommands {
    commands: Vec<(&'static Spec, Vec<Bytes>)>,
    /// The total length of all arguments.
    bytes: usize,
    /// The number of all arguments.
    args: usize,
    /// The number of commands that this node answers itself. Each is guaranteed memory for a short reply.
    node_commands: usize,
    /// Whether a queued SELECT names an available database.
    selects_available: bool,
    /// A command was rejected, so EXEC will abort.
    aborted: bool,
    /// The commands were dropped for lack of memory, so EXEC will abort with OOM.
    is_dropped: bool,
}

impl QueuedCommands {
    /// The memory of the commands. Short commands take many times the length of their arguments.
    fn memory_bytes(&self) -> usize {
        self.bytes + self.commands.len() * COMMAND_BYTES + self.args * size_of::<Bytes>()
    }
}

#[derive(Debug)]
struct WatchedKey {
    /// The database number that was selected at WATCH. `database` is the database that had this number then.
    index: DatabaseIndex,
    database: DatabaseId,
    epoch: MappingEpoch,
    /// The key's shard.
    group: GroupId,
    key: Bytes,
    version: Revision,
    /// The ticket of the WATCH that added this key.
    ticket: ReplyTicket,
}

/// A submitted transaction: the parts of its reply, in order.
#[derive(Debug)]
struct PendingExec {
    parts: Vec<ReplyPart>,
    queued: QueuedCommands,
    watched: Vec<WatchedKey>,
    /// The scripts that the transaction has cached early. Each is uncached until its command's turn.
    new_scripts: Vec<script::Sha>,
}

#[derive(Debug)]
enum ReplyPart {
    /// A command on a database, the shards that each give one reply to it, and the rule that merges those.
    Shard(&'static Spec, DatabaseId, SmallVec<GroupId, 2>, Merge),
    /// A search, with the shards that it has pinned.
    Search(Box<crate::search::Prepared>, Vec<GroupId>),
    /// A command that runs on this node.
    Node(&'static Spec, Vec<Bytes>),
    /// A SWAPDB of the transaction's prepared swap, and the number of pairs exchanged once it has run.
    Swap(&'static Spec, Vec<Bytes>, usize),
    /// A command that was answered before the commit.
    Ready(&'static Spec, Bytes),
    /// A command that the ACL has denied since it was queued.
    Denied(&'static Spec, Vec<Bytes>, Denied),
}

impl MultiState {
    /// True between MULTI and EXEC or DISCARD.
    #[inline]
    pub(crate) fn in_multi(&self) -> bool {
        self.commands.is_some()
    }

    /// The number of queued commands, for CLIENT LIST; `None` outside MULTI.
    pub(crate) fn len(&self) -> Option<usize> {
        self.commands.as_ref().map(|queued| queued.commands.len())
    }

    /// Whether a queued SELECT names an available database.
    pub(crate) fn selects_available(&self) -> bool {
        self.commands.as_ref().is_some_and(|queued| queued.selects_available)
    }

    /// The number of watched keys.
    pub(crate) fn watched(&self) -> usize {
        self.watched.len()
    }

    /// Whether the WATCH that is being dispatched is to be deferred.
    pub(crate) fn defers_watch(&self) -> bool {
        self.defers_watch
    }

    /// True if a queued command satisfies the predicate.
    pub(crate) fn contains(&self, predicate: impl Fn(&Spec) -> bool) -> bool {
        self.commands.iter().flat_map(|queued| &queued.commands).any(|(spec, _)| predicate(spec))
    }

    /// Whether a command satisfies `predicate`. For EXEC, tests the queued commands outside `Scope::Keys`.
    pub(crate) fn runs_any(
        &self,
        spec: &Spec,
        args: &[&[u8]],
        predicate: impl Fn(&Spec, &[&[u8]]) -> bool,
    ) -> bool {
        if spec.id != id::EXEC {
            return predicate(spec, args);
        }
        let mut queued = self.commands().iter().filter(|(spec, _)| spec.scope != Scope::Keys);
        queued.any(|(spec, args)| predicate(spec, &shard::op::args_of(args)))
    }

    /// The memory of the queued commands.
    pub(crate) fn bytes(&self) -> usize {
        self.commands.as_ref().map_or(0, QueuedCommands::memory_bytes)
    }

    /// The queued commands.
    pub(crate) fn commands(&self) -> &[(&'static Spec, Vec<Bytes>)] {
        self.commands.as_ref().map_or(&[], |queued| &queued.commands)
    }

    /// Makes EXEC abort, because a command was rejected before it could be queued.
    pub(crate) fn abort(&mut self) {
        if let Some(queued) = &mut self.commands {
            queued.aborted = true;
        }
    }

    /// Whether EXEC will abort.
    pub(crate) fn is_aborted(&self) -> bool {
        self.commands.as_ref().is_some_and(|queued| queued.aborted)
    }

    /// Frees the queued commands for lack of memory, and makes EXEC abort. Returns whether there were any.
    pub(crate) fn drop_queued(&mut self) -> bool {
        let Some(queued) = self.commands.as_mut().filter(|queued| queued.bytes > 0) else { return false };
        base::mark!("queued_transaction_dropped");
        *queued = QueuedCommands { aborted: true, is_dropped: true, ..QueuedCommands::default() };
        true
    }

    /// Whether an EXEC has been submitted, and its commands haven't all run.
    pub(crate) fn is_executing(&self) -> bool {
        self.executing.is_some() || self.paused.is_some()
    }

    /// Exchanges the queued commands and the watched keys with the contents of `kept`.
    pub(crate) fn exchange(&mut self, kept: &mut KeptTransaction) {
        std::mem::swap(&mut self.commands, &mut kept.commands);
        std::mem::swap(&mut self.watched, &mut kept.watched);
        std::mem::swap(&mut self.has_deferred_watch, &mut kept.has_deferred_watch);
    }

    /// Drops the queued commands and the watched keys, as DISCARD does.
    pub(crate) fn discard(&mut self) {
        self.commands = None;
        self.take_watched();
    }

    /// Ends all watches, and returns the watched keys.
    fn take_watched(&mut self) -> Vec<WatchedKey> {
        self.has_deferred_watch = false;
        std::mem::take(&mut self.watched)
    }
}

/// True if a command is executed at once even between MULTI and EXEC.
pub(crate) fn is_immediate(spec: &Spec, args: &[&[u8]]) -> bool {
    match spec.id {
        id::MULTI | id::EXEC | id::DISCARD | id::WATCH | id::QUIT | id::RESET => true,
        // DEBUG JOURNEY EXEC.
        id::DEBUG => {
            matches!(args, [_, journey, exec] if journey.eq_ignore_ascii_case(b"journey") && exec.eq_ignore_ascii_case(b"exec"))
        }
        _ => false,
    }
}

impl Frontend<'_> {
    /// Runs MULTI, EXEC, DISCARD, WATCH and UNWATCH.
    pub(crate) fn transaction_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) {
        let Some(client) = self.connections.get(connection) else { return };
        let in_multi = client.transaction.in_multi();
        match (spec.id, in_multi) {
            (id::MULTI, true) => {
                self.connections.reply_error(connection, "ERR MULTI calls can not be nested")
            }
            (id::MULTI, false) => {
                client.transaction.commands = Some(QueuedCommands::default());
                self.connections.acknowledge(connection, Acknowledgement::Multi);
            }
            (id::EXEC, false) => self.connections.reply_error(connection, "ERR EXEC without MULTI"),
            (id::EXEC, true) => self.exec(connection),
            (id::DISCARD, false) => self.connections.reply_error(connection, "ERR DISCARD without MULTI"),
            (id::WATCH, true) => {
                self.connections.reply_error(connection, "ERR WATCH inside MULTI is not allowed")
            }
            (id::WATCH, false) => self.watch(connection, spec, args),
            // DISCARD and UNWATCH. A queued UNWATCH gets here during EXEC, when nothing is watched any more.
            _ => {
                if spec.id == id::DISCARD {
                    client.transaction.discard();
                } else {
                    client.transaction.take_watched();
                }
                self.connections.reply_now(connection, |out| Writer::new(out, Protocol::Resp2).ok());
            }
        }
    }

    /// Queues a command between MULTI and EXEC.
    pub(crate) fn queue_command(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        if spec.id == id::SELECT
            && database_index_of(self.raft, args[1])
                .and_then(|it| self.raft.database(it))
                .is_some_and(is_available)
            && let Some(queued) =
                self.connections.get(connection).and_then(|it| it.transaction.commands.as_mut())
        {
            queued.selects_available = true;
        }
        // Only this node's memory is checked here. EXEC detects a shortage on other nodes.
        self.raft.evictor().free_memory(&mut Io::new(self.env, self.connections));
        let full = self.raft.memory_view().is_out_of_memory()
            && (spec.flags.has(command::Flags::DENYOOM)
                || spec.scope == Scope::Script
                    && self.coordinator.script_needs_memory(self.raft, spec, args[1]));
        let bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let held = self.connections.at(connection).and_then(|client| client.transaction.commands.as_ref());
        let (held_bytes, held_args) = held.map_or((0, 0), |queued| {
            (queued.memory_bytes() + queued.node_commands * SHORT_REPLY_BYTES_MAX, queued.args)
        });
        let (all_bytes, all_args) = (held_bytes + bytes, held_args + args.len());
        let oversized =
            self.connections.check_request_size(self.env, self.raft, connection, all_bytes, all_args);
        let Some(client) = self.connections.get(connection) else { return };
        let Some(queued) = &mut client.transaction.commands else { return };
        let bytes_max = self.env.config().write_bytes_max;
        let error = if full {
            Some(OUT_OF_MEMORY.to_string())
        } else if spec.flags.has(command::Flags::NO_MULTI) {
            Some("ERR Command not allowed inside a transaction".to_string())
        } else if spec.id == id::SCAN && has_slots_option(args) {
            Some(SLOTS_NOT_ATOMIC.to_string())
        } else if queued.commands.len() >= COMMANDS_MAX || queued.bytes + bytes > bytes_max {
            Some(format!(
                "ERR the transaction has become too large: the limits are {bytes_max} bytes (write-bytes-max) and \
                 {COMMANDS_MAX} commands (transaction-commands-max). Split it"
            ))
        } else {
            oversized.err().map(|error| error.to_string())
        };
        if let Some(error) = error {
            queued.aborted = true;
            self.connections.reply_error(connection, error);
            return;
        }
        (queued.bytes, queued.args) = (queued.bytes + bytes, queued.args + args.len());
        queued.node_commands +=
            usize::from(matches!(spec.scope, Scope::Node | Scope::Connection) && !spec.is_publish());
        queued.commands.push((spec, owned_args(args)));
        self.connections.acknowledge(connection, Acknowledgement::Queued);
    }
}
