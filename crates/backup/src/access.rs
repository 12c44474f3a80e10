//! The shipper's access to the backup store. All members regularly look for the plan's object. A member that
//! finds the object has the right location and key. Requests go through such a member, preferably this node.
//!
//! If a majority answers that the plan's object has gone, the location was emptied or replaced. The object is
//! then stored again, but only once a majority sees a probe object that one member has stored: an unmounted
//! share leaves each node with a directory of its own.

use crate::context::{Archived, Context};
use crate::format::plan_name;
use base::{Duration, NodeId, OrdMap, Time};
use catalog::backup::{BackupPlan, Location};
use env::api::{ArchiveAction, ArchiveError, Object};

/// The time between two checks of the location: while all nodes reach it, while some fail, and while all
/// fail.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const FAULT_INTERVAL: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take for a small request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// The lowest transfer rate that the timeout of a relayed write allows for.
const RELAY_BYTES_PER_MS: usize = 64;
/// A node is reported, and avoided for writes, after this many failures in a row.
const FAILURES_MAX: u32 = 2;
/// How long a node whose writes have failed is avoided.
const AVOID_TIME: Duration = Duration::from_secs(60);

/// The nodes' access to a plan's location.
#[derive(Debug)]
pub(crate) struct Access {
    location: Location,
    plan_object: String,
    /// The node that requests go through. It has found the plan's object since its last failure.
    via: Option<NodeId>,
    round: Option<Round>,
    round_at: Time,
    /// Counts the attempts to store the plan's object again, which the nodes make in turn.
    repairs: usize,
    /// The writes in flight by request id, each with its node, and with a deadline if the write is relayed.
    writes: OrdMap<u64, (NodeId, Option<Time>)>,
    read_faults: OrdMap<NodeId, Fault>,
    write_faults: OrdMap<NodeId, Fault>,
    is_gone: bool,
    error: Option<String>,
    problems: Vec<String>,
}

/// One request to each of several nodes.
#[derive(Debug)]
struct Round {
    step: Step,
    began: Time,
    awaited: OrdMap<u64, NodeId>,
    results: OrdMap<NodeId, Archived>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// All nodes look for the plan's object.
    Check,
    /// The given node stores a probe object.
    StoreProbe(NodeId),
    /// All nodes look for the given node's probe object.
    FindProbe(NodeId),
    /// The node that wrote the probe stores the plan's object.
    Mark,
}

#[derive(Debug)]
struct Fault {
    cause: String,
    count: u32,
    at: Time,
}

impl Access {
    /// `error` is the error that the previous leader reported. It stays until an object is stored.
    pub(crate) fn new(plan: &BackupPlan, error: Option<String>) -> Self {
        Self {
            location: plan.location.clone(),
            plan_object: plan_name(plan.id),
            via: None,
            round: None,
            round_at: Time::ZERO,
            repairs: 0,
            writes: OrdMap::new(),
            read_faults: OrdMap::new(),
            write_faults: OrdMap::new(),
            is_gone: false,
            error,
            problems: Vec::new(),
        }
    }

    /// Whether requests can be sent.
    pub(crate) fn is_ready(&self) -> bool {
        self.via.is_some()
    }

    /// Whether a majority has found the plan's object missing, and no node has found it since.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// The last failure. It is cleared when an object is stored.
    pub(crate) fn error(&self) -> Option<&String> {
        self.error.as_ref()
    }

    /// One sentence for each node that can't use the location although another node can.
    pub(crate) fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Stores an object, unless the object `after` has gone; `after` defaults to the plan's object. Returns
    /// the request's id, for which a result always follows.
    pub(crate) fn append(
        &mut self,
        cx: &mut Context,
        after: Option<&str>,
        object: Option<&Object>,
    ) -> Option<u64> {
        let (via, after) = (self.via?, after.unwrap_or(&self.plan_object).into());
        let id = self.request(cx, ArchiveAction::Append { after, object: object.cloned() })?;
        let transfer = Duration::from_millis((object.map_or(0, Object::bytes) / RELAY_BYTES_PER_MS) as u64);
        self.writes.insert(id, (via, (via != cx.io.env.me()).then(|| cx.io.env.now() + TIMEOUT + transfer)));
        Some(id)
    }

