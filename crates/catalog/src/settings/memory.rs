//! `maxmemory` and related settings. They are cluster-wide, because all leaders must enforce the same limits.

use super::ClusterParameter;
use crate::memory::{EvictionPolicy, EvictionStrategy, MemoryLimits, MemorySize};
use crate::settings::parse::{integer, size};
use crate::state::Catalog;

/// The memory parameters.
pub static PARAMETERS: [ClusterParameter<MemoryLimits>; 8] = [
    ClusterParameter {
        key: "client-query-buffer-limit",
        alias: "",
        read: |value| match size(value).ok_or("argument must be a memory value")? {
            ..QUERY_BYTES_MIN => {
                Err(format!("argument must be between {QUERY_BYTES_MIN} and {} inclusive", i64::MAX))
            }
            bytes => Ok(bytes.to_string()),
        },
        show: |limits| limits.query_bytes.to_string(),
        set: |limits, value| limits.query_bytes = value.parse().unwrap_or(usize::MAX).max(QUERY_BYTES_MIN),
    },
    ClusterParameter {
        key: "lfu-decay-time",
        alias: "",
        read: |value| integer(value, 0, INT_MAX).map(|minutes| minutes.to_string()),
        show: |limits| limits.lfu.decay_minutes.to_string(),
        set: |limits, value| limits.lfu.decay_minutes = number(value),
    },
    ClusterParameter {
        key: "lfu-log-factor",
        alias: "",
        read: |value| integer(value, 0, INT_MAX).map(|factor| factor.to_string()),
        show: |limits| limits.lfu.log_factor.to_string(),
        set: |limits, value| limits.lfu.log_factor = number(value),
    },
    ClusterParameter {
        key: "maxmemory",
        alias: "",
        read: |value| Ok(size(value).ok_or("argument must be a memory value")?.to_string()),
        show: |limits| limits.bytes.to_string(),
        set: |limits, value| limits.bytes = value.parse().unwrap_or(0),
    },
    ClusterParameter {
        key: "maxmemory-clients",
        alias: "",
        read: |value| parse_client_limit(value).map(format_client_limit),
        show: |limits| format_client_limit(limits.clients),
        set: |limits, value| limits.clients = parse_client_limit(value).unwrap_or(MemorySize::Bytes(0)),
    },
    ClusterParameter {
        key: "maxmemory-eviction-tenacity",
        alias: "",
        read: |value| integer(value, 0, 100).map(|tenacity| tenacity.to_string()),
        show: |limits| limits.tenacity.to_string(),
        set: |limits, value| limits.tenacity = number(value),
    },
    ClusterParameter {
        key: "maxmemory-policy",
        alias: "",
        read: |value| {
            let names = EvictionPolicy::ALL.map(|policy| policy.name).join(", ");
            let known = EvictionPolicy::from_name(value)
                .ok_or_else(|| format!("argument(s) must be one of the following: {names}"))?;
            Ok(known.name.to_string())
        },
        show: |limits| limits.policy.name.to_string(),
        set: |limits, value| {
            limits.policy = EvictionPolicy::from_name(value).unwrap_or(EvictionPolicy::NO_EVICTION)
        },
    },
    ClusterParameter {
        key: "maxmemory-samples",
        alias: "",
        read: |value| integer(value, 1, SAMPLES_MAX).map(|samples| samples.to_string()),
        show: |limits| limits.samples.to_string(),
        set: |limits, value| limits.samples = number(value),
    },
];

/// Redis's default upper bound for integer parameters.
const INT_MAX: u64 = i32::MAX as u64;

/// The lowest `client-query-buffer-limit`. With less, a client might be unable to send the command that
/// raises the limit.
const QUERY_BYTES_MIN: usize = 1 << 20;

/// The most keys that are sampled per eviction.
const SAMPLES_MAX: u64 = 64;

/// Parses a number of bytes, or a percentage ending in `%`.
fn parse_client_limit(value: &str) -> Result<MemorySize, String> {
    let Some(percent) = value.strip_suffix('%') else {
        let bytes = size(value).ok_or("argument must be a memory or percent value")?;
        return Ok(MemorySize::Bytes(bytes as u64));
    };
    match percent.parse::<u64>() {
        Ok(percent @ 0..=100) => Ok(MemorySize::Percent(percent as u8)),
        Ok(_) => Err("percentage argument must be less or equal to 100".to_string()),
        Err(_) => Err("argument must be a memory or percent value".to_string()),
    }
}

fn format_client_limit(limit: MemorySize) -> String {
    match limit {
        MemorySize::Bytes(bytes) => bytes.to_string(),
        MemorySize::Percent(percent) => format!("{percent}%"),
    }
}

/// Parses a stored number, which was validated when it was set.
fn number(value: &str) -> u32 {
    value.parse().unwrap_or(0)
}

/// Reads the memory limits from the catalog.
pub fn from_catalog(catalog: &Catalog) -> MemoryLimits {
    let mut limits = super::from_catalog(&PARAMETERS, catalog);
    let mut policies =
        catalog.databases().values().filter_map(|record| record.options.policy).chain([limits.policy]);
    limits.lfu.enabled = policies.any(|policy| policy.strategy == Some(EvictionStrategy::Lfu));
    limits
}
