//! `sihai status`: queries a node through its client port and prints the cluster's health, followed by its
//! nodes, shards and disks.

mod health;

pub use health::Health;

use crate::cli::{NodeArgs, Status};
use crate::connection::{Connection, Credentials};
use crate::human::{bytes, duration, printable};
use health::{Assessment, PeerReports};
use node::resp::Frame;
use node::status::json::{Node, Report};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// The timeout for the node named on the command line.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the other nodes. Values that they don't report are shown as unknown.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);
/// The phrase that marks the error message for a LOADING reply.
const STARTING: &str = "isn't ready to answer";

/// Queries the cluster, prints the report, and returns the health.
pub fn run(arguments: &Status) -> Result<Health, String> {
    let NodeArgs { addr, .. } = &arguments.asked;
    let credentials = arguments.asked.credentials()?;
    let json = fetch_status(addr, &credentials, TIMEOUT)?;
    if arguments.json {
        println!("{json}");
    }
    let report = parse(addr, &json)?;
    let needs_others = arguments.check || !arguments.json;
    let peers = if needs_others { fetch_peer_reports(&report, &credentials) } else { PeerReports::default() };
    let health = Assessment::of(&report, &peers).health;
    if !arguments.json {
        print!("{}", render(report, &peers));
    }
    Ok(health)
}

/// The report of the node at `address`.
pub(crate) fn fetch_report(address: &str, credentials: &Credentials) -> Result<Report, String> {
    parse(address, &fetch_status(address, credentials, TIMEOUT)?)
}

/// The same, with each group as its leader reports it, if that answers. A node without a replica knows only
/// the desired placement.
pub(crate) fn fetch_leaders_view(address: &str, credentials: &Credentials) -> Result<Report, String> {
    let mut report = fetch_report(address, credentials)?;
    for led in fetch_peer_reports(&report, credentials).reports.into_iter().flat_map(|peer| peer.groups) {
        if let Some(group) = report
            .groups
            .get_mut(led.group as usize)
            .filter(|_| led.own.as_ref().is_some_and(|own| own.leads))
        {
            *group = led;
        }
    }
    Ok(report)
}

fn parse(address: &str, json: &str) -> Result<Report, String> {
    serde_json::from_str(json)
        .map_err(|error| format!("{address} sent a report that this release can't parse: {error}"))
}

/// Queries the connected nodes for the data that only they have: their readiness, their followers' lag, and
/// their disks.
fn fetch_peer_reports(report: &Report, credentials: &Credentials) -> PeerReports {
    let fetch = |node: &Node| {
        let other = parse(&node.client, &fetch_status(&node.client, credentials, OTHERS_TIMEOUT)?)?;
        // A node that hasn't contacted its cluster yet can't report the cluster id.
        let is_expected =
            other.node == node.id && (other.cluster == report.cluster || other.nodes.is_empty());
        if is_expected { Ok(other) } else { Err(format!("another node answers at {}", node.client)) }
    };
    std::thread::scope(|scope| {
        let linked = report.nodes.iter().filter(|node| !node.me && node.linked);
        let threads: Vec<_> = linked.map(|node| (node.id, scope.spawn(move || fetch(node)))).collect();
        let mut peers = PeerReports::default();
        for (node, thread) in threads {
            match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                Ok(report) => peers.reports.push(report),
                Err(why) => peers.failed.push((node, why)),
            }
        }
        peers
    })
}

