//! The store of the continuous backup. Until the faults are healed it is sometimes slow, fails requests
//! before or after performing them, and has outages.

use super::{Event, MILLI, Program, SECOND, World};
use backup::inventory::Series;
use base::{Rng, UnixMillis};
use node::api::{ArchiveAction, ArchiveRequest, Input};

/// The store's fault state. Its objects are part of the history.
#[derive(Debug)]
pub(super) struct Archive {
    rng: Rng,
    is_healthy: bool,
    down_until: u64,
}

impl Archive {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed ^ 0xa2c4_17e0), is_healthy: false, down_until: 0 }
    }

    fn is_faulty(&mut self, one_in: u64) -> bool {
        !self.is_healthy && self.rng.chance(1, one_in)
    }
}

impl<P: Program> World<P> {
    /// Ends the store's random faults, and has it fail all requests until the given time.
    pub fn set_archive_outage(&mut self, until: u64) {
        (self.archive.is_healthy, self.archive.down_until) = (true, until);
    }

    /// Whether a continuous backup, if there is one, can restore a moment after `time`.
    pub fn is_backed_up_since(&self, time: u64) -> bool {
        let backups = &self.workload.history.backups;
        let inventory = backups.inventory();
        let continuous = inventory.series.iter().filter(|series| series.is_continuous);
        let mut taken = continuous.filter_map(Series::newest).filter_map(|it| backups.marks.get(&it.time));
        !self.settings.workloads.backups || taken.any(|taken| *taken.end() > time)
    }

    /// Records when the host's node has released the barriers that it is confirming.
    pub(super) fn observe_marks(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let pending = process.program.pending_marks();
        for time in pending.iter().filter(|time| !process.marks.contains(time)) {
            let taken = self.workload.history.backups.marks.entry(*time).or_insert(self.now..=self.now);
            *taken = *taken.start()..=self.now;
        }
        process.marks = pending;
    }

    pub(super) fn send_to_archive(&mut self, host: usize, request: Box<ArchiveRequest>) {
        let Some(process) = &self.hosts[host].process else { return };
        let takes_max = if self.archive.is_faulty(20) { 2 * SECOND } else { 30 * MILLI };
        let done = self.now + self.archive.rng.below(takes_max);
        self.queue.schedule(done, Event::Archive { host, incarnation: process.incarnation, request });
    }

    /// Performs a request, even if its process has ended meanwhile.
    pub(super) fn handle_archive(&mut self, host: usize, incarnation: u64, request: ArchiveRequest) {
        if self.archive.is_faulty(80) {
            self.archive.down_until = self.now + self.archive.rng.below(6 * SECOND);
        }
        let mut result = Err("the store is down".to_string());
        if self.now >= self.archive.down_until {
            result = self.perform(request.action, self.hosts[host].clock.wall(self.now));
        }
        if self.archive.is_faulty(60) {
            result = Err("the store's reply was lost".into());
        }
        if self.process(host, incarnation).is_some() {
            self.inject(host, Input::Archived { id: request.id, result });
        }
    }

    fn perform(&mut self, action: ArchiveAction, wall: UnixMillis) -> Result<(), String> {
        let backups = &mut self.workload.history.backups;
        match action {
            ArchiveAction::Put(object) => {
                backups.objects.insert(object.name, (object.pieces.concat().into(), wall));
            }
            ArchiveAction::Expect(name) => {
                _ = backups.objects.get(&name).ok_or(format!("{name} is missing"))?
            }
            ArchiveAction::Prune(cutoff) => {
                for expired in backups.inventory().expired(cutoff, wall, false) {
                    backups.objects.remove(&expired.name);
                }
            }
        }
        Ok(())
    }
}
