//! Compares the replicas of all shards: daily, and when an operator asks.
//!
//! The meta group's leader goes through the shards page by page. For each page the leader logs a request in
//! the shard, so all replicas answer as of the same entry, while writes go on. After a change of the meta
//! group's leader, the comparison starts again.

use crate::Node;
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use catalog::Catalog;
use catalog::comparison::{BEFORE_KEY_NAMES, Comparison, FINDINGS_MAX};
use env::Env;
use env::api::Level;
use env::faults::Fault;
use env::request::Waiter;
use env::wire::digests::Digests;
use keyspace::{DigestPage, KeyCursor, KeyDigest};
use shard::op::{DigestRequest, Op};

const PERIOD_MS: u64 = 24 * 3_600_000;
/// A daily comparison begins only on a node that has led the meta group for this long.
const LEADING_MIN: Duration = Duration::from_secs(600);
/// The pause between two pages of a daily comparison.
const PAGE_PAUSE: Duration = Duration::from_millis(200);
/// How long the replicas may take to answer, in each attempt. An answer may be lost, or a value very large.
const ANSWER_TIMEOUTS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(4), Duration::from_secs(15)];
/// The interval at which a requested comparison records its progress. Any comparison repeats its final record
/// at this interval, until the catalog has applied the record.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);
/// How many keys a difference names.
const NAMED_KEYS: usize = 3;

/// The comparison that this node runs.
#[derive(Debug, Default)]
pub(crate) struct Comparer {
    leads_since: Option<Time>,
    run: Option<Run>,
}

#[derive(Debug, Default)]
struct Run {
    record: Comparison,
    is_requested: bool,
    /// The differences of the previous comparison, which stay on record until this comparison has ended.
    former_differences: Vec<String>,
    record_at: Time,
    from: KeyCursor,
    next_page_at: Time,
    page: Option<AskedPage>,
    attempts: usize,
    /// The further shards that differ, which the record has no room to describe.
    further: Vec<String>,
    /// Nodes that aren't waited for any more.
    absent: OrdSet<NodeId>,
}

#[derive(Debug)]
struct AskedPage {
    id: u64,
    deadline: Time,
    answers: OrdMap<NodeId, DigestPage>,
}

impl Node {
    /// Begins a comparison that is due, and continues a running comparison.
    pub(crate) fn tick_comparison(&mut self) {
        let (now, wall) = (self.env.now(), self.env.agreed_wall());
        let may_run = self.raft.is_serving(GroupId::META) && !self.env.awaits_upgrade();
        let Some(catalog) = self.raft.catalog().filter(|_| may_run) else {
            self.comparer = Comparer::default();
            return;
        };
        let (last, request) = (catalog.comparison().unwrap_or_default(), catalog.comparison_request());
        let leads_for = now.since(*self.comparer.leads_since.get_or_insert(now));
        self.comparer.run.take_if(|run| {
            run.record.request != request
                || (last.is_finished() && last.finished_at == run.record.finished_at)
        });
        let is_requested = request > 0 && (request != last.request || !last.is_finished());
        let is_due = leads_for >= LEADING_MIN && wall.0.abs_diff(last.finished_at.0) >= PERIOD_MS;
        if self.comparer.run.is_none() && (is_requested || is_due) {
            let record = Comparison { request, ..Comparison::default() };
            self.comparer.run =
                Some(Run { record, is_requested, former_differences: last.differences, ..Run::default() });
        }
        self.advance_comparison();
    }

    /// Handles a replica's answer.
    pub(crate) fn handle_digests(&mut self, from: NodeId, Digests { id, page }: Digests) {
        let asked = self.comparer.run.as_mut().and_then(|run| run.page.as_mut());
        if let Some(asked) = asked.filter(|asked| asked.id == id) {
            let page = match asked.answers.values().next() {
                Some(first) if base::bug!(self.env.config().bugs.compares_one_replica) => first.clone(),
                _ => page,
            };
            asked.answers.insert(from, page);
            self.advance_comparison();
        }
    }

    fn advance_comparison(&mut self) {
        let (Some(run), Some(catalog)) = (&mut self.comparer.run, self.raft.catalog()) else { return };
        let (now, shards) = (self.env.now(), &self.raft.view().shards);
        if let Some(shard) = shards.get(run.record.shards as usize) {
            run.judge_page(&self.env, catalog, *shard);
        }
        let shard = shards.get(run.record.shards as usize).copied();
        if shard.is_none() && !run.record.is_finished() {
            run.record.differences.iter().for_each(|text| self.env.log(Level::Error, text.clone()));
            if run.record.differences.is_empty() && !run.record.omissions.is_empty() {
                run.record.differences = std::mem::take(&mut run.former_differences);
            }
            (run.record.finished_at, run.record_at) = (self.env.agreed_wall(), now);
        }
        let change = (now >= run.record_at && (run.is_requested || shard.is_none())).then(|| {
            run.record_at = now + RECORD_INTERVAL;
            let differences = if shard.is_none() { &run.record.differences } else { &run.former_differences };
            Comparison { differences: differences.clone(), ..run.record.clone() }.to_command()
        });
        if let Some(shard) = shard.filter(|_| run.page.is_none() && now >= run.next_page_at) {
            let request =
                DigestRequest { asker: self.env.me(), id: self.env.rng().next_u64(), from: run.from };
            run.page = Some(AskedPage {
                id: request.id,
                deadline: now + ANSWER_TIMEOUTS[run.attempts],
                answers: OrdMap::new(),
            });
            self.write(shard, Waiter::None, &Op::Digest(request));
        }
        change.iter().for_each(|change| self.change_catalog(change));
    }
}

