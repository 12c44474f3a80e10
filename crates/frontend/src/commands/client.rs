//! The CLIENT command: lists, configures and closes this node's connections.

use super::{CommandResult, is, lossy, on_off, syntax};
use crate::commands::connection::is_printable;
use crate::connection::info::describe;
use crate::connection::{Client, ReplyMode};
use crate::frontend::Frontend;
use base::Time;
use bytes::Bytes;
use command::{Error, Spec};
use env::api::ClientId;
use resp::number::parse_integer;
use std::borrow::Cow;

/// The reply to a client that CLIENT UNBLOCK … ERROR unblocks.
const UNBLOCKED: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// The filters of CLIENT KILL. A connection must match all that are set.
#[derive(Debug, Default)]
struct KillFilter {
    id: Option<u64>,
    address: Option<Vec<u8>>,
    local_address: Option<Vec<u8>>,
    kind: Option<ClientKind>,
    user: Option<Vec<u8>>,
    seconds_min: Option<u64>,
    skip_me: bool,
}

/// Redis's client types. Peer nodes have their own port and are never listed as clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientKind {
    Normal,
    /// Has subscriptions.
    Pubsub,
    /// Receives this node's replication stream.
    Replica,
    /// Never matches: a node has no master.
    Master,
}

impl ClientKind {
    fn parse(arg: &[u8]) -> Result<Self, Cow<'static, str>> {
        match arg.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::Pubsub),
            b"replica" | b"slave" => Ok(Self::Replica),
            b"master" => Ok(Self::Master),
            _ => Err(format!("ERR Unknown client type '{}'", lossy(arg)).into()),
        }
    }
}

impl KillFilter {
    fn parse(args: &[&[u8]]) -> Result<Self, Cow<'static, str>> {
        let mut filter = Self { skip_me: true, ..Self::default() };
        let (options, rest) = args.as_chunks::<2>();
        for [option, value] in options {
            match option.to_ascii_lowercase().as_slice() {
                b"id" => filter.id = Some(positive(value, "client-id should be greater than 0")?),
                b"addr" => filter.address = Some(value.to_vec()),
                b"laddr" => filter.local_address = Some(value.to_vec()),
                b"type" => filter.kind = Some(ClientKind::parse(value)?),
                b"maxage" => filter.seconds_min = Some(positive(value, "maxage should be greater than 0")?),
                b"user" => filter.user = Some(value.to_vec()),
                b"skipme" if is(value, "yes") => filter.skip_me = true,
                b"skipme" if is(value, "no") => filter.skip_me = false,
                _ => return Err(syntax()),
            }
        }
        if rest.is_empty() { Ok(filter) } else { Err(syntax()) }
    }

    fn matches(&self, client: &Client, kind: ClientKind, caller: ClientId, local: &str, now: Time) -> bool {
        !(self.skip_me && client.id == caller)
            && self.id.is_none_or(|id| id == client.id.0)
            && self.address.as_ref().is_none_or(|address| address == client.address.as_bytes())
            && self.local_address.as_ref().is_none_or(|address| address == local.as_bytes())
            && self.kind.is_none_or(|wanted| wanted == kind)
            && self.user.as_ref().is_none_or(|user| user[..] == client.user.name()[..])
            && self.seconds_min.is_none_or(|seconds| now.since(client.since).as_secs() >= seconds)
    }
}

/// The size of a command encoded as a RESP request.
fn request_bytes(args: &[&[u8]]) -> usize {
    let header = |count: usize| count.checked_ilog10().unwrap_or(0) as usize + 1 + "*\r\n".len();
    header(args.len()) + args.iter().map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}

fn positive(arg: &[u8], error: &str) -> Result<u64, Cow<'static, str>> {
    let number =
        parse_integer(arg).and_then(|number| u64::try_from(number).ok()).filter(|number| *number > 0);
    number.ok_or_else(|| format!("ERR {error}").into())
}

