//! Keeps a transaction's effect that of its commands in their order.
//!
//! Its commands on keys commit first, and those of the gateway run afterwards. That is the same as the queued
//! order, unless a command on keys depends on an earlier one of the gateway. A user, a protocol or a loaded
//! script is then worked out in advance. In any other case the transaction is refused: a shard and the
//! catalog can't commit together, and a crash must not leave a command in effect without one before it.

use super::QueuedCommands;
use super::advance::counts_keys;
use super::conflicts::{Cause, Changes, ScriptGuard, Subscriptions, Use, UsedKeys, refusal};
use crate::commands::connection::Hello;
use crate::commands::scripting::libraries_in_dump;
use crate::frontend::Frontend;
use base::database::EventClasses;
use base::{DatabaseId, DatabaseIndex};
use bytes::Bytes;
use catalog::acl::permissions::{Access, Denied};
use catalog::acl::{DEFAULT, User, rules};
use catalog::state::setting::NOTIFY_KEYSPACE_EVENTS;
use catalog::state::swaps::Pair;
use command::args::{database_index, is};
use command::families::migrate::Migrate;
use command::spec::Group;
use command::{Scope, Spec, id};
use env::request::ConnectionId;
use resp::Protocol;
use script::{Header, Sha};
use shard::op::args_of;
use shard::scripting::step::CallGuard;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state that each command of a transaction would meet if they ran in order.
#[derive(Debug, Default)]
pub(super) struct Ordered {
    pub(super) denied: Vec<Option<Denied>>,
    pub(super) protocols: Vec<Protocol>,
    /// The pairs of the SWAPDB commands that can be prepared together.
    pub(super) pairs: Vec<Pair>,
    /// The positions of those commands, each with the number of pairs that it commits: also the later ones,
    /// up to a command that would see them too early.
    pub(super) swaps: Vec<(usize, usize)>,
    /// The positions of the commands that count keys before a write, if no earlier command has an effect.
    pub(super) in_advance: Vec<usize>,
    /// The scripts that an EVALSHA needs before their SCRIPT LOAD has run.
    pub(super) loaded_scripts: Vec<Bytes>,
    /// The guards of the scripts that follow a command of the gateway, by position.
    pub(super) guards: BTreeMap<usize, Arc<dyn CallGuard>>,
}

/// The effects of the gateway's commands so far.
#[derive(Default)]
struct Earlier<'a> {
    /// The selected index, and the database that the transaction's plan takes for it.
    selected: (DatabaseIndex, Option<DatabaseId>),
    /// The indexes that have changed, each with its database if that exists already.
    mapping: BTreeMap<DatabaseIndex, (Option<DatabaseId>, Cause)>,
    /// Set once a SWAPDB has followed the creation or replacement of one of its databases.
    has_late_swap: bool,
    /// The first of the SWAPDB commands that commit together.
    swap_group: usize,
    creation: Option<Cause>,
    /// Whether a command may have changed what another counts.
    has_changes: bool,
    /// Set while the selected database may be one that was just created.
    new_selection: Option<Cause>,
    /// The users that have changed, and the connection's, if that has.
    users: BTreeMap<&'a [u8], User>,
    user: Option<(Arc<Access>, Cause)>,
    protocol: Option<Protocol>,
    /// The scripts that were loaded since the last flush.
    scripts: BTreeMap<Sha, &'a Bytes>,
    script_flush: Option<Cause>,
    /// Those of them that an EVALSHA has called.
    called_scripts: Vec<Bytes>,
    /// The libraries that have changed, each with its source, and the last command that has added any.
    libraries: BTreeMap<String, (Option<Bytes>, Cause)>,
    library_load: Option<Cause>,
    used: UsedKeys,
    /// The changes before each script that follows a command of the gateway.
    guarded: Vec<Changes>,
    events: Option<Cause>,
    encodings: Option<Cause>,
    subscriptions: Subscriptions,
}