impl Run {
    fn add_difference(&mut self, shard: GroupId, text: String) {
        let differences = &mut self.record.differences;
        if differences.len() < FINDINGS_MAX - 1 {
            return differences.push(text);
        }
        self.further.push(shard.0.to_string());
        differences.truncate(FINDINGS_MAX - 1);
        differences.push(format!("the replicas of more shards DIFFER: {}", self.further.join(", ")));
    }

    /// Compares the answers for a page and moves on, if all answers are in or the time is up.
    fn judge_page(&mut self, env: &Env, catalog: &Catalog, shard: GroupId) {
        let now = env.now();
        let is_up = |node| node == env.me() || env.is_in_contact(node);
        let is_unreadable = |node| env.faults_of(node).contains(&Fault::UnreadableValue(shard));
        let Some(AskedPage { deadline, answers, .. }) = &self.page else { return };
        let placed = catalog.placement_of(shard).into_iter().flat_map(|placement| placement.all());
        let missing: Vec<NodeId> =
            placed.map(|it| it.node).filter(|node| !answers.contains_key(node)).collect();
        let is_awaited = |node: &NodeId| {
            is_up(*node) && !self.absent.contains(node) && (self.attempts == 0 || !env.is_contradicted(*node))
        };
        let is_incomplete = answers.is_empty() || missing.iter().any(is_awaited);
        if is_incomplete && now < *deadline {
            return;
        }
        let answers = self.page.take().map(|page| page.answers).unwrap_or_default();
        self.next_page_at = if self.is_requested { now } else { now + PAGE_PAUSE };
        self.attempts += 1;
        if is_incomplete && self.attempts < ANSWER_TIMEOUTS.len() {
            return;
        }
        let unreadable =
            |node| format!("node {node} can't read a value of {shard}, and its log names the key");
        let next = match answers.values().next() {
            None => {
                let cause = missing.into_iter().find(|node| is_unreadable(*node)).map(unreadable);
                self.record.omissions.push(cause.unwrap_or_else(|| format!("{shard} doesn't answer")));
                None
            }
            Some(page) => {
                let newly_absent = missing.into_iter().filter(|node| self.absent.insert(*node));
                let omissions = newly_absent.map(|node| match env.is_contradicted(node) {
                    true => format!("node {node} didn't answer for {shard}, where it may be contradicted"),
                    false if is_unreadable(node) => unreadable(node),
                    false => format!("node {node} didn't answer, first for {shard}"),
                });
                self.record.omissions.extend(omissions);
                self.record.keys += page.keys.len() as u64;
                let difference = describe_difference(catalog, shard, &answers);
                let next = page.next.filter(|_| difference.is_none());
                difference.into_iter().for_each(|text| self.add_difference(shard, text));
                next
            }
        };
        (self.from, self.attempts) = (next.unwrap_or_default(), 0);
        if next.is_none() {
            self.record.shards += 1;
            // A contradicted node's other replicas may be in service, so wait for that node again.
            self.absent.retain(|node| !env.is_contradicted(*node));
        }
    }
}

/// Names the nodes that disagree about a page, and the page's first keys that differ.
fn describe_difference(
    catalog: &Catalog,
    shard: GroupId,
    answers: &OrdMap<NodeId, DigestPage>,
) -> Option<String> {
    let mut sides: Vec<(&DigestPage, Vec<String>)> = Vec::new();
    for (node, page) in answers {
        match sides.iter_mut().find(|(other, _)| *other == page) {
            Some((_, nodes)) => nodes.push(node.to_string()),
            None => sides.push((page, vec![node.to_string()])),
        }
    }
    sides.get(1)?;
    let end = answers.values().filter_map(|page| page.next).min();
    let mut holders: OrdMap<&KeyDigest, usize> = OrdMap::new();
    for key in sides.iter().flat_map(|(page, _)| &page.keys).filter(|key| end.is_none_or(|end| key.at < end))
    {
        *holders.entry(key).or_default() += 1;
    }
    let name = |key: &KeyDigest| {
        let index = catalog.database_by_id(key.at.0).map_or("?".into(), |(index, _)| index.0.to_string());
        format!("'{}' in database {index}", key.name.escape_ascii())
    };
    let mut names: Vec<String> =
        holders.into_iter().filter(|(_, count)| *count < sides.len()).map(|(key, _)| name(key)).collect();
    names.dedup();
    names.truncate(NAMED_KEYS);
    let nodes: Vec<String> = sides.iter().map(|(_, nodes)| format!("node {}", nodes.join(" and "))).collect();
    let keys =
        if names.is_empty() { String::new() } else { format!("{BEFORE_KEY_NAMES}{}", names.join(", ")) };
    Some(format!("the replicas of {shard} DIFFER: {}{keys}", nodes.join(" against ")))
}
