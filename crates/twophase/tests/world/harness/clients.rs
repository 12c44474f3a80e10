//! Simulated clients: their requests, their outcomes, and the checks of the history.

use super::checker::{Observed, check_strictly_serializable};
use super::store::{Action, DB, decode_result, encode, locks_of};
use super::{World, ms};
use base::{GroupId, NodeId, OrdMap, Revision, Time};
use bytes::Bytes;
use twophase::coordinator::Input;
use twophase::{Check, Lock, Locks, Mode, Outcome, Part};

/// A client's actions, by shard.
pub type ShardOps = OrdMap<GroupId, Vec<Action>>;

#[derive(Clone, Debug)]
pub struct Client {
    pub ops: ShardOps,
    /// Earlier reads whose versions the transaction validates.
    pub seen: Vec<(Bytes, Vec<u64>)>,
    pub began: Time,
    pub ended: Option<Time>,
    pub outcome: Option<Outcome>,
    /// The event count at the time of the reply.
    pub steps: u64,
}

pub fn part(actions: &[Action]) -> Part {
    Part { locks: locks_of(actions), checks: Vec::new(), operations: encode(actions) }
}

impl World {
    /// Starts a transaction.
    pub fn begin(&mut self, coordinator: u32, ops: ShardOps) -> u64 {
        self.begin_checked(coordinator, ops, OrdMap::new())
    }

    /// Starts a transaction that validates the versions of earlier reads.
    pub fn begin_checked(
        &mut self,
        coordinator: u32,
        ops: ShardOps,
        seen: OrdMap<(GroupId, Bytes), (Vec<u64>, u64)>,
    ) -> u64 {
        let mut parts: OrdMap<GroupId, Part> =
            ops.iter().map(|(group, actions)| (*group, part(actions))).collect();
        for ((group, key), (_, version)) in &seen {
            let part = parts.entry(*group).or_default();
            let lock = Lock { database: DB, key: Some(key.clone()), mode: Mode::Shared };
            part.locks = Locks::new(part.locks.iter().cloned().chain([lock]));
            part.checks.push(Check { database: DB, key: key.clone(), version: Revision(*version) });
        }
        let ticket = self.add_client(ops);
        let client = self.clients.get_mut(&ticket).expect("it was noted");
        client.seen =
            seen.into_iter().map(|((group, key), (list, _))| (name_of(group, &key), list)).collect();
        let deadline = self.now + ms(5_000);
        self.step_coordinator(
            NodeId(coordinator),
            Input::Begin { ticket, parts, deadline, persistent: false },
        );
        ticket
    }

    /// Starts a transaction whose outcome is awaited past its deadline.
    pub fn begin_persistent(&mut self, coordinator: u32, ops: ShardOps) -> u64 {
        let parts = ops.iter().map(|(group, actions)| (*group, part(actions))).collect();
        let ticket = self.add_client(ops);
        let deadline = self.now + ms(5_000);
        self.step_coordinator(
            NodeId(coordinator),
            Input::Begin { ticket, parts, deadline, persistent: true },
        );
        ticket
    }

    /// Starts a cross-shard read.
    pub fn read(&mut self, coordinator: u32, ops: ShardOps) -> u64 {
        self.read_as(coordinator, ops, false)
    }

    /// Like `read`, with the `is_costly` flag.
    pub fn read_as(&mut self, coordinator: u32, ops: ShardOps, is_costly: bool) -> u64 {
        let parts = ops.iter().map(|(group, actions)| (*group, part(actions))).collect();
        let ticket = self.add_client(ops);
        let deadline = self.now + ms(5_000);
        self.step_coordinator(
            NodeId(coordinator),
            Input::Read { ticket, parts, is_costly, can_validate: true, deadline },
        );
        ticket
    }

    /// Freezes these shards with the locks of `ops`.
    pub fn freeze(&mut self, coordinator: u32, ops: ShardOps) -> u64 {
        let parts = ops.iter().map(|(group, actions)| (*group, part(actions))).collect();
        let ticket = self.add_client(ops);
        let deadline = self.now + ms(5_000);
        self.step_coordinator(NodeId(coordinator), Input::Freeze { ticket, parts, deadline });
        ticket
    }

    /// Runs a single-shard command, outside two-phase commit.
    pub fn single_shard(&mut self, group: GroupId, actions: Vec<Action>) -> u64 {
        let ticket = self.add_client(OrdMap::from([(group, actions.clone())]));
        self.handle_single_shard(group, ticket, actions);
        ticket
    }

    fn add_client(&mut self, ops: ShardOps) -> u64 {
        let ticket = self.new_ticket();
        let began = self.now;
        let client = Client { ops, seen: Vec::new(), began, ended: None, outcome: None, steps: 0 };
        self.clients.insert(ticket, client);
        ticket
    }

    pub fn complete_single_shard(&mut self, ticket: u64, group: GroupId, result: Bytes) {
        let (now, steps) = (self.now, self.steps);
        if let Some(client) = self.clients.get_mut(&ticket) {
            client.ended = Some(now);
            client.steps = steps;
            client.outcome = Some(Outcome::Done(OrdMap::from([(group, result)])));
        }
    }

