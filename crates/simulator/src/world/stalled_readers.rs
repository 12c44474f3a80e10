//! Checks that a node hands no more than its memory budget to clients that don't read, and that it answers
//! all their commands once they read again.

use super::operator::{OWN_DATABASE, Request};
use super::{MILLI, Program, SECOND, World};
use node::api::Input;
use resp::Frame;

const READERS_PER_HOST: usize = 8;
const READS: usize = 4;

/// The size of the value is the budget divided by this number.
const VALUES_PER_BUDGET: u64 = 4;

impl<P: Program> World<P> {
    /// Runs the check on a healthy cluster. The error describes a violation.
    pub(crate) fn check_stalled_readers(&mut self, budget_bytes: u64) -> Result<(), String> {
        let value = "v".repeat((budget_bytes / VALUES_PER_BUDGET) as usize);
        let select = format!("SELECT {OWN_DATABASE}");
        self.call(0, &[select.clone(), format!("SET stalled {value}")])?;
        let commands = [vec![select.clone()], vec!["GET stalled".to_owned(); READS]].concat();
        let hosts = (0..self.host_count()).flat_map(|host| [host; READERS_PER_HOST]);
        let mut readers = Vec::from_iter(hosts.map(|host| self.request(host, &commands)));
        self.connections.stalled.extend(readers.iter().map(|reader| reader.client().0));
        self.run_until(self.now + 2 * SECOND);
        for readers in readers.chunks(READERS_PER_HOST) {
            let values =
                |reader: &Request| self.received(*reader).iter().filter(|byte| **byte == b'v').count();
            let bytes = readers.iter().map(values).sum::<usize>() as u64;
            // One reply may exceed a budget, and clients that turn out to be slow may exceed it by a third.
            if bytes > 2 * budget_bytes {
                let host = readers[0].host;
                return Err(format!(
                    "host {host} holds {bytes} bytes of replies, with a budget of {budget_bytes}"
                ));
            }
        }
        self.connections.stalled.clear();
        readers.iter().for_each(|it| self.inject(it.host, Input::Backlog { client: it.client(), bytes: 0 }));
        let mut replies = Vec::new();
        self.wait(60 * SECOND, 20 * MILLI, |world| {
            readers.retain(|reader| world.poll_replies(*reader).map(|all| replies.extend(all)).is_none());
            readers.is_empty()
        });
        if let Some(reader) = readers.first() {
            return Err(format!("a client of host {} has had no reply since it began to read", reader.host));
        }
        let is_wrong = |reply: &&Frame| {
            reply.error().is_none() && reply.as_bytes().is_none_or(|it| it != b"OK" && it != value.as_bytes())
        };
        if let Some(wrong) = replies.iter().find(is_wrong) {
            return Err(format!("a client that had stalled got {wrong:?}"));
        }
        self.call(0, &[select, "DEL stalled".into()]).map(drop)
    }
}
