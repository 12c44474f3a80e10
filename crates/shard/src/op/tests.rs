use super::batch::HEADER_BYTES;
use super::{
    Args, BadBatch, BatchReader, BatchWriter, Evaluation, Evicted, FetchKey, FetchLevel, Invocation,
    ListingCheck, Op, Receipt, RequestId, Transaction, Watched, WriteSet, decode_op, encode_op,
};
use crate::state_machine::fences::FenceAction;
use crate::state_machine::flush_marks::FlushMark;
use crate::wait::WaitToken;
use crate::workspace::write_set::{Action, Mutation};
use base::compact::{put_varint, varint};
use base::database::ScanPosition;
use base::text::hex;
use base::{DatabaseId, NodeId, Revision, SessionId, UnixMillis};
use resp::Protocol;

fn set<'a>(key: &'a [u8], value: &'a [u8]) -> Invocation<'a> {
    let spec = command::lookup(b"set").expect("there is SET");
    let args = Args::from_iter([&b"set"[..], key, value]);
    Invocation {
        spec,
        database: DatabaseId(1),
        target: None,
        epoch: base::MappingEpoch::FIRST,
        protocol: Protocol::Resp3,
        dialect: command::Dialect::Redis7,
        args,
    }
}

#[test]
fn batch_encoding_is_stable() {
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Command(set(b"k", b"v")));
    let from =
        RequestId { session: SessionId { node: NodeId(3), incarnation: 300 }, sequence: 7, watermark: 5 };
    batch.push(Some(from), &Op::Tick);
    batch.push(None, &Op::Expire(vec![(DatabaseId(2), b"old")]));
    batch.push(None, &Op::Catalog(b"m"));
    batch.push(None, &Op::Drop(DatabaseId(200)));
    let watched = vec![Watched { database: DatabaseId(1), key: b"w", version: Revision(300) }];
    let commands = vec![set(b"k", b"v")];
    batch.push(
        None,
        &Op::Transaction(Transaction { watched: watched.clone(), commands, ..Transaction::default() }),
    );
    let token = WaitToken { session: from.session, id: 9 };
    batch.push(None, &Op::Wakeup { token, invocation: set(b"k", b"v") });
    let evicted = Evicted { database: DatabaseId(2), key: b"cold", revision: Revision(300) };
    batch.push(None, &Op::Evict(vec![evicted]));
    batch.push(None, &Op::Txn(b"tx"));
    let mut done = Vec::new();
    Mutation { database: DatabaseId(1), key: b"w", action: Action::Remove }.encode(&mut done);
    let write_set = Some(WriteSet::new(true, 1, &done));
    batch.push(None, &Op::Transaction(Transaction { watched, write_set, ..Transaction::default() }));
    let wanted = |level| FetchKey { database: DatabaseId(2), key: b"w", level };
    batch.push(
        None,
        &Op::Fetch(
            vec![wanted(FetchLevel::Version), wanted(FetchLevel::Metadata), wanted(FetchLevel::Value)],
            base::MappingEpoch::FIRST,
        ),
    );
    let from = ScanPosition { slot: base::slot_of(b""), hash: 300 };
    batch.push(None, &Op::Scan { database: DatabaseId(2), from });
    batch.push(None, &Op::Fence { database: DatabaseId(2), number: 300, action: FenceAction::Clear });
    batch.push(None, &Op::Crdt(b"w"));
    let bytes = batch.finish(UnixMillis(0x0102_0304), 0x0506);
    let id = format!("{:02x}", command::lookup(b"set").expect("there is SET").id.0);
    let golden = [
        "01 0403020100000000 0605000000000000",
        &format!("00 01 01 {id} 01 03 03736574 016b 0176"),
        "01 03 ac02 07 05 04",
        "00 03 01 02 036f6c64",
        "00 02 016d",
        "00 05 c801",
        &format!("00 06 01 01 0177 ac02 01 01 01 {id} 01 03 03736574 016b 0176"),
        &format!("00 07 03 ac02 09 01 01 {id} 01 03 03736574 016b 0176"),
        "00 08 01 02 04636f6c64 ac02",
        "00 09 027478",
        "00 06 01 01 0177 ac02 01 02 01 01 01 0177 04",
        "00 0a 03 02 0177 00 02 0177 01 02 0177 02",
        "00 0b 02 00 ac02",
        "00 0c 02 ac02 02",
        "00 0d 0177",
    ];
    assert_eq!(hex(&bytes), golden.concat().replace(' ', ""));
}

#[test]
fn a_grant_and_a_pipeline_have_golden_bytes() {
    let allowance = |growth_bytes, work_bytes| base::meter::Allowance { growth_bytes, work_bytes };
    let (room, limit) = (allowance(1, 2), allowance(3, 4));
    let grant = crate::spending::Grant { since: base::Index(9), room, limit, work_bytes_min: 5 };
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Transaction(Transaction { is_pipeline: true, ..Transaction::default() }));
    let bytes = batch.finish_with_grant(UnixMillis(1), 2, Some(grant));
    let golden = "02 0100000000000000 0200000000000000 00 06 00 01 0a 0900000000000000 \
                  0100000000000000 0200000000000000 0300000000000000 0400000000000000 05000000";
    assert_eq!(hex(&bytes), golden.replace(' ', ""));
    let mut reader = BatchReader::new(&bytes).expect("it was just written");
    assert_eq!(reader.grant, Some(grant));
    assert!(matches!(reader.next(), Ok(Some((None, Op::Transaction(it)))) if it.is_pipeline));
    assert!(matches!(reader.next(), Ok(None)));
}

