//! A gateway's estimate of the memory that a command adds. It errs on the high side: it only delays writes.

use crate::groups::MultiRaft;
use base::DatabaseId;
use catalog::memory::KEY_OVERHEAD_BYTES;
use catalog::state::databases::is_available;
use command::spec::Group;
use command::{Scope, Spec, id};

/// The CRDT metadata for each argument.
const AVAILABLE_OVERHEAD_BYTES: u64 = 128;

/// A text of short values takes this many times its size as a JSON tree, or in a search index.
const TEXT_FACTOR: u64 = 16;

impl MultiRaft {
    /// The estimate, unless the command's arguments don't tell.
    pub fn estimate_growth(&mut self, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<u64> {
        let bytes: u64 = args.iter().map(|arg| arg.len() as u64).sum();
        let content = match (spec.id, spec.group) {
            (id::SETBIT | id::SETRANGE, _) if args.len() == 4 => {
                let replica = self.replica_mut(self.view.group_of(database, args[1]))?;
                bytes + replica.gap_bytes_of(spec, database, args)
            }
            _ if matches!(spec.name, "copy" | "sort" | "bitop" | "bitfield" | "pfmerge" | "bf.reserve") => {
                return None;
            }
            _ if spec.scope == Scope::Script || spec.name.ends_with("store") => return None,
            (_, Group::Json) => bytes * TEXT_FACTOR,
            (_, Group::Hash) if self.is_indexed(database, args.get(1)?) => bytes * TEXT_FACTOR,
            _ => bytes,
        };
        let overhead = if is_available(database) { AVAILABLE_OVERHEAD_BYTES } else { 0 }
            + if spec.group == Group::String { KEY_OVERHEAD_BYTES / 2 } else { KEY_OVERHEAD_BYTES };
        Some(content + overhead * args.len() as u64)
    }
}
