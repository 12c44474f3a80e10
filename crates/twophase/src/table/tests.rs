//! Unit tests of the transaction table: state transitions and encoding.

use super::*;
use crate::locks::Lock;
use crate::operation::Check;
use alloc::vec;
use alloc::vec::Vec;
use base::codec::{Decode, Encode};
use base::text::hex;
use base::{GroupId, NodeId, Revision, SessionId};

/// A shard whose only data is one number.
#[derive(Debug, Default)]
struct Number(u64);

impl Shard for Number {
    type Undo = u64;

    fn version(&self, _: DatabaseId, _: &[u8]) -> Revision {
        Revision(self.0)
    }

    fn is_evicted(&self, session: SessionId) -> bool {
        session.incarnation == 0
    }

    fn execute(&mut self, _: TxId, operations: &Bytes) -> Result<(Bytes, u64), Bytes> {
        if operations.is_empty() {
            return Err(Bytes::from_static(b"no"));
        }
        self.0 += 1;
        Ok((operations.clone(), self.0 - 1))
    }

    fn commit(&mut self, _: u64) {}

    fn revert(&mut self, undo: u64) {
        self.0 = undo;
    }
}

fn id(timestamp: u64) -> TxId {
    TxId {
        timestamp: Timestamp(timestamp),
        session: SessionId { node: NodeId(1), incarnation: 2 },
        sequence: 3,
    }
}

fn both() -> Participants {
    Participants::new([GroupId(5), GroupId(4)]).expect("there are two")
}

fn prepare_of(id: TxId, key: &'static [u8]) -> Prepare {
    let lock = Lock { database: DatabaseId(7), key: Some(Bytes::from_static(key)), mode: Mode::Exclusive };
    let operations = Bytes::from_static(b"op");
    Prepare { id, participants: both(), locks: Locks::new([lock]), checks: Vec::new(), operations }
}

fn prepare(table: &mut TxnTable<u64>, shard: &mut Number, id: TxId, key: &'static [u8]) -> TxnStatus {
    apply(table, shard, Operation::Prepare(prepare_of(id, key)))
}

fn apply(table: &mut TxnTable<u64>, shard: &mut Number, operation: Operation) -> TxnStatus {
    let status = table.apply(operation, shard).unwrap_or(TxnStatus::Unknown);
    table.check();
    status
}

fn resolve(id: TxId, decision: Decision) -> Operation {
    Operation::Resolve { id, participants: both(), decision, has_results: false }
}

fn advance(low_watermark: u64, gc_watermark: u64) -> Operation {
    Operation::AdvanceWatermarks {
        low_watermark: Timestamp(low_watermark),
        gc_watermark: Timestamp(gc_watermark),
    }
}

fn prepared() -> TxnStatus {
    TxnStatus::Prepared(Bytes::from_static(b"op"))
}

#[test]
fn prepared_transaction_holds_locks_until_resolved() {
    let _mark = base::marks::expect("locked_when_applied");
    let (mut table, mut shard) = (TxnTable::default(), Number::default());
    assert_eq!(prepare(&mut table, &mut shard, id(1), b"k"), prepared());
    assert!(!table.allows(DatabaseId(7), Some(b"k"), Mode::Shared));
    assert_eq!(prepare(&mut table, &mut shard, id(2), b"k"), TxnStatus::Aborted(AbortReason::Locked));
    assert_eq!(prepare(&mut table, &mut shard, id(3), b"other"), prepared());
    apply(&mut table, &mut shard, resolve(id(1), Decision::Commit));
    assert!(table.allows(DatabaseId(7), Some(b"k"), Mode::Exclusive));
    assert_eq!(prepare(&mut table, &mut shard, id(4), b"k"), prepared());
}

#[test]
fn tombstones_and_outcomes_are_final() {
    let (mut table, mut shard) = (TxnTable::default(), Number::default());
    let try_abort = |id| Operation::TryAbort { id, participants: both() };
    assert_eq!(apply(&mut table, &mut shard, try_abort(id(1))), TxnStatus::Aborted(AbortReason::Requested));
    assert_eq!(prepare(&mut table, &mut shard, id(1), b"k"), TxnStatus::Aborted(AbortReason::Requested));
    assert_eq!(prepare(&mut table, &mut shard, id(2), b"k"), prepared());
    assert_eq!(apply(&mut table, &mut shard, try_abort(id(2))), prepared(), "it comes too late");
    apply(&mut table, &mut shard, resolve(id(2), Decision::Commit));
    let committed = TxnStatus::Committed(Some(Bytes::from_static(b"op")));
    assert_eq!(apply(&mut table, &mut shard, resolve(id(2), Decision::Abort)), committed);
    assert_eq!(shard.0, 1);
    assert_eq!(
        apply(&mut table, &mut shard, resolve(id(3), Decision::Abort)),
        TxnStatus::Aborted(AbortReason::Elsewhere)
    );
    assert_eq!(prepare(&mut table, &mut shard, id(3), b"k"), TxnStatus::Aborted(AbortReason::Elsewhere));
    assert_eq!(
        apply(&mut table, &mut shard, resolve(id(4), Decision::Commit)),
        TxnStatus::Unknown,
        "a mistake"
    );
}

#[test]
fn an_abort_leaves_everything_as_it_was() {
    let (mut table, mut shard) = (TxnTable::default(), Number(5));
    prepare(&mut table, &mut shard, id(1), b"k");
    assert_eq!(shard.0, 6);
    apply(&mut table, &mut shard, resolve(id(1), Decision::Abort));
    assert_eq!(shard.0, 5);
}

