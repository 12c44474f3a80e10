//! The Raft groups' part of a flush. Each replica that inputs or `timers` have touched proposes, appends and
//! persists once for all these inputs.

use crate::forward::Forwarder;
use crate::groups::MultiRaft;
use base::Time;
use env::request::{Outcome, Request};
use env::{Env, Io};

pub(crate) mod timers;

impl MultiRaft {
    /// Marks the groups and forwarding sessions that time has made due, and evicts if memory is short.
    pub fn begin_flush(&mut self, io: &mut Io) {
        let now = io.env.now();
        self.shared.dirty.extend(io.env.disk_mut().group_commit_mut().take_due(now));
        self.shared.dirty.extend(io.env.disk_mut().quorum_commit.take_due(now));
        self.indexer().build(io.env);
        self.measure_memory(io.env);
        self.evictor().free_memory(io);
        self.busy_forwarders.retain(|group| {
            let forwarder = &self.forwarders[group.0 as usize];
            if !forwarder.is_empty() || forwarder.has_due_retry(now) {
                self.dirty_forwarders.insert(*group);
            }
            forwarder.deadline().is_some()
        });
    }

    /// Flushes the replicas that were touched, until none is left.
    pub fn flush_groups(&mut self, io: &mut Io) {
        self.flush_replicas(io);
        self.cold_values().flush(io);
    }

    fn flush_replicas(&mut self, io: &mut Io) {
        while !self.shared.dirty.is_empty() {
            let mut dirty = std::mem::take(&mut self.shared.dirty);
            dirty.sort_unstable();
            dirty.dedup();
            for &group in &dirty {
                if let Some(replica) = self.replicas.get_mut(group) {
                    replica.flush(&mut self.shared.context(io));
                    if replica.is_busy() {
                        self.shared.wake(group);
                    }
                }
                if io.env.config().value_cache.is_some() {
                    self.shared.values.touch(group);
                }
                self.adopt_halves(io);
                self.timers.update(&self.replicas, io.env, group);
            }
            dirty.clear();
            if self.shared.dirty.is_empty() {
                self.shared.dirty = dirty;
                break;
            }
        }
    }

    /// Retries the reads that have let a woken client go first.
    pub fn retry_deferred_reads(&mut self, io: &mut Io) {
        for (group, read) in std::mem::take(&mut self.shared.deferred_reads) {
            let cx = &mut self.shared.context(io);
            match self.replicas.get_mut(group) {
                Some(replica) => replica.retry_read(cx, read),
                None => cx.complete(group, read.0, Outcome::NotLeader(Some(Request::Read(read.1)))),
            }
        }
    }

    /// Whether nothing is left to flush or to deliver.
    pub fn is_idle(&self) -> bool {
        self.shared.dirty.is_empty()
            && self.dirty_forwarders.is_empty()
            && !self.uploads.is_due()
            && self.shared.completions.is_empty()
            && self.shared.wakeups.is_empty()
            && self.shared.follower_reads.is_idle()
            && self.shared.txn_messages.is_empty()
    }

    /// When a replica, a forwarding session or the group commit must next be flushed.
    pub fn deadline(&self, env: &Env) -> Time {
        // A forwarder in backoff needs a timer. A forwarder that waits for a leader is woken when a leader is
        // known.
        let busy = self.busy_forwarders.iter().map(|group| &self.forwarders[group.0 as usize]);
        let backoffs = busy.filter_map(Forwarder::deadline).filter(|at| *at > env.now());
        backoffs
            .chain(env.disk().group_commit().deadline())
            .chain(env.disk().quorum_commit.deadline())
            .chain(self.indexing.deadline())
            .chain(self.shared.follower_reads.deadline())
            .fold(self.timers.deadline(env), Time::min)
    }
}
