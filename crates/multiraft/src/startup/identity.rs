//! Persistent node-local metadata, stored with the node's identity: the replica generations that must never
//! be reused, the cluster's lease timing, and peer addresses. Generations and timing are needed before any
//! replica votes, and so before the catalog can be read.

use crate::flush::timers::Timers;
use crate::groups::{MultiRaft, Replicas};
use base::codec::{DecodeError, Decoder, Encode, Encoder};
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, ReplicaId};
use bytes::Bytes;
use catalog::member::PeerAddress;
use catalog::state::Timing;
use catalog::view::CatalogView;
use env::Env;
use env::api::Level;
use storage::{Identity, Op as DiskOp};

/// The minimum number of heartbeats per election timeout.
const HEARTBEATS_MIN: u32 = 4;

/// A group number that stands for no group. In the encoding, it precedes `LocalMetadata::silent_since`.
const SILENT: u32 = u32::MAX;
/// A group number that stands for no group. In the encoding, it precedes `LocalMetadata::election_timeout`.
const ELECTION_TIMEOUT: u32 = u32::MAX - 1;

/// The metadata in the identity record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LocalMetadata {
    /// The newest generation of every group that has had a replica here, including destroyed replicas.
    generations: OrdMap<GroupId, u32>,
    /// The cluster's lease timing, once it is known.
    timing: Option<Timing>,
    /// The other members. A node that has lost its catalog, or never had one, needs a peer to get the catalog
    /// from.
    peers: Vec<PeerAddress>,
    /// The groups whose replica a leader has contradicted.
    quarantined: OrdSet<GroupId>,
    /// The first incarnation since which this node has published no message.
    silent_since: Option<u64>,
    /// The election timeout, if it has changed since the cluster was created.
    election_timeout: Option<Duration>,
}

/// The state that this node keeps in its identity record.
#[derive(Debug, Default)]
pub struct StoredIdentity {
    /// The cluster's id.
    cluster: u128,
    /// The newest generation of each group that has had a replica here.
    generations: OrdMap<GroupId, u32>,
    /// The groups whose replica a leader has contradicted.
    quarantined: OrdSet<GroupId>,
    /// The lease timing that the cluster was created with, once it is known.
    pub(crate) timing: Option<Timing>,
    pub(crate) election_timeout: crate::election_timeout::ElectionTimeout,
    pub(crate) silence: super::silence::Silence,
}

impl StoredIdentity {
    pub(crate) fn new(cluster: u128) -> Self {
        Self { cluster, ..Self::default() }
    }

    pub(crate) fn generations(&self) -> &OrdMap<GroupId, u32> {
        &self.generations
    }

    /// Records that replicas up to `generation` have existed here. None of them may be created again.
    pub(crate) fn record_generation(&mut self, group: GroupId, generation: u32) {
        let newest = self.generations.entry(group).or_default();
        *newest = generation.max(*newest);
    }

    /// Whether replica `id` is newer than all replicas that its group has had here.
    pub(crate) fn is_unused(&self, group: GroupId, id: ReplicaId) -> bool {
        self.generations.get(&group).is_none_or(|last| id.generation > *last)
    }

    pub(crate) fn quarantined(&self) -> &OrdSet<GroupId> {
        &self.quarantined
    }

    /// Whether this node's replica of a group is in quarantine.
    pub fn is_quarantined(&self, group: GroupId) -> bool {
        self.quarantined.contains(&group)
    }

    /// Begins or ends the quarantine of a group's replica. Returns whether that is a change.
    pub(crate) fn set_quarantined(&mut self, group: GroupId, is_quarantined: bool) -> bool {
        if is_quarantined { self.quarantined.insert(group) } else { self.quarantined.remove(&group) }
    }

    /// Queues the identity record, with the current metadata, for the next WAL write.
    pub(crate) fn persist(&mut self, view: &CatalogView, env: &mut Env) {
        env.append_to_wal(self.to_op(view, env));
    }

    pub(crate) fn to_op(&self, view: &CatalogView, env: &Env) -> DiskOp {
        let me = env.me();
        let metadata = LocalMetadata {
            generations: self.generations.clone(),
            timing: self.timing,
            quarantined: self.quarantined.clone(),
            silent_since: self.silence.since,
            election_timeout: self.election_timeout.recorded,
            peers: view.addresses.iter().filter(|peer| peer.node != me).cloned().collect(),
        };
        DiskOp::Identity(Identity {
            cluster: self.cluster,
            node: env.me(),
            incarnation: env.session().incarnation,
            settings: metadata.encode(),
        })
    }
}

