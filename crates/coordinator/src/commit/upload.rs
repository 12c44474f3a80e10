//! Commits transactions with large parts. The large parts are first uploaded to their shards, without locks,
//! and without a timeout as long as the uploads make progress. Two-phase commit then runs with small Prepares
//! that refer to the uploads.

use super::CommitKind;
use crate::coordinator::Coordinator;
use base::{GroupId, OrdMap};
use env::Io;
use env::request::Waiter;
use multiraft::{MultiRaft, UploadedParts};
use twophase::Part;
use twophase::coordinator::Input;

/// A commit with uploaded parts.
#[derive(Debug)]
pub(super) struct LargeCommit {
    uploads: UploadedParts,
    /// All parts, until the uploads are complete.
    parts: OrdMap<GroupId, Part>,
    kind: CommitKind,
    persistent: bool,
}

impl Coordinator {
    /// If some parts of commit `id` must be uploaded, starts the uploads, takes all `parts`, and returns
    /// true.
    pub(super) fn upload_large_parts(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        (kind, persistent): (CommitKind, bool),
        parts: &mut OrdMap<GroupId, Part>,
    ) -> bool {
        let config = &self.commits.config;
        if kind == CommitKind::Read {
            return false;
        }
        let bytes_max = io.env.unsplit_bytes_max();
        // The protocol rejects too many locks or shards. It must see the parts for that, because it can't
        // count the locks of uploaded parts.
        let locks: usize = parts.values().map(|part| part.locks.len() + part.checks.len()).sum();
        if locks > config.locks_max || parts.len() > config.participants_max {
            return false;
        }
        // The parts that aren't uploaded must together stay within the protocol's size limit.
        let bytes_max = bytes_max.min(config.operations_bytes_max / parts.len().max(1));
        let waiter = Waiter::Commit { id, client: None, since: io.env.now() };
        let holds_locks = matches!(kind, CommitKind::TakeOver { .. });
        let Some(uploads) = raft.upload_parts(io, waiter, parts, bytes_max, holds_locks) else {
            return false;
        };
        self.commits
            .large
            .insert(id, LargeCommit { uploads, parts: std::mem::take(parts), kind, persistent });
        true
    }

    /// Begins two-phase commit if commit `id` was waiting for its uploads. Returns whether it was waiting.
    pub(super) fn prepare_uploaded_parts(&mut self, io: &mut Io, id: u64) -> bool {
        let Some(commit) = self.commits.large.get_mut(&id) else { return false };
        let deadline = io.env.now() + io.env.config().request_timeout + commit.uploads.execution_time;
        let (ticket, parts, persistent) = (id, std::mem::take(&mut commit.parts), commit.persistent);
        let input = match commit.kind {
            CommitKind::TakeOver { lock_id, .. } => {
                Input::UnfreezeAndBegin { frozen: lock_id, ticket, parts, deadline, persistent }
            }
            CommitKind::Read | CommitKind::Write => Input::Begin { ticket, parts, deadline, persistent },
        };
        self.step_coordinator(io.env, input);
        true
    }

    /// Drops the uploads of a commit that has ended.
    pub(super) fn discard_uploaded_parts(&mut self, raft: &mut MultiRaft, id: u64) {
        if let Some(commit) = self.commits.large.remove(&id) {
            raft.discard_parts(commit.uploads);
        }
    }
}
