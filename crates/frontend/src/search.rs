//! The gateway's side of the `FT` commands (`docs/decisions/0053-search.md`).
//!
//! Each replica derives its search indexes from its keyspace. The indexes are copy-on-write, so a search
//! works on a fork of each shard's index, and holds no lock while it runs. All forks of a search show one
//! *cut*: one consistent moment of all shards.
//!
//! # The steps of a search
//!
//! The files are under `crates/`.
//!
//! 1. A replica indexes the keys that each log entry changes, and indexes existing keys in slices
//!    (`keyspace/src/touched.rs`, `search/src/replica.rs`, `multiraft/src/indexes.rs`). During a rebuild,
//!    readiness and transfers of leadership wait (`multiraft/src/indexes/rebuilds.rs`,
//!    `multiraft/src/replica/index_probes.rs`).
//! 2. The gateway finds the index, checks the user, and parses the query (this file,
//!    `search/src/request.rs`).
//! 3. The gateway forks all shards at one cut: in one step if it leads them, under their leader's grant if it
//!    follows them, or else by a cross-shard read (`frontend/src/search/rounds.rs`,
//!    `shard/src/state_machine/indexes.rs`). A search in a transaction finds its forks even after a change of
//!    leader (`multiraft/src/indexes/pins.rs`).
//! 4. The documents are matched, scored by the statistics of all shards, and merged. Long work runs on a
//!    worker thread (`search/src/task.rs`, `search/src/plan.rs`, `search/src/select.rs`).
//!
//! # Modules
//!
//! - `definitions`: the commands that change indexes and aliases in the catalog.
//! - `rounds`: the commands that ask the shards. `driver` connects `rounds` to the rest of the front end.
//! - `shared_cut`: lets pipelined searches share one cut.
//! - `cursors`: keeps the rows that clients read in pages.

use crate::args::owned_args;
use crate::connection::Connections;
use crate::connection::reply::CommandResult;
use crate::databases::own_invocation;
use crate::frontend::Frontend;
use crate::indexes::{Rejection, UNKNOWN_INDEX_TO_DROP, index_name, index_table, searchable_database};
use base::{DatabaseId, DatabaseIndex, MappingEpoch};
use bytes::Bytes;
use catalog::Feature;
use catalog::state::indexes::unknown_index;
use command::spec::Group;
use command::{Flags, Scope, Spec, id};
use env::Env;
use env::request::ConnectionId;
use resp::Protocol;
use search::{Definition, Edition, Request, shown};
use shard::op::{Invocation, args_of};
use shard::state_machine::indexes::pin_args;
use std::sync::Arc;

mod cursors;
mod definitions;
mod driver;

mod rounds;
mod shared_cut;

pub(crate) use driver::Searches;
pub(crate) use rounds::error_reply;

/// A command on an existing index, whose arguments and user are checked.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    spec: &'static Spec,
    args: Vec<Bytes>,
    /// The number of the selected database.
    index: DatabaseIndex,
    epoch: MappingEpoch,
    /// The search index's real name, even if the command uses an alias.
    name: Bytes,
    definition: Definition,
    /// The parsed request, for a command that searches, such as `FT.SEARCH` or `FT.AGGREGATE`.
    request: Option<Arc<Request>>,
    /// A random number that identifies this command's pins at the shards.
    token: u64,
}

impl Prepared {
    pub(crate) fn spec(&self) -> &'static Spec {
        self.spec
    }

    pub(crate) fn database(&self) -> DatabaseId {
        self.definition.database
    }

    pub(crate) fn pin_args(&self) -> Vec<Vec<u8>> {
        pin_args(self.definition.id, self.token)
    }

    /// The pin command, which makes a shard keep a fork of the index. `args` come from `pin_args`.
    pub(crate) fn pin<'a>(&self, args: &'a [Vec<u8>]) -> Invocation<'a> {
        self.invocation(id::FT_SEARCH, args)
    }

    /// A command that the gateway generates itself, in the index's database.
    fn invocation<'a>(&self, id: command::CommandId, args: &'a [impl AsRef<[u8]>]) -> Invocation<'a> {
        let spec = command::by_id(id).expect("it is in the table");
        own_invocation(spec, (self.database(), self.epoch), Protocol::Resp2, args)
    }
}

