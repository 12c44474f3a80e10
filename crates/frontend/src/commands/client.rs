//! The CLIENT command: describes and configures connections. LIST and KILL are in `client_list`.

use super::{CommandResult, is, lossy, on_off, syntax};
use crate::args::require_number;
use crate::connection::hello::{check_name_length, is_printable};
use crate::connection::ids::{local_id, public_id};
use crate::connection::info::describe;
use crate::connection::{ClientOption, Connections, ReplyMode};
use crate::diagnostics::traffic::request_bytes;
use crate::frontend::Frontend;
use bytes::Bytes;
use command::Spec;
use env::request::ConnectionId;
use resp::number::parse_integer;

/// The reply to a client that CLIENT UNBLOCK … ERROR unblocks.
const UNBLOCKED: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

impl Connections {
    fn clear_argv_bytes(&mut self, connection: ConnectionId) {
        if let Some(client) = self.get(connection) {
            client.set_argv_bytes(0);
        }
    }
}

impl Frontend<'_> {
    pub(super) fn client_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        match (spec.short_name(), &args[2..]) {
            ("id", _) => {
                let id = client.id();
                let id = public_id(self.env, self.raft, id);
                self.reply(connection).with(|reply| reply.count(id));
            }
            ("getname", _) => {
                let name = client.name().to_vec();
                self.reply(connection)
                    .with(|reply| reply.bulk_or_null(Some(&name[..]).filter(|name| !name.is_empty())));
            }
            ("setname", [name]) => return self.set_name(connection, name),
            ("setinfo", [attribute, value]) => return self.set_info(connection, attribute, value),
            ("info", _) => {
                let id = client.id();
                client.set_argv_bytes(request_bytes(args));
                let found = self.connections.iter().find(|client| client.id() == id);
                let text = found.map_or_else(String::new, |client| describe(client, &self.inspector()));
                self.connections.clear_argv_bytes(connection);
                self.reply(connection).verbatim(&text);
            }
            ("list", _) => {
                client.set_argv_bytes(request_bytes(args));
                let listed = self.list_clients(connection, args);
                self.connections.clear_argv_bytes(connection);
                return listed;
            }
            ("kill", _) => return self.kill_clients(connection, args),
            ("no-evict", [switch]) => {
                client.set(ClientOption::NoEvict(on_off(switch)?));
                return self.reply(connection).ok();
            }
            ("no-touch", [switch]) => {
                client.set(ClientOption::NoTouch(on_off(switch)?));
                return self.reply(connection).ok();
            }
            ("capa", capabilities) => {
                if capabilities.iter().any(|capability| is(capability, "redirect")) {
                    client.set(ClientOption::CanRedirect);
                }
                return self.reply(connection).ok();
            }
            ("reply", [mode]) => return self.set_reply_mode(connection, mode),
            ("unblock", arguments) => return self.client_unblock(connection, arguments),
            ("pause", [millis, rest @ ..]) => return self.client_pause(connection, millis, rest),
            ("unpause", _) => {
                self.state.pause.end_pause(self.connections, self.env, self.raft);
                return self.reply(connection).ok();
            }
            ("tracking", [switch, rest @ ..]) => {
                return self.invalidator().set_tracking(connection, switch, rest);
            }
            ("caching", [choice]) => return self.invalidator().set_caching(connection, choice),
            ("getredir", _) => {
                let id = client.id();
                let redirection = self.state.tracking.redirection(self.env, self.raft, id);
                self.reply(connection).with(|reply| reply.integer(redirection));
            }
            ("trackinginfo", _) => self.invalidator().tracking_info(connection),
            ("help", _) => return self.reply(connection).help("client"),
            (name, _) => return Err(format!("ERR 'client|{name}' isn't answered by this release").into()),
        }
        Ok(())
    }

    fn set_info(&mut self, connection: ConnectionId, attribute: &[u8], value: &[u8]) -> CommandResult {
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let option = if is(attribute, "lib-name") {
            ClientOption::LibraryName(value)
        } else if is(attribute, "lib-ver") {
            ClientOption::LibraryVersion(value)
        } else {
            return Err(format!("ERR Unrecognized option '{}'", lossy(attribute)).into());
        };
        if !is_printable(value) {
            let attribute = lossy(attribute);
            return Err(
                format!("ERR {attribute} cannot contain spaces, newlines or special characters.").into()
            );
        }
        check_name_length(value)?;
        client.set(option);
        self.connections.refuse_reconnection(self.raft, connection);
        self.reply(connection).ok()
    }

    fn client_pause(&mut self, connection: ConnectionId, millis: &[u8], rest: &[&[u8]]) -> CommandResult {
        let all = match rest {
            [] => true,
            [mode] if is(mode, "all") => true,
            [mode] if is(mode, "write") => false,
            [_] => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
            _ => {
                return Err(
                    "ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP."
                        .into(),
                );
            }
        };
        let millis = parse_integer(millis).ok_or("ERR timeout is not an integer or out of range")?;
        let millis = u64::try_from(millis).map_err(|_| "ERR timeout is negative")?;
        // Capped at about a thousand years.
        self.state.pause.pause_clients(self.env, self.raft, millis.min(1 << 45), all);
        self.reply(connection).ok()
    }

    /// CLIENT UNBLOCK: unblocks a client as if it had timed out, or with an error.
    fn client_unblock(&mut self, connection: ConnectionId, arguments: &[&[u8]]) -> CommandResult {
        let error = match arguments {
            [_] => None,
            [_, how] if is(how, "timeout") => None,
            [_, how] if is(how, "error") => Some(Bytes::from_static(UNBLOCKED)),
            [_, _] => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
            _ => return Err(syntax()),
        };
        let id = require_number::<i64>(arguments[0])?;
        let client = u64::try_from(id).ok().and_then(|id| local_id(self.env, self.raft, id));
        let was_blocked = client.is_some_and(|client| self.unblock_client(client, error));
        self.reply(connection).with(|reply| reply.integer(i64::from(was_blocked)));
        Ok(())
    }

    fn set_reply_mode(&mut self, connection: ConnectionId, mode: &[u8]) -> CommandResult {
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        if is(mode, "on") {
            client.set(ClientOption::Reply(ReplyMode::On));
            return self.reply(connection).ok();
        } else if is(mode, "off") {
            client.set(ClientOption::Reply(ReplyMode::Off));
        } else if !is(mode, "skip") {
            return Err(syntax());
        } else if client.reply_mode() != ReplyMode::Off {
            client.set(ClientOption::Reply(ReplyMode::SkipNext));
        }
        Ok(())
    }
}
