//! Lends each handle the parts of the [`Frontend`] that the handle needs.

use super::{Frontend, FrontendState};
use crate::blocking::Blocking;
use crate::catalog_change::CatalogChanger;
use crate::catalog_sync::CatalogBarrier;
use crate::commands::acl::AclCommands;
use crate::commands::backup::BackupCommands;
use crate::commands::pubsub::SubscribeCommands;
use crate::connection::Admitter;
use crate::connection::reply::Reply;
use crate::cross_shard::scatter::Scatterer;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::monitor::Monitoring;
use crate::dispatch::read::ShardReader;
use crate::flushes::Flusher;
use crate::jobs::JobCommands;
use crate::migrate::Migrator;
use crate::multi::plan::Planner;
use crate::placement::Placer;
use crate::scripts::ScriptLoader;
use crate::split::SplitHolder;
use crate::swap::Swapper;
use crate::tracking::Invalidator;
use crate::wait::WaitCommands;
use env::request::ConnectionId;

impl Frontend<'_> {
    #[inline]
    pub(crate) fn invalidator(&mut self) -> Invalidator<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { tracking, subscriptions, .. } = state;
        Invalidator { tracking, subscriptions, connections, env, raft }
    }

    /// The handle for blocking commands, such as BLPOP.
    #[inline]
    pub fn blocking(&mut self) -> Blocking<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let FrontendState { blocked, swaps, subscriptions, tracking, slow_log, .. } = state;
        Blocking { blocked, swaps, subscriptions, tracking, slow_log, connections, env, raft, coordinator }
    }

    #[inline]
    pub(crate) fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { catalog_changes, slow_log, .. } = state;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    /// The handle for clients that wait for this node's catalog to catch up.
    #[inline]
    pub fn barrier(&mut self) -> CatalogBarrier<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let FrontendState { catalog_syncs, swaps, .. } = state;
        CatalogBarrier { catalog_syncs, swaps, connections, env, raft, coordinator }
    }

    #[inline]
    pub(crate) fn placer(&mut self) -> Placer<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { placement_changes, catalog_changes, slow_log, .. } = state;
        Placer { placement_changes, catalog_changes, slow_log, connections, env, raft }
    }

    /// The handle for SWAPDB.
    #[inline]
    pub fn swapper(&mut self) -> Swapper<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { swaps, swap_hold, catalog_changes, slow_log, operation_ids, .. } = state;
        Swapper { swaps, swap_hold, catalog_changes, slow_log, operation_ids, connections, env, raft }
    }

    /// The handle for commands that are held back during a shard split.
    #[inline]
    pub fn split_holder(&mut self) -> SplitHolder<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { split_hold, catalog_changes, .. } = state;
        SplitHolder { split_hold, catalog_changes, connections, env, raft }
    }

    #[inline]
    pub(crate) fn flusher(&mut self) -> Flusher<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { flushes, catalog_changes, slow_log, .. } = state;
        Flusher { flushes, catalog_changes, slow_log, connections, env, raft }
    }

    /// The handle for commands over all shards, such as KEYS.
    #[inline]
    pub fn scatterer(&mut self) -> Scatterer<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let FrontendState { scatter, swaps, catalog_changes, flushes, slow_log, operation_ids, .. } = state;
        Scatterer {
            scatter,
            swaps,
            catalog_changes,
            flushes,
            slow_log,
            operation_ids,
            connections,
            env,
            raft,
            coordinator,
        }
    }

    /// The handle for MIGRATE.
    #[inline]
    pub fn migrator(&mut self) -> Migrator<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { migrations, swaps, slow_log, operation_ids, .. } = state;
        Migrator { migrations, swaps, slow_log, operation_ids, connections, env, raft }
    }

    #[inline]
    pub(crate) fn jobs(&mut self) -> JobCommands<'_> {
        let Self { state, connections, env, raft, coordinator, available, .. } = self;
        let FrontendState { job_waiters, catalog_changes, script_loads, slow_log, .. } = state;
        JobCommands {
            job_waiters,
            catalog_changes,
            script_loads,
            slow_log,
            connections,
            env,
            raft,
            coordinator,
            available,
        }
    }

    /// The handle for the loading of scripts and function libraries.
    #[inline]
    pub fn loader(&mut self) -> ScriptLoader<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let FrontendState { script_loads, catalog_changes, slow_log, .. } = state;
        ScriptLoader { script_loads, catalog_changes, slow_log, connections, env, raft, coordinator }
    }

    /// The handle for WAIT and WAITAOF.
    #[inline]
    pub fn wait_commands(&mut self) -> WaitCommands<'_> {
        let Self { state, connections, env, raft, available, .. } = self;
        let FrontendState { waits, .. } = state;
        WaitCommands { waits, connections, env, raft, available }
    }

    #[inline]
    pub(crate) fn admitter(&mut self) -> Admitter<'_> {
        let Self { state, connections, env, raft, available, .. } = self;
        let FrontendState { blocked, .. } = state;
        Admitter { blocked, connections, env, raft, available }
    }

    #[inline]
    pub(crate) fn shard_reader(&mut self) -> ShardReader<'_> {
        let Self { connections, env, raft, .. } = self;
        ShardReader { connections, env, raft }
    }

    #[inline]
    pub(crate) fn planner(&mut self) -> Planner<'_> {
        let Self { state, connections, env, raft, coordinator, available, .. } = self;
        let FrontendState { users, subscriptions, .. } = state;
        Planner { users, subscriptions, connections, env, raft, coordinator, available }
    }

    #[inline]
    pub(crate) fn monitoring(&mut self) -> Monitoring<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        let FrontendState { monitors, .. } = state;
        Monitoring { monitors, connections, env, raft, coordinator }
    }

    /// The handle for the slow log, DEBUG and the other diagnostic commands.
    #[inline]
    pub fn diagnostics(&mut self) -> Diagnostics<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { slow_log, sleepers, .. } = state;
        Diagnostics { slow_log, sleepers, connections, env, raft }
    }

    #[inline]
    pub(crate) fn acl_commands(&mut self) -> AclCommands<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { acl_log, users, catalog_changes, slow_log, .. } = state;
        AclCommands { acl_log, users, catalog_changes, slow_log, connections, env, raft }
    }

    #[inline]
    pub(crate) fn backup_commands(&mut self) -> BackupCommands<'_> {
        let Self { state, connections, env, raft, backups, .. } = self;
        let FrontendState { catalog_changes, slow_log, .. } = state;
        BackupCommands { catalog_changes, slow_log, connections, env, raft, backups }
    }

    #[inline]
    pub(crate) fn subscribe_commands(&mut self) -> SubscribeCommands<'_> {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { subscriptions, .. } = state;
        SubscribeCommands { subscriptions, connections, env, raft }
    }

    #[inline]
    pub(crate) fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}
