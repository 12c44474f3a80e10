use super::{ABANDONED_AFTER_MS, UPLOAD_LOST};
use crate::op::upload::{Piece, UploadId, UploadOp, decode_part, encode_part_header};
use crate::op::{Args, BatchWriter, Invocation, Op, decode_op, encode_op};
use crate::state_machine::{ApplyResult, State, StateMachine};
use base::text::hex;
use base::{DatabaseId, NodeId, Revision, SessionId, UnixMillis};
use bytes::Bytes;
use keyspace::Keyspace;
use twophase::{Check, Lock, Locks, Mode, Part};

const ID: UploadId = UploadId { session: SessionId { node: NodeId(1), incarnation: 2 }, number: 3 };

fn shard() -> StateMachine {
    StateMachine::new(State::Shard(Keyspace::new([1, 2])))
}

fn command<'a>(args: &[&'a [u8]]) -> Op<'a> {
    let spec = command::resolve(args).expect("there is such a command");
    let (protocol, args) = (resp::Protocol::Resp2, Args::from(args));
    Op::Command(Invocation {
        spec,
        database: DatabaseId(1),
        target: None,
        epoch: base::MappingEpoch::FIRST,
        protocol,
        dialect: command::Dialect::LATEST,
        args,
    })
}

fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_op(&mut bytes, op);
    bytes
}

/// Applies an entry with one operation, and returns its reply.
fn apply_at(machine: &mut StateMachine, time: u64, op: &Op<'_>) -> Vec<u8> {
    let (mut batch, mut reply) = (BatchWriter::default(), Vec::new());
    batch.push(None, op);
    let applied =
        machine.apply(machine.applied().next(), &batch.finish(UnixMillis(time), 0), |_, _, _, result| {
            let ApplyResult::Done(bytes) = result else { panic!("{result:?}") };
            reply = bytes.to_vec();
        });
    assert_eq!(applied, Ok(()));
    reply
}

fn apply(machine: &mut StateMachine, op: &Op<'_>) -> Vec<u8> {
    apply_at(machine, 0, op)
}

fn piece(content: &[u8], range: std::ops::Range<usize>) -> Op<'_> {
    let (total_bytes, offset) = (content.len(), range.start);
    Op::Upload(UploadOp::Piece(Piece { id: ID, grows: true, total_bytes, offset, bytes: &content[range] }))
}

fn execute(machine: &mut StateMachine) -> Vec<u8> {
    apply(machine, &Op::Upload(UploadOp::Execute(ID)))
}

fn load(chunks: &[Vec<u8>]) -> StateMachine {
    let mut machine = StateMachine::from_header(chunks[0].clone().into()).expect("it is a header");
    chunks[1..].iter().for_each(|chunk| machine.load_chunk(chunk).expect("it is a chunk"));
    machine
}

#[test]
fn pieces_count_once_and_in_order_and_are_invisible_until_executed() {
    let (mut machine, content) = (shard(), encoded(&command(&[b"APPEND", b"k", b"0123456789"])));
    let end = content.len();
    for (range, received) in [(5..10, 0), (0..5, 5), (0..5, 5), (10..end, 5), (5..10, 10)] {
        assert_eq!(apply(&mut machine, &piece(&content, range)), (received as u64).to_le_bytes());
    }
    assert_eq!(machine.uploads().memory_bytes(), end as u64);
    assert_eq!(execute(&mut machine), UPLOAD_LOST);
    apply(&mut machine, &piece(&content, 10..end));
    assert_eq!(apply(&mut machine, &command(&[b"EXISTS", b"k"])), b":0\r\n");
    assert_eq!(execute(&mut machine), b":10\r\n");
    assert_eq!(machine.take_ready().0, [(DatabaseId(1), Bytes::from_static(b"k"))]);
    assert!(machine.uploads().is_empty());
    assert_eq!(execute(&mut machine), UPLOAD_LOST);
}

