//! A front end for unit tests. The node has no replica, no peer and no disk, so nothing answers its requests.

use crate::connection::{ClientOption, Connections};
use crate::frontend::{Frontend, FrontendState};
use available::Replicator;
use backup::Backups;
use base::{Duration, GroupId, NodeId, Outbox, SessionId, Time, UnixMillis};
use coordinator::Coordinator;
use env::api::{ClientId, Config, Effect};
use env::request::ConnectionId;
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Protocol;

/// The id of the fixture's first client.
pub(crate) const CLIENT: ClientId = ClientId(1);

/// The state and the layers that the handles borrow.
pub(crate) struct Fixture {
    pub(crate) state: FrontendState,
    pub(crate) connections: Connections,
    pub(crate) env: Env,
    pub(crate) raft: MultiRaft,
    coordinator: Coordinator,
    available: Replicator,
    backups: Backups,
}

impl Fixture {
    /// Returns a new fixture, and the connection of `CLIENT`.
    pub(crate) fn new() -> (Self, ConnectionId) {
        let (node, now, wall) = (NodeId(1), Time::default(), UnixMillis(1_000_000));
        let mut env = Env::new(Config::default(), SessionId { node, incarnation: 1 }, now, wall);
        let mut connections = Connections::new(env.config());
        let identity = storage::Identity { cluster: 1, node, incarnation: 1, settings: Default::default() };
        let io = &mut Io::new(&mut env, &mut connections);
        let mut fixture = Self {
            raft: MultiRaft::new(io, &identity, Default::default(), Vec::new()),
            state: FrontendState::new(env.config(), now, wall),
            coordinator: Coordinator::new(&env),
            available: Replicator::new(&env),
            backups: Backups::default(),
            connections,
            env,
        };
        fixture.raft.ensure_group(&fixture.env, GroupId(1));
        let connection = fixture.connect(CLIENT);
        (fixture, connection)
    }

    pub(crate) fn frontend(&mut self) -> Frontend<'_> {
        let Self { state, connections, env, raft, coordinator, available, backups } = self;
        Frontend::new(state, connections, env, raft, coordinator, available, backups)
    }

    /// Connects a client that speaks RESP3.
    pub(crate) fn connect(&mut self, id: ClientId) -> ConnectionId {
        self.frontend().handle_client_connected(id, "127.0.0.1:1".into(), true, false);
        let connection = self.connections.find(id).expect("the client was accepted");
        self.connections.get(connection).expect("it is open").set(ClientOption::Protocol(Protocol::Resp3));
        connection
    }

    pub(crate) fn advance_ms(&mut self, millis: u64) {
        self.env.set_now(self.env.now() + Duration::from_millis(millis));
        self.connections.set_now(&self.env);
    }

    pub(crate) fn is_suspended(&self, connection: ConnectionId) -> bool {
        self.connections.at(connection).is_some_and(|client| client.is_suspended())
    }

    /// Takes the output of all clients, with a space in place of each line ending.
    pub(crate) fn take_output(&mut self) -> String {
        let (mut out, mut text) = (Outbox::new(), String::new());
        self.frontend().flush_replies(&mut out);
        for effect in out.drain() {
            if let Effect::Send { bytes, .. } = effect {
                text.push_str(&String::from_utf8_lossy(&bytes));
            }
        }
        text.trim_end().replace("\r\n", " ")
    }
}

/// The command and the arguments of a line of words.
pub(crate) fn parse(line: &str) -> (&'static command::Spec, Vec<&[u8]>) {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    (command::resolve(&args).expect("the line is a command"), args)
}
