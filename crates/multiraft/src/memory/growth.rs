//! A gateway's estimate of the memory that a command adds. The estimate errs on the high side, since it only
//! delays writes. A leader has its own estimate, which counts only the arguments, because the leader evicts
//! and refuses by it.

use super::MemoryView;
use crate::groups::MultiRaft;
use crate::replica::admission::gap_bytes_of;
use base::DatabaseId;
use base::database::filters::FilterOptions;
use catalog::memory::KEY_OVERHEAD_BYTES;
use catalog::state::databases::is_available;
use command::spec::{Group, KeyFlags};
use command::{Scope, Spec, id};
use resp::request::BULK_BYTES_MAX;

/// The size of the CRDT metadata for each argument, in an available database.
const AVAILABLE_OVERHEAD_BYTES: u64 = 128;

/// A text of short values takes this many times its size as a JSON tree, or in a search index.
const TEXT_FACTOR: u64 = 16;

/// The memory that a command adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// About this many bytes.
    About(u64),
    /// Only the command's execution tells. The command may copy or create values of this many bytes.
    Computed(u64),
    /// The growth may be large: the command copies keys that this node has no replica of.
    Unknown,
}

impl MultiRaft {
    /// The estimate for a command that may add data.
    pub fn estimate_growth(&mut self, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Growth {
        let bytes: u64 = args.iter().map(|arg| arg.len() as u64).sum();
        let content = match (spec.id, spec.group) {
            _ if !spec.accepts_argc(args.len()) => bytes,
            (id::SETBIT | id::SETRANGE, _) => match self.replica_mut(self.view.group_of(database, args[1])) {
                Some(replica) => bytes + gap_bytes_of(&mut replica.machine, spec, database, args),
                // The value may be new.
                None => return Growth::Computed(offset_bytes(spec, args).unwrap_or(0)),
            },
            _ if spec.scope == Scope::Script || matches!(spec.id, id::BITFIELD | id::RESTORE) => {
                return Growth::Computed(0);
            }
            _ if copies_keys(spec, args) => {
                let sources = self.memory_view().source_bytes(database, spec, args);
                return sources.map_or(Growth::Unknown, Growth::Computed);
            }
            (_, Group::Bloom) if spec.name == "bf.reserve" => {
                bytes + filter_bytes(args[2], args[3]).unwrap_or(0)
            }
            (_, Group::Json) => bytes * TEXT_FACTOR,
            (_, Group::Hash) if self.indexing.is_indexed(database, args[1]) => bytes * TEXT_FACTOR,
            _ => bytes,
        };
        let overhead = if is_available(database) { AVAILABLE_OVERHEAD_BYTES } else { 0 }
            + if spec.group == Group::String { KEY_OVERHEAD_BYTES / 2 } else { KEY_OVERHEAD_BYTES };
        Growth::About(content + overhead * args.len() as u64)
    }
}

impl MemoryView<'_> {
    /// The size of the keys that a command only reads, if this node has their shards.
    fn source_bytes(&self, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<u64> {
        let size = |key: &[u8]| {
            let machine = &self.replicas.get(self.view.group_of(database, key))?.machine;
            Some(machine.keyspace()?.candidate(database, key, machine.time()).map_or(0, |it| it.memory_bytes))
        };
        let keys = spec.key_refs(args);
        keys.iter().filter(|it| it.flags.has(KeyFlags::RO)).map(|it| size(args[it.index])).sum()
    }
}

/// The offset at which SETBIT or SETRANGE writes, in bytes. `None` for an offset beyond the longest string,
/// since that command will be rejected.
pub(crate) fn offset_bytes(spec: &Spec, args: &[&[u8]]) -> Option<u64> {
    let units_per_byte = match spec.id {
        id::SETBIT => 8,
        id::SETRANGE if !args[3].is_empty() => 1,
        _ => return None,
    };
    let offset: u64 = str::from_utf8(args[2]).ok()?.parse().ok()?;
    Some(offset / units_per_byte).filter(|bytes| *bytes < BULK_BYTES_MAX as u64)
}

/// Whether a write makes one key from others, like COPY or SUNIONSTORE.
fn copies_keys(spec: &Spec, args: &[&[u8]]) -> bool {
    spec.keys.iter().any(|it| it.flags.has(KeyFlags::RO)) && spec.key_refs(args).len() > 1
}

/// The size of a new Bloom filter.
fn filter_bytes(error_rate: &[u8], capacity: &[u8]) -> Option<u64> {
    let number = |arg| str::from_utf8(arg).ok()?.parse::<f64>().ok();
    let (error_rate, capacity) = (number(error_rate)?, u64::from(number(capacity)? as u32));
    Some(FilterOptions { error_rate, capacity, expansion: 0, is_scaling: false }.layer_bytes())
}