    /// Sends a request other than an append to the store, and returns its id. The result may be lost.
    pub(crate) fn request(&self, cx: &mut Context, action: ArchiveAction) -> Option<u64> {
        Some(cx.request_via(self.via?, &self.location, action))
    }

    pub(crate) fn handle_archived(&mut self, cx: &mut Context, id: u64, result: &Archived) {
        if let Some((node, _)) = self.writes.remove(&id) {
            return self.handle_written(cx, node, result);
        }
        let Some(round) = &mut self.round else { return };
        let Some(node) = round.awaited.remove(&id) else { return };
        round.results.insert(node, result.clone());
        if round.step == Step::Check {
            self.handle_checked(cx, node, result);
        }
    }

    pub(crate) fn advance(&mut self, cx: &mut Context) {
        let now = cx.io.env.now();
        let is_lost =
            |node: NodeId, deadline: Option<Time>| deadline.is_some_and(|at| now >= at || !cx.reaches(node));
        let checks = self.round.iter().flat_map(|round| {
            round.awaited.iter().map(|(id, node)| (*id, (*node, Some(round.began + TIMEOUT))))
        });
        let requests = checks.chain(self.writes.iter().map(|(id, write)| (*id, *write)));
        let lost: Vec<u64> =
            requests.filter(|(_, (node, at))| is_lost(*node, *at)).map(|(id, _)| id).collect();
        lost.into_iter().for_each(|id| fail(cx, id));
        self.via.take_if(|via| !cx.reaches(*via));
        if let Some(round) =
            self.round.as_ref().filter(|round| round.step == Step::Check && self.via.is_none())
            && (round.awaited.is_empty() || now.since(round.began) >= RETRY_INTERVAL)
        {
            // All nodes that have found the location have failed to write to it. They take turns.
            let found = round.results.iter().filter(|(node, result)| result.is_ok() && cx.reaches(**node));
            let failed_at = |node: &NodeId| self.write_faults.get(node).map(|fault| fault.at);
            self.via = found.map(|(node, _)| *node).min_by_key(failed_at);
        }
        match self.round.take_if(|round| round.awaited.is_empty()) {
            Some(round) => self.end_round(cx, round),
            None if self.round.is_none() && now >= self.round_at => self.begin_round(cx, Step::Check, None),
            None => {}
        }
    }

    fn handle_written(&mut self, cx: &Context, node: NodeId, result: &Archived) {
        let now = cx.io.env.now();
        let Err(error) = result else {
            // If a node succeeds after it had failed, the store was at fault, and not the nodes.
            if self.write_faults.contains_key(&node) {
                self.write_faults.clear();
            }
            self.error = None;
            return;
        };
        if self.via.take_if(|via| *via == node).is_some() {
            (self.round, self.round_at) = (None, now + RETRY_INTERVAL);
            self.error = Some(format!("node {node}: {error}"));
            if matches!(error, ArchiveError::Failed(_)) {
                record(&mut self.write_faults, node, error, now);
            }
        }
    }

    fn handle_checked(&mut self, cx: &mut Context, node: NodeId, result: &Archived) {
        let now = cx.io.env.now();
        let Err(error) = result else {
            self.read_faults.remove(&node);
            self.is_gone = false;
            let is_avoided = self.write_faults.get(&node).is_some_and(|fault| fault.is_lasting(now));
            if !is_avoided && (self.via.is_none() || node == cx.io.env.me()) {
                self.via = Some(node);
            }
            return;
        };
        record(&mut self.read_faults, node, error, now);
        self.via.take_if(|via| *via == node);
        // Fail the node's writes in flight: if its share hangs, they would never be answered.
        self.writes.iter().filter(|(_, (via, _))| *via == node).for_each(|(id, _)| fail(cx, *id));
    }

