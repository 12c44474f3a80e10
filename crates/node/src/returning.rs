//! Waiting for clients who were just answered to come back (decisions 23 and 24 in `docs/decisions`).
//!
//! Where many share a round, of the disk or of a commit, clients that wait for their answers fall into two halves, of which one has its round while the
//! other waits for that: twice the rounds, and twice the wait. So the next round waits for those who were just answered, for about as long as
//! a round takes; and where they don't come, or others come just as fast, it soon stops trying. Nothing but speed rests on it.

use base::{Duration, Time};

/// Fewer in a round aren't waited for to come again.
const AWAITED_MIN: usize = 4;
/// However slow a round is, they aren't waited for longer.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// After waiting in vain again and again, so many rounds go without.
const PAUSE_ROUNDS_MAX: u32 = 256;

/// Who is expected for the next round. Up to `FEW`, a round costs each of them so much that more of them are waited for, and twice as long.
#[derive(Debug, Default)]
pub(crate) struct Returning<const FEW: usize = 0> {
    expected: Option<Expected>,
    /// Whether the round that is under way has waited, and its end will show if that was of use.
    has_waited: bool,
    /// How many rounds went without waiting after the last time that was in vain, and how many are still to.
    pause: u32,
    pause_left: u32,
}

/// How many are to be there, with those who were there already.
#[derive(Clone, Copy, Debug)]
struct Expected {
    /// So many end the waiting.
    enough: usize,
    /// With fewer it was in vain.
    least: usize,
    until: Time,
}

impl<const FEW: usize> Returning<FEW> {
    /// A round that took so long has answered so many, and `there` wait for the next.
    pub(crate) fn answered(&mut self, now: Time, took: Duration, answered: usize, there: usize) {
        if std::mem::take(&mut self.has_waited) && answered > 0 {
            // If the round had all who take turns, hardly anybody can have come during it. Who comes at his own pace has.
            if 3 * there < answered { self.pause /= 2 } else { self.back_off() }
        }
        self.pause_left = self.pause_left.saturating_sub(1);
        // Not for the very last: somebody always has something else to do.
        let (spared, wait) =
            if there + answered <= FEW { (answered / 8, took * 2) } else { (answered / 4, took) };
        self.expected = (answered >= AWAITED_MIN && self.pause_left == 0).then(|| Expected {
            enough: there + answered - spared,
            least: there + answered / 2,
            until: now + wait.min(WAIT_MAX),
        });
    }

    /// Ends the waiting if enough are there, or if its time is over.
    pub(crate) fn count(&mut self, now: Time, there: usize) {
        let Some(expected) = self.expected.take_if(|it| there >= it.enough || now >= it.until) else {
            return;
        };
        self.has_waited = there >= expected.least;
        if !self.has_waited {
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        self.pause = (2 * self.pause + 1).min(PAUSE_ROUNDS_MAX);
        self.pause_left = self.pause;
    }

    /// The next round has begun without them.
    pub(crate) fn forget(&mut self) {
        self.expected = None;
    }

    /// Until when somebody is waited for, if anybody is.
    pub(crate) fn until(&self) -> Option<Time> {
        self.expected.map(|expected| expected.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::gathering::FEW;
    use base::Rng;
    use std::cmp::Reverse;
    use std::collections::binary_heap::{BinaryHeap, PeekMut};

    const ROUND_US: u64 = 1_000;
    const ROUNDS: usize = 20_000;

    /// Each client asks again some time after its answer, `thinks_us` at most. How many share a round, and how many of a thousand rounds wait.
    fn serve(clients: usize, thinks_us: u64) -> (usize, usize) {
        let time = |us| Time::ZERO + Duration::from_micros(us);
        let (mut rng, mut returning) = (Rng::new(1), Returning::<FEW>::default());
        let mut coming: BinaryHeap<_> = (0..clients).map(|_| Reverse(rng.below(thinks_us))).collect();
        let (mut now, mut there, mut served, mut waits) = (0, 0, 0, 0);
        let come = |coming: &mut BinaryHeap<Reverse<u64>>, now| {
            std::iter::from_fn(|| coming.peek_mut().filter(|first| first.0 <= now).map(PeekMut::pop)).count()
        };
        for _ in 0..ROUNDS {
            waits += usize::from(returning.until().is_some());
            while there == 0 || returning.until().is_some() {
                now += 10;
                there += come(&mut coming, now);
                returning.count(time(now), there);
            }
            now += ROUND_US;
            let answered = std::mem::replace(&mut there, come(&mut coming, now));
            coming.extend((0..answered).map(|_| Reverse(now + rng.below(thinks_us))));
            returning.answered(time(now), Duration::from_micros(ROUND_US), answered, there);
            served += answered;
        }
        (served / ROUNDS, waits * 1_000 / ROUNDS)
    }

    #[test]
    fn clients_who_take_turns_come_to_share_one_round() {
        for (clients, thinks_us, together) in [(16, 300, 14), (16, 1_500, 13), (50, 300, 39)] {
            let (shared, _) = serve(clients, thinks_us);
            assert!(shared >= together, "{shared} of {clients}");
        }
    }

    /// As many come while it waits as were answered, but they are others: waiting only makes them late.
    #[test]
    fn clients_who_come_at_their_own_pace_are_hardly_waited_for() {
        for clients in [250, 500, 2_000] {
            let (_, waits) = serve(clients, 100_000);
            assert!(waits < 30, "{waits} of 1000 rounds waited, with {clients} clients");
        }
    }
}
