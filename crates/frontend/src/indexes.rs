//! Looks up search indexes in this node's catalog. The lookups change nothing, and ask no other node.

use base::{DatabaseId, DatabaseIndex, GroupId};
use catalog::state::indexes::IndexTable;
use command::{Spec, id};
use multiraft::MultiRaft;
use std::borrow::Cow;

/// The error of a node that can't tell whether an index exists.
pub(crate) const INDEX_UNCONFIRMED: &str =
    "TRYAGAIN not executed: this node can't confirm that its list of indexes is current; use another node";

/// The error of FT.DROPINDEX for a missing index. redis-om for Node.js compares the whole text.
pub(crate) const UNKNOWN_INDEX_TO_DROP: &str = "Unknown index name";

/// The error of `FT.DROPINDEX DD` if it fails after deleting keys, and before dropping the index.
pub(crate) const INDEXES_REMAIN: &[u8] =
    b"-UNKNOWN keys were deleted, but others and their index may remain, since a shard didn't answer; send the command again\r\n";

/// The error reply to a search command, without its leading dash.
pub(crate) type Rejection = Cow<'static, str>;

/// The argument that names an existing index or alias.
pub(crate) fn index_name<'a>(spec: &Spec, args: &[&'a [u8]]) -> Option<&'a [u8]> {
    args.get(if matches!(spec.id, id::FT_ALIASADD | id::FT_ALIASUPDATE | id::FT_CURSOR) { 2 } else { 1 })
        .copied()
}

/// Whether a database may have an index. A node that has just lost its catalog must assume so.
pub(crate) fn may_have_indexes(raft: &MultiRaft, database: DatabaseId) -> bool {
    index_table(raft).ok().is_none_or(|table| table.all().any(|(of, ..)| of == database))
}

/// Whether a command can do without a catalog read barrier. It can't if it lists the indexes, or names an
/// index that the local catalog lacks.
pub(crate) fn knows_index(raft: &MultiRaft, index: DatabaseIndex, spec: &Spec, args: &[&[u8]]) -> bool {
    let Ok(database) = searchable_database(raft, index, spec, args) else { return true };
    let found = || index_table(raft).ok()?.find(database, index_name(spec, args)?);
    spec.id == id::FT_CREATE || found().is_some()
}

/// The prefixes of the keys that an index covers.
pub(crate) fn index_prefixes<'a>(
    raft: &'a MultiRaft,
    database: DatabaseId,
    name: &[u8],
) -> Option<&'a [Vec<u8>]> {
    let (_, record) = index_table(raft).ok()?.find(database, name)?;
    Some(raft.indexes().definition(record.id)?.schema.prefixes())
}

/// The catalog's search indexes. Fails while this node is replacing a lost catalog replica.
pub(crate) fn index_table(raft: &MultiRaft) -> Result<&IndexTable, &'static str> {
    let machine = raft.replica(GroupId::META).map(|meta| meta.machine());
    let current = machine.filter(|machine| machine.applied() >= raft.view().as_of);
    current.and_then(|machine| machine.catalog()).map(|catalog| catalog.indexes()).ok_or(INDEX_UNCONFIRMED)
}

pub(crate) fn searchable_database(
    raft: &MultiRaft,
    index: DatabaseIndex,
    spec: &Spec,
    args: &[&[u8]],
) -> Result<DatabaseId, Rejection> {
    let database = raft.database(index).ok_or_else(|| raft.replicas().missing_database_error(index))?;
    catalog::modes::rejection(database, spec, args).map_or(Ok(database), |error| Err(error.into()))
}
