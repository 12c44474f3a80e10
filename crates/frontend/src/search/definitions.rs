//! The commands that create, change, list and drop indexes and aliases.

use super::{may_use_index, search_edition};
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use crate::indexes::{Rejection, index_table, knows_index, searchable_database};
use base::DatabaseIndex;
use bytes::Bytes;
use catalog::Feature;
use catalog::command::CatalogCommand;
use catalog::state::indexes::IndexChange;
use command::args::is;
use command::{Spec, id};
use env::Env;
use env::request::ConnectionId;
use search::{Schema, shown};
use shard::errors::OUT_OF_MEMORY;
use shard::op::args_of;

impl Frontend<'_> {
    pub(super) fn definition_command(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        if spec.flags.has(command::Flags::DENYOOM) && self.raft.memory_view().is_out_of_memory() {
            return Err(OUT_OF_MEMORY.into());
        }
        let change = match spec.id {
            id::FT__LIST => return self.list_indexes(connection, index, spec, args),
            id::FT_CREATE => self.creation(connection, index, spec, args)?,
            id::FT_DROPINDEX => {
                let prepared = self.prepare_search(connection, index, spec, args)?;
                match args[2..] {
                    [] | [b""] => IndexChange::Drop(prepared.definition.id),
                    [option] if is(option, "DD") => {
                        self.begin_search(connection, prepared);
                        return Ok(());
                    }
                    _ => {
                        return Err(
                            "ERR Unknown argument: FT.DROPINDEX takes only DD, which also deletes the keys"
                                .into(),
                        );
                    }
                }
            }
            id::FT_ALIASDEL if !knows_index(self.raft, index, spec, args) => {
                return Err("ERR Alias does not exist".into());
            }
            id::FT_ALIASDEL => {
                let database = self.prepare_search(connection, index, spec, args)?.database();
                IndexChange::DeleteAlias(database, Bytes::copy_from_slice(args[1]))
            }
            _ => self.change_of_index(connection, index, spec, args)?,
        };
        self.changer().propose(connection, args, &CatalogCommand::Index(change));
        Ok(())
    }

    /// The catalog change for `FT.ALTER`, `FT.ALIASADD` or `FT.ALIASUPDATE`. The catalog rejects the change
    /// if another command changes the index first.
    pub(crate) fn change_of_index(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<IndexChange, Rejection> {
        if spec.id == id::FT_ALTER {
            return self.alteration(connection, index, spec, args);
        }
        // The alias is taken away from its current index, so the user needs access to that index too.
        if spec.id == id::FT_ALIASUPDATE && knows_index(self.raft, index, spec, &[args[0], b"", args[1]]) {
            self.prepare_search(connection, index, spec, &[args[0], args[1], args[1]])?;
        }
        let id = self.prepare_search(connection, index, spec, args)?.definition.id;
        Ok(IndexChange::SetAlias(id, Bytes::copy_from_slice(args[1]), spec.id == id::FT_ALIASUPDATE))
    }

    fn creation(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<IndexChange, Rejection> {
        let database = searchable_database(self.raft, index, spec, args)?;
        let schema = parse_schema(self.env, &args[2..])?;
        self.check_key_permissions(connection, spec, args, &schema)?;
        if let Some(shortage) = self.raft.index_shortage(self.env, database, |key| schema.covers(key)) {
            return Err(shortage.into());
        }
        let defaults = schema.new_defaults(search_edition(self.env));
        Ok(IndexChange::Create(
            database,
            Bytes::copy_from_slice(args[1]),
            owned(&defaults).chain(owned(&args[2..])).collect(),
        ))
    }

    fn alteration(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<IndexChange, Rejection> {
        let prepared = self.prepare_search(connection, index, spec, args)?;
        if !is(args[2], "SCHEMA") || !is(args[3], "ADD") {
            let option = shown(args[if is(args[2], "SCHEMA") { 3 } else { 2 }]);
            return Err(format!(
                "ERR {option} is not supported: the form is FT.ALTER index SCHEMA ADD field type"
            )
            .into());
        }
        let found = index_table(self.raft)?.find(prepared.database(), &prepared.name);
        let before = found.map_or(&[][..], |(_, record)| &record.arguments);
        let arguments: Vec<Bytes> = before.iter().cloned().chain(owned(&args[4..])).collect();
        if parse_schema(self.env, &args_of(&arguments))?.field_count()
            == prepared.definition.schema.field_count()
        {
            return Err("ERR Fields arguments are missing".into());
        }
        Ok(IndexChange::Alter(prepared.definition.id, arguments))
    }

    fn list_indexes(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let database = searchable_database(self.raft, index, spec, args)?;
        let is_permitted = |id| {
            let definition = self.raft.indexes().definition(id);
            definition.is_some_and(|it| may_use_index(self.connections, connection, spec, args, &it.schema))
        };
        let all = index_table(self.raft)?.all();
        let listed = all.filter(|(of, _, record)| *of == database && is_permitted(record.id));
        let names: Vec<Bytes> = listed.map(|(_, name, _)| name.clone()).collect();
        self.reply(connection).with(|reply| {
            reply.set(names.len());
            names.iter().for_each(|name| reply.bulk(name));
        });
        Ok(())
    }
}

fn parse_schema(env: &Env, args: &[&[u8]]) -> Result<Schema, Rejection> {
    let schema = Schema::parse(args).map_err(|error| error.to_string())?;
    if schema.names_edition() && !env.supports(Feature::SearchEditions) {
        let needed = Feature::SearchEditions.version();
        return Err(format!(
            "ERR EDITION needs cluster version {needed}: upgrade all nodes, and lift cluster-version-hold"
        )
        .into());
    }
    Ok(schema)
}

fn owned(args: &[&[u8]]) -> impl Iterator<Item = Bytes> {
    args.iter().map(|arg| Bytes::copy_from_slice(arg))
}
