//! Keeps a Redis attached to any node. When its link drops, it asks for a new snapshot.

use super::exports::{HEALTHY_EXPORT_MAX, parse_file};
use super::operator::Request;
use super::{MILLI, Program, World};
use crate::checkers::Violation;
use crate::history::exports::Replication;

/// How Redis 8 introduces itself.
const HANDSHAKE: &str = "REPLCONF capa rdb-channel-repl";

impl<P: Program> World<P> {
    pub(super) fn poll_attached(&mut self) {
        let is_refused = |link: &Request| matches!(parse_file(self.received(*link)), Some(Err(_)));
        if self.settings.workloads.attached && self.attached.as_ref().is_none_or(is_refused) {
            self.attached.into_iter().for_each(|link| self.hang_up(link));
            let host = self.rngs.driver.below(self.hosts.len() as u64) as usize;
            self.attached =
                self.is_running(host).then(|| self.request(host, &[HANDSHAKE.into(), "SYNC".into()]));
        }
    }

    /// Records what the Redis has received, and an export to compare it with. The cluster must be idle.
    pub(crate) fn finish_replication(&mut self) -> Result<(), Violation> {
        if !self.settings.workloads.attached {
            return Ok(());
        }
        let failure = |what| Violation::new("progress", format!("a healthy cluster {what}"));
        let received = |world: &Self, link: Option<Request>| {
            let (file, rest) = parse_file(world.received(link?))?.ok()?;
            Some((file.to_vec(), rest.to_vec()))
        };
        self.wait(HEALTHY_EXPORT_MAX, 50 * MILLI, |world| received(world, world.attached).is_some());
        let link = self.attached.ok_or_else(|| failure("drops its attached Redis"))?;
        let export = Some(self.request(link.host, &[format!("{HANDSHAKE} rdb-only 1"), "SYNC".into()]));
        self.wait(HEALTHY_EXPORT_MAX, 50 * MILLI, |world| received(world, export).is_some());
        // The export has left out the expired keys, whose deletions follow.
        self.run_until(self.now + 500 * MILLI);
        let ((snapshot, stream), (export, _)) = received(self, Some(link))
            .zip(received(self, export))
            .ok_or_else(|| failure("gives no snapshot"))?;
        self.workload.history.replication = Some(Replication { snapshot, stream, export });
        Ok(())
    }
}