fn fetch_status(address: &str, credentials: &Credentials, timeout: Duration) -> Result<String, String> {
    let reply = call_within(timeout, address, credentials, &[b"SIHAI", b"STATUS"])?;
    let bytes = reply.as_bytes().ok_or_else(|| format!("{address} doesn't seem to be Sihai"))?;
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

/// Sends one command to a node and returns its reply. An error reply becomes an error message.
pub(crate) fn call(address: &str, credentials: &Credentials, args: &[&[u8]]) -> Result<Frame, String> {
    call_within(TIMEOUT, address, credentials, args)
}

fn call_within(
    timeout: Duration,
    address: &str,
    credentials: &Credentials,
    args: &[&[u8]],
) -> Result<Frame, String> {
    call_on(&mut Connection::to_node(address, credentials, timeout)?, address, args)
}

/// Like [`call`], on an open connection.
pub(crate) fn call_on(connection: &mut Connection, address: &str, args: &[&[u8]]) -> Result<Frame, String> {
    let reply =
        connection.call(args).map_err(|error| format!("the connection to {address} broke: {error}"))?;
    if let Some(error) = reply.error() {
        return Err(match error.split_once(' ') {
            Some(("LOADING", why)) => format!("the node at {address} {STARTING}: {why}"),
            Some(("NOAUTH", _)) => {
                format!("{address} wants a password: --password-file FILE, or SIHAI_AUTH in the environment")
            }
            _ => format!("{address} answers: {error}"),
        });
    }
    Ok(reply)
}

/// Only a group's leader knows the lag of its replicas, so missing values are taken from the other reports.
fn merge_lags(report: &mut Report, peers: &[Report]) {
    for group in &mut report.groups {
        let elsewhere = || peers.iter().flat_map(|other| &other.groups).filter(|it| it.group == group.group);
        for replica in &mut group.copies {
            let known =
                elsewhere().flat_map(|group| &group.copies).filter(|known| known.node == replica.node);
            replica.lag = replica.lag.or_else(|| known.filter_map(|known| known.lag).max());
        }
    }
}

fn render(mut report: Report, peers: &PeerReports) -> String {
    merge_lags(&mut report, &peers.reports);
    let report = &report;
    let Assessment { headline, details, .. } = Assessment::of(report, peers);
    let mut text = headline + "\n";
    for line in details {
        let _ = writeln!(text, "  - {}", printable(&line));
    }
    let _ = writeln!(text, "\n{}", nodes(report));
    let _ = writeln!(text, "{}", shards(report));
    text += &zones(report);
    text += &available(report);
    if let Some(backup) = &report.backup {
        let _ = writeln!(text, "{}", crate::backup::describe(backup));
    }
    let mut seen: Vec<&Report> = peers.reports.iter().chain([report]).collect();
    seen.sort_by_key(|report| report.node);
    for Report { node, disk, machine, .. } in seen {
        let _ = writeln!(
            text,
            "Node {node}: log {}, {} free on its disk, {} of memory",
            bytes(disk.log_bytes),
            bytes(disk.free_bytes),
            bytes(machine.memory_bytes)
        );
    }
    let _ = writeln!(
        text,
        "Cluster {} · sihai {} · seen from node {}, up {}",
        printable(&report.cluster),
        printable(&report.version),
        report.node,
        duration(Duration::from_millis(report.uptime_ms))
    );
    text
}

/// Which zones may be lost.
pub(crate) fn zones(report: &Report) -> String {
    let rows = report.zones.iter().map(|zone| {
        let nodes = report.nodes.iter().filter(|node| node.zone.as_ref() == Some(&zone.name));
        let verdict = if zone.may_be_lost { "yes" } else { "no: a majority depends on it" };
        [zone.name.clone(), ranges(&nodes.map(|node| node.id).collect::<Vec<_>>()), verdict.to_string()]
    });
    if report.zones.is_empty() { String::new() } else { table(["ZONE", "NODES", "MAY BE LOST"], rows) + "\n" }
}

/// The sync progress and lag of the available databases.
fn available(report: &Report) -> String {
    let Some(available) = &report.available else { return String::new() };
    let mut text = String::new();
    if let (Some(fetched), Some(all), Some(sources)) =
        (available.fetched, available.to_fetch, available.sources)
    {
        let percent = (fetched.min(all) * 100).checked_div(all).unwrap_or(100);
        let _ = writeln!(
            text,
            "Available databases: fetching what this node has missed from {sources} nodes, {percent}% done"
        );
    }
    for lag in available.copies.iter().filter(|lag| lag.missing.is_some_and(|missing| missing > 0)) {
        let age = lag
            .age_ms
            .map(|age| format!(", the first {} old", duration(Duration::from_millis(age))))
            .unwrap_or_default();
        let missing = lag.missing.unwrap_or_default();
        // A node runs anti-entropy with one peer per second, so this figure may be out of date.
        let reported = lag
            .heard_ms
            .map(|reported| format!(", by what it said {} ago", duration(Duration::from_millis(reported))))
            .unwrap_or_default();
        let _ =
            writeln!(text, "Available databases: node {} lacks {missing} changes{age}{reported}", lag.node);
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

pub(crate) fn nodes(report: &Report) -> String {
    // The largest lag of each node's replicas; `None` unless all are known.
    let mut lags: BTreeMap<u32, Option<u64>> = BTreeMap::new();
    for replica in report.groups.iter().flat_map(|group| &group.copies) {
        let most = lags.entry(replica.node).or_insert(Some(0));
        *most = most.zip(replica.lag).map(|(most, lag)| most.max(lag));
    }
    let rows = report.nodes.iter().map(|node| {
        let state = match (node.me, node.linked) {
            (_, true) if node.serving == Some(false) => "up, not serving".to_string(),
            (true, _) => "up (asked)".to_string(),
            (false, true) => "up".to_string(),
            (false, false) => format!("not linked for {}", duration(Duration::from_millis(node.silent_ms))),
        };
        let lag = match lags.get(&node.id).copied().flatten() {
            None => "?".to_string(),
            Some(0) => "none".to_string(),
            Some(lag) => format!("{lag} entries"),
        };
        let clock = node.clock_ahead_ms.map_or("-".to_string(), |ahead| format!("{ahead:+} ms"));
        let (leads, copies) = (node.leads.to_string(), node.copies.to_string());
        let host = (node.host != node.id).then(|| format!(" (engine of {})", node.host));
        [
            format!("{}{}", node.id, host.unwrap_or_default()),
            state,
            node.client.clone(),
            leads,
            copies,
            lag,
            clock,
        ]
    });
    table(["NODE", "STATE", "CLIENTS", "LEADS", "COPIES", "LAG", "CLOCK"], rows)
}

/// Shards with the same leader and placement share a row.
fn shards(report: &Report) -> String {
    type Placement = (Option<u32>, Vec<u32>, Vec<u32>);
    let mut by_placement: BTreeMap<Placement, Vec<u32>> = BTreeMap::new();
    for group in report.groups.iter().filter(|group| group.group > 0) {
        let on = |voter| {
            group.copies.iter().filter(|replica| replica.voter == voter).map(|replica| replica.node).collect()
        };
        by_placement.entry((group.leader, on(true), on(false))).or_default().push(group.group);
    }
    let list = |nodes: &[u32]| match nodes {
        [] => "-".to_string(),
        nodes => nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(" "),
    };
    let rows = by_placement.iter().map(|((leader, voters, learners), shards)| {
        let leader = leader.map_or("nobody".to_string(), |leader| format!("node {leader}"));
        [ranges(shards), leader, list(voters), list(learners)]
    });
    table(["SHARDS", "LED BY", "COPIES ON", "CATCHING UP"], rows)
}

/// Formats ascending numbers as ranges: `1-3 5 7-8`.
fn ranges(numbers: &[u32]) -> String {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for &number in numbers {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => ranges.push((number, number)),
        }
    }
    let shown = ranges.iter().map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    });
    shown.collect::<Vec<_>>().join(" ")
}

pub(crate) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut lines = vec![head.map(str::to_string)];
    lines.extend(rows.map(|row| row.map(|cell| printable(&cell).into_owned())));
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let mut text = String::new();
    for line in &lines {
        let cells = line.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests;
