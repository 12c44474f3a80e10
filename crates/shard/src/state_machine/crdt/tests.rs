use super::CrdtOp;
use crate::op::{Args, BatchWriter, Evicted, Invocation, Op};
use crate::state_machine::{ApplyResult, State, StateMachine};
use base::codec::{Decode, Encode};
use base::text::hex;
use base::{
    Context, DatabaseId, Digest, Entry, Index, NodeId, Origin, Payload, Range, Retirement, UnixMillis,
};
use crdt::Rule;
use keyspace::Keyspace;

const DATABASE: DatabaseId = DatabaseId(1 << 27 | 1);

fn local_group() -> StateMachine {
    let mut machine = StateMachine::new(State::Shard(Keyspace::new([1, 2])));
    machine.init_local_group();
    machine.apply_empty(Index(1));
    machine
}

fn write(machine: &mut StateMachine, op: &Op<'_>) {
    let mut batch = BatchWriter::default();
    batch.push(None, op);
    let bytes = batch.finish(UnixMillis(5), 6);
    let result = machine.apply(machine.applied.next(), &bytes, |_, _, _, outcome| {
        assert!(matches!(outcome, ApplyResult::Done(_)), "{outcome:?}");
    });
    assert_eq!(result, Ok(()));
}

fn add(machine: &mut StateMachine, member: &[u8]) {
    let args: [&[u8]; 3] = [b"sadd", b"set", member];
    let spec = command::resolve(&args).expect("there is such a command");
    let args = Args::from(&args);
    let protocol = resp::Protocol::Resp2;
    write(
        machine,
        &Op::Command(Invocation {
            spec,
            database: DATABASE,
            target: None,
            epoch: base::MappingEpoch::FIRST,
            protocol,
            dialect: command::Dialect::LATEST,
            args,
        }),
    );
}

/// Round-trips the state through a snapshot.
fn reloaded(machine: &mut StateMachine) -> StateMachine {
    machine.begin_snapshot();
    let mut chunks = std::iter::from_fn(|| machine.next_chunk(100));
    let header = chunks.next().expect("there is a header");
    let mut restored = StateMachine::from_header(header.into()).expect("it is a header");
    restored.init_local_group();
    chunks.for_each(|chunk| restored.load_chunk(&chunk).expect("it is a piece"));
    restored
}

/// A key's revision changes when it gains or loses inline metadata, and a script's write set applies only
/// if revisions are as it read them. So log replay must assign inline metadata exactly as before,
/// whatever the cluster version is by then.
#[test]
fn inline_metadata_rule_is_logged_and_survives_snapshots() {
    let set = |machine: &mut StateMachine, key: &'static [u8]| {
        let args: [&[u8]; 3] = [b"set", key, b"v"];
        let spec = command::resolve(&args).expect("there is such a command");
        let (protocol, args) = (resp::Protocol::Resp2, Args::from(&args));
        write(
            machine,
            &Op::Command(Invocation {
                spec,
                database: DATABASE,
                target: None,
                epoch: base::MappingEpoch::FIRST,
                protocol,
                dialect: command::Dialect::LATEST,
                args,
            }),
        );
        machine.keyspace().is_some_and(|keyspace| keyspace.is_annotated(DATABASE, key))
    };
    let mut machine = local_group();
    write(&mut machine, &Op::Crdt(&CrdtOp::Begin(Origin { node: NodeId(1), incarnation: 7 }).to_bytes()));
    let mut before = reloaded(&mut machine);
    assert!(!set(&mut machine, b"a") && !set(&mut before, b"a"));
    write(&mut machine, &Op::Crdt(&CrdtOp::Enable(Rule::Annotations).to_bytes()));
    let mut after = reloaded(&mut machine);
    assert!(set(&mut machine, b"b") && set(&mut after, b"b"));
    assert_eq!(after.digest(), machine.digest());
    assert_eq!(reloaded(&mut machine).digest(), machine.digest());
}

