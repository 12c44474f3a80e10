//! SIHAI GATHER: collects every node's report on one topic, over the peer links. CLIENT LIST, CLIENT KILL and
//! the commands that count keys (`key_counts`) reach the other nodes in the same way.
//!
//! A gather needs no quorum and logs nothing. A peer that is out of contact isn't asked, and a peer that
//! doesn't reply in time is left out. For the status topic, such a peer's last report is used, marked with
//! its age. Peers' reports are spliced into the reply without being parsed.

use super::key_counts::CountingCommand;
use super::key_counts::key_report;
use crate::args::owned_args;
use crate::connection::Connections;
use crate::frontend::Frontend;
use base::{Duration, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use catalog::Catalog;
use env::Env;
use env::request::{ConnectionId, ReplyTicket};
use env::wire::PeerMessage;
use env::wire::gather::{GatherRequest, Topic};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use status::gather::{NodeReport, splice};

mod reports;

/// How long to wait for the peers' reports (`gather-timeout`).
const GATHER_TIMEOUT: Duration = Duration::from_millis(300);

/// The GATHER commands in flight, and the peers' last status reports.
#[derive(Debug, Default)]
pub(crate) struct Gathers {
    pending: OrdMap<u64, Gather>,
    /// Each peer's last status report, with the time at which it was requested.
    last_status: OrdMap<NodeId, (Time, Bytes)>,
    /// The lag of the peers in available databases isn't refreshed again before this time.
    next_lag_refresh: Time,
}

#[derive(Debug)]
struct Gather {
    ticket: ReplyTicket,
    request: GatherRequest,
    awaited: OrdSet<NodeId>,
    reports: OrdMap<NodeId, Bytes>,
    command: GatherCommand,
}

/// The command that a gather serves.
#[derive(Debug)]
enum GatherCommand {
    /// SIHAI GATHER.
    Reports,
    /// CLIENT LIST or CLIENT KILL: how its reply is written, and in which protocol.
    Clients(Merge, Protocol),
    /// A command that counts keys.
    Keys(CountingCommand),
}

/// Writes a reply from the nodes' reports, which are ordered by node id.
pub(crate) type Merge = fn(&[Bytes], &mut Writer<'_>);

impl Gathers {
    /// Replies to SIHAI GATHER.
    fn reply_with_spliced_reports(
        &mut self,
        connections: &mut Connections,
        env: &Env,
        raft: &MultiRaft,
        gather: &Gather,
    ) {
        let fresh = gather.reports.iter().map(|(node, report)| (*node, (0, report)));
        let mut reports: OrdMap<NodeId, (u64, &Bytes)> = fresh.collect();
        if gather.request.topic == Topic::Status {
            let (catalog, last_status) = (raft.catalog(), &mut self.last_status);
            last_status.retain(|node, _| catalog.is_some_and(|it| it.active_member(*node).is_some()));
            for (node, (sent_at, report)) in last_status.iter() {
                // An age of 0 would claim that the node has just replied.
                let age_ms = (env.now().since(*sent_at).as_millis() as u64).max(1);
                let age_ms = if base::bug!(env.config().bugs.gather_hides_age) { 0 } else { age_ms };
                reports.entry(*node).or_insert((age_ms, report));
            }
        }
        let reports = reports.into_iter().map(|(node, (age_ms, report))| NodeReport {
            node: node.0,
            age_ms,
            report: &report[..],
        });
        let mut reply = Vec::new();
        Writer::new(&mut reply, Protocol::Resp2).bulk(&splice(env.me().0, reports));
        connections.reply(gather.ticket, &reply);
    }
}

impl Frontend<'_> {
    /// Asks the peers for their reports. The client gets its reply when they have arrived.
    pub(crate) fn begin_gather(&mut self, connection: ConnectionId, topic: Topic) {
        let report = self.report(topic);
        let gather = self.ask_peers(connection, topic, report, PeerMessage::Gather, |_| true);
        self.advance_gather(gather);
    }

    /// Asks the peers to run a CLIENT LIST or CLIENT KILL. `report` is the command's result on this node.
    pub(crate) fn gather_client_command(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        report: Bytes,
        merge: Merge,
    ) {
        let Some(protocol) = self.connections.at(connection).map(|client| client.protocol()) else { return };
        let args = owned_args(args);
        let message = |request| PeerMessage::ClientCommand { request, args: args.clone() };
        let gather = self.ask_peers(connection, Topic::Clients, report, message, |_| true);
        self.advance_gather(Gather { command: GatherCommand::Clients(merge, protocol), ..gather });
    }

    /// Asks the peers that `is_asked` selects for their key counts. The connection's later commands wait, so
    /// that the counts don't include their effects.
    pub(super) fn gather_keys(
        &mut self,
        connection: ConnectionId,
        command: CountingCommand,
        is_asked: impl Fn(NodeId) -> bool,
    ) {
        let gather =
            self.ask_peers(connection, Topic::Keys, key_report(self.raft), PeerMessage::Gather, is_asked);
        self.connections.suspend(connection);
        self.advance_gather(Gather { command: GatherCommand::Keys(command), ..gather });
    }

    fn ask_peers(
        &mut self,
        connection: ConnectionId,
        topic: Topic,
        own_report: Bytes,
        message: impl Fn(GatherRequest) -> PeerMessage,
        is_asked: impl Fn(NodeId) -> bool,
    ) -> Gather {
        let (incarnation, id) = (self.env.session().incarnation, self.state.operation_ids.allocate());
        let request = GatherRequest { incarnation, id, sent_at: self.env.now(), topic };

        let members = self.raft.catalog().into_iter().flat_map(Catalog::active).map(|(node, _)| node);
        let awaited: OrdSet<NodeId> =
            members.filter(|node| is_asked(*node) && self.env.is_in_contact(*node)).collect();
        for node in &awaited {
            self.env.send(*node, &message(request));
        }
        let reports = OrdMap::from([(self.env.me(), own_report)]);
        let ticket = self.connections.ticket(connection, None);
        Gather { ticket, request, awaited, reports, command: GatherCommand::Reports }
    }

    /// Replies to a peer's request for a report.
    pub fn handle_gather_request(&mut self, from: NodeId, request: GatherRequest) {
        let report = self.report(request.topic);
        self.env.send(from, &PeerMessage::GatherReply { request, report });
    }

    /// Handles a peer's report. A status report that arrives too late is kept for the next gather.
    pub fn handle_gather_reply(&mut self, from: NodeId, request: GatherRequest, report: &[u8]) {
        if request.incarnation != self.env.session().incarnation {
            return;
        }
        // Copied so that the report doesn't keep the whole frame alive.
        let report = Bytes::copy_from_slice(report);
        let Gathers { pending, last_status, .. } = &mut self.state.gathers;
        if request.topic == Topic::Status
            && last_status.get(&from).is_none_or(|(sent_at, _)| *sent_at <= request.sent_at)
        {
            last_status.insert(from, (request.sent_at, report.clone()));
        }
        let Some(mut gather) = pending.remove(&request.id) else { return };
        if gather.request == request && gather.awaited.remove(&from) {
            gather.reports.insert(from, report);
        }
        self.advance_gather(gather);
    }

    /// Stops waiting for peers that are late or out of contact.
    pub(crate) fn tick_gathers(&mut self) {
        for mut gather in std::mem::take(&mut self.state.gathers.pending).into_values() {
            let has_time = self.env.now().since(gather.request.sent_at) < GATHER_TIMEOUT;
            gather.awaited.retain(|node| has_time && self.env.is_in_contact(*node));
            self.advance_gather(gather);
        }
    }

    /// Replies to the client, unless a report is still awaited.
    fn advance_gather(&mut self, gather: Gather) {
        if !gather.awaited.is_empty() {
            self.state.gathers.pending.insert(gather.request.id, gather);
            return;
        }
        match gather.command {
            GatherCommand::Reports => {
                self.state.gathers.reply_with_spliced_reports(self.connections, self.env, self.raft, &gather)
            }
            GatherCommand::Clients(merge, protocol) => {
                let mut reply = Vec::new();
                merge(
                    &gather.reports.into_values().collect::<Vec<_>>(),
                    &mut Writer::new(&mut reply, protocol),
                );
                self.connections.reply(gather.ticket, &reply);
            }
            GatherCommand::Keys(command) => {
                self.reply_with_reports(gather.ticket, command, gather.reports.into_values())
            }
        }
    }
}
