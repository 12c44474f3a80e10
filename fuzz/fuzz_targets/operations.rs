//! Log entries: decoded operations can be re-encoded and decoded again, and applying them to a shard or the
//! catalog keeps its invariants, whatever the commands' arguments.
#![no_main]

use base::{DatabaseId, Index, UnixMillis};
use catalog::Catalog;
use fuzz::commands::Command;
use keyspace::Keyspace;
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use resp::{Frame, Protocol};
use shard::StateMachine;
use shard::op::{Args, BatchReader, BatchWriter, Invocation, Op};
use shard::state_machine::State;

#[derive(Arbitrary, Debug)]
enum Entry<'a> {
    Raw(&'a [u8]),
    Command { command: Command<'a>, database: u8, target: Option<u8>, resp3: bool, time: u32 },
}

fn batch_of(entry: &Entry<'_>) -> Option<Vec<u8>> {
    let (Command { spec, args }, database, target, resp3, time) = match entry {
        Entry::Raw(bytes) => return Some(bytes.to_vec()),
        Entry::Command { command, database, target, resp3, time } => (command, database, target, resp3, time),
    };
    if !spec.accepts_argc(args.len()) {
        return None;
    }
    let invocation = Invocation {
        spec,
        database: DatabaseId(u64::from(database / 224) + 1),
        target: target.map(|target| DatabaseId(u64::from(target % 3) + 1)),
        epoch: base::MappingEpoch::FIRST,
        protocol: if *resp3 { Protocol::Resp3 } else { Protocol::Resp2 },
        dialect: if database % 5 == 0 { command::Dialect::Redis7 } else { command::Dialect::LATEST },
        args: Args::from(args.as_slice()),
    };
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Command(invocation));
    Some(batch.finish(UnixMillis(u64::from(*time)), 7))
}

fn read_back(batch: &[u8]) {
    let Ok(mut reader) = BatchReader::new(batch) else { return };
    let mut writer = BatchWriter::default();
    while let Ok(Some((request_id, op))) = reader.next() {
        writer.push(request_id, &op);
    }
    let bytes = writer.finish(reader.time, reader.seed);
    let mut again = BatchReader::new(&bytes).expect("it was written by ourselves");
    while again.next().expect("it was written by ourselves").is_some() {}
}

fuzz_target!(|entries: Vec<Entry<'_>>| {
    let setup = Command::setup().map(|command| Entry::Command {
        command,
        database: 1,
        target: None,
        resp3: false,
        time: 0,
    });
    let setup: Vec<Entry<'_>> = setup.collect();
    let config = node::Config { shards: 4, ..node::Config::default() };
    let catalog = State::Catalog(Box::new(Catalog::bootstrap(&config.initial_cluster(), 1, [1, 2])));
    for state in [State::Shard(Keyspace::new([1, 2])), catalog] {
        let is_shard = matches!(state, State::Shard(_));
        let mut machine = StateMachine::new(state);
        for entry in setup.iter().filter(|_| is_shard).chain(&entries) {
            let Some(batch) = batch_of(entry) else { continue };
            // Raw bytes may decode as a transaction, whose result goes to the coordinator and isn't RESP.
            let is_command = matches!(entry, Entry::Command { .. });
            read_back(&batch);
            let index = Index(machine.applied().0 + 1);
            let applied = machine.apply(index, &batch, |_, _, _, outcome| {
                if let shard::state_machine::ApplyResult::Done(reply) = outcome
                    && is_shard
                    && is_command
                    && !reply.is_empty()
                {
                    let whole = Frame::parse(reply).expect("a reply is well formed");
                    assert_eq!(whole.expect("and whole").1, reply.len());
                }
            });
            if let Some(keyspace) = machine.keyspace() {
                keyspace.check();
            }
            if let Some(catalog) = machine.catalog() {
                catalog.check();
            }
            if applied.is_err() {
                break;
            }
        }
    }
});
