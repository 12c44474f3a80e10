//! WAIT and WAITAOF on available and local databases, whose writes are acknowledged before they are
//! replicated or synced. In a consistent database both commands reply at once.

use crate::frontend::Frontend;
use base::{Dot, Duration, Time};
use bytes::Bytes;
use env::Io;
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket};
use env::wal::DiskWrite;

/// The interval at which peers' version vectors are queried while a client is in WAIT.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);

/// The WAITAOF reply when only this node is known to have synced the writes.
const WAITAOF_SYNCED: &[u8] = b"*2\r\n:1\r\n:0\r\n";

/// The WAITAOF reply when no node is known to have synced the writes.
const WAITAOF_UNSYNCED: &[u8] = b"*2\r\n:0\r\n:0\r\n";

/// The clients in WAIT or WAITAOF.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    replicas: Vec<Wait>,
    /// When the peers are next asked for their version vectors.
    next_query: Time,
    /// Clients in WAITAOF, with their deadlines.
    syncs: Vec<(ReplyTicket, Option<Time>)>,
}

/// A client in WAIT, until its writes have reached enough peers.
#[derive(Debug)]
struct Wait {
    ticket: ReplyTicket,
    replicas: usize,
    until: Option<Time>,
    /// The last write that the client waits for. Its sequence number is 0 if there is no such write.
    through: Dot,
}

impl Waits {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.replicas.first().map(|_| self.next_query)
    }
}

impl Frontend<'_> {
    /// Starts a WAIT: replies once the writes made through this node have reached `replicas` other hosts, or
    /// at `until`.
    pub(crate) fn begin_replica_wait(
        &mut self,
        connection: ConnectionId,
        replicas: usize,
        mut until: Option<Time>,
    ) {
        let ticket = self.connections.ticket(connection, None);
        if let Some(client) = self.connections.get(connection) {
            client.suspend();
            if client.is_assembling() || client.is_input_closed() {
                // Inside a transaction WAIT returns the current count, as in Redis. A client that has closed
                // its input doesn't wait either.
                until = Some(self.env.now());
            }
        }
        let through = self.available.newest_local_write(self.raft).unwrap_or_default();
        self.state.waits.replicas.push(Wait { ticket, replicas, until, through });
        self.state.waits.next_query = self.env.now();
        self.poll_replica_waits();
    }

    /// Ends a client's WAIT now, with `reply` or else the current count. Returns false if it wasn't waiting.
    pub(crate) fn end_replica_wait(&mut self, client: ClientId, reply: Option<Bytes>) -> bool {
        let now = self.env.now();
        let waits = &mut self.state.waits.replicas;
        let Some(at) = waits.iter().position(|wait| wait.ticket.client() == client) else { return false };
        match reply {
            Some(reply) => {
                let ticket = waits.remove(at).ticket;
                self.connections.reply(ticket, &reply);
            }
            None => {
                waits[at].until = Some(now);
                self.poll_replica_waits();
            }
        }
        true
    }

    /// Replies to the clients in WAIT whose writes have enough replicas, or whose deadline has passed.
    pub fn poll_replica_waits(&mut self) {
        if self.state.waits.replicas.is_empty() {
            return;
        }
        let now = self.env.now();
        let Some(newest) = self.available.newest_local_write(self.raft) else {
            // The local group is still loading. A deadline left in the past would keep the node busy.
            self.state.waits.next_query = now + QUERY_INTERVAL;
            return;
        };
        for mut wait in std::mem::take(&mut self.state.waits.replicas) {
            // After a change of its CRDT origin, this node has rewritten all its writes under the new one.
            if wait.through.origin != newest.origin {
                wait.through = newest;
            }
            let count = self.available.replicas_having(self.env, self.raft, wait.through);
            if count >= wait.replicas || wait.until.is_some_and(|until| until <= now) {
                self.connections.reply(wait.ticket, format!(":{count}\r\n").as_bytes());
            } else if self.connections.of(wait.ticket).is_some() {
                self.state.waits.replicas.push(wait);
            }
        }
        if !self.state.waits.replicas.is_empty() && now >= self.state.waits.next_query {
            self.state.waits.next_query = now + QUERY_INTERVAL;
            self.available.query_version_vectors(&mut Io::new(self.env, self.connections), self.raft);
        }
    }

    /// Replies to a client's WAITAOF once all earlier writes are synced, or with zeros at the deadline
    /// `until`.
    pub(crate) fn wait_for_local_sync(&mut self, ticket: ReplyTicket, until: Option<Time>) {
        self.state.waits.syncs.push((ticket, until));
        self.env.sync_disk(DiskWrite::Client(ticket));
    }

    /// Completes a client's WAITAOF after the sync, unless it has been answered already.
    pub fn handle_local_sync(&mut self, ticket: ReplyTicket) {
        if let Some(at) = self.state.waits.syncs.iter().position(|wait| wait.0 == ticket) {
            self.state.waits.syncs.swap_remove(at);
            self.connections.reply(ticket, WAITAOF_SYNCED);
        }
    }

    /// Ends a client's WAITAOF with `reply`, or else the timeout reply. Returns whether it was waiting.
    pub(crate) fn cancel_sync_wait(&mut self, client: ClientId, reply: Option<&Bytes>) -> bool {
        let Some(at) = self.state.waits.syncs.iter().position(|wait| wait.0.client() == client) else {
            return false;
        };
        let (ticket, _) = self.state.waits.syncs.remove(at);
        self.connections.reply(ticket, reply.map_or(WAITAOF_UNSYNCED, |reply| reply));
        true
    }

    /// Times out the clients in WAITAOF.
    pub(crate) fn tick_sync_waits(&mut self) {
        let now = self.env.now();
        for (ticket, _) in
            self.state.waits.syncs.extract_if(.., |(_, until)| until.is_some_and(|until| until <= now))
        {
            self.connections.reply(ticket, WAITAOF_UNSYNCED);
        }
    }
}
