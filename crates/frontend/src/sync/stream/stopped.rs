//! *Stopped* Redis replicas, which this node refuses to serve for one of three reasons: the data has a
//! feature that the replica isn't known to support, this node lacks a shard, or a value is too large for this
//! node's memory cap. A stopped replica keeps its data and asks again every second. The node's status names
//! the reason.

use super::follower::Address;
use crate::sync::needs::Needs;
use crate::sync::{Exporter, ReplConf};
use base::database::Extension;
use base::{Duration, Time};
use env::api::{ClientId, Level};
use multiraft::replica::Replica;

/// The interval at which a stopped replica gets a new snapshot, since only a snapshot shows whether the
/// unsupported data is gone. A replica that hasn't asked for this long is no longer reported.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Stopped {
    pub(super) reason: String,
    /// The features that a snapshot or the stream was found to need, at `found_at`.
    needs: Needs,
    found_at: Time,
    asked_at: Time,
}

impl Stopped {
    /// Whether the replica still tries to attach.
    pub(super) fn is_asking(&self, now: Time) -> bool {
        now.since(self.asked_at) < RETRY_PERIOD
    }
}

impl Exporter<'_> {
    /// Fails, with the error reply, if a replica is known to be unable to follow this node.
    pub(in crate::sync) fn admit_follower(
        &mut self,
        address: &Address,
        replconf: ReplConf,
    ) -> Result<(), String> {
        let now = self.env.now();
        let stopped = self.stream.stopped.get(address).filter(|it| now.since(it.found_at) < RETRY_PERIOD);
        let (mut needs, found_at) =
            stopped.map_or((Needs::default(), now), |it| (it.needs.clone(), it.found_at));
        needs.extensions.retain(|extension| *extension != Extension::FieldExpiry);
        let fields_expire = self.raft.replicas().iter().any(Replica::fields_expire);
        needs.add(0, fields_expire.then_some(Extension::FieldExpiry));
        let obstacle = self.held_obstacle().or_else(|| self.missing_shard());
        obstacle.map_or_else(|| needs.check(replconf, &self.raft.view().attached), Err).map_err(|reason| {
            // The error must be NOMASTERLINK. After other errors, Redis forgets its replication id.
            let error = format!("NOMASTERLINK this replica can't follow: {reason}");
            self.record_stop(address.clone(), Stopped { reason, needs, found_at, asked_at: now });
            error
        })
    }

    /// Ends the link of a follower that isn't known to support these features. Returns true if it was ended.
    pub(in crate::sync) fn stop_unless_supported(&mut self, client: ClientId, needs: &Needs) -> bool {
        let Some(follower) = self.stream.followers.get(&client) else { return false };
        let Err(reason) = needs.check(follower.replconf, &self.raft.view().attached) else { return false };
        let (address, now) = (follower.address.clone(), self.env.now());
        self.disconnect_follower(client, &reason);
        self.record_stop(address, Stopped { reason, needs: needs.clone(), found_at: now, asked_at: now });
        true
    }

    /// Refuses all snapshots for `RETRY_PERIOD`, because only another snapshot could show that `reason` no
    /// longer applies. If `client`, whose snapshot has found the reason, is a follower, it is stopped.
    pub(in crate::sync) fn hold_obstacle(&mut self, client: ClientId, reason: &str) {
        self.stream.obstacle = Some((self.env.now(), reason.into()));
        let Some(address) = self.stream.followers.get(&client).map(|it| it.address.clone()) else { return };
        let (needs, now) = (Needs::default(), self.env.now());
        self.disconnect_follower(client, reason);
        self.record_stop(address, Stopped { reason: reason.into(), needs, found_at: now, asked_at: now });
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

    fn record_stop(&mut self, address: Address, stopped: Stopped) {
        if self.stream.stopped.get(&address).is_none_or(|known| known.reason != stopped.reason) {
            self.env.log(
                Level::Warn,
                format!("replica {address} is stopped, and keeps its data: {}", stopped.reason),
            );
        }
        self.stream.stopped.insert(address, stopped);
    }
}
