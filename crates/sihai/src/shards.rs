//! `sihai shard`: lists the shards, and splits them.

use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::members::Wait;
use crate::query::{fetch_leaders_view, gather_peer_reports, leaders_view};
use catalog::state::splits::SHARDS_MAX;
use clap::Subcommand;
use client::connection::Credentials;
use client::human::{self, grouped, plural};
use client::{errln, out, outln};
use status::json::{Group, Report};
use std::time::{Duration, Instant};

/// The time over which the shards' load is measured.
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Lists the shards, and splits them while the cluster serves.
#[derive(Debug, Subcommand)]
pub enum Shards {
    /// Shows each shard's slots, size, load and replicas.
    List(NodeArgs),
    /// Splits shards until there are COUNT, and waits until they are in place.
    ///
    /// Shards can't be merged again. If this is interrupted, repeat it.
    Grow {
        /// The number of shards to end with.
        #[arg(value_parser = clap::value_parser!(u32).range(1..=SHARDS_MAX as i64))]
        count: u32,
        #[command(flatten)]
        wait: Wait,
    },
}

/// Runs a subcommand.
pub(crate) fn run(command: &Shards) -> Result<(), String> {
    match command {
        Shards::List(asked) => list(&asked.addr, &asked.credentials()?),
        Shards::Grow { count, wait } => grow(*count as usize, wait, &wait.asked.credentials()?),
    }
}

fn list(address: &str, credentials: &Credentials) -> Result<(), String> {
    let before = fetch_leaders_view(address, credentials)?;
    let since = Instant::now();
    std::thread::sleep(SAMPLE_TIME);
    let (report, seconds) = (fetch_leaders_view(address, credentials)?, since.elapsed().as_secs_f64());
    let row = |shard: &Group| {
        let own = shard.own.as_ref();
        let earlier = before.groups.iter().find(|it| (it.group, it.term) == (shard.group, shard.term));
        let requests = own.filter(|own| own.leads).zip(earlier.and_then(|it| it.own.as_ref()));
        let rate =
            requests.map(|(now, then)| (now.requests.saturating_sub(then.requests) as f64 / seconds) as u64);
        let replicas =
            shard.copies.iter().map(|it| format!("{}{}", it.node, if it.voter { "" } else { " (learner)" }));
        let unknown = || "-".to_string();
        [
            shard.group.to_string(),
            shard.slots.first().map_or_else(unknown, |(first, last)| format!("{first}-{last}")),
            own.map_or_else(unknown, |own| grouped(own.keys)),
            own.map_or_else(unknown, |own| human::bytes(own.memory_bytes)),
            rate.map_or_else(unknown, grouped),
            shard.leader.map_or("none".into(), |leader| leader.to_string()),
            replicas.collect::<Vec<_>>().join(", "),
        ]
    };
    let head = ["SHARD", "SLOTS", "KEYS", "SIZE", "REQUESTS/S", "LEADER", "REPLICAS"];
    out!("{}", human::table(head, by_slots(&report).into_iter().map(row)));
    open_split(&report).into_iter().for_each(|parent| outln!("Shard {parent} is being split."));
    Ok(())
}

