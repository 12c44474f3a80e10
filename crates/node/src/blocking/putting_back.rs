//! What was taken for a client that has gone meanwhile goes back to where it was, by a write of its own.
//!
//! What it must never do: lose something in silence, or put it back twice. A write that was surely not executed is sent again for as long as
//! the node runs; of one whose fate is unknown, or that the key refuses, the node's log tells.

use super::Command;
use crate::api::Level;
use crate::hub::{Waiter, Work};
use crate::lanes;
use crate::node::Node;
use crate::op::{Invocation, Op, encode_op, words_of};
use crate::waitlist::WaitToken;
use base::DatabaseId;
use bytes::Bytes;

/// Something on its way back.
#[derive(Debug)]
pub(super) struct PutBack {
    /// The command that has taken it.
    name: &'static str,
    database: DatabaseId,
    key: Vec<u8>,
    op: Bytes,
    is_under_way: bool,
}

impl PutBack {
    /// Of what this reply says was taken, if anything would be lost otherwise.
    fn of(command: &Command, token: WaitToken, reply: &[u8]) -> Option<Self> {
        let Command { database, protocol, .. } = *command;
        let back = command::blocking::give_back(command.spec, &words_of(&command.words), reply)?;
        let words = words_of(&back);
        let invocation =
            Invocation { spec: command::resolve(&words).ok()?, database, target: None, protocol, words };
        let mut op = Vec::new();
        // What was taken needs no more memory than before, and must not be lost where that is short.
        encode_op(&mut op, &Op::Offered { token, invocation });
        Some(Self {
            name: command.spec.name,
            database,
            key: back.get(1)?.clone(),
            op: op.into(),
            is_under_way: false,
        })
    }

    fn what(&self) -> String {
        format!(
            "what '{}' had taken from '{}' for a client that has gone",
            self.name,
            self.key.escape_ascii()
        )
    }
}

impl Node {
    /// Gives back what a command has taken, by its reply.
    pub(super) fn put_back(&mut self, id: u64, reply: &[u8]) {
        #[cfg(feature = "bugs")]
        if self.hub.config.bugs.taken_for_who_has_gone_is_lost {
            return;
        }
        let token = WaitToken { session: self.hub.session, id };
        let Some(back) =
            self.blocked.commands.get(&id).and_then(|command| PutBack::of(command, token, reply))
        else {
            return;
        };
        self.hub.note(Level::Info, format!("{} is being put back", back.what()));
        self.blocked.putting_back.insert(id, back);
        self.send_back();
    }

    /// Sends what isn't under way.
    pub(super) fn send_back(&mut self) {
        let mut due = Vec::new();
        for (id, back) in self.blocked.putting_back.iter_mut().filter(|(_, back)| !back.is_under_way) {
            back.is_under_way = true;
            due.push((*id, self.view.group_of(back.database, &back.key), back.op.clone()));
        }
        for (id, group, op) in due {
            self.forward(group, Waiter::PutBack(id), Work::Write(op));
        }
    }

    /// What came of such a write.
    pub(crate) fn put_back_answered(&mut self, id: u64, reply: &[u8]) {
        let Some(mut back) = self.blocked.putting_back.remove(&id) else { return };
        if lanes::is_passing(reply) || reply.starts_with(b"-NOQUORUM ") {
            base::mark!("putting_back_is_tried_again");
            back.is_under_way = false;
            self.blocked.putting_back.insert(id, back);
        } else if let Some(error) = reply.strip_prefix(b"-") {
            let fate = if lanes::is_unknown(reply) { "may be lost" } else { "is lost" };
            let why = String::from_utf8_lossy(error.trim_ascii_end());
            self.hub.note(Level::Warn, format!("{} {fate}: {why}", back.what()));
        } else {
            self.hub.note(Level::Info, format!("{} is back", back.what()));
        }
    }

    /// A try has ended with this error. If it may have taken something, and its client can't be told, the log is.
    pub(super) fn tell_of_doubt(&mut self, id: u64, error: &[u8]) {
        if let Some(command) = self.blocked.commands.get(&id)
            && lanes::is_unknown(error)
            && command.spec.is_write()
            && command.has_no_reader(&mut self.hub.clients)
        {
            let name = command.spec.name;
            let why = "no answer came in time";
            self.hub.note(
                Level::Warn,
                format!("'{name}' may have taken something for a client that has gone: {why}"),
            );
        }
    }
}
