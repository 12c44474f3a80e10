//! Adaptive linger for batches. Affects speed only.
//!
//! Closed-loop clients that share a round (an fsync or a commit) tend to split into two halves, each waiting
//! while the other has its round. That doubles both the rounds and the latency. So after a round the next
//! batch stays open for about one round's duration, so that the clients just answered can join the batch. The
//! linger backs off if those clients don't return, or if other clients arrive just as fast.

use base::{Duration, Time};

/// There is no linger after a round with fewer operations than this.
pub(crate) const BATCH_MIN: usize = 4;

/// The longest linger, however slow a round is.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// The most rounds that skip the linger after repeated useless waits.
const BACKOFF_ROUNDS_MAX: u32 = 256;

/// Decides how long the next batch stays open. In a batch of up to `SMALL_BATCH` operations the round's cost
/// per operation is high, so the linger waits for more of the clients, and twice as long.
#[derive(Debug, Default)]
pub struct Linger<const SMALL_BATCH: usize = 0> {
    expected: Option<Expected>,
    /// Whether the current round has lingered. The end of the round shows whether the linger has helped.
    has_waited: bool,
    /// The current backoff in rounds, and the rounds that remain of the backoff.
    backoff: u32,
    backoff_left: u32,
}

/// The batch sizes to wait for, including operations that are already queued.
#[derive(Clone, Copy, Debug)]
struct Expected {
    /// The size that ends the wait.
    target: usize,
    /// If the wait ends with fewer operations than this, the wait was useless.
    useful_min: usize,
    until: Time,
}

impl<const SMALL_BATCH: usize> Linger<SMALL_BATCH> {
    /// Handles the end of a round that answered `answered` operations, with `queued` waiting for the next.
    pub fn handle_round(&mut self, now: Time, took: Duration, answered: usize, queued: usize) {
        if std::mem::take(&mut self.has_waited) && answered > 0 {
            // If the round included all closed-loop clients, hardly any operation can have arrived during it.
            // Open-loop clients arrive regardless.
            if 3 * queued < answered { self.backoff /= 2 } else { self.back_off() }
        }
        self.backoff_left = self.backoff_left.saturating_sub(1);
        // Don't wait for the very last client: there is always a straggler.
        let (slack, wait) =
            if queued + answered <= SMALL_BATCH { (answered / 8, took * 2) } else { (answered / 4, took) };
        self.expected = (answered >= BATCH_MIN && self.backoff_left == 0).then(|| Expected {
            target: queued + answered - slack,
            useful_min: queued + answered / 2,
            until: now + wait.min(WAIT_MAX),
        });
    }

    /// Ends the wait if the target size or the deadline is reached.
    pub fn poll(&mut self, now: Time, queued: usize) {
        let Some(expected) = self.expected.take_if(|it| queued >= it.target || now >= it.until) else {
            return;
        };
        self.has_waited = queued >= expected.useful_min;
        if !self.has_waited {
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        self.backoff = (2 * self.backoff + 1).min(BACKOFF_ROUNDS_MAX);
        self.backoff_left = self.backoff;
    }

    /// Cancels the wait because the next round has begun.
    pub fn cancel(&mut self) {
        self.expected = None;
    }

    /// The end of the current wait, if there is one.
    pub fn deadline(&self) -> Option<Time> {
        self.expected.map(|expected| expected.until)
    }
}

#[cfg(test)]
mod tests {
    use super::Linger;
    use crate::wal::group_commit::SMALL_BATCH;
    use base::{Duration, Rng, Time};
    use std::cmp::Reverse;
    use std::collections::binary_heap::{BinaryHeap, PeekMut};

    const ROUND_US: u64 = 1_000;
    const ROUNDS: usize = 20_000;

    /// Simulates clients with a think time of up to `think_us`. Returns the mean batch size, and how many of
    /// a thousand rounds linger.
    fn simulate(clients: usize, think_us: u64) -> (usize, usize) {
        let time = |us| Time::ZERO + Duration::from_micros(us);
        let (mut rng, mut linger) = (Rng::new(1), Linger::<SMALL_BATCH>::default());
        let mut arrivals: BinaryHeap<_> = (0..clients).map(|_| Reverse(rng.below(think_us))).collect();
        let (mut now, mut queued, mut served, mut waits) = (0, 0, 0, 0);
        let arrive = |arrivals: &mut BinaryHeap<Reverse<u64>>, now| {
            std::iter::from_fn(|| arrivals.peek_mut().filter(|first| first.0 <= now).map(PeekMut::pop))
                .count()
        };
        for _ in 0..ROUNDS {
            waits += usize::from(linger.deadline().is_some());
            while queued == 0 || linger.deadline().is_some() {
                now += 10;
                queued += arrive(&mut arrivals, now);
                linger.poll(time(now), queued);
            }
            now += ROUND_US;
            let answered = std::mem::replace(&mut queued, arrive(&mut arrivals, now));
            arrivals.extend((0..answered).map(|_| Reverse(now + rng.below(think_us))));
            linger.handle_round(time(now), Duration::from_micros(ROUND_US), answered, queued);
            served += answered;
        }
        (served / ROUNDS, waits * 1_000 / ROUNDS)
    }

    #[test]
    fn closed_loop_clients_converge_on_one_round() {
        for (clients, think_us, together) in [(16, 300, 14), (16, 1_500, 13), (50, 300, 39)] {
            let (shared, _) = simulate(clients, think_us);
            assert!(shared >= together, "{shared} of {clients}");
        }
    }

    /// As many operations arrive during the wait as were answered, but from other clients, so waiting only
    /// delays them.
    #[test]
    fn open_loop_clients_rarely_cause_a_wait() {
        for clients in [250, 500, 2_000] {
            let (_, waits) = simulate(clients, 100_000);
            assert!(waits < 30, "{waits} of 1000 rounds waited, with {clients} clients");
        }
    }
}
