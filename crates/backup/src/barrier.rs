//! Takes a mark. Every leader pauses its shards and reports their positions. Once all leaders have reported,
//! there has been an instant at which all shards were paused, and the shards are released. The barrier costs
//! writers one round trip.
//!
//! The mark is void unless every leader then confirms that its state hadn't changed, and that it still led.
//! The meta group isn't paused, because its followers would show changes that its leader holds back. Instead,
//! any change of the catalog voids the mark, except for the progress of jobs.
//!
//! A split that hasn't been proposed yet doesn't affect a mark. From the split's proposal until the catalog
//! has the child, the parent's leader takes no part in barriers, so a mark's shards cover every slot once.

use crate::context::Context;
use crate::format::{Mark, Owner};
use base::{GroupId, Index, NodeId, OrdMap, OrdSet, Time, UnixMillis};
use catalog::state::databases::Mode;
use env::wire::backup::{BackupMessage, HeldGroup, ReleasedGroup};
use twophase::TxId;

/// Why a group takes no part in a full backup.
pub(crate) const NO_SNAPSHOT: &str = "can't take a snapshot now: its last one is being read, it is completing a split, or its leader's \
     disk is full or has failed";

/// The snapshots that a barrier begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Snapshots {
    /// No snapshots: the barrier only takes a mark.
    None,
    /// Snapshots of all groups, and of the local groups of all nodes that answer.
    All,
    /// Snapshots of all groups, and of the local groups that can take one. A local group that refuses is left
    /// out.
    Possible,
}

/// A barrier in progress.
#[derive(Debug)]
pub(crate) struct Barrier {
    id: u64,
    snapshots: Snapshots,
    is_released: bool,
    deadline: Time,
    /// The nodes that were asked to pause, each with whether its local group takes part.
    nodes: OrdMap<NodeId, bool>,
    awaited: OrdSet<NodeId>,
    held: OrdMap<Owner, (NodeId, HeldGroup)>,
    /// The transactions in doubt that each confirmed group has committed.
    confirmed: OrdMap<GroupId, Vec<TxId>>,
    mark: Mark,
    source: Option<NodeId>,
}

/// The result of a barrier.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) mark: Mark,
    /// Each group's state at the mark, and the node that reported the state.
    pub(crate) held: OrdMap<Owner, (NodeId, HeldGroup)>,
    /// The node that was asked for the available databases, if it has answered.
    pub(crate) source: Option<NodeId>,
}

impl Barrier {
    /// Asks the leaders to pause their shards. Fails if a group has no leader, because the pause would delay
    /// the other groups in vain. The available databases come from `source`. Without a reachable source, a
    /// barrier with snapshots takes this node's replica of the available databases.
    pub(crate) fn begin(
        cx: &mut Context,
        snapshots: Snapshots,
        source: Option<NodeId>,
    ) -> Result<Self, String> {
        let catalog = settled_catalog(cx, Index::ZERO)?;
        let mut nodes = OrdMap::new();
        for group in catalog.placement().keys() {
            let leader = cx.raft.leader_of(cx.io.env, *group).filter(|leader| cx.reaches(*leader));
            nodes.insert(leader.ok_or_else(|| format!("{group} has no leader"))?, false);
        }
        let databases = || catalog.databases().values();
        let own = (snapshots != Snapshots::None && cx.has_available).then_some(cx.io.env.me());
        let source = source.filter(|node| cx.reaches(*node)).or(own);
        let source = source.filter(|_| databases().any(|database| database.mode == Mode::Available));
        let homes =
            databases().flat_map(|database| database.homes()).filter(|_| snapshots != Snapshots::None);
        nodes.extend(homes.filter(|home| cx.reaches(*home)).chain(source).map(|node| (node, true)));
        let id = cx.io.env.rng().next_u64();
        for (&node, &local) in &nodes {
            cx.send(
                node,
                BackupMessage::Hold { barrier: id, snapshots: snapshots != Snapshots::None, local },
            );
        }
        Ok(Self {
            id,
            snapshots,
            is_released: false,
            deadline: cx.io.env.now() + cx.io.env.config().election_timeout,
            awaited: nodes.keys().copied().collect(),
            nodes,
            held: OrdMap::new(),
            confirmed: OrdMap::new(),
            mark: Mark::default(),
            source,
        })
    }

    /// The mark's time, once all groups have been held.
    pub(crate) fn time(&self) -> Option<UnixMillis> {
        self.is_released.then_some(self.mark.time)
    }

