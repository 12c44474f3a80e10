//! Intervals, timeouts and limits. With the defaults, all nodes detect a crash in about four seconds, a delta
//! takes one hop per factor of six in cluster size, and a lost delta arrives about a quarter of a second
//! later.

use base::{Duration, NodeId};

/// Gossip settings of one node. They may differ between nodes.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The random seed.
    pub seed: u64,

    /// The interval between failure detector probes.
    pub probe_every: Duration,
    /// An unanswered probe is retried after this time. The first retry also uses indirect probes.
    pub probe_timeout: Duration,
    /// The number of peers asked for an indirect probe.
    pub indirect_probes: usize,
    /// A member is declared dead after this much silence, provided that other members have replied meanwhile.
    pub failure_timeout: Duration,
    /// Multiplies `failure_timeout` if no other member has replied either, since this node is then probably
    /// isolated or slow.
    pub isolated_factor: u32,
    /// The interval between probes of dead members.
    pub dead_probe_every: Duration,
    /// The number of dead members probed per interval.
    pub dead_probes: usize,
    /// The maximum number of pending probes. Further probes are skipped.
    pub probes_max: usize,

    /// Up to this cluster size, each node pushes its deltas directly to all others.
    pub star_nodes_max: usize,
    /// The number of children per node in the broadcast trees of larger clusters.
    pub fanout: usize,
    /// The number of neighbours to which deltas are announced.
    pub neighbours: usize,
    /// The minimum interval between pushes. A lone delta is sent immediately. The deltas of a busy node share
    /// a message, and one disk write at the receiver.
    pub push_every: Duration,
    /// How long announcements are batched.
    pub announce_delay: Duration,
    /// How long to wait for an announced delta before pulling it.
    pub graft_timeout: Duration,
    /// How long to wait for a pulled delta before trying another peer.
    pub request_timeout: Duration,
    /// A delta counts as lost if it isn't in the source this long after
    /// [`Effect::Deliver`](crate::Effect::Deliver).
    pub apply_timeout: Duration,
    /// The size of the buffer of recent deltas, which serves pulls.
    pub recent_bytes_max: usize,
    /// The maximum number of announcements waiting for their deltas. Anti-entropy covers any that are
    /// dropped.
    pub announcements_max: usize,
    /// The size limit for the deltas in one message, unless a single delta is larger.
    pub message_bytes_max: usize,

    /// The interval between context comparisons with a random peer.
    pub compare_every: Duration,
    /// The interval between comparisons with peers that have just come back.
    pub rejoin_compare_every: Duration,
    /// The minimum interval between repairs triggered by a rejected delivery, since the repair may be
    /// rejected too.
    pub rejected_repair_every: Duration,
    /// The number of parts into which a range is divided.
    pub parts: usize,
    /// The maximum number of ranges in one `Divide` request.
    pub ranges_max: usize,
    /// A range with at most this many entries is fetched instead of divided.
    pub small_range_entries: u64,
    /// A range with at most this many entries is fetched instead of divided, if it is empty locally or nearly
    /// all of it differs.
    pub fresh_range_entries: u64,
    /// The maximum number of range requests in flight.
    pub requests_max: usize,
    /// The maximum number of range requests in flight to one peer.
    pub requests_to_one_max: usize,
    /// The maximum number of sources of a bulk repair.
    pub sources_max: usize,
    /// A peer qualifies as an extra source if it is within this many changes of the first, and within one
    /// change per hundred entries.
    pub source_lag_max: u64,
    /// Fetching pauses while this many bytes wait to be applied.
    pub backlog_bytes_max: usize,
    /// The timeout for a range request, and for the deltas that were written during a repair.
    pub range_timeout: Duration,
}

impl Config {
    /// Sihai's defaults.
    pub fn new(me: NodeId, seed: u64) -> Self {
        let ms = Duration::from_millis;
        Self {
            me,
            seed,
            probe_every: ms(500),
            probe_timeout: ms(500),
            indirect_probes: 3,
            failure_timeout: ms(3_000),
            isolated_factor: 3,
            dead_probe_every: ms(1_000),
            dead_probes: 3,
            probes_max: 256,
            star_nodes_max: 8,
            fanout: 6,
            neighbours: 3,
            push_every: ms(10),
            announce_delay: ms(50),
            graft_timeout: ms(100),
            request_timeout: ms(250),
            apply_timeout: ms(5_000),
            recent_bytes_max: 16 << 20,
            announcements_max: 1_000,
            message_bytes_max: 1 << 20,
            compare_every: ms(1_000),
            rejoin_compare_every: ms(100),
            rejected_repair_every: ms(4_000),
            parts: 8,
            ranges_max: 64,
            small_range_entries: 16,
            fresh_range_entries: 10_000,
            requests_max: 8,
            requests_to_one_max: 4,
            sources_max: 4,
            source_lag_max: 10_000,
            backlog_bytes_max: 16 << 20,
            range_timeout: ms(3_000),
        }
    }
}
