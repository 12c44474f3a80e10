//! Eager commit notifications. A follower normally learns the commit index with the next append or heartbeat,
//! which is free and delays nobody. While a node's clients depend on its local replicas (tracking
//! invalidations, the replication stream, large values read by scripts), it subscribes to be notified at
//! once.
//!
//! Subscriptions affect only latency: a lost or expired subscription leaves a replica one heartbeat behind.

use super::Observers;
use crate::groups::MultiRaft;
use base::{Duration, NodeId, OrdMap, Time};
use env::Env;
use env::wire::PeerMessage;

/// How long a subscription lasts.
const SUBSCRIPTION_TTL: Duration = Duration::from_secs(1);

/// The interval at which a subscription is renewed.
const RENEW_INTERVAL: Duration = Duration::from_millis(300);

/// Subscriptions to commit notifications.
#[derive(Debug, Default)]
pub(super) struct CommitSubscribers {
    /// The subscribed peers, and when each subscription expires.
    expiries: OrdMap<NodeId, Time>,
    /// This node doesn't renew its own subscription before this time.
    renew_at: Time,
}

impl Observers {
    /// The subscribed peers.
    pub(crate) fn commit_subscribers(&self) -> impl Iterator<Item = NodeId> {
        self.commit_notify.expiries.keys().copied()
    }

    /// Asks the leaders to report their commits at once, ahead of the next message sent, so that the local
    /// replicas apply them without delay.
    pub fn subscribe_to_commits(&mut self, env: &mut Env) {
        if env.now() >= self.commit_notify.renew_at {
            self.commit_notify.renew_at = env.now() + RENEW_INTERVAL;
            env.send_to_all(&PeerMessage::WantCommitNotify);
        }
    }

    /// Renews this node's subscription while it is needed, and removes the peers' expired subscriptions.
    pub(crate) fn tick_commit_subscriptions(&mut self, env: &mut Env) {
        self.commit_notify.expiries.retain(|_, until| *until > env.now());
        if self.is_tracking || self.is_streaming {
            self.subscribe_to_commits(env);
        }
    }
}

impl MultiRaft {
    /// Handles a peer's subscription. A new subscriber is first sent the commits that it has missed.
    pub(crate) fn handle_commit_subscription(&mut self, env: &Env, from: NodeId) {
        if self.shared.observers.commit_notify.expiries.insert(from, env.now() + SUBSCRIPTION_TTL).is_none() {
            let leaders = self.replicas.iter().filter(|replica| replica.is_serving());
            self.shared.dirty.extend(leaders.map(|replica| replica.group));
        }
    }
}
