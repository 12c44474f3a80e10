//! Predicts the effects of a transaction's gateway commands, which need no shard, without running them.

use super::conflicts::{Cause, Changes, Use, UsedKeys};
use super::plan::Planner;
use super::subscriptions::ChangedSubscriptions;
use crate::connection::hello::Hello;
use crate::databases::database_index_of;
use crate::indexes::index_prefixes;
use crate::scripts::dump::libraries_in_dump;
use crate::swap::parse_swap;
use base::database::EventClasses;
use base::{DatabaseId, DatabaseIndex, OrdMap};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::acl::{DEFAULT, User, rules};
use catalog::state::setting::NOTIFY_KEYSPACE_EVENTS;
use catalog::state::swaps::Pair;
use command::args::{database_index, is};
use command::families::migrate::Migrate;
use command::{Spec, id};
use resp::Protocol;
use script::{Header, Sha};
use std::sync::Arc;

/// The predicted effects of the gateway commands up to the current position of a transaction.
#[derive(Default)]
pub(super) struct Earlier<'a> {
    /// The selected database number, and the database that the transaction's plan uses for that number.
    pub(super) selected: (DatabaseIndex, Option<DatabaseId>),
    /// The database numbers that were remapped, each with its new database if that already exists.
    pub(super) mapping: OrdMap<DatabaseIndex, (Option<DatabaseId>, Cause)>,
    /// Set once a SWAPDB has followed the creation or replacement of one of its databases.
    pub(super) has_late_swap: bool,
    /// The position in `Ordered::swaps` of the first SWAPDB in the current group, which commits together.
    pub(super) swap_group: usize,
    pub(super) creation: Option<Cause>,
    /// Whether an earlier command may have changed the key counts that INFO or DATABASE would report.
    pub(super) has_changes: bool,
    /// Set while the selected database may have been created by this transaction.
    pub(super) new_selection: Option<Cause>,
    /// The ACL users that have changed, and the connection's user if that has changed.
    pub(super) users: OrdMap<&'a [u8], User>,
    pub(super) user: Option<(Arc<Access>, Cause)>,
    pub(super) protocol: Option<Protocol>,
    /// The scripts that the transaction has loaded since its last SCRIPT FLUSH.
    pub(super) scripts: OrdMap<Sha, &'a Bytes>,
    /// The sources in `scripts` that an EVALSHA has called.
    pub(super) called_scripts: Vec<Bytes>,
    pub(super) script_flush: Option<Cause>,
    /// The changed libraries with their new source (`None` if deleted), and the last command that added one.
    pub(super) libraries: OrdMap<String, (Option<Bytes>, Cause)>,
    pub(super) library_load: Option<Cause>,
    pub(super) used: UsedKeys,
    /// The changes that precede each script that follows a gateway command.
    pub(super) guarded: Vec<(Changes, ChangedSubscriptions)>,
    pub(super) events: Option<Cause>,
    pub(super) encodings: Option<Cause>,
    pub(super) subscriptions: ChangedSubscriptions,
}

impl Planner<'_> {
    pub(super) fn record_connection_effect<'a>(
        &self,
        earlier: &mut Earlier<'a>,
        own: &Access,
        spec: &Spec,
        args: &[&'a [u8]],
    ) {
        let user_of =
            |name: &[u8]| earlier.users.get(name).or_else(|| Some(self.users.get(name)?.user())).cloned();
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

    pub(super) fn record_script_effect<'a>(&self, earlier: &mut Earlier<'a>, spec: &Spec, args: &'a [Bytes]) {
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
                (earlier.scripts, earlier.script_flush) = (OrdMap::new(), Some(spec.name))
            }
            (id::FUNCTION_DELETE, [_, _, name]) => {
                _ = earlier.libraries.insert(String::from_utf8_lossy(name).into(), (None, spec.name))
            }
            (id::FUNCTION_LOAD, [.., source]) => sources.push(source.clone()),
            (id::FUNCTION_RESTORE, [_, _, dump, ..]) => {
                sources =
                    libraries_in_dump(dump, self.raft.memory().least_allowance(self.env)).unwrap_or_default()
            }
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

    pub(super) fn record_key_effect(
        &self,
        earlier: &mut Earlier<'_>,
        position: usize,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        let Some(database) = earlier.selected.1 else { return };
        let mut record = |keys| earlier.used.insert(database, keys, position, spec.name);
        match spec.id {
            id::CLUSTER_COUNTKEYSINSLOT | id::CLUSTER_GETKEYSINSLOT => {
                resp::number::parse_integer(args[2]).map(Use::Slot).into_iter().for_each(record)
            }
            id::CLUSTER_SLOT_STATS => record(Use::Prefix(Vec::new())),
            id::FT_INFO => {
                let prefixes = index_prefixes(self.raft, database, args[1]).unwrap_or_default();
                prefixes.iter().cloned().map(Use::Prefix).for_each(record)
            }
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
                        earlier.events =
                            (classes != self.raft.observers().event_classes()).then_some(spec.name);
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

    /// Records how a command changes the selection or the mapping. Returns the pair of a valid SWAPDB.
    pub(super) fn record_database_effect(
        &self,
        earlier: &mut Earlier<'_>,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Option<Pair> {
        let database_at = |index| earlier.mapping.get(&index).map_or(self.raft.database(index), |it| it.0);
        // A name moves with its database.
        let index_of = |arg| {
            database_index(arg).ok().or_else(|| {
                let index = database_index_of(self.raft, arg)?;
                let current = self.raft.database(index);
                let moved = earlier.mapping.iter().find(|(_, (id, _))| id.is_some() && *id == current);
                Some(moved.map_or(index, |(index, _)| *index))
            })
        };
        let has_mode = |index, mode| {
            database_at(index).is_some_and(|id| is(mode, catalog::state::databases::mode_name(id)))
        };
        let replaced = match (spec.id, args) {
            (id::SWAPDB, _) => {
                let pair @ Pair(a, b) = parse_swap(self.raft, args).ok()??;
                let (of_a, of_b) = database_at(a).zip(database_at(b))?;
                earlier.mapping.extend([(a, (Some(of_b), spec.name)), (b, (Some(of_a), spec.name))]);
                return Some(pair);
            }
            (id::SELECT, [_, arg]) => {
                match database_index_of(self.raft, arg).and_then(|it| self.raft.database(it)) {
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

impl Earlier<'_> {
    /// The changes so far. `planned` maps a database number to the database that the transaction's plan uses.
    pub(super) fn changes(
        &self,
        position: usize,
        planned: impl Fn(DatabaseIndex) -> Option<DatabaseId>,
    ) -> Changes {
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
        }
    }
}
