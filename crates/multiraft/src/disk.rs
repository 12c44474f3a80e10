//! Handles the disk's completions and failures, and hands each result to the replica that waits for it.

use crate::groups::{MultiRaft, ReplicaState};
use base::{Entry, GroupId, OrdSet};
use bytes::Bytes;
use env::Io;
use env::api::Level;
use env::request::ReplyTicket;
use env::wal::{DiskRead, DiskWrite};
use env::wire::{ChunkId, PeerMessage};
use raft::Input as RaftInput;
use storage::{DiskCompletion, Failure, ReadError, Token, WriteError};

const DISK_FULL: &str = "the disk is full but for its reserve; nothing acknowledged is lost, and this node transfers its leaderships if it can. Writes are refused until there is room, except those that add no data (DEL, FLUSHALL)";

/// A disk result that a layer above waits for.
#[derive(Debug)]
pub enum DiskEvent {
    /// All writes before this client's WAITAOF are synced.
    Synced(ReplyTicket),
    /// The group's files were set aside, because a client asked to rebuild the replica. The result is their
    /// new path, or an error.
    SetAside(GroupId, ReplyTicket, Result<String, String>),
    /// A snapshot chunk was read for an export.
    ExportChunk {
        /// The export's id.
        export_id: u64,
        /// The chunk, unless reading it failed.
        bytes: Option<Bytes>,
    },
    /// A snapshot chunk was read for this node's backup.
    BackupChunk {
        /// The chunk's id.
        id: ChunkId,
        /// The chunk, unless reading it failed.
        bytes: Option<Bytes>,
    },
}

/// The WAL's state, as the last write reported it.
#[derive(Debug, Default)]
pub struct DiskState {
    /// The size of the WAL.
    pub log_bytes: u64,
    /// The data directories that have failed. Their mirrors carry on.
    pub degraded: Vec<String>,
    /// The groups whose entries keep the oldest segment of a long WAL alive. They need new snapshots.
    pub(crate) pinned: OrdSet<GroupId>,
    /// The number of WAL segments, and whether the WAL counted as too long when it reached that number.
    segments: (u32, bool),
    /// The group that has most recently begun a snapshot.
    pub(crate) last_snapshotted: GroupId,
}

impl MultiRaft {
    /// The state of the log, as of the last completed write.
    pub fn disk(&self) -> &DiskState {
        &self.disk
    }

    /// Handles a result from the disk. Returns an event if the front end has to act on the result.
    pub fn handle_disk_completion(&mut self, io: &mut Io, completion: DiskCompletion) -> Option<DiskEvent> {
        match completion {
            DiskCompletion::Written { token, report } => {
                let was_full = io.env.resume_disk();
                let has_changed = io.env.disk_mut().set_uses_reserve(report.uses_reserve);
                if report.uses_reserve && has_changed {
                    io.env.log(Level::Error, DISK_FULL);
                } else if !io.env.disk().lacks_space() && (was_full || has_changed) {
                    io.env.log(Level::Info, "the disk has room again; writes go on");
                }
                self.disk.log_bytes = report.log_bytes;
                for warning in report.warnings {
                    io.env.log(Level::Warn, warning.0);
                }
                self.disk.degraded = report.degraded;
                if report.segments != self.disk.segments.0 {
                    self.disk.segments =
                        (report.segments, self.disk.is_wal_long(&self.replicas, io.env, report.segments));
                    // No snapshot ever frees a quarantined group's entries, so relocate them.
                    let stuck =
                        report.oldest_segment_groups.iter().filter(|it| self.identity.is_quarantined(**it));
                    for &group in stuck.filter(|_| self.disk.segments.1) {
                        io.env.append_to_wal(storage::Op::Relocate { group });
                    }
                }
                let long = self.disk.segments.1 || report.uses_reserve;
                self.disk.pinned = report.oldest_segment_groups.into_iter().filter(|_| long).collect();
                match io.env.take_disk_write(token) {
                    Some(DiskWrite::Raft(marks)) => {
                        for (group, id, token) in marks {
                            if let Some(replica) = self.replicas.get_mut(group).filter(|it| it.id() == id) {
                                replica.step(&mut self.shared.context(io), RaftInput::Persisted { token });
                            }
                        }
                    }
                    Some(DiskWrite::Snapshot(group)) if let Some(replica) = self.replicas.get_mut(group) => {
                        replica.handle_snapshot_write(&mut self.shared.context(io), token);
                    }
                    Some(DiskWrite::Client(ticket)) => return Some(DiskEvent::Synced(ticket)),
                    Some(DiskWrite::EndOfSilence) => self.identity.silence.is_removing = false,
                    Some(DiskWrite::ElectionTimeout) => self.identity.election_timeout.is_recording = false,
                    Some(DiskWrite::Snapshot(_)) | None => {}
                }
                None
            }
            DiskCompletion::Entries { token, entries, .. } => {
                self.handle_disk_read(io, token, Some(entries), None)
            }
            DiskCompletion::Chunk { token, bytes, .. } => self.handle_disk_read(io, token, None, Some(bytes)),
            DiskCompletion::Found { token, numbers } => {
                let Some(DiskRead::FindChunks(group)) = io.env.disk_reads_mut().remove(&token) else {
                    return None;
                };
                self.replicas.get_mut(group)?.snapshots.handle_chunks_found(io.env, token, &numbers);
                None
            }
            DiskCompletion::SetAside { token, path } => match io.env.disk_reads_mut().remove(&token) {
                Some(DiskRead::SetAside(group, ticket)) => Some(DiskEvent::SetAside(group, ticket, path)),
                Some(DiskRead::SetLocalGroupAside(Some(ticket))) => {
                    Some(DiskEvent::SetAside(self.view.local_group, ticket, path))
                }
                Some(DiskRead::SetLocalGroupAside(None)) => {
                    self.handle_local_group_set_aside(io.env, path);
                    None
                }
                _ => None,
            },
            DiskCompletion::Opened { token, file } => {
                self.handle_opened(io, token, file);
                None
            }
            DiskCompletion::Failed { token, failure } => self.handle_disk_failure(io, token, failure),
        }
    }

