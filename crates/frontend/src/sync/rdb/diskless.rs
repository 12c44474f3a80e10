//! Diskless export, for a single node whose disk is full or hangs.
//!
//! The node is the only voter of every shard, so its applied state is a consistent cut whenever no
//! transaction is half applied. At such an instant every keyspace begins a snapshot, whose chunks go to the
//! client instead of the disk.
//!
//! This is only a fallback, because it costs memory. Until a shard has been sent, the shard takes no ordinary
//! snapshot and keeps the old values of overwritten keys. A chunk can't be read twice, so each large value is
//! held whole.

use super::barrier::Barrier;
use super::convert::Converter;
use super::{Export, ExportPart, READ_AHEAD_BYTES, Stage, database_numbers};
use crate::sync::Exporter;

impl Exporter<'_> {
    /// Whether this node leads every shard, as its only voter.
    pub(super) fn is_sole_voter(&self) -> bool {
        self.raft.view().shards.iter().chain([&self.raft.view().local_group]).all(|group| {
            let replica = self.raft.replica(*group);
            replica.is_some_and(|replica| {
                let members = replica.raft().membership();
                replica.is_serving() && !replica.is_loading() && members.voters.len() == 1
            })
        })
    }

    /// Whether snapshots can't be written at present.
    fn is_disk_unusable(&self) -> bool {
        let now = self.env.now();
        self.env.disk().lacks_space()
            || self.raft.are_snapshots_on_hold(now)
            || !self.env.disk().is_responsive(now, self.env.config().request_timeout)
    }

    /// Switches to snapshots in memory if the disk is unusable, and begins them as soon as possible.
    pub(super) fn step_diskless(&mut self, export_id: u64) -> Result<(), String> {
        let Some(export) = self.exports.get(&export_id) else { return Ok(()) };
        let is_switched = matches!(export.barrier, Barrier::Diskless);
        let needs_disk = export.parts.iter().any(|part| part.snapshot_index().is_none());
        if !needs_disk || !(is_switched || self.is_disk_unusable()) {
            return Ok(());
        }
        if self.is_sole_voter() {
            if !is_switched {
                self.restart_barrier(export_id, Barrier::Diskless);
            }
            self.capture_in_memory(export_id);
        } else if self.env.disk().lacks_space() {
            return Err("this node's disk is full; free some space, or export through another node".into());
        } else if is_switched {
            self.restart_barrier(export_id, Barrier::default());
        }
        Ok(())
    }

    /// Whether a part's replica has no transaction in flight, and no executed transaction whose swap this
    /// node's catalog still lacks.
    pub(super) fn is_settled(&self, part: &ExportPart) -> bool {
        let epoch = self.raft.view().swaps.epoch();
        self.raft
            .replica(part.group)
            .is_some_and(|it| it.is_quiescent() && it.machine().last_swap_receipt() <= epoch)
    }

    fn capture_in_memory(&mut self, export_id: u64) {
        // Wait for an unfinished split, whose new shard isn't in the view yet.
        let is_split = |open: catalog::state::splits::OpenSplit| self.raft.replica(open.child).is_some();
        let is_busy = self.is_exporting() || self.raft.view().split.is_some_and(is_split);
        let is_ready =
            self.exports.get(&export_id).is_some_and(|it| it.parts.iter().all(|it| self.is_settled(it)));
        let Some(export) = self.exports.get_mut(&export_id).filter(|_| is_ready && !is_busy) else { return };
        for part in &mut export.parts {
            self.raft.snapshots_of(part.group).into_iter().for_each(|it| it.begin_diskless(self.env));
            let Some(replica) = self.raft.replica(part.group) else { continue };
            (part.stage, part.is_remote) = (Stage::InMemory(replica.machine().applied()), false);
            part.fields_expire = replica.fields_expire();
        }
        export.databases = database_numbers(&self.raft.view().databases);
        (export.barrier, export.converter) = (Barrier::Captured, Converter::in_one_pass());
    }

    /// Converts the next chunks, or ends the file. The caller has checked that the snapshots still run.
    pub(super) fn read_from_memory(&mut self, export_id: u64) -> Result<(), String> {
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        if export.part_index == export.parts.len() {
            self.end_export(export_id);
            return Ok(());
        }
        let mut read_bytes = 0;
        while let Some(group) = export.parts.get(export.part_index).map(|part| part.group)
            && read_bytes < READ_AHEAD_BYTES / 2
        {
            if self.raft.replica(group).and_then(|replica| replica.machine().keyspace()).is_none() {
                return Err(format!("this node has no replica of {group} any more"));
            }
            let std::task::Poll::Ready(chunk) = self.raft.poll_diskless_chunk(self.env, group) else { break };
            match chunk.transpose()? {
                Some(chunk) => {
                    read_bytes += chunk.len();
                    export.convert(&chunk, self.env.wall())?;
                }
                None if export.converter.is_between_values() => export.part_index += 1,
                None => return Err(format!("the snapshot of {group} ends within a value")),
            }
        }
        export.queue_converted()?;
        self.check_memory(export_id);
        Ok(())
    }

    /// Ends the snapshots in memory that a failed export hasn't read.
    pub(super) fn release_diskless(&mut self, export: &Export) {
        for part in
            export.parts[export.part_index..].iter().filter(|part| matches!(part.stage, Stage::InMemory(_)))
        {
            self.raft.snapshots_of(part.group).into_iter().for_each(|it| it.abandon_diskless());
        }
    }
}
