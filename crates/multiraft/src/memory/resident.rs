//! Resident memory, the backstop of a memory cap (`docs/decisions/0060-memory.md`).
//!
//! The sizes of keys and requests don't show the allocator's partly used pages. So a node also watches what
//! the system counts. Close to the cap it takes no more data. Memory that stays unexplained for a second
//! shrinks the allowances, and makes the node compact its records. None of this evicts a key.

use crate::groups::{MultiRaft, ReplicaState};
use base::{Duration, Slot, Time};
use env::Env;
use env::api::Effect;

/// Memory that is freed within this time was that of a request.
const PERSISTENCE: Duration = Duration::from_secs(1);

/// The bytes that compaction copies after one measurement. That takes a few milliseconds.
const STEP_BYTES: u64 = 8 << 20;

/// The cost of looking at one slot of one replica, in the same unit.
const SLOT_BYTES: u64 = 256;

/// A node's measurements of its resident memory, and the progress of its compaction.
#[derive(Debug, Default)]
pub(crate) struct Resident {
    /// This engine's part of the last measurement.
    pub(super) bytes: u64,
    /// The least unexplained memory of the present period and of the one before, and when the present one
    /// began.
    unexplained: [u64; 2],
    period_since: Time,
    /// The next slot of the running compaction.
    next_slot: Option<u16>,
    /// The least unexplained memory since the last compaction. Another one is useless until that has grown.
    compacted_to: u64,
}

impl Resident {
    /// The memory beyond the data and the usual overhead that has been resident for a whole period.
    #[inline]
    pub(super) fn unexplained_bytes(&self) -> u64 {
        self.unexplained[0].min(self.unexplained[1])
    }

    fn record_unexplained(&mut self, now: Time, bytes: u64) {
        let [present, _] = self.unexplained;
        self.unexplained[0] = present.min(bytes);
        if now.since(self.period_since) >= PERSISTENCE {
            (self.unexplained, self.period_since) = ([bytes, present], now);
        }
        self.compacted_to = self.compacted_to.min(bytes);
    }
}

impl MultiRaft {
    /// Handles a measurement of the process's resident memory.
    pub fn handle_resident_memory(&mut self, env: &mut Env, process_bytes: u64) {
        let config = env.config();
        let Some((overhead, share)) = config.overhead_bytes_max().zip(config.share_bytes()) else { return };
        let bytes = process_bytes / config.memory_cap_shares;
        let unexplained = bytes.saturating_sub(self.shared.capped_bytes(env) + overhead);
        let resident = &mut self.shared.memory.resident;
        resident.bytes = bytes;
        resident.record_unexplained(env.now(), unexplained);
        if resident.next_slot.is_none() && unexplained > resident.compacted_to + share / 2 {
            base::mark!("compaction_begins");
            resident.next_slot = Some(0);
        }
        if let Some(first) = resident.next_slot {
            let next_slot = self.compact_from(first);
            let resident = &mut self.shared.memory.resident;
            (resident.next_slot, resident.compacted_to) = (next_slot, unexplained);
            env.emit(Effect::PurgeMemory);
        }
    }

    /// Compacts some slots of all replicas, and returns the next slot unless they were the last.
    fn compact_from(&mut self, first: u16) -> Option<u16> {
        let replicas = self.replicas.iter_mut().filter_map(ReplicaState::active_mut);
        let mut keyspaces = Vec::from_iter(replicas.filter_map(|replica| replica.machine.keyspace_mut()));
        let mut bytes = 0;
        (first..Slot::COUNT).find(|slot| {
            let is_beyond_step = bytes >= STEP_BYTES;
            if !is_beyond_step {
                bytes += keyspaces.iter_mut().map(|it| it.compact_slot(*slot) + SLOT_BYTES).sum::<u64>();
            }
            is_beyond_step
        })
    }
}