/// A handle that gives the cluster's timing to all replicas, and records it in the identity.
pub(crate) struct Timekeeper<'a> {
    pub(crate) identity: &'a mut StoredIdentity,
    pub(crate) replicas: &'a mut Replicas,
    pub(crate) timers: &'a mut Timers,
    pub(crate) view: &'a CatalogView,
}

impl MultiRaft {
    /// The state that this node keeps in its identity record.
    #[inline]
    pub fn identity(&self) -> &StoredIdentity {
        &self.identity
    }

    /// The handle that changes the timing.
    pub(crate) fn timekeeper(&mut self) -> Timekeeper<'_> {
        let Self { identity, replicas, timers, view, .. } = self;
        Timekeeper { identity, replicas, timers, view }
    }

    /// Restores the metadata that an earlier incarnation wrote.
    pub(crate) fn restore_metadata(&mut self, env: &mut Env, settings: Bytes) -> Result<(), DecodeError> {
        let LocalMetadata { generations, timing, peers, quarantined, silent_since, election_timeout } =
            LocalMetadata::decode(settings)?;
        (self.identity.silence.since, self.identity.silence.restored) = (silent_since, silent_since);
        (self.identity.generations, self.identity.quarantined) = (generations, quarantined);
        if let Some(timing) = timing {
            self.timekeeper().apply_timing(env, timing);
        }
        self.identity.election_timeout.recorded = election_timeout;
        if let Some(timeout) = election_timeout {
            self.timekeeper().set_election_timeout(env, timeout, timeout);
        }
        if self.view.addresses.is_empty() {
            self.view.addresses = peers;
        }
        Ok(())
    }
}

impl Timekeeper<'_> {
    /// Adopts and persists the timing that the cluster was created with, according to the catalog. The
    /// cluster's present election timeout is then adopted in steps, by `tick_election_timeout`.
    pub(crate) fn update_timing(&mut self, env: &mut Env, (timing, election_timeout): (Timing, Duration)) {
        self.identity.election_timeout.wanted = Some(election_timeout);
        if self.identity.timing != Some(timing) {
            self.apply_timing(env, timing);
            self.identity.persist(self.view, env);
        }
    }

    /// Applies the cluster's timing. All replicas of a group must use the same timing, or one replica grants
    /// a shorter lease than another relies on. A node's own flags therefore count only when it bootstraps a
    /// cluster.
    fn apply_timing(&mut self, env: &mut Env, timing: Timing) {
        self.identity.timing = Some(timing);
        let Timing { election_timeout, clock_drift_permille } = timing;
        let config = env.config_mut();
        if (config.election_timeout, config.clock_drift_permille) == (election_timeout, clock_drift_permille)
        {
            return;
        }
        (config.election_timeout, config.clock_drift_permille) = (election_timeout, clock_drift_permille);
        config.heartbeat_interval = config.heartbeat_interval.min(election_timeout / HEARTBEATS_MIN);
        let now = env.now();
        for replica in self.replicas.iter_mut() {
            replica.raft.set_timing(now, election_timeout, clock_drift_permille);
        }
        self.timers.update_all(self.replicas, env);
        let text = "this node uses the timing that its cluster was created with, not its own flags";
        let (ms, drift) = (election_timeout.as_millis(), clock_drift_permille);
        let timing = format!("an election timeout of {ms} ms, and a clock drift of {drift} permille");
        env.log(Level::Info, format!("{text}: {timing}"));
    }
}

