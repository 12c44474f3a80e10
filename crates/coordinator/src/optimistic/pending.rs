//! Executes a batch again on the *pending state*: the values that keys will have once the leader's entries in
//! flight are applied (`docs/decisions/0056-pending-state.md`). Otherwise a batch that has read a key with a
//! write in flight would fail its validation a round later. Only the shard's leader can do this.

use super::txn::{TxnKind, release};
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::scripting::execute::{Execution, Place};
use shard::scripting::host::ScriptContext;
use shard::workspace::needs::Supplies;
use std::sync::Arc;

/// The most times that a batch executes again. Once may not suffice: new values can lead a script to new
/// keys.
const RERUNS_MAX: usize = 2;

impl Coordinator {
    /// Executes a batch again if the pending state of its keys differs, and replaces `execution` and the
    /// workspace with the results. Does nothing unless `execution` is complete.
    pub(super) fn rerun_on_pending_state(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        context: &Arc<ScriptContext>,
        execution: &mut Execution,
    ) -> Option<()> {
        let txn =
            self.occ.txns.get_mut(&id).filter(|txn| txn.lock_id.is_none() && execution.halt.is_none())?;
        // The commit of a blocking command must be forwarded, so that its outcome survives this leadership.
        let is_eligible = matches!(txn.kind, TxnKind::Batch(key) if !key.is_blocking);
        let workspace = txn.attempt.workspace.as_mut().filter(|it| is_eligible && it.write_count() > 0)?;
        let group = workspace.only_shard()?;
        if !raft.replicas().has_pending_change(group, &|database, key| workspace.has_key(database, key)) {
            return None;
        }
        let (mut wanted, mut supplied) = (Vec::new(), 0);
        for _ in 0..RERUNS_MAX {
            let known = wanted.len();
            wanted.extend(workspace.accessed_keys().map(|(key, _)| key));
            wanted.sort_unstable();
            wanted.dedup();
            let keys =
                (wanted.len() > known).then(|| raft.peek_pending(io, group, &wanted, context.time))??;
            if std::mem::replace(&mut supplied, keys.len()) == keys.len() {
                break;
            }
            let mut fresh = Box::new(workspace.without_keys());
            fresh.supply(Supplies { keys, answers: Vec::new() }).ok()?;
            let (runner, never_killed) = (&mut self.scripts.runner, &self.scripts.default_limits.killed);
            let (mut fresh, again) = raft.peeker().lend_replicas(io.env, |replicas| {
                runner.execute(fresh, &mut txn.steps, context, &Place::Engine(replicas), never_killed)
            });
            if again.halt.is_some() || fresh.only_shard() != Some(group) {
                release(&mut fresh, raft);
                break;
            }
            base::mark!("batch_reads_pending_state");
            release(workspace, raft);
            *workspace = fresh;
            (*execution, txn.attempt.has_read_pending) = (again, true);
        }
        Some(())
    }
}
