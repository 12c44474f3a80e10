//! Checks the nodes' health verdicts against the truth, once the faults have been unchanged for the detection
//! time. It writes and searches through every node whose probe is green, and compares "All is well" with the
//! replicas.

use super::operator::{OWN_DATABASE, Request};
use super::{Event, Program, SECOND, World};
use crate::checkers::Violation;
use crate::checkers::status::{self, DETECTION_TIME};
use crate::workload::REPLY_MAX;
use ::status::Status;
use ::status::health::{Assessment, Health, PeerReports};
use ::status::json::Report;
use base::{GroupId, Index, OrdMap};

/// Enough keys to reach every shard, most of the time.
const KEYS: u64 = 12;

/// The state that is kept between inspections.
#[derive(Debug, Default)]
pub(super) struct Inspection {
    /// The commands in flight, each with its host and the time at which it was sent.
    requests: Vec<(usize, u64, Request)>,
    /// Each group's commit index at the last inspection.
    committed: OrdMap<GroupId, Index>,
    /// The number of verdicts that were checked.
    pub checked: u64,
    /// Whether the index of the searches is about to be dropped.
    skips_searches: bool,
}

impl<P: Program> World<P> {
    pub(super) fn handle_inspection(&mut self) {
        self.queue.schedule(self.now + SECOND, Event::Inspection);
        let steady_since =
            self.injector.quorums_kept_since(self.hosts.len()).filter(|at| self.now >= at + DETECTION_TIME);
        let statuses: Vec<Option<Status>> =
            (0..self.hosts.len()).map(|host| steady_since.and_then(|_| self.status_of(host))).collect();
        let is_green = |host: usize| statuses[host].as_ref().is_some_and(|it| it.not_serving.is_none());
        for (host, sent, request) in std::mem::take(&mut self.inspection.requests) {
            let error = match self.poll_replies(request) {
                _ if !is_green(host) => None,
                Some(replies) => replies.iter().find_map(|reply| reply.error().map(String::from)),
                None if self.now - sent > REPLY_MAX + SECOND => Some("no reply".into()),
                None => {
                    self.inspection.requests.push((host, sent, request));
                    continue;
                }
            };
            self.hang_up(request);
            self.inspection.checked += u64::from(is_green(host));
            let text =
                error.map(|error| format!("the probe of host {host} is green, but a command gets: {error}"));
            self.violations.extend(text.map(|text| Violation::new("status", text)));
        }
        // Lost frames can fail a write at any time.
        for host in
            (0..self.hosts.len()).filter(|host| is_green(*host) && !self.settings.lossy).collect::<Vec<_>>()
        {
            for key in 0..KEYS {
                let request =
                    self.request(host, &[format!("SELECT {OWN_DATABASE}"), format!("DEL probe{key}")]);
                self.inspection.requests.push((host, self.now, request));
            }
            if !self.inspection.skips_searches && !self.workload.history.searches.reads.is_empty() {
                let request = self.request(host, &["FT.SEARCH docs common".into()]);
                self.inspection.requests.push((host, self.now, request));
            }
        }
        self.check_health(&statuses);
    }

    /// Stops the inspection's searches, so that their index can be dropped.
    pub(crate) fn stop_inspecting_searches(&mut self) {
        self.inspection.skips_searches = true;
        self.run_until(self.now + SECOND);
    }

    /// The status of a host's node, unless its process is down or paused.
    pub(crate) fn status_of(&self, host: usize) -> Option<Status> {
        let this = &self.hosts[host];
        this.process.as_ref().filter(|_| !this.is_paused())?.program.status(this.clock.monotonic(self.now))
    }

    /// Whether the first host considers another host dead.
    pub(crate) fn has_dead_host(&self) -> bool {
        self.hosts[0].process.as_ref().is_some_and(|it| it.program.knows_dead_host())
    }

    /// Waits until the placement has been unchanged for the time `rest`. Returns false if that takes longer
    /// than `at_most`.
    pub(crate) fn wait_for_placement(&mut self, at_most: u64, rest: u64) -> bool {
        let mut changed = (None, self.now);
        self.wait(at_most, SECOND / 4, |world| {
            let epoch = world.status_of(0).map(|status| status.epoch);
            if epoch != changed.0 {
                changed = (epoch, world.now);
            }
            world.now >= changed.1 + rest
        })
    }

    fn check_health(&mut self, statuses: &[Option<Status>]) {
        let reports: Vec<Report> = statuses.iter().flatten().map(Report::of).collect();
        let peers = PeerReports { reports, failed: Vec::new() };
        let well =
            peers.reports.iter().find(|report| Assessment::of(report, &peers).health == Health::Healthy);
        let (mut replicas, mut committed) = (OrdMap::<GroupId, Vec<Index>>::new(), OrdMap::new());
        for host in
            self.hosts.iter().filter(|host| !host.is_paused() && host.disk_state.hung_until <= self.now)
        {
            let Some(process) = &host.process else { continue };
            process.program.probe(&mut |probe| {
                if !probe.replica.is_local() {
                    replicas.entry(probe.group).or_default().push(probe.last);
                    let highest: &mut Index = committed.entry(probe.group).or_default();
                    *highest = probe.committed.max(*highest);
                }
            });
        }
        let before = std::mem::replace(&mut self.inspection.committed, committed);
        if let Some(report) = well {
            self.inspection.checked += 1;
            self.violations.extend(status::check_redundancy(report, &before, &replicas));
        }
    }
}