impl Frontend<'_> {
    pub(super) fn client_command(&mut self, slot: u32, spec: &Spec, args: &[&[u8]]) -> CommandResult {
        let now = self.env.now();
        let Some(client) = self.connections.get(slot) else { return Ok(()) };
        match (spec.short_name(), &args[2..]) {
            ("id", _) => {
                let id = client.id.0;
                self.reply(slot, |reply| reply.count(id));
            }
            ("getname", _) => {
                let name = client.name.clone();
                self.reply(slot, |reply| reply.bulk_or_null(Some(&name[..]).filter(|name| !name.is_empty())));
            }
            ("setname", [name]) => return self.set_name(slot, name),
            ("setinfo", [attribute, value]) => return self.set_info(slot, attribute, value),
            ("info", _) => {
                let id = client.id;
                client.argv_bytes = request_bytes(args);
                let found = self.connections.iter().find(|client| client.id == id);
                let text = found.map_or_else(String::new, |client| describe(client, self, now));
                self.clear_argv_bytes(slot);
                self.reply(slot, |reply| reply.verbatim(*b"txt", text.as_bytes()));
            }
            ("list", arguments) => {
                client.argv_bytes = request_bytes(args);
                let listed = self.list_clients(slot, arguments);
                self.clear_argv_bytes(slot);
                return listed;
            }
            ("kill", arguments) => return self.client_kill(slot, arguments),
            ("no-evict", [switch]) => {
                client.no_evict = on_off(switch)?;
                return self.reply_ok(slot);
            }
            ("no-touch", [switch]) => {
                client.no_touch = on_off(switch)?;
                return self.reply_ok(slot);
            }
            ("capa", _) => return self.reply_ok(slot),
            ("reply", [mode]) => return self.set_reply_mode(slot, mode),
            ("unblock", arguments) => return self.client_unblock(slot, arguments),
            ("pause", [millis, rest @ ..]) => return self.client_pause(slot, millis, rest),
            ("unpause", _) => {
                self.end_pause();
                return self.reply_ok(slot);
            }
            ("tracking", [switch, rest @ ..]) => return self.set_tracking(slot, switch, rest),
            ("caching", [choice]) => return self.set_caching(slot, choice),
            ("getredir", _) => {
                let id = client.id;
                let redirection = self.redirection(id);
                self.reply(slot, |reply| reply.integer(redirection));
            }
            ("trackinginfo", _) => self.tracking_info(slot),
            ("help", _) => self.reply(slot, |reply| command::introspect::help(container(), reply)),
            (name, _) => return Err(format!("ERR 'client|{name}' isn't answered by this release").into()),
        }
        Ok(())
    }

    fn set_info(&mut self, slot: u32, attribute: &[u8], value: &[u8]) -> CommandResult {
        let Some(client) = self.connections.get(slot) else { return Ok(()) };
        let field = if is(attribute, "lib-name") {
            &mut client.library.0
        } else if is(attribute, "lib-ver") {
            &mut client.library.1
        } else {
            return Err(format!("ERR Unrecognized option '{}'", lossy(attribute)).into());
        };
        if !is_printable(value) {
            let attribute = lossy(attribute);
            return Err(
                format!("ERR {attribute} cannot contain spaces, newlines or special characters.").into()
            );
        }
        *field = value.to_vec();
        self.refuse_reconnection(slot);
        self.reply_ok(slot)
    }

    fn list_clients(&mut self, slot: u32, arguments: &[&[u8]]) -> CommandResult {
        let mut ids = None;
        let mut kind = None;
        match arguments {
            [] => {}
            [by, wanted] if is(by, "type") => kind = Some(ClientKind::parse(wanted)?),
            [by, given @ ..] if is(by, "id") && !given.is_empty() => {
                let parsed: Option<Vec<u64>> = given
                    .iter()
                    .map(|id| parse_integer(id).and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0))
                    .collect();
                ids = Some(parsed.ok_or("ERR Invalid client ID")?);
            }
            _ => return Err(syntax()),
        }
        let now = self.env.now();
        let mut text = String::new();
        let of_kind = |client: &&Client| kind.is_none_or(|kind| kind == self.client_kind(client.id));
        for client in self.connections.iter().filter(of_kind) {
            if ids.as_ref().is_none_or(|ids| ids.contains(&client.id.0)) {
                text.push_str(&describe(client, self, now));
            }
        }
        self.reply(slot, |reply| reply.verbatim(*b"txt", text.as_bytes()));
        Ok(())
    }

    fn clear_argv_bytes(&mut self, slot: u32) {
        if let Some(client) = self.connections.get(slot) {
            client.argv_bytes = 0;
        }
    }

    fn client_pause(&mut self, slot: u32, millis: &[u8], rest: &[&[u8]]) -> CommandResult {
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
        self.pause_clients(millis.min(1 << 45), all);
        self.reply_ok(slot)
    }

    fn client_kind(&self, client: ClientId) -> ClientKind {
        if self.state.repl_stream.has(client) {
            ClientKind::Replica
        } else if self.state.subscriptions.is_subscribed(client) {
            ClientKind::Pubsub
        } else {
            ClientKind::Normal
        }
    }

    /// CLIENT KILL. Other connections close at once, the caller's after its reply.
    fn client_kill(&mut self, slot: u32, arguments: &[&[u8]]) -> CommandResult {
        let by_address = arguments.len() == 1;
        let filter = match arguments {
            [address] => KillFilter { address: Some(address.to_vec()), ..KillFilter::default() },
            _ => KillFilter::parse(arguments)?,
        };
        if let Some(user) = filter.user.as_ref().filter(|user| self.state.users.get(user).is_none()) {
            return Err(format!("ERR No such user '{}'", lossy(user)).into());
        }
        let Some(client) = self.connections.get(slot) else { return Ok(()) };
        let (me, now, local) = (client.id, self.env.now(), &self.env.config().addresses.client);
        let found = self
            .connections
            .iter()
            .filter(|client| filter.matches(client, self.client_kind(client.id), me, local, now));
        let found: Vec<ClientId> = found.map(|client| client.id).collect();
        if by_address && found.is_empty() {
            return Err("ERR No such client".into());
        }
        let count = found.len() as u64;
        self.reply(slot, |reply| if by_address { reply.ok() } else { reply.count(count) });
        for id in found {
            if id == me {
                self.close_after_reply(slot);
            } else {
                self.close_client(id);
            }
        }
        Ok(())
    }

    /// CLIENT UNBLOCK: unblocks a client as if it had timed out, or with an error.
    fn client_unblock(&mut self, slot: u32, arguments: &[&[u8]]) -> CommandResult {
        let error = match arguments {
            [_] => None,
            [_, how] if is(how, "timeout") => None,
            [_, how] if is(how, "error") => Some(Bytes::from_static(UNBLOCKED)),
            [_, _] => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
            _ => return Err(syntax()),
        };
        let id = parse_integer(arguments[0]).ok_or_else(|| Error::NotAnInteger.text().into_owned())?;
        let client = u64::try_from(id).ok().map(ClientId);
        let was_blocked = client.is_some_and(|client| self.unblock_client(client, error));
        self.reply(slot, |reply| reply.integer(i64::from(was_blocked)));
        Ok(())
    }

    fn set_reply_mode(&mut self, slot: u32, mode: &[u8]) -> CommandResult {
        let Some(client) = self.connections.get(slot) else { return Ok(()) };
        if is(mode, "on") {
            client.reply_mode = ReplyMode::On;
            return self.reply_ok(slot);
        } else if is(mode, "off") {
            client.reply_mode = ReplyMode::Off;
        } else if !is(mode, "skip") {
            return Err(syntax());
        } else if client.reply_mode != ReplyMode::Off {
            client.reply_mode = ReplyMode::SkipNext;
        }
        Ok(())
    }
}

fn container() -> &'static Spec {
    command::lookup(b"client").expect("CLIENT is in the table")
}
