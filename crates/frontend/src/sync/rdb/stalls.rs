//! Timeouts of an export that hasn't begun to send. Its client gets keepalives meanwhile, and would otherwise
//! wait for ever.
//!
//! Time doesn't count while this node works on another export or writes a snapshot. Both end by themselves,
//! and their duration grows with the data.

use super::barrier::Barrier;
use super::{Export, ExportPart};
use crate::sync::Exporter;
use base::{Duration, Time};

/// An export waits this many request timeouts for a shard that doesn't serve, or for a disk that hangs.
const REQUEST_TIMEOUTS_MAX: u64 = 3;

/// How long a shard's leader on another node may decline to begin a snapshot, as it does while it serves
/// another export.
const BUSY_LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long another node may take to write its snapshot.
const REMOTE_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// How long an export has waited, and why.
#[derive(Debug)]
pub(super) struct Stall {
    waited: Duration,
    checked_at: Time,
    /// Why the last barrier attempt failed.
    pub(super) last_failure: Option<String>,
}

impl Stall {
    pub(super) fn new(now: Time) -> Self {
        Self { waited: Duration::ZERO, checked_at: now, last_failure: None }
    }
}

impl Exporter<'_> {
    /// Fails an export that has waited too long, and names the cause.
    pub(super) fn check_stall(&mut self, export_id: u64) {
        let Some(export) = self.exports.get(&export_id).filter(|export| !export.has_begun()) else {
            return;
        };
        let cause = self.stall_cause(export);
        let Some(Export { stall, .. }) = self.exports.get_mut(&export_id) else { return };
        let elapsed = self.env.now().since(std::mem::replace(&mut stall.checked_at, self.env.now()));
        let Some((timeout, why)) = cause else { return };
        stall.waited += elapsed;
        if stall.waited > timeout {
            let seconds = stall.waited.as_millis() / 1000;
            let error = format!("-TRYAGAIN no snapshot of all shards within {seconds} s: {why}\r\n");
            self.fail_export(export_id, error.as_bytes());
        }
    }

    /// The cause of an export's wait and the timeout for it; `None` if the time doesn't count.
    fn stall_cause(&self, export: &Export) -> Option<(Duration, String)> {
        let (now, request_timeout) = (self.env.now(), self.env.config().request_timeout);
        let timeout = Duration::from_millis(request_timeout.as_millis() as u64 * REQUEST_TIMEOUTS_MAX);
        let replica_of = |part: &ExportPart| self.raft.replica(part.group);
        match export.barrier {
            Barrier::Diskless => {
                let part = export.parts.iter().find(|part| !self.is_settled(part))?;
                let why =
                    format!("a transaction on {} can't finish while the disk is full or hangs", part.group);
                return Some((timeout, why));
            }
            _ if !self.env.disk().is_responsive(now, request_timeout) => {
                return Some((
                    timeout,
                    "this node's disk is full or hangs; export through another node".into(),
                ));
            }
            Barrier::Released(_) | Barrier::Captured => {
                let part =
                    export.parts.iter().find(|part| part.is_remote && part.snapshot_index().is_none())?;
                let why = format!("the leader of {} hasn't finished its snapshot", part.group);
                return Some((REMOTE_SNAPSHOT_TIMEOUT, why));
            }
            Barrier::Waiting { .. } | Barrier::Requested { .. } | Barrier::Held { .. } => {}
        }
        if let Some(group) =
            self.raft.view().shards.iter().find(|group| self.raft.leader_of(self.env, **group).is_none())
        {
            return Some((timeout, format!("{group} has no leader")));
        }
        if matches!(export.barrier, Barrier::Waiting { .. }) && self.is_exporting() {
            return None;
        }
        let unready = export.parts.iter().find(|part| !self.is_part_ready(part));
        let Some(part) = unready.filter(|_| matches!(export.barrier, Barrier::Waiting { .. })) else {
            let why = export.stall.last_failure.as_deref().unwrap_or("not all shards have answered");
            return Some((timeout, why.to_string()));
        };
        let group = part.group;
        match replica_of(part).filter(|_| !part.is_remote) {
            Some(replica) if replica.is_snapshotting() || replica.has_snapshot_lease(now) => None,
            Some(_) => Some((
                timeout,
                format!(
                    "this node's replica of {group} is catching up, waits for a transaction, or has an unreadable value"
                ),
            )),
            None if export.stall.last_failure.is_some() => {
                export.stall.last_failure.clone().map(|why| (timeout, why))
            }
            None => Some((
                BUSY_LEADER_TIMEOUT,
                format!("the leader of {group} is busy with another snapshot, or doesn't answer"),
            )),
        }
    }
}
