//! Ensures that a transaction has the same effect as if its commands ran in the queued order.
//!
//! The commands on keys commit first, and the *gateway commands*, which need no shard, run afterwards. This
//! matches the queued order unless a command on keys depends on an earlier gateway command. If the dependency
//! is a user, a protocol version or a loaded script, its value is worked out in advance. Otherwise the
//! transaction is refused: a shard and the catalog can't commit together, and a crash must not leave a
//! command in effect without an earlier command that it depends on.

use super::QueuedCommands;
use super::advance::counts_keys;
use super::conflicts::{Cause, ScriptGuard, Use, refusal};
use super::effects::Earlier;
use super::plan::Planner;
use crate::databases::database_index_of;
use base::OrdMap;
use bytes::Bytes;
use catalog::acl::permissions::{Access, Denied};
use catalog::state::swaps::Pair;
use command::args::{database_index, is};
use command::spec::Group;
use command::{Scope, Spec, id};
use env::request::ConnectionId;
use resp::Protocol;
use script::{Header, Sha};
use shard::op::args_of;
use shard::scripting::step::CallGuard;
use std::sync::Arc;

/// The state that each command of a transaction would see if the commands ran in the queued order.
#[derive(Debug, Default)]
pub(super) struct Ordered {
    pub(super) denied: Vec<Option<Denied>>,
    pub(super) protocols: Vec<Protocol>,
    /// The pairs of the SWAPDB commands that can be prepared together.
    pub(super) pairs: Vec<Pair>,
    /// The position of each SWAPDB in `pairs`, with the number of pairs that are committed at that position.
    /// The number includes later pairs, up to the first command that would see them too early.
    pub(super) swaps: Vec<(usize, usize)>,
    /// The positions of the key-counting commands that are answered before the commit: those that precede a
    /// write, and follow no command with an effect.
    pub(super) in_advance: Vec<usize>,
    /// The scripts that an EVALSHA needs before their SCRIPT LOAD has run.
    pub(super) loaded_scripts: Vec<Bytes>,
    /// The guards of the scripts that follow a gateway command, by position.
    pub(super) guards: OrdMap<usize, Arc<dyn CallGuard>>,
}

impl Planner<'_> {
    /// Predicts the state at each command of a client's transaction. The error is the reason to refuse it.
    pub(super) fn check_order(
        &mut self,
        connection: ConnectionId,
        queued: &QueuedCommands,
    ) -> Result<Ordered, String> {
        let Some(client) = self.connections.at(connection) else { return Ok(Ordered::default()) };
        let (user, protocol, index) = (Arc::clone(client.user()), client.protocol(), client.database());
        let mut earlier = Earlier { selected: (index, self.raft.database(index)), ..Earlier::default() };
        let client = client.id();
        let (mut ordered, mut has_effects) = (Ordered::default(), false);
        let last_write = queued.commands.iter().rposition(|(spec, _)| may_write(spec));
        for (position, (spec, owned)) in queued.commands.iter().enumerate() {
            let args = args_of(owned);
            let denied = match &earlier.user {
                Some((user, _)) => user.check(spec, &args).err(),
                None => self.connections.acl_denial(connection, spec, &args),
            };
            ordered.denied.push(denied);
            ordered.protocols.push(earlier.protocol.unwrap_or(protocol));
            if denied.is_some() {
                continue;
            }
            if matches!(spec.scope, Scope::Connection | Scope::Node) {
                has_effects = true;
                self.record_connection_effect(&mut earlier, &user, spec, &args);
                earlier.subscriptions.record(self.subscriptions, client, spec, owned);
                self.record_script_effect(&mut earlier, spec, owned);
                self.record_key_effect(&mut earlier, position, spec, &args);
                let swap = self.record_database_effect(&mut earlier, spec, &args);
                ordered.record_swap(&mut earlier, position, spec, &args, swap);
                if Some(position) < last_write {
                    self.record_count(&mut earlier, &mut ordered, position, spec, &args);
                }
            } else if has_effects
                && let Some(cause) = self.dependency(&mut earlier, position, &user, spec, owned)
            {
                if base::bug!(self.env.config().bugs.exec_ignores_order) {
                    continue;
                }
                return Err(refusal(spec, cause));
            } else {
                earlier.has_changes |= may_write(spec);
            }
        }
        ordered.end_swap_group(&mut earlier);
        ordered.loaded_scripts = earlier.called_scripts;
        if !earlier.guarded.is_empty() {
            let used = Arc::new(earlier.used);
            for (changes, subscriptions) in earlier.guarded {
                let guard = ScriptGuard { changes, subscriptions, used: Arc::clone(&used) };
                ordered.guards.insert(guard.changes.position, Arc::new(guard));
            }
        }
        Ok(ordered)
    }

    /// The earlier gateway command that a command on keys depends on, if any.
    fn dependency<'a>(
        &mut self,
        earlier: &mut Earlier<'a>,
        position: usize,
        user: &Access,
        spec: &Spec,
        owned: &'a [Bytes],
    ) -> Option<Cause> {
        let (args, is_script) = (args_of(owned), spec.scope == Scope::Script);
        let changes = earlier.changes(position, |index| self.raft.database(index));
        let cause = if is_script {
            earlier.guarded.push((changes, earlier.subscriptions.clone()));
            self.source_change(earlier, spec, &owned[1])
        } else {
            let target = spec.target(&args).ok().flatten().and_then(|index| self.raft.database(index));
            changes.conflict(&earlier.used, changes.selection, [earlier.selected.1, target], spec, &args)
        };
        // Scripts and searches check ACL rules while they run, and would use the rules from before EXEC.
        let by_user = earlier.user.as_ref().filter(|(new, _)| {
            (is_script || spec.group == Group::Search)
                && (&new.user().root, &new.user().selectors) != (&user.user().root, &user.user().selectors)
        });
        cause.or(by_user.map(|(_, cause)| *cause))
    }

    /// The earlier command that changes which source a script command would run, if any.
    fn source_change<'a>(
        &mut self,
        earlier: &mut Earlier<'a>,
        spec: &Spec,
        name: &'a Bytes,
    ) -> Option<Cause> {
        match spec.id {
            id::EVAL | id::EVAL_RO => {
                earlier.scripts.extend(earlier.script_flush.map(|_| (Sha::of(name), name)));
                None
            }
            id::EVALSHA | id::EVALSHA_RO => {
                let sha = Sha::parse(name)?;
                if let Some(text) = earlier.scripts.get(&sha) {
                    earlier.called_scripts.push(Bytes::clone(text));
                    return None;
                }
                earlier.script_flush.filter(|_| self.coordinator.script_source(self.raft, sha).is_some())
            }
            _ => {
                let found =
                    str::from_utf8(name).ok().and_then(|it| self.raft.catalog()?.scripts().function(it));
                let Some((source, _)) = found else { return earlier.library_load };
                let (new, cause) = earlier.libraries.get(&Header::of_library(source).ok()?.name)?;
                (new.as_ref() != Some(source)).then_some(*cause)
            }
        }
    }

    /// Arranges for a command that counts keys to be answered before the commit, if possible. Otherwise no
    /// write may follow the command, unless it is an INFO that doesn't name the `keyspace` section.
    fn record_count(
        &self,
        earlier: &mut Earlier<'_>,
        ordered: &mut Ordered,
        position: usize,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        if !counts_keys(spec, args) {
            earlier.has_changes |= spec.scope == Scope::Node && !spec.is_publish() && spec.id != id::INFO;
        } else if !earlier.has_changes && earlier.user.is_none() {
            ordered.in_advance.push(position);
        } else if spec.id != id::INFO || args.iter().any(|arg| is(arg, "keyspace")) {
            let named = (spec.id == id::DATABASE_INFO).then(|| database_index_of(self.raft, args[2]));
            let is_counted =
                |id| named.is_none_or(|index| index.and_then(|it| self.raft.database(it)) == Some(id));
            for database in self.raft.view().databases.iter().flatten().filter(|id| is_counted(**id)) {
                earlier.used.insert(*database, Use::Prefix(Vec::new()), position, spec.name);
            }
        }
    }
}