#[test]
fn batch_round_trips() {
    let mut batch = BatchWriter::default();
    let from =
        RequestId { session: SessionId { node: NodeId(9), incarnation: 1 << 40 }, sequence: 1, watermark: 1 };
    let mut invocation = set(b"key", b"value");
    invocation.target = Some(DatabaseId(77));
    batch.push(Some(from), &Op::Command(invocation));
    let bytes = batch.finish(UnixMillis(5), 6);
    assert!(batch.is_empty(), "a finished batch leaves an empty one");
    let mut reader = BatchReader::new(&bytes).expect("it was just written");
    assert_eq!((reader.time, reader.seed), (UnixMillis(5), 6));
    let (request_id, op) = reader.next().expect("it reads").expect("there is one");
    assert_eq!(request_id, Some(from));
    let Op::Command(read) = op else { panic!("a command was written") };
    assert_eq!(read.args.as_slice(), [b"set".as_slice(), b"key", b"value"]);
    assert_eq!((read.database, read.target), (DatabaseId(1), Some(DatabaseId(77))));
    assert_eq!(read.protocol, Protocol::Resp3);
    assert!(reader.next().expect("the end reads").is_none());
}

#[test]
fn malformed_batches_are_rejected_without_panic() {
    let mut batch = BatchWriter::default();
    batch.push(None, &Op::Command(set(b"key", b"value")));
    let bytes = batch.finish(UnixMillis(5), 6);
    let read_all = |bytes: &[u8]| -> Result<usize, BadBatch> {
        let mut reader = BatchReader::new(bytes)?;
        let mut count = 0;
        while reader.next()?.is_some() {
            count += 1;
        }
        Ok(count)
    };
    for end in 0..bytes.len() {
        let empty = end == HEADER_BYTES;
        assert_eq!(read_all(&bytes[..end]).is_ok(), empty, "cut at {end}");
    }
    let mut rng = base::Rng::new(1);
    for _ in 0..20_000 {
        let mut broken = bytes.clone();
        for _ in 0..1 + rng.below(3) {
            let at = rng.below(broken.len() as u64) as usize;
            broken[at] = rng.next_u64() as u8;
        }
        // Decoding may succeed or fail, but must neither panic nor overrun.
        let _ = read_all(&broken);
    }
}

#[test]
fn varints_round_trip_and_reject_overflow() {
    for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, value);
        assert_eq!(varint(&mut &bytes[..]), Ok(value));
    }
    let too_big = [0xff; 9].into_iter().chain([2]).collect::<Vec<u8>>();
    assert!(varint(&mut &too_big[..]).is_err());
    assert!(varint(&mut &[0x80; 11][..]).is_err());
}

#[test]
fn encodings_of_cluster_version_11_are_stable() {
    let gateway = SessionId { node: NodeId(3), incarnation: 4 };
    let mark = FlushMark { database: DatabaseId(1), last_index: 2, gateway };
    let id =
        RequestId { session: SessionId { node: NodeId(3), incarnation: 300 }, sequence: 7, watermark: 5 };
    let listings = vec![ListingCheck { command: set(b"k", b"v"), time: UnixMillis(9), digest: 300 }];
    let receipts = vec![Receipt { id, results: b"r" }];
    let transaction = Transaction { commands: vec![set(b"k", b"v")], ..Transaction::default() };
    let evaluation = Evaluation {
        time: UnixMillis(9),
        seed: 8,
        has_waited: false,
        in_script: true,
        wants_deadline: false,
        small_bytes_max: 300,
        transaction,
    };
    let epoch = base::MappingEpoch(300);
    let command = format!("01 01 {:02x} 01 03 03736574 016b 0176", set(b"", b"").spec.id.0);
    for (op, golden) in [
        (Op::Settle(id), "0f 03 ac02 07 05".to_string()),
        (Op::Search(b"q"), "1c 0171".into()),
        (Op::FenceMapping(epoch, vec![DatabaseId(1), DatabaseId(2)]), "1d ac02 02 01 02".into()),
        (Op::Fetch(Vec::new(), epoch), "1e ac02 00".into()),
        (Op::Watch(Invocation { epoch, ..set(b"k", b"v") }), format!("1f 01 81 ac02 {}", &command[6..])),
        (Op::Transaction(Transaction { epoch, ..Transaction::default() }), "06 00 01 07 ac02".into()),
        (
            Op::Fetch(
                vec![FetchKey { database: DatabaseId(2), key: b"w", level: FetchLevel::SmallValue(300) }],
                base::MappingEpoch::FIRST,
            ),
            "0a 01 02 0177 03 ac02".into(),
        ),
        (
            Op::Transaction(Transaction { listings, receipts, ..Transaction::default() }),
            format!("06 00 02 03 {command} 09 ac02 04 03 ac02 07 05 0172"),
        ),
        (
            Op::Transaction(Transaction { flush_marks: vec![mark], ..Transaction::default() }),
            "06 00 01 09 1c 0100000000000000 0200000000000000 03000000 0400000000000000".into(),
        ),
        (
            Op::Transaction(Transaction { deadline: Some(UnixMillis(300)), ..Transaction::default() }),
            "06 00 01 08 ac02".into(),
        ),
        (
            Op::Evaluate(Box::new(Evaluation { wants_deadline: true, ..evaluation.clone() })),
            format!("10 06 09 08 ac02 00 01 {command}"),
        ),
        (Op::Evaluate(Box::new(evaluation)), format!("10 02 09 08 ac02 00 01 {command}")),
    ] {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        encode_op(&mut bytes, &op);
        assert_eq!(hex(&bytes), golden.replace(' ', ""));
        encode_op(&mut again, &decode_op(&mut &bytes[..]).expect("it was written here"));
        assert_eq!(again, bytes);
    }
}
