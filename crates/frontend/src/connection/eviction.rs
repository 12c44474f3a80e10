//! Client eviction (`maxmemory-clients`) and the idle timeout. While this node's clients together use more
//! memory than the limit, the largest is disconnected. Clients with CLIENT NO-EVICT are exempt.

use crate::frontend::Frontend;
use base::{Duration, Time};
use catalog::memory::MemorySize;
use env::api::{ClientId, Effect, Level};

/// The interval at which idle clients are looked for.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Large replies can fill the memory between two ticks, so the limit is also enforced after this much output.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;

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
    /// Like `evict_clients`, if much has been sent since.
    #[inline]
    pub(super) fn evict_clients_after_output(&mut self) {
        if self.connections.unchecked_bytes >= UNCHECKED_BYTES_MAX {
            self.evict_clients();
        }
    }

    /// Disconnects the largest clients until the rest fit the limit. As in Redis, replicas and SYNC clients
    /// are exempt.
    pub(crate) fn evict_clients(&mut self) {
        self.connections.unchecked_bytes = 0;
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
        let mut clients: Vec<(u64, ClientId)> =
            open.map(|client| (client.memory_bytes() as u64, client.id)).collect();
        let mut total: u64 = clients.iter().map(|(bytes, _)| bytes).sum();
        clients.sort_unstable();
        while total > limit
            && let Some((bytes, id)) = clients.pop()
        {
            total -= bytes;
            self.env.counters_mut().clients_evicted += 1;
            self.env.log(
                Level::Warn,
                format!("disconnecting a client that uses {bytes} bytes: all clients together use more than {limit} (maxmemory-clients)"),
            );
            self.handle_client_closed(id);
            self.env.emit(Effect::Abort { client: id });
        }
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
                self.close_after_reply(connection);
            }
        }
    }
}
