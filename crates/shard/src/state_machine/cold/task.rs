//! The work on cold values that waits for a disk, and so runs on another thread.

use super::read::ColdRead;
use crate::state_machine::fork::Fork;
use keyspace::cold::{Load, OpenChunk, Spill};

/// A task that writes values to disk, or that reads values and then does the work that needs them.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is boxed, and most are reads")]
pub enum ValueTask {
    /// Writes changed values to a spill file, so that they can leave memory.
    Spill(Spill),
    /// Loads values, and does nothing else.
    Load(Load),
    /// Loads a query's values, and executes the query.
    Read(ColdRead),
    /// Loads the values of a snapshot's chunk. The second field receives the bytes of the complete chunk.
    Chunk(OpenChunk, Vec<u8>),
    /// Loads the values of a page of keys, and computes their digests.
    Digests(Load, Box<Fork>),
}

impl ValueTask {
    /// Does the work, unless a value is unreadable. The task can run again once that value has been supplied.
    pub fn run(&mut self) {
        if self.load_mut().is_some_and(|load| !load.run()) {
            return;
        }
        match self {
            Self::Spill(spill) => spill.run(),
            Self::Load(_) => {}
            Self::Read(read) => read.execute(),
            Self::Chunk(chunk, bytes) => *bytes = chunk.finish(),
            Self::Digests(load, fork) => fork.run_with(load),
        }
    }

    /// The values that the task reads from disk.
    pub fn load_mut(&mut self) -> Option<&mut Load> {
        match self {
            Self::Spill(_) => None,
            Self::Load(load) | Self::Digests(load, _) => Some(load),
            Self::Read(read) => Some(&mut read.load),
            Self::Chunk(chunk, _) => chunk.load_mut(),
        }
    }
}