#[test]
fn failed_prepare_leaves_a_tombstone() {
    let (mut table, mut shard) = (TxnTable::default(), Number(5));
    let mut changed = prepare_of(id(1), b"k");
    changed.checks.push(Check {
        database: DatabaseId(7),
        key: Bytes::from_static(b"k"),
        version: Revision(4),
    });
    let mut rejected = prepare_of(id(2), b"k");
    rejected.operations = Bytes::new();
    let mut evicted = prepare_of(id(3), b"k");
    evicted.id.session.incarnation = 0;
    let reasons =
        [AbortReason::Conflict, AbortReason::Rejected(Bytes::from_static(b"no")), AbortReason::Evicted];
    for (rejected, reason) in [changed, rejected, evicted].into_iter().zip(reasons) {
        let id = rejected.id;
        let status = TxnStatus::Aborted(reason);
        assert_eq!(apply(&mut table, &mut shard, Operation::Prepare(rejected)), status);
        assert_eq!(table.status(id), status);
    }
    assert!(table.locks().is_empty());
}

#[test]
fn watermarks_are_monotonic_and_stay_below_prepared() {
    let (mut table, mut shard) = (TxnTable::default(), Number::default());
    for (timestamp, key) in [(10, b"a"), (20, b"b"), (30, b"c")] {
        prepare(&mut table, &mut shard, id(timestamp), key);
    }
    apply(&mut table, &mut shard, resolve(id(10), Decision::Commit));
    apply(&mut table, &mut shard, advance(25, 25));
    assert_eq!((table.low_watermark(), table.gc_watermark()), (Timestamp(19), Timestamp(19)));
    assert_eq!(table.status(id(10)), TxnStatus::Forgotten(Timestamp(19)));
    assert_eq!(prepare(&mut table, &mut shard, id(10), b"a"), TxnStatus::Forgotten(Timestamp(19)));
    apply(&mut table, &mut shard, resolve(id(20), Decision::Abort));
    apply(&mut table, &mut shard, advance(25, 19));
    assert_eq!(
        table.status(id(24)),
        TxnStatus::Absent(Timestamp(25)),
        "it was never here, and never will be"
    );
    assert_eq!(prepare(&mut table, &mut shard, id(24), b"a"), TxnStatus::Absent(Timestamp(25)));
    assert_eq!(table.status(id(20)), TxnStatus::Aborted(AbortReason::Elsewhere), "not forgotten yet");
    apply(&mut table, &mut shard, advance(1, 1));
    assert_eq!(
        (table.low_watermark(), table.gc_watermark()),
        (Timestamp(25), Timestamp(19)),
        "it never falls"
    );
}

fn of_all_kinds() -> (TxnTable<u64>, Number) {
    let (mut table, mut shard) = (TxnTable::default(), Number::default());
    for timestamp in 1..=4 {
        prepare(&mut table, &mut shard, id(0x10 * timestamp), b"k");
        let decision = if timestamp % 2 == 0 { Decision::Commit } else { Decision::Abort };
        apply(&mut table, &mut shard, resolve(id(0x10 * timestamp), decision));
    }
    apply(&mut table, &mut shard, advance(0x20, 0x20));
    prepare(&mut table, &mut shard, id(0x50), b"k");
    (table, shard)
}

#[test]
fn table_encoding_is_stable() {
    let (table, _) = of_all_kinds();
    let record = |timestamp: &str| {
        alloc::format!(
            "{timestamp}00000000000000 01000000 0200000000000000 0300000000000000 02000000 04000000 05000000"
        )
    };
    let golden = [
        "01 2000000000000000 2000000000000000 03000000",
        &record("30"),
        "03 06",
        &record("40"),
        "02 01 02000000 6f70",
        &record("50"),
        "01 01000000 0700000000000000 01 01000000 6b 02000000 6f70 0200000000000000",
    ];
    assert_eq!(hex(&table.to_bytes()), golden.concat().replace(' ', ""));
}

#[test]
fn decoded_table_behaves_like_the_original() {
    let (mut first, mut shard) = of_all_kinds();
    let mut second: TxnTable<u64> = TxnTable::from_bytes(first.to_bytes()).expect("it reads back");
    second.check();
    assert_eq!(first.to_bytes(), second.to_bytes());
    let mut other = Number(shard.0);
    for operation in [
        Operation::Prepare(prepare_of(id(0x60), b"k")),
        resolve(id(0x50), Decision::Abort),
        Operation::Prepare(prepare_of(id(0x70), b"k")),
        advance(0x65, 0x55),
    ] {
        assert_eq!(first.apply(operation.clone(), &mut shard), second.apply(operation, &mut other));
        assert_eq!((first.to_bytes(), shard.0), (second.to_bytes(), other.0));
    }
}

#[test]
fn malformed_table_is_rejected() {
    let whole = of_all_kinds().0.to_bytes();
    for length in 0..whole.len() {
        assert!(TxnTable::<u64>::from_bytes(whole.slice(..length)).is_err());
    }
    for at in 0..whole.len() {
        let mut bytes: Vec<u8> = whole.to_vec();
        bytes[at] ^= 0xff;
        if let Ok(table) = TxnTable::<u64>::from_bytes(bytes.into()) {
            table.check();
        }
    }
    assert!(TxnTable::<u64>::from_bytes(Bytes::from(vec![2])).is_err(), "another version");
}
