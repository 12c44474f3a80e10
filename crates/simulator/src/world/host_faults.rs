//! Faults of a single host: power loss, kill, pause, replacement, clock errors, and disks that are slow,
//! hung, full, failing or corrupt.

use super::{MILLI, Probe, Program, Settings, World};
use crate::history::LossWindow;
use base::{GroupId, NodeId, Term};
use node::api::Input;
use storage::memory::MemoryDisk;

/// The window of writes to available databases that a power loss may lose under `appendfsync everysec`: one
/// second, plus the delay from a pause or a slow disk.
const UNSYNCED: u64 = 12_000 * MILLI;

impl<P: Program> World<P> {
    /// The number of hosts.
    pub(crate) fn host_count(&self) -> usize {
        self.hosts.len()
    }

    /// True if the host has a process that isn't paused.
    pub(crate) fn is_running(&self, host: usize) -> bool {
        self.hosts[host].process.is_some() && !self.hosts[host].is_paused()
    }

    /// The host and term of a group's leader, if any. If several replicas claim to lead, the one with the
    /// latest term.
    pub fn leader_of(&self, group: GroupId) -> Option<(usize, Term)> {
        let leaders = self.replicas_of(group).filter(|(_, probe)| probe.leads);
        leaders.map(|(host, probe)| (host, probe.term)).max_by_key(|(_, term)| *term)
    }

