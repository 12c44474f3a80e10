//! Decides when a starting node stops answering `LOADING`.
//!
//! *Setup commands*, which set up a connection, need no shard, and are served sooner than other commands. But
//! no command is served before the catalog is current, since the stored users and passwords may have been
//! replaced. No command is served before a new or changed password file is applied, either.
//!
//! Data of a release before the previous one is served only after the cluster version has risen. Until then,
//! the node also serves the few commands by which an operator removes the obstacles to that rise.
//!
//! Invariant: no setup command is refused on a connection that stays open. Libraries ignore such an error,
//! and would go on in the wrong database, or outside their transaction.

use crate::connection::{Client, Connections};
use crate::frontend::{Frontend, FrontendState};
use base::{Duration, GroupId, OrdMap, Time};
use catalog::acl::password::PasswordDigest;
use catalog::settings::upgrade::VERSION_HOLD;
use command::spec::Group;
use command::{Spec, id};
use env::api::{ClientId, Level};
use env::request::ConnectionId;
use env::{Env, Io};
use multiraft::MultiRaft;

/// How long a starting node holds a command that sets up a connection. Then it closes the connection.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(3);

/// The error of a node that doesn't serve yet.
pub(crate) const LOADING: &str = "LOADING Sihai is starting: its shards don't serve yet. Retry in a moment";

/// The error of a node whose catalog is damaged. Without its users, the node can't even report its status.
const AWAITS_CATALOG: &str =
    "LOADING this node's catalog is damaged on its disk: start the other nodes, which rebuild it";

/// The error of a node whose cluster version is too old to serve.
const AWAITS_UPGRADE: &str =
    "LOADING the upgrade from a release before 0.4.0 isn't complete: 'sihai status' names the obstacle";

/// Why a node with a new or changed password file doesn't serve yet.
pub(crate) const AWAITS_PASSWORD: &str =
    "--requirepass-file is new or has changed: this node serves once the cluster has stored that password";

/// The commands that change a connection's state, and INFO, which libraries poll until loading ends.
const SETUP_COMMANDS: &str = "auth client hello info monitor multi psubscribe punsubscribe quit readonly readwrite reset \
                              select ssubscribe subscribe sunsubscribe unsubscribe watch";

/// The start of this incarnation.
#[derive(Debug)]
pub(crate) struct Startup {
    started: Time,
    /// When the shards could begin their elections: at the start, or when the cluster version had risen.
    elections_began: Time,
    loading: bool,
    knows_users: bool,
    awaits_password: bool,
    /// The clients whose command is held, each with the time at which the hold began.
    held: OrdMap<ClientId, Time>,
}

impl Startup {
    /// The state of a node that starts at `now`.
    pub(crate) fn new(now: Time) -> Self {
        Self {
            started: now,
            elections_began: now,
            loading: true,
            knows_users: false,
            awaits_password: false,
            held: OrdMap::new(),
        }
    }

    /// When the node started.
    pub(crate) fn started(&self) -> Time {
        self.started
    }

    /// Whether the node doesn't yet know if its shards are serving.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.loading
    }

    /// Whether the catalog has caught up, so that its users can be trusted.
    pub(crate) fn knows_users(&self) -> bool {
        self.knows_users
    }

    /// Whether the start waits until the password file is applied.
    pub(crate) fn awaits_password(&self) -> bool {
        self.awaits_password
    }

    /// Whether this command can be served although the node is loading.
    pub(crate) fn is_served_while_loading(
        &mut self,
        connections: &Connections,
        env: &Env,
        connection: ConnectionId,
        args: &[&[u8]],
    ) -> bool {
        // The commands of a transaction need shards.
        let is_setup = |spec: &Spec| is_setup(spec) && spec.group != Group::Transactions;
        let is_served = self.knows_users
            && (is_diagnostic(args)
                || command::resolve(args).is_ok_and(is_setup)
                || env.awaits_upgrade() && completes_upgrade(args));
        if let Some(client) = connections.at(connection).filter(|_| is_served) {
            self.held.remove(&client.id());
        }
        is_served
    }

    /// Returns whether the password file has yet to be applied. Logs a line when that wait begins.
    fn wait_for_password_file(&mut self, env: &mut Env, raft: &MultiRaft) -> bool {
        let config = env.config();
        let host = config.host.as_ref().map_or(env.me(), |first_engine| first_engine.node);
        let is_pending = !raft.view().removed
            && raft.catalog().is_some_and(|it| it.is_password_file_pending(host, config.seeds.password));
        if !std::mem::replace(&mut self.awaits_password, is_pending) && is_pending {
            env.log(Level::Info, AWAITS_PASSWORD.to_string());
        }
        is_pending
    }
}

impl FrontendState {
    /// Whether the catalog has caught up since the start, or the wait for that has timed out.
    pub fn is_catalog_current(&self) -> bool {
        self.startup.knows_users
    }

    /// Whether a client with this password, or without one, could log in as the default user and administer
    /// the cluster. `None` until the users are known.
    pub fn is_administrator(&self, password: Option<PasswordDigest>) -> Option<bool> {
        let access = self.users.default();
        let logs_in =
            password.map_or(access.user().is_open(), |digest| access.user().accepts_digest(&digest));
        self.startup.knows_users.then(|| logs_in && access.can_administer())
    }
}

