//! Connection commands: AUTH, HELLO, SELECT, PING, ECHO, RESET and QUIT.

use super::{CommandResult, syntax};
use crate::connection::ClientOption;
use crate::connection::hello::{BAD_NAME, Hello, check_name_length, is_printable};
use crate::connection::ids::public_id;
use crate::databases::{check_database, database_index_of};
use crate::frontend::Frontend;
use crate::swap::selection::Selection;
use catalog::acl::DEFAULT;
use catalog::state::databases::mode_name;
use command::{Error, Spec};
use env::request::ConnectionId;
use resp::Protocol;
use status::format::{REDIS_VERSION, redis_mode, write_modules};

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

const HELLO_UNAUTHENTICATED: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version \
    at the same time";

impl Frontend<'_> {
    pub(super) fn connection_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.name, args) {
            ("ping", [_]) => self.ping(connection, None),
            ("ping", [_, text]) => self.ping(connection, Some(text)),
            ("echo", [_, text]) => self.reply(connection).with(|reply| reply.bulk(text)),
            ("select", [_, index]) => return self.select(connection, index),
            ("auth", _) => return self.auth(connection, args),
            ("hello", _) => return self.hello(connection, args[0], &args[1..]),
            ("quit", _) => {
                self.reply(connection).with(|reply| reply.ok());
                self.invalidator().close_after_reply(connection);
            }
            ("reset", _) => self.reset(connection),
            // Every node serves every key, so there is no mode to switch.
            ("readonly" | "readwrite" | "asking", _) => return self.reply(connection).ok(),
            ("ping", _) => return Err(Error::Arity("ping").text().into_owned().into()),
            (name, _) => return Err(format!("ERR '{name}' isn't answered by this release").into()),
        }
        Ok(())
    }

    fn select(&mut self, connection: ConnectionId, arg: &[u8]) -> CommandResult {
        let index = match database_index_of(self.raft, arg) {
            Some(index) => index,
            None => command::args::database_index(arg).map_err(|error| error.text().into_owned())?,
        };
        check_database(self.raft, index)?;
        if let Some(client) = self.connections.get(connection) {
            client.selection = Selection::new(index);
        }
        self.reply(connection).ok()
    }

    fn auth(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        match args {
            [_, _] if self.state.users.default().user().any_password => {
                Err("ERR AUTH <password> called without any password configured for the \
                default user. Are you sure your configuration is correct?"
                    .into())
            }
            [command, password] => {
                self.authenticate(connection, command, DEFAULT, password)?;
                self.reply(connection).ok()
            }
            [command, user, password] => {
                self.authenticate(connection, command, user, password)?;
                self.reply(connection).ok()
            }
            _ => Err(syntax()),
        }
    }

    /// Authenticates the client if user and password match. The parser then lifts the size limits for
    /// unauthenticated requests.
    fn authenticate(
        &mut self,
        connection: ConnectionId,
        command: &[u8],
        user: &[u8],
        password: &[u8],
    ) -> CommandResult {
        let Some(access) =
            self.state.users.get(user).filter(|access| access.user().accepts(password)).cloned()
        else {
            self.log_auth_failure(connection, user, command);
            return Err(WRONG_PASSWORD.into());
        };
        if let Some(client) = self.connections.get(connection) {
            client.set_user(access, true);
        }
        Ok(())
    }

    /// HELLO is atomic: it changes nothing unless all its options succeed.
    fn hello(&mut self, connection: ConnectionId, command: &[u8], args: &[&[u8]]) -> CommandResult {
        let Hello { protocol, credentials, name } = Hello::parse(args)?;
        if let Some((user, password)) = credentials {
            self.authenticate(connection, command, user, password)?;
        }
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        if !client.authenticated() {
            return Err(HELLO_UNAUTHENTICATED.into());
        }
        client.set(ClientOption::Protocol(protocol.unwrap_or(client.protocol())));
        if let Some(name) = name {
            client.set(ClientOption::Name(name));
        }
        let (id, number) = (client.id(), if client.protocol() == Protocol::Resp3 { 3 } else { 2 });
        let is_sentinel = client.is_sentinel();
        let server_mode =
            if is_sentinel { "sentinel" } else { redis_mode(self.raft.view().failover.emulation) };
        // Redis clients don't expect this field, so it appears only for databases that aren't consistent.
        let index = client.database();
        let id = public_id(self.env, self.raft, id);
        let mode = self.raft.database(index).map(mode_name).filter(|mode| *mode != "consistent");
        let recorded = || self.raft.catalog()?.zone_of(self.env.me()).map(String::from);
        let zone = self.env.config().zone.clone().or_else(recorded);
        self.reply(connection).with(|reply| {
            reply.map(7 + usize::from(mode.is_some()) + usize::from(zone.is_some()));
            for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
                reply.text(field);
                reply.text(value);
            }
            reply.text("proto");
            reply.integer(number);
            reply.text("id");
            reply.count(id);
            for (field, value) in
                [("mode", server_mode), ("role", if is_sentinel { "sentinel" } else { "master" })]
            {
                reply.text(field);
                reply.text(value);
            }
            reply.text("modules");
            write_modules(reply);
            if let Some(mode) = mode {
                reply.text("database_mode");
                reply.text(mode);
            }
            if let Some(zone) = &zone {
                reply.text("availability_zone");
                reply.text(zone);
            }
        });
        Ok(())
    }

    /// RESET: restores the connection's initial state.
    fn reset(&mut self, connection: ConnectionId) {
        let (user, open) = (self.state.users.default().clone(), self.state.users.is_passwordless());
        let Some(client) = self.connections.get(connection) else { return };
        client.reset();
        client.set_user(user, open);
        let id = client.id();
        self.state.subscriptions.forget(id);
        self.invalidator().disable_tracking(id);
        self.monitoring().remove(id);
        self.reply(connection).with(|reply| reply.simple("RESET"));
    }

    pub(super) fn set_name(&mut self, connection: ConnectionId, name: &[u8]) -> CommandResult {
        if !is_printable(name) {
            return Err(BAD_NAME.into());
        }
        check_name_length(name)?;
        if let Some(client) = self.connections.get(connection) {
            client.set(ClientOption::Name(name));
        }
        self.reply(connection).ok()
    }
}
