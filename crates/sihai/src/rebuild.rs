//! `sihai rebuild`: replaces one replica by a copy of another, after setting its files aside.

use crate::endpoint::Endpoint;
use crate::members::{Wait, member};
use crate::query::{fetch_leaders_view, fetch_report};
use clap::Args;
use client::connection::Credentials;
use client::human::printable;
use client::{errln, outln};
use resp::Frame;
use status::json::{Group, Replica, Report};

/// Replaces a replica that differs from the others, or a node's damaged local and available databases.
///
/// The cluster serves meanwhile. The old files stay in a subdirectory, which 'sihai export --dir' reads.
#[derive(Args, Debug)]
pub struct Rebuild {
    /// The shard; 0 is the catalog.
    #[arg(long, value_name = "SHARD", required_unless_present = "local")]
    shard: Option<u32>,
    /// The node whose replica is wrong.
    #[arg(long, value_name = "ID")]
    node: u32,
    /// The node whose replica is right. It becomes the shard's leader.
    #[arg(long, value_name = "ID", required_unless_present = "local")]
    from: Option<u32>,
    /// Replaces the node's damaged local and available databases. Its local databases are then empty, and the
    /// other nodes restore its available databases.
    #[arg(long, conflicts_with_all = ["shard", "from"])]
    local: bool,
    #[command(flatten)]
    wait: Wait,
}

/// Runs the command.
pub(crate) fn run(Rebuild { shard, node, from, wait, .. }: &Rebuild) -> Result<(), String> {
    match (shard, from) {
        (Some(shard), Some(from)) => rebuild_replica(*shard, *node, *from, wait),
        _ => rebuild_local_group(*node, wait),
    }
}

fn rebuild_local_group(node: u32, wait: &Wait) -> Result<(), String> {
    let (asked, credentials) = (&wait.asked.addr, &wait.asked.credentials()?);
    let target = reach(&fetch_report(asked, credentials)?, node, asked, credentials)?;
    let path = request_rebuild(&target, node, "LOCAL", credentials)?;
    outln!(
        "The local databases of node {node} are empty now, and any other nodes restore its available ones. On that node, \
         'sihai export --dir {path} FILE' saves the old keys. Delete those files afterwards."
    );
    Ok(())
}

/// Sends SIHAI REBUILD, and returns the place of the files that were set aside.
fn request_rebuild(
    target: &Endpoint,
    node: u32,
    what: &str,
    credentials: &Credentials,
) -> Result<String, String> {
    match target.call(credentials, &[b"SIHAI", b"REBUILD", what.as_bytes()])? {
        Frame::Bulk(path) => Ok(printable(&String::from_utf8_lossy(&path)).to_string()),
        _ => Err(format!("node {node} sent an unexpected reply")),
    }
}

fn rebuild_replica(shard: u32, node: u32, from: u32, wait: &Wait) -> Result<(), String> {
    let (asked, credentials) = (&wait.asked.addr, &wait.asked.credentials()?);
    let report = fetch_leaders_view(asked, credentials)?;
    let (group, number) = (group_of(&report, shard)?, shard.to_string());
    let name = &group.name;
    if node == from {
        return Err("--node and --from name the same node".into());
    }
    let (target, source) =
        (reach(&report, node, asked, credentials)?, reach(&report, from, asked, credentials)?);
    let old = replica_on(group, node).ok_or(format!("node {node} has no replica of {name}"))?.generation;
    let own_view = source.report(credentials)?;
    if !group_of(&own_view, shard)?.knows_replicas() {
        return Err(format!(
            "node {from} has no replica of {name} in service. To keep a contradicted one, stop all nodes, and make a \
             new cluster of it with 'sihai recover'"
        ));
    }
    if group.leader.is_none() {
        return Err(format!("{name} has no leader, so nothing can be copied: see 'sihai status'"));
    }
    // Only a leader sends snapshots.
    source.call(credentials, &[b"SIHAI", b"LEADER", number.as_bytes(), from.to_string().as_bytes()])?;
    let view = |endpoint: &Endpoint| group_of(&endpoint.report(credentials)?, shard).cloned();
    wait.follow(|| match view(&target) {
        Ok(group) => (group.leader != Some(from)).then(|| format!("node {from} takes over {name}")),
        Err(why) => Some(why),
    })?;
    let path = request_rebuild(&target, node, &number, credentials)?;
    errln!("the files are in {path} on node {node}; the rebuild goes on even if this command is interrupted");
    wait.follow(|| match view(&source) {
        Ok(now) if !now.knows_replicas() => Some(format!("node {from} has no replica of {name} in service")),
        Ok(now) => match replica_on(&now, node).filter(|new| new.generation != old) {
            Some(new) if new.voter || (!was_voter(group, node) && new.lag == Some(0)) => None,
            Some(_) => Some(format!("node {node} copies {name}")),
            None => Some(format!("the old replica leaves {name}, once all others are up to date")),
        },
        Err(why) => Some(why),
    })?;
    outln!(
        "Node {node} has a new replica of {name}. Run 'sihai verify', and delete {path} once you have no more use for it."
    );
    Ok(())
}

fn group_of(report: &Report, shard: u32) -> Result<&Group, String> {
    let found = report.groups.iter().find(|group| group.group == shard);
    found.ok_or_else(|| format!("there is no shard {shard}: 'sihai status' shows them"))
}

fn replica_on(group: &Group, node: u32) -> Option<&Replica> {
    group.copies.iter().find(|replica| replica.node == node)
}

fn was_voter(group: &Group, node: u32) -> bool {
    replica_on(group, node).is_some_and(|replica| replica.voter)
}

/// The endpoint of a node that answers.
fn reach(report: &Report, id: u32, asked: &str, credentials: &Credentials) -> Result<Endpoint, String> {
    let endpoint = Endpoint::member(asked, report, member(report, id)?);
    endpoint.report(credentials).map_err(|why| format!("node {id} doesn't answer: {why}"))?;
    Ok(endpoint)
}
