//! Orders a key's expiry after the cross-shard transactions that have read the key.
//!
//! A shared lock keeps a key from being deleted, but not from being hidden at its deadline. Another client
//! could see that the key is gone, and then reach the transaction's other shard before the transaction does.

use super::clock::ShardClock;
use base::{DatabaseId, Duration, UnixMillis};
use env::Env;
use shard::op::Op;
use shard::op::upload::UploadId;
use shard::{StateMachine, lock_set};
use twophase::{Lock, Locks, Mode, Prepare};

impl ShardClock {
    /// Makes a Prepare's locks exclusive on the keys that may expire before the transaction is decided.
    pub(super) fn lock_expiring_keys(&self, machine: &StateMachine, env: &Env, prepare: &mut Prepare) {
        let timeout = env.config().request_timeout;
        let is_expiring = |lock: &Lock| {
            let key = lock.key.as_deref().filter(|_| lock.mode == Mode::Shared);
            self.time_left(machine, env, lock.database, key, machine.time())
                .is_some_and(|left| left < timeout)
        };
        if !self.has_expiry_within(machine, env, timeout) || !prepare.locks.iter().any(is_expiring) {
            return;
        }
        // The owner of a part that only takes locks has yet to read the keys.
        let reads = lock_set::decode(&prepare.operations)
            .is_some_and(|(_, part)| !part.commands.is_empty() || !part.watched.is_empty());
        let is_uploaded = UploadId::of_part(&prepare.operations).is_some();
        if reads || is_uploaded || !prepare.checks.is_empty() {
            base::mark!("expiring_key_locked");
            let mode_of = |lock: &Lock| if is_expiring(lock) { Mode::Exclusive } else { lock.mode };
            prepare.locks =
                Locks::new(prepare.locks.iter().map(|it| Lock { mode: mode_of(it), ..it.clone() }));
        }
    }

    /// A lower bound on the time at which the first key of a read expires. The read is at shard time
    /// `read_at`. The read's keys are looked up only if any key of the shard expires within the read's
    /// `window`.
    pub(super) fn first_expiry_of_part(
        &self,
        machine: &StateMachine,
        env: &Env,
        query: &[u8],
        read_at: UnixMillis,
        window: Duration,
    ) -> Option<UnixMillis> {
        if !self.has_expiry_within(machine, env, window) {
            return machine.next_expiry().filter(|_| !base::bug!(machine.bugs().expiry_ignores_readers));
        }
        let (keyspace, (_, part), mut first) = (machine.keyspace()?, lock_set::decode(query)?, None);
        lock_set::visit_locks(&Op::Transaction(part), &mut |database, key, _| {
            let deadline = key.and_then(|key| keyspace.first_deadline(database, key, read_at));
            first = first.into_iter().chain(deadline).min();
            true
        });
        first
    }

    /// The least time that passes until the shard's time reaches `deadline`.
    pub(super) fn time_until(&self, env: &Env, deadline: UnixMillis) -> Duration {
        // The current millisecond may be almost over.
        Duration::from_millis(self.time(env).plus(1).until(deadline))
    }

    fn has_expiry_within(&self, machine: &StateMachine, env: &Env, span: Duration) -> bool {
        machine.next_expiry().is_some_and(|first| Duration::from_millis(self.time(env).until(first)) <= span)
            && !base::bug!(machine.bugs().expiry_ignores_readers)
    }

    /// The least time for which a key stays as it was at `read_at`, or `None` if the key has no deadline.
    fn time_left(
        &self,
        machine: &StateMachine,
        env: &Env,
        database: DatabaseId,
        key: Option<&[u8]>,
        read_at: UnixMillis,
    ) -> Option<Duration> {
        Some(self.time_until(env, machine.keyspace()?.first_deadline(database, key?, read_at)?))
    }
}