    /// Whether the host runs, and its anti-entropy has staged ranges that can't be applied yet.
    pub(crate) fn has_partial_repair(&self, host: usize) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|process| process.program.has_partial_repair())
    }

    /// The host that is the gateway of a SWAPDB in progress which is part of a transaction.
    pub fn gateway_of_bound_swap(&self) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| host.process.as_ref().is_some_and(|it| it.program.drives_bound_swap()))
    }

    /// The hosts with a non-leading replica of the group, longest log first.
    pub(crate) fn followers_of(&self, group: GroupId) -> Vec<usize> {
        let mut followers: Vec<(usize, Probe)> =
            self.replicas_of(group).filter(|(_, probe)| !probe.leads).collect();
        followers.sort_by_key(|(_, probe)| std::cmp::Reverse(probe.last));
        followers.into_iter().map(|(host, _)| host).collect()
    }

    /// The hosts with a replica of the group, and each replica's state.
    pub fn replicas_of(&self, group: GroupId) -> impl Iterator<Item = (usize, Probe)> {
        self.hosts.iter().enumerate().filter_map(move |(number, host)| {
            let mut found = None;
            host.process.as_ref()?.program.probe(&mut |probe| {
                if probe.group == group {
                    found = Some((number, probe));
                }
            });
            found
        })
    }

    /// Cuts the power: unsynced writes are lost, kept or torn, and peers aren't notified.
    pub(crate) fn lose_power(&mut self, host: usize) {
        self.tear_batch(host);
        if self.workload.history.available.every_second {
            let loss = LossWindow { host, from: self.now.saturating_sub(UNSYNCED), until: self.now };
            self.workload.history.available.losses.push(loss);
        }
        for device in &self.hosts[host].disks {
            device.crash(&mut self.rngs.faults);
        }
        self.end_process(host, false);
    }

    /// Kills the process: completed writes stay, and peers see their links break.
    pub(crate) fn kill(&mut self, host: usize) {
        // The process dies in the middle of a batch, or between a batch and its fsync.
        self.tear_batch(host);
        self.hosts[host].disks.iter().for_each(|device| device.inner.kill());
        self.end_process(host, true);
    }

    /// Asks the process to shut down.
    pub(crate) fn shut_down(&mut self, host: usize) {
        if let Some(process) = &mut self.hosts[host].process {
            process.stopping = true;
            self.inject(host, Input::Shutdown);
        }
    }

    /// Starts a process, unless one is running or joining.
    pub(crate) fn restart(&mut self, host: usize) {
        if self.hosts[host].process.is_none() && self.hosts[host].nonce.is_none() {
            self.schedule_boot(host, self.now + MILLI);
        }
    }

    /// Pauses the process until `until`. With `after_turn`, the pause begins between a turn and its effects.
    pub(crate) fn pause(&mut self, host: usize, until: u64, after_turn: bool) {
        let this = &mut self.hosts[host];
        this.paused_until = Some(until);
        this.pause_after_turn = after_turn;
        // Leases and bounded staleness are documented to need clocks that keep running.
        let Settings { has_still_clocks, config, workloads, .. } = &self.settings;
        if *has_still_clocks && !config.lease_reads && !workloads.stale_reads {
            this.still_reading.get_or_insert(this.clock.monotonic(self.now));
            self.workload.history.still_clocks.push(self.now..until);
        }
    }

    /// Ends a pause. The inputs that queued up are read in a random order of sockets.
    pub(crate) fn resume(&mut self, host: usize) {
        let this = &mut self.hosts[host];
        this.paused_until = None;
        this.pause_after_turn = false;
        this.stalled_until = self.now;
        self.shuffle_inbox(host);
        self.hosts[host].restart_still_clock(self.now);
        self.schedule_turn(host, self.now);
    }

    /// Sets the wall clock error of the host and of the engines that share its clock.
    pub(crate) fn set_wall_clock(&mut self, host: usize, error_ms: i64) {
        let first_of = |host: usize| self.settings.engines.get(&host).copied().unwrap_or(host);
        for engine in (0..self.hosts.len()).filter(|engine| first_of(*engine) == first_of(host)) {
            self.hosts[engine].clock.wall_error_ms = error_ms;
        }
    }

    /// Changes the drift of the monotonic clock.
    pub(crate) fn set_drift(&mut self, host: usize, ppm: i64) {
        self.hosts[host].clock.set_drift(self.now, ppm);
    }

    /// Slows the disk by the factor `slowness`.
    pub(crate) fn slow_disk(&mut self, host: usize, slowness: u64) {
        self.hosts[host].disk_state.slowness = slowness;
    }

    /// Hangs the disk until `until`.
    pub(crate) fn hang_disk(&mut self, host: usize, until: u64) {
        self.hosts[host].disk_state.hung_until = until;
        self.workload.history.available.hung_until.insert(host, until);
    }

    /// Limits the disks to `more` free bytes, or with `None` removes the limit.
    pub(crate) fn fill_disk(&mut self, host: usize, more: Option<u64>) {
        let this = &mut self.hosts[host];
        this.disk_state.failing |= more.is_some();
        this.disk_state.broken |= more.is_some();
        for device in &this.disks {
            device.inner.set_capacity(more.map(|more| device.inner.used_bytes() + more));
        }
    }

    /// Makes one of the host's disks fail after `after` operations, and keep failing until it is repaired.
    pub(crate) fn fail_disk(&mut self, host: usize, mirror: usize, after: u64) {
        let this = &mut self.hosts[host];
        this.disk_state.failing = true;
        this.disk_state.broken = true;
        let mirrors = this.disks.len();
        this.disks[mirror % mirrors].inner.fail_nth(after, true);
    }

    /// Repairs failing disks and removes capacity limits.
    pub(crate) fn repair_disk(&mut self, host: usize) {
        self.hosts[host].disk_state.broken = false;
        for device in &self.hosts[host].disks {
            device.inner.end_faults();
            device.inner.set_capacity(None);
        }
    }

    /// Flips up to `places` bits in random files on one of the host's disks. Returns their locations.
    pub(crate) fn corrupt(&mut self, host: usize, mirror: usize, places: u64) -> Vec<String> {
        let mut flipped = Vec::new();
        for _ in 0..places {
            let names = self.disk_of(host, mirror).names();
            let name = self.rngs.faults.pick(&names).cloned();
            flipped.extend(name.and_then(|name| self.flip_bit(host, mirror, &name, u64::MAX)));
        }
        flipped
    }

    /// Flips a bit in the log tail on one of the host's disks. Returns its location.
    pub(crate) fn corrupt_tail(&mut self, host: usize, mirror: usize) -> Option<String> {
        let disk = self.disk_of(host, mirror);
        let written =
            |name: &String| disk.content(name).is_some_and(|content| content.iter().any(|&byte| byte != 0));
        let newest = disk.names().into_iter().rfind(|name| name.starts_with("log-") && written(name))?;
        self.flip_bit(host, mirror, &newest, 60)
    }

    fn disk_of(&self, host: usize, mirror: usize) -> &MemoryDisk {
        let platters = &self.hosts[host].disks;
        &platters[mirror % platters.len()].inner
    }

    /// Flips one bit of a file, at most `back` bytes before the end of its written part.
    fn flip_bit(&mut self, host: usize, mirror: usize, name: &str, back: u64) -> Option<String> {
        self.hosts[host].disk_state.corrupted = true;
        // The host's local group may be unreadable at any later start.
        self.workload.history.available.losses.push(LossWindow { host, from: 0, until: u64::MAX });
        let content = self.disk_of(host, mirror).content(name)?;
        let written = content.iter().rposition(|&byte| byte != 0)? as u64 + 1;
        let rng = &mut self.rngs.faults;
        let (offset, mask) = (written - 1 - rng.below(written.min(back)), 1 << rng.below(8));
        self.disk_of(host, mirror).corrupt(name, offset, mask).then(|| format!("{name} at {offset}"))
    }

    /// Wipes the host's disks and restarts it, to join as a new node.
    pub(crate) fn replace(&mut self, host: usize) {
        for (engine, _) in self.settings.engines.clone().into_iter().filter(|(_, first)| *first == host) {
            self.replace(engine);
        }
        self.end_process(host, false);
        self.workload.history.available.losses.push(LossWindow { host, from: 0, until: self.now });
        self.erase(host);
    }

    /// Wipes the disks of a host without a process, and starts one.
    pub(super) fn erase(&mut self, host: usize) {
        let this = &mut self.hosts[host];
        for device in &this.disks {
            device.wipe();
        }
        (this.directory_id, this.promise) = (None, None);
        this.disk_state.corrupted = false;
        this.disk_state.failing = false;
        this.disk_state.broken = false;
        if !self.settings.bugs.wiped_keeps_node_id {
            this.node = NodeId::NONE;
        }
        self.schedule_boot(host, self.now + 20 * MILLI);
    }

    /// Kills the process, and moves its host to another network.
    pub(crate) fn change_address(&mut self, host: usize) {
        self.kill(host);
        let addresses = &mut self.hosts[host].addresses;
        for address in [&mut addresses.client, &mut addresses.peer, &mut addresses.http] {
            *address = address.replacen("10.0.", "10.1.", 1);
        }
    }

    /// Ends all host faults.
    pub(super) fn heal_hosts(&mut self) {
        for host in 0..self.hosts.len() {
            self.hang_disk(host, 0);
            self.repair_disk(host);
            let this = &mut self.hosts[host];
            this.disk_state.slowness = 1;
            this.clock.wall_error_ms = this.clock.wall_error_ms.clamp(-50, 50);
            if this.is_paused() {
                self.resume(host);
            }
            if self.hosts[host].process.as_ref().is_some_and(|process| process.stopping) {
                self.kill(host);
            }
            self.restart(host);
        }
    }
}
