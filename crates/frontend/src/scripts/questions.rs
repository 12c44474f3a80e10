//! Answers a script's *questions*: calls that need this node's state or the cluster's subscribers. These are
//! INFO, PUBSUB, and the number of receivers for a PUBLISH.

use crate::diagnostics::inspector::Extent;
use crate::frontend::Frontend;
use crate::pubsub::introspection_request;
use bytes::Bytes;
use command::id;
use coordinator::optimistic::QuestionId;
use env::Io;
use env::wire::broadcast::BroadcastRequest;
use resp::{Protocol, Writer};
use shard::op::args_of;

impl Frontend<'_> {
    /// Answers a script's question, at once or after the other nodes have responded.
    pub(crate) fn handle_script_question(&mut self, id: QuestionId, owned: &[Bytes], protocol: Protocol) {
        let (args, mut answer) = (args_of(owned), Vec::new());
        let mut writer = Writer::new(&mut answer, protocol);
        let sharded = command::args::is(args[0], "spublish");
        if sharded || command::args::is(args[0], "publish") {
            let request = BroadcastRequest::Receivers { sharded, channel: owned[1].clone() };
            return self.broadcast_for_script(id, protocol, request);
        }
        match command::resolve(&args) {
            Ok(spec) if spec.id == id::INFO => {
                let status = self.inspector().collect(self.env.now(), Extent::Info(&args[1..]));
                writer.verbatim(*b"txt", self.inspector().info_text(status, &args[1..], None).as_bytes());
            }
            Ok(spec) => match introspection_request(spec, &args[2..]) {
                Some(request) => return self.broadcast_for_script(id, protocol, request),
                None => writer.error(command::Error::Arity(spec.name)),
            },
            Err(error) => writer.error(error),
        }
        self.answer_script(id, answer);
    }

    /// Hands the answer to the script's transaction.
    pub(crate) fn answer_script(&mut self, id: QuestionId, answer: Vec<u8>) {
        let io = &mut Io::new(self.env, self.connections);
        self.coordinator.handle_occ_reply(io, self.raft, id, Ok(answer.into()));
    }
}