fn grow(count: usize, wait: &Wait, credentials: &Credentials) -> Result<(), String> {
    let mut report = fetch_leaders_view(&wait.asked.addr, credentials)?;
    let shards = by_slots(&report).len() + usize::from(open_split(&report).is_some());
    if count < shards {
        return Err(format!(
            "the cluster has {}, and shards can't be merged. For fewer, restore a backup into a new cluster",
            plural(shards as u64, "shard")
        ));
    }
    let mut refusal = None;
    let others = report.nodes.iter().filter(|node| !node.me);
    let mut endpoints = vec![Endpoint::named(&wait.asked.addr, &report)];
    endpoints.extend(others.map(|node| Endpoint::member(&wait.asked.addr, &report, node)));
    wait.follow(|| {
        let answer = endpoints.iter().find_map(|endpoint| {
            let found = endpoint.report(credentials).ok()?;
            found.groups.first().is_some_and(|meta| meta.leader.is_some()).then_some((endpoint, found))
        });
        let Some((endpoint, found)) = answer else {
            return Some("no node reaches the catalog's leader".into());
        };
        let ranges: Vec<_> = by_slots(&found).iter().map(|it| (it.group, it.slots[0])).collect();
        if let Some(parent) = open_split(&found) {
            let done = ranges.len();
            report = found;
            return Some(format!("{done} of {count} shards; shard {parent} is being split, after any running export or full backup"));
        }
        let Some((shard, at)) = next_cut(&ranges, count) else {
            let peers = gather_peer_reports(&endpoint.address, &found, credentials);
            let is_balancing = found.balancing || peers.reports.iter().any(|peer| peer.balancing);
            report = leaders_view(found, &peers);
            return unsettled(&report)
                .or_else(|| is_balancing.then(|| "the balancer is spreading the shards".into()));
        };
        report = found;
        let (number, slot) = (shard.to_string(), at.to_string());
        let line = format!("{} of {count} shards", ranges.len());
        match endpoint.call(credentials, &[b"SIHAI", b"SPLIT", number.as_bytes(), b"AT", slot.as_bytes()]) {
            Err(why) if why.kind.is_some_and(resp::ErrorKind::is_denied) => {
                refusal = Some(why);
                None
            }
            // Another split is open, or the node has failed. The next report shows what has happened.
            _ => Some(line),
        }
    })?;
    refusal.map_or(Ok(()), Err)?;
    let shards = by_slots(&report).len();
    outln!("The cluster has {}.", plural(shards as u64, "shard"));
    for node in report.nodes.iter().filter(|node| !node.me && !node.linked) {
        errln!("node {} is down: the shards are spread further when it returns", node.id);
    }
    if !report.auto_balance {
        errln!("auto-balance is off, so new shards stay on the nodes of those that they were split from");
    }
    Ok(())
}

/// The shard that is being split.
fn open_split(report: &Report) -> Option<u32> {
    report.groups.iter().find(|group| group.splits_into.is_some()).map(|group| group.group)
}

/// The shards in the order of their slots.
fn by_slots(report: &Report) -> Vec<&Group> {
    let mut shards: Vec<&Group> = report.groups.iter().filter(|group| !group.slots.is_empty()).collect();
    shards.sort_by_key(|shard| shard.slots[0]);
    shards
}

/// Describes the shards whose replicas aren't where the catalog wants them, if there are any.
fn unsettled(report: &Report) -> Option<String> {
    crate::members::moves(report, |group| !group.slots.is_empty() && !group.settled)
}

/// Chooses the next shard to split and the slot to split at, so that the final `count` ranges are as equal as
/// possible.
fn next_cut(ranges: &[(u32, (u16, u16))], count: usize) -> Option<(u32, u16)> {
    let width = |at: usize| f64::from(ranges[at].1.1 - ranges[at].1.0 + 1);
    let mut pieces = vec![1.0; ranges.len()];
    for _ in ranges.len()..count {
        let widest =
            (0..ranges.len()).max_by(|a, b| (width(*a) / pieces[*a]).total_cmp(&(width(*b) / pieces[*b])))?;
        pieces[widest] += 1.0;
    }
    let at =
        (0..ranges.len()).max_by(|a, b| pieces[*a].total_cmp(&pieces[*b])).filter(|at| pieces[*at] > 1.0)?;
    let (shard, (first, _)) = ranges[at];
    Some((shard, first + (width(at) * (pieces[at] / 2.0_f64).floor() / pieces[at]) as u16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_shard_grows_into_equal_ranges() {
        for count in [2, 3, 5, 8, 100] {
            let mut ranges = vec![(1, (0, 16383))];
            while let Some((shard, at)) = next_cut(&ranges, count) {
                let (_, range) = &mut ranges[shard as usize - 1];
                let upper = (at, std::mem::replace(&mut range.1, at - 1));
                ranges.push((ranges.len() as u32 + 1, upper));
            }
            assert_eq!(ranges.len(), count);
            assert!(
                ranges
                    .iter()
                    .all(|(_, (first, last))| usize::from(last - first).abs_diff(16384 / count) <= 2)
            );
        }
    }
}
