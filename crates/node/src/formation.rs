//! Cluster formation from a list of initial members, which may start in any order (decision 39 in
//! `docs/decisions`).
//!
//! An empty node surveys all listed addresses in rounds: [`Formation::query`], then [`Formation::decide`] on
//! the answers. If a listed node has a cluster, the empty node joins that cluster. If all nodes are empty,
//! the first listed node asks every node to promise itself to a new cluster, and creates the cluster once all
//! have promised.
//!
//! A promise is durable before it is given, and voids the node's earlier decision to join a cluster. So an
//! admission that is still in flight from an earlier first member, whose disk has since been lost, can't add
//! a second cluster.

use crate::Config;
use base::{Duration, OrdSet, Time};
use status::Status;

/// How long a majority must be seen empty, and the rest without a quorum, before a node gives up. This time
/// covers the election after a restart.
const REFUSE_AFTER: Duration = Duration::from_secs(5);

/// An empty node's question to the listed addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// The asking node's list of initial members.
    pub members: Vec<String>,
    /// The cluster for which the first member asks a promise.
    pub proposal: Option<u128>,
}

/// The answer to a [`Query`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The node has no cluster.
    Empty {
        /// The id of the node's directory.
        nonce: u128,
        /// The cluster that the node has promised itself to.
        promise: Option<u128>,
    },
    /// The node belongs to a cluster.
    Member {
        /// The cluster's id.
        cluster: u128,
        /// Whether the node lacks the quorum to admit a new member.
        is_cut_off: bool,
    },
    /// The node has no cluster, and was given another list.
    OtherList,
}

impl Answer {
    /// The answer of a running node.
    pub fn of_member(cluster: u128, status: &Status) -> Self {
        Self::Member { cluster, is_cut_off: status.groups.first().is_some_and(|meta| meta.leader.is_none()) }
    }
}

/// The result of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Begin another round, for this reason.
    Wait(String),
    /// Create the cluster with this id.
    Create(u128),
    /// Ask the nodes at these indexes of the answers for admission, and begin another round if none admits
    /// this node.
    Join(Vec<usize>),
    /// Exit with this message.
    Refuse(String),
}

/// The state of an empty node. Once the node creates or joins a cluster, the driver must not answer queries
/// from this state any more.
#[derive(Debug)]
pub struct Formation {
    members: Vec<String>,
    nonce: u128,
    promise: Option<u128>,
    /// The promise when the current round began.
    round_promise: Option<u128>,
    is_proposing: bool,
    /// The cluster whose admission may be accepted.
    joining: Option<u128>,
    majority_lost_since: Option<Time>,
    bugs: env::api::Bugs,
}

impl Formation {
    /// Starts from the directory's nonce and its stored promise.
    pub fn new(config: &Config, nonce: u128, promise: Option<u128>) -> Self {
        Self {
            members: config.initial_members.clone(),
            nonce,
            promise,
            round_promise: promise,
            is_proposing: false,
            joining: None,
            majority_lost_since: None,
            bugs: config.bugs,
        }
    }

    /// Begins a round. The query goes to every listed address, this node's included.
    pub fn query(&mut self) -> Query {
        self.round_promise = self.promise;
        Query { members: self.members.clone(), proposal: self.is_proposing.then_some(self.nonce) }
    }

    /// Answers a query. A new promise is made only if `store` has made the promise durable.
    pub fn handle_query<E>(
        &mut self,
        query: &Query,
        store: impl FnOnce(u128) -> Result<(), E>,
    ) -> Result<Answer, E> {
        if query.members != self.members {
            return Ok(Answer::OtherList);
        }
        if let Some(cluster) = query.proposal.filter(|cluster| Some(*cluster) != self.promise) {
            store(cluster)?;
            (self.promise, self.joining) = (Some(cluster), None);
        }
        Ok(Answer::Empty { nonce: self.nonce, promise: self.promise })
    }

    /// Ends a round. `answers` follows the list of initial members, with `None` for silence. Any further
    /// answers are from unlisted members that have dialled this node.
    pub fn decide(&mut self, now: Time, answers: &[Option<Answer>]) -> Decision {
        let lost_since = self.majority_lost_since.take().unwrap_or(now);
        if self.round_promise != self.promise {
            return Decision::Wait(format!("{} is creating the cluster", self.members[0]));
        }
        self.is_proposing = false;
        let clusters: OrdSet<u128> = answers.iter().filter_map(cluster_of).collect();
        match Vec::from_iter(clusters)[..] {
            [] => self.decide_without_cluster(&answers[..self.members.len()]),
            [cluster] => self.decide_with_cluster(cluster, answers, lost_since, now),
            [one, other, ..] => Decision::Refuse(format!(
                "the initial members belong to different clusters, {one:032x} and {other:032x}: list the members of one. \
                 After `sihai recover`, stop the members of the old cluster"
            )),
        }
    }

