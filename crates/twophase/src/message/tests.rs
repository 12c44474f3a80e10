//! Golden tests of the encoding of messages and log operations.

use super::*;
use crate::locks::{Lock, Mode};
use crate::operation::{Check, Operation};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use base::text::hex;
use base::{DatabaseId, NodeId, Revision};

const SESSION: SessionId = SessionId { node: NodeId(1), incarnation: 2 };
const ID: TxId = TxId { timestamp: Timestamp(0x11), session: SESSION, sequence: 3 };
const READ: ReadId = ReadId { session: SESSION, sequence: 4 };

const ID_HEX: &str = "1100000000000000 01000000 0200000000000000 0300000000000000";
const READ_HEX: &str = "01000000 0200000000000000 0400000000000000";
const BOTH_HEX: &str = "02000000 05000000 06000000";
const LOCKS_HEX: &str = "02000000 0700000000000000 02 0700000000000000 01 01000000 6b";

fn both() -> Participants {
    Participants::new([6, 5, 5].map(GroupId)).expect("there are two")
}

fn locks() -> Locks {
    let whole = Lock { database: DatabaseId(7), key: None, mode: Mode::Shared };
    let one = Lock { database: DatabaseId(7), key: Some(Bytes::from_static(b"k")), mode: Mode::Exclusive };
    Locks::new([one, whole])
}

fn prepare() -> Prepare {
    let checks = vec![Check { database: DatabaseId(7), key: Bytes::from_static(b"k"), version: Revision(9) }];
    Prepare { id: ID, participants: both(), locks: locks(), checks, operations: Bytes::from_static(b"op") }
}

fn prepare_hex() -> String {
    format!(
        "{ID_HEX} {BOTH_HEX} {LOCKS_HEX} 01000000 0700000000000000 01000000 6b 0900000000000000 02000000 6f70"
    )
}

/// Checks the exact encoding, the round trip, and that every truncation is rejected.
fn assert_golden<T: Encode + Decode + PartialEq + core::fmt::Debug>(value: &T, golden: &str) {
    let bytes = value.to_bytes();
    assert_eq!(hex(&bytes), golden.replace(' ', ""), "{value:?}");
    assert_eq!(T::from_bytes(bytes.clone()).as_ref(), Ok(value));
    for length in 0..bytes.len() {
        assert!(T::from_bytes(bytes.slice(..length)).is_err(), "{value:?} cut to {length}");
    }
}

#[test]
fn operation_encoding_is_stable() {
    let (id, participants) = (ID, both());
    assert_golden(&Operation::Prepare(prepare()), &format!("01 {}", prepare_hex()));
    let try_abort = Operation::TryAbort { id, participants: participants.clone() };
    assert_golden(&try_abort, &format!("02 {ID_HEX} {BOTH_HEX}"));
    let resolve = Operation::Resolve { id, participants, decision: Decision::Commit, has_results: false };
    assert_golden(&resolve, &format!("03 {ID_HEX} {BOTH_HEX} 01 00"));
    let advance = Operation::AdvanceWatermarks { low_watermark: Timestamp(2), gc_watermark: Timestamp(1) };
    assert_golden(&advance, "04 0200000000000000 0100000000000000");
}

#[test]
fn request_encoding_is_stable() {
    let (id, participants, coordinator) = (ID, both(), "01 01000000 0200000000000000");
    let from = Requester::Coordinator(SESSION);
    let resolve = RequestBody::Resolve { id, participants, decision: Decision::Abort, has_results: true };
    let replica = base::ReplicaId { node: base::NodeId(2), generation: 3 };
    let acknowledgement = base::Acknowledgement { replica, term: base::Term(4) };
    let cases = [
        (RequestBody::Prepare(prepare()), format!("01 {}", prepare_hex())),
        (
            RequestBody::TryAbort { id, participants: both(), round: 8 },
            format!("02 {ID_HEX} {BOTH_HEX} 0800000000000000"),
        ),
        (RequestBody::Query { id }, format!("03 {ID_HEX}")),
        (resolve, format!("04 {ID_HEX} {BOTH_HEX} 00 01")),
        (RequestBody::RaiseWatermark { wanted: Timestamp(5) }, "05 0500000000000000".into()),
        (
            RequestBody::Read { read: READ, locks: locks(), query: Bytes::from_static(b"q"), shards: None },
            format!("06 {READ_HEX} {LOCKS_HEX} 01000000 71"),
        ),
        (
            RequestBody::Read { read: READ, locks: locks(), query: Bytes::new(), shards: Some(3) },
            format!("09 {READ_HEX} {LOCKS_HEX} 00000000 03000000"),
        ),
        (RequestBody::Release { read: READ }, format!("07 {READ_HEX}")),
        (RequestBody::Abandon { read: READ }, format!("0a {READ_HEX}")),
        (
            RequestBody::Validate { read: READ, token: 9, acknowledgement: None },
            format!("0b {READ_HEX} 0900000000000000 00"),
        ),
        (
            RequestBody::Validate { read: READ, token: 9, acknowledgement: Some(acknowledgement) },
            format!("0b {READ_HEX} 0900000000000000 01 02000000 03000000 0400000000000000"),
        ),
        (RequestBody::Renew { id: ID, is_long: true }, format!("08 {ID_HEX} 01")),
    ];
    for (body, golden) in cases {
        assert_golden(&Request { from, body }, &format!("{coordinator} {golden}"));
    }
    assert_golden(&Requester::Shard(GroupId(3)), "02 03000000");
}

