//! Key counts and the script cache in a transaction. Commands that need no shard run after the commit, and so
//! would see the effects of later commands. To prevent that, key counts are read before the commit, and the
//! script cache is rolled back after the commit.

use super::QueuedCommands;
use bytes::Bytes;
use command::{Spec, id};
use coordinator::Coordinator;
use multiraft::MultiRaft;
use script::Sha;

/// Whether a command reports the number of keys, among other figures.
pub(super) fn counts_keys(spec: &Spec, args: &[&[u8]]) -> bool {
    match spec.id {
        id::INFO => status::info::is_requested(&args[1..], "keyspace"),
        id => matches!(id, id::DATABASE_INFO | id::DATABASE_LIST),
    }
}

/// The source that a command puts into this node's script cache.
pub(super) fn cached_source<'a>(spec: &Spec, args: &'a [Bytes]) -> Option<&'a Bytes> {
    matches!(spec.id, id::EVAL | id::EVAL_RO).then(|| &args[1])
}

impl QueuedCommands {
    /// Whether any queued command reads or empties the script cache.
    pub(super) fn inspects_scripts(&self) -> bool {
        let mut ids = self.commands.iter().map(|(spec, _)| spec.id);
        ids.any(|id| matches!(id, id::SCRIPT_EXISTS | id::SCRIPT_SHOW | id::SCRIPT_FLUSH))
    }
}

/// The scripts that a transaction will add to the cache. Empty if no command inspects the cache.
pub(super) fn scripts_to_cache(
    raft: &MultiRaft,
    coordinator: &mut Coordinator,
    queued: &QueuedCommands,
) -> Vec<Sha> {
    if !queued.inspects_scripts() {
        return Vec::new();
    }
    let sources = queued.commands.iter().filter_map(|(spec, args)| match spec.id {
        id::SCRIPT_LOAD => args.get(2),
        _ => cached_source(spec, args),
    });
    let hashes = sources.map(|source| Sha::of(source));
    hashes.filter(|sha| coordinator.script_source(raft, *sha).is_none()).collect()
}
