//! The connection over which MIGRATE sends keys to another server.

use client::connection::Connection;
use node::api::MigrateOutcome;
use std::time::Duration;

/// Sends MIGRATE's `requests` to another server and collects that many `replies`.
pub(crate) fn send_migration(
    address: &str,
    timeout: Duration,
    requests: &[u8],
    replies: usize,
) -> MigrateOutcome {
    let Ok(mut connection) = Connection::open(address, None, timeout) else {
        return MigrateOutcome::Unreachable;
    };
    let mut received = Vec::new();
    let mut exchange = || {
        connection.send(requests)?;
        (0..replies).try_for_each(|_| connection.receive_raw(&mut received))
    };
    match exchange() {
        Ok(()) => MigrateOutcome::Complete(received),
        Err(_) => MigrateOutcome::Interrupted(received),
    }
}
