//! `sihai status`: queries a node through its client port and prints the cluster's health, followed by its
//! nodes, shards and disks.

use crate::Exit;
use crate::cli::{NodeArgs, Status};
use crate::query::{fetch_json, gather_peer_reports, parse};
use base::OrdMap;
use client::human::{bytes, duration, plural, printable, table};
use client::{out, outln};
use status::health::{Assessment, Health, PeerReports, silence_ms};
use status::json::{Group, Report};
use std::fmt::Write as _;
use std::time::Duration;

/// Queries the cluster, prints the report, and with `--check` gives its health as the exit status.
pub fn run(arguments: &Status) -> Result<Exit, String> {
    let NodeArgs { addr, .. } = &arguments.asked;
    let credentials = arguments.asked.credentials()?;
    let json = fetch_json(addr, &credentials)?;
    if arguments.json {
        outln!("{json}");
    }
    let report = parse(addr, &json)?;
    let needs_others = arguments.check || !arguments.json;
    let peers =
        if needs_others { gather_peer_reports(addr, &report, &credentials) } else { PeerReports::default() };
    let health = Assessment::of(&report, &peers).health;
    if !arguments.json {
        out!("{}", render(report, &peers));
    }
    Ok(match health {
        Health::Full if arguments.check && !arguments.allow_full => Exit::WithExceptions,
        Health::Degraded if arguments.check => Exit::WithExceptions,
        Health::Down if arguments.check => Exit::Failure,
        _ => Exit::Success,
    })
}

