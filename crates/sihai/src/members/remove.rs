//! `sihai node remove`. Success means that the node may be switched off. So the command trusts only each
//! group's own report of its replicas, and never the placement that the catalog wants.

use super::{Wait, has_removed_voter, is_listening, member, moves};
use crate::endpoint::Endpoint;
use crate::query::{fetch_report, gather_peer_reports, leaders_view};
use catalog::Feature;
use catalog::state::databases::Mode;
use client::connection::Credentials;
use client::human::printable;
use client::{errln, outln};
use status::json::{Group, Node, Report};
use std::time::{Duration, Instant};

/// An election or a transfer leaves a group without a known leader for less than this time.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// A warning that node `id` may have the only copy of a group that has been without a leader since
/// `leaderless_since`. The warning is empty while the other nodes can elect a leader without `leaving`.
fn advice(id: u32, leaderless_since: Instant, leaving: &[&Node], [before, now]: [&Report; 2]) -> String {
    let is_down = |node: &Node| !node.me && !node.linked && leaving.iter().all(|it| it.id != node.id);
    let may_be_needed = before.copies_voting < 3 || before.nodes.iter().chain(&now.nodes).any(is_down);
    if !may_be_needed && leaderless_since.elapsed() <= ELECTION_TIME_MAX {
        return String::new();
    }
    format!(
        ". Node {id} may have the only copy: keep its directory, and start it unless it has exited by itself"
    )
}

pub(super) fn run(
    id: u32,
    force: bool,
    overcommit: bool,
    wait: &Wait,
    credentials: &Credentials,
) -> Result<(), String> {
    let asked = &wait.asked.addr;
    let before = fetch_report(asked, credentials)?;
    let (leaving, staying): (Vec<&Node>, Vec<&Node>) =
        before.nodes.iter().partition(|node| node.id == id || node.host == id);
    let lost = local_keys(&before, &leaving);
    // An older cluster would drop these keys without asking.
    if !lost.is_empty() && !force && !Feature::GuardedRemovals.is_in(before.cluster_version) {
        let shards = match before.copies_wanted {
            1 => ". Each shard has one copy, so the node must then keep running until it exits by itself",
            _ => "",
        };
        return Err(format!(
            "{} would be lost: export them through that node, and add --force{shards}",
            lost.join(", and ")
        ));
    }
    let has_available = before.databases.iter().any(|database| database.mode == Mode::Available.name());
    let endpoint = |node: &Node| Endpoint::member(asked, &before, node);
    let own = member(&before, id).ok().filter(|node| has_available && node.linked).map(endpoint);
    // The inner `None` means that the node hasn't loaded its available databases.
    let handed_over = |own: &Endpoint| own.report(credentials).ok().map(|it| Some(it.available?.handed_over));
    let first_report = own.as_ref().and_then(handed_over);
    let (own, mut has_handed_over) = (own.filter(|_| first_report.is_some()), first_report.flatten());
    let unrelated = unrelated_outages(&before, &leaving, |node| endpoint(node).report(credentials).ok());

    let (named, number) = (Endpoint::named(asked, &before), id.to_string());
    let mut args: Vec<&[u8]> = vec![b"SIHAI", b"REMOVE", b"NODE", number.as_bytes()];
    args.extend(force.then_some(&b"FORCE"[..]));
    args.extend(overcommit.then_some(&b"OVERCOMMIT"[..]));
    named.call(credentials, &args)?;
    errln!("node {id} is no longer a member; its replicas move even if this command is interrupted");
    lost.iter().for_each(|keys| errln!("NOT moved: {keys}"));

    let mut observers = vec![named];
    observers.extend(staying.into_iter().filter(|node| !node.me).map(endpoint));
    let mut leaderless_since = None;
    wait.follow(|| {
        let own_report = own.as_ref().and_then(handed_over);
        has_handed_over = own_report.flatten().or(has_handed_over);
        let Some(report) = observers.iter().find_map(|observer| observe(observer, credentials)) else {
            return Some("none of the remaining nodes serves: see `sihai status`".into());
        };
        if report.epoch < before.epoch || member(&report, id).is_ok() {
            return Some(format!("node {} hasn't learned of the removal yet", report.node));
        }
        let is_moving = |group: &Group| {
            may_need_removed_node(&report, group)
                && (group.leader.is_some() || !unrelated.contains(&group.group))
        };
        let is_leaderless = report.groups.iter().any(|group| group.leader.is_none() && is_moving(group));
        leaderless_since = is_leaderless.then(|| leaderless_since.unwrap_or_else(Instant::now));
        let advice = leaderless_since
            .map_or_else(String::new, |since| advice(id, since, &leaving, [&before, &report]));
        moves(&report, is_moving).map(|line| line + &advice).or_else(|| {
            // The node exits once a peer has its writes. It stays in the meta group until it is silent.
            let is_running = || {
                let is_in_meta =
                    report.groups.first().is_some_and(|meta| meta.copies.iter().any(|it| it.node == id));
                own.as_ref().map_or(is_in_meta, |own| {
                    own_report.is_some() || is_in_meta && is_listening(&own.address)
                })
            };
            (has_available && is_running())
                .then(|| format!("node {id} hands over its writes to available databases"))
        })
    })?;
    outln!(
        "Node {id} is removed, and its replicas are on other nodes. If it is running, it exits by itself."
    );
    if has_handed_over == Some(false) || has_available && leaving.iter().any(|node| !node.linked) {
        errln!(
            "node {id} is down or cut off, so its last writes to available databases may be nowhere else: to hand \
             them over, let it reach a member within a day"
        );
    } else if has_available && leaving.is_empty() {
        errln!(
            "node {id} was removed earlier. If it was down or cut off then, its last writes to available databases may \
             be nowhere else, until it reaches a member"
        );
    }
    Ok(())
}

