//! A log that a release wrote has the same effect today. If it hadn't, a restart would change acknowledged
//! data, and the replicas of a cluster would diverge during its upgrade. `0.2.0/log/` has random writes with
//! the commands and options that 0.1.0 lacks.

use super::contents::{assert_same_lines, database_contents};
use super::{Binary, Release, render};
use crate::common::{Dir, Ports, copy_directory, error_code};
use base::{Entry, GroupId, Payload};
use catalog::digest::fnv1a;
use resp::Frame;
use server::disk::RealDisk;
use shard::StateMachine;
use shard::state_machine::ApplyResult;
use std::path::Path;
use storage::reader::Reader;

pub const SHARDS: u32 = 2;
/// Digests along the way show an effect that later writes have overwritten, and where to look for it.
const ENTRIES_PER_DIGEST: usize = 25;

#[test]
fn a_log_of_0_2_0_gives_the_same_states_and_replies() {
    let dir = Dir::new("old-log");
    copy_directory(&Release::V0_2_0.recorded("log/data"), &dir.path().join("data"));
    assert_same_lines(&digests(&dir.path().join("data")), &Release::V0_2_0.recorded_text("log/digests.txt"));
}

#[test]
fn a_node_that_replays_a_log_of_0_2_0_serves_the_same_data() {
    let dir = Dir::new("old-log-served");
    copy_directory(&Release::V0_2_0.recorded("log/data"), &dir.path().join("data"));
    let mut node =
        Binary::current().start_in(&dir, Ports::free(), &["--dir", "data", "--segment-bytes", "1mb"]);
    node.wait_ready();
    let expected = Release::V0_2_0.recorded_text("log/contents.txt");
    assert_same_lines(&database_contents(&mut node.client(), "0"), &expected);
}

/// A replica in the directory of a stopped engine.
pub struct StoredGroup {
    /// The first chunk of its snapshot.
    pub header: Vec<u8>,
    /// The state in its snapshot.
    pub machine: StateMachine,
    /// The entries after its snapshot.
    pub entries: Vec<Entry>,
}

impl StoredGroup {
    pub fn read(data: &Path, group: u32) -> Self {
        let (reader, group) = (Reader::open(vec![RealDisk::new(data)]).expect("it opens"), GroupId(group));
        let mut chunks = reader.chunks(group).map(|chunk| chunk.expect("it is there").expect("it is intact"));
        let header = chunks.next().expect("every replica has a snapshot");
        let mut machine = StateMachine::from_header(header.clone()).expect("the header is valid");
        chunks.for_each(|chunk| machine.load_chunk(&chunk).expect("the chunk is valid"));
        let entries = reader.entries(group).flat_map(|run| run.expect("it is intact").entries);
        let entries = entries.filter(|entry| entry.index > machine.applied()).collect();
        Self { header: header.to_vec(), machine, entries }
    }
}

/// Applies each shard's log, and lists the digests of its state and of all replies so far.
pub fn digests(data: &Path) -> String {
    let mut lines = String::new();
    for shard in 1..=SHARDS {
        let (StoredGroup { mut machine, entries, .. }, mut replies) = (StoredGroup::read(data, shard), 0);
        for entries in entries.chunks(ENTRIES_PER_DIGEST) {
            entries.iter().for_each(|entry| apply(&mut machine, entry, &mut replies));
            let (index, state) = (machine.applied().0, machine.digest());
            lines += &format!("shard {shard}, entry {index}: state {state:016x}, replies {replies:016x}\n");
        }
    }
    lines
}

fn apply(machine: &mut StateMachine, entry: &Entry, replies: &mut u64) {
    let applied = match &entry.payload {
        Payload::Command(batch) => machine.apply(entry.index, batch, |_, _, _, result| {
            let ApplyResult::Done(reply) = result else { return };
            *replies = match Frame::parse(reply) {
                Ok(Some((frame, _))) => fnv1a(*replies, without_explanations(&frame).as_bytes()),
                _ => fnv1a(*replies, reply),
            };
        }),
        _ => machine.replay(entry),
    };
    applied.expect("the entry can be decoded");
}

/// Only the first word of an error is stable.
fn without_explanations(reply: &Frame) -> String {
    match reply {
        Frame::Array(all) => {
            format!("[{}]", all.iter().map(without_explanations).collect::<Vec<_>>().join(", "))
        }
        Frame::Null | Frame::NullArray => "nil".to_string(),
        _ => error_code(reply).unwrap_or_else(|| render(reply)),
    }
}
