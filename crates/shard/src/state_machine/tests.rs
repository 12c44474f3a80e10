use super::{State, StateMachine};
use base::{DatabaseId, Index, UnixMillis};
use bytes::Bytes;
use keyspace::Keyspace;

#[test]
fn snapshot_chunk_newer_than_its_header_is_rejected() {
    let mut later = StateMachine::new(State::Shard(Keyspace::new([1, 2])));
    let mut earlier = StateMachine::new(State::Shard(Keyspace::new([1, 2])));
    for index in 1..=5 {
        later.apply_empty(Index(index));
        if index <= 3 {
            earlier.apply_empty(Index(index));
        }
    }
    let State::Shard(keyspace) = &mut later.state else { panic!("it was made with one") };
    put(keyspace);
    let chunks = |machine: &mut StateMachine| {
        machine.begin_snapshot();
        std::iter::from_fn(|| machine.next_chunk(1_000)).collect::<Vec<_>>()
    };
    let (later, earlier) = (chunks(&mut later), chunks(&mut earlier));

    let mut consistent = StateMachine::from_header(Bytes::from(later[0].clone())).expect("it is a header");
    assert_eq!(consistent.load_chunk(&later[1]), Ok(()));
    consistent.apply_empty(Index(6));

    let mut mixed = StateMachine::from_header(Bytes::from(earlier[0].clone())).expect("it is a header");
    assert!(mixed.load_chunk(&later[1]).is_err(), "the next entry would break an invariant");
}

#[test]
fn a_snapshot_whose_index_leaves_no_revisions_is_rejected() {
    let mut machine = StateMachine::new(State::Shard(Keyspace::new([1, 2])));
    machine.begin_snapshot();
    let mut header = machine.next_chunk(1_000).expect("there is a header");
    header[1..9].copy_from_slice(&(1u64 << 56).to_le_bytes());
    assert!(StateMachine::from_header(Bytes::from(header)).is_err());
}

fn put(keyspace: &mut Keyspace) {
    use base::database::{Database, Expiry};
    keyspace.database(DatabaseId(1), UnixMillis(0)).put_string(b"key", b"value", Expiry::Clear);
}

// Cross-shard transactions.

mod prepared {
    mod cold;

    use super::put;
    use crate::errors::RequestError;
    use crate::lock_set::{CommitCondition, write_part};
    use crate::op::{Args, BatchWriter, Invocation, Op, RequestId, Transaction};
    use crate::state_machine::fences::FenceAction;
    use crate::state_machine::snapshot::SNAPSHOT_WITHOUT_TXNS;
    use crate::state_machine::{ApplyResult, State, StateMachine};
    use base::codec::Encode;
    use base::database::Database;
    use base::text::hex;
    use base::{DatabaseId, GroupId, Index, NodeId, SessionId, UnixMillis};
    use bytes::Bytes;
    use keyspace::Keyspace;
    use twophase::{Decision, Operation, Participants, Prepare, Timestamp, TxId, TxnStatus};