/// The groups whose outage has nothing to do with this removal: they had no leader before it, and every
/// leaving node reports that it has no replica of them.
fn unrelated_outages(report: &Report, leaving: &[&Node], ask: impl Fn(&Node) -> Option<Report>) -> Vec<u32> {
    let leaderless = report.groups.iter().filter(|group| group.leader.is_none() && !leaving.is_empty());
    let mut groups: Vec<u32> = leaderless.map(|group| group.group).collect();
    for node in leaving {
        let own = (node.linked && !groups.is_empty()).then(|| ask(node)).flatten().filter(|it| !it.loading);
        let is_absent = |it: &Group| it.own.is_none() && it.copies.iter().all(|copy| copy.node != node.id);
        groups.retain(|id| own.iter().flat_map(|it| &it.groups).any(|it| it.group == *id && is_absent(it)));
    }
    groups
}

/// Names each copy of a local database on these nodes.
fn local_keys(report: &Report, leaving: &[&Node]) -> Vec<String> {
    let mut copies = Vec::new();
    for Node { id, .. } in leaving {
        for database in report.databases.iter().filter(|it| it.nodes.contains(id)) {
            let name = printable(&database.name);
            copies.push(format!("the keys that node {id} has in the local database '{name}'"));
        }
    }
    copies
}

/// The report of `observer`, with each group as its leader reports it. `None` unless the observer is a member
/// that has started.
fn observe(observer: &Endpoint, credentials: &Credentials) -> Option<Report> {
    let report = observer.report(credentials).ok().filter(|it| !it.loading && member(it, it.node).is_ok())?;
    let peers = gather_peer_reports(&observer.address, &report, credentials);
    Some(leaders_view(report, &peers))
}

/// Whether a group may still need a removed node. False only if the group is known to need none.
fn may_need_removed_node(report: &Report, group: &Group) -> bool {
    // A new replica may be replaying old configurations, even one in which an earlier replica voted here.
    let votes_here = !group.arriving.contains(&report.node)
        && group.copies.iter().any(|replica| replica.voter && replica.node == report.node);
    let is_known = group.knows_replicas() && group.leader.is_some() && (group.is_led_here() || votes_here);
    // A shard keeps its old majority as learners while a new voter could still need their votes.
    let holders = group.copies.iter().filter(|_| group.group > 0).map(|replica| replica.node);
    let mut involved = holders.chain(group.arriving.iter().copied());
    !is_known
        || has_removed_voter(report, group)
        || involved.any(|node| member(report, node).is_err())
        // During a split, the child shard begins on the parent's nodes, and isn't listed yet.
        || group.splits_into.is_some()
}
