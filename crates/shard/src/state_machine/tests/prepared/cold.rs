//! Rollbacks in a shard whose values leave memory at once.

use super::*;
use crate::state_machine::cold::offline::OfflineCache;
use base::value_file::ValueFile;
use base::{Entry, Payload, Term};
use keyspace::cold::Bugs;
use std::sync::{Arc, Mutex};

#[derive(Debug, Default)]
struct File(Mutex<Vec<u8>>);

impl ValueFile for File {
    fn copies(&self) -> usize {
        1
    }

    fn read(&self, _: usize, address: u64, buffer: &mut [u8]) -> Result<(), String> {
        buffer.copy_from_slice(&self.0.lock().unwrap()[address as usize..][..buffer.len()]);
        Ok(())
    }

    fn write(&self, address: u64, bytes: &[u8]) -> Result<(), String> {
        self.0.lock().unwrap().splice(address as usize.., bytes.iter().copied());
        Ok(())
    }
}

const CACHE: OfflineCache =
    OfflineCache { bytes: 0, value_bytes_min: 1, create_file: || Ok(Arc::new(File::default())) };

fn apply_entry(machine: &mut StateMachine, ops: &[Op<'_>]) {
    let mut batch = BatchWriter::default();
    ops.iter().for_each(|op| batch.push(None, op));
    let payload = Payload::Command(batch.finish(UnixMillis(5), 6).into());
    let entry = Entry { term: Term(1), index: machine.applied.next(), payload };
    CACHE.prepare(machine, &entry).unwrap();
    machine.replay(&entry).unwrap();
}

fn cached_shard(bugs: Bugs) -> StateMachine {
    let mut keyspace = Keyspace::new([1, 2]);
    keyspace.enable_value_cache(1, bugs);
    let mut machine = StateMachine::new(State::Shard(keyspace));
    apply_entry(&mut machine, &[Op::Command(command(&[b"set", b"key", b"first"]))]);
    machine
}

fn value(mut machine: StateMachine) -> Vec<u8> {
    apply_entry(&mut machine, &[Op::Command(command(&[b"get", b"key"]))]);
    let database = machine.keyspace_mut().unwrap().database(DatabaseId(1), UnixMillis(5));
    database.string(b"key").unwrap().unwrap().bytes().to_vec()
}

#[test]
fn an_abort_during_a_spill_restores_another_value_of_the_same_revision() {
    for (keeps_stale_spill, expected) in [(false, b"written"), (true, b"aborted")] {
        let mut machine = cached_shard(Bugs { keeps_stale_spill, ..Bugs::default() });
        let prepare = prepare(&[&[b"set", b"key", b"aborted"]]).to_bytes();
        apply_entry(&mut machine, &[Op::Command(command(&[b"set", b"key", b"written"])), Op::Txn(&prepare)]);
        let keyspace = machine.keyspace_mut().unwrap();
        while !keyspace.choose_victims(1) {}
        let mut spill = keyspace.begin_spill().unwrap();
        spill.run();
        apply(&mut machine, &resolve(Decision::Abort));
        machine.keyspace_mut().unwrap().finish_spill(spill);
        assert_eq!(value(machine), expected);
    }
}

fn append_after_an_aborted_flush(bugs: Bugs) -> Vec<u8> {
    let (mut machine, abort) = (cached_shard(bugs), resolve(Decision::Abort).to_bytes());
    apply_entry(&mut machine, &[Op::Txn(&prepare(&[&[b"flushdb"]]).to_bytes())]);
    apply_entry(&mut machine, &[Op::Txn(&abort), Op::Command(command(&[b"append", b"key", b"!"]))]);
    value(machine)
}

#[test]
fn an_entry_that_aborts_a_flush_has_the_values_that_return() {
    assert_eq!(append_after_an_aborted_flush(Bugs::default()), b"first!");
}

#[test]
#[should_panic(expected = "a cold value is loaded before it is used")]
fn it_would_lack_them_if_flushed_tables_were_skipped() {
    append_after_an_aborted_flush(Bugs { skips_flushed_tables: true, ..Bugs::default() });
}

#[test]
fn a_running_snapshot_retains_no_value_that_is_in_a_file() {
    let (mut machine, large) = (cached_shard(Bugs::default()), vec![b'v'; 100_000]);
    let writes: [&[&[u8]]; 3] = [
        &[b"append", b"key", &large[..5000]],
        &[b"append", b"long", &large],
        &[b"hset", b"hash", b"f", &large],
    ];
    apply_entry(&mut machine, &writes.map(|it| Op::Command(command(it))));
    machine.begin_snapshot();
    apply_entry(&mut machine, &writes.map(|it| Op::Command(command(it))));
    let retained = machine.keyspace().unwrap().retained_bytes();
    assert!((1..1000).contains(&retained), "{retained}");
}