impl Frontend<'_> {
    /// Holds a command or replies LOADING. Returns false if the command is held, and must be parsed again.
    pub(crate) fn hold_or_reject_while_loading(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let Some(client) = self.connections.get(connection) else { return true };
        let (now, is_setup) = (self.env.now(), sets_up_connection(args));
        let since = self.state.startup.held.remove(&client.id()).unwrap_or(now);
        // This period exceeds the wait for leaders, after which even a node without a quorum serves.
        let is_early = now.since(self.state.startup.started) <= self.env.silence_timeout() * 3;
        if (is_setup && now.since(since) < HOLD_TIMEOUT) || (is_early && is_diagnostic(args)) {
            // The commands behind the held command get their full request timeout. WATCH itself goes on to
            // wait for a shard, so its time here counts against its timeout.
            if !command::resolve(args).is_ok_and(|spec| spec.id == id::WATCH) {
                client.restart_timeout(now);
            }
            client.suspend();
            self.state.startup.held.insert(client.id(), since);
            return false;
        }
        self.env.counters_mut().commands += 1;
        if command::resolve(args).is_ok_and(|spec| spec.id == id::SENTINEL_GET_MASTER_ADDR_BY_NAME) {
            // Reply nil, because some clients ask no other Sentinel after an error.
            self.reply(connection).with(|reply| reply.null_array());
        } else {
            let error = if self.raft.replicas().is_damaged(GroupId::META) {
                AWAITS_CATALOG
            } else if self.raft.view().known && self.env.awaits_upgrade() {
                AWAITS_UPGRADE
            } else {
                LOADING
            };
            self.connections.reply_error(connection, error);
            self.connections.get(connection).into_iter().for_each(Client::record_loading);
        }
        self.connections.skip_command_stats(connection);
        if is_setup {
            self.invalidator().close_after_reply(connection);
        }
        true
    }

    /// Ends the loading phase once the replicas are loaded, the shards have leaders and the catalog is
    /// current. The wait for leaders and the catalog has a timeout.
    pub(crate) fn tick_startup(&mut self) {
        let now = self.env.now();
        self.state.startup.held.retain(|id, _| {
            let Some(connection) = self.connections.find(*id) else { return false };
            self.connections.resume(connection);
            true
        });
        if !self.state.startup.is_loading() || !self.raft.view().known {
            return;
        }
        // A restarted voter grants no vote for one election timeout. An election may then take two more
        // timeouts to begin, and may be lost once.
        let (startup, awaits_upgrade) = (&mut self.state.startup, self.env.awaits_upgrade());
        if awaits_upgrade {
            startup.elections_began = now;
        }
        let since = if awaits_upgrade { startup.started } else { startup.elections_began };
        let waited = now.since(since) > self.env.silence_timeout() * 2;
        let is_ready = |group: GroupId| {
            let replica = &self.raft.replicas()[group];
            let led = self.raft.leader_of(self.env, group).is_some();
            !replica.is_starting() && !self.raft.replicas().is_taking_over(self.env, group) && (led || waited)
        };
        let is_ready =
            self.raft.view().shards.iter().copied().chain([self.raft.view().local_group]).all(is_ready);
        // Users and passwords may have changed while the node was down.
        let can_sync = is_ready || self.raft.leader_of(self.env, GroupId::META).is_some();
        let is_synced = can_sync && self.raft.is_catalog_synced(&mut Io::new(self.env, self.connections));
        // Until a new cluster has its initial members, a write would be on one disk only.
        let is_formed = self.raft.catalog().is_none_or(|catalog| catalog.awaited_members().is_none());
        let is_done = is_ready && is_formed && (is_synced || waited);
        if !(is_synced || is_done) || self.state.startup.wait_for_password_file(self.env, self.raft) {
            return;
        }
        if !std::mem::replace(&mut self.state.startup.knows_users, true) {
            self.reject_early_remote_clients();
        }
        if is_done && !awaits_upgrade {
            self.state.startup.loading = false;
            self.state.startup.held.clear();
            self.raft.set_loaded(self.env);
            self.raft.replicas().warn_of_ignored_seeds(self.env);
        }
    }
}

/// Whether a command sets up a connection. A starting node holds such a command instead of refusing it.
pub fn sets_up_connection(args: &[&[u8]]) -> bool {
    command::resolve(args).is_ok_and(is_setup)
}

fn is_setup(spec: &Spec) -> bool {
    let name = spec.name.split('|').next().unwrap_or_default();
    SETUP_COMMANDS.split(' ').any(|setup| setup == name)
}

/// Whether this is SIHAI GATHER or DEBUG DROP.
fn is_diagnostic(args: &[&[u8]]) -> bool {
    command::resolve(args).is_ok_and(|spec| {
        spec.id == id::SIHAI_GATHER || (spec.id == id::DEBUG && args[1].eq_ignore_ascii_case(b"drop"))
    })
}

/// Whether an operator needs this command to see or remove an obstacle to the rise of the cluster version.
/// Every release applies these commands' catalog changes in the same way.
fn completes_upgrade(args: &[&[u8]]) -> bool {
    command::resolve(args).is_ok_and(|spec| match spec.id {
        id::CONFIG_SET => args.len() == 4 && args[2].eq_ignore_ascii_case(VERSION_HOLD.as_bytes()),
        id => matches!(id, id::CONFIG_GET | id::SIHAI_STATUS | id::SIHAI_REMOVE),
    })
}
