//! Builds the replies to a pipeline's requests from those of their parts.

use super::{Kind, Merged, OPTIMISTIC, Pipeline, Queued, Request};
use crate::split::merge;
use base::GroupId;
use command::Spec;
use env::request::ReplyTicket;
use env::wire::broadcast::BroadcastRequest;
use resp::{Protocol, Writer};
use smallvec::SmallVec;

/// A result of one request of a pipeline.
#[derive(Debug)]
pub enum RequestResult<'a> {
    /// The request has ended.
    Reply {
        /// The client's reply.
        reply: &'a [u8],
        /// The command in log encoding, unless it was split or is an EXEC.
        command: Option<&'a [u8]>,
        /// The number of the request's parts.
        parts: usize,
    },
    /// A command of an EXEC has ended. The EXEC's own result follows.
    Queued {
        /// The command.
        spec: &'static Spec,
        /// The command's reply, which is empty for a published message.
        reply: &'a [u8],
        /// The command in log encoding, if it has one part.
        command: Option<&'a [u8]>,
    },
    /// A request without scripts has ended, and its messages must now be published.
    Publish {
        /// The client's reply, without the numbers of receivers.
        reply: &'a [u8],
        /// Each message, with the offset in `reply` at which its number of receivers belongs.
        messages: Vec<(usize, BroadcastRequest)>,
        /// The number of the request's parts.
        parts: usize,
    },
}

impl Pipeline {
    /// Each request's ticket, and whether it is an EXEC.
    pub fn tickets(&self) -> impl Iterator<Item = (ReplyTicket, bool)> {
        self.requests.iter().map(|request| (request.ticket, matches!(request.kind, Kind::Exec(_))))
    }

    /// Visits the requests' results in order. `next_reply` must return the given shard's next reply, or
    /// for `OPTIMISTIC` the next reply of the optimistic transaction.
    pub fn for_each_result<'a>(
        self,
        mut next_reply: impl FnMut(GroupId) -> &'a [u8],
        mut visit: impl FnMut(ReplyTicket, RequestResult<'_>),
    ) {
        let mut replies = self.commands.parts().map(|(target, command)| {
            let group = target.shard().unwrap_or(OPTIMISTIC);
            ((group, next_reply(group)), command)
        });
        let mut merged = Vec::new();
        for Request { ticket, parts, kind, .. } in self.requests {
            merged.clear();
            let mut append = |command: &Merged, to: &mut Vec<u8>| {
                let (own, encoded): (SmallVec<_, 16>, SmallVec<_, 16>) =
                    replies.by_ref().take(command.parts).unzip();
                merge(&command.merge, command.spec, command.protocol, &own, 0, to);
                encoded.first().copied().filter(|_| command.parts == 1)
            };
            let result = match kind {
                Kind::Whole(_) => {
                    let ((_, reply), command) = replies.next().expect("every command has its parts");
                    RequestResult::Reply { reply, command: Some(command), parts }
                }
                Kind::Split(command) => {
                    append(&command, &mut merged);
                    RequestResult::Reply { reply: &merged, command: None, parts }
                }
                Kind::Exec(commands) => {
                    Writer::new(&mut merged, Protocol::Resp2).array(commands.len());
                    let mut messages = Vec::new();
                    for command in commands {
                        let start = merged.len();
                        let (spec, command) = match command {
                            Queued::OnKeys(command) => (command.spec, append(&command, &mut merged)),
                            Queued::Publish(spec, message) => {
                                messages.push((start, message));
                                (spec, None)
                            }
                        };
                        visit(ticket, RequestResult::Queued { spec, reply: &merged[start..], command });
                    }
                    match messages.is_empty() {
                        true => RequestResult::Reply { reply: &merged, command: None, parts },
                        false => RequestResult::Publish { reply: &merged, messages, parts },
                    }
                }
                Kind::Publish(message) => {
                    RequestResult::Publish { reply: b"", messages: vec![(0, *message)], parts }
                }
            };
            visit(ticket, result);
        }
    }
}
