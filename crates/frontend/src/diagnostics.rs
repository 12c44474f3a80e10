//! Diagnostics of this node and its clients: MONITOR, the slow log, large commands, hot keys, command
//! statistics, traces, DEBUG SLEEP, the status that INFO and the metrics render, the node's history, and the
//! reports of SIHAI GATHER. None of them changes data.

use crate::connection::Connections;
use crate::connection::reply::Reply;
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use sleep::Sleepers;
use slowlog::SlowLog;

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

/// A handle that keeps and reports the slow log, latencies, hot keys and traces, and runs DEBUG SLEEP.
#[derive(Debug)]
pub struct Diagnostics<'a> {
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) sleepers: &'a mut Sleepers,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Diagnostics<'_> {
    pub(crate) fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}
