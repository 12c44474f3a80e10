//! `sihai node`: lists, drains and removes members, and shows the progress of a drain or a removal.

mod remove;

use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::query::{fetch_leaders_view, fetch_peer_reports, fetch_report, leaders_view};
use base::OrdSet;
use clap::{Args, Subcommand};
use client::connection::{Connection, Credentials};
use client::human::{agreeing, duration, plural, printable};
use client::retry::Failure;
use client::{errln, out, outln};
use resp::ErrorKind;
use status::json::{Group, Node, Report};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which unchanged progress is printed again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for SHUTDOWN. It exceeds a node's `request-timeout`, so that the node's error arrives first.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The subcommands of `sihai node`.
#[derive(Debug, Subcommand)]
pub enum Members {
    /// Lists the members and zones, and the moves of replicas in progress.
    List(NodeArgs),
    /// Stops a node if the others can do without it, after moving its leaderships and clients away.
    Drain {
        /// The node's id [default: the node at --addr].
        id: Option<u32>,
        /// Stop it even if shards lose their majority.
        #[arg(long)]
        force: bool,
        /// The node to ask, and the timeout.
        #[command(flatten)]
        wait: Wait,
    },
    /// Takes a node out of the cluster for good, and waits until its replicas are on other nodes.
    Remove {
        /// The node's id.
        id: u32,
        /// Remove it even if fewer than three nodes remain, or its local databases are lost.
        #[arg(long)]
        force: bool,
        /// Remove it even if its replicas don't fit on the others, which then evict keys or refuse writes.
        #[arg(long)]
        overcommit: bool,
        /// The node to ask, and the timeout.
        #[command(flatten)]
        wait: Wait,
    },
}

/// The flags of a subcommand that waits.
#[derive(Args, Debug)]
pub struct Wait {
    /// How long to wait without any progress.
    #[arg(long, value_name = "TIME", default_value = "10m")]
    timeout: server::config::Time,
    #[command(flatten)]
    pub(crate) asked: NodeArgs,
}

/// Runs a subcommand.
pub fn run(command: &Members) -> Result<(), String> {
    match command {
        Members::List(asked) => list(&asked.addr, &asked.credentials()?)?,
        Members::Drain { id, force, wait } => drain(*id, *force, wait, &wait.asked.credentials()?)?,
        Members::Remove { id, force, overcommit, wait } => {
            remove::run(*id, *force, *overcommit, wait, &wait.asked.credentials()?)?
        }
    }
    Ok(())
}

fn list(address: &str, credentials: &Credentials) -> Result<(), String> {
    let report = fetch_report(address, credentials)?;
    let peers = fetch_peer_reports(&report, credentials);
    let report = &leaders_view(report, &peers);
    out!("{}\n{}", crate::status::nodes(report, &peers), crate::status::zones(report));
    if let Some(primary) = report.primary {
        outln!("Sentinel clients are sent to node {primary}.");
    }
    let is_growing = |group: &Group| {
        group.group > 0 && report.copies_wanted > 2 && group.copies.iter().any(|replica| !replica.voter)
    };
    if let Some(progress) = moves(report, |group| is_growing(group) || has_removed_voter(report, group)) {
        outln!("{}", printable(&progress));
    }
    Ok(())
}

fn drain(id: Option<u32>, force: bool, wait: &Wait, credentials: &Credentials) -> Result<(), String> {
    let report = fetch_leaders_view(&wait.asked.addr, credentials)?;
    let node = member(&report, id.unwrap_or(report.node))?;
    let (id, endpoint) = (node.id, Endpoint::member(&wait.asked.addr, &report, node));
    let there = endpoint.report(credentials).map_err(|why| match node.linked {
        true => format!("node {id} can't be asked to stop: {why}"),
        false => format!("node {id} is down, or cut off from its cluster: {why}"),
    })?;
    if let Some(group) = report.groups.iter().find(|group| !force && depends_on(&report, group, node)) {
        let unfit = report.nodes.iter().filter(|other| other.host != node.host && !other.is_fit_without(id));
        let causes: String = unfit
            .map(|other| format!("; node {} is down or not serving, or has a fault", other.id))
            .collect();
        return Err(format!(
            "node {id} keeps running: without it, {} would have no majority{causes}. --force stops it anyway",
            group.name
        ));
    }
    request_stop(&endpoint, credentials, force)?;
    let mut has_left_service = false;
    let mut progress = |id: u32, address: &str| match fetch_report(address, credentials) {
        Ok(other) if other.cluster != report.cluster => None,
        // Another node answers: a load balancer turns away from a draining node before that node stops.
        Ok(other) if other.node != id => {
            let node = member(&other, id).ok().filter(|node| node.linked)?;
            let is_back = has_left_service && node.is_serving();
            has_left_service |= !node.is_serving();
            (!is_back).then(|| format!("node {id} is draining"))
        }
        // A supervisor has already restarted the node.
        Ok(report) if !report.draining && report.uptime_ms < there.uptime_ms => None,
        Ok(report) => Some(match member(&report, id).map_or(0, |node| node.leads) {
            _ if !report.draining => format!("node {id} hasn't begun to drain"),
            0 => format!("node {id} leads nothing, and waits for its clients to move"),
            leads => format!("node {id} hands over {}", plural(leads as u64, "leadership")),
        }),
        Err(_) => is_listening(address).then(|| format!("node {id} answers its last commands")),
    };
    // The engines of a process stop together.
    let siblings = || report.nodes.iter().filter(|other| other.host == node.host && other.id != id);
    wait.follow(|| {
        progress(id, &endpoint.address).or_else(|| siblings().find_map(|it| progress(it.id, &it.client)))
    })?;
    outln!("Node {id} is drained and has stopped. It is still a member.");
    siblings().for_each(|other| outln!("So has node {}, another engine of its process.", other.id));
    Ok(())
}

