//! On two cores, an engine, its disk's thread and a busy client of the same machine are one too many. The scheduler then runs whoever is woken
//! on the core of who woke it: the engine and the client queue on one while the other idles. So, as long as that is the case, the engine and the
//! disk's thread stay together on one core and leave the other to the client (decision 21 in `docs/decisions`).
//!
//! Nothing but speed rests on it, so whatever the system refuses is left undone.

use base::Duration;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_getcpu, sched_setaffinity};
use tokio::time::sleep;

/// So long the threads stay where they are, and over so long their load is judged.
const STAY: Duration = Duration::from_millis(100);
/// In between they are free for so long, so that the scheduler can take them away from a core that somebody else needs.
const ROAM: Duration = Duration::from_millis(2);

/// Runs on the engine's thread for ever. `is_crowded` says whether that was the case since it was asked last.
pub async fn keep_together(disk: Pid, mut is_crowded: impl FnMut() -> bool) {
    loop {
        let stay = is_crowded().then(|| Stay::begin(disk)).flatten();
        sleep(STAY).await;
        if let Some(stay) = stay {
            stay.end();
            sleep(ROAM).await;
        }
    }
}

/// This thread and another, bound to one core.
struct Stay {
    other: Pid,
    core: CpuSet,
    before: CpuSet,
}

impl Stay {
    /// Not where there is a core for each, or only one. A thread that somebody has placed elsewhere by hand stays there.
    fn begin(other: Pid) -> Option<Self> {
        let before = sched_getaffinity(None).ok().filter(|cores| cores.count() == 2)?;
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        shift(other, &before, &core);
        Some(Self { other, core, before })
    }

    fn end(self) {
        shift(self.other, &self.core, &self.before);
    }
}

fn shift(other: Pid, from: &CpuSet, to: &CpuSet) {
    for thread in [None, Some(other)] {
        if sched_getaffinity(thread).is_ok_and(|cores| cores == *from) {
            let _ = sched_setaffinity(thread, to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_get_their_cores_back_and_are_bound_only_where_there_are_two() {
        let cores = || sched_getaffinity(None).expect("a thread may ask for its own");
        let (all, mut allowed) = (cores(), CpuSet::new());
        for core in (0..CpuSet::MAX_CPU).filter(|core| all.is_set(*core)).take(3) {
            allowed.set(core);
            sched_setaffinity(None, &allowed).expect("it had them before");
            let stay = Stay::begin(rustix::thread::gettid());
            assert_eq!(cores().count(), if allowed.count() == 2 { 1 } else { allowed.count() });
            stay.into_iter().for_each(Stay::end);
            assert_eq!(cores(), allowed);
        }
    }
}
