//! The replies of SENTINEL and ROLE, in Redis Sentinel's formats. One healthy node is presented as the
//! master, the others as its replicas, and all as sentinels.

use crate::format::{node_name, split_address};
use crate::model::{NodeStatus, Status};
use resp::Writer;

/// The port on which a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The client port, on which every node is a sentinel.
    Client,
    /// `--sentinel-port`.
    Sentinel,
}

/// The other nodes that are sentinels on this kind of port, each with its port number.
pub(crate) fn other_sentinels(status: &Status, port: Port) -> impl Iterator<Item = (&NodeStatus, u16)> {
    status.nodes.iter().filter(|node| node.id != status.me).filter_map(move |node| match port {
        Port::Client => Some((node, client_port(node))),
        Port::Sentinel => Some((node, node.sentinel_port?)),
    })
}

fn client_port(node: &NodeStatus) -> u16 {
    split_address(&node.addresses.client).1
}

/// Writes the reply to SENTINEL GET-MASTER-ADDR-BY-NAME. After a nil reply, clients ask the next sentinel.
pub fn master_address(status: &Status, reply: &mut Writer<'_>) {
    if status.primary.is_none() {
        return reply.null_array();
    }
    let (host, port) = primary_address(status);
    reply.array(2);
    reply.text(host);
    reply.text(&port.to_string());
}

/// Writes the reply to SENTINEL MASTER, or an element of SENTINEL MASTERS. A node that knows no healthy node
/// reports itself, as down.
pub fn master(status: &Status, port: Port, name: &str, reply: &mut Writer<'_>) {
    let Some(node) = status.node(status.primary.unwrap_or(status.me)) else { return reply.map(0) };
    let others = status.nodes.len() - 1;
    let more = [
        ("role-reported", "master".to_string()),
        ("config-epoch", status.epoch.to_string()),
        ("num-slaves", others.to_string()),
        ("num-other-sentinels", other_sentinels(status, port).count().to_string()),
        ("quorum", (status.replicas_wanted / 2 + 1).to_string()),
    ];
    describe(status, (node, client_port(node)), name, "master", &more, reply);
}

/// Writes the reply to SENTINEL REPLICAS.
pub fn replicas(status: &Status, reply: &mut Writer<'_>) {
    let nodes = status.nodes.iter().filter(|node| Some(node.id) != status.primary);
    let (host, port) = primary_address(status);
    reply.array(nodes.clone().count());
    for node in nodes {
        let more = [
            ("master-link-status", if node.not_serving { "err" } else { "ok" }.to_string()),
            ("master-host", host.to_string()),
            ("master-port", port.to_string()),
        ];
        describe(status, (node, client_port(node)), &node.addresses.client, "slave", &more, reply);
    }
}

/// Writes the reply to SENTINEL SENTINELS.
pub fn sentinels(status: &Status, port: Port, reply: &mut Writer<'_>) {
    reply.array(other_sentinels(status, port).count());
    for (node, port) in other_sentinels(status, port) {
        describe(status, (node, port), &node_name(status.cluster, node.id), "sentinel", &[], reply);
    }
}

/// Writes the reply to SENTINEL CKQUORUM. All nodes take part in a failover, with or without a Sentinel port.
pub fn check_quorum(status: &Status, is_cut_off: bool, reply: &mut Writer<'_>) {
    let usable = status.nodes.iter().filter(|node| node.connected).count();
    match status.primary.filter(|_| !is_cut_off) {
        Some(_) => reply.simple(&format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        )),
        None => reply.error(format!(
            "NOQUORUM {usable} usable Sentinels. This node knows of no healthy node with a majority"
        )),
    }
}

/// Writes the reply to ROLE on the Sentinel port.
pub fn role_of_sentinel(names: &[String], reply: &mut Writer<'_>) {
    reply.array(2);
    reply.text("sentinel");
    reply.array(names.len());
    names.iter().for_each(|name| reply.text(name));
}

/// Writes the reply to SENTINEL MYID.
pub fn id(status: &Status, reply: &mut Writer<'_>) {
    reply.text(&node_name(status.cluster, status.me));
}

/// Writes the reply to ROLE. A node that clients should leave reports itself as a replica without a link,
/// which health checks understand.
pub fn role(status: &Status, reply: &mut Writer<'_>) {
    if status.not_serving.is_none() {
        reply.array(3);
        reply.text("master");
        reply.integer(0);
        // Replication is per shard, so no list of replicas would be true of a whole node.
        return reply.array(0);
    }
    let (host, port) = primary_address(status);
    reply.array(5);
    reply.text("slave");
    reply.text(host);
    reply.integer(port.into());
    reply.text("connect");
    reply.integer(-1);
}

/// The primary's host and port, or Sentinel's placeholders if the primary is unknown.
pub(crate) fn primary_address(status: &Status) -> (&str, u16) {
    status
        .primary
        .and_then(|id| status.node(id))
        .map_or(("?", 0), |node| split_address(&node.addresses.client))
}

fn describe(
    status: &Status,
    (node, port): (&NodeStatus, u16),
    name: &str,
    role: &str,
    more: &[(&str, String)],
    reply: &mut Writer<'_>,
) {
    let host = split_address(&node.addresses.client).0;
    let fields = [
        ("name", name.to_string()),
        ("ip", host.to_string()),
        ("port", port.to_string()),
        ("runid", node_name(status.cluster, node.id)),
        ("flags", if node.not_serving { format!("s_down,{role},disconnected") } else { role.to_string() }),
        ("last-ok-ping-reply", node.silent_ms.to_string()),
    ];
    reply.map(fields.len() + more.len());
    for (field, value) in fields.iter().chain(more) {
        reply.text(field);
        reply.text(value);
    }
}
