use super::{Checkpoint, JobFences, ShardJobs};
use crate::op::{Op, Transaction, decode_op, encode_op};
use base::codec::{Decode, Encode};
use base::database::ScanPosition;
use base::text::hex;
use base::{DatabaseId, JobId, NodeId, SessionId, Slot};
use catalog::jobs::Counts;
use keyspace::Keyspace;
use twophase::{Timestamp, TxId};

const JOB: JobId = JobId(3);
const TXN: TxId =
    TxId { timestamp: Timestamp(7), session: SessionId { node: NodeId(2), incarnation: 1 }, sequence: 8 };

fn fences(revision: u64, is_open: Option<bool>) -> JobFences {
    JobFences { revision, jobs: is_open.map(|is_open| (JOB, DatabaseId(1), is_open)).into_iter().collect() }
}

fn checkpoint(pages: u64) -> Checkpoint {
    let cursor = Some(ScanPosition { slot: Slot::of_hash(5), hash: 6 });
    Checkpoint {
        job: JOB,
        cursor,
        counts: Counts { pages, ..Counts::default() },
        partial: Some("p".into()),
        is_fold: false,
    }
}

fn accepts(jobs: &ShardJobs, pages: u64) -> bool {
    jobs.admit(Some(&checkpoint(pages).to_bytes())).is_ok()
}

#[test]
fn only_the_next_checkpoint_of_an_open_job_is_accepted() {
    let (mut jobs, keyspace) = (ShardJobs::default(), Keyspace::new([1, 2]));
    assert!(!accepts(&jobs, 1));
    jobs.set_fences(&fences(1, Some(true)), &keyspace);
    jobs.commit(checkpoint(1));
    assert_eq!([1, 2, 3].map(|pages| accepts(&jobs, pages)), [false, true, false]);
    jobs.set_fences(&fences(2, Some(false)), &keyspace);
    assert!(!accepts(&jobs, 2));
    jobs.set_fences(&fences(3, Some(true)), &keyspace);
    assert!(accepts(&jobs, 2));
    jobs.prepare(TXN, checkpoint(2));
    assert!(!accepts(&jobs, 2) && !accepts(&jobs, 3), "that page may or may not commit");
}

#[test]
fn a_stale_leader_does_not_restart_a_job_that_has_ended() {
    let (mut jobs, keyspace) = (ShardJobs::default(), Keyspace::new([1, 2]));
    jobs.set_fences(&fences(2, None), &keyspace);
    jobs.set_fences(&fences(1, Some(true)), &keyspace);
    assert!(!accepts(&jobs, 1));
}

#[test]
fn job_encodings_are_stable() {
    let cursor = "01 0500 0600000000000000";
    let counts = |pages: &str| format!("{pages}{}", "00".repeat(63));
    let golden = |pages| format!("0300000000000000 {cursor} {} 01 01000000 70 00", counts(pages));
    let encoded = checkpoint(1).to_bytes();
    for (op, golden) in [
        (
            Op::Jobs(Box::new(fences(2, Some(true)))),
            "15 1d 0200000000000000 01000000 0300000000000000 0100000000000000 01".into(),
        ),
        (Op::Accumulator(JOB), "16 03".into()),
        (
            Op::Transaction(Transaction { checkpoint: Some(&encoded), ..Transaction::default() }),
            format!("06 00 01 05 5a {}", golden("01")),
        ),
    ] {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        encode_op(&mut bytes, &op);
        assert_eq!(hex(&bytes), golden.replace(' ', ""));
        encode_op(&mut again, &decode_op(&mut &bytes[..]).expect("it was written here"));
        assert_eq!(again, bytes);
    }

    let mut jobs = ShardJobs::default();
    jobs.set_fences(&fences(2, Some(true)), &Keyspace::new([1, 2]));
    jobs.commit(checkpoint(1));
    jobs.prepare(TXN, checkpoint(2));
    let txn = "0700000000000000 02000000 0100000000000000 0800000000000000";
    let section = format!(
        "0200000000000000 01000000 0300000000000000 01 {cursor} {} 01000000 01000000 70 01 {txn} {}",
        counts("01"),
        golden("02")
    );
    assert_eq!(hex(&jobs.to_bytes()), section.replace(' ', ""));
    assert_eq!(ShardJobs::from_bytes(jobs.to_bytes()).map(|loaded| loaded.to_bytes()), Ok(jobs.to_bytes()));
}
