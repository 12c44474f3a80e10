//! Pauses a shard for a backup's barrier. The shard's leader goes on replicating but applies nothing, so
//! nobody learns of a change meanwhile.

use crate::groups::MultiRaft;
use base::GroupId;
use env::Io;

/// Whether a replica may apply entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The replica applies entries as usual.
    #[default]
    Off,
    /// The replica must not apply entries.
    On,
    /// The replica must not apply entries, and a committed entry is waiting.
    Blocking,
}

impl MultiRaft {
    /// Stops the local replica of a group from applying entries.
    pub fn pause_apply(&mut self, group: GroupId) {
        if let Some(replica) = self.replica_mut(group).filter(|replica| replica.pause == Pause::Off) {
            replica.pause = Pause::On;
        }
    }

    /// Ends the pause of all replicas.
    pub fn resume_paused(&mut self, io: &mut Io) {
        for replica in self.replicas.iter_mut() {
            if std::mem::take(&mut replica.pause) == Pause::Blocking {
                base::mark!("barrier_delayed_an_entry");
                replica.resume_apply(&mut self.shared.context(io));
            }
        }
    }

    /// Makes a leader log an entry soon, whatever the state of its disk and memory.
    pub fn log_tick(&mut self, io: &mut Io, group: GroupId) {
        if let Some(replica) = self.replicas.get_mut(group).filter(|replica| replica.is_serving()) {
            replica.write(&mut self.shared.context(io), env::request::Waiter::None, &shard::op::Op::Tick);
        }
    }
}
