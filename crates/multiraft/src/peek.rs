//! Lets optimistic transactions *peek*: read the local replicas directly, leaders and followers alike,
//! without a lease or a lock. A peeked value may be stale, so the transaction must validate it.

use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::shared::Shared;
use crate::values::reads::{Reader, start_if_cold};
use base::{DatabaseId, GroupId, UnixMillis};
use catalog::view::CatalogView;
use env::request::Waiter;
use env::{Env, Io};
use shard::StateMachine;
use shard::lock_set::DatabaseKey;
use shard::op::{FetchKey, FetchLevel, Op};
use shard::prefetch::prefetch_all;
use shard::workspace::needs;
use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

/// The conditions under which this node peeks at the moment.
#[derive(Clone, Copy, Debug)]
struct Policy {
    /// The wall time, if it is trusted. Without it, only a leader can say which keys have expired.
    wall: Option<UnixMillis>,
    reads_followers: bool,
}

/// The replicas while a script runs. Lua's callbacks can't borrow, so the replicas are moved here and back.
#[derive(Debug)]
struct LentReplicas {
    replicas: RefCell<Replicas>,
    policy: Policy,
    has_read_follower: Cell<bool>,
}

impl Policy {
    fn of(env: &Env) -> Self {
        Self { wall: env.known_wall(), reads_followers: env.config().local_read_bytes_min != u64::MAX }
    }

    /// Whether a replica may be peeked. Its state must be complete, as it is between two entries.
    fn allows(self, replica: &Replica) -> bool {
        let is_whole = !replica.is_loading() && !replica.is_applying() && !replica.is_rewinding();
        self.wall.is_some() && is_whole && (self.reads_followers || replica.is_serving())
    }
}

impl needs::Replicas for LentReplicas {
    fn machine(&self, group: GroupId) -> Option<RefMut<'_, StateMachine>> {
        let machine = RefMut::filter_map(self.replicas.borrow_mut(), |replicas| {
            let replica = replicas.get_mut(group).filter(|replica| self.policy.allows(replica))?;
            self.has_read_follower.set(self.has_read_follower.get() || !replica.is_serving());
            replica.machine.set_clock(self.policy.wall?);
            Some(&mut replica.machine)
        });
        machine.ok()
    }

    fn leads(&self, group: GroupId) -> bool {
        self.replicas.borrow().is_serving(group)
    }

    fn prefetch(&self, keys: &mut dyn Iterator<Item = (GroupId, DatabaseId, &[u8])>) {
        let replicas = self.replicas.borrow();
        let keyspace_of = |group| replicas.get(group)?.machine.keyspace();
        prefetch_all(keys.map(|(group, database, key)| keyspace_of(group)?.prefetch(database, key)));
    }
}

/// A handle that reads the local replicas without their leaders. It changes no replicated data.
pub struct Peeker<'a> {
    pub(crate) replicas: &'a mut Replicas,
    pub(crate) shared: &'a mut Shared,
    pub(crate) view: &'a CatalogView,
}

impl MultiRaft {
    /// The handle for reads that may be stale.
    #[inline]
    pub fn peeker(&mut self) -> Peeker<'_> {
        let Self { replicas, shared, view, .. } = self;
        Peeker { replicas, shared, view }
    }
}

impl Replicas {
    /// Whether the local replica of a shard can be read.
    pub fn can_peek(&self, env: &Env, group: GroupId) -> bool {
        self.get(group).is_some_and(|replica| Policy::of(env).allows(replica))
    }
}

impl Peeker<'_> {
    /// Whether a local follower has a key that could be peeked if its value weren't cold.
    pub fn can_peek_cold(&mut self, env: &Env, (database, key): &DatabaseKey, now: UnixMillis) -> bool {
        let group = self.view.group_of(*database, key);
        let wanted = FetchKey { database: *database, key, level: FetchLevel::Metadata };
        self.replicas.get(group).and_then(|it| it.machine.keyspace()?.cold_bytes(*database, key)).is_some()
            && self.replicas.can_peek(env, group)
            && !self.replicas.is_serving(group)
            && !self.shared.values.is_stalled(env.now())
            && self
                .replicas
                .wake(self.shared, group)
                .and_then(|it| it.machine.peek(wanted, now)?.content)
                .is_some()
    }

    /// Loads keys from a local follower's disk. `can_peek_cold` must just have accepted each key. The waiter
    /// gets the values as they are now.
    pub fn peek_cold(
        &mut self,
        io: &mut Io,
        group: GroupId,
        waiter: Waiter,
        keys: &[DatabaseKey],
        now: UnixMillis,
    ) {
        let level = FetchLevel::Value;
        let wanted = keys.iter().map(|(database, key)| FetchKey { database: *database, key, level });
        let op = Op::Fetch(wanted.collect(), Default::default());
        let (cx, reader) = (&mut self.shared.context(io), (group, Reader::Waiter(waiter)));
        let replica = self.replicas.get_mut(group);
        let has_started = replica.is_some_and(|it| start_if_cold(&mut it.machine, cx, reader, &op, now));
        base::invariant!("the values that are peeked from the disk are cold", has_started);
        self.shared.observers.subscribe_to_commits(io.env);
    }

    /// Lends the local replicas to `read`, which must not keep them.
    pub fn lend_replicas<T>(&mut self, env: &mut Env, read: impl FnOnce(Rc<dyn needs::Replicas>) -> T) -> T {
        let replicas = RefCell::new(std::mem::take(self.replicas));
        let lent =
            Rc::new(LentReplicas { replicas, policy: Policy::of(env), has_read_follower: Cell::new(false) });
        let result = read(lent.clone());
        *self.replicas = lent.replicas.take();
        if lent.has_read_follower.get() {
            // A follower that is a heartbeat behind would fail the next transaction's validation.
            self.shared.observers.subscribe_to_commits(env);
        }
        result
    }
}