    /// Handles a message, if it is a reply to this barrier.
    pub(crate) fn handle_message(&mut self, cx: &Context, from: NodeId, message: &BackupMessage) {
        match message {
            BackupMessage::Held { barrier, groups }
                if *barrier == self.id && !self.is_released && self.awaited.remove(&from) =>
            {
                for held in groups {
                    let is_local = held.group == cx.raft.view().local_group;
                    let owner = if is_local { Owner::Node(from) } else { Owner::Group(held.group) };
                    self.held.insert(owner, (from, held.clone()));
                }
            }
            BackupMessage::Released { barrier, groups }
                if *barrier == self.id && self.is_released && self.awaited.remove(&from) =>
            {
                for ReleasedGroup { group, applied, committed } in groups {
                    let held = self.held.get(&Owner::Group(*group));
                    if held.is_some_and(|(node, held)| (*node, held.applied.index) == (from, *applied)) {
                        self.confirmed.insert(*group, committed.clone());
                    }
                }
            }
            _ => {}
        }
    }

    /// Takes the barrier's next step, and returns the result once the barrier has ended.
    pub(crate) fn poll(&mut self, cx: &mut Context) -> Option<Result<Cut, String>> {
        let result = match self.awaited.first() {
            Some(_) if cx.io.env.now() < self.deadline => return None,
            Some(node) => Err(format!("node {node} didn't answer in time")),
            None if self.is_released => self.finish(),
            None => Err(self.release(cx).err()?),
        };
        if result.is_err() {
            base::mark!("mark_voided");
            self.nodes.keys().for_each(|node| cx.send(*node, BackupMessage::Abort(self.id)));
        }
        Some(result)
    }

    fn release(&mut self, cx: &mut Context) -> Result<(), String> {
        let busy = match self.snapshots {
            Snapshots::None => "is changing its leader, is completing a split, or executes a long write",
            _ => NO_SNAPSHOT,
        };
        let held_catalog = self.held.get(&Owner::Group(GroupId::META)).map(|(_, held)| held.applied.index);
        for group in settled_catalog(cx, held_catalog.unwrap_or_default())?.placement().keys() {
            // The local group leaves a gap in the ids.
            self.mark.indexes.resize(group.0 as usize, Index::ZERO);
            let (_, held) = self.held.get(&Owner::Group(*group)).ok_or_else(|| format!("{group} {busy}"))?;
            self.mark.indexes.push(held.applied.index);
        }
        let lacks_local =
            |(node, local): &(&NodeId, &bool)| **local && !self.held.contains_key(&Owner::Node(**node));
        if let Some((node, _)) =
            self.nodes.iter().find(lacks_local).filter(|_| self.snapshots == Snapshots::All)
        {
            return Err(format!("node {node} {busy}"));
        }
        self.mark.time = cx.io.env.known_wall().ok_or("this node's clock is wrong")?;
        self.mark.revision = self.held.values().map(|(_, held)| held.revision).max().unwrap_or_default();
        let in_doubt: OrdSet<TxId> = self.prepared().map(|(id, _)| *id).collect();
        let in_doubt = Vec::from_iter(in_doubt);
        for node in self.nodes.keys() {
            cx.send(*node, BackupMessage::Release { barrier: self.id, in_doubt: in_doubt.clone() });
        }
        self.is_released = true;
        self.awaited = self.nodes.keys().copied().collect();
        self.deadline = cx.io.env.now() + cx.io.env.config().election_timeout * 6;
        Ok(())
    }

    fn prepared(&self) -> impl Iterator<Item = &(TxId, twophase::Participants)> {
        self.held.values().flat_map(|(_, held)| &held.prepared)
    }

    /// Decides the transactions in doubt as two-phase commit does: committed if all shards had prepared.
    fn finish(&mut self) -> Result<Cut, String> {
        if let Some(group) = self.mark.groups().find(|group| !self.confirmed.contains_key(group)) {
            return Err(format!("{group} has changed during the barrier"));
        }

        let mut votes: OrdSet<(GroupId, TxId)> = OrdSet::new();
        for (_, held) in self.held.values() {
            let committed = self.confirmed.get(&held.group).into_iter().flatten();
            votes.extend(held.prepared.iter().map(|(id, _)| id).chain(committed).map(|id| (held.group, *id)));
        }
        let committed =
            self.prepared().filter(|(id, shards)| shards.iter().all(|shard| votes.contains(&(shard, *id))));
        let committed: OrdSet<TxId> = committed.map(|(id, _)| *id).collect();
        let mark = Mark { committed: committed.into_iter().collect(), ..std::mem::take(&mut self.mark) };
        let source = self.source.filter(|node| self.held.contains_key(&Owner::Node(*node)));
        Ok(Cut { mark, held: std::mem::take(&mut self.held), source })
    }
}

/// This node's catalog, if it has reached `index` and no swap of databases is partly committed.
fn settled_catalog<'a>(cx: &'a Context, index: Index) -> Result<&'a catalog::state::Catalog, String> {
    let meta = cx.raft.replica(GroupId::META).filter(|meta| meta.applied() >= index);
    let catalog = meta.and_then(|meta| meta.machine().catalog()).ok_or("this node's catalog is behind")?;
    if catalog.swaps().open().is_some_and(|swap| swap.is_partly_committed()) {
        return Err("a transaction is swapping databases".into());
    }
    Ok(catalog)
}