/// Fills in the lag of replicas from the peers' reports, because only a group's leader knows that lag.
fn merge_lags(report: &mut Report, peers: &[Report]) {
    for group in &mut report.groups {
        let id = group.group;
        let elsewhere = || peers.iter().flat_map(|other| &other.groups).filter(|it| it.group == id);
        // A node without a replica of the group knows only where the catalog wants the replicas.
        let best = elsewhere()
            .filter(|it| it.knows_replicas())
            .max_by_key(|it| it.own.as_ref().map(|own| own.applied));
        if let Some(best) = best.filter(|_| !group.knows_replicas()) {
            *group = Group { leader: group.leader, ..best.clone() };
        }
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
    let _ = writeln!(text, "\n{}", nodes(report, peers));
    let _ = writeln!(text, "{}", shards(report));
    text += &zones(report);
    text += &available(report);
    if let Some(backup) = &report.backup {
        text += &crate::backup::describe(backup);
    }
    let mut seen: Vec<&Report> = peers.reports.iter().chain([report]).collect();
    seen.sort_by_key(|report| report.node);
    text += &value_caches(&seen);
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

/// A row for each node with a value cache.
fn value_caches(reports: &[&Report]) -> String {
    let rows = Vec::from_iter(reports.iter().filter_map(|report| {
        let cache = report.value_cache?;
        Some([
            report.node.to_string(),
            format!("{} of {}", bytes(cache.resident_bytes), bytes(cache.bytes)),
            bytes(cache.cold_bytes),
            bytes(cache.fixed_bytes),
            cache.hit_percent().map_or("-".into(), |percent| format!("{percent:.1}%")),
            cache.mean_load_us().map_or("-".into(), |micros| format!("{:.2} ms", micros as f64 / 1000.0)),
        ])
    }));
    let titles = ["NODE", "VALUE CACHE", "ONLY ON DISK", "FIXED IN MEMORY", "HITS", "MEAN LOAD"];
    if rows.is_empty() { String::new() } else { table(titles, rows.into_iter()) + "\n" }
}

/// The table of zones, which says whether each zone may be lost.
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
            "Available databases: fetching what this node has missed from {}, {percent}% done",
            plural(sources, "node")
        );
    }
    for lag in available.copies.iter().filter(|lag| lag.missing.is_some_and(|missing| missing > 0)) {
        let age = lag
            .age_ms
            .map(|age| format!(", the first {} old", duration(Duration::from_millis(age))))
            .unwrap_or_default();
        let missing = plural(lag.missing.unwrap_or_default(), "change");
        // A node runs anti-entropy with one peer per second, so this figure may be out of date.
        let reported = lag
            .heard_ms
            .map(|reported| format!(", by what it said {} ago", duration(Duration::from_millis(reported))))
            .unwrap_or_default();
        let _ = writeln!(text, "Available databases: node {} lacks {missing}{age}{reported}", lag.node);
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

/// A row for each member. Only a node itself reports its version.
pub(crate) fn nodes(report: &Report, peers: &PeerReports) -> String {
    // The largest lag of each node's replicas; `None` unless all are known.
    let mut lags: OrdMap<u32, Option<u64>> = OrdMap::new();
    for replica in report.groups.iter().flat_map(|group| &group.copies) {
        let most = lags.entry(replica.node).or_insert(Some(0));
        *most = most.zip(replica.lag).map(|(most, lag)| most.max(lag));
    }
    let rows = report.nodes.iter().map(|node| {
        let state = match (node.me, node.linked) {
            (_, true) if !node.serving => "up, not serving".to_string(),
            (true, _) => "up (asked)".to_string(),
            (false, true) => "up".to_string(),
            (false, false) => {
                let silent_ms = silence_ms(node.id, peers.reports.iter().chain([report]));
                format!("not linked for {}", duration(Duration::from_millis(silent_ms)))
            }
        };
        let lag = match lags.get(&node.id).copied().flatten() {
            None => "?".to_string(),
            Some(0) => "none".to_string(),
            Some(lag) => plural(lag, "entry"),
        };
        let clock = node.clock_ahead_ms.map_or("-".to_string(), |ahead| format!("{ahead:+} ms"));
        let (leads, copies) = (node.leads.to_string(), node.copies.to_string());
        let own_report = peers.reports.iter().chain([report]).find(|other| other.node == node.id);
        let host = (node.host != node.id).then(|| format!(" (engine of {})", node.host));
        [
            format!("{}{}", node.id, host.unwrap_or_default()),
            state,
            node.client.clone(),
            leads,
            copies,
            lag,
            clock,
            own_report.map_or("?", |report| report.version.as_str()).to_string(),
            node.data_bytes
                .zip(node.capacity_bytes)
                .map_or("?".into(), |(used, all)| format!("{} of {}", bytes(used), bytes(all))),
            node.rtt_us.map_or("-".into(), |micros| format!("{:.1} ms", micros as f64 / 1000.0)),
        ]
    });
    table(["NODE", "STATE", "CLIENTS", "LEADS", "COPIES", "LAG", "CLOCK", "VERSION", "DATA", "RTT"], rows)
}

/// The table of shards. Shards with the same leader and placement share a row.
fn shards(report: &Report) -> String {
    type Placement = (Option<u32>, Vec<u32>, Vec<u32>, bool);
    let is_member = |id| report.nodes.iter().any(|node| node.id == id);
    let mut by_placement: OrdMap<Placement, Vec<u32>> = OrdMap::new();
    for group in report.groups.iter().filter(|group| group.group > 0) {
        let on = |voter| {
            group.copies.iter().filter(|replica| replica.voter == voter).map(|replica| replica.node).collect()
        };
        let is_planned = !group.leader.is_some_and(is_member) && !group.knows_replicas();
        by_placement.entry((group.leader, on(true), on(false), is_planned)).or_default().push(group.group);
    }
    let list = |nodes: &[u32]| match nodes {
        [] => "-".to_string(),
        nodes => nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(" "),
    };
    let rows = by_placement.iter().map(|((leader, voters, learners, is_planned), shards)| {
        let leader = leader.map_or("nobody".to_string(), |leader| format!("node {leader}"));
        [
            ranges(shards),
            leader,
            list(voters) + if *is_planned { " (planned; no copy answers)" } else { "" },
            list(learners),
        ]
    });
    let advice = match by_placement.keys().any(|(.., is_planned)| *is_planned) {
        true => {
            "Where no copy answers, a removed node may still have the only one: it must run until it exits by itself.\n"
        }
        false => "",
    };
    table(["SHARDS", "LED BY", "COPIES ON", "CATCHING UP"], rows) + advice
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

#[cfg(test)]
mod tests;
