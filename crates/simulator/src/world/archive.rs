//! The store of the continuous backup. Until the faults are healed it is sometimes slow, fails requests
//! before or after performing them, has outages, loses objects, and is unmounted on single hosts.

use super::{Event, MILLI, Program, SECOND, World};
use backup::inventory::{Scope, Series, audit};
use base::{Rng, UnixMillis};
use bytes::Bytes;
use node::api::{ArchiveAction, ArchiveError, ArchiveRequest, Input};

/// The store's fault state. Its objects are part of the history.
#[derive(Debug)]
pub(super) struct Archive {
    rng: Rng,
    is_healthy: bool,
    down_until: u64,
    /// A host on which the store appears empty, and the time until which it does.
    unmounted: (usize, u64),
}

impl Archive {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed ^ 0xa2c4_17e0), is_healthy: false, down_until: 0, unmounted: (0, 0) }
    }

    fn is_faulty(&mut self, one_in: u64) -> bool {
        !self.is_healthy && self.rng.chance(1, one_in)
    }
}

impl<P: Program> World<P> {
    /// Ends the store's random faults, and makes it fail all requests until the given time.
    pub fn set_archive_outage(&mut self, until: u64) {
        (self.archive.is_healthy, self.archive.down_until) = (true, until);
        self.archive.unmounted.1 = 0;
    }

    /// Makes the store appear empty to one host until the given time.
    pub fn unmount_archive(&mut self, host: usize, until: u64) {
        self.archive.unmounted = (host, until);
    }

    /// Deletes the objects whose names `is_lost` picks.
    pub fn lose_archived(&mut self, is_lost: impl Fn(&str) -> bool) {
        let backups = &mut self.workload.history.backups;
        backups.objects.retain(|name, _| !is_lost(name));
        backups.has_lost_objects = true;
    }

    /// Whether a continuous backup, if there is one, can restore a moment after `time`.
    pub fn is_backed_up_since(&self, time: u64) -> bool {
        let backups = &self.workload.history.backups;
        let inventory = backups.inventory();
        let continuous = inventory.series.iter().filter(|series| series.is_continuous);
        let mut taken = continuous.filter_map(Series::newest).filter_map(|it| backups.marks.get(&it.time));
        !self.settings.workloads.backups || taken.any(|taken| *taken.end() > time)
    }

    /// Records when the host's node has released the barrier of each pending mark, and which time it calls
    /// restorable.
    pub(super) fn observe_marks(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let pending = process.program.pending_marks();
        for time in pending.iter().filter(|time| !process.marks.contains(time)) {
            let taken = self.workload.history.backups.marks.entry(*time).or_insert(self.now..=self.now);
            *taken = *taken.start()..=self.now;
        }
        process.marks = pending;
        let backups = &mut self.workload.history.backups;
        let claim = process.program.restorable_at();
        if let Some(time) =
            claim.filter(|time| !backups.has_lost_objects && !backups.claims.contains_key(time))
        {
            let inventory = backups.inventory();
            let continuous = || inventory.series.iter().filter(|series| series.is_continuous);
            // A later stored moment makes the claim true too, and retention may have left only that moment.
            let has_later = continuous().filter_map(Series::newest).any(|point| point.time > time);
            let stored = continuous().filter_map(|series| series.point(time)).map(|point| point.time).max();
            backups.claims.insert(time, if has_later { Some(time) } else { stored });
        }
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
        if self.archive.is_faulty(100) {
            self.archive.unmounted = (host, self.now + self.archive.rng.below(15 * SECOND));
        }
        let wall = self.hosts[host].clock.wall(self.now);
        if self.archive.is_faulty(300) {
            self.lose_at_random(wall);
        }
        let is_unmounted = self.archive.unmounted.0 == host && self.now < self.archive.unmounted.1;
        let mut result = match request.action {
            _ if self.now < self.archive.down_until => Err(ArchiveError::Failed("the store is down".into())),
            ArchiveAction::Expect(_) | ArchiveAction::Append { .. } if is_unmounted => {
                Err(ArchiveError::Missing("the store is unmounted".into()))
            }
            _ if is_unmounted => Err(ArchiveError::Failed("the store is unmounted".into())),
            action => self.perform(action, wall),
        };
        if self.archive.is_faulty(60) {
            result = Err(ArchiveError::Failed("the store's reply was lost".into()));
        }
        if self.process(host, incarnation).is_some() {
            self.inject(host, Input::Archived { id: request.id, result });
        }
    }

    /// Deletes all objects, or one object. It spares a segment if a deposed leader has stored another with
    /// the same number, or still may, because only reading the two segments tells them apart.
    fn lose_at_random(&mut self, wall: UnixMillis) {
        let objects = &self.workload.history.backups.objects;
        let is_unique = |name: &str| match name.split_once("/log/") {
            Some((series, file)) => {
                let number = format!("{series}/log/{}", &file[..10]);
                objects.keys().filter(|other| other.starts_with(&number)).count() == 1
            }
            None => true,
        };
        let old = objects.iter().filter(|(name, (_, at))| at.until(wall) > 4000 && is_unique(name));
        let names: Vec<String> = old.map(|(name, _)| name.clone()).collect();
        let lost = names.get(self.archive.rng.below(names.len() as u64 * 3 / 2 + 1) as usize);
        self.lose_archived(|name| lost.is_none_or(|lost| name == lost));
    }

    fn perform(&mut self, action: ArchiveAction, wall: UnixMillis) -> Result<(), ArchiveError> {
        let backups = &mut self.workload.history.backups;
        match action {
            ArchiveAction::Create(name) => _ = backups.objects.insert(name, (Bytes::new(), wall)),
            ArchiveAction::Expect(name) | ArchiveAction::Append { after: name, .. }
                if !backups.objects.contains_key(&name) =>
            {
                return Err(ArchiveError::Missing(format!("{name} is missing")));
            }
            ArchiveAction::Expect(_) => {}
            ArchiveAction::Append { object, .. } => {
                backups.objects.extend(object.map(|it| (it.name, (it.pieces.concat().into(), wall))));
            }
            ArchiveAction::Audit(extent) => audit(backups, &extent)?,
            ArchiveAction::Prune { cluster, cutoff } => {
                for expired in backups.inventory().expired(Scope::Continuous(cluster), cutoff, wall) {
                    backups.objects.remove(&expired.name);
                }
            }
        }
        Ok(())
    }
}