    pub fn outcome(&self, ticket: u64) -> Option<&Outcome> {
        self.clients[&ticket].outcome.as_ref()
    }

    /// The lists that a client read, in shard order.
    pub fn lists(&self, ticket: u64) -> Vec<Vec<u64>> {
        match self.outcome(ticket) {
            Some(Outcome::Done(results)) => {
                results.values().flat_map(|result| decode_result(result.clone())).collect()
            }
            other => panic!("client {ticket} heard {other:?}"),
        }
    }

    /// Heals all faults, runs until everything is resolved and forgotten, and checks the history.
    pub fn drain_and_check(&mut self) {
        self.heal();
        // Outlast the slowest message, all deadlines and a dead coordinator's locks. Then outlast garbage
        // collection.
        self.run(ms(12_000));
        self.check_idle();
        self.run(ms(25_000));
        let remembered: usize = self.shards.values().map(|shard| shard.table.len()).sum();
        if remembered > 0 {
            self.fail(format!("{remembered} outcomes are never forgotten"));
        }
        self.check_history();
    }

    /// Checks that no lock is held and no request is waiting.
    pub fn check_idle(&mut self) {
        let mut faults = Vec::new();
        for (group, shard) in &self.shards {
            if shard.table.all_prepared().next().is_some() {
                faults.push(format!("locks of {group} are still held"));
            }
            let leader = shard.leader.as_ref();
            if leader.is_none_or(|leader| leader.participant.waiting() > 0 || !leader.waiting.is_empty()) {
                faults.push(format!("somebody still waits at {group}"));
            }
        }
        for (node, coordinator) in &self.coordinators {
            if coordinator.in_flight() > 0 {
                faults.push(format!("clients of gateway {node} still wait"));
            }
        }
        faults.into_iter().for_each(|fault| self.fail(fault));
    }

    /// Checks that the outcomes match the final state and that the history is strictly serializable.
    pub fn check_history(&mut self) {
        let mut final_lists = OrdMap::new();
        for (group, shard) in &self.shards {
            for (key, (list, _)) in &shard.store.lists {
                final_lists.insert(name_of(*group, key), list.clone());
            }
        }
        let (mut observed, mut faults) = (Vec::new(), Vec::new());
        for (ticket, client) in &self.clients {
            let appends: Vec<(Bytes, u64)> = appends(&client.ops).collect();
            let times = |(key, value): &(Bytes, u64)| {
                final_lists.get(key).map_or(0, |l: &Vec<u64>| l.iter().filter(|v| *v == value).count())
            };
            let counts: Vec<usize> = appends.iter().map(times).collect();
            let (all, none) =
                (counts.iter().all(|count| *count == 1), counts.iter().all(|count| *count == 0));
            let mut reads = Vec::new();
            let (took_effect, ended) = match &client.outcome {
                Some(Outcome::Done(results)) => {
                    reads = reads_of(&client.ops, results);
                    reads.extend(client.seen.iter().cloned());
                    (all, client.ended.map(Time::as_nanos))
                }
                Some(Outcome::Unknown) | None => (all || none, None),
                Some(_) => (none, None),
            };
            if !took_effect {
                faults.push(format!(
                    "client {ticket} heard {:?}, and there is {counts:?} of {appends:?}",
                    client.outcome
                ));
            }
            let counts_as_done =
                matches!(client.outcome, Some(Outcome::Done(_))) || (all && !appends.is_empty());
            if counts_as_done && took_effect {
                let began = client.began.as_nanos();
                observed.push(Observed { name: *ticket, began, ended, reads, appends });
            }
        }
        if faults.is_empty()
            && let Err(what) = check_strictly_serializable(&observed, &final_lists)
        {
            faults.push(what);
        }
        faults.into_iter().for_each(|fault| self.fail(fault));
    }
}

fn name_of(group: GroupId, key: &Bytes) -> Bytes {
    Bytes::from(format!("{}/{}", group.0, String::from_utf8_lossy(key)))
}

fn appends(ops: &ShardOps) -> impl Iterator<Item = (Bytes, u64)> + '_ {
    ops.iter().flat_map(|(group, actions)| {
        actions.iter().filter_map(|action| match action {
            Action::Append(key, value) => Some((name_of(*group, key), *value)),
            _ => None,
        })
    })
}

/// The lists that a transaction read, by key.
fn reads_of(ops: &ShardOps, results: &OrdMap<GroupId, Bytes>) -> Vec<(Bytes, Vec<u64>)> {
    let mut reads = Vec::new();
    for (group, actions) in ops {
        let Some(result) = results.get(group) else { continue };
        let mut lists = decode_result(result.clone()).into_iter();
        for action in actions {
            match action {
                Action::Read(key) => reads.push((name_of(*group, key), lists.next().unwrap_or_default())),
                Action::Count => {
                    lists.next();
                }
                Action::Append(..) | Action::Reject => {}
            }
        }
    }
    reads
}
