//! The Redis replicas that follow this node, as `INFO replication` shows them.

/// One `slaveN` line of `INFO replication`.
#[derive(Clone, Debug)]
pub struct FollowerStatus {
    /// The replica's host.
    pub host: String,
    /// The replica's listening port.
    pub port: u16,
    /// `wait_bgsave`, `send_bulk` or `online`, as in Redis.
    pub state: &'static str,
    /// The offset of the replica's last ACK; 0 before the first ACK.
    pub offset: u64,
    /// Seconds since the replica's last ACK; 0 until the replica is online.
    pub lag_s: u64,
}

/// A Redis replica that is refused, because it isn't known to support a feature of the data.
#[derive(Clone, Debug)]
pub struct StoppedFollower {
    /// The replica's host.
    pub host: String,
    /// The replica's listening port.
    pub port: u16,
    /// The feature, and the remedy.
    pub reason: String,
}

impl StoppedFollower {
    /// A sentence for the operator.
    pub fn warning(&self) -> String {
        format!(
            "the attached replica {}:{} is stopped, and its data is out of date: {}",
            self.host, self.port, self.reason
        )
    }
}

/// The data of `INFO replication`.
#[derive(Clone, Debug, Default)]
pub struct ReplicationStatus {
    /// The clients that are attached as replicas.
    pub followers: Vec<FollowerStatus>,
    /// The replicas that can't follow.
    pub stopped: Vec<StoppedFollower>,
    /// The sum of the applied indexes when the stream began, if it is running.
    pub base_offset: Option<u64>,
    /// The bytes that the stream has carried.
    pub streamed_bytes: u64,
}

impl ReplicationStatus {
    /// `master_repl_offset`, which never goes back: it counts the stream's bytes while the stream runs,
    /// and log entries otherwise.
    pub fn offset(&self, applied_entries: u64) -> u64 {
        self.streamed_bytes + self.base_offset.unwrap_or(applied_entries)
    }
}
