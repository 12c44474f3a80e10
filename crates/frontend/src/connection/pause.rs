//! CLIENT PAUSE: delays all commands of this node's clients, or only their writes.
//!
//! A pause is local to the node: other nodes' clients continue, and their writes are visible here. During a
//! pause, the shards that this node leads remove no keys on their own.

use super::Connections;
use crate::args::owned_args;
use base::{Duration, OrdSet, Time};
use bytes::Bytes;
use command::{Scope, Spec, id};
use coordinator::Coordinator;
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// The state of CLIENT PAUSE, and the clients that wait for the end of the pause.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// The end of the pause; `None` if there is none.
    until: Option<Time>,
    /// Reads are paused too.
    all: bool,
    waiting: OrdSet<ClientId>,
}

impl Pause {
    /// Whether clients are paused.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.until.is_some()
    }

    /// The number of waiting clients.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// True if this client waits for the pause to end.
    pub(super) fn is_waiting(&self, client: ClientId) -> bool {
        self.waiting.contains(&client)
    }

    /// Forgets a waiting client that has disconnected.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.waiting.remove(&client);
    }

    /// Begins a pause. If one is active, the later end and the stricter mode win.
    fn begin(&mut self, until: Time, all: bool) {
        self.until = Some(self.until.map_or(until, |before| before.max(until)));
        self.all |= all;
    }

    /// True if a command must wait for the pause to end. The command is then parsed again.
    pub(crate) fn must_pause(
        &mut self,
        connections: &mut Connections,
        raft: &MultiRaft,
        coordinator: &mut Coordinator,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> bool {
        let Some(client) = connections.get(connection) else { return false };
        let id = client.id;
        let changes = match spec.id {
            id::EXEC => {
                let commands = client.transaction.commands().to_vec();
                commands.iter().any(|(spec, args)| may_replicate(raft, coordinator, spec, args))
            }
            _ if spec.scope == Scope::Script => may_replicate(raft, coordinator, spec, &owned_args(args)),
            _ => may_replicate(raft, coordinator, spec, &[]),
        };
        if !self.all && !changes {
            return false;
        }
        connections.suspend(connection);
        self.waiting.insert(id);
        true
    }

    /// CLIENT PAUSE.
    pub(crate) fn pause_clients(&mut self, env: &Env, raft: &mut MultiRaft, millis: u64, all: bool) {
        self.begin(env.now() + Duration::from_millis(millis), all);
        raft.timers_mut().set_expiry_paused(true);
    }

    /// Ends the pause, by CLIENT UNPAUSE or timeout, and resumes the waiting clients.
    pub(crate) fn end_pause(&mut self, connections: &mut Connections, env: &Env, raft: &mut MultiRaft) {
        let now = env.now();
        raft.timers_mut().set_expiry_paused(false);
        for id in std::mem::take(self).waiting {
            let Some(connection) = connections.find(id) else { continue };
            if let Some(client) = connections.get(connection) {
                // The pause doesn't count towards the command's latency or timeout.
                client.arrived = now;
            }
            connections.resume(connection);
        }
    }

    /// Ends a pause that has expired.
    pub(crate) fn tick(&mut self, connections: &mut Connections, env: &Env, raft: &mut MultiRaft) {
        if self.until.is_some_and(|until| until <= env.now()) {
            self.end_pause(connections, env, raft);
        }
    }
}

/// True if CLIENT PAUSE WRITE delays the command. As in Redis, it delays the commands that may be
/// propagated to replicas, including scripts that aren't declared read-only.
fn may_replicate(raft: &MultiRaft, coordinator: &mut Coordinator, spec: &Spec, args: &[Bytes]) -> bool {
    match spec.scope {
        Scope::Script if spec.is_readonly() => false,
        Scope::Script => coordinator.resolve_script(raft, spec, args).is_ok_and(|code| !code.is_read_only),
        _ => spec.is_write() || spec.is_publish() || spec.id == id::PFCOUNT,
    }
}

#[cfg(test)]
mod tests {
    use super::Pause;
    use crate::testing::Fixture;

    #[test]
    fn overlapping_pauses_keep_the_later_end_and_the_stricter_mode() {
        let ((mut node, _), mut pause) = (Fixture::new(), Pause::default());
        pause.pause_clients(&node.env, &mut node.raft, 20, true);
        pause.pause_clients(&node.env, &mut node.raft, 10, false);
        for is_on in [true, false] {
            node.advance_ms(10);
            pause.tick(&mut node.connections, &node.env, &mut node.raft);
            assert_eq!((pause.is_on(), pause.all), (is_on, is_on));
        }
    }
}