/// Whether a command may change keys as part of the commit.
fn may_write(spec: &Spec) -> bool {
    match spec.scope {
        Scope::Connection | Scope::Node => false,
        Scope::Script => !matches!(spec.id, id::EVAL_RO | id::EVALSHA_RO | id::FCALL_RO),
        Scope::Keys | Scope::Cluster => spec.is_write(),
    }
}

/// Whether a gateway command may depend on the mapping from numbers to databases.
pub(super) fn may_read_mapping(spec: &Spec, args: &[&[u8]]) -> bool {
    match spec.id {
        id::SWAPDB => false,
        id::MIGRATE => true,
        id::SELECT => database_index(args[1]).is_err(),
        _ => {
            spec.scope == Scope::Node
                && spec.group != Group::PubSub
                && !matches!(
                    spec.container(),
                    id::ACL | id::CONFIG | id::FUNCTION | id::SCRIPT | id::TIME | id::WAIT | id::WAITAOF
                )
        }
    }
}

impl Ordered {
    /// Records a gateway command, and its pair if the command is a SWAPDB of databases that already exist.
    fn record_swap(
        &mut self,
        earlier: &mut Earlier<'_>,
        position: usize,
        spec: &Spec,
        args: &[&[u8]],
        pair: Option<Pair>,
    ) {
        match pair {
            Some(pair) if !earlier.has_late_swap => {
                self.pairs.push(pair);
                self.swaps.push((position, 0));
            }
            None if spec.id == id::SWAPDB => {
                earlier.has_late_swap |=
                    earlier.creation.is_some() || earlier.mapping.values().any(|(id, _)| id.is_none());
            }
            _ if may_read_mapping(spec, args) => self.end_swap_group(earlier),
            _ => {}
        }
    }

    fn end_swap_group(&mut self, earlier: &mut Earlier<'_>) {
        let first = std::mem::replace(&mut earlier.swap_group, self.pairs.len());
        self.swaps[first..].iter_mut().for_each(|(_, count)| *count = self.pairs.len());
    }
}

#[cfg(test)]
mod tests {
    use super::QueuedCommands;
    use crate::testing::{Fixture, parse};
    use bytes::Bytes;
    use catalog::acl::permissions::Access;
    use resp::Protocol;
    use std::sync::Arc;

    #[test]
    fn a_queued_hello_changes_the_protocol_of_the_later_commands_only() {
        let (mut node, connection) = Fixture::new();
        let catalog = catalog::Catalog::bootstrap(&node.env.config().initial_cluster(), 1, [0, 0]);
        let (name, user) = catalog.users().first_key_value().expect("there is a default user");
        let client = node.connections.get(connection).expect("it is open");
        client.set_user(Arc::new(Access::new(name.clone(), user.clone())), true);
        let commands = ["get k", "hello 2", "get k"]
            .map(parse)
            .map(|(spec, args)| (spec, args.into_iter().map(Bytes::copy_from_slice).collect()));
        let queued = QueuedCommands { commands: commands.into(), ..QueuedCommands::default() };
        let ordered = node.frontend().planner().check_order(connection, &queued).expect("nothing conflicts");
        assert_eq!(ordered.protocols, [Protocol::Resp3, Protocol::Resp3, Protocol::Resp2]);
    }
}