    /// Whether an admission to `cluster` may be accepted.
    pub fn accepts(&self, cluster: u128) -> bool {
        if base::bug!(self.bugs.promise_is_ignored) {
            return true;
        }
        self.joining == Some(cluster)
    }

    /// This node's place in the list, if it has answered itself.
    pub fn own_position(&self, answers: &[Option<Answer>]) -> Option<usize> {
        answers.iter().position(|answer| nonce_of(answer) == Some(self.nonce))
    }

    fn decide_without_cluster(&mut self, answers: &[Option<Answer>]) -> Decision {
        if base::bug!(self.bugs.silence_counts_as_promise)
            && self.own_position(answers) == Some(0)
            && answers.contains(&None)
        {
            return Decision::Create(self.nonce);
        }
        if let Some(others) = self.listed(answers, |answer| *answer == Some(Answer::OtherList)) {
            return Decision::Wait(format!(
                "--initial-members is different on {others}: give every node the same list, in the same order"
            ));
        }
        if let Some(silent) = self.listed(answers, Option::is_none) {
            return Decision::Wait(format!(
                "a new cluster needs all its initial members, and there is no answer from {silent}"
            ));
        }
        if let Some(twice) = self.listed(answers, |one| {
            answers.iter().filter(|other| nonce_of(one) == nonce_of(other)).count() > 1
        }) {
            return Decision::Wait(format!(
                "{twice} are one node, or have copies of one directory: list each node once"
            ));
        }
        self.is_proposing = self.own_position(answers) == Some(0);
        let has_promised = |answer: &Option<Answer>| matches!(answer, Some(Answer::Empty { promise, .. }) if *promise == Some(self.nonce));
        if self.is_proposing && answers.iter().all(has_promised) {
            return Decision::Create(self.nonce);
        }
        Decision::Wait(format!("{} is creating the cluster", self.members[0]))
    }

    fn decide_with_cluster(
        &mut self,
        cluster: u128,
        answers: &[Option<Answer>],
        lost_since: Time,
        now: Time,
    ) -> Decision {
        let can_admit = |at: &usize| answers[*at] == Some(Answer::Member { cluster, is_cut_off: false });
        let targets: Vec<usize> = (0..answers.len()).filter(can_admit).collect();
        if targets.is_empty() {
            let empty = answers.iter().filter_map(nonce_of).count();
            self.majority_lost_since = (empty * 2 >= self.members.len()).then_some(lost_since);
            if self.majority_lost_since.is_none_or(|since| now.since(since) < REFUSE_AFTER) {
                return Decision::Wait(format!(
                    "cluster {cluster:032x} exists, but has no majority to admit this node"
                ));
            }
            return Decision::Refuse(format!(
                "{empty} of the {} initial members have empty directories, and the rest of cluster {cluster:032x} has no majority. \
                 Nothing was changed. Put the directories back, or run `sihai recover` on the node that is left: see \"A lost majority\" in \
                 docs/outages.md",
                self.members.len()
            ));
        }
        // Only the first member knows whether it has used a promise to create a cluster. If the first member
        // is in this cluster, it hasn't.
        let is_released = cluster_of(&answers[0]) == Some(cluster) || self.own_position(answers) == Some(0);
        if self.promise.is_some_and(|promise| promise != cluster) && !is_released {
            return Decision::Wait(format!(
                "this node is promised to a new cluster, until {} has joined cluster {cluster:032x}",
                self.members[0]
            ));
        }
        self.joining = Some(cluster);
        Decision::Join(targets)
    }

    /// The addresses whose answers match, if there are any.
    fn listed(
        &self,
        answers: &[Option<Answer>],
        matches: impl Fn(&Option<Answer>) -> bool,
    ) -> Option<String> {
        let matching = self.members.iter().zip(answers).filter(|(_, answer)| matches(answer));
        let addresses: Vec<&str> = matching.map(|(address, _)| address.as_str()).collect();
        (!addresses.is_empty()).then(|| addresses.join(", "))
    }
}

fn cluster_of(answer: &Option<Answer>) -> Option<u128> {
    if let Some(Answer::Member { cluster, .. }) = answer { Some(*cluster) } else { None }
}

fn nonce_of(answer: &Option<Answer>) -> Option<u128> {
    if let Some(Answer::Empty { nonce, .. }) = answer { Some(*nonce) } else { None }
}
