//! Requests exports through random nodes, one after the other, until the healed cluster has delivered an
//! export.

use super::operator::Request;
use super::{Program, SECOND, World};
use crate::checkers::Violation;
use crate::history::exports::Export;
use base::{GroupId, OrdSet, ReplicaId};

/// How long an export's file is awaited during the faults. `HEALTHY_EXPORT_MAX` applies after them.
const EXPORT_TIMEOUT: u64 = 3 * SECOND;
pub(super) const HEALTHY_EXPORT_MAX: u64 = 15 * SECOND;

/// The errors of an export whose replica the balancer has moved meanwhile. `sihai export` would start again.
const REPLICA_GONE: [&str; 2] = ["has no replica of", "a chunk of a snapshot"];

/// An export in progress.
pub(super) struct PendingExport {
    request: Request,
    sent: u64,
    /// All replicas that have existed since the export was requested.
    replicas: OrdSet<(GroupId, ReplicaId)>,
}

impl<P: Program> World<P> {
    /// Whether an export of the healed cluster is still due.
    pub(crate) fn awaits_export(&self) -> bool {
        let history = &self.workload.history;
        let last = history.exports.last().zip(history.healthy_since);
        self.settings.workloads.exports && last.is_none_or(|(it, since)| *it.taken.start() < since)
    }

    /// Checks whether the running export has ended, or now and then begins a new export.
    pub(super) fn poll_export(&mut self) {
        if let Some(export) = self.export.take() {
            return self.await_export(export);
        }
        // No export begins during the recovery: a split waits for exports, and the recovery waits for the
        // split.
        let is_recovering = self.injector.is_stopped() && self.workload.history.healthy_since.is_none();
        if self.awaits_export() && !is_recovering && self.rngs.driver.chance(1, 4) {
            let host = self.rngs.driver.below(self.hosts.len() as u64) as usize;
            let request = self.request(host, &["REPLCONF rdb-only 1".into(), "SYNC".into()]);
            self.export = Some(PendingExport { request, sent: self.now, replicas: self.running_replicas() });
        }
    }

    fn running_replicas(&self) -> OrdSet<(GroupId, ReplicaId)> {
        let mut all = OrdSet::new();
        for process in self.hosts.iter().filter_map(|host| host.process.as_ref()) {
            process.program.probe(&mut |probe| _ = all.insert((probe.group, probe.replica)));
        }
        all
    }

    fn await_export(&mut self, mut export: PendingExport) {
        let (request, sent, running) = (export.request, export.sent, self.running_replicas());
        export.replicas.extend(&running);
        let is_healthy = self.workload.history.healthy_since.is_some_and(|since| since <= sent);
        let is_late = self.now - sent > if is_healthy { HEALTHY_EXPORT_MAX } else { EXPORT_TIMEOUT };
        match parse_file(self.received(request)).or(is_late.then(|| Err("no reply".into()))) {
            None => {
                self.export = Some(export);
                return;
            }
            Some(Ok((file, _))) => {
                let file = file.to_vec();
                self.workload.history.exports.push(Export { taken: sent..=self.now, file })
            }
            Some(Err(error))
                if export.replicas != running && REPLICA_GONE.iter().any(|it| error.contains(it)) => {}
            Some(Err(error)) if is_healthy => {
                self.report(Violation::new("progress", format!("a healthy cluster's export got {error}")));
            }
            Some(Err(_)) => {}
        }
        self.hang_up(request);
    }
}

/// An RDB file, and the bytes behind it.
type FileAndRest<'a> = (&'a [u8], &'a [u8]);

/// Parses the reply to SYNC: the RDB file or the error, once it has arrived. Newlines may precede the file,
/// and no CRLF follows it.
pub(super) fn parse_file(replies: &[u8]) -> Option<Result<FileAndRest<'_>, String>> {
    let reply = replies.strip_prefix(b"+OK").unwrap_or(replies).trim_ascii_start();
    let (line, rest) = reply.split_at(reply.iter().position(|byte| *byte == b'\n')? + 1);
    let Some(length) = line.trim_ascii_end().strip_prefix(b"$").and_then(resp::number::parse_integer) else {
        return Some(Err(line.escape_ascii().to_string()));
    };
    rest.split_at_checked(length as usize).map(Ok)
}
