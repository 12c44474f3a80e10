//! The actions that clients ask the simulation to perform.

/// An action that a client asks the simulation to perform.
#[derive(Debug)]
pub enum ClientEffect {
    /// Opens a connection.
    Connect {
        /// The client.
        client: usize,
        /// The host to connect to.
        host: usize,
    },
    /// Sends bytes on the client's connection.
    Send {
        /// The client.
        client: usize,
        /// The bytes.
        bytes: Vec<u8>,
        /// Whether the bytes may arrive in two segments.
        may_split: bool,
    },
    /// Closes the client's connection.
    Disconnect {
        /// The client.
        client: usize,
    },
    /// Schedules a call of [`super::Workload::handle_timer`].
    Timer {
        /// The client.
        client: usize,
        /// The time.
        at: u64,
        /// Identifies the timer.
        token: u64,
    },
}
