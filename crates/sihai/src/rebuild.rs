//! `sihai rebuild`: replaces one replica by a copy of another, after setting its files aside.

use crate::endpoint::Endpoint;
use crate::members::{Wait, member};
use crate::query::fetch_leaders_view;
use clap::Args;
use client::connection::Credentials;
use client::human::printable;
use resp::Frame;
use status::json::{Group, Replica, Report};

/// Replaces a replica that differs from the others, and keeps its files in a subdirectory of its node.
///
/// The cluster serves meanwhile. 'sihai export --dir' reads the files that were set aside.
#[derive(Args, Debug)]
pub struct Rebuild {
    /// The shard; 0 is the catalog.
    #[arg(long, value_name = "SHARD")]
    shard: u32,
    /// The node whose replica is wrong.
    #[arg(long, value_name = "ID")]
    node: u32,
    /// The node whose replica is right. It becomes the shard's leader.
    #[arg(long, value_name = "ID")]
    from: u32,
    #[command(flatten)]
    wait: Wait,
}

/// Runs the command.
pub(crate) fn run(Rebuild { shard, node, from, wait }: &Rebuild) -> Result<(), String> {
    let (asked, credentials) = (&wait.asked.addr, &wait.asked.credentials()?);
    let report = fetch_leaders_view(asked, credentials)?;
    let (group, number) = (group_of(&report, *shard)?, shard.to_string());
    let name = &group.name;
    if node == from {
        return Err("--node and --from name the same node".into());
    }
    let (target, source) =
        (reach(&report, *node, asked, credentials)?, reach(&report, *from, asked, credentials)?);
    let old = replica_on(group, *node).ok_or(format!("node {node} has no replica of {name}"))?.generation;
    let own_view = source.report(credentials)?;
    if !group_of(&own_view, *shard)?.knows_replicas() {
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
    let view = |endpoint: &Endpoint| group_of(&endpoint.report(credentials)?, *shard).cloned();
    wait.follow(|| match view(&target) {
        Ok(group) => (group.leader != Some(*from)).then(|| format!("node {from} takes over {name}")),
        Err(why) => Some(why),
    })?;
    let Frame::Bulk(path) = target.call(credentials, &[b"SIHAI", b"REBUILD", number.as_bytes()])? else {
        return Err(format!("node {node} sent an unexpected reply"));
    };
    let path = printable(&String::from_utf8_lossy(&path)).to_string();
    eprintln!(
        "the files are in {path} on node {node}; the rebuild goes on even if this command is interrupted"
    );
    wait.follow(|| match view(&source) {
        Ok(now) if !now.knows_replicas() => Some(format!("node {from} has no replica of {name} in service")),
        Ok(now) => match replica_on(&now, *node).filter(|new| new.generation != old) {
            Some(new) if new.voter || (!was_voter(group, *node) && new.lag == Some(0)) => None,
            Some(_) => Some(format!("node {node} copies {name}")),
            None => Some(format!("the old replica leaves {name}, once all others are up to date")),
        },
        Err(why) => Some(why),
    })?;
    println!(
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
