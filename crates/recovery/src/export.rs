//! Writes the planned state as an RDB file.

use crate::rebuild::CHUNK_BYTES;
use crate::{Error, Plan, Progress, Survivors};
use base::{DatabaseId, OrdMap, UnixMillis};
use catalog::state::databases::is_available;
use keyspace::rdb::file::{Key, Writer};
use keyspace::{AssembledKey, Assembler};
use shard::StateMachine;
use shard::state_machine::cold::offline::OfflineCache;
use storage::Disk;

impl<D: Disk> Survivors<D> {
    /// Passes the RDB file to `output` in consecutive slices. Returns the number of keys, and the number of
    /// streams whose producers (of idempotent XADD) were left out. Keys that have expired by `now` are left
    /// out too.
    pub fn export(
        &self,
        plan: &Plan,
        (mut writer, now): (Writer, UnixMillis),
        output: &mut dyn FnMut(&[u8]) -> Result<(), String>,
        progress: Progress<'_>,
    ) -> Result<(u64, u64), Error> {
        let databases = plan.catalog.databases().iter();
        let indexes: OrdMap<DatabaseId, u64> = databases.map(|(at, found)| (found.id, at.0.into())).collect();
        plan.catalog.scripts().libraries().for_each(|library| writer.function(&library.code));
        let (mut count, mut pending) = (0, Vec::new());
        let mut write = |machine: StateMachine, has_database: &dyn Fn(DatabaseId) -> bool| {
            visit_keys(machine, |AssembledKey { database, key, value, expires_at }| {
                let is_wanted = has_database(database) && expires_at.is_none_or(|at| at > now);
                // A dropped database has no index.
                let Some(&database) = indexes.get(&database).filter(|_| is_wanted) else { return Ok(()) };
                let key = Key { database, key, value, expires_at, idle_s: None, frequency: None };
                writer.key(&key).map_err(|error| Error::Export(error.to_string()))?;
                count += 1;
                pending.append(&mut writer.take());
                if pending.len() >= CHUNK_BYTES {
                    output(&std::mem::take(&mut pending)).map_err(Error::Export)?;
                }
                Ok(())
            })
        };
        for shard in plan.shards.keys() {
            write(self.load_shard(plan, *shard, progress)?, &|_| true)?;
        }
        // An RDB file needs no CRDT state, so the values in a damaged snapshot are good enough.
        let available_from = plan.available_from.or(plan.local_groups.first().map(|own| own.node));
        for own in &plan.local_groups {
            let has_database = |id| match is_available(id) {
                true => Some(own.node) == available_from,
                false => !plan.is_other_copy(id, own.node),
            };
            write(self.reload_local_group(plan, own, progress)?, &has_database)?;
        }
        let without_producers = writer.streams_without_producers();
        pending.append(&mut writer.finish());
        output(&pending).map_err(Error::Export)?;
        Ok((count, without_producers))
    }
}

/// Calls `visit` with every key of a group, until it fails.
pub(crate) fn visit_keys(
    mut machine: StateMachine,
    mut visit: impl FnMut(AssembledKey) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(keyspace) = machine.keyspace_mut() else { return Ok(()) };
    let (mut assembler, mut keys) = (Assembler::default(), Vec::new());
    keyspace.begin_snapshot();
    while let Some(chunk) = keyspace.next_open_chunk(CHUNK_BYTES, None) {
        let chunk = OfflineCache::fill(chunk).map_err(Error::Temporary)?;
        assembler.push_chunk(&chunk, |key| keys.push(key)).expect("the chunk was just written");
        keys.drain(..).try_for_each(&mut visit)?;
    }
    Ok(())
}
