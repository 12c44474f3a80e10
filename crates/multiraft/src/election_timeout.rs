//! Follows a change of the cluster's election timeout (`docs/decisions/0057-distance.md`). No node waits for
//! another.
//!
//! A follower promises its leader not to vote for some time. Invariant: the timeout in effect and the timeout
//! on disk both cover every promise that hasn't run out. So both timeouts rise before the promises do, and
//! fall only after the last longer promise has run out.

use crate::startup::identity::Timekeeper;
use base::{Duration, Time};
use env::Env;
use env::api::{HEARTBEATS_PER_TIMEOUT_MIN, Level};
use env::wal::DiskWrite;
use raft::Promises;

/// The progress of a change of the election timeout.
#[derive(Debug, Default)]
pub(crate) struct ElectionTimeout {
    /// The timeout that the catalog specifies.
    pub(crate) wanted: Option<Duration>,
    /// The timeout in this node's identity record, once it has been changed.
    pub(crate) recorded: Option<Duration>,
    /// Whether the identity record is on its way to the disk.
    pub(crate) is_recording: bool,
    /// When the last promise runs out that was longer than the present promises.
    promised_until: Time,
}

impl Timekeeper<'_> {
    /// Takes the next step towards the catalog's timeout.
    pub(crate) fn tick_election_timeout(&mut self, env: &mut Env) {
        let (change, timeout) = (&mut self.identity.election_timeout, env.config().election_timeout);
        let Some(wanted) = change.wanted.filter(|_| !change.is_recording) else { return };
        let promised = env.config().promises.map_or(timeout, |promises| promises.own);
        let may_fall =
            env.now() >= change.promised_until || base::bug!(env.config().bugs.lowers_timeout_at_once);
        if wanted != promised && wanted <= timeout {
            change.promised_until = change.promised_until.max(env.now() + promised);
            self.set_election_timeout(env, timeout, wanted);
        } else if wanted > timeout || wanted < timeout && may_fall {
            base::mark!("election_timeout_changes");
            (change.recorded, change.is_recording) = (Some(wanted), true);
            self.set_election_timeout(env, wanted, promised);
            env.write_synced(DiskWrite::ElectionTimeout, self.identity.to_op(self.view, env));
            env.log(Level::Info, format!("the election timeout is now {} ms", wanted.as_millis()));
        }
    }

    pub(crate) fn set_election_timeout(&mut self, env: &mut Env, timeout: Duration, promised: Duration) {
        let Some(first) = self.identity.timing else { return };
        let (promises, config) =
            (Promises { implied: first.election_timeout, own: promised }, env.config_mut());
        (config.election_timeout, config.promises) = (timeout, Some(promises));
        config.heartbeat_interval = config.heartbeat_interval.min(promised / HEARTBEATS_PER_TIMEOUT_MIN);
        for replica in self.replicas.iter_mut() {
            replica.raft.set_election_timeout(timeout, config.heartbeat_interval, promises);
        }
        self.timers.update_all(self.replicas, env);
    }
}
