//! The work on cold values that waits for a disk, and so runs on another thread.

use super::read::ColdRead;
use crate::state_machine::fork::Fork;
use keyspace::cold::{Load, OpenChunk, Spill};

/// A write of values, or a read with the work that needs them.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is boxed, and most are reads")]
pub enum ValueTask {
    /// Dirty values on their way out of memory.
    Spill(Spill),
    /// Just the values.
    Load(Load),
    /// A query.
    Read(ColdRead),
    /// A snapshot's chunk, and its bytes once it is complete.
    Chunk(OpenChunk, Vec<u8>),
    /// The digests of a page of keys.
    Digests(Load, Box<Fork>),
}

impl ValueTask {
    /// Does the work, unless a value is unreadable. It can run again once that has been supplied.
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

    /// The values that it reads.
    pub fn load_mut(&mut self) -> Option<&mut Load> {
        match self {
            Self::Spill(_) => None,
            Self::Load(load) | Self::Digests(load, _) => Some(load),
            Self::Read(read) => Some(&mut read.load),
            Self::Chunk(chunk, _) => chunk.load_mut(),
        }
    }
}
