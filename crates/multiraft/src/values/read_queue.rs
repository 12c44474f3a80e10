//! Under a memory cap, large cold reads take turns, because each read holds its values several times until
//! its reply is sent (`docs/decisions/0060-memory.md`). The reads are forked already, so their order doesn't
//! matter.

use super::reads::Reader;
use super::{Purpose, Values};
use base::{GroupId, NodeId, Time};
use env::Env;
use shard::state_machine::cold::read::ColdRead;
use shard::state_machine::cold::task::ValueTask;
use std::collections::VecDeque;
use twophase::ReadId;

/// The forks of large reads may hold this many reply budgets of resident values.
const COPIED_BUDGETS_MAX: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    waiting: VecDeque<Waiting>,
    /// The size of the large reads that are running.
    running_bytes: u64,
    /// The size of the resident values that the running and the waiting reads have copied.
    copied_bytes: u64,
}

/// A read that has left the queue without starting.
type Taken = (GroupId, Reader, Size);

#[derive(Debug)]
struct Waiting {
    group: GroupId,
    reader: Reader,
    size: Size,
    since: Time,
    /// When the read may start. A part of a cross-shard read waits until its window is released or over,
    /// because another shard may yet refuse the read.
    due_at: Time,
    read: ColdRead,
}

/// The memory of one read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(super) loaded_bytes: u64,
    copied_bytes: u64,
    pub(super) is_large: bool,
}

impl Size {
    pub(super) fn of(env: &Env, read: &ColdRead) -> Self {
        let ((_, loaded_bytes), copied_bytes) = (read.size(), read.copied_bytes());
        Self { loaded_bytes, copied_bytes, is_large: env.is_large_read(loaded_bytes + copied_bytes) }
    }
}

impl Waiting {
    /// The cross-shard read that this read is a part of.
    fn part_of(&self) -> Option<ReadId> {
        if let Reader::Coordinator(part) = self.reader { Some(part.read) } else { None }
    }

    fn awaits_link(&self, env: &Env) -> bool {
        self.reader.gateway().is_some_and(|node| env.is_link_full(node))
    }
}

impl Values {
    /// Starts a read, or queues it if it is large.
    pub(super) fn submit_read(
        &mut self,
        env: &mut Env,
        group: GroupId,
        reader: Reader,
        size: Size,
        read: ColdRead,
    ) {
        if !size.is_large {
            self.start(env, group, Purpose::Read(reader, size), ValueTask::Read(read));
            return;
        }
        self.read_queue.copied_bytes += size.copied_bytes;
        let due_at = match reader {
            Reader::Coordinator(part) if part.shards.is_some() => env.now() + part.window,
            _ => env.now(),
        };
        self.read_queue.waiting.push_back(Waiting { group, reader, size, since: env.now(), due_at, read });
        self.start_queued_reads(env);
        if !self.read_queue.waiting.is_empty() {
            base::mark!("cold_read_waits_for_its_turn");
        }
    }

    /// Lets the parts of a cross-shard read load, now that all its shards have replied.
    #[inline]
    pub(crate) fn allow_loads(&mut self, env: &Env, read: ReadId) {
        let parts = self.read_queue.waiting.iter_mut().filter(|it| it.part_of() == Some(read));
        parts.for_each(|it| it.due_at = env.now());
    }

    /// Starts the oldest due reads whose links aren't full, until the running reads fill a reply budget.
    pub(crate) fn start_queued_reads(&mut self, env: &mut Env) {
        let mut pos = 0;
        while let Some(next) = self.read_queue.waiting.get(pos)
            && self.read_queue.running_bytes < env.reply_budget_bytes().unwrap_or(u64::MAX)
        {
            if next.awaits_link(env) || env.now() < next.due_at {
                pos += 1;
            } else if let Some(Waiting { group, reader, size, read, .. }) =
                self.read_queue.waiting.remove(pos)
            {
                self.read_queue.running_bytes += size.loaded_bytes + size.copied_bytes;
                self.start(env, group, Purpose::Read(reader, size), ValueTask::Read(read));
            }
        }
    }

    /// The size of the parts of a node's cross-shard reads that wait for their turn.
    #[inline]
    pub(crate) fn queued_part_bytes(&self, node: NodeId) -> u64 {
        let is_of_node = |it: &&Waiting| it.part_of().is_some_and(|read| read.session.node == node);
        let parts = self.read_queue.waiting.iter().filter(is_of_node);
        parts.map(|it| it.size.loaded_bytes + it.size.copied_bytes).sum()
    }

    /// Whether no further read should copy many resident values while it waits for the disk.
    #[inline]
    pub(crate) fn has_too_many_copies(&self, env: &Env) -> bool {
        let copied = self.read_queue.copied_bytes;
        copied > 0 && env.reply_budget_bytes().is_some_and(|budget| copied >= budget * COPIED_BUDGETS_MAX)
    }
}

impl ReadQueue {
    /// Releases the memory of a read that was started and has ended.
    pub(super) fn release(&mut self, size: Size) {
        if size.is_large {
            self.running_bytes -= size.loaded_bytes + size.copied_bytes;
            self.copied_bytes -= size.copied_bytes;
        }
    }

    /// The recipients of the waiting reads.
    pub(super) fn readers(&self) -> impl Iterator<Item = (GroupId, Reader)> {
        self.waiting.iter().map(|it| (it.group, it.reader))
    }

    /// Takes out the waiting parts of a cross-shard read, and returns their sizes.
    pub(super) fn take_parts(&mut self, read: ReadId) -> Vec<Size> {
        Vec::from_iter(self.take_if(|it| it.part_of() == Some(read)).into_iter().map(|(.., size)| size))
    }

    /// Takes out the reads that have waited for the disk since a time that `is_late`.
    pub(super) fn take_late(&mut self, env: &Env, is_late: impl Fn(Time) -> bool) -> Vec<Taken> {
        self.take_if(|it| is_late(it.since) && !it.awaits_link(env))
    }

    fn take_if(&mut self, is_taken: impl Fn(&Waiting) -> bool) -> Vec<Taken> {
        let mut taken = Vec::new();
        self.waiting.retain(|it| {
            let stays = !is_taken(it);
            taken.extend((!stays).then_some((it.group, it.reader, it.size)));
            stays
        });
        self.copied_bytes -= taken.iter().map(|(.., size)| size.copied_bytes).sum::<u64>();
        taken
    }
}
