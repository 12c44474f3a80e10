//! The DATABASE command: creates, lists and drops databases, and sets their mode (consistent, available or
//! local) and their memory limits.

use super::{CommandResult, is, lossy, syntax};
use crate::catalog_change::not_empty_error;
use crate::databases::find_database;
use crate::diagnostics::inspector::Inspector;
use crate::diagnostics::key_counts::ShardKeys;
use crate::frontend::Frontend;
use base::database::Database;
use base::{DatabaseId, DatabaseIndex};
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::memory::EvictionPolicy;
use catalog::settings::durability::appendfsync;
use catalog::settings::parse;
use catalog::state::databases::{DatabaseRecord, Holder, Mode, OptionChange, is_consistent};
use command::Spec;
use env::Env;
use env::request::ConnectionId;
use resp::Writer;
use status::info::lag;
use status::model::{AvailableStatus, DatabaseStatus};

impl Inspector<'_> {
    /// Writes the reply to DATABASE LIST.
    pub(crate) fn list_databases(&self, counts: Option<&[ShardKeys]>, reply: &mut Writer<'_>) {
        let databases = self.counted_databases(false, counts);
        reply.array(databases.len());
        for database in &databases {
            describe(reply, database, &[], None);
        }
    }

    /// Writes the reply to DATABASE INFO.
    pub(crate) fn describe_database(
        &self,
        arg: &[u8],
        counts: Option<&[ShardKeys]>,
        reply: &mut Writer<'_>,
    ) -> CommandResult {
        let (index, _) = find_database(self.raft, arg)?;
        let meta = self.raft.catalog().ok_or_else(super::scripting::no_catalog)?;
        let waits_for =
            meta.databases().get(&index).map(|record| unacknowledged(meta, record)).unwrap_or_default();
        let databases = self.counted_databases(true, counts);
        let Some(database) = databases.into_iter().find(|database| database.index == index.0) else {
            return Err("ERR the database has just been dropped".into());
        };
        let available = self.available.available_status(self.env, self.raft, self.env.now());
        describe(reply, &database, &waits_for, available.as_ref());
        Ok(())
    }
}

impl Frontend<'_> {
    pub(super) fn database_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.short_name(), &args[2..]) {
            ("create", [name, options @ ..]) => self.create_database(connection, name, options, args),
            ("list", []) | ("info", [_]) if self.gather_key_counts(connection, args) => Ok(()),
            ("list", []) => self.reply_with(connection, |inspector, reply| {
                inspector.list_databases(None, reply);
                Ok(())
            }),
            ("info", [name]) => {
                self.reply_with(connection, |inspector, reply| inspector.describe_database(name, None, reply))
            }
            ("drop", [name]) => self.drop_database(connection, name, false, args),
            ("drop", [name, option]) if is(option, "force") => {
                self.drop_database(connection, name, true, args)
            }
            ("mode", [name, mode]) => {
                let ((index, id), mode) = (find_database(self.raft, name)?, parse_mode(self.env, mode)?);
                let present = self.raft.catalog().and_then(|meta| meta.databases().get(&index));
                let replaced = present.is_some_and(|present| !present.has_mode(mode)).then_some((index, id));
                self.change_databases(connection, args, replaced, CatalogCommand::ChangeMode { id, mode })
            }
            ("set", [name, options @ ..]) => {
                let (_, id) = find_database(self.raft, name)?;
                let changes = options.chunks(2).map(parse_option).collect::<Result<_, _>>()?;
                self.changer().propose(connection, args, &CatalogCommand::SetDatabaseOptions { id, changes });
                Ok(())
            }
            ("help", _) => self.reply(connection).help("database"),
            _ => Err(syntax()),
        }
    }

    fn create_database(
        &mut self,
        connection: ConnectionId,
        name: &[u8],
        mut options: &[&[u8]],
        args: &[&[u8]],
    ) -> CommandResult {
        let (mut mode, mut index) = (None, None);
        while !options.is_empty() {
            options = match options {
                [option, value, rest @ ..] if is(option, "mode") && mode.is_none() => {
                    mode = Some(parse_mode(self.env, value)?);
                    rest
                }
                [option, value, rest @ ..] if is(option, "index") && index.is_none() => {
                    let number =
                        command::args::database_index(value).map_err(|error| error.text().into_owned())?;
                    index = Some(number);
                    rest
                }
                _ => return Err(syntax()),
            };
        }
        let Some(mode) = mode else {
            return Err("ERR say which mode the database shall have: DATABASE CREATE name MODE consistent (nothing acknowledged is \
                 ever lost), available (always answers, agrees later) or local (this node alone)"
                .into());
        };
        let name = String::from_utf8_lossy(name).into_owned();
        let replaced = index.and_then(|index| {
            let record = self.raft.catalog()?.databases().get(&index)?;
            (record.name.is_none() && record.mode != mode).then_some((index, record.id))
        });
        let change = match mode {
            Mode::Local(node) => CatalogCommand::AddLocalDatabase { name, node, index },
            mode => CatalogCommand::CreateDatabase { name, mode, index },
        };
        self.change_databases(connection, args, replaced, change)
    }

    fn drop_database(
        &mut self,
        connection: ConnectionId,
        name: &[u8],
        force: bool,
        args: &[&[u8]],
    ) -> CommandResult {
        let (index, id) = find_database(self.raft, name)?;
        let replaced = (!force).then_some((index, id));
        self.change_databases(connection, args, replaced, CatalogCommand::DropDatabase { id, force })
    }

    /// Submits a catalog change. If the change ends the database incarnation `replaced`, that database is
    /// first checked to be empty. Without this check, a non-empty database would be fenced on all nodes for
    /// nothing. Its clients would be rejected meanwhile, and a node that is partitioned in between would stay
    /// fenced.
    fn change_databases(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        replaced: Option<(DatabaseIndex, DatabaseId)>,
        change: CatalogCommand,
    ) -> CommandResult {
        let Some((index, id)) = replaced.filter(|(index, id)| self.raft.database(*index) == Some(*id)) else {
            self.changer().propose(connection, args, &change);
            return Ok(());
        };
        if is_consistent(id) {
            if let Some(ticket) = self.changer().begin(connection, args) {
                self.scatterer().change_if_empty(ticket, (index, id), change);
            }
            return Ok(());
        }
        let local = self.raft.view().local_group;
        if self.raft.peeker().read_database(local, id, |database| database.len() > 0) == Some(true) {
            return Err(not_empty_error(index).into());
        }
        self.changer().propose(connection, args, &change);
        Ok(())
    }

    /// Sends the reply that `write` builds from this node's state. If `write` fails, nothing is sent.
    fn reply_with(
        &mut self,
        connection: ConnectionId,
        write: impl FnOnce(&Inspector<'_>, &mut Writer<'_>) -> CommandResult,
    ) -> CommandResult {
        let Some(client) = self.connections.at(connection) else { return Ok(()) };
        let mut reply = Vec::new();
        write(&self.inspector(), &mut Writer::new(&mut reply, client.protocol()))?;
        self.connections.reply_now(connection, |out| out.extend_from_slice(&reply));
        Ok(())
    }
}

