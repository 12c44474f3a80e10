//! Client connections: ordered and reliable, and closed only by one of their ends.

use super::{Event, MILLI, Program, World};
use crate::workload::ClientEffect;
use base::{OrdMap, OrdSet};
use bytes::Bytes;
use node::api::{ClientId, Input};
use std::collections::VecDeque;
use storage::memory::INJECTED_FAULT;

/// The longest that the driver may take to report a half-closed connection as closed.
const HALF_CLOSE_MAX: u64 = 6_000 * MILLI;

/// All client connections.
#[derive(Debug)]
pub(super) struct Connections {
    open: OrdMap<u64, Connection>,
    /// Each client's current connection.
    current: Vec<Option<u64>>,
    /// The connections that their clients have closed, with the client of each.
    closed_by_client: OrdMap<u64, usize>,
    /// The operator's connections, with the replies so far.
    pub(super) operator: OrdMap<u64, Vec<u8>>,
    /// The operator's connections whose clients don't read their replies.
    pub(super) stalled: OrdSet<u64>,
}

#[derive(Debug)]
struct Connection {
    client: usize,
    host: usize,
    /// The incarnation of the process that the connection leads to.
    incarnation: u64,
    /// The latest scheduled arrival at the host and at the client.
    arrives: [u64; 2],
    /// When the connection last waited for admission or memory. The time allowed for a reply counts from
    /// then.
    waited_at: u64,
    reading: bool,
    buffered: VecDeque<Bytes>,
}

impl Connections {
    pub(super) fn new(clients: usize) -> Self {
        Self {
            open: OrdMap::new(),
            current: vec![None; clients],
            closed_by_client: OrdMap::new(),
            operator: OrdMap::new(),
            stalled: OrdSet::new(),
        }
    }

    pub(super) fn record_waiting(&mut self, clients: Vec<ClientId>, now: u64) {
        clients.into_iter().for_each(|id| _ = self.open.entry(id.0).and_modify(|it| it.waited_at = now));
    }
}

impl<P: Program> World<P> {
    pub(super) fn run_client_effects(&mut self) {
        while !self.client_effects.is_empty() {
            for effect in std::mem::take(&mut self.client_effects) {
                match effect {
                    ClientEffect::Connect { client, host } => self.connect(client, host),
                    ClientEffect::Send { client, bytes, may_split } => self.send(client, bytes, may_split),
                    ClientEffect::Disconnect { client } => self.disconnect(client),
                    ClientEffect::Timer { client, at, token } => {
                        self.queue.schedule(at, Event::ClientTimer { client, token })
                    }
                }
            }
        }
    }

    fn client_latency(&mut self) -> u64 {
        let rng = &mut self.rngs.network;
        rng.between(20, 300) * 1_000 + if rng.chance(1, 300) { rng.below(30) * MILLI } else { 0 }
    }

    /// The arrival time of something sent now on a connection, after everything sent before.
    fn arrival(&mut self, connection: u64, side: usize) -> u64 {
        let at = self.now + self.client_latency();
        let Some(this) = self.connections.open.get_mut(&connection) else { return at };
        this.arrives[side] = at.max(this.arrives[side] + 1);
        this.arrives[side]
    }

    fn connect(&mut self, client: usize, host: usize) {
        let id = self.next_id();
        self.connections.current[client] = Some(id);
        let Some(incarnation) = self.hosts[host].process.as_ref().map(|process| process.incarnation) else {
            let at = self.now + self.client_latency();
            return self.queue.schedule(at, Event::ClientClosed { client, connection: id });
        };
        let connection = Connection {
            client,
            host,
            incarnation,
            arrives: [0; 2],
            waited_at: 0,
            reading: true,
            buffered: VecDeque::new(),
        };
        self.connections.open.insert(id, connection);
        let there = self.arrival(id, 0);
        self.queue.schedule(there, Event::ClientOpened { connection: id });
        let back = there + self.client_latency();
        if let Some(connection) = self.connections.open.get_mut(&id) {
            connection.arrives[1] = back;
        }
        self.queue.schedule(back, Event::ClientConnected { connection: id });
    }

