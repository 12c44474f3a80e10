//! The memory limits and eviction policies that settings can name.

use keyspace::usage::LfuConfig;

/// The approximate overhead of a key. A limit with less than this left counts as reached.
pub const KEY_OVERHEAD_BYTES: u64 = 64;

/// A `maxmemory-policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionPolicy {
    /// The policy's name in CONFIG.
    pub name: &'static str,
    /// How victims are chosen. `None`: nothing is evicted, and commands that may add data are rejected.
    pub strategy: Option<EvictionStrategy>,
    /// Whether only keys with a TTL are evicted.
    pub volatile: bool,
}

/// How eviction victims are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionStrategy {
    /// At random.
    Random,
    /// The least recently used key of a random sample.
    Lru,
    /// The least frequently used key of a random sample.
    Lfu,
    /// The key that expires next.
    Ttl,
}

impl EvictionPolicy {
    /// `noeviction`.
    pub const NO_EVICTION: Self = Self { name: "noeviction", strategy: None, volatile: false };

    /// `allkeys-lfu`.
    pub const ALLKEYS_LFU: Self = Self::all_keys("allkeys-lfu", EvictionStrategy::Lfu);

    /// All policies, in Redis's order.
    pub const ALL: [Self; 8] = [
        Self::volatile_keys("volatile-lru", EvictionStrategy::Lru),
        Self::volatile_keys("volatile-lfu", EvictionStrategy::Lfu),
        Self::volatile_keys("volatile-random", EvictionStrategy::Random),
        Self::volatile_keys("volatile-ttl", EvictionStrategy::Ttl),
        Self::all_keys("allkeys-lru", EvictionStrategy::Lru),
        Self::ALLKEYS_LFU,
        Self::all_keys("allkeys-random", EvictionStrategy::Random),
        Self::NO_EVICTION,
    ];

    const fn all_keys(name: &'static str, strategy: EvictionStrategy) -> Self {
        Self { name, strategy: Some(strategy), volatile: false }
    }

    const fn volatile_keys(name: &'static str, strategy: EvictionStrategy) -> Self {
        Self { name, strategy: Some(strategy), volatile: true }
    }

    /// Looks up a policy by name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| name.eq_ignore_ascii_case(policy.name))
    }
}

/// An absolute or relative amount of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemorySize {
    /// In bytes; 0 means no limit.
    Bytes(u64),
    /// As a percentage of `maxmemory`.
    Percent(u8),
}

/// The cluster's memory settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// `maxmemory`: the bytes that all replicas on one node may use; 0 means no limit.
    pub bytes: u64,
    /// `maxmemory-policy`.
    pub policy: EvictionPolicy,
    /// `maxmemory-samples`: the number of keys sampled for each eviction.
    pub samples: u32,
    /// `maxmemory-eviction-tenacity`: the eviction effort before a command, from 0 to 100.
    pub tenacity: u32,
    /// `lfu-log-factor` and `lfu-decay-time`, and whether the policy needs them.
    pub lfu: LfuConfig,
    /// `maxmemory-clients`: the memory that all clients of one node may use.
    pub clients: MemorySize,
    /// `client-query-buffer-limit`: the maximum size of an incomplete command.
    pub query_bytes: usize,
}

impl MemoryLimits {
    /// Divides `maxmemory` among the engines of one process.
    pub fn per_engine(self, engines: usize) -> Self {
        Self { bytes: self.bytes.div_ceil(engines as u64), ..self }
    }
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self {
            bytes: 0,
            policy: EvictionPolicy::NO_EVICTION,
            samples: 5,
            tenacity: 10,
            lfu: LfuConfig::default(),
            clients: MemorySize::Bytes(0),
            query_bytes: resp::request::COMMAND_BYTES_MAX,
        }
    }
}