#[test]
fn reply_encoding_is_stable() {
    let status = |txn_status| ReplyBody::Status { id: ID, round: 8, status: txn_status };
    let status_hex = |txn_status: &str| format!("01 {ID_HEX} 0800000000000000 {txn_status}");
    let rejected = |rejection| ReplyBody::Rejected { id: ID, rejection };
    let rejected_hex = |rejection: &str| format!("02 {ID_HEX} {rejection}");
    let some = Bytes::from_static(b"r");
    let cases: Vec<(ReplyBody, String)> = vec![
        (status(TxnStatus::Unknown), status_hex("01")),
        (status(TxnStatus::Waiting), status_hex("02")),
        (status(TxnStatus::Absent(Timestamp(5))), status_hex("03 0500000000000000")),
        (status(TxnStatus::Aborted(AbortReason::Requested)), status_hex("04 01")),
        (status(TxnStatus::Aborted(AbortReason::Locked)), status_hex("04 02")),
        (status(TxnStatus::Aborted(AbortReason::Conflict)), status_hex("04 03")),
        (status(TxnStatus::Aborted(AbortReason::Evicted)), status_hex("04 04")),
        (status(TxnStatus::Aborted(AbortReason::Rejected(some.clone()))), status_hex("04 05 01000000 72")),
        (status(TxnStatus::Aborted(AbortReason::Elsewhere)), status_hex("04 06")),
        (status(TxnStatus::Prepared(some.clone())), status_hex("05 01000000 72")),
        (status(TxnStatus::Committed(None)), status_hex("06 00")),
        (status(TxnStatus::Committed(Some(some.clone()))), status_hex("06 01 01000000 72")),
        (status(TxnStatus::Forgotten(Timestamp(6))), status_hex("07 0600000000000000")),
        (rejected(Rejection::Older(Timestamp(6))), rejected_hex("01 0600000000000000")),
        (rejected(Rejection::LockTimeout), rejected_hex("02")),
        (rejected(Rejection::Busy), rejected_hex("03")),
        (rejected(Rejection::BadTimestamp), rejected_hex("04")),
        (rejected(Rejection::NoWindow), rejected_hex("05")),
        (rejected(Rejection::Frozen(Locks::default())), rejected_hex("06 00000000")),
        (rejected(Rejection::NoRoom), rejected_hex("07")),
        (ReplyBody::Resolved { id: ID }, format!("03 {ID_HEX}")),
        (ReplyBody::Watermark { watermark: Timestamp(5) }, "04 0500000000000000".into()),
        (
            ReplyBody::Served { read: READ, hold: Duration::from_nanos(7), result: some },
            format!("05 {READ_HEX} 0700000000000000 01000000 72"),
        ),
        (ReplyBody::Validated { read: READ }, format!("08 {READ_HEX}")),
        (ReplyBody::ReadRejected { read: READ, rejection: Rejection::Busy }, format!("06 {READ_HEX} 03")),
    ];
    let result = Bytes::from_static(b"r");
    let deferred = [
        (Progress::Pending, "01"),
        (Progress::Done(result.clone()), "02 01000000 72"),
        (Progress::Failed(result), "03 01000000 72"),
    ];
    let deferred = deferred.map(|(progress, hex)| {
        let body = ReplyBody::Deferred { read: READ, hold: Duration::from_nanos(7), token: 9, progress };
        (body, format!("07 {READ_HEX} 0700000000000000 0900000000000000 {hex}"))
    });
    for (body, golden) in cases.into_iter().chain(deferred) {
        assert_golden(&Reply { from: GroupId(3), body }, &format!("03000000 {golden}"));
    }
}

#[test]
fn non_canonical_encoding_is_rejected() {
    for (what, bytes) in [
        ("no shards", "00000000"),
        ("out of order", "02000000 06000000 05000000"),
        ("twice", "02000000 05000000 05000000"),
        ("more than there is", "ffffffff 05000000"),
    ] {
        assert!(Participants::from_bytes(unhex(bytes)).is_err(), "{what}");
    }
    let twice = format!("02000000 {0} {0}", "0700000000000000 01 01000000 6b");
    assert!(Locks::from_bytes(unhex(&twice)).is_err());
}

fn unhex(text: &str) -> Bytes {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b' ').collect();
    let byte =
        |pair: &[u8]| u8::from_str_radix(core::str::from_utf8(pair).expect("digits"), 16).expect("digits");
    digits.chunks(2).map(byte).collect()
}