/// Tells a node to stop. The caller's check can't see another drain that begins at the same time. So unless
/// `force` is set, SHUTDOWN SAFE makes the node ask the catalog too.
fn request_stop(endpoint: &Endpoint, credentials: &Credentials, force: bool) -> Result<(), String> {
    let (address, mut connection) = (&endpoint.address, endpoint.connect(credentials, STOP_TIMEOUT)?);
    // SHUTDOWN replies only if it fails.
    let request = if force { "SHUTDOWN\r\nPING\r\n" } else { "SHUTDOWN SAFE\r\nPING\r\n" };
    connection.send(request.as_bytes()).map_err(|error| Failure::broken(address, &error))?;
    match connection.receive().ok().as_ref().and_then(|reply| reply.error()) {
        Some(error) if ErrorKind::of(&error) == ErrorKind::NodeNeeded => {
            Err(format!("{}. --force stops it anyway", error.trim_start_matches("ERR ")))
        }
        Some(error) => Err(format!("{address} answers: {error}")),
        None => Ok(()),
    }
}

fn is_listening(address: &str) -> bool {
    Connection::open(address, None, CONNECT_TIMEOUT).is_ok()
}

impl Wait {
    /// Polls `progress` and prints its lines, until it returns `None`. Fails if a line stays the same for the
    /// whole timeout.
    pub(crate) fn follow(&self, mut progress: impl FnMut() -> Option<String>) -> Result<(), String> {
        let (mut last, mut changed_at, mut printed_at) = (String::new(), Instant::now(), Instant::now());
        while let Some(line) = progress() {
            if line != last || printed_at.elapsed() >= REMINDER_INTERVAL {
                errln!("{}", printable(&line));
                printed_at = Instant::now();
            }
            if line != last {
                (last, changed_at) = (line, Instant::now());
            } else if changed_at.elapsed() >= self.timeout.0 {
                return Err(format!("no progress for {}: {line}", duration(self.timeout.0)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// How many groups are moving, if any are, and what holds them up.
pub(crate) fn moves(report: &Report, is_moving: impl Fn(&Group) -> bool) -> Option<String> {
    let moving: Vec<&Group> = report.groups.iter().filter(|group| is_moving(group)).collect();
    let mut causes = OrdSet::new();
    for group in &moving {
        if let Some(leader) = group.leader.filter(|leader| member(report, *leader).is_err()) {
            causes.insert(format!("; node {leader} must keep running"));
        } else if group.leader.is_none() || !group.knows_replicas() {
            causes.insert(format!("; {} has no leader that answers", group.name));
        }
        for node in group.copies.iter().filter_map(|replica| member(report, replica.node).ok()) {
            causes.extend((!node.linked).then(|| format!("; node {} is down", node.id)));
            causes.extend(node.disk_full.then(|| format!("; the disk of node {} is full", node.id)));
        }
    }
    let (count, all) = (moving.len(), report.groups.len());
    let have = agreeing(count as u64, "has", "have");
    (count > 0).then(|| {
        format!("{count} of {all} groups still {have} a replica to move{}", String::from_iter(causes))
    })
}

fn has_removed_voter(report: &Report, group: &Group) -> bool {
    let voters = group.copies.iter().filter(|replica| replica.voter).map(|replica| replica.node);
    // A node that awaits its snapshot knows the leader, but not the voters.
    voters.chain(group.leader).any(|node| member(report, node).is_err())
}

/// Whether a group has a majority only with a node's host. A cluster of one host has nothing to wait for.
fn depends_on(report: &Report, group: &Group, &Node { id, host, .. }: &Node) -> bool {
    let voters = group.copies.iter().filter(|replica| replica.voter);
    let nodes = voters.clone().filter_map(|replica| member(report, replica.node).ok());
    let others = nodes.clone().filter(|node| node.host != host && node.is_fit_without(id)).count();
    report.nodes.iter().any(|node| node.host != host)
        && group.leader.is_some()
        && nodes.clone().any(|node| node.host == host)
        && others <= voters.count() / 2
}

pub(crate) fn member(report: &Report, id: u32) -> Result<&Node, String> {
    report
        .nodes
        .iter()
        .find(|node| node.id == id)
        .ok_or_else(|| format!("there is no node {id}: `sihai node list` shows the ids"))
}
