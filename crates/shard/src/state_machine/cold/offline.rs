//! A value cache for a restore or a recovery. It reads and writes its temporary spill files synchronously.

use crate::state_machine::StateMachine;
use base::Entry;
use base::value_file::ValueFile;
use keyspace::cold::OpenChunk;
use std::sync::Arc;

/// Bounds the memory of a shard outside a node.
#[derive(Clone, Copy, Debug)]
pub struct OfflineCache {
    /// The bytes of eligible values that stay in memory.
    pub bytes: u64,
    /// The size from which a value is eligible to leave memory.
    pub value_bytes_min: u32,
    /// Creates a spill file.
    pub create_file: fn() -> Result<Arc<dyn ValueFile>, String>,
}

impl Default for OfflineCache {
    /// Keeps all values in memory.
    fn default() -> Self {
        Self { bytes: u64::MAX, value_bytes_min: u32::MAX, create_file: || Err("it has no files".into()) }
    }
}

impl OfflineCache {
    /// Enables the value cache in a shard that has no keys yet. The local group can't have a value cache.
    pub fn attach(&self, machine: &mut StateMachine) {
        if let Some(keyspace) = machine.keyspace_mut() {
            keyspace.enable_value_cache(self.value_bytes_min, Default::default());
        }
    }

    /// Writes values to spill files until the rest fits into `bytes`. If the disk has no room, the values
    /// stay in memory, where they may well fit.
    pub fn trim(&self, machine: &mut StateMachine) {
        let Some(keyspace) = machine.keyspace_mut() else { return };
        keyspace.track_changed_values();
        if keyspace.value_sizes().kept_bytes <= self.bytes {
            return;
        }
        while let excess @ 1.. = keyspace.value_sizes().kept_bytes.saturating_sub(self.bytes / 8 * 7) {
            keyspace.choose_victims(excess);
        }
        if let Some(Ok(file)) = keyspace.needs_spill_file().then(self.create_file) {
            keyspace.add_spill_file(file);
        }
        while let Some(mut spill) = keyspace.begin_spill() {
            spill.run();
            let has_failed = spill.result().is_err();
            keyspace.finish_spill(spill);
            if has_failed {
                break;
            }
        }
    }

    /// Loads the cold values that an entry needs. Call this before the entry is applied.
    pub fn prepare(&self, machine: &mut StateMachine, entry: &Entry) -> Result<(), String> {
        self.trim(machine);
        let values = machine.cold_values_of(entry, u64::MAX);
        let Some(mut load) = machine.keyspace().map(|keyspace| keyspace.new_load(values)) else {
            return Ok(());
        };
        load.run_or_fail().map(|()| machine.install(&load)).map_err(in_temporary_file)
    }

    /// Completes a chunk of a snapshot by reading its cold values from disk.
    pub fn fill(mut chunk: OpenChunk) -> Result<Vec<u8>, String> {
        chunk.load_mut().map_or(Ok(()), |load| load.run_or_fail()).map_err(in_temporary_file)?;
        Ok(chunk.finish())
    }
}

fn in_temporary_file(why: String) -> String {
    format!("a temporary file is damaged, so check TMPDIR and try again: {why}")
}