    /// The host of a connection, if the process that it leads to is still running.
    fn live_host(&mut self, connection: u64) -> Option<usize> {
        let Connection { host, incarnation, .. } = *self.connections.open.get(&connection)?;
        self.process(host, incarnation).map(|_| host)
    }

    pub(super) fn handle_client_opened(&mut self, connection: u64) {
        if let Some(host) = self.live_host(connection) {
            let client = self.connections.open[&connection].client;
            let address = format!("10.0.1.{}:{}", client + 1, 1_024 + connection % 60_000);
            self.inject(
                host,
                Input::Connected {
                    client: ClientId(connection),
                    address,
                    loopback: true,
                    is_sentinel: false,
                },
            );
        }
    }

    pub(super) fn handle_client_connected(&mut self, connection: u64) {
        let Some(client) = self.connections.open.get(&connection).map(|this| this.client) else { return };
        if self.connections.current[client] == Some(connection) {
            self.workload.handle_connected(client, self.now, &mut self.client_effects);
        }
    }

    fn send(&mut self, client: usize, bytes: Vec<u8>, may_split: bool) {
        let Some(connection) = self.connections.current[client] else { return };
        self.trace_client(connection, "sends to", &bytes);
        let mut bytes = Bytes::from(bytes);
        // Occasionally split the bytes into two segments.
        if may_split && bytes.len() > 1 && self.rngs.network.chance(1, 8) {
            let cut = self.rngs.network.between(1, bytes.len() as u64) as usize;
            let first = bytes.split_to(cut);
            let at = self.arrival(connection, 0);
            self.queue.schedule(at, Event::ClientSent { connection, bytes: first });
        }
        let at = self.arrival(connection, 0);
        self.queue.schedule(at, Event::ClientSent { connection, bytes });
    }

    fn trace_client(&mut self, connection: u64, verb: &str, bytes: &[u8]) {
        if let Some(&Connection { client, host, .. }) = self.connections.open.get(&connection)
            && self.settings.traced_client == Some(client)
        {
            let text = String::from_utf8_lossy(bytes).replace("\r\n", " ");
            self.log(|| format!("client {client} {verb} host {host}: {text}"));
        }
    }

    pub(super) fn handle_client_sent(&mut self, connection: u64, bytes: Bytes) {
        let Some(host) = self.live_host(connection) else { return };
        let Some(this) = self.connections.open.get_mut(&connection) else { return };
        if this.reading {
            self.inject(host, Input::Received { client: ClientId(connection), bytes });
        } else {
            this.buffered.push_back(bytes);
        }
    }

    pub(super) fn set_reading(&mut self, host: usize, client: ClientId, on: bool) {
        let Some(this) = self.connections.open.get_mut(&client.0) else { return };
        this.reading = on;
        if on {
            for bytes in std::mem::take(&mut this.buffered) {
                self.inject(host, Input::Received { client, bytes });
            }
        }
    }

    /// The client closes its connection.
    fn disconnect(&mut self, client: usize) {
        let Some(connection) = self.connections.current[client].take() else { return };
        let at = self.arrival(connection, 0);
        self.connections.closed_by_client.insert(connection, client);
        if let Some(Connection { host, incarnation, .. }) = self.connections.open.remove(&connection) {
            self.queue.schedule(at, Event::ClientGone { connection, host, incarnation, half_closed: false });
        }
    }

    /// Tells the node of a client's disconnect, either as a close or as a half-close with the close following
    /// later. `half_closed` is true if the half-close has been delivered already.
    pub(super) fn handle_client_gone(
        &mut self,
        connection: u64,
        host: usize,
        incarnation: u64,
        half_closed: bool,
    ) {
        if self.process(host, incarnation).is_none() {
            return;
        }
        let client = ClientId(connection);
        if half_closed || self.rngs.network.chance(1, 2) {
            self.inject(host, Input::Closed { client });
        } else {
            self.inject(host, Input::ReadClosed { client });
            let at = self.now + self.rngs.network.below(HALF_CLOSE_MAX);
            self.queue.schedule(at, Event::ClientGone { connection, host, incarnation, half_closed: true });
        }
    }

