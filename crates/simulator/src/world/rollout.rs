//! A rolling restart as the manual describes it: each node stops when all nodes are ready. No search may fail
//! meanwhile, not even in a transaction, and no node may lead before it has rebuilt its index.

use super::operator::{OWN_DATABASE, Request};
use super::{MILLI, Program, SECOND, World};
use crate::checkers::Violation;
use crate::faults::Fault;
use base::GroupId;
use resp::Frame;

/// The number of documents. With the smallest slices, a busy node takes seconds to index this many.
const DOCUMENTS: i64 = 1000;
const STEP: u64 = 5 * MILLI;
const SEARCH_MAX: u64 = SECOND;
const DOWNTIME: u64 = 2 * SECOND;
const RESTART_MAX: u64 = 30 * SECOND;

impl<P: Program> World<P> {
    /// Restarts these hosts of a one-shard cluster in turn, and searches through the host `gateway`
    /// meanwhile.
    pub fn check_rollout(&mut self, hosts: &[usize], gateway: usize) {
        let writes = (0..DOCUMENTS).map(|n| format!("HSET rollout{n} body common"));
        let first = [format!("SELECT {OWN_DATABASE}"), "FT.CREATE rollout SCHEMA body TEXT".into()];
        let checked = self.call(gateway, &Vec::from_iter(first.into_iter().chain(writes))).and_then(|_| {
            self.run_until(self.now + 3 * SECOND);
            hosts.iter().try_for_each(|host| self.restart_under_searches(*host, gateway))
        });
        self.violations.extend(checked.err().map(|text| Violation::new("rollout", text)));
    }

    fn restart_under_searches(&mut self, host: usize, gateway: usize) -> Result<(), String> {
        let (began, mut pending) = (self.now, Vec::<(u64, Request)>::new());
        let (select, search) = (format!("SELECT {OWN_DATABASE}"), "FT.SEARCH rollout * LIMIT 0 0");
        let kinds = [&[search][..], &["MULTI", search, "EXEC"], &["MULTI", "DEL absent", search, "EXEC"]];
        for (step, kind) in kinds.iter().cycle().enumerate() {
            if step == 50 {
                self.start_fault(Fault::ShutDown(host), DOWNTIME);
            }
            if self.now < began + 2 * DOWNTIME || !self.not_ready().is_empty() {
                let commands = [&*select].into_iter().chain(kind.iter().copied()).map(String::from);
                pending.push((self.now, self.request(gateway, &Vec::from_iter(commands))));
            } else if pending.is_empty() {
                break;
            }
            if self.now > began + RESTART_MAX {
                return Err(format!("a restart doesn't end: {:?}", self.not_ready()));
            }
            // Keep the node busy, because an idle node would build its index at once.
            let ping = self.request(host, &["PING".into()]);
            self.run_until(self.now + STEP);
            self.hang_up(ping);
            if self.leader_of(GroupId(1)).is_some_and(|(leader, _)| leader == host)
                && self.status_of(host).is_some_and(|it| it.counters.search.rebuilding > 0)
            {
                return Err(format!("host {host} leads while it rebuilds its index"));
            }
            for (sent, request) in std::mem::take(&mut pending) {
                match self.poll_replies(request) {
                    Some(replies) if innermost_last(&replies) == Some(&Frame::Integer(DOCUMENTS)) => {}
                    Some(replies) => {
                        let error = innermost_last(&replies).and_then(Frame::error);
                        return Err(format!(
                            "a search was answered {}",
                            error.unwrap_or(format!("{replies:?}").into())
                        ));
                    }
                    None if self.now > sent + SEARCH_MAX => return Err("a search waits too long".into()),
                    None => pending.push((sent, request)),
                }
            }
        }
        Ok(())
    }
}

/// The total of a search, or its error, also inside the reply of EXEC.
fn innermost_last(replies: &[Frame]) -> Option<&Frame> {
    replies.last()?.elements().map_or(replies.last(), innermost_last)
}