fn parse_mode(env: &Env, arg: &[u8]) -> Result<Mode, String> {
    Mode::parse(arg, env.me())
        .ok_or_else(|| format!("ERR '{}' is no mode: there are consistent, available and local", lossy(arg)))
}

/// Parses an option of DATABASE SET with its value.
fn parse_option(pair: &[&[u8]]) -> Result<OptionChange, String> {
    match pair {
        [option, value] if is(option, "maxmemory") => {
            parse::size(&lossy(value)).map(|bytes| OptionChange::Maxmemory(bytes as u64)).ok_or_else(|| {
                format!(
                    "ERR '{}' is no memory value: give bytes, as in 512mb, or 0 for no limit",
                    lossy(value)
                )
            })
        }
        [option, value] if is(option, "maxmemory-policy") && is(value, "default") => {
            Ok(OptionChange::Policy(None))
        }
        [option, value] if is(option, "maxmemory-policy") => {
            let policy =
                EvictionPolicy::from_name(&lossy(value)).map(|policy| OptionChange::Policy(Some(policy)));
            let names = EvictionPolicy::ALL.map(|policy| policy.name).join(", ");
            policy.ok_or_else(|| {
                format!("ERR '{}' is no eviction policy: there are {names}, and default", lossy(value))
            })
        }
        _ => Err(
            "ERR DATABASE SET takes a database, and then MAXMEMORY bytes, MAXMEMORY-POLICY policy, or both"
                .into(),
        ),
    }
}

/// The shards or nodes that hold a closing database, and haven't acknowledged its fence yet.
fn unacknowledged(meta: &Catalog, record: &DatabaseRecord) -> Vec<Holder> {
    let holders = meta.holders(record);
    record.closing().map_or_else(Vec::new, |closing| holders.difference(&closing.acked).copied().collect())
}

/// A field of a database's description.
enum Field {
    Text(String),
    Count(u64),
    List(Vec<String>),
    Counts(Vec<u64>),
}

fn describe(
    reply: &mut Writer<'_>,
    database: &DatabaseStatus,
    waits_for: &[Holder],
    available: Option<&AvailableStatus>,
) {
    let mut fields = vec![
        ("index", Field::Count(database.index.into())),
        ("name", Field::Text(database.name.clone())),
        ("mode", Field::Text(database.mode.into())),
        ("state", Field::Text(database.state.into())),
        ("keys", Field::Count(database.keys)),
    ];
    if let Some(home) = database.home {
        fields.push(("node", Field::Count(home.0.into())));
        fields.push(("nodes", Field::Counts(database.homes.iter().map(|home| home.0.into()).collect())));
    }
    if !waits_for.is_empty() {
        fields.push(("waits-for", Field::List(waits_for.iter().map(ToString::to_string).collect())));
    }
    if let Some(available) = available.filter(|_| database.mode == "available") {
        fields.push(("copies", Field::List(available.peers.iter().map(lag).collect())));
        fields.push(("appendfsync", Field::Text(appendfsync(available.every_second).into())));
        fields.push(("clock", Field::Text(available.clock.into())));
        fields.push(("missing-here", Field::Count(available.gaps)));
        fields.push(("conflicts", Field::Count(available.conflicts)));
        fields.push(("repairs", Field::Count(available.repairs)));
    }
    fields.push(("used-memory", Field::Count(database.memory_bytes)));
    fields.push(("maxmemory", Field::Count(database.maxmemory)));
    fields.push(("maxmemory-policy", Field::Text(database.policy.into())));
    reply.map(fields.len());
    for (name, field) in fields {
        reply.text(name);
        match field {
            Field::Text(text) => reply.text(&text),
            Field::Count(count) => reply.count(count),
            Field::Counts(counts) => {
                reply.array(counts.len());
                counts.into_iter().for_each(|count| reply.count(count));
            }
            Field::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| reply.text(item));
            }
        }
    }
}
