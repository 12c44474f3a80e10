//! Golden tests of the objects' names and contents.

use super::*;
use base::text::hex;
use base::{Payload, Revision, SessionId};
use twophase::Timestamp;

const MARK: &str = "0900000000000000 02000000 0200000000000000 0300000000000000 \
                    01000000 0400000000000000 05000000 0600000000000000 0700000000000000 0800000000000000";

fn mark() -> Mark {
    let session = SessionId { node: NodeId(5), incarnation: 6 };
    let committed = vec![TxId { timestamp: Timestamp(4), session, sequence: 7 }];
    Mark { time: UnixMillis(9), indexes: vec![Index(2), Index(3)], committed, revision: Revision(8) }
}

#[test]
fn manifest_encoding_is_stable() {
    let part = |owner| Part { owner, blocks: 2, bytes: 3 };
    let manifest = Manifest {
        cluster: 1 << 64 | 2,
        mark: mark(),
        parts: vec![part(Owner::Group(GroupId(1))), part(Owner::Node(NodeId(4)))],
        available_from: Some(NodeId(4)),
        omitted: vec!["x".into()],
    };
    let wanted = format!(
        "0200000000000000 0100000000000000 {MARK} 02000000 01 01000000 02000000 0300000000000000 \
         02 04000000 02000000 0300000000000000 01 04000000 01000000 0100000078"
    );
    assert_eq!(hex(&manifest.to_bytes()), wanted.replace(' ', ""));
    assert_eq!(Manifest::from_bytes(manifest.to_bytes()), Ok(manifest));
}

#[test]
fn segment_encoding_is_stable() {
    let entry = Entry { term: Term(1), index: Index(3), payload: Payload::Empty };
    let ranges = vec![(GroupId(1), entry.to_bytes())];
    let segment = Segment { previous: "p".into(), mark: Some(mark()), ranges, available: None };
    let bytes = segment.clone().into_pieces().concat();
    let wanted =
        format!("0100000070 01 {MARK} 01000000 01000000 11000000 0100000000000000 0300000000000000 00");
    assert_eq!(hex(&bytes), wanted.replace(' ', ""));
    assert_eq!(entries_of(segment.ranges[0].1.clone()), Ok(vec![entry]));
    assert_eq!(Segment::from_bytes(bytes.into()), Ok(segment));
}

#[test]
fn names_are_stable() {
    let series = series_name(CONTINUOUS, UnixMillis(1_000), 0xab, 1 << 127);
    assert_eq!(
        segment_name(&series, 7, None, Term(2)),
        "continuous-1000-000000ab_80000000000000000000000000000000/log/0000000007-0-2"
    );
    let full = full_name(&series, UnixMillis(2_000), 7);
    let owners = [Owner::Group(GroupId::META), Owner::Group(GroupId(3)), Owner::Node(NodeId(2))];
    let names = owners.map(|owner| Part { owner, blocks: 1, bytes: 0 }.block_name(&full, 5));
    let wanted = ["catalog-000005", "shard-3-000005", "node-2-000005"];
    assert_eq!(
        names,
        wanted.map(|name| format!(
            "continuous-1000-000000ab_80000000000000000000000000000000/full-2000-7/{name}"
        ))
    );
}
