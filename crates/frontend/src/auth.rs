//! ACL enforcement for client connections.
//!
//! `authorize` runs before a command is dispatched, and EXEC checks its queued commands again with
//! `acl_denial`. An unrestricted client pays one branch for this.
//!
//! Each connection holds its user's compiled rules. When the users in the catalog change, `refresh_users`
//! updates every connection before its next command. It disconnects clients whose user was deleted or whose
//! subscriptions are now denied, and unblocks clients whose blocked command is now denied.

use crate::connection::Connections;
use crate::connection::info::describe_client;
use crate::frontend::Frontend;
use base::OrdMap;
use bytes::Bytes;
use catalog::Catalog;
use catalog::acl::DEFAULT;
use catalog::acl::permissions::{Access, Denied};
use command::{Flags, Spec, id};
use env::api::ClientId;
use env::request::ConnectionId;
use env::wire::broadcast::Kind;
use log::{Context, Denial, Reason};
use std::sync::Arc;

pub(crate) mod audit;
pub(crate) mod log;

/// The error sent to remote clients in protected mode.
pub(crate) const PROTECTED_MODE_ERROR: &str = "-DENIED Sihai is running in protected mode because no password is set: only clients on the loopback \
    interface are served. Set one with CONFIG SET requirepass from there (add --bind 127.0.0.1 if the node doesn't listen there), create the \
    cluster with --requirepass-file, or start with --protected-mode no if the network is trusted\r\n";

/// This node's compiled view of the cluster's ACL users.
#[derive(Debug)]
pub(crate) struct Users {
    /// The catalog's users epoch at compilation; `None` until the catalog is known.
    epoch: Option<u64>,
    all: OrdMap<Bytes, Arc<Access>>,
    default: Arc<Access>,
}

impl Users {
    pub(crate) fn unknown() -> Self {
        Self { epoch: None, all: OrdMap::new(), default: Arc::new(Access::nobody()) }
    }

    /// Compiles the users that have changed in the catalog. Returns whether a connection may have outdated
    /// rules, which isn't the case if users were only added.
    fn refresh(&mut self, meta: &Catalog) -> bool {
        if self.epoch == Some(meta.users_epoch()) {
            return false;
        }
        let names: Vec<Bytes> = match self.epoch.and_then(|epoch| meta.users_changed_since(epoch)) {
            Some(changed) => changed.cloned().collect(),
            None => self.all.keys().chain(meta.users().keys()).cloned().collect(),
        };
        let mut is_outdated = self.epoch.replace(meta.users_epoch()).is_none();
        for name in names {
            let replaced = match meta.users().get_key_value(&name) {
                Some((_, user)) if self.all.get(&name).is_some_and(|known| known.user() == user) => None,
                Some((name, user)) => {
                    self.all.insert(name.clone(), Arc::new(Access::new(name.clone(), user.clone())))
                }
                None => self.all.remove(&name),
            };
            is_outdated |= replaced.is_some();
        }
        if let Some(default) = self.all.get(DEFAULT) {
            self.default = Arc::clone(default);
        }
        is_outdated
    }