#[test]
fn field_ttl_rule_survives_snapshots() {
    let mut machine = local_group();
    write(&mut machine, &Op::Crdt(&CrdtOp::Begin(Origin { node: NodeId(1), incarnation: 7 }).to_bytes()));
    for rule in [Rule::Generations, Rule::FieldTtls] {
        write(&mut machine, &Op::Crdt(&CrdtOp::Enable(rule).to_bytes()));
        let is_enabled = reloaded(&mut machine).available.map(|it| it.store.is_enabled(Rule::FieldTtls));
        assert_eq!(is_enabled, Some(rule == Rule::FieldTtls));
    }
}

/// Guards against losing writes acknowledged after the last snapshot: replay must not reject them as if
/// the incarnation had no origin yet.
#[test]
fn writes_after_a_snapshot_survive_a_restart() {
    let mut machine = local_group();
    assert!(!machine.can_snapshot(), "who loads it couldn't know whether the start had its name");
    let begin = CrdtOp::Begin(Origin { node: NodeId(1), incarnation: 7 }).to_bytes();
    write(&mut machine, &Op::Crdt(&begin));
    write(&mut machine, &Op::Crdt(&CrdtOp::Synced.to_bytes()));
    add(&mut machine, b"before");
    assert!(machine.can_snapshot());
    let mut restored = reloaded(&mut machine);
    for machine in [&mut machine, &mut restored] {
        add(machine, b"behind");
    }
    let keyspace = restored.keyspace().expect("it has one");
    assert_eq!(keyspace.len(DATABASE), 1);
    assert_eq!(restored.digest(), machine.digest());
    assert!(restored.available.is_some_and(|available| available.is_synced()));
}

#[test]
fn an_incarnation_that_has_written_takes_no_number() {
    let (unnumbered, numbered) =
        (Origin::unnumbered(NodeId(1), 7), Origin::numbered(NodeId(1), 1, 7).unwrap());
    for (writes, expected) in [(false, numbered), (true, unnumbered)] {
        let mut machine = local_group();
        write(&mut machine, &Op::Crdt(&CrdtOp::Begin(unnumbered).to_bytes()));
        write(&mut machine, &Op::Crdt(&CrdtOp::Enable(Rule::Generations).to_bytes()));
        if writes {
            add(&mut machine, b"a");
        }
        write(&mut machine, &Op::Crdt(&CrdtOp::Begin(numbered).to_bytes()));
        assert_eq!(machine.crdt_parts().unwrap().0.origin(), expected);
    }
}

/// Log replay may use different steps, or start from a snapshot with staged ranges.
#[test]
fn incremental_repair_commit_equals_a_single_step() {
    let begun = |node| {
        let mut machine = local_group();
        write(
            &mut machine,
            &Op::Crdt(&CrdtOp::Begin(Origin { node: NodeId(node), incarnation: 7 }).to_bytes()),
        );
        write(&mut machine, &Op::Crdt(&CrdtOp::Enable(Rule::StageRanges).to_bytes()));
        machine
    };
    let (mut other, mut machine) = (begun(1), begun(2));
    (0..100u8).for_each(|member| add(&mut other, &[member]));
    let (store, annotations) = other.crdt_parts().expect("it has one");
    for range in store.split(&Range::ALL, 4, annotations) {
        let (range, bytes) = store.extract(&range, usize::MAX, annotations);
        write(&mut machine, &Op::Crdt(&CrdtOp::Range(range, bytes).to_bytes()));
    }
    assert_eq!(machine.keyspace().map(|keyspace| keyspace.len(DATABASE)), Some(0));
    let (mut at_once, mut restarted) = (reloaded(&mut machine), reloaded(&mut machine));
    let commit = CrdtOp::CommitRepair.to_bytes();
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Crdt(&commit));
    let payload = Payload::Command(batch.finish(UnixMillis(5), 6).into());
    let entry = Entry { index: machine.applied.next(), term: base::Term(1), payload };
    for _ in 0..4 {
        assert!(!machine.prepare_apply(&entry) && machine.is_committing_repair() && !machine.can_snapshot());
    }
    assert!(machine.prepare_apply(&entry) && !machine.is_committing_repair());
    for machine in [&mut machine, &mut at_once] {
        write(machine, &Op::Crdt(&commit));
        assert_eq!(machine.crdt_parts().map(|(store, _)| store.context()), Some(store.context()));
    }
    assert_eq!(at_once.digest(), machine.digest());
    restarted.apply_empty(restarted.applied.next());
    assert!(
        restarted.crdt_parts().is_some_and(|(store, _)| !store.is_repairing()),
        "a new start begins anew"
    );
}