    fn command<'a>(args: &[&'a [u8]]) -> Invocation<'a> {
        let spec = command::resolve(args).expect("there is such a command");
        let protocol = resp::Protocol::Resp2;
        let args = Args::from(args);
        Invocation {
            spec,
            database: DatabaseId(1),
            target: None,
            epoch: base::MappingEpoch::FIRST,
            protocol,
            dialect: command::Dialect::LATEST,
            args,
        }
    }

    fn id() -> TxId {
        TxId { timestamp: Timestamp(9), session: SessionId { node: NodeId(1), incarnation: 2 }, sequence: 3 }
    }

    fn both() -> Participants {
        Participants::new([GroupId(1), GroupId(2)]).expect("there are two")
    }

    fn prepare(commands: &[&[&[u8]]]) -> Operation {
        let commands = commands.iter().map(|args| command(args)).collect();
        let transaction = Transaction { commands, ..Transaction::default() };
        let part = write_part(CommitCondition::Always, transaction);
        let (locks, checks, operations) = (part.locks, part.checks, part.operations);
        Operation::Prepare(Prepare { id: id(), participants: both(), locks, checks, operations })
    }

    fn resolve(decision: Decision) -> Operation {
        Operation::Resolve { id: id(), participants: both(), decision, has_results: true }
    }

    fn apply(machine: &mut StateMachine, operation: &Operation) -> Option<TxnStatus> {
        let mut found = None;
        let mut batch = BatchWriter::default();
        batch.push(None, &Op::Txn(&operation.to_bytes()));
        let bytes = batch.finish(UnixMillis(5), 6);
        let index = machine.applied.next();
        let result = machine.apply(index, &bytes, |_, _, _, outcome| match outcome {
            ApplyResult::Txn(finding) => found = finding,
            other => panic!("{other:?}"),
        });
        assert_eq!(result, Ok(()));
        found
    }

    /// Applies a single-shard operation and returns its reply.
    fn run(machine: &mut StateMachine, op: &Op<'_>) -> Vec<u8> {
        let mut reply = Vec::new();
        let mut batch = BatchWriter::default();
        batch.push(None, op);
        let bytes = batch.finish(UnixMillis(5), 6);
        let index = machine.applied.next();
        let result = machine.apply(index, &bytes, |_, _, _, outcome| match outcome {
            ApplyResult::Done(text) => reply = text.to_vec(),
            ApplyResult::Rejected(error) => reply = error.to_resp().to_vec(),
            other => panic!("{other:?}"),
        });
        assert_eq!(result, Ok(()));
        reply
    }

    fn shard() -> StateMachine {
        let mut machine = StateMachine::new(State::Shard(Keyspace::new([1, 2])));
        machine.apply_empty(Index(1));
        let State::Shard(keyspace) = &mut machine.state else { panic!("it was made with one") };
        put(keyspace);
        machine
    }

    fn reloaded(machine: &mut StateMachine) -> StateMachine {
        machine.begin_snapshot();
        let chunks: Vec<Vec<u8>> = std::iter::from_fn(|| machine.next_chunk(100)).collect();
        let mut other = StateMachine::from_header(Bytes::from(chunks[0].clone())).expect("it is a header");
        for chunk in &chunks[1..] {
            other.load_chunk(chunk).expect("it is a piece");
        }
        other
    }

    /// Regression: it was aborted here, so replicas diverged from those of 0.1.0, where it holds its locks.
    #[test]
    fn logged_read_of_a_changed_key_is_prepared() {
        let mut machine = shard();
        let watched =
            vec![crate::op::Watched { database: DatabaseId(1), key: b"key", version: base::Revision(77) }];
        let twophase::Part { locks, checks, operations } =
            crate::lock_set::read_part(Transaction { watched, ..Transaction::default() });
        let read = Prepare { id: id(), participants: both(), locks, checks, operations };
        let status = apply(&mut machine, &Operation::Prepare(read));
        assert_eq!(status, Some(TxnStatus::Prepared(Bytes::from_static(&[0]))));
        assert!(machine.is_locked(&Op::Command(command(&[b"set", b"key", b"v"]))));
    }

    #[test]
    fn prepared_transactions_survive_a_snapshot() {
        for decision in [Decision::Commit, Decision::Abort] {
            let mut first = shard();
            let before = first.keyspace().map(Keyspace::digest);
            let found = apply(&mut first, &prepare(&[&[b"set", b"key", b"new"], &[b"set", b"more", b"1"]]));
            assert!(matches!(found, Some(TxnStatus::Prepared(_))), "{found:?}");
            assert!(!first.is_fully_committed() && first.can_snapshot());
            let set = command(&[b"get", b"key"]);
            assert!(first.is_locked(&Op::Command(set.clone())));
            let mut second = reloaded(&mut first);
            assert_eq!(first.digest(), second.digest());
            assert!(second.is_locked(&Op::Command(set)));
            for machine in [&mut first, &mut second] {
                apply(machine, &resolve(decision));
                assert!(machine.is_fully_committed());
            }
            assert_eq!(first.digest(), second.digest());
            let after = first.keyspace().map(Keyspace::digest);
            assert_eq!(after == before, decision == Decision::Abort, "its revision, too, is as it was");
        }
    }

    #[test]
    fn a_refused_read_leaves_no_receipt() {
        let mut machine = shard();
        let (room, limit) = Default::default();
        let grant = crate::spending::Grant { since: Index(1), room, limit, work_bytes_min: 0 };
        let receipt = crate::state_machine::mapping::swap_receipt(base::MappingEpoch(1));
        let (request, commands) = (receipt.id, vec![command(&[b"get", b"key"])]);
        let mut batch = BatchWriter::default();
        let transaction = Transaction { commands, receipts: vec![receipt], ..Transaction::default() };
        batch.push(None, &Op::Transaction(transaction));
        let bytes = batch.finish_with_grant(UnixMillis(5), 6, Some(grant));
        let is_refused =
            |_: &mut _, _, _, it: ApplyResult<'_>| assert!(matches!(it, ApplyResult::Rejected(_)));
        assert_eq!(machine.apply(Index(2), &bytes, is_refused), Ok(()));
        let settlement = run(&mut machine, &Op::Settle(request));
        assert_eq!(settlement, crate::state_machine::receipts::Settlement::NotExecuted.to_bytes());
    }

    #[test]
    fn a_fork_of_a_rejected_prepare_spends_nothing() {
        let room = base::meter::Allowance { growth_bytes: 1 << 20, work_bytes: 1 << 20 };
        let grant = crate::spending::Grant { since: Index(1), room, limit: room, work_bytes_min: 0 };
        let Operation::Prepare(pop) = prepare(&[&[b"lpop", b"list", b"9"]]) else { panic!("it is one") };
        let pop = Operation::Prepare(Prepare { id: TxId { sequence: 4, ..id() }, ..pop });
        let histories = [false, true].map(|forks| {
            let mut machine = shard();
            run(&mut machine, &Op::Command(command(&[b"rpush", b"list", &[b'v'; 1000]])));
            apply(&mut machine, &prepare(&[&[b"rpush", b"list", b"locked"]]));
            let mut batch = BatchWriter::default();
            batch.push(None, &Op::Txn(&pop.to_bytes()));
            let bytes = Bytes::from(batch.finish_with_grant(UnixMillis(5), 6, Some(grant)));
            let (index, payload) = (machine.applied.next(), base::Payload::Command(bytes.clone()));
            if forks {
                let entry = base::Entry { index, term: base::Term(1), payload };
                let mut fork = machine.fork_entry(&entry, 0).expect("every write is long");
                fork.run();
                machine.set_fork(fork);
            }
            assert_eq!(machine.apply(index, &bytes, |_, _, _, _| {}), Ok(()));
            machine.spending_history.to_bytes()
        });
        assert_eq!(histories[0], histories[1]);
    }

    #[test]
    fn logged_write_to_a_locked_key_has_no_effect() {
        let _mark = base::marks::expect("single_shard_op_locked_at_apply");
        let mut machine = shard();
        apply(&mut machine, &prepare(&[&[b"append", b"key", b"1"]]));
        let append = Op::Command(command(&[b"append", b"key", b"22"]));
        assert!(run(&mut machine, &append).starts_with(b"-TRYAGAIN not executed"));
        apply(&mut machine, &resolve(Decision::Commit));
        assert_eq!(run(&mut machine, &append), b":8\r\n");
    }

    /// Leaders check before they propose; this is the safety net behind that check.
    #[test]
    fn session_writes_apply_once_and_in_order() {
        let _marks = ["request_of_earlier_incarnation", "duplicate_request", "request_after_a_gap"]
            .map(base::marks::expect);
        let mut machine = shard();
        let increment = |machine: &mut StateMachine, start, sequence| {
            let from = RequestId {
                session: SessionId { node: NodeId(2), incarnation: start },
                sequence,
                watermark: 1,
            };
            let (mut batch, mut text) = (BatchWriter::default(), String::new());
            batch.push(Some(from), &Op::Command(command(&[b"incr", b"n"])));
            let bytes = batch.finish(UnixMillis(5), 6);
            let result = machine.apply(machine.applied.next(), &bytes, |_, _, _, outcome| {
                text = match outcome {
                    ApplyResult::Done(reply) => format!("done {}", reply[1] as char),
                    ApplyResult::Duplicate(Some(reply)) => format!("was {}", reply[1] as char),
                    other => format!("{other:?}"),
                }
            });
            assert_eq!(result, Ok(()));
            text
        };
        for (start, sequence, expected) in [
            (5, 1, "done 1"),
            (5, 1, "was 1"),
            (5, 3, "OutOfOrder"),
            (5, 2, "done 2"),
            (6, 1, "done 3"),
            (5, 3, "Stale"),
            (6, 2, "done 4"),
        ] {
            assert_eq!(increment(&mut machine, start, sequence), expected, "{start}, {sequence}");
            machine = reloaded(&mut machine);
        }
    }

    #[test]
    fn no_snapshot_while_a_flush_is_uncommitted() {
        let mut machine = shard();
        apply(&mut machine, &prepare(&[&[b"flushdb"]]));
        assert!(!machine.can_snapshot());
        assert_eq!(machine.keyspace().map(|keyspace| keyspace.len(DatabaseId(1))), Some(0));
        apply(&mut machine, &resolve(Decision::Abort));
        assert!(machine.can_snapshot());
        let State::Shard(keyspace) = &mut machine.state else { panic!("it was made with one") };
        assert_eq!(keyspace.database(DatabaseId(1), UnixMillis(6)).string(b"key"), Ok(Some(b"value".into())));
    }

    /// Specified in `docs/formats/snapshot.md`.
    #[test]
    fn shard_snapshot_header_encoding_is_stable() {
        let mut machine = shard();
        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        let written = hex(&header);
        let golden = [
            "02 0100000000000000 0000000000000000 0000000000000000 00000000",
            "01 0100000000000000 0200000000000000",
            "01 0000000000000000 0000000000000000 00000000",
        ];
        assert_eq!(written, golden.concat().replace(' ', ""));
        // The format without a transaction table is still read.
        let mut old = header[..header.len() - 21].to_vec();
        old[0] = SNAPSHOT_WITHOUT_TXNS;
        let old = StateMachine::from_header(Bytes::from(old)).expect("it is a header");
        assert!(old.is_fully_committed());
        // Fences come last.
        let closed = Op::Fence { database: DatabaseId(9), number: 7, action: FenceAction::Close };
        run(&mut machine, &closed);
        machine.abandon_snapshot();
        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        let written = hex(&header);
        assert!(
            written.starts_with("03")
                && written
                    .ends_with("01000000 0900000000000000 0700000000000000 01".replace(' ', "").as_str())
        );
        let read = StateMachine::from_header(Bytes::from(header)).expect("it is a header");
        assert!(read.fences.is_closed(DatabaseId(9)));
    }

    #[test]
    fn raised_revisions_survive_a_snapshot_of_version_6() {
        let (mut machine, raise) = (shard(), Op::RaiseRevisions(base::Revision(258)));
        let mut encoded = Vec::new();
        crate::op::encode_op(&mut encoded, &raise);
        assert_eq!(encoded, [23, 0x82, 0x02]);
        run(&mut machine, &raise);
        run(&mut machine, &Op::RaiseRevisions(base::Revision(5)));
        assert_eq!(machine.revision(), base::Revision(259));
        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        assert_eq!((header[0], &header[header.len() - 8..]), (6, &256u64.to_le_bytes()[..]));
        assert_eq!(
            StateMachine::from_header(Bytes::from(header)).expect("it is a header").revision(),
            base::Revision(259)
        );
    }

    #[test]
    fn fences_of_swaps_and_watches_survive_a_snapshot_of_version_9() {
        let mut machine = shard();
        let watch = command(&[b"watch", b"missing"]);
        run(&mut machine, &Op::Watch(watch.clone()));
        run(&mut machine, &Op::FenceMapping(base::MappingEpoch(3), vec![DatabaseId(1)]));
        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        let written = hex(&header);
        let (one, position) = ("0100000000000000", "bd78187a65d32656");
        let end = format!(
            "01000000 {one} 0300000000000000 {one} 0000000000000000 01000000 {one} {position} {one} 00 00000000 00"
        );
        assert!(written.starts_with("09") && written.ends_with(&end.replace(' ', "")), "{written}");
        let read = StateMachine::from_header(Bytes::from(header)).expect("it is a header");
        assert_eq!(read.routing_error(&Op::Watch(watch)), Some(crate::errors::RequestError::Swapped));
        let version = read.keyspace().map(|it| it.version(DatabaseId(1), b"missing", read.time));
        assert_eq!(version, Some(base::Revision::of_absent(1)));
    }

    #[test]
    fn the_highest_flush_mark_survives_a_snapshot_of_version_10() {
        let mut machine = shard();
        let gateway = base::SessionId { node: base::NodeId(3), incarnation: 4 };
        let mark = |last_index| crate::state_machine::flush_marks::FlushMark {
            database: DatabaseId(1),
            last_index,
            gateway,
        };
        for last_index in [2, 1] {
            let marked = crate::op::Transaction { flush_marks: vec![mark(last_index)], ..Default::default() };
            run(&mut machine, &Op::Transaction(marked));
        }
        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        let written = hex(&header);
        let end =
            "01000000 0100000000000000 0100000000000000 0200000000000000 03000000 0400000000000000 00000000";
        assert!(written.starts_with("0a") && written.ends_with(&end.replace(' ', "")), "{written}");
        machine.abandon_snapshot();
        let read = reloaded(&mut machine);
        assert_eq!(Vec::from_iter(read.flush_marks().copied()), [mark(2)]);
        assert_eq!(read.digest(), machine.digest());
    }

    #[test]
    fn both_halves_of_a_split_have_their_range_in_a_snapshot_of_version_8() {
        let slot = |number| base::Slot::new(number).expect("it is a slot");
        let slots = routing::SlotRange { first: slot(0), last: slot(16383) };
        let members = base::Membership::default();
        let split =
            Op::Split(Box::new(crate::op::Split { slots, at: slot(258), child: GroupId(3), members }));
        let expectation =
            Op::Transaction(Transaction { last_slot: Some(slot(257)), ..Transaction::default() });
        let mut encoded = Vec::new();
        [&split, &expectation].iter().for_each(|op| crate::op::encode_op(&mut encoded, op));
        let golden = "1b 1b 0000 ff3f 0201 03000000 00000000 00000000 00000000 00000000 00 06 00 01 06 8102";
        assert_eq!(hex(&encoded), golden.replace(' ', ""));

        let mut busy = shard();
        apply(&mut busy, &prepare(&[&[b"del", b"key"]]));
        run(&mut busy, &split);
        assert!(busy.take_half().is_none(), "an undo log may refer to both halves");

        let mut parent = shard();
        run(&mut parent, &split);
        let child = parent.take_half().expect("it has split").machine;
        run(&mut parent, &split);
        assert!(parent.take_half().is_none(), "a repeated split is void");
        let ends = ["0000 0101 0000000000000000 03000000", "0201 ff3f 0200000000000000 00000000"];
        for (mut machine, end) in [parent, child].into_iter().zip(ends) {
            machine.begin_snapshot();
            let header = machine.next_chunk(100).expect("there is a header");
            assert!(header[0] == 8 && hex(&header).ends_with(&end.replace(' ', "")), "{}", hex(&header));
            let read = StateMachine::from_header(Bytes::from(header)).expect("it is a header");
            assert_eq!(read.ownership(), machine.ownership());
        }
    }

    #[test]
    fn time_steps_back_no_further_than_it_has_jumped_and_revives_nothing() {
        use crate::op::TimeChange::{Jumped, ReleaseBound, StepBack};
        let apply_at = |machine: &mut StateMachine, time: u64, op: &Op<'_>| {
            let mut batch = crate::op::BatchWriter::default();
            batch.push(None, op);
            let batch = batch.finish(base::UnixMillis(time), 0);
            machine.apply(machine.applied().next(), &batch, |_, _, _, _| {}).expect("it is a batch");
            machine.time().0
        };
        let step = |to| Op::Time(StepBack { to: base::UnixMillis(to) });
        let (mut machine, mut encoded) = (shard(), Vec::new());
        [Op::Time(Jumped { skipped_ms: 258 }), step(3), Op::Time(ReleaseBound)]
            .iter()
            .for_each(|op| crate::op::encode_op(&mut encoded, op));
        assert_eq!(encoded, [25, 0x82, 0x02, 26, 3, 32]);
        apply_at(&mut machine, 1000, &Op::Command(command(&[b"set", b"a", b"v", b"px", b"5000"])));
        assert_eq!(apply_at(&mut machine, 1000, &step(500)), 1000);
        apply_at(&mut machine, 9000, &Op::Time(Jumped { skipped_ms: 8000 }));
        assert_eq!(apply_at(&mut machine, 9000, &step(2000)), 9000);
        apply_at(&mut machine, 9000, &Op::Expire(vec![(DatabaseId(1), b"a")]));

        machine.begin_snapshot();
        let header = machine.next_chunk(100).expect("there is a header");
        assert_eq!(
            (header[0], &header[header.len() - 16..]),
            (7, &[8000u64, 9000].map(u64::to_le_bytes).concat()[..])
        );
        let mut machine = StateMachine::from_header(Bytes::from(header)).expect("it is a header");
        assert_eq!(apply_at(&mut machine, 9000, &step(999)), 9000);
        assert_eq!(apply_at(&mut machine, 9000, &step(2000)), 2000);
        assert_eq!(machine.time_floor().0, 1000);
    }

    #[test]
    fn fenced_database_rejects_reads_and_writes() {
        let _mark = base::marks::expect("fenced_database_requested");
        let mut machine = shard();
        let set = Op::Command(command(&[b"set", b"a", b"v"]));
        assert_eq!(run(&mut machine, &set), b"+OK\r\n");
        let database = DatabaseId(1);
        let fence = |number, action| Op::Fence { database, number, action };
        assert_eq!(run(&mut machine, &fence(20, FenceAction::Close)), 2u64.to_le_bytes());
        assert_eq!(run(&mut machine, &set), RequestError::DatabaseGone.to_resp());
        let (mut reply, time) = (Vec::new(), machine.time);
        machine.read(
            &command(&[b"get", b"a"]),
            crate::state_machine::ReadInput { time, seed: 0, allowance: None, shards: 1 },
            &mut reply,
        );
        assert!(reply.starts_with(b"-ERR "), "nor is it read");
        run(&mut machine, &fence(21, FenceAction::Open));
        assert_eq!(run(&mut machine, &set), b"+OK\r\n");
        run(&mut machine, &fence(20, FenceAction::Clear));
        assert_eq!(run(&mut machine, &set), b"+OK\r\n", "what comes too late does nothing");
        run(&mut machine, &fence(22, FenceAction::Clear));
        assert!(machine.keyspace().is_some_and(Keyspace::is_empty));
        let rejected = apply(&mut machine, &prepare(&[&[b"set", b"a", b"v"]]));
        assert!(!matches!(rejected, Some(TxnStatus::Prepared(_))), "{rejected:?}");
    }
}
