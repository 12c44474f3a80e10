//! Client eviction (`maxmemory-clients`) and the idle timeout. While this node's clients together use more
//! memory than the limit, the largest is disconnected. Clients with CLIENT NO-EVICT are exempt.

use crate::frontend::Frontend;
use base::{Duration, Time};
use catalog::memory::MemorySize;
use env::api::{ClientId, Effect, Level};

/// The interval at which idle clients are looked for.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The timer of the search for idle clients.
#[derive(Debug)]
pub(crate) struct IdleCheck {
    next: Time,
}

impl IdleCheck {
    /// A timer that is due at `now`.
    pub(crate) fn new(now: Time) -> Self {
        Self { next: now }
    }
}

impl Frontend<'_> {
    /// Enforces `maxmemory-clients`. As in Redis, replicas and SYNC clients are exempt.
    pub(crate) fn evict_clients(&mut self) {
        let limits = self.raft.memory().limits();
        let limit = match limits.clients {
            MemorySize::Bytes(bytes) => bytes,
            MemorySize::Percent(percent) => limits.bytes / 100 * u64::from(percent),
        };
        if limit == 0 {
            return;
        }
        let open = self.connections.iter().filter(|client| !client.closing && !client.no_evict);
        let open = open.filter(|client| !self.state.sync.serves(client.id));
        let mut clients = Vec::from_iter(open.map(|client| (client.memory_bytes() as u64, client.id)));
        let mut total: u64 = clients.iter().map(|(bytes, _)| bytes).sum();
        if total > limit {
            clients.sort_unstable();
        }
        while total > limit
            && let Some((bytes, id)) = clients.pop()
        {
            total -= bytes;
            self.evict_client(id, bytes, format_args!("{limit} (maxmemory-clients)"));
        }
    }

    /// Disconnects a client that uses `bytes`, because all clients together exceed `limit`.
    pub(super) fn evict_client(&mut self, id: ClientId, bytes: u64, limit: std::fmt::Arguments<'_>) {
        self.env.counters_mut().clients_evicted += 1;
        self.env.log(
            Level::Warn,
            format!(
                "disconnecting a client that uses {bytes} bytes: all clients together use more than {limit}"
            ),
        );
        self.handle_client_closed(id);
        self.env.emit(Effect::Abort { client: id });
    }

    /// Closes connections that have been idle, with nothing pending, for longer than `timeout`.
    pub(crate) fn close_idle_clients(&mut self) {
        let (timeout, now) = (self.env.config().idle_timeout, self.env.now());
        if timeout == Duration::ZERO || now < self.state.idle_check.next {
            return;
        }
        self.state.idle_check.next = now + IDLE_CHECK_INTERVAL;
        let idle = self.connections.iter().filter(|client| {
            now.since(client.last_command_at.max(client.arrived)) > timeout
                && client.pending() == 0
                && !client.subscribed
                && !client.is_suspended()
                && !self.state.monitors.has(client.id)
                && !self.state.sync.stream().has(client.id)
        });
        for id in idle.map(|client| client.id).collect::<Vec<ClientId>>() {
            if let Some(connection) = self.connections.find(id) {
                self.invalidator().close_after_reply(connection);
            }
        }
    }
}
