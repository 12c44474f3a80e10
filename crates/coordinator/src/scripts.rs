//! Scripts and functions: the cache of their sources, the engine's interpreter, and the tasks that run long
//! ones on workers.

use base::OrdMap;
use cache::SourceCache;
use script::{Limits, Source};
use shard::scripting::ScriptRunner;
use tasks::RunningScript;

mod cache;
pub mod tasks;

/// This node's script state.
#[derive(Debug)]
pub struct Scripts {
    /// The scripts that EVAL has run here.
    cache: SourceCache,
    /// The scripts and libraries that gateways have forwarded.
    forwarded: SourceCache,
    /// The library of each function that was called, so that it isn't hashed for every call.
    libraries: OrdMap<String, Source>,
    /// Runs short scripts on the engine's thread.
    pub(crate) runner: ScriptRunner,
    /// Limits whose kill flag is never set.
    pub(crate) default_limits: Limits,
    /// The executions that are at the driver or paused, by transaction or task id.
    running: OrdMap<u64, RunningScript>,
    /// Whether any client runs MONITOR, so that scripts must record their calls.
    is_monitored: bool,
}

impl Default for Scripts {
    fn default() -> Self {
        Self {
            cache: SourceCache::default(),
            forwarded: SourceCache::default(),
            libraries: OrdMap::new(),
            runner: ScriptRunner::for_engine(),
            default_limits: Limits::default(),
            running: OrdMap::new(),
            is_monitored: false,
        }
    }
}