/// While clocks differ, expired keys aren't removed. If eviction skipped them too, it would choose them
/// again and again.
#[test]
fn expired_keys_can_be_evicted() {
    let mut machine = local_group();
    write(&mut machine, &Op::Crdt(&CrdtOp::Begin(Origin { node: NodeId(1), incarnation: 7 }).to_bytes()));
    let args: [&[u8]; 5] = [b"set", b"k", b"v", b"px", b"10"];
    let spec = command::resolve(&args).expect("there is such a command");
    let (protocol, args) = (resp::Protocol::Resp2, Args::from(&args));
    write(
        &mut machine,
        &Op::Command(Invocation {
            spec,
            database: DATABASE,
            target: None,
            epoch: base::MappingEpoch::FIRST,
            protocol,
            dialect: command::Dialect::LATEST,
            args,
        }),
    );
    let mut batch = BatchWriter::default();
    let revision = machine.revision();
    batch.push(None, &Op::Evict(vec![Evicted { database: DATABASE, key: b"k", revision }]));
    let later = UnixMillis(100);
    let result = machine.apply(machine.applied.next(), &batch.finish(later, 6), |_, _, _, _| {});
    assert_eq!(result, Ok(()));
    assert!(machine.keyspace().is_some_and(|keyspace| keyspace.candidate(DATABASE, b"k", later).is_none()));
    assert_eq!(machine.available.map(|available| available.store.stats().elements), Some(0));
}

/// Specified in `docs/formats/operations.md`.
#[test]
fn crdt_op_encoding_is_stable() {
    let range = || Range::new("b".into(), "d".into()).expect("it isn't empty");
    let digest = Digest { entries: 1, sum: 2 };
    for (op, golden) in [
        (CrdtOp::Begin(Origin { node: NodeId(3), incarnation: 4 }), "01 03000000 0400000000000000"),
        (CrdtOp::RewindClock(UnixMillis(5), crdt::Rewrite::Restamp), "05 0500000000000000"),
        (CrdtOp::RewindClock(UnixMillis(5), crdt::Rewrite::Copy), "12 0500000000000000"),
        (CrdtOp::Synced, "06"),
        (CrdtOp::Enable(Rule::Annotations), "0a"),
        (CrdtOp::Enable(Rule::StageRanges), "0b"),
        (CrdtOp::CommitRepair, "0c"),
        (CrdtOp::Enable(Rule::Standalone(true)), "0d 01"),
        (CrdtOp::Enable(Rule::DeferFlushes), "0e"),
        (CrdtOp::Enable(Rule::FieldTtls), "11"),
        (
            CrdtOp::TakeOver(vec![Origin { node: NodeId(3), incarnation: 4 }]),
            "07 01000000 03000000 0400000000000000",
        ),
        (CrdtOp::Compact(range()), "08 01000000 62 01000000 64"),
        (CrdtOp::Retire(Retirement { node: NodeId(3), through: 4 }), "09 03000000 0400000000000000"),
        (CrdtOp::Delta("x".into()), "02 01000000 78"),
        (CrdtOp::Range(range(), "x".into()), "03 01000000 62 01000000 64 01000000 78"),
        (
            CrdtOp::Compare { number: 5, parts: vec![(range(), digest)], context: Context::default() },
            "04 0500000000000000 01000000 01000000 62 01000000 64 0100000000000000 0200000000000000 00000000",
        ),
    ] {
        let written = hex(&op.to_bytes());
        assert_eq!(written, golden.replace(' ', ""), "{op:?}");
        assert_eq!(CrdtOp::from_bytes(op.to_bytes()), Ok(op));
    }
}