    /// The user of a connection that hasn't authenticated as another.
    pub(crate) fn default(&self) -> &Arc<Access> {
        &self.default
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Arc<Access>> {
        self.all.get(name)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Access>> {
        self.all.values()
    }

    /// True if the default user needs no password.
    pub(crate) fn is_passwordless(&self) -> bool {
        self.default().user().is_open()
    }
}

impl Connections {
    /// Checks a queued command against the client's current rules.
    pub(crate) fn acl_denial(&self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> Option<Denied> {
        let client = self.at(connection)?;
        if client.unrestricted() {
            return None;
        }
        client.user().check(spec, args).err()
    }
}

impl Frontend<'_> {
    /// True if protected mode rejects remote clients. False until the users are known, since no command is
    /// served before then.
    pub(crate) fn is_protected(&self) -> bool {
        self.env.config().protected_mode
            && self.state.startup.knows_users()
            && self.state.users.is_passwordless()
    }

    /// Applies protected mode to the clients that connected before the users were known.
    pub(crate) fn reject_early_remote_clients(&mut self) {
        if !self.is_protected() {
            return;
        }
        let remote = self.connections.iter().filter(|client| client.is_remote());
        for id in remote.map(|client| client.id()).collect::<Vec<ClientId>>() {
            let Some(connection) = self.connections.find(id) else { continue };
            self.env.counters_mut().connections_refused += 1;
            self.connections.push(connection, |out| out.extend_from_slice(PROTECTED_MODE_ERROR.as_bytes()));
            self.invalidator().close_after_reply(connection);
        }
    }

    /// Checks authentication and ACL rules for a restricted client. On failure, replies with the error and
    /// returns false.
    pub(crate) fn authorize(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> bool {
        let open = self.state.users.is_passwordless();
        let Some(client) = self.connections.get(connection) else { return false };
        if !client.authenticated() {
            if open {
                // The password was removed after this client connected.
                let user = client.user().clone();
                client.set_user(user, true);
            } else if !spec.flags.has(Flags::NO_AUTH) {
                self.reject_unauthorized(connection, spec, "NOAUTH Authentication required.");
                return false;
            }
        }
        let Some(client) = self.connections.get(connection) else { return false };
        let Err(denied) = client.user().check(spec, args) else { return true };
        let is_queued = client.transaction.in_multi();
        if is_queued && matches!(denied, Denied::Option(_)) {
            // EXEC reports this error in the command's position of its reply.
            return true;
        }
        let context = if is_queued { Context::Multi } else { Context::Toplevel };
        self.log_acl_denial(connection, spec, args, denied, context);
        self.reject_unauthorized(connection, spec, &denied.text(spec));
        false
    }

    /// Rejects a command, and aborts the transaction that it belongs to.
    fn reject_unauthorized(&mut self, connection: ConnectionId, spec: &Spec, error: &str) {
        let Some(client) = self.connections.get(connection) else { return };
        client.transaction.abort();
        if spec.id == id::EXEC {
            client.transaction.discard();
            self.connections
                .reply_error(connection, format_args!("EXECABORT Transaction discarded because of: {error}"));
        } else {
            self.connections.reply_error(connection, error);
        }
    }

    pub(crate) fn log_acl_denial(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        denied: Denied,
        context: Context,
    ) {
        let Some(client) = self.connections.get(connection) else { return };
        let user = client.user().name().to_vec();
        let arg = |at: usize| args.get(at).map(|arg| arg.to_vec()).unwrap_or_default();
        let (reason, object) = match denied {
            Denied::Command => (Reason::Command, spec.name.as_bytes().to_vec()),
            Denied::Key(at) => (Reason::Key, arg(at)),
            Denied::Channel(at) => (Reason::Channel, arg(at)),
            Denied::Option(_) => return,
        };
        self.add_acl_log_entry(connection, Denial { reason, context, object, user });
    }

    /// Records a failed authentication as `user` in the ACL log.
    pub(crate) fn log_auth_failure(&mut self, connection: ConnectionId, user: &[u8], command: &[u8]) {
        let Some(client) = self.connections.get(connection) else { return };
        let context = if client.transaction.in_multi() { Context::Multi } else { Context::Toplevel };
        let (object, user) = (command.to_vec(), user.to_vec());
        self.add_acl_log_entry(connection, Denial { reason: Reason::Auth, context, object, user });
    }

    fn add_acl_log_entry(&mut self, connection: ConnectionId, denial: Denial) {
        let Some(id) = self.connections.id_of(connection) else { return };
        let client = describe_client(&self.inspector(), id);
        let (now, length_max) = (self.env.wall(), self.env.config().acl_log_length_max);
        self.state.acl_log.record(denial, client, now, length_max);
    }

    /// Recompiles the users and updates all connections, if the catalog's users have changed.
    pub fn refresh_users(&mut self) {
        let Some(meta) = self.raft.catalog() else { return };
        if !self.state.users.refresh(meta) {
            return;
        }
        let clients: Vec<ClientId> = self.connections.iter().map(|client| client.id()).collect();
        for id in clients {
            self.refresh_client_user(id);
        }
    }

    /// Gives a connection its user's current rules. A denied subscription closes the connection, and a denied
    /// blocked command ends with an error.
    fn refresh_client_user(&mut self, id: ClientId) {
        let Some(connection) = self.connections.find(id) else { return };
        let Some(client) = self.connections.get(connection) else { return };
        let Some(user) = self.state.users.get(client.user().name()).cloned() else {
            return self.revoke_client(id);
        };
        if Arc::ptr_eq(&user, client.user()) {
            return;
        }
        let authenticated = client.authenticated();
        client.set_user(user.clone(), authenticated);
        let kinds = [(Kind::Channel, false), (Kind::Pattern, true), (Kind::Sharded, false)];
        let all_allowed = kinds.into_iter().all(|(kind, is_pattern)| {
            self.state.subscriptions.of(id, kind).iter().all(|name| user.may_subscribe(name, is_pattern))
        });
        if !all_allowed {
            return self.revoke_client(id);
        }
        let denied = self.state.blocked.command_of(id).and_then(|(spec, args)| {
            let args: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
            let denied = user.check(spec, &args).err()?;
            Some((spec, args.into_iter().map(<[u8]>::to_vec).collect::<Vec<_>>(), denied))
        });
        if let Some((spec, args, denied)) = denied {
            let args: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
            self.log_acl_denial(connection, spec, &args, denied, Context::Toplevel);
            let error = Bytes::from(format!("-{}\r\n", denied.text(spec)));
            self.unblock_client(id, Some(error));
        }
    }

    /// Closes a connection that has lost its permissions, after its pending replies. A blocked client is
    /// closed at once, because its command could wait for ever.
    fn revoke_client(&mut self, id: ClientId) {
        let Some(connection) = self.connections.find(id) else { return };
        let is_blocked = self.state.blocked.is_blocked(id);
        let Some(client) = self.connections.get(connection) else { return };
        client.discard_input();
        if client.pending() > 0 && !is_blocked {
            self.invalidator().close_after_reply(connection);
        } else {
            self.close_client(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Users;
    use catalog::Catalog;
    use catalog::command::CatalogCommand;
    use env::api::Config;
    use std::sync::Arc;

    #[test]
    fn a_new_user_leaves_the_compiled_rules_of_the_other_users_in_place() {
        let mut catalog = Catalog::bootstrap(&Config::default().initial_cluster(), 1, [0, 0]);
        let mut users = Users::unknown();
        assert!(!users.is_passwordless());
        assert_eq!(
            [users.refresh(&catalog), users.refresh(&catalog), users.is_passwordless()],
            [true, false, true]
        );
        let default = Arc::clone(users.default());
        catalog.apply(CatalogCommand::SetUser { name: "ann".into(), rules: Vec::new() });
        assert!(!users.refresh(&catalog) && users.get(b"ann").is_some());
        assert!(Arc::ptr_eq(&default, users.default()));
    }

    #[test]
    fn the_compiled_users_equal_those_of_the_catalog_however_many_changes_were_missed() {
        let mut catalog = Catalog::bootstrap(&Config::default().initial_cluster(), 1, [0, 0]);
        let (mut users, mut rng) = (Users::unknown(), base::Rng::new(1));
        for changes in [0, 1, 1, 2, 5, 50, 1, 3_000, 1, 20].repeat(2) {
            for _ in 0..changes {
                // Few changes concern one of the rare names, so such a change can fall out of the record.
                let names = if rng.next_u64() % 100 == 0 { 1_000 } else { 10 };
                let name = bytes::Bytes::from((rng.next_u64() % names).to_string());
                catalog.apply(match rng.next_u64() % 3 {
                    0 => CatalogCommand::DeleteUsers { names: vec![name] },
                    on => {
                        let rule = catalog::acl::rules::Rule::parse(if on == 1 { b"on" } else { b"off" });
                        CatalogCommand::SetUser { name, rules: vec![rule.expect("it is valid")] }
                    }
                });
            }
            let before = users.all.clone();
            let is_outdated = users.refresh(&catalog);
            assert!(users.iter().map(|it| (it.name(), it.user())).eq(catalog.users()));
            let is_kept = |(name, known)| users.all.get(name).is_some_and(|it| Arc::ptr_eq(it, known));
            assert_eq!(is_outdated, before.is_empty() || !before.iter().all(is_kept));
        }
    }
}