impl Frontend<'_> {
    /// Runs an `FT` command.
    pub(crate) fn search_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(index) = self.connections.get(connection).map(|client| client.database()) else {
            return Ok(());
        };
        if spec.scope == Scope::Node && !matches!(spec.id, id::FT_INFO | id::FT_CURSOR) {
            return self.definition_command(connection, index, spec, args);
        }
        let prepared = self.prepare_search(connection, index, spec, args)?;
        if spec.id == id::FT_CURSOR {
            return self.cursor_command(connection, &prepared, args);
        }
        // EXEC has pinned no fork for this search, because this node hadn't loaded the index yet.
        if prepared.request.is_some()
            && self.connections.get(connection).is_some_and(|client| client.is_assembling())
        {
            return Err(
                "ERR the transaction was executed, except for this search: its index was too new".into()
            );
        }
        self.begin_search(connection, prepared);
        Ok(())
    }

    /// Finds a command's index, checks its user, and parses its query if it has one.
    pub(crate) fn prepare_search(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<Prepared, Rejection> {
        let (database, written) =
            (searchable_database(self.raft, index, spec, args)?, index_name(spec, args).unwrap_or_default());
        let found = index_table(self.raft)?.find(database, written);
        let (name, record) = found.ok_or_else(|| match spec.id {
            id::FT_DROPINDEX => UNKNOWN_INDEX_TO_DROP.into(),
            _ => unknown_index(&shown(written)),
        })?;
        let definition = self.raft.indexes().definition(record.id).cloned();
        let (name, definition) = (
            name.clone(),
            definition
                .ok_or("TRYAGAIN not executed: this node hasn't loaded the index's definition; retry")?,
        );
        self.check_key_permissions(connection, spec, args, &definition.schema)?;
        let edition = search_edition(self.env);
        let request =
            (spec.scope == Scope::Cluster).then(|| Request::parse(&definition.schema, args, edition));
        let request = request.transpose().map_err(|error| error.to_string())?.map(Arc::new);
        let args = owned_args(args);
        let epoch = self.state.swaps.client_epoch(self.connections, self.raft, connection, database);
        Ok(Prepared { spec, args, index, epoch, name, definition, request, token: self.env.rng().next_u64() })
    }

    fn check_key_permissions(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        schema: &search::Schema,
    ) -> CommandResult {
        if may_use_index(self.connections, connection, spec, args, schema) {
            return Ok(());
        }
        self.log_acl_denial(
            connection,
            spec,
            args,
            catalog::acl::permissions::Denied::Key(1),
            crate::auth::log::Context::Toplevel,
        );
        let prefixes: Vec<String> =
            schema.prefixes().iter().take(8).map(|prefix| shown(prefix) + "*").collect();
        Err(format!(
            "NOPERM this user has no permissions to access all keys of the index: {}",
            prefixes.join(" ")
        )
        .into())
    }
}

/// The newest edition of the search rules that all nodes support.
fn search_edition(env: &Env) -> Edition {
    if env.supports(Feature::SearchEditions) { Edition::V27 } else { Edition::V26 }
}

/// Whether the client's user may use an index. As in Redis, the user needs access to every key that the
/// index could cover, because totals and scores reveal information about all of them.
fn may_use_index(
    connections: &Connections,
    connection: ConnectionId,
    spec: &Spec,
    args: &[&[u8]],
    schema: &search::Schema,
) -> bool {
    let deletes = deletes_keys(spec, args);
    let client = connections.at(connection);
    client.is_some_and(|it| {
        it.unrestricted() || it.user().covers_prefixes(spec, args, schema.prefixes(), deletes)
    })
}

/// Rejects a transaction whose `FT` commands can't run in their queued order. Changes of indexes take effect
/// only after the shards have executed the transaction.
pub(crate) fn check_transaction(commands: &[(&'static Spec, Vec<Bytes>)]) -> Result<(), String> {
    let mut changes: Vec<(&str, &[u8])> = Vec::new();
    for (spec, args) in commands.iter().filter(|(spec, _)| spec.group == Group::Search) {
        if deletes_keys(spec, args) {
            return Err(
                "FT.DROPINDEX DD deletes in steps, and can't be part of a transaction. Send it by itself"
                    .into(),
            );
        }
        // The gateway would look up the index before the earlier change has reached its catalog.
        let used = index_name(spec, &args_of(args)).filter(|_| spec.scope != Scope::Cluster);
        let earlier = changes.iter().find(|(_, name)| used.is_none_or(|used| used == *name));
        if let Some((change, _)) = earlier.filter(|_| spec.id != id::FT_CREATE) {
            return Err(format!(
                "'{}' can't follow '{change}' in a transaction. Change the index before MULTI",
                spec.name
            ));
        }
        changes
            .extend(args.get(1).filter(|_| spec.flags.has(Flags::WRITE)).map(|name| (spec.name, &name[..])));
    }
    Ok(())
}

/// Whether a command is `FT.DROPINDEX DD`. redis-py 5 sends an empty argument in place of a missing `DD`.
fn deletes_keys(spec: &Spec, args: &[impl AsRef<[u8]>]) -> bool {
    spec.id == id::FT_DROPINDEX && args.get(2).is_some_and(|option| !option.as_ref().is_empty())
}
