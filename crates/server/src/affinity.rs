//! CPU affinity on two-core machines (decision 21 in `docs/decisions`).
//!
//! An engine, its disk thread and a busy local client are three threads on two cores. The scheduler runs a
//! woken thread on its waker's core, so the engine and the client queue on one core while the other idles.
//! Under that load, the engine and the disk thread are pinned to one core, which leaves the other to the
//! client.
//!
//! This affects speed only, so failed system calls are ignored.

use crate::engine::{Engine, NodeCore};
use base::Duration;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_getcpu, sched_setaffinity};
use std::rc::Rc;
use std::sync::OnceLock;
use tokio::time::sleep;

/// How long threads stay pinned, and the window over which load is measured.
const PIN_PERIOD: Duration = Duration::from_millis(100);
/// How long threads are unpinned between periods, so that the scheduler can move them off a core that another
/// process needs.
const UNPIN_PERIOD: Duration = Duration::from_millis(2);

/// The cores that the process may use, once a thread has been pinned.
static ALLOWED: OnceLock<CpuSet> = OnceLock::new();

/// Lets this thread use all cores again. A thread that was started by a pinned engine inherits the engine's
/// affinity, and would otherwise stay on that core for ever.
pub fn release_thread() {
    if let Some(allowed) = ALLOWED.get() {
        let _ = sched_setaffinity(None, allowed);
    }
}

/// Runs forever on the engine's thread, and sleeps while the disk is idle.
pub async fn colocate_threads(disk: Pid, engine: Rc<Engine<impl NodeCore>>) {
    loop {
        engine.disk_used().await;
        engine.take_traffic();
        sleep(PIN_PERIOD).await;
        while engine.take_traffic().is_contended()
            && let Some(pinning) = Pinning::pin(disk)
        {
            sleep(PIN_PERIOD).await;
            pinning.unpin();
            sleep(UNPIN_PERIOD).await;
        }
    }
}

/// This thread and one other thread, both pinned to the same core.
struct Pinning {
    other: Pid,
    core: CpuSet,
    original: CpuSet,
}

impl Pinning {
    /// Pins this thread and `other` to the current core. Returns `None` unless exactly two cores are allowed.
    /// A thread whose affinity was set by hand is left alone.
    fn pin(other: Pid) -> Option<Self> {
        let original = sched_getaffinity(None).ok().filter(|cores| cores.count() == 2)?;
        ALLOWED.get_or_init(|| original);
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        replace_affinity(other, &original, &core);
        Some(Self { other, core, original })
    }

    fn unpin(self) {
        replace_affinity(self.other, &self.core, &self.original);
    }
}

fn replace_affinity(other: Pid, from: &CpuSet, to: &CpuSet) {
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
    fn pins_only_with_two_cores_and_restores_affinity() {
        let cores = || sched_getaffinity(None).expect("a thread may ask for its own");
        let (all, mut allowed) = (cores(), CpuSet::new());
        for core in (0..CpuSet::MAX_CPU).filter(|core| all.is_set(*core)).take(3) {
            allowed.set(core);
            sched_setaffinity(None, &allowed).expect("it had them before");
            let pinning = Pinning::pin(rustix::thread::gettid());
            assert_eq!(cores().count(), if allowed.count() == 2 { 1 } else { allowed.count() });
            if pinning.is_some() {
                let child = std::thread::spawn(move || {
                    release_thread();
                    cores()
                });
                assert_eq!(child.join().expect("it doesn't panic"), allowed);
            }
            pinning.into_iter().for_each(Pinning::unpin);
            assert_eq!(cores(), allowed);
        }
    }
}
