//! Diagnostics of this node and its clients: MONITOR, the slow log, large commands, hot keys, command
//! statistics, traces, DEBUG SLEEP, the status that INFO and the metrics render, the node's history, and the
//! reports of SIHAI GATHER. None of them changes data.

pub(crate) mod command_stats;
pub(crate) mod gather;
pub(crate) mod history;
pub(crate) mod hot_keys;
pub(crate) mod inspector;
pub(crate) mod key_counts;
pub(crate) mod monitor;
pub(crate) mod rates;
pub(crate) mod recent;
pub(crate) mod sleep;
pub(crate) mod slowlog;
mod trace;
pub(crate) mod traffic;
