//! The directories that are left of a cluster, and the choice of the best replica of each group.

use crate::Error;
use crate::splits::{LoggedSplit, logged_splits};
use base::{GroupId, NodeId};
use shard::state_machine::cold::offline::OfflineCache;
use storage::Disk;
use storage::reader::Reader;

/// The locked directories of stopped nodes of one cluster.
#[derive(Debug)]
pub struct Survivors<D> {
    pub(crate) nodes: Vec<Survivor<D>>,
    /// The directories without a replica. They are held only so that they stay locked.
    empty: Vec<Reader<D>>,
}

#[derive(Debug)]
pub(crate) struct Survivor<D> {
    pub id: NodeId,
    pub reader: Reader<D>,
    pub splits: Vec<LoggedSplit>,
    pub cache: OfflineCache,
}

impl<D: Disk> Survivors<D> {
    /// Whether any survivor has been started as a node. False if all are fresh from a recovery.
    pub fn has_run(&self) -> bool {
        self.nodes.iter().any(|node| node.reader.identity.as_ref().is_none_or(|it| it.incarnation > 0))
    }

    /// Opens each node's mirrors. Every engine counts as a node. The first node is the one to be recovered.
    pub fn open(nodes: Vec<Vec<D>>, cache: OfflineCache) -> Result<Self, Error> {
        let mut all = Self { nodes: Vec::new(), empty: Vec::new() };
        for mirrors in nodes {
            let reader = Reader::open(mirrors).map_err(Error::Open)?;
            let Some(replica) = reader.replicas.values().find(|replica| replica.snapshot.is_some()) else {
                all.empty.push(reader);
                continue;
            };
            let new = Survivor { id: replica.id.node, splits: logged_splits(&reader), reader, cache };
            for known in &all.nodes {
                let names = [known.reader.name(), new.reader.name()];
                match (known.cluster(), new.cluster(), names) {
                    (Some(its), Some(theirs), [one, other]) if its != theirs => {
                        return Err(Error::Clusters([(one, its), (other, theirs)]));
                    }
                    (.., names) if known.id == new.id => return Err(Error::SameNode(names, new.id)),
                    _ => {}
                }
            }
            all.nodes.push(new);
        }
        if all.nodes.is_empty() {
            return Err(Error::Empty(all.empty.first().map(Reader::name).unwrap_or_default()));
        }
        Ok(all)
    }

    /// The problems that `storage` has found in the directories.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let found = self.nodes.iter().flat_map(|Survivor { reader, .. }| {
            // The rest of a warning says what a running node would do.
            let finding = |text: &str| text.split(';').next().unwrap_or_default().to_string();
            reader.warnings.iter().map(move |warning| format!("{}: {}", reader.name(), finding(&warning.0)))
        });
        found.chain(self.empty.iter().map(|reader| format!("{} holds no data", reader.name()))).collect()
    }

    /// The node with the best replica of a replicated group. Among the replicas with a readable snapshot, the
    /// best has the most up-to-date log in Raft's sense. If a majority survives, that log has every committed
    /// entry.
    pub(crate) fn best(&self, group: GroupId) -> Option<&Survivor<D>> {
        let mut holders: Vec<&Survivor<D>> = self.nodes.iter().filter(|node| node.has(group)).collect();
        holders.sort_by_key(|node| {
            let replica = &node.reader.replicas[&group];
            (std::cmp::Reverse(replica.last_intact), replica.damaged.is_some())
        });
        let intact = holders.iter().find(|node| holders.len() == 1 || node.has_intact_snapshot(group));
        intact.or(holders.first()).copied()
    }

    pub(crate) fn node(&self, id: NodeId) -> &Survivor<D> {
        self.nodes.iter().find(|node| node.id == id).expect("a plan is used with the survivors that made it")
    }

    /// The number of shards and the hash key, as far as the replicas tell without a catalog.
    pub(crate) fn layout(&self) -> (u32, [u64; 2]) {
        let replicas =
            || self.nodes.iter().flat_map(|node| node.reader.replicas.iter().map(move |r| (node, r)));
        // The local group's id follows those of the initial shards, and precedes those of split shards.
        let first_child = self.children().into_keys().next().map_or(u32::MAX, |child| child.0);
        let initial = replicas().filter(|(_, (group, _))| group.0 < first_child);
        let shards = initial.map(|(_, (group, replica))| group.0 - u32::from(replica.id.is_local())).max();
        let hash_key =
            replicas().find_map(|(node, (group, _))| Some(node.header(*group)?.keyspace()?.hash_key()));
        (shards.unwrap_or(1).max(1), hash_key.unwrap_or_default())
    }
}

impl<D: Disk> Survivor<D> {
    pub(crate) fn cluster(&self) -> Option<u128> {
        self.reader.identity.as_ref().map(|identity| identity.cluster)
    }

    /// Whether this node has a usable replica of `group`. A replica without a snapshot has never received its
    /// state, and a replica with an inherited snapshot needs its parent's log.
    pub(crate) fn has(&self, group: GroupId) -> bool {
        let record = self.reader.replicas.get(&group).and_then(|replica| replica.snapshot.as_ref());
        record.is_some_and(|record| !record.is_inherited() || self.origin_of(group).is_some())
    }

    pub(crate) fn has_intact_snapshot(&self, group: GroupId) -> bool {
        match self.origin_of(group) {
            Some(origin) => {
                self.has_intact_snapshot(origin.parent)
                    && self.reader.replicas[&origin.parent].damaged.is_none()
            }
            None => self.reader.chunks(group).all(|chunk| matches!(chunk, Ok(Some(_)))),
        }
    }

    pub(crate) fn unreadable(&self, group: GroupId, why: impl ToString) -> Error {
        Error::Unreadable { dir: self.reader.name(), group, why: why.to_string() }
    }
}
