//! SENTINEL and its messages, which lead standalone clients to a healthy node.
//!
//! Any master name stands for the whole cluster. SENTINEL MASTERS and the messages must list names, so they
//! use the names in `sentinel-names` and the names that this node's clients have asked for.
//!
//! The client port answers SENTINEL too. `--sentinel-port` opens a port that is only a Sentinel, for clients
//! that check the role of a port.

use crate::connection::Connections;
use crate::connection::reply::CommandResult;
use crate::frontend::Frontend;
use command::families::sentinel::{RESERVED_CHANNEL, is_sentinel_channel};
use command::{Spec, id};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use status::format::split_address;
use status::sentinel::{self, Port};
use std::borrow::Cow;
use std::collections::VecDeque;

/// The most master names that are remembered from clients' requests, and the longest such name.
const NAMES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;

/// The commands of the Sentinel port.
const COMMANDS: &str = "auth client command hello info ping psubscribe punsubscribe quit reset role sentinel subscribe unsubscribe";

/// This node's state as a sentinel.
#[derive(Debug, Default)]
pub(crate) struct Sentinel {
    /// The master names that clients have asked for. The most recently used name comes last.
    names: VecDeque<String>,
    /// The primary's address that subscribers were last told; empty until a primary is known.
    announced: String,
    /// Whether any client has sent SENTINEL.
    is_used: bool,
    /// Whether subscribers were told that the announced node is down.
    is_down: bool,
}

impl Sentinel {
    fn remember(&mut self, name: &str) {
        // A message's fields are separated by spaces.
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_whitespace) {
            return;
        }
        self.names.retain(|known| known != name);
        if self.names.len() == NAMES_MAX {
            self.names.pop_front();
        }
        self.names.push_back(name.to_string());
    }

    /// The master names for SENTINEL MASTERS and for Sentinel's messages.
    pub(crate) fn names(&self, raft: &MultiRaft) -> Vec<String> {
        let configured = &raft.view().failover.sentinel_names;
        let asked = self.names.iter().filter(|name| !configured.contains(name));
        configured.iter().chain(asked).cloned().collect()
    }
}

impl Connections {
    /// The port to which a client has connected.
    pub(crate) fn port_of(&self, connection: ConnectionId) -> Port {
        match self.at(connection).is_some_and(|client| client.is_sentinel()) {
            true => Port::Sentinel,
            false => Port::Client,
        }
    }
}

impl Frontend<'_> {
    pub(crate) fn sentinel_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let name = String::from_utf8_lossy(args.get(2).copied().unwrap_or_default());
        self.state.sentinel.remember(&name);
        self.state.sentinel.is_used = true;
        let status = &self.inspector().status(self.env.now());
        let port = self.connections.port_of(connection);
        match spec.short_name() {
            "get-master-addr-by-name" | "get-primary-addr-by-name" => {
                self.reply(connection).with(|reply| sentinel::master_address(status, reply))
            }
            "master" | "primary" if status.primary.is_none() => {
                return Err("NOQUORUM this node knows of no healthy node; ask another".into());
            }
            "master" | "primary" => {
                self.reply(connection).with(|reply| sentinel::master(status, port, &name, reply))
            }
            "masters" | "primaries" => {
                let names = self.state.sentinel.names(self.raft);
                self.reply(connection).with(|reply| {
                    reply.array(names.len());
                    names.iter().for_each(|name| sentinel::master(status, port, name, reply));
                });
            }
            "replicas" | "slaves" => self.reply(connection).with(|reply| sentinel::replicas(status, reply)),
            "sentinels" => self.reply(connection).with(|reply| sentinel::sentinels(status, port, reply)),
            "ckquorum" => {
                let is_cut_off = self.raft.service().is_cut_off(self.env);
                self.reply(connection).with(|reply| sentinel::check_quorum(status, is_cut_off, reply))
            }
            "myid" => self.reply(connection).with(|reply| sentinel::id(status, reply)),
            _ => return self.reply(connection).help("sentinel"),
        }
        Ok(())
    }

    /// Tells this node's subscribers when the primary is lost, is back, or is replaced.
    pub(crate) fn tick_sentinel(&mut self) {
        let primary =
            self.raft.service().primary(self.env).and_then(|node| self.raft.catalog()?.active_member(node));
        let (address, state) =
            (primary.map(|member| member.addresses.client.clone()), &mut self.state.sentinel);
        if state.announced.is_empty() {
            state.announced = address.unwrap_or_default();
            return;
        }
        let (old, was_down) =
            (state.announced.clone(), std::mem::replace(&mut state.is_down, address.is_none()));
        let (old_host, old_port) = split_address(&old);
        let describe_old = |name: &str| format!("master {name} {old_host} {old_port}");
        let is_same = address.as_ref() == Some(&old);
        if is_same == was_down {
            self.announce(if is_same { "-sdown" } else { "+sdown" }, describe_old);
        }
        if let Some(new) = address.filter(|_| !is_same) {
            let (host, port) = split_address(&new);
            self.announce("+switch-master", |name| format!("{name} {old_host} {old_port} {host} {port}"));
            self.announce("+slave", |name| {
                format!("slave {old} {old_host} {old_port} @ {name} {host} {port}")
            });
            self.state.sentinel.announced = new;
        }
    }

    fn announce(&mut self, channel: &str, message: impl Fn(&str) -> String) {
        for name in self.state.sentinel.names(self.raft) {
            let (message, is_used) = (message(&name), self.state.sentinel.is_used);
            self.with_pubsub(|it| it.publish_sentinel_event(channel.as_bytes(), message.as_bytes(), is_used));
        }
    }
}

/// The error for a command that the Sentinel port lacks, or for a PUBLISH that imitates a Sentinel event.
#[inline]
pub(crate) fn sentinel_rejection(
    connections: &Connections,
    env: &Env,
    connection: ConnectionId,
    spec: &Spec,
    args: &[&[u8]],
) -> Option<Cow<'static, str>> {
    if env.config().sentinel_port.is_none() || connections.port_of(connection) == Port::Client {
        return (spec.id == id::PUBLISH && is_sentinel_channel(args[1])).then(|| RESERVED_CHANNEL.into());
    }
    let name = spec.name.split('|').next().unwrap_or_default();
    let why = "this is a Sentinel port. SENTINEL GET-MASTER-ADDR-BY-NAME names the port for data";
    (!COMMANDS.split(' ').any(|known| known == name))
        .then(|| format!("ERR unknown command '{name}': {why}").into())
}
