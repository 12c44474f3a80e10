//! Checks that a node never destroys a damaged local group that may be the last copy of a write.

use super::{Program, World};
use crate::checkers::Violation;
use base::ReplicaId;
use node::api::LOCAL_SET_ASIDE_PREFIX;
use storage::{DiskRequest, Op};

impl<P: Program> World<P> {
    /// If a request replaces a local group that stores a database, the old files must be set aside already.
    pub(super) fn check_last_copy(&mut self, host: usize, request: &DiskRequest) {
        let DiskRequest::Write { ops, .. } = request else { return };
        let replaces = |op: &Op| matches!(op, Op::CreateReplica { replica, .. } if replica.generation > ReplicaId::LOCAL_GENERATIONS);
        if !self.hosts[host].disk_state.corrupted || !ops.iter().any(replaces) {
            return;
        }
        let Some(status) = self.status_of(host) else { return };
        let stored = status.databases.iter().find(|it| it.mode == "available" || it.home == Some(status.me));
        let mut files = self.hosts[host].disks.iter().flat_map(|disk| disk.inner.names());
        if let Some(database) = stored.filter(|_| !files.any(|name| name.starts_with(LOCAL_SET_ASIDE_PREFIX)))
        {
            let text = format!("host {host} destroys its damaged copy of database {}", database.index);
            self.report(Violation::new("last copy", text));
        }
    }
}