impl Frontend<'_> {
    /// Goes through a client's transaction in order. The error is the reason to refuse it.
    pub(super) fn check_order(
        &mut self,
        connection: ConnectionId,
        queued: &QueuedCommands,
    ) -> Result<Ordered, String> {
        let Some(client) = self.connections.at(connection) else { return Ok(Ordered::default()) };
        let (user, protocol, index) = (Arc::clone(&client.user), client.protocol, client.database);
        let mut earlier = Earlier { selected: (index, self.raft.database(index)), ..Earlier::default() };
        let is_subscribed = client.subscribed;
        let (mut ordered, mut has_effects) = (Ordered::default(), false);
        let last_write = queued.commands.iter().rposition(|(spec, _)| may_write(spec));
        for (position, (spec, owned)) in queued.commands.iter().enumerate() {
            let args = args_of(owned);
            let denied = match &earlier.user {
                Some((user, _)) => user.check(spec, &args).err(),
                None => self.acl_denial(connection, spec, &args),
            };
            ordered.denied.push(denied);
            ordered.protocols.push(earlier.protocol.unwrap_or(protocol));
            if denied.is_some() {
                continue;
            }
            if matches!(spec.scope, Scope::Connection | Scope::Node) {
                has_effects = true;
                self.record_connection_effect(&mut earlier, &user, spec, &args);
                earlier.subscriptions.record(spec, owned, is_subscribed);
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
                #[cfg(feature = "bugs")]
                if self.env.config().bugs.exec_ignores_order {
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
            for changes in earlier.guarded {
                ordered.guards.insert(changes.position, Arc::new(ScriptGuard(changes, Arc::clone(&used))));
            }
        }
        Ok(ordered)
    }

    /// The earlier command whose order with a command on keys matters, if there is one.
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
            earlier.guarded.push(changes);
            self.source_change(earlier, spec, &owned[1])
        } else {
            let target = spec.target(&args).ok().flatten().and_then(|index| self.raft.database(index));
            changes.conflict(&earlier.used, changes.selection, [earlier.selected.1, target], spec, &args)
        };
        // These check their user themselves.
        let by_user = earlier.user.as_ref().filter(|(new, _)| {
            (is_script || spec.group == Group::Search)
                && (&new.user().root, &new.user().selectors) != (&user.user().root, &user.user().selectors)
        });
        cause.or(by_user.map(|(_, cause)| *cause))
    }

    /// The earlier command that gives a script command another source, if there is one.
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

    fn record_connection_effect<'a>(
        &self,
        earlier: &mut Earlier<'a>,
        own: &Access,
        spec: &Spec,
        args: &[&'a [u8]],
    ) {
        let user_of = |name: &[u8]| {
            earlier.users.get(name).or_else(|| Some(self.state.users.get(name)?.user())).cloned()
        };
        let access =
            |name: &[u8], user| (Arc::new(Access::new(Bytes::copy_from_slice(name), user)), spec.name);
        let (credentials, protocol) = match (spec.id, args) {
            (id::AUTH, [_, password]) if user_of(DEFAULT).is_some_and(|it| !it.any_password) => {
                (Some((DEFAULT, *password)), None)
            }
            (id::AUTH, [_, name, password]) => (Some((*name, *password)), None),
            (id::HELLO, [_, options @ ..]) if let Ok(hello) = Hello::parse(options) => {
                (hello.credentials, hello.protocol)
            }
            (id::ACL_SETUSER, [_, _, name, changes @ ..]) => {
                let mut user = user_of(name).unwrap_or_default();
                if rules::parse_all(changes).and_then(|rules| user.apply_all(&rules)).is_ok() {
                    if earlier.user.as_ref().map_or(own, |(it, _)| it).name() == name {
                        earlier.user = Some(access(name, user.clone()));
                    }
                    earlier.users.insert(name, user);
                }
                return;
            }
            _ => return,
        };
        if let Some((name, password)) = credentials {
            let Some(user) = user_of(name).filter(|user| user.accepts(password)) else { return };
            earlier.user = Some(access(name, user));
        }
        earlier.protocol = protocol.or(earlier.protocol);
    }

    fn record_script_effect<'a>(&self, earlier: &mut Earlier<'a>, spec: &Spec, args: &'a [Bytes]) {
        let loaded =
            || self.raft.catalog().into_iter().flat_map(|it| it.scripts().libraries()).map(|it| &it.name);
        let has_option = |option| args.iter().skip(2).any(|arg| is(arg, option));
        if spec.id == id::FUNCTION_FLUSH || spec.id == id::FUNCTION_RESTORE && has_option("flush") {
            earlier.libraries = loaded().map(|name| (name.clone(), (None, spec.name))).collect();
            earlier.library_load = None;
        }
        let mut sources = Vec::new();
        match (spec.id, args) {
            (id::SCRIPT_LOAD, [_, _, text]) => _ = earlier.scripts.insert(Sha::of(text), text),
            (id::SCRIPT_FLUSH, _) => {
                (earlier.scripts, earlier.script_flush) = (BTreeMap::new(), Some(spec.name))
            }
            (id::FUNCTION_DELETE, [_, _, name]) => {
                _ = earlier.libraries.insert(String::from_utf8_lossy(name).into(), (None, spec.name))
            }
            (id::FUNCTION_LOAD, [.., source]) => sources.push(source.clone()),
            (id::FUNCTION_RESTORE, [_, _, dump, ..]) => sources = libraries_in_dump(dump).unwrap_or_default(),
            _ => {}
        }
        for source in sources {
            let Ok(Header { name, .. }) = Header::of_library(&source) else { continue };
            let exists = earlier
                .libraries
                .get(&name)
                .map_or_else(|| loaded().any(|it| *it == name), |it| it.0.is_some());
            if !exists || has_option("replace") {
                earlier.libraries.insert(name, (Some(source), spec.name));
                earlier.library_load = Some(spec.name);
            }
        }
    }

    fn record_key_effect(&self, earlier: &mut Earlier<'_>, position: usize, spec: &Spec, args: &[&[u8]]) {
        let Some(database) = earlier.selected.1 else { return };
        let mut record = |keys| earlier.used.insert(database, keys, position, spec.name);
        match spec.id {
            id::CLUSTER_COUNTKEYSINSLOT | id::CLUSTER_GETKEYSINSLOT => {
                resp::number::parse_integer(args[2]).map(Use::Slot).into_iter().for_each(record)
            }
            id::CLUSTER_SLOT_STATS => record(Use::Prefix(Vec::new())),
            id::FT_INFO => self
                .index_prefixes(database, args[1])
                .into_iter()
                .flatten()
                .cloned()
                .map(Use::Prefix)
                .for_each(record),
            id::MIGRATE if let Ok(migrate) = Migrate::parse(args) => {
                let kind = if migrate.copies { Use::Copied } else { Use::Moved };
                args[migrate.keys].iter().for_each(|key| record(kind(key.to_vec())));
            }
            id::CONFIG_SET => {
                for [name, value] in args[2..].as_chunks().0 {
                    let (name, value) =
                        (String::from_utf8_lossy(name).to_lowercase(), String::from_utf8_lossy(value));
                    if name == NOTIFY_KEYSPACE_EVENTS
                        && let Some(classes) = EventClasses::parse(&value)
                    {
                        earlier.events = (classes != self.raft.event_classes()).then_some(spec.name);
                    } else if ["listpack", "ziplist", "intset"].iter().any(|form| name.contains(form))
                        && self.raft.catalog().and_then(|it| it.setting(&name)) != Some(&value)
                    {
                        earlier.encodings = Some(spec.name);
                    }
                }
            }
            _ => {}
        }
    }

    /// Has a command that counts keys answered in advance if that is possible. Otherwise no write may follow
    /// it, unless it is an INFO that only includes the count among its other sections.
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
            let named = (spec.id == id::DATABASE_INFO).then(|| self.database_index_of(args[2]));
            let is_counted =
                |id| named.is_none_or(|index| index.and_then(|it| self.raft.database(it)) == Some(id));
            for database in self.raft.view().databases.iter().flatten().filter(|id| is_counted(**id)) {
                earlier.used.insert(*database, Use::Prefix(Vec::new()), position, spec.name);
            }
        }
    }

    /// Returns the indexes of a valid SWAPDB.
    fn record_database_effect(&self, earlier: &mut Earlier<'_>, spec: &Spec, args: &[&[u8]]) -> Option<Pair> {
        let database_at = |index| earlier.mapping.get(&index).map_or(self.raft.database(index), |it| it.0);
        // A name moves with its database.
        let index_of = |arg| {
            database_index(arg).ok().or_else(|| {
                let index = self.database_index_of(arg)?;
                let moved = earlier
                    .mapping
                    .iter()
                    .find(|(_, (id, _))| id.is_some() && *id == self.raft.database(index));
                Some(moved.map_or(index, |(index, _)| *index))
            })
        };
        let has_mode = |index, mode| {
            database_at(index).is_some_and(|id| is(mode, catalog::state::databases::mode_name(id)))
        };
        let replaced = match (spec.id, args) {
            (id::SWAPDB, _) => {
                let pair @ Pair(a, b) = self.parse_swap(args).ok()??;
                let (of_a, of_b) = database_at(a).zip(database_at(b))?;
                earlier.mapping.extend([(a, (Some(of_b), spec.name)), (b, (Some(of_a), spec.name))]);
                return Some(pair);
            }
            (id::SELECT, [_, arg]) => {
                match self.database_index_of(arg).and_then(|it| self.raft.database(it)) {
                    Some(planned) => {
                        (earlier.selected, earlier.new_selection) = ((index_of(arg)?, Some(planned)), None)
                    }
                    None => earlier.new_selection = earlier.creation,
                }
                return None;
            }
            (id::DATABASE_CREATE, [_, _, _, options @ ..]) => {
                earlier.creation = Some(spec.name);
                let option =
                    |name| options.as_chunks().0.iter().find(|[it, _]| is(it, name)).map(|[_, value]| *value);
                let mode = option("mode")?;
                database_index(option("index")?).ok().filter(|index| !has_mode(*index, mode))?
            }
            (id::DATABASE_DROP, [_, _, name, ..]) => index_of(name)?,
            (id::DATABASE_MODE, [_, _, name, mode]) => {
                index_of(name).filter(|index| !has_mode(*index, mode))?
            }
            _ => return None,
        };
        earlier.mapping.insert(replaced, (None, spec.name));
        None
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

/// Whether a command of the gateway may depend on which database an index has.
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
    /// Records a command of the gateway, and its pair if it is a SWAPDB of databases that exist already.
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

impl Earlier<'_> {
    /// The changes so far. `planned` gives the database that the transaction's plan takes for an index.
    fn changes(&self, position: usize, planned: impl Fn(DatabaseIndex) -> Option<DatabaseId>) -> Changes {
        let moved = |index, planned| self.mapping.get(&index).filter(|(id, _)| *id != planned).map(|it| it.1);
        Changes {
            position,
            selection: self.new_selection.or(moved(self.selected.0, self.selected.1)),
            replaced: self
                .mapping
                .keys()
                .filter_map(|it| planned(*it).zip(moved(*it, planned(*it))))
                .collect(),
            events: self.events,
            encodings: self.encodings,
            subscriptions: self.subscriptions.clone(),
        }
    }
}
