//! Requeueing of popped elements whose client has disconnected or was answered `UNKNOWN`.
//!
//! The elements go back by a separate write. If the key has been deleted by then, it is recreated with its
//! former expiry.
//!
//! Invariant: no element is lost silently or requeued twice. A write that wasn't executed is retried for as
//! long as the node runs, and one that fails on the key is logged. Log lines name commands and keys, never
//! elements.

use super::Blocking;
use base::{DatabaseId, GroupId, UnixMillis};
use bytes::Bytes;
use command::spec::Keys;
use command::{Spec, id};
use coordinator::split::next_reply;
use env::api::Level;
use env::request::Waiter;
use resp::{Frame, Protocol};
use shard::errors::RequestError;
use shard::op::{Args, Invocation, Op, Transaction, args_of};
use shard::wait::WaitToken;
use shard::workspace::{SubTransaction, Workspace};

/// Key names in log lines are truncated to this length.
const LOGGED_KEY_BYTES_MAX: usize = 128;

/// Popped elements that are being requeued.
#[derive(Debug)]
pub(super) struct Requeue {
    /// The name of the command that popped the elements.
    name: &'static str,
    database: DatabaseId,
    key: Bytes,
    /// The command that adds the elements back.
    args: Vec<Vec<u8>>,
    /// The key's expiry at the pop. Cleared if the key turns out to exist, since it then keeps its current
    /// expiry.
    expires_at: Option<UnixMillis>,
    is_in_flight: bool,
}

impl Requeue {
    fn describe(&self) -> String {
        let key = self.key[..self.key.len().min(LOGGED_KEY_BYTES_MAX)].escape_ascii();
        format!("the data that '{}' popped from '{key}' for a disconnected client", self.name)
    }
}

/// True if a command's popped elements exist only in its reply. BLMOVE keeps them in a list, and XREADGROUP
/// keeps them as pending entries.
pub(super) fn needs_requeue(spec: &Spec) -> bool {
    matches!(spec.id, id::BLPOP | id::BRPOP | id::BLMPOP | id::BZPOPMIN | id::BZPOPMAX | id::BZMPOP)
}

/// The keys that the requeue of a pop's elements may have to create again.
pub(super) fn keys_to_restore<'a>(pop: &Invocation<'a>) -> Keys<'a> {
    if needs_requeue(pop.spec) { pop.spec.keys(&pop.args) } else { Keys::new() }
}

/// The commands that read the expiries of a pop's `keys_to_restore`.
pub(super) fn expiry_lookups<'a>(pop: &Invocation<'a>) -> impl Iterator<Item = Invocation<'a>> + use<'a> {
    let (spec, database) = (command::by_id(id::PEXPIRETIME).expect("it is in the table"), pop.database);
    let lookup = move |key: &'a [u8]| bind(spec, database, Args::from_iter([&b"pexpiretime"[..], key]));
    keys_to_restore(pop).into_iter().map(lookup)
}

/// The keys that have an expiry, with that expiry. `replies` begins with the replies to `expiry_lookups`.
pub(super) fn expiries_in(keys: &[&[u8]], mut replies: &[u8]) -> Vec<(Bytes, UnixMillis)> {
    let mut expiries = Vec::new();
    for key in keys {
        let reply;
        (reply, replies) = next_reply(replies);
        if let Ok(Some((Frame::Integer(at @ 0..), _))) = Frame::parse(reply) {
            expiries.push((Bytes::copy_from_slice(key), UnixMillis(at as u64)));
        }
    }
    expiries
}

fn invocation<'a>(database: DatabaseId, args: Args<'a>) -> Option<Invocation<'a>> {
    Some(bind(command::resolve(&args).ok()?, database, args))
}

fn bind<'a>(spec: &'static Spec, database: DatabaseId, args: Args<'a>) -> Invocation<'a> {
    Invocation {
        spec,
        database,
        target: None,
        epoch: base::MappingEpoch::ANY,
        protocol: Protocol::Resp2,
        dialect: command::Dialect::Redis7,
        args,
    }
}

