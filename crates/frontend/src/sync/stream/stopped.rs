//! *Stopped* Redis replicas, which this node refuses to serve for one of three reasons: the data has a
//! feature that the replica isn't known to support, this node lacks a shard, or a value is too large for this
//! node's memory cap. A stopped replica keeps its data and asks again every second. The node's status names
//! the reason. The status reports a replica in the same way if its last snapshot was in vain.

use super::follower::Address;
use crate::sync::needs::Needs;
use crate::sync::rdb::database_numbers;
use crate::sync::{Exporter, ReplConf};
use base::database::{Extension, Kind};
use base::{Duration, Time};
use env::api::{ClientId, Level};

/// How long snapshots are refused after one of them has met a value that is too large. Only another snapshot
/// can show that the value is gone.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// A stopped replica that hasn't asked for this long has gone, and is no longer reported.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// After a failed resynchronization, a replica asks again only once it has loaded its snapshot. So the
/// replica may be silent for this time, plus the time that this node's data takes at
/// `LOADED_BYTES_PER_MS_MIN`.
const LOADING_SILENCE_MIN: Duration = Duration::from_secs(60);
/// The slowest expected rate at which a replica loads a snapshot: 4 MB a second.
const LOADED_BYTES_PER_MS_MIN: u64 = 4000;

#[derive(Debug)]
pub(super) struct Stopped {
    pub(super) reason: String,
    /// Whether the reason is a failed resynchronization, which stays true while the next one runs.
    has_failed: bool,
    /// How long the replica is reported without asking again.
    silence_max: Duration,
    asked_at: Time,
}

impl Exporter<'_> {
    /// Fails, with the error reply, if a replica can't follow the data that this node has now.
    pub(in crate::sync) fn admit_follower(
        &mut self,
        address: &Address,
        replconf: ReplConf,
    ) -> Result<(), String> {
        let unsupported = || self.current_needs().check(replconf, &self.raft.view().attached).err();
        let Some(reason) = self.held_obstacle().or_else(|| self.missing_shard()).or_else(unsupported) else {
            self.stream.stopped.retain(|other, stopped| other != address || stopped.has_failed);
            return Ok(());
        };
        // The error must be NOMASTERLINK. After other errors, Redis forgets its replication id.
        let error = format!("NOMASTERLINK this replica can't follow: {reason}");
        self.record_stop(address.clone(), reason);
        Err(error)
    }

    /// The features that a snapshot of this node's replicas would need.
    fn current_needs(&self) -> Needs {
        let mut needs = Needs::default();
        let numbers = database_numbers(&self.raft.view().databases);
        for keyspace in self.raft.replicas().iter().filter_map(|replica| replica.machine().keyspace()) {
            needs.add(0, keyspace.has_expiring_fields().then_some(Extension::FieldExpiry));
            for id in keyspace.database_ids() {
                let Some(number) = numbers.get(&id) else { continue };
                for kind in [Kind::Json, Kind::Bloom] {
                    needs.add(*number as usize, kind.extension().filter(|_| keyspace.has_kind(id, kind)));
                }
            }
        }
        needs
    }

    /// Ends the link of a follower that isn't known to support these features. Returns true if it was ended.
    pub(in crate::sync) fn stop_unless_supported(&mut self, client: ClientId, needs: &Needs) -> bool {
        let Some(follower) = self.stream.followers.get(&client) else { return false };
        let Err(reason) = needs.check(follower.replconf, &self.raft.view().attached) else { return false };
        self.stop_follower(client, reason);
        true
    }

    /// Refuses all snapshots for `RETRY_PERIOD`, because only another snapshot could show that `reason` no
    /// longer applies. If `client`, whose snapshot has found the reason, is a follower, it is stopped.
    pub(in crate::sync) fn hold_obstacle(&mut self, client: ClientId, reason: &str) {
        self.stream.obstacle = Some((self.env.now(), reason.into()));
        self.stop_follower(client, reason.into());
    }

    /// Ends the link of `client` and records the reason, if `client` is a follower.
    fn stop_follower(&mut self, client: ClientId, reason: String) {
        let Some(address) = self.stream.followers.get(&client).map(|it| it.address.clone()) else { return };
        self.disconnect_follower(client, &reason);
        self.record_stop(address, reason);
    }

    /// The reason given to the last [`Exporter::hold_obstacle`], until `RETRY_PERIOD` has passed.
    pub(in crate::sync) fn held_obstacle(&self) -> Option<String> {
        self.stream
            .obstacle
            .clone()
            .filter(|(at, _)| self.env.now().since(*at) < RETRY_PERIOD)
            .map(|(_, reason)| reason)
    }

    /// The reason why this node can't be followed, if it lacks a shard.
    fn missing_shard(&self) -> Option<String> {
        let group = self.raft.view().shards.iter().find(|group| self.raft.replica(**group).is_none())?;
        Some(format!(
            "only a node that keeps every shard can be followed, and this one has no replica of {group}. Attach the \
             replica to such a node, or make the number of nodes and engines equal to 'replication-factor'"
        ))
    }

    /// Reports a replica until it is online, because it was dropped before it had loaded its snapshot.
    pub(super) fn record_failed_sync(&mut self, address: Address, why: &str) {
        let reason = format!("its last resynchronization has failed: {why}");
        let loading = Duration::from_millis(self.raft.memory().used_bytes() / LOADED_BYTES_PER_MS_MIN);
        let silence_max = LOADING_SILENCE_MIN + loading;
        self.stream
            .stopped
            .insert(address, Stopped { reason, has_failed: true, silence_max, asked_at: self.env.now() });
    }

    /// Stops reporting the replicas that no longer try to attach.
    pub(super) fn forget_silent_replicas(&mut self) {
        let (now, followers) = (self.env.now(), &self.stream.followers);
        self.stream.stopped.retain(|address, stopped| {
            if followers.values().any(|follower| follower.address == *address) {
                stopped.asked_at = now;
            }
            now.since(stopped.asked_at) < stopped.silence_max
        });
    }

    fn record_stop(&mut self, address: Address, reason: String) {
        if self.stream.stopped.get(&address).is_none_or(|known| known.reason != reason) {
            self.env.log(Level::Warn, format!("replica {address} is stopped, and keeps its data: {reason}"));
        }
        self.stream.stopped.insert(
            address,
            Stopped { reason, has_failed: false, silence_max: SILENCE_MAX, asked_at: self.env.now() },
        );
    }
}
