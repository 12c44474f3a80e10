//! Tests of logs that a cluster rarely writes. The simulator restores the usual ones.

use super::*;
use crate::format::length_of;
use base::{Membership, Payload, Slot};
use catalog::CLUSTER_VERSION;
use catalog::state::InitialCluster;
use keyspace::Keyspace;
use shard::op::{BatchWriter, Op};
use shard::state_machine::State;

/// The content of every object, or every group's log.
struct Stored(Bytes);

impl Archive for Stored {
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        names.iter().try_for_each(|name| visit(name, self.0.clone()))
    }
}

impl Spool for Stored {
    fn push(&mut self, _: GroupId, _: &[u8]) -> Result<(), String> {
        Err("the log is complete".into())
    }

    fn read(&self, _: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String> {
        visit(self.0.clone())
    }
}

/// Reads an empty shard at a mark that follows its split at this slot, and lacks the child.
fn read_after_split(at: u16) -> Result<(), String> {
    let (parent, mut machine) = (GroupId(1), StateMachine::new(State::Shard(Keyspace::new([1, 2]))));
    machine.begin_snapshot();
    let header = Bytes::from(machine.next_chunk(CHUNK_BYTES).unwrap());
    let initial = InitialCluster {
        addresses: Default::default(),
        shards: 1,
        timing: Default::default(),
        version: CLUSTER_VERSION,
    };
    let catalog = Catalog::bootstrap(&initial, 7, [1, 2]);
    let slots = catalog.slots().ranges_of(parent).next().unwrap();
    let voters = catalog.placement()[&parent].replicas.iter().copied().collect();
    let members = Membership { voters, ..Membership::default() };
    let split = Split { slots, at: Slot::new(at).unwrap(), child: GroupId(3), members };
    let (mut batch, index) = (BatchWriter::default(), machine.applied().next());
    batch.push(None, &Op::Split(Box::new(split)));
    let entry =
        Entry { term: Term(1), index, payload: Payload::Command(batch.finish(UnixMillis(1), 0).into()) };
    let restore = Restore {
        archive: &Stored([length_of(&header), header].concat().into()),
        spool: &Stored(entry.to_bytes()),
        full: "full".into(),
        manifest: Manifest::default(),
        mark: Mark { indexes: vec![index; 2], ..Mark::default() },
        available: Vec::new(),
        available_at: Cell::default(),
        loads_everything: false,
        cache: Default::default(),
    };
    restore.read_keys(&Part { owner: Owner::Group(parent), blocks: 1, bytes: 0 }, &mut |_| Ok(()))
}

#[test]
fn a_mark_may_lack_the_child_of_a_split_only_if_that_was_void() {
    assert_eq!(read_after_split(0), Ok(()));
    assert_eq!(read_after_split(100), Err(unreadable("full", "it has an unknown group")));
}
