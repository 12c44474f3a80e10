//! Forms the demo's cluster, and shows the progress.

use super::cluster::{Cluster, POLL_INTERVAL};
use super::name;
use client::outln;
use console::demo::{Action, Supervisor};
use status::json::{Group, Report};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the nodes may take to share the shards.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the reason for a long wait is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Starts all nodes, and returns when each is ready and leads its share of the shards.
pub(super) async fn form(cluster: &Cluster) -> Result<(), String> {
    // The nodes start one at a time, because ids are assigned in the order of joining.
    for node in cluster.nodes() {
        cluster.apply(Action::Start(node.id)).await?;
        outln!("  {} is up, as node {}", name(node.id), node.id);
    }
    outln!("Spreading the shards over the nodes");
    cluster.call(1, &["CONFIG", "SET", "leader-placement", "spread"]).await?;
    let started = Instant::now();
    let mut next_progress = started + PROGRESS_INTERVAL;
    while let Some(obstacle) = first_obstacle(cluster).await? {
        if started.elapsed() >= SPREAD_TIMEOUT {
            return Err(format!("the cluster isn't ready after {} s: {obstacle}", SPREAD_TIMEOUT.as_secs()));
        }
        if Instant::now() >= next_progress {
            outln!("  {obstacle}");
            next_progress = Instant::now() + PROGRESS_INTERVAL;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Asks the nodes in turn why the cluster isn't ready, and returns the first reason.
async fn first_obstacle(cluster: &Cluster) -> Result<Option<String>, String> {
    for node in cluster.nodes() {
        if let Some(obstacle) = obstacle(&cluster.status(node.id).await?) {
            return Ok(Some(obstacle));
        }
    }
    Ok(None)
}

fn obstacle(report: &Report) -> Option<String> {
    let is_placed = |group: &&Group| {
        group.copies.len() == report.copies_wanted && group.copies.iter().all(|replica| replica.voter)
    };
    let shards = || report.groups.iter().filter(|group| !group.slots.is_empty());
    let placed = shards().filter(is_placed).count();
    let led_by = |id| shards().filter(|shard| shard.leader == Some(id)).count();
    let leads: Vec<usize> = (1..=u32::from(super::NODES)).map(led_by).collect();
    let share = shards().count() / leads.len();
    if placed < shards().count() {
        Some(format!("{placed} of {} shards have their replicas", shards().count()))
    } else if leads.iter().any(|count| *count + 1 < share) {
        Some(format!("the nodes lead {leads:?} shards"))
    } else {
        report.unsettled().next().map(|reason| format!("{} isn't ready: {reason}", name(report.node)))
    }
}
