//! Overload: far more clients than a host can serve keep long pipelines in flight, on their own keys. Without
//! another fault, no client may get an error.

use super::operator::{OWN_DATABASE, Request};
use super::{Event, MILLI, Program, World};
use crate::checkers::Violation;
use crate::commands::is_out_of_memory;

/// An overloaded host's CPU time for a client's command and a peer's byte, in nanoseconds. That is far more
/// than in reality, so that few commands saturate it.
pub(super) const COMMAND_COST: u64 = MILLI;
pub(super) const PEER_BYTE_COST: u64 = 500;

const CLIENTS: usize = 40;
const PIPELINE: usize = 32;
const POLL_INTERVAL: u64 = 10 * MILLI;

/// The clients that overload one host.
#[derive(Debug)]
pub(super) struct Flood {
    host: usize,
    since: u64,
    requests: Vec<Option<Request>>,
}

impl<P: Program> World<P> {
    /// Starts or ends the overload of a host. During an overload, commands cost much CPU time on all hosts.
    pub(crate) fn set_overloaded(&mut self, host: usize, is_overloaded: bool) {
        for each in &mut self.hosts {
            each.grey.overloads =
                each.grey.overloads.saturating_add_signed(if is_overloaded { 1 } else { -1 });
            each.stalled_until = each.stalled_until.max(self.now + 500 * MILLI);
        }
        if is_overloaded {
            self.floods.push(Flood { host, since: self.now, requests: vec![None; CLIENTS] });
            if self.floods.len() == 1 {
                self.queue.schedule(self.now + POLL_INTERVAL, Event::Flood);
            }
        } else if let Some(at) = self.floods.iter().position(|flood| flood.host == host) {
            self.floods.remove(at).requests.into_iter().flatten().for_each(|request| self.hang_up(request));
        }
    }

    pub(super) fn handle_flood(&mut self) {
        let mut floods = std::mem::take(&mut self.floods);
        for Flood { host, since, requests } in &mut floods {
            let is_judged =
                !self.settings.lossy && self.injector.sole_fault_since().is_some_and(|at| at <= *since);
            for (client, request) in requests.iter_mut().enumerate() {
                let Some(replies) = request.map_or(Some(Vec::new()), |request| self.poll_replies(request))
                else {
                    continue;
                };
                // Only the first error counts. The later errors only say that the pipeline has stopped.
                if let Some((reply, error)) =
                    replies.iter().find_map(|reply| Some((reply, reply.error()?))).filter(|_| is_judged)
                    && !(self.settings.workloads.maxmemory && is_out_of_memory(reply))
                {
                    self.report(Violation::new(
                        "overload",
                        format!("host {host} is only overloaded, but says {error}"),
                    ));
                }
                *request = self.is_running(*host).then(|| self.request(*host, &pipeline(client)));
            }
        }
        if !floods.is_empty() {
            self.queue.schedule(self.now + POLL_INTERVAL, Event::Flood);
        }
        self.floods = floods;
    }
}

fn pipeline(client: usize) -> Vec<String> {
    let command = |nth: usize| match (client % 4, nth % 4) {
        (0, _) => format!("MGET f{client}:0 f{client}:1 f{client}:2"),
        (1, 0) => "MULTI".into(),
        (1, 3) => "EXEC".into(),
        (2, 0) => format!("EVAL return(redis.call('INCR',KEYS[1])) 1 f{client}:0"),
        (_, key) => format!("INCR f{client}:{key}"),
    };
    [format!("SELECT {OWN_DATABASE}")].into_iter().chain((0..PIPELINE).map(command)).collect()
}
