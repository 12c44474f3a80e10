//! Keeps a snapshot's chunks in order while other threads fill in their cold values.

use crate::values::{Purpose, Values};
use base::GroupId;
use env::Env;
use keyspace::cold::OpenChunk;
use shard::state_machine::cold::task::ValueTask;
use std::collections::VecDeque;

/// A complete chunk, or the reason why one of its values is unreadable.
pub(crate) type Filled = Result<Vec<u8>, String>;

#[derive(Debug, Default)]
pub(super) struct ChunkQueue(VecDeque<Queued>);

#[derive(Debug)]
enum Queued {
    /// The chunk's cold values are being read by the task with this id.
    Loading(u64),
    Filled(Filled),
}

impl ChunkQueue {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, env: &mut Env, values: &mut Values, group: GroupId, mut chunk: OpenChunk) {
        self.0.push_back(match chunk.load_mut() {
            Some(_) => {
                Queued::Loading(values.start(env, group, Purpose::Chunk, ValueTask::Chunk(chunk, Vec::new())))
            }
            None => Queued::Filled(Ok(chunk.finish())),
        });
    }

    /// Stores the chunk that `task` has filled. A task of an abandoned snapshot is ignored.
    pub(super) fn handle_filled(&mut self, task: u64, filled: Filled) {
        if let Some(queued) = self.0.iter_mut().find(|it| matches!(it, Queued::Loading(id) if *id == task)) {
            *queued = Queued::Filled(filled);
        }
    }

    /// Takes the first chunk, unless it is still being filled.
    pub(super) fn pop(&mut self) -> Option<Filled> {
        match self.0.pop_front_if(|first| matches!(first, Queued::Filled(_)))? {
            Queued::Filled(filled) => Some(filled),
            Queued::Loading(_) => None,
        }
    }
}
