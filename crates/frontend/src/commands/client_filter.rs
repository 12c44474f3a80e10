//! The filters of CLIENT LIST and CLIENT KILL: those of Redis, and those that Valkey adds.

use super::{is, lossy, syntax};
use crate::args::parse_number;
use crate::connection::Client;
use crate::connection::ids::local_id;
use crate::connection::info::flags_of;
use crate::diagnostics::inspector::Inspector;
use base::OrdSet;
use env::api::ClientId;
use resp::number::parse_integer;
use std::borrow::Cow;

/// The conditions that a connection must all meet to be listed or killed.
#[derive(Debug, Default)]
pub(super) struct ClientFilter<'a> {
    /// Each condition with the result that it must have, which is false after `NOT-`.
    conditions: Vec<(Condition<'a>, bool)>,
    skips_caller: bool,
}

#[derive(Debug)]
enum Condition<'a> {
    /// The given client ids that belong to this node.
    Ids(OrdSet<ClientId>),
    Kind(ClientKind),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    LibraryName(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    Database(u64),
    AgeSeconds(u64),
    IdleSeconds(u64),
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
            b"master" | b"primary" => Ok(Self::Master),
            _ => Err(format!("ERR Unknown client type '{}'", lossy(arg)).into()),
        }
    }

    fn of(client: &Client, inspector: &Inspector<'_>) -> Self {
        if inspector.state.sync.stream().has(client.id()) {
            Self::Replica
        } else if inspector.state.subscriptions.is_subscribed(client.id()) {
            Self::Pubsub
        } else {
            Self::Normal
        }
    }
}

fn at_least(arg: &[u8], min: u64, error: &str) -> Result<u64, Cow<'static, str>> {
    let number = parse_number::<u64>(arg).filter(|number| *number >= min);
    number.ok_or_else(|| format!("ERR {error}").into())
}

impl<'a> ClientFilter<'a> {
    /// Parses a whole CLIENT LIST or CLIENT KILL.
    pub(super) fn parse(args: &[&'a [u8]], inspector: &Inspector<'_>) -> Result<Self, Cow<'static, str>> {
        let (is_kill, mut rest) = (is(args[1], "kill"), &args[2..]);
        if let (true, [address]) = (is_kill, rest) {
            return Ok(Self { conditions: vec![(Condition::Address(address), true)], skips_caller: false });
        }
        let mut filter = Self { conditions: Vec::new(), skips_caller: is_kill };
        while let [option, value, more @ ..] = rest {
            let option = option.to_ascii_lowercase();
            let (name, is_wanted) =
                option.strip_prefix(b"not-").map_or((&option[..], true), |name| (name, false));
            let is_id = |arg: &&&[u8]| name == b"id" && parse_integer(arg).is_some();
            let (values, next) = rest[1..].split_at(1 + more.iter().take_while(is_id).count());
            rest = next;
            let condition = match name {
                b"id" => {
                    let error =
                        if is_kill { "client-id should be greater than 0" } else { "Invalid client ID" };
                    let ids: Vec<u64> =
                        values.iter().map(|id| at_least(id, 1, error)).collect::<Result<_, _>>()?;
                    let local = ids.into_iter().filter_map(|id| local_id(inspector.env, inspector.raft, id));
                    Condition::Ids(local.collect())
                }
                b"skipme" if is_wanted && (is(value, "yes") || is(value, "no")) => {
                    filter.skips_caller = is(value, "yes");
                    continue;
                }
                b"user" if inspector.state.users.get(value).is_none() => {
                    return Err(format!("ERR No such user '{}'", lossy(value)).into());
                }
                b"user" => Condition::User(value),
                b"type" => Condition::Kind(ClientKind::parse(value)?),
                b"addr" => Condition::Address(value),
                b"laddr" => Condition::LocalAddress(value),
                b"ip" => Condition::Ip(value),
                b"name" => Condition::Name(value),
                b"lib-name" => Condition::LibraryName(value),
                b"lib-ver" => Condition::LibraryVersion(value),
                b"flags" => Condition::Flags(value),
                b"capa" => Condition::Capabilities(value),
                b"db" => Condition::Database(at_least(value, 0, "DB is not an integer or out of range")?),
                b"maxage" => Condition::AgeSeconds(at_least(value, 1, "maxage should be greater than 0")?),
                b"idle" => Condition::IdleSeconds(at_least(value, 1, "idle should be greater than 0")?),
                _ => return Err(syntax()),
            };
            filter.conditions.push((condition, is_wanted));
        }
        if rest.is_empty() { Ok(filter) } else { Err(syntax()) }
    }

    /// This node's connections that match the filter. `caller` is the asking client, if it is on this node.
    pub(super) fn select<'f>(
        &self,
        inspector: &'f Inspector<'_>,
        caller: Option<ClientId>,
    ) -> Vec<&'f Client> {
        let matches = |client: &&Client| {
            !(self.skips_caller && caller == Some(client.id()))
                && self
                    .conditions
                    .iter()
                    .all(|(condition, is_wanted)| condition.holds(client, inspector) == *is_wanted)
        };
        inspector.connections.iter().filter(matches).collect()
    }
}

impl Condition<'_> {
    fn holds(&self, client: &Client, inspector: &Inspector<'_>) -> bool {
        let seconds_since = |time| inspector.env.now().since(time).as_secs();
        match *self {
            Self::Ids(ref ids) => ids.contains(&client.id()),
            Self::Kind(kind) => kind == ClientKind::of(client, inspector),
            Self::Address(address) => address == client.address().as_bytes(),
            Self::LocalAddress(address) => address == inspector.env.config().addresses.client.as_bytes(),
            Self::Ip(ip) => ip == status::format::split_address(client.address()).0.as_bytes(),
            Self::User(name) => name == &client.user().name()[..],
            Self::Name(name) => name == client.name(),
            Self::LibraryName(name) => name == client.library().0,
            Self::LibraryVersion(version) => version == client.library().1,
            Self::Flags(wanted) => {
                let flags = flags_of(client, inspector);
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Self::Capabilities(wanted) => {
                wanted.iter().all(|letter| *letter == b'r' && client.can_redirect())
            }
            Self::Database(index) => index == u64::from(client.database().0),
            Self::AgeSeconds(seconds) => seconds_since(client.since()) >= seconds,
            Self::IdleSeconds(seconds) => seconds_since(client.last_command_at()) >= seconds,
        }
    }
}
