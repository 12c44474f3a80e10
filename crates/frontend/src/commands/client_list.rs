//! CLIENT LIST and CLIENT KILL. They cover this node or, under `cluster-emulation no`, every node that
//! replies in time.

use super::client_filter::ClientFilter;
use super::{CommandResult, is};
use crate::connection::ids::is_one_server;
use crate::connection::info::describe;
use crate::diagnostics::gather::Merge;
use crate::diagnostics::inspector::Inspector;
use crate::frontend::Frontend;
use base::NodeId;
use bytes::Bytes;
use env::api::ClientId;
use env::request::ConnectionId;
use env::wire::PeerMessage;
use env::wire::gather::GatherRequest;
use resp::Writer;
use shard::op::args_of;

impl Inspector<'_> {
    fn describe_clients(&self, filter: &ClientFilter<'_>, caller: Option<ClientId>) -> Bytes {
        let lines = filter.select(self, caller).into_iter().map(|client| describe(client, self));
        lines.collect::<String>().into()
    }

    fn find_clients(&self, filter: &ClientFilter<'_>, caller: Option<ClientId>) -> Vec<ClientId> {
        filter.select(self, caller).into_iter().map(|client| client.id()).collect()
    }
}

impl Frontend<'_> {
    pub(super) fn list_clients(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let caller = self.connections.id_of(connection);
        let report =
            self.inspector().describe_clients(&ClientFilter::parse(args, &self.inspector())?, caller);
        self.reply_with_peers(connection, args, report, |reports, reply| {
            reply.verbatim(*b"txt", &reports.concat())
        });
        Ok(())
    }

    /// CLIENT KILL. Other connections close at once, and the caller's connection closes after its reply.
    pub(super) fn kill_clients(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let caller = self.connections.id_of(connection);
        let found = self.inspector().find_clients(&ClientFilter::parse(args, &self.inspector())?, caller);
        let merge: Merge = match args.len() {
            3 => {
                |counts, reply| if total(counts) > 0 { reply.ok() } else { reply.error("ERR No such client") }
            }
            _ => |counts, reply| reply.count(total(counts)),
        };
        self.reply_with_peers(connection, args, found.len().to_string().into(), merge);
        for id in found {
            if Some(id) == caller {
                self.invalidator().close_after_reply(connection)
            } else {
                self.close_client(id)
            }
        }
        Ok(())
    }

    /// Runs a CLIENT LIST or CLIENT KILL for a peer's client. The peer has checked the client's permissions.
    pub fn handle_client_command(&mut self, from: NodeId, request: GatherRequest, args: &[Bytes]) {
        let args = args_of(args);
        let report = match args.get(1).map(|name| (name, ClientFilter::parse(&args, &self.inspector()))) {
            Some((name, Ok(filter))) if is(name, "kill") => {
                let found = self.inspector().find_clients(&filter, None);
                found.iter().for_each(|id| self.close_client(*id));
                found.len().to_string().into()
            }
            Some((_, Ok(filter))) => self.inspector().describe_clients(&filter, None),
            _ => Bytes::new(),
        };
        self.env.send(from, &PeerMessage::GatherReply { request, report });
    }

    /// Replies with this node's report. Under `cluster-emulation no`, the peers' reports are merged in.
    fn reply_with_peers(&mut self, connection: ConnectionId, args: &[&[u8]], report: Bytes, merge: Merge) {
        if is_one_server(self.raft) {
            self.gather_client_command(connection, args, report, merge);
        } else {
            self.reply(connection).with(|reply: &mut Writer<'_>| merge(&[report], reply));
        }
    }
}

/// The sum of the nodes' counts.
fn total(counts: &[Bytes]) -> u64 {
    counts.iter().filter_map(|count| str::from_utf8(count).ok()?.parse::<u64>().ok()).sum()
}
