//! WAIT and WAITAOF on available and local databases, whose writes are acknowledged before they are
//! replicated or synced. In a consistent database both commands reply at once.

use crate::args::require_number;
use crate::connection::Connections;
use crate::connection::reply::{CommandResult, Reply};
use available::Replicator;
use base::{Dot, Duration, Time};
use bytes::Bytes;
use catalog::state::databases::{is_available, is_consistent};
use command::families::server::{check_waitaof, write_waitaof_reply};
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket};
use env::wal::DiskWrite;
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::number::parse_integer;
use std::borrow::Cow;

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

/// A handle that runs WAIT and WAITAOF.
#[derive(Debug)]
pub struct WaitCommands<'a> {
    pub(crate) waits: &'a mut Waits,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) available: &'a mut Replicator,
}

impl WaitCommands<'_> {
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
        self.waits.replicas.push(Wait { ticket, replicas, until, through });
        self.waits.next_query = self.env.now();
        self.poll_replica_waits();
    }

    /// Ends a client's WAIT now, with `reply` or else the current count. Returns false if it wasn't waiting.
    pub(crate) fn end_replica_wait(&mut self, client: ClientId, reply: Option<Bytes>) -> bool {
        let now = self.env.now();
        let waits = &mut self.waits.replicas;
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
        if self.waits.replicas.is_empty() {
            return;
        }
        let now = self.env.now();
        let Some(newest) = self.available.newest_local_write(self.raft) else {
            // The local group is still loading. A deadline left in the past would keep the node busy.
            self.waits.next_query = now + QUERY_INTERVAL;
            return;
        };
        for mut wait in std::mem::take(&mut self.waits.replicas) {
            // After a change of its CRDT origin, this node has rewritten all its writes under the new one.
            if wait.through.origin != newest.origin {
                wait.through = newest;
            }
            let count = self.available.replicas_having(self.env, self.raft, wait.through);
            if count >= wait.replicas || wait.until.is_some_and(|until| until <= now) {
                self.connections.reply(wait.ticket, format!(":{count}\r\n").as_bytes());
            } else if self.connections.of(wait.ticket).is_some() {
                self.waits.replicas.push(wait);
            }
        }
        if !self.waits.replicas.is_empty() && now >= self.waits.next_query {
            self.waits.next_query = now + QUERY_INTERVAL;
            self.available.query_version_vectors(&mut Io::new(self.env, self.connections), self.raft);
        }
    }

    /// Replies to a client's WAITAOF once all earlier writes are synced, or with zeros at the deadline
    /// `until`.
    pub(crate) fn wait_for_local_sync(&mut self, ticket: ReplyTicket, until: Option<Time>) {
        self.waits.syncs.push((ticket, until));
        self.env.sync_disk(DiskWrite::Client(ticket));
    }

    /// Completes a client's WAITAOF after the sync, unless it has been answered already.
    pub fn handle_local_sync(&mut self, ticket: ReplyTicket) {
        if let Some(at) = self.waits.syncs.iter().position(|wait| wait.0 == ticket) {
            self.waits.syncs.swap_remove(at);
            self.connections.reply(ticket, WAITAOF_SYNCED);
        }
    }

    /// Ends a client's WAITAOF with `reply`, or else the timeout reply. Returns whether it was waiting.
    pub(crate) fn cancel_sync_wait(&mut self, client: ClientId, reply: Option<&Bytes>) -> bool {
        let Some(at) = self.waits.syncs.iter().position(|wait| wait.0.client() == client) else {
            return false;
        };
        let (ticket, _) = self.waits.syncs.remove(at);
        self.connections.reply(ticket, reply.map_or(WAITAOF_UNSYNCED, |reply| reply));
        true
    }

    /// Times out the clients in WAITAOF.
    pub(crate) fn tick_sync_waits(&mut self) {
        let now = self.env.now();
        for (ticket, _) in
            self.waits.syncs.extract_if(.., |(_, until)| until.is_some_and(|until| until <= now))
        {
            self.connections.reply(ticket, WAITAOF_UNSYNCED);
        }
    }

    /// WAIT. All earlier commands of the connection are acknowledged by now, so in a consistent database they
    /// are durable on a quorum. The gateway doesn't learn when the other replicas get them, so it replies at
    /// once with the guaranteed count. WAIT really waits only in an available database.
    pub(crate) fn wait_command(
        &mut self,
        connection: ConnectionId,
        replicas: &[u8],
        timeout: &[u8],
    ) -> CommandResult {
        let replicas = require_number::<i64>(replicas)?;
        let deadline = parse_deadline(self.env.now(), timeout)?;
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let index = client.database();
        if self.raft.database(index).is_some_and(is_available) {
            self.begin_replica_wait(connection, replicas.max(0) as usize, deadline);
            return Ok(());
        }
        let guaranteed =
            self.raft.database(index).map_or(0, |database| self.raft.leaders().guaranteed_replicas(database));
        self.reply(connection).with(|reply| reply.count(guaranteed as u64));
        Ok(())
    }

    pub(crate) fn waitaof_command(
        &mut self,
        connection: ConnectionId,
        own: &[u8],
        replicas: &[u8],
        timeout: &[u8],
    ) -> CommandResult {
        check_waitaof(own, replicas)?;
        let deadline = parse_deadline(self.env.now(), timeout)?;
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let (index, is_assembling) = (client.database(), client.is_assembling());
        let disks = match self.raft.database(index) {
            None => self.raft.leaders().guaranteed_disks() as u64,
            Some(database) if is_assembling || is_consistent(database) => {
                self.raft.leaders().acked_disks(self.env, database)
            }
            Some(_) => {
                // Only the local disk can be vouched for, and it may not be synced yet.
                let ticket = self.connections.ticket(connection, None);
                self.wait_for_local_sync(ticket, deadline);
                return Ok(());
            }
        };
        self.reply(connection).with(|reply| write_waitaof_reply(disks, reply));
        Ok(())
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

/// Converts a timeout argument in milliseconds to a deadline. 0 means no deadline.
fn parse_deadline(now: Time, timeout: &[u8]) -> Result<Option<Time>, Cow<'static, str>> {
    let timeout = parse_integer(timeout).ok_or("ERR timeout is not an integer or out of range")?;
    let timeout = u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?;
    Ok((timeout > 0).then(|| now + Duration::from_millis(timeout)))
}

#[cfg(test)]
mod tests {
    use crate::testing::Fixture;
    use base::Duration;

    #[test]
    fn waitaof_reports_the_local_disk_only_if_the_sync_ends_in_time() {
        for (sync_ms, reply) in [(9, "*2 :1 :0"), (10, "*2 :0 :0")] {
            let (mut node, connection) = Fixture::new();
            let (ticket, until) =
                (node.connections.ticket(connection, None), node.env.now() + Duration::from_millis(10));
            node.frontend().wait_commands().wait_for_local_sync(ticket, Some(until));
            node.advance_ms(sync_ms);
            node.frontend().wait_commands().tick_sync_waits();
            node.frontend().wait_commands().handle_local_sync(ticket);
            assert_eq!(node.take_output(), reply);
        }
    }
}
