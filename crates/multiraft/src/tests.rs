//! The surroundings in which unit tests run a component, without a cluster.

use crate::shared::{Context, Shared};
use base::{Core, Duration, GroupId, Membership, NodeId, Outbox, ReplicaId, SessionId, Time, UnixMillis};
use env::api::{ClientId, Config};
use env::request::{ConnectionId, Outcome, ReplyTicket, Waiter};
use env::{Env, ReplySink};
use keyspace::Keyspace;
use raft::{Effect, Input, Raft};
use shard::StateMachine;
use shard::state_machine::State;

pub(crate) const GROUP: GroupId = GroupId(1);

/// A component's surroundings, with clients that collect their replies.
pub(crate) struct TestNode {
    pub(crate) env: Env,
    pub(crate) shared: Shared,
    clients: Clients,
}

/// The replies to all commands, in the order of the commands.
#[derive(Default)]
struct Clients(Vec<Option<String>>);

impl ReplySink for Clients {
    fn record_cold_values(&mut self, _: ReplyTicket) {}

    fn reply(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        self.0[ticket.sequence() as usize].get_or_insert_with(|| String::from_utf8_lossy(reply).into_owned());
    }

    fn unsent_bytes(&self, _: ReplyTicket) -> usize {
        0
    }

    fn confirm_replies(&mut self, _: ReplyTicket) {}

    fn repeat_reads(&mut self, _: ReplyTicket) {}

    fn release_share(&mut self, _: ReplyTicket) {}

    fn suspend(&mut self, _: ReplyTicket) {}

    fn record_forwarded(&mut self, _: ReplyTicket, _: GroupId) {}

    fn is_suspended(&self, _: ReplyTicket) -> bool {
        false
    }

    fn is_connected(&self, _: ReplyTicket) -> bool {
        true
    }
}

impl TestNode {
    pub(crate) fn new() -> Self {
        let session = SessionId { node: NodeId(1), incarnation: 1 };
        let env = Env::new(Config::default(), session, Time::from_millis(1), UnixMillis(1));
        let mut shared = Shared::default();
        (0..2).for_each(|_| shared.leaders.add_group(env.now()));
        Self { env, shared, clients: Clients::default() }
    }

    pub(crate) fn context(&mut self) -> Context<'_> {
        Context { env: &mut self.env, replies: &mut self.clients, shared: &mut self.shared }
    }

    /// The waiter for a client's next command.
    pub(crate) fn command_of(&mut self, client: u32) -> Waiter {
        let sequence = self.clients.0.len() as u64;
        self.clients.0.push(None);
        Waiter::Client(ReplyTicket::new(
            ConnectionId::new(client),
            ClientId(client.into()),
            sequence,
            self.env.now(),
        ))
    }

    /// The replies up to the first that is missing.
    pub(crate) fn output(&self) -> String {
        self.clients.0.iter().map_while(Option::as_deref).collect()
    }

    pub(crate) fn wait_ms(&mut self, ms: u64) {
        self.env.set_now(self.env.now() + Duration::from_millis(ms));
    }

    /// Takes the outcomes that haven't gone straight to a client.
    pub(crate) fn outcomes(&mut self) -> Vec<(Waiter, Outcome)> {
        self.shared.completions.drain(..).map(|(_, waiter, outcome)| (waiter, outcome)).collect()
    }
}

pub(crate) fn id(node: u32) -> ReplicaId {
    ReplicaId { node: NodeId(node), generation: 1 }
}

pub(crate) fn empty_shard() -> StateMachine {
    StateMachine::new(State::Shard(Keyspace::new([1, 2])))
}

/// Node 1's replica of a group with these members, before any election.
pub(crate) fn follower(voters: &[u32], learners: &[u32]) -> Raft {
    let ids = |nodes: &[u32]| nodes.iter().copied().map(id).collect();
    let membership = Membership { voters: ids(voters), learners: ids(learners), ..Membership::default() };
    Raft::new(raft::Config::new(id(1), 1), raft::Recovered { membership, ..Default::default() }, Time::ZERO)
}

/// A sole voter that has elected itself, and has committed its first entry.
pub(crate) fn leader() -> Raft {
    let (mut raft, mut effects, now) = (follower(&[1], &[]), Outbox::new(), Time::from_millis(60_000));
    for _ in 0..4 {
        raft.flush(now, &mut effects);
        for effect in std::mem::take(&mut effects).drain() {
            if let Effect::Persist { token, .. } = effect {
                raft.step(now, Input::Persisted { token }, &mut effects);
            }
        }
    }
    assert!(raft.is_leader());
    raft
}