impl Blocking<'_> {
    /// Proposes a lookup of the keys' expiries right before a pop, which may delete a key. The lookup goes
    /// through the log, so it sees the same state as the pop, and its reply is equally recoverable after a
    /// partition.
    pub(super) fn look_up_expiries(&mut self, id: u64, group: GroupId, pop: &Invocation<'_>) {
        let commands = expiry_lookups(pop).collect();
        self.write_recoverably(
            group,
            Waiter::Requeue(id),
            &Op::Transaction(Transaction { commands, ..Transaction::default() }),
        );
    }

    fn handle_expiries_reply(&mut self, id: u64, outcome: &[u8]) {
        let (Some(command), [1, replies @ ..]) = (self.blocked.commands.get(&id), outcome) else {
            return;
        };
        let expiries = expiries_in(&command.spec.keys(&args_of(&command.args)), replies);
        self.blocked.set_expiries(id, expiries);
    }

    /// Requeues the elements in a command's reply.
    pub(super) fn requeue(&mut self, id: u64, reply: &[u8]) {
        let Some(command) = self.blocked.commands.get(&id) else { return };
        let (args, expiries) = (command.args.clone(), command.expiries.clone());
        self.requeue_popped(command.spec, command.attempt_database, &args_of(&args), &expiries, reply);
    }

    /// Requeues the elements in a pop's reply, unless dropping the reply loses nothing. `expiries` are those
    /// of the pop's keys just before the pop.
    pub(super) fn requeue_popped(
        &mut self,
        spec: &'static Spec,
        database: DatabaseId,
        pop: &[&[u8]],
        expiries: &[(Bytes, UnixMillis)],
        reply: &[u8],
    ) {
        if base::bug!(self.env.config().bugs.skips_requeue) {
            return;
        }
        let Some(args) = command::blocking::requeue_command(spec, pop, reply) else { return };
        let key = Bytes::copy_from_slice(&args[1]);
        let expires_at = expiries.iter().find(|(theirs, _)| *theirs == key).map(|(_, at)| *at);
        let requeue = Requeue { name: spec.name, database, key, args, expires_at, is_in_flight: false };
        self.env.log(Level::Info, format!("{} is being requeued", requeue.describe()));
        self.blocked.next += 1;
        self.send_requeue(self.blocked.next, requeue);
    }

    /// Sends the requeues that aren't in flight.
    pub(super) fn send_requeues(&mut self) {
        let due: Vec<_> = self.blocked.requeues.extract_if(.., |_, requeue| !requeue.is_in_flight).collect();
        for (id, requeue) in due {
            self.send_requeue(id, requeue);
        }
    }

    /// Writes popped elements back, and restores the key's expiry if the key is gone. The write is exempt
    /// from memory limits: the elements were stored before, and must not be lost when memory is short.
    fn send_requeue(&mut self, id: u64, mut requeue: Requeue) {
        let (group, waiter) =
            (self.raft.view().group_of(requeue.database, &requeue.key), Waiter::Requeue(id));
        if let Some(write_set) = self.key_with_expiry(&requeue) {
            self.write_recoverably(
                group,
                waiter,
                &Op::Transaction(Transaction { epoch: base::MappingEpoch::ANY, ..write_set.transaction() }),
            );
        } else if let Some(invocation) = invocation(requeue.database, args_of(&requeue.args)) {
            requeue.expires_at = None;
            let token = WaitToken { session: self.env.session(), id };
            self.write_recoverably(group, waiter, &Op::Wakeup { token, invocation });
        }
        requeue.is_in_flight = true;
        self.blocked.requeues.insert(id, requeue);
    }

    /// The write set that creates the key with the elements and its expiry, on condition that it doesn't
    /// exist.
    fn key_with_expiry(&self, requeue: &Requeue) -> Option<SubTransaction> {
        let Requeue { database, ref key, .. } = *requeue;
        let at = requeue.expires_at?.0.to_string();
        let expire = Args::from_iter([&b"pexpireat"[..], key, at.as_bytes()]);
        let commands = [invocation(database, args_of(&requeue.args))?, invocation(database, expire)?];
        let layout = self.coordinator.workspace_layout(self.env, self.raft, database)?;
        Workspace::create_key(layout, (database, key.clone()), &commands)
    }

    /// Handles the reply to a requeue. If `id` names a blocked command, the reply answers `look_up_expiries`.
    pub fn handle_requeue_reply(&mut self, id: u64, result: Result<Bytes, RequestError>) {
        let Some(mut requeue) = self.blocked.requeues.remove(&id) else {
            return self.handle_expiries_reply(id, &result.unwrap_or_else(|error| error.to_resp()));
        };
        let result = result.and_then(|reply| {
            if reply.starts_with(b"-") { Err(RequestError::from_resp(reply)) } else { Ok(reply) }
        });
        match result {
            Err(error) if error.is_retryable() || error.is_no_quorum() => {
                base::mark!("requeue_retried");
                requeue.is_in_flight = false;
                self.blocked.requeues.insert(id, requeue);
            }
            Err(error) => {
                let fate = if error.is_unknown() { "may be lost" } else { "is lost" };
                let reply = error.to_resp();
                let why = String::from_utf8_lossy(reply.get(1..).unwrap_or_default().trim_ascii_end());
                self.env.log(Level::Warn, format!("{} {fate}: {why}", requeue.describe()));
            }
            // The condition failed: the key exists.
            Ok(reply) if requeue.expires_at.take().is_some() && reply[..] == [0] => {
                self.send_requeue(id, requeue)
            }
            Ok(_) => self.env.log(Level::Info, format!("{} was requeued", requeue.describe())),
        }
    }

    /// Logs a warning if a failed attempt may have popped elements for a client that is gone.
    pub(super) fn log_unknown_outcome(&mut self, id: u64, error: &RequestError) {
        if let Some(command) = self.blocked.commands.get(&id)
            && error.is_unknown()
            && command.spec.is_write()
            && command.client_is_gone(self.connections)
        {
            let name = command.spec.name;
            let why = "its shards no longer know the outcome";
            self.env
                .log(Level::Warn, format!("'{name}' may have popped data for a disconnected client: {why}"));
        }
    }
}
