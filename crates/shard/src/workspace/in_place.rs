//! Reads *in place*: a script's read-only command runs directly on a local replica, and the workspace records
//! only the versions of the command's keys. The values aren't copied. The commit validates these versions
//! like all others.
//!
//! Invariant: a read in place sees the same values as a read of loaded keys. An execution on the engine's
//! thread never pauses, so the replica doesn't change meanwhile, and a key that the execution has written is
//! always loaded.

use super::keys::LoadedKey;
use super::needs::{Needs, Replicas};
use super::read_plan::NamedKey;
use super::{Halt, Workspace, check_overdraft};
use crate::StateMachine;
use crate::limits::INLINE_WORK_BYTES_MAX;
use crate::op::{FetchKey, FetchLevel, Invocation};
use base::database::Database;
use base::meter::Meter;
use base::{DatabaseId, GroupId, UnixMillis};
use command::{id, work};

impl Workspace {
    /// The values that the last execution has read in place. An execution on another thread needs them
    /// supplied.
    pub fn values_read_in_place(&self) -> Needs {
        let read = self.keys.iter().filter(|loaded| loaded.is_in_place).map(|loaded| &loaded.fetched);
        let keys = read.map(|fetched| ((fetched.database, fetched.key.clone()), FetchLevel::Value));
        Needs { keys: keys.collect(), ..Needs::default() }
    }

    /// Runs a command on the local replica of its keys, and appends its reply to `out`. Returns false if the
    /// command must run on loaded keys instead.
    pub(super) fn read_in_place(
        &mut self,
        invocation: &Invocation<'_>,
        named: &[NamedKey<'_>],
        replicas: &dyn Replicas,
        out: &mut Vec<u8>,
    ) -> Result<bool, Halt> {
        let Invocation { spec, database, ref args, .. } = *invocation;
        let group_of = |named: &NamedKey<'_>| self.layout.slots.group_of_key(named.key);
        let group = named.first().filter(|_| self.may_read_in_place(invocation, named)).map(group_of);
        let Some(mut machine) = group.and_then(|group| replicas.machine(group)) else { return Ok(false) };
        if !named.iter().all(|key| self.record_version(&mut machine, key).is_some()) {
            return Ok(false);
        }
        let Some(keyspace) = machine.keyspace_mut() else { return Ok(false) };
        let now = self.execution.now;
        if work::may_walk(spec)
            && work::walked_bytes(spec, args, &keyspace.database(database, now)) > INLINE_WORK_BYTES_MAX
        {
            return Ok(false);
        }
        base::mark!("script_reads_in_place");
        let account = self.open_account();
        let mut db = keyspace.database(database, now);
        let context = invocation.context(&mut db, self.next_seed(), out);
        let mut context = command::Context { in_script: true, meter: Meter::of(&account), ..context };
        check_overdraft(command::run(spec, &mut context)).map(|()| true)
    }

    /// Whether the execution may have counted keys in place, so that its commit must validate the count.
    pub fn has_counted_in_place(&self) -> bool {
        self.layout.reads_in_place && !self.execution.stored_counts.is_empty()
    }

    /// The number of keys that a local leader has in a database, and the time at which the commit must count
    /// them again. Returns `None` if the shard must be asked. Only the leader can say which keys have
    /// expired, and a count that follows a write is likely to conflict.
    pub(super) fn count_in_place(
        &self,
        replicas: &dyn Replicas,
        group: GroupId,
        database: DatabaseId,
    ) -> Option<(UnixMillis, u64)> {
        let may_count = self.layout.reads_in_place && self.write_count() == 0 && replicas.leads(group);
        let mut machine = may_count.then(|| replicas.machine(group))??;
        let time = machine.time();
        if machine.next_expiry().is_some_and(|at| at <= self.execution.now.max(machine.time_bound())) {
            return None;
        }
        base::mark!("script_counts_in_place");
        Some((time, machine.keyspace_mut()?.database(database, time).len()))
    }

    /// Whether a command only reads the keys that it names, and these keys are on one shard. A listing is
    /// adjusted by the loaded keys alone, so nothing is read in place once a question has an answer.
    fn may_read_in_place(&self, invocation: &Invocation<'_>, named: &[NamedKey<'_>]) -> bool {
        self.layout.reads_in_place
            && self.in_script
            && invocation.spec.is_readonly()
            // A workspace hides a key's revision and access times from OBJECT, but a replica shows them.
            && invocation.spec.container() != id::OBJECT
            && self.answers.is_empty()
            && self.bytes <= self.layout.inline_bytes_max
            && invocation.spec.key_patterns(&invocation.args).is_empty()
            && self.is_one_shard(named)
    }

    /// Adds a key to the read set without its value, and counts the read as a use of the key. Returns `None`
    /// if the key is loaded already, or must be loaded: a cold value needs the disk, and a hash with expiring
    /// fields needs a record of the fields that were read.
    fn record_version(&mut self, machine: &mut StateMachine, named: &NamedKey<'_>) -> Option<()> {
        let NamedKey { database, key, .. } = *named;
        if let Some(known) = self.keys.get_any(database, key) {
            return known.is_in_place.then_some(());
        }
        let now = self.execution.now;
        let fetched = machine.peek(FetchKey { database, key, level: FetchLevel::Metadata }, now)?;
        if let Some(content) = &fetched.content {
            let keyspace = machine.keyspace_mut()?;
            if content.field_expiry().is_some() || keyspace.is_cold(database, key) {
                return None;
            }
            keyspace.database(database, now).touch(key);
        }
        self.bytes += fetched.copied_bytes();
        self.keys.insert(LoadedKey::in_place(fetched));
        Some(())
    }
}