    fn handle_disk_read(
        &mut self,
        io: &mut Io,
        token: Token,
        entries: Option<Vec<Entry>>,
        bytes: Option<Bytes>,
    ) -> Option<DiskEvent> {
        match io.env.disk_reads_mut().remove(&token) {
            Some(DiskRead::Chunk { to, id }) if to == io.env.me() => {
                return Some(DiskEvent::BackupChunk { id, bytes });
            }
            Some(DiskRead::Chunk { to, id }) => io.env.send(to, &PeerMessage::Chunk { id, bytes }),
            Some(DiskRead::Load(group)) => self.handle_snapshot_read(io, group, token, bytes),
            Some(DiskRead::Export(export_id)) => return Some(DiskEvent::ExportChunk { export_id, bytes }),
            Some(DiskRead::Entries(group, first)) => {
                let (replica, entries) = (self.replicas.get_mut(group)?, entries.unwrap_or_default());
                self.start_progress.add(entries.iter().map(Entry::weight).sum());
                replica.step(&mut self.shared.context(io), RaftInput::EntriesLoaded { first, entries });
            }
            Some(
                DiskRead::FindChunks(_)
                | DiskRead::SetAside(..)
                | DiskRead::SetLocalGroupAside(_)
                | DiskRead::Adoption(_)
                | DiskRead::Spill(_),
            )
            | None => {}
        }
        None
    }

    fn handle_disk_failure(&mut self, io: &mut Io, token: Token, failure: Failure) -> Option<DiskEvent> {
        match failure {
            Failure::Read(error) => {
                if let Some(&DiskRead::Entries(group, _)) = io.env.disk_reads().get(&token)
                    && self.fail_replay(io, group, &error)
                {
                    io.env.disk_reads_mut().remove(&token);
                    return None;
                }
                let chunk = match io.env.disk_reads().get(&token) {
                    Some(DiskRead::Chunk { id, .. }) => Some(*id),
                    _ => None,
                };
                // A missing chunk is normal: a fetching peer tries every possible source.
                if chunk.is_none() || error != ReadError::Absent {
                    io.env.log(Level::Warn, format!("reading from the disk failed: {error}"));
                }
                if let Some(DiskRead::Entries(group, _)) = io.env.disk_reads().get(&token)
                    && error != ReadError::Absent
                    && let Some(replica) = self.replicas.get_mut(*group)
                {
                    // A follower that lacks these corrupt entries can only catch up from a snapshot newer
                    // than the current one.
                    replica.snapshots.request();
                }
                let event = self.handle_disk_read(io, token, None, None);
                let Some(id) = chunk.filter(|_| error != ReadError::Absent) else { return event };
                if let Some(replica) = self.replicas.get_mut(id.group) {
                    replica.snapshots.handle_corrupt_chunk(&replica.raft, io.env, id);
                }
            }
            Failure::Write(error @ WriteError::Full(_)) => {
                let now = io.env.now();
                if io.env.disk_mut().handle_full(token, now) {
                    let text = "nothing acknowledged is lost. Writes are refused until there is room";
                    io.env.log(Level::Error, format!("{error}; {text}"));
                }
            }
            Failure::DirectoryGone => {
                let now = io.env.now();
                io.env.disk_mut().handle_directory_gone(token, now);
            }
            Failure::Write(error) => io.env.fatal(error.to_string()),
        }
        None
    }

    /// Cancels a snapshot that finds the disk full, and frees its space so that the log can continue. The
    /// snapshot is retried later.
    pub(crate) fn cancel_blocking_snapshot(&mut self, io: &mut Io) {
        let Some((group, snapshot)) = io.env.disk().blocking_snapshot() else { return };
        let cancelled = match self.replicas.state_mut(group) {
            Some(ReplicaState::Active(replica)) => {
                let cx = &mut self.shared.context(io);
                replica.snapshots.cancel_for_space(&mut replica.machine, cx, snapshot)
            }
            // The snapshot is complete, and one of its chunks is being repaired.
            Some(ReplicaState::Loading(_)) => false,
            Some(ReplicaState::Absent | ReplicaState::Damaged(_)) | None => true,
        };
        if cancelled {
            let now = io.env.now();
            io.env.disk_mut().abandon_snapshot(group, snapshot, now);
        } else if io.env.disk_mut().set_full() {
            let text = "the disk has no room to repair a snapshot. Writes are refused until there is room";
            io.env.log(Level::Error, text);
        }
    }
}
