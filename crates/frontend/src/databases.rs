//! Resolves the database numbers and names in a client's command, by this node's catalog. The lookups change
//! nothing. `catalog_sync` decides whether that catalog is recent enough.

use base::{DatabaseId, DatabaseIndex, MappingEpoch};
use catalog::modes::{CROSS_AVAILABLE, CROSS_MODE};
use catalog::state::databases::{have_same_mode, is_available};
use catalog::{Catalog, modes};
use command::{Dialect, Spec, id};
use env::Env;
use multiraft::MultiRaft;
use resp::Protocol;
use shard::op::{Args, Invocation, args_of};
use std::borrow::Cow;

/// Resolves an index or a name in this catalog.
pub(crate) fn index_in(meta: &Catalog, arg: &[u8]) -> Option<DatabaseIndex> {
    let by_number = command::args::database_index(arg).ok();
    by_number.or_else(|| meta.database_by_name(arg).map(|(index, _)| index))
}

/// The index that a command selects, if it is a SELECT by name.
pub(crate) fn index_selected_by_name(raft: &MultiRaft, spec: &Spec, args: &[&[u8]]) -> Option<DatabaseIndex> {
    let is_by_name = spec.id == id::SELECT && command::args::database_index(args[1]).is_err();
    is_by_name.then(|| database_index_of(raft, args[1]))?
}

/// Whether this node's catalog has a database with this number or name.
pub(crate) fn knows_database(raft: &MultiRaft, arg: &[u8]) -> bool {
    database_index_of(raft, arg).is_some_and(|index| has_database(raft, index))
}

/// Whether the catalog has a database at `index`, even one that is closing or is local to another node.
fn has_database(raft: &MultiRaft, index: DatabaseIndex) -> bool {
    raft.database(index).is_some() || raft.catalog().is_some_and(|meta| meta.databases().contains_key(&index))
}

/// Returns `index` if this node can serve the database there, and otherwise the error for the client.
pub(crate) fn check_database(
    raft: &MultiRaft,
    index: DatabaseIndex,
) -> Result<DatabaseIndex, Cow<'static, str>> {
    if raft.database(index).is_some() {
        Ok(index)
    } else if has_database(raft, index) {
        Err(raft.replicas().missing_database_error(index))
    } else {
        Err(command::Error::DatabaseIndex.text().into_owned().into())
    }
}

/// Resolves a client's argument, an index or a name, to a database index.
pub(crate) fn database_index_of(raft: &MultiRaft, arg: &[u8]) -> Option<DatabaseIndex> {
    command::args::database_index(arg).ok().or_else(|| index_in(raft.catalog()?, arg))
}

/// Finds a database by index or name.
pub(crate) fn find_database(raft: &MultiRaft, arg: &[u8]) -> Result<(DatabaseIndex, DatabaseId), String> {
    let found = raft.catalog().and_then(|meta| {
        let index = index_in(meta, arg)?;
        Some((index, meta.databases().get(&index)?.id))
    });
    found.ok_or_else(|| {
        format!("ERR there is no database '{}': DATABASE LIST shows all", String::from_utf8_lossy(arg))
    })
}

/// Binds a command to a database and protocol, and checks it against the database's mode and the write
/// size limit. The error is the client's reply. Inlining builds the large result in its final place.
#[inline(always)]
pub(crate) fn invocation_in<'a>(
    env: &Env,
    raft: &MultiRaft,
    index: DatabaseIndex,
    protocol: Protocol,
    spec: &'static Spec,
    args: &[&'a [u8]],
) -> Result<Invocation<'a>, Cow<'static, str>> {
    let (database, target) = checked_databases(env, raft, index, spec, args)?;
    let (epoch, dialect) = (raft.mapping_epoch(database), env.dialect());
    Ok(Invocation { spec, database, target, epoch, protocol, dialect, args: Args::from(args) })
}

/// Runs the checks of `invocation_in`. Returns the command's database, and the target of a MOVE or COPY.
fn checked_databases(
    env: &Env,
    raft: &MultiRaft,
    index: DatabaseIndex,
    spec: &'static Spec,
    args: &[&[u8]],
) -> Result<(DatabaseId, Option<DatabaseId>), Cow<'static, str>> {
    let error_text = |error: command::Error| Cow::Owned(error.text().into_owned());
    let Some(database) = raft.database(index) else {
        return Err(raft.replicas().missing_database_error(index));
    };
    let target = match spec.target(args).map_err(error_text)? {
        None => None,
        Some(other) => match raft.database(other) {
            Some(id) if !have_same_mode(database, id) => return Err(CROSS_MODE.into()),
            Some(id) => Some(id).filter(|id| *id != database),
            None => return Err(error_text(command::Error::DatabaseIndex)),
        },
    };
    if target.is_some() && is_available(database) {
        return Err(CROSS_AVAILABLE.into());
    }
    if let Some(rejection) = modes::rejection(database, spec, args) {
        return Err(rejection.into());
    }
    if spec.is_write() {
        let bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let bytes_max = env.config().write_bytes_max;
        if bytes > bytes_max {
            let name = spec.name;
            return Err(Cow::Owned(format!(
                "ERR '{name}' was not executed: its {bytes} bytes exceed write-bytes-max ({bytes_max}). Split it"
            )));
        }
    }
    Ok((database, target))
}

/// A command that the gateway sends to a shard for its own use, always in the dialect of Redis 7.
pub(crate) fn own_invocation<'a>(
    spec: &'static Spec,
    (database, epoch): (DatabaseId, MappingEpoch),
    protocol: Protocol,
    args: &'a [impl AsRef<[u8]>],
) -> Invocation<'a> {
    Invocation {
        spec,
        database,
        target: None,
        epoch,
        protocol,
        dialect: Dialect::Redis7,
        args: args_of(args),
    }
}