    /// Sends a step's request to the node `only`, or else to one reachable member of each host.
    fn begin_round(&mut self, cx: &mut Context, step: Step, only: Option<NodeId>) {
        let probe = |writer: NodeId| format!("{}-{writer}", self.plan_object);
        let action = match step {
            Step::Check => ArchiveAction::Expect(self.plan_object.clone()),
            Step::StoreProbe(writer) => ArchiveAction::Create(probe(writer)),
            Step::FindProbe(writer) => ArchiveAction::Expect(probe(writer)),
            Step::Mark => ArchiveAction::Create(self.plan_object.clone()),
        };
        let me = cx.io.env.me();
        let mut nodes = only.map_or_else(|| hosts(cx), |node| vec![node]);
        nodes.retain(|node| *node == me || cx.reaches(*node));
        let awaited =
            nodes.into_iter().map(|node| (cx.request_via(node, &self.location, action.clone()), node));
        let awaited = awaited.collect();
        self.round = Some(Round { step, began: cx.io.env.now(), awaited, results: OrdMap::new() });
    }

    fn end_round(&mut self, cx: &mut Context, Round { step, results, .. }: Round) {
        let (now, majority) = (cx.io.env.now(), hosts(cx).len() / 2 + 1);
        let found = results.values().filter(|result| result.is_ok()).count();
        let missing = results.iter().filter(|(_, result)| matches!(result, Err(ArchiveError::Missing(_))));
        let missing: Vec<NodeId> = missing.map(|(node, _)| *node).collect();
        let failure =
            results.iter().find_map(|(node, it)| Some(format!("node {node}: {}", it.as_ref().err()?)));
        self.round_at = now + RETRY_INTERVAL;
        self.problems.clear();
        match step {
            Step::Check if found > 0 => self.end_check(now, &results),
            Step::Check if missing.len() >= majority => {
                base::mark!("backup_location_is_gone");
                (self.is_gone, self.repairs) = (true, self.repairs + 1);
                self.error = self.error.take().or(failure);
                let writer = missing[self.repairs % missing.len()];
                self.begin_round(cx, Step::StoreProbe(writer), Some(writer));
            }
            Step::StoreProbe(writer) if found > 0 => self.begin_round(cx, Step::FindProbe(writer), None),
            Step::FindProbe(writer) if found >= majority => self.begin_round(cx, Step::Mark, Some(writer)),
            Step::FindProbe(_) => {
                let cause = "what was stored there has gone, and the nodes no longer share the location: is it unmounted?";
                self.error = Some(cause.into());
            }
            Step::Mark if found > 0 => self.round_at = now,
            Step::Check | Step::StoreProbe(_) | Step::Mark => self.error = failure,
        }
    }

    fn end_check(&mut self, now: Time, results: &OrdMap<NodeId, Archived>) {
        // A node that is down is reported as such.
        self.read_faults.retain(|node, _| results.contains_key(node));
        self.round_at = now + if self.read_faults.is_empty() { CHECK_INTERVAL } else { FAULT_INTERVAL };
        for node in results.keys().filter(|node| self.via != Some(**node)) {
            let faults = [&self.read_faults, &self.write_faults].map(|faults| faults.get(node));
            if let Some(fault) = faults.into_iter().flatten().find(|fault| fault.is_lasting(now)) {
                self.problems.push(format!("node {node} can't store it, so the others do: {}", fault.cause));
            }
        }
    }
}

impl Fault {
    fn is_lasting(&self, now: Time) -> bool {
        self.count >= FAILURES_MAX && now.since(self.at) < AVOID_TIME
    }
}

fn record(faults: &mut OrdMap<NodeId, Fault>, node: NodeId, error: &ArchiveError, at: Time) {
    let count = faults.get(&node).map_or(0, |fault| fault.count).saturating_add(1);
    faults.insert(node, Fault { cause: error.to_string(), count, at });
}

/// Queues an error as the result of a request that got no answer.
fn fail(cx: &mut Context, id: u64) {
    let error = ArchiveError::Failed("the location didn't answer in time".into());
    cx.mailbox.archived.push_back((id, Err(error)));
}

/// One member of each host. This node represents its own host.
fn hosts(cx: &Context) -> Vec<NodeId> {
    let me = cx.io.env.me();
    let others = cx.raft.catalog().into_iter().flat_map(|catalog| {
        let firsts = catalog.active().filter(|(_, member)| member.host.is_none()).map(|(node, _)| node);
        firsts.filter(move |node| *node != catalog.host_of(me))
    });
    std::iter::once(me).chain(others).collect()
}
