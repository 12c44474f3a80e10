//! The lifetime of registrations. A gateway renews all of its registrations with one digest.

use base::{Duration, OrdMap, SessionId, Time};
use shard::wait::{WaitDigest, WaitToken};

/// A registration that isn't renewed within this time expires, because its gateway is presumed gone.
const REGISTRATION_TTL: Duration = Duration::from_secs(3);

/// One lease for each gateway's session that has registrations.
#[derive(Debug, Default)]
pub(super) struct Leases {
    sessions: OrdMap<SessionId, SessionLease>,
}

#[derive(Debug)]
struct SessionLease {
    count: usize,
    digest: WaitDigest,
    renewed_at: Time,
}

impl Leases {
    pub(super) fn insert(&mut self, token: WaitToken, now: Time) {
        let new = SessionLease { count: 0, digest: WaitDigest::default(), renewed_at: now };
        let lease = self.sessions.entry(token.session).or_insert(new);
        lease.count += 1;
        lease.digest.toggle(token.id);
    }

    /// Removes a token that was inserted.
    pub(super) fn remove(&mut self, token: WaitToken) {
        if let Some(lease) = self.sessions.get_mut(&token.session) {
            lease.count -= 1;
            lease.digest.toggle(token.id);
            if lease.count == 0 {
                self.sessions.remove(&token.session);
            }
        }
    }

    /// Renews a session's lease. Returns whether the session's registrations match `digest`.
    pub(super) fn renew(&mut self, session: SessionId, digest: WaitDigest, now: Time) -> bool {
        let Some(lease) = self.sessions.get_mut(&session) else { return digest == WaitDigest::default() };
        lease.renewed_at = now;
        lease.digest == digest
    }

    pub(super) fn expired_sessions(&self, now: Time) -> impl Iterator<Item = SessionId> {
        let expired =
            self.sessions.iter().filter(move |(_, lease)| now.since(lease.renewed_at) > REGISTRATION_TTL);
        expired.map(|(session, _)| *session)
    }
}
