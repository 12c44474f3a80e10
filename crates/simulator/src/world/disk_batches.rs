//! The disk thread of a simulated process: it serves the node's requests in batches, which take time and can
//! be interrupted.

use super::{Event, MILLI, Program, SECOND, World};
use node::api::Input;
use storage::{DiskCompletion, DiskRequest};

/// The longest that one write takes on a slow disk. Two in a row still leave the node time to reply. Anything
/// longer is a hung disk, which is a separate fault.
const SLOWEST_WRITE: u64 = 2 * SECOND;

impl<P: Program> World<P> {
    pub(super) fn submit_disk(&mut self, host: usize, request: DiskRequest) {
        self.check_last_copy(host, &request);
        if let Some(process) = &mut self.hosts[host].process {
            process.disk_queue.push(request);
            self.start_batch(host);
        }
    }

    /// As in the server's disk thread, all queued requests form one batch as soon as the disk is idle.
    fn start_batch(&mut self, host: usize) {
        let id = self.last_id + 1;
        let this = &mut self.hosts[host];
        let Some(process) = &mut this.process else { return };
        if process.batch.is_some() || process.disk_queue.is_empty() {
            return;
        }
        let rng = &mut self.rngs.disk;
        let usual = rng.between(60, 500) * 1_000 * self.settings.disk_slowness;
        let tail = if rng.chance(1, 50) { rng.between(1, 30) * MILLI } else { 0 };
        let took = ((usual + tail) * this.disk_state.slowness).min(SLOWEST_WRITE);
        let done = (self.now + took).max(this.disk_state.hung_until);
        process.batch = Some((id, std::mem::take(&mut process.disk_queue)));
        self.last_id = id;
        self.queue.schedule(done, Event::DiskDone { host, incarnation: process.incarnation, batch: id });
    }

    pub(super) fn handle_disk_done(&mut self, host: usize, incarnation: u64, batch: u64) {
        let hung_until = self.hosts[host].disk_state.hung_until;
        let now = self.now;
        let Some(process) = self.process(host, incarnation) else { return };
        if hung_until > now {
            // The disk began to hang after the batch had started.
            return self.queue.schedule(hung_until, Event::DiskDone { host, incarnation, batch });
        }
        let Some((_, requests)) = process.batch.take_if(|(id, _)| *id == batch) else { return };
        let mut done: Vec<DiskCompletion> = Vec::new();
        process.store.serve(requests, &mut done);
        for completion in done {
            self.inject(host, Input::Disk(completion));
        }
        self.start_batch(host);
    }

    /// Interrupts the disk batch in flight at a random operation, as a power loss or kill does.
    pub(super) fn tear_batch(&mut self, host: usize) {
        let this = &mut self.hosts[host];
        let Some(process) = &mut this.process else { return };
        let Some((_, requests)) = process.batch.take() else { return };
        let rng = &mut self.rngs.faults;
        if rng.chance(1, 3) {
            return;
        }
        for device in &this.disks {
            device.inner.fail_nth(rng.between(1, 8), true);
        }
        process.store.serve(requests, &mut Vec::new());
    }
}
