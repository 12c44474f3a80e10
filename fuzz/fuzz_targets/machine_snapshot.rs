//! State machine snapshots from another replica: a snapshot that loads can apply the next entry and survives
//! a snapshot round trip.
#![no_main]

use bytes::Bytes;
use fuzz::keyspace_chunk;
use libfuzzer_sys::fuzz_target;
use shard::StateMachine;

fuzz_target!(|input: (&[u8], Vec<(u8, &[u8])>)| {
    let (header, chunks) = input;
    let Ok(mut machine) = StateMachine::from_header(Bytes::copy_from_slice(header)) else { return };
    for (revision, content) in chunks {
        if machine.load_chunk(&keyspace_chunk(revision, content)).is_err() {
            return;
        }
    }
    if machine.keyspace().is_some_and(|keyspace| keyspace.memory_bytes() > 16 << 20) {
        return;
    }
    machine.apply_empty(machine.applied().next());
    if machine.applied() > shard::state_machine::revisions::INDEX_MAX {
        return;
    }
    let digest = machine.digest();
    machine.begin_snapshot();
    let header = machine.next_chunk(1_000).expect("the header comes first");
    let mut restored = StateMachine::from_header(Bytes::from(header)).expect("it was written by ourselves");
    while let Some(chunk) = machine.next_chunk(1_000) {
        restored.load_chunk(&chunk).expect("it was written by ourselves");
    }
    assert_eq!(restored.digest(), digest);
    if let Some(keyspace) = restored.keyspace() {
        keyspace.check();
    }
});