#[test]
fn upload_is_dropped_when_no_piece_comes() {
    let mut machine = shard();
    apply_at(&mut machine, 0, &piece(b"abc", 0..1));
    apply_at(&mut machine, ABANDONED_AFTER_MS, &piece(b"abc", 1..1));
    apply_at(&mut machine, 2 * ABANDONED_AFTER_MS, &Op::Tick);
    assert!(!machine.uploads().is_empty());
    apply_at(&mut machine, 2 * ABANDONED_AFTER_MS + 1, &Op::Tick);
    assert!(machine.uploads().is_empty());
}

#[test]
fn snapshot_has_the_upload_as_it_was_although_it_is_executed_meanwhile() {
    let (mut machine, content) = (shard(), encoded(&command(&[b"SET", b"k", b"0123456789"])));
    apply(&mut machine, &piece(&content, 0..10));
    let digest = machine.digest();
    machine.begin_snapshot();
    let mut chunks: Vec<_> = std::iter::from_fn(|| machine.next_chunk(4)).take(2).collect();
    apply(&mut machine, &piece(&content, 10..content.len()));
    assert_eq!(execute(&mut machine), b"+OK\r\n");
    chunks.extend(std::iter::from_fn(|| machine.next_chunk(4)));

    let mut loaded = load(&chunks);
    assert_eq!(loaded.digest(), digest);
    assert!(loaded.load_chunk(&chunks[1]).is_err(), "more content than the header announces");
    apply(&mut loaded, &piece(&content, 10..content.len()));
    assert_eq!(execute(&mut loaded), b"+OK\r\n");
    assert_eq!(loaded.digest(), machine.digest());
}

#[test]
fn upload_encodings_are_stable() {
    let ops = [
        (piece(b"abcde", 1..3), "12 010203 01 05 01 026263"),
        (Op::Upload(UploadOp::Execute(ID)), "13 010203"),
        (Op::Upload(UploadOp::Discard(ID)), "14 010203"),
    ];
    for (op, golden) in ops {
        let bytes = encoded(&op);
        assert_eq!(hex(&bytes), golden.replace(' ', ""));
        assert_eq!(encoded(&decode_op(&mut &bytes[..]).expect("it was just encoded")), bytes);
    }
    assert!(decode_op(&mut &[18, 1, 2, 3, 1, 2, 1, 2, 0, 0][..]).is_err(), "it ends beyond its upload");
    assert_eq!(UploadId::of_part(&ID.to_part().operations), Some(ID));

    let (database, key) = (DatabaseId(1), Bytes::from_static(b"k"));
    let locks = Locks::new([Lock { database, key: Some(key.clone()), mode: Mode::Exclusive }]);
    let part =
        Part { locks, checks: vec![Check { database, key, version: Revision(7) }], operations: "ops".into() };
    let header = encode_part_header(&part);
    let golden =
        "01000000 0100000000000000 01 010000006b 01000000 0100000000000000 010000006b 0700000000000000";
    assert_eq!(hex(&header), golden.replace(' ', ""));
    assert_eq!(decode_part([&header[..], b"ops"].concat().into()), Ok(part));

    let mut machine = shard();
    apply_at(&mut machine, 9, &piece(b"abcde", 0..3));
    machine.begin_snapshot();
    let chunks: Vec<_> =
        std::iter::from_fn(|| machine.next_chunk(2)).take(3).map(|chunk| hex(&chunk)).collect();
    let header = [
        "04 0100000000000000 0900000000000000 0301000000000000 00000000",
        "01 0100000000000000 0200000000000000",
        "01 0000000000000000 0000000000000000 00000000 00000000",
        "00000000 00000000",
        "01000000 01000000 0200000000000000 0300000000000000 0900000000000000 05000000 03000000",
    ];
    assert_eq!(chunks, [header.concat().replace(' ', ""), "fe6162".into(), "fe63".into()]);
}