    pub(super) fn reply(&mut self, host: usize, client: ClientId, bytes: Bytes) {
        if let Some(replies) = self.connections.operator.get_mut(&client.0) {
            replies.extend_from_slice(&bytes);
            let bytes = replies.len();
            if self.connections.stalled.contains(&client.0) {
                self.inject(host, Input::Backlog { client, bytes });
            }
        } else if self.live_host(client.0) == Some(host) {
            if self.reports_unreadable_only_copy(host, &bytes) {
                return self.abandon_connection(client.0, &bytes);
            }
            let mut at = self.arrival(client.0, 1);
            if self.hosts[host].grey.has_slow_readers {
                at = self.read_slowly(host, client, at);
                self.connections.open.entry(client.0).and_modify(|this| this.arrives[1] = at);
            }
            self.queue.schedule(at, Event::Replied { connection: client.0, bytes });
        } else {
            self.record_undelivered(client.0, &bytes);
        }
    }

    /// Whether these replies report an unreadable cold value, and the cluster's only disk was made to fail.
    /// If there is another copy or another cause, the error is left to the checkers, which reject it.
    fn reports_unreadable_only_copy(&self, host: usize, replies: &[u8]) -> bool {
        (self.hosts.len(), self.hosts[host].disks.len()) == (1, 1)
            && self.hosts[host].disk_state.failing
            && String::from_utf8_lossy(replies)
                .contains(&format!("can't be read from the disk ({INJECTED_FAULT})"))
    }

    /// Makes a client disconnect instead of reading these replies, so that their outcomes count as unknown.
    fn abandon_connection(&mut self, connection: u64, replies: &[u8]) {
        base::mark!("only_copy_is_unreadable");
        let client = self.connections.open[&connection].client;
        self.disconnect(client);
        self.record_undelivered(connection, replies);
        self.workload.handle_closed(client, self.now, &mut self.client_effects);
    }

    /// Records a reply to a client that had disconnected. The node considers it delivered.
    fn record_undelivered(&mut self, connection: u64, bytes: &[u8]) {
        if let Some(&client) = self.connections.closed_by_client.get(&connection) {
            self.workload.handle_undelivered(client, bytes);
        }
    }

    pub(super) fn handle_replied(&mut self, connection: u64, bytes: &[u8]) {
        let Some(client) = self.connections.open.get(&connection).map(|this| this.client) else {
            return self.record_undelivered(connection, bytes);
        };
        if self.connections.current[client] == Some(connection) {
            self.trace_client(connection, "receives from", bytes);
            self.workload.handle_received(client, bytes, self.now, &mut self.client_effects);
        }
    }

    /// The node closes the connection.
    pub(super) fn close_client(&mut self, client: ClientId) {
        self.attached.link.take_if(|link| link.client() == client);
        let Some(this) = self.connections.open.get(&client.0).map(|this| this.client) else { return };
        let at = self.arrival(client.0, 1);
        self.queue.schedule(at, Event::ClientClosed { client: this, connection: client.0 });
    }

    /// Closes all client connections of a process that has ended.
    pub(super) fn close_clients_of(&mut self, host: usize) {
        self.attached.link.take_if(|link| link.host == host);
        let left: Vec<(u64, usize)> = self
            .connections
            .open
            .iter()
            .filter(|(_, connection)| connection.host == host)
            .map(|(&id, connection)| (id, connection.client))
            .collect();
        for (connection, client) in left {
            let at = self.arrival(connection, 1);
            self.queue.schedule(at, Event::ClientClosed { client, connection });
        }
    }

    pub(super) fn handle_client_closed(&mut self, client: usize, connection: u64) {
        self.connections.open.remove(&connection);
        if self.connections.current[client] == Some(connection) {
            self.connections.current[client] = None;
            self.workload.handle_closed(client, self.now, &mut self.client_effects);
        }
    }

    pub(super) fn handle_client_timer(&mut self, client: usize, token: u64) {
        let connection = self.connections.current[client];
        let open = connection.and_then(|id| self.connections.open.get(&id));
        let stalled = open.map_or(u64::MAX, |&Connection { host, waited_at, .. }| {
            match self.hosts[host].paused_until {
                Some(_) => u64::MAX,
                None if self.hosts[host].grey.delays_replies() => u64::MAX,
                None => self.hosts[host].stalled_until.max(waited_at),
            }
        });
        self.workload.handle_timer(client, token, self.now, stalled, &mut self.client_effects);
    }
}