impl LocalMetadata {
    /// The format is specified in `docs/formats/log.md`.
    fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        let mut to = Encoder::new(&mut bytes);
        self.generations.encode(&mut to);
        let unknown = Timing { election_timeout: Duration::ZERO, clock_drift_permille: 0 };
        let Timing { election_timeout, clock_drift_permille } = self.timing.unwrap_or(unknown);
        to.u64(election_timeout.as_millis() as u64);
        to.u32(clock_drift_permille);
        // Whether followers keep their promises not to vote. They always do.
        to.bool(self.timing.is_some());
        to.u32(self.peers.len() as u32);
        for PeerAddress { node, address } in &self.peers {
            to.u32(node.0);
            to.str(address);
        }
        self.quarantined.iter().for_each(|group| to.u32(group.0));
        if let Some(incarnation) = self.silent_since {
            to.u32(SILENT);
            to.u64(incarnation);
        }
        if let Some(timeout) = self.election_timeout {
            to.u32(ELECTION_TIMEOUT);
            to.u64(timeout.as_millis() as u64);
        }
        bytes.into()
    }

    /// Decodes the metadata. Older records end after the generations or after the timing.
    fn decode(settings: Bytes) -> Result<Self, DecodeError> {
        let mut from = Decoder::new(settings);
        let mut metadata = Self::default();
        if from.is_empty() {
            return Ok(metadata);
        }
        for _ in 0..from.u32()? {
            metadata.generations.insert(GroupId(from.u32()?), from.u32()?);
        }
        if from.is_empty() {
            return Ok(metadata);
        }
        let timing = Timing {
            election_timeout: Duration::from_millis(from.u64()?),
            clock_drift_permille: from.u32()?,
        };
        from.bool()?;
        metadata.timing = Some(timing).filter(|timing| !timing.election_timeout.is_zero());
        if from.is_empty() {
            return Ok(metadata);
        }
        for _ in 0..from.u32()? {
            metadata.peers.push(PeerAddress { node: NodeId(from.u32()?), address: from.string()? });
        }
        while !from.is_empty() {
            match from.u32()? {
                SILENT => metadata.silent_since = Some(from.u64()?),
                ELECTION_TIMEOUT => metadata.election_timeout = Some(Duration::from_millis(from.u64()?)),
                group => _ = metadata.quarantined.insert(GroupId(group)),
            }
        }
        Ok(metadata)
    }
}

/// The encoded metadata of a node that has just joined.
pub(crate) fn initial_metadata(peers: &[PeerAddress]) -> Bytes {
    LocalMetadata { peers: peers.to_vec(), ..LocalMetadata::default() }.encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_is_never_used_again() {
        let (mut identity, id) =
            (StoredIdentity::new(1), |generation| ReplicaId { node: NodeId(1), generation });
        identity.record_generation(GroupId(1), 3);
        identity.record_generation(GroupId(1), 2);
        assert_eq!([2, 3, 4].map(|it| identity.is_unused(GroupId(1), id(it))), [false, false, true]);
    }

    /// The format is specified in `docs/formats/log.md`.
    #[test]
    fn local_metadata_encoding_is_stable() {
        let generations = OrdMap::from([(GroupId(2), 3)]);
        let timing = Timing { election_timeout: Duration::from_millis(300), clock_drift_permille: 50 };
        let peers = vec![PeerAddress { node: NodeId(7), address: "b:1".into() }];
        let all = LocalMetadata { generations, timing: Some(timing), peers, ..LocalMetadata::default() };
        let fresh = LocalMetadata { timing: None, generations: OrdMap::new(), ..all.clone() };
        let quarantined = LocalMetadata { quarantined: [GroupId(5)].into(), ..LocalMetadata::default() };
        for (metadata, golden) in [
            (
                &LocalMetadata { silent_since: Some(7), ..LocalMetadata::default() },
                "00000000 0000000000000000 00000000 00 00000000 ffffffff 0700000000000000",
            ),
            (
                &LocalMetadata {
                    election_timeout: Some(Duration::from_millis(7)),
                    ..LocalMetadata::default()
                },
                "00000000 0000000000000000 00000000 00 00000000 feffffff 0700000000000000",
            ),
            (&quarantined, "00000000 0000000000000000 00000000 00 00000000 05000000"),
            (
                &all,
                "01000000 02000000 03000000 2c01000000000000 32000000 01 01000000 07000000 03000000 623a31",
            ),
            (&fresh, "00000000 0000000000000000 00000000 00 01000000 07000000 03000000 623a31"),
        ] {
            let bytes = metadata.encode();
            let hex = base::text::hex(&bytes);
            assert_eq!(hex, golden.replace(' ', ""));
            assert_eq!(LocalMetadata::decode(bytes).as_ref(), Ok(metadata));
        }
        // The shorter records of earlier builds.
        let bytes = all.encode();
        let without_peers = LocalMetadata { peers: Vec::new(), ..all.clone() };
        assert_eq!(LocalMetadata::decode(bytes.slice(..25)), Ok(without_peers.clone()));
        assert_eq!(
            LocalMetadata::decode(bytes.slice(..12)),
            Ok(LocalMetadata { timing: None, ..without_peers })
        );
        assert_eq!(LocalMetadata::decode(Bytes::new()), Ok(LocalMetadata::default()));
    }
}
