//! Lets optimistic transactions read the local replicas directly, leaders and followers alike, without a
//! lease or a lock. What they see may be stale, so they must validate it.

use crate::groups::{MultiRaft, ReplicaState};
use crate::replica::Replica;
use base::database::Database;
use base::{DatabaseId, GroupId, UnixMillis};
use command::{Flags, id, work};
use env::Env;
use shard::op::{FetchKey, Invocation};
use shard::prefetch::{TRANSACTION_KEYS_MAX, prefetch_all};
use shard::workspace::needs::Replicas;
use shard::workspace::read_set::FetchedKey;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The assumed size of a range of a large value, if only its command can tell how long it is.
const RANGE_BYTES: u64 = 32 << 10;

/// The conditions under which this node peeks at the moment.
#[derive(Clone, Copy, Debug)]
struct Policy {
    /// The wall time, if it is trusted. Without it, only a leader can say which keys have expired.
    wall: Option<UnixMillis>,
    reads_followers: bool,
}

/// The replicas while a script runs. Lua's callbacks can't borrow, so they are moved here and back.
#[derive(Debug)]
struct LentReplicas {
    replicas: RefCell<Vec<ReplicaState>>,
    policy: Policy,
    has_read_follower: Cell<bool>,
}

impl Policy {
    fn of(env: &Env) -> Self {
        Self { wall: env.known_wall(), reads_followers: env.config().local_read_bytes_min != u64::MAX }
    }

    /// Whether a replica's state is one that some entry has left, and may be read.
    fn allows(self, replica: &Replica) -> bool {
        let is_whole = !replica.is_loading() && !replica.is_applying() && !replica.is_rewinding();
        self.wall.is_some() && is_whole && (self.reads_followers || replica.is_serving())
    }
}

impl Replicas for LentReplicas {
    fn peek(&self, group: GroupId, wanted: FetchKey<'_>, now: UnixMillis) -> Option<FetchedKey> {
        let mut replicas = self.replicas.borrow_mut();
        let replica =
            replicas.get_mut(group.0 as usize)?.active_mut().filter(|replica| self.policy.allows(replica))?;
        self.has_read_follower.set(self.has_read_follower.get() || !replica.is_serving());
        replica.machine.set_clock(self.policy.wall?);
        replica.machine.peek(wanted, now)
    }
}

impl MultiRaft {
    /// Whether the local replica of a shard can be read.
    pub fn can_peek(&self, env: &Env, group: GroupId) -> bool {
        self.replica(group).is_some_and(|replica| Policy::of(env).allows(replica))
    }

    /// About the size of a read's reply, by the values that this node has.
    #[inline]
    pub fn estimate_reply(&mut self, command: &Invocation<'_>) -> u64 {
        let Invocation { spec, database, ref args, .. } = *command;
        let is_whole = matches!(spec.id, id::GET | id::MGET);
        if !spec.is_readonly() || !is_whole && spec.flags.has(Flags::FAST) {
            return 0;
        }
        let bytes_at = |key: &[u8]| {
            let machine = &mut self.replica_mut(self.view.group_of(database, key))?.machine;
            let (time, is_cold) = (machine.time(), work::may_walk(spec) && machine.is_cold_command(command));
            // A view would create the database.
            let db = machine.keyspace_mut().filter(|it| it.len(database) > 0)?.database(database, time);
            let bytes = db.key_info(key)?.memory_bytes;
            Some(match work::may_walk(spec) {
                true if is_cold => bytes,
                true => work::walked_bytes(spec, args, &db),
                false if is_whole => bytes,
                false => bytes.min(RANGE_BYTES),
            })
        };
        spec.keys(args).into_iter().take(if is_whole { usize::MAX } else { 1 }).filter_map(bytes_at).sum()
    }

    /// Prefetches the keys that scripts are about to read into the CPU cache.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = (DatabaseId, &'a [u8])>) {
        prefetch_all(keys.take(TRANSACTION_KEYS_MAX).map(|(database, key)| {
            self.replica(self.view.group_of(database, key))?.machine.keyspace()?.prefetch(database, key)
        }));
    }

    /// Lends the local replicas to `read`, which must not keep them.
    pub fn lend_replicas<T>(&mut self, env: &mut Env, read: impl FnOnce(Rc<dyn Replicas>) -> T) -> T {
        let replicas = RefCell::new(std::mem::take(&mut self.replicas));
        let lent =
            Rc::new(LentReplicas { replicas, policy: Policy::of(env), has_read_follower: Cell::new(false) });
        let result = read(lent.clone());
        self.replicas = lent.replicas.take();
        if lent.has_read_follower.get() {
            // A follower that is a heartbeat behind would fail the next transaction's validation.
            self.shared.subscribe_to_commits(env);
        }
        result
    }
}
