//! Keeps a simulated Redis replica attached to some node. Its link is sometimes cut, and it then asks the
//! same node to continue the stream.

use super::exports::{HEALTHY_EXPORT_MAX, parse_file};
use super::operator::Request;
use super::{MILLI, Program, World};
use crate::checkers::Violation;
use crate::history::exports::Replication;

/// The command with which Redis 8 introduces itself.
const HANDSHAKE: &str = "REPLCONF capa rdb-channel-repl";

/// The stand-in for a Redis replica.
#[derive(Debug, Default)]
pub(super) struct Attached {
    pub(super) link: Option<Request>,
    /// The data that the replica had when its link was last cut.
    copy: Option<Copy>,
    /// Set at the end of a run, when the link must stay up.
    is_finishing: bool,
}

/// A snapshot, and the stream after it.
#[derive(Clone, Debug)]
struct Copy {
    host: usize,
    id: String,
    snapshot_offset: usize,
    snapshot: Vec<u8>,
    stream: Vec<u8>,
}

impl<P: Program> World<P> {
    pub(super) fn poll_attached(&mut self) {
        if !self.settings.workloads.attached {
            return;
        }
        let is_finishing = self.attached.is_finishing;
        let Some(link) = self.attached.link else {
            if is_finishing || self.rngs.driver.chance(1, 2) {
                self.attach();
            }
            return;
        };
        if !is_finishing
            && self.rngs.driver.chance(1, 4)
            && let Some(Ok(mut copy)) = self.attached_copy(link)
        {
            // The last bytes may have been in flight, even those that lead from the snapshot to the live
            // stream.
            let lost = self.rngs.driver.below(2) * self.rngs.driver.below(copy.stream.len() as u64 + 1);
            copy.stream.truncate(copy.stream.len() - lost as usize);
            self.attached = Attached { link: None, copy: Some(copy), is_finishing };
            self.hang_up(link);
        } else if let Some(Err(_)) = self.attached_copy(link) {
            self.attached = Attached { link: None, copy: None, is_finishing };
            self.hang_up(link);
        }
    }

    fn attach(&mut self) {
        let known = self.attached.copy.as_ref().filter(|copy| self.is_running(copy.host));
        let (host, command) = match known {
            Some(copy) => {
                (copy.host, format!("PSYNC {} {}", copy.id, copy.snapshot_offset + copy.stream.len() + 1))
            }
            None => (self.rngs.driver.below(self.hosts.len() as u64) as usize, "PSYNC ? -1".into()),
        };
        self.attached.link = self.is_running(host).then(|| self.request(host, &[HANDSHAKE.into(), command]));
    }

    /// The replica's data, including everything that `link` has received, or the node's refusal. `None` until
    /// the snapshot is complete.
    fn attached_copy(&self, link: Request) -> Option<Result<Copy, String>> {
        let received = self.received(link);
        let reply = received.strip_prefix(b"+OK").unwrap_or(received).trim_ascii_start();
        let (line, rest) = reply.split_at(reply.iter().position(|byte| *byte == b'\n')? + 1);
        let line = String::from_utf8_lossy(line);
        Some(match (&Vec::from_iter(line.split_whitespace())[..], &self.attached.copy) {
            (["+CONTINUE", _], Some(copy)) => {
                Ok(Copy { stream: [&copy.stream, rest].concat(), ..copy.clone() })
            }
            (["+FULLRESYNC", id, offset], _) => parse_file(rest)?.map(|(snapshot, stream)| Copy {
                host: link.host,
                id: (*id).into(),
                snapshot_offset: offset.parse().expect("an offset is a number"),
                snapshot: snapshot.into(),
                stream: stream.into(),
            }),
            _ => Err(line.into()),
        })
    }

    /// Records the data that the replica has received, and an export to compare it with. The cluster must be
    /// idle.
    pub(crate) fn finish_replication(&mut self) -> Result<(), Violation> {
        if !self.settings.workloads.attached {
            return Ok(());
        }
        self.attached.is_finishing = true;
        let failure = |what| Violation::new("progress", format!("a healthy cluster {what}"));
        let copy = |world: &Self| world.attached_copy(world.attached.link?)?.ok();
        self.wait(HEALTHY_EXPORT_MAX, 50 * MILLI, |world| copy(world).is_some());
        let link = self.attached.link.ok_or_else(|| failure("drops its attached Redis"))?;
        let request = self.request(link.host, &[format!("{HANDSHAKE} rdb-only 1"), "SYNC".into()]);
        let export = |world: &Self| Some(parse_file(world.received(request))?.ok()?.0.to_vec());
        self.wait(HEALTHY_EXPORT_MAX, 50 * MILLI, |world| export(world).is_some());
        // The export has left out expired keys, so wait for their deletions in the stream.
        self.run_until(self.now + 500 * MILLI);
        let copy = self.attached_copy(link).and_then(Result::ok);
        let (Copy { snapshot, stream, .. }, export) =
            copy.zip(export(self)).ok_or_else(|| failure("gives no snapshot"))?;
        self.workload.history.replication = Some(Replication { snapshot, stream, export });
        Ok(())
    }
}
