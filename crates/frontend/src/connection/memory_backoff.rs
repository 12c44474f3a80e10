//! Exponential backoff for a cross-shard request that was rejected for lack of memory
//! (`docs/decisions/0060-memory.md`).
//!
//! A cross-shard transaction needs its memory on all its shards at once. If many transactions retry without a
//! pause, each takes the room on some shards, and none succeeds. So the gateway pauses for a random, growing
//! time. It pauses only after every second attempt, because a shard reserves memory for a request only after
//! the request has failed there.

use super::Connections;
use base::{Duration, Rng, Time};

/// The upper bound of the first pause. The bound doubles with each further pause.
const FIRST_PAUSE_MAX: Duration = Duration::from_millis(50);

/// No pause is longer than `1 / TIMEOUT_PARTS` of the request timeout.
const TIMEOUT_PARTS: u32 = 10;

/// The attempts of a connection's request that waits for memory.
#[derive(Debug, Default)]
pub(super) struct MemoryBackoff {
    /// When the request's timeout began. This time distinguishes the request from earlier requests.
    since: Time,
    failures: u32,
    /// The end of the running pause.
    until: Option<Time>,
}

impl MemoryBackoff {
    /// Whether a failed request must wait before its next attempt. Call this until it returns false. The
    /// request's `timeout` began at `since`.
    pub(super) fn must_wait(&mut self, (since, timeout): (Time, Duration), now: Time, rng: &mut Rng) -> bool {
        if self.until.is_none() {
            self.failures = if self.since == since { self.failures + 1 } else { 1 };
            self.since = since;
            if self.failures % 2 == 1 {
                return false;
            }
            base::mark!("request_backs_off_for_memory");
            let factor = 2u32.saturating_pow(self.failures / 2 - 1);
            let longest = FIRST_PAUSE_MAX.saturating_mul(factor).min(timeout / TIMEOUT_PARTS);
            self.until = Some(now + Duration::from_micros(rng.between(0, longest.as_micros() as u64)));
        }
        self.until.take_if(|until| now >= *until);
        self.until.is_some()
    }
}

impl Connections {
    /// Lets the clients that back off check whether their pauses have ended.
    pub(crate) fn tick_memory_backoffs(&mut self) {
        for id in std::mem::take(&mut self.backing_off) {
            self.resumable.extend(self.find(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_second_attempt_waits_longer_but_never_for_much_of_the_timeout() {
        let (mut backoff, mut rng, mut now) = (MemoryBackoff::default(), Rng::new(1), Time::ZERO);
        let mut pause_ms = |since| {
            let before = now;
            while backoff.must_wait((since, Duration::from_secs(5)), now, &mut rng) {
                now = now + Duration::from_millis(1);
            }
            now.since(before).as_millis()
        };
        let pauses = Vec::from_iter((0..200).map(|_| pause_ms(Time::ZERO)));
        assert!(pauses.iter().step_by(2).all(|pause| *pause == 0) && pauses[1] <= 50, "{pauses:?}");
        assert!(matches!(pauses.iter().max(), Some(400..=500)), "{pauses:?}");
        let later = Time::ZERO + Duration::from_secs(60);
        assert!(pause_ms(later) == 0 && pause_ms(later) <= 50, "another request begins anew");
    }
}
