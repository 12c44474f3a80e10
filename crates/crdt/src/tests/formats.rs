use super::*;
use base::Rng;
use base::text::hex;

/// A replica and its deltas, which cover every type, removals and a flush.
fn sample() -> (Replica, Vec<Delta>) {
    let mut replica = Replica::new(1);
    let mut deltas = std::vec![
        replica.run_batch(&["SET k v", "INCR n", "SADD s a b", "HSET h f v", "ZADD z 1 m", "PEXPIRE s 9"]),
        replica.run_batch(&["DEL s h", "INCR n"]),
    ];
    replica.clear();
    deltas.extend(replica.store.take_delta());
    (replica, deltas)
}

#[test]
fn delta_encoding_is_stable() {
    let (_, deltas) = sample();
    let golden = [
        "01 010000000100000000000000 01 09
         01 010000000100000000000000
         18 14 016b 00 01 0002 0a0100000168e5cf8b0176
         10 016e 00 01 0003 0c0203030800008a5d78456301
         12 0173 0161 00 01 0004 00
         02 0162 00 01 0005 00
         11 0168 0166 00 01 0006 0a0101000168e5cf8b0176
         13 017a 016d 00 01 0007 110102000168e5cf8b01000000000000f03f
         12 0173 0161 01 0004 01 0008 07048ad095ffbc31
         02 0162 01 0005 01 0009 07048ad095ffbc31",
        "01 010000000100000000000000 0a 0b
         01 010000000100000000000000
         1c 14 0173 02 0008 0009
         14 0168 01 0006
         10 016e 01 0003 01 000b 0c02030b08000014bbf08ac602",
        "01 010000000100000000000000 0c 0c 00
         0d 14 24010000000100000001000000000000000100000001000000000000000b00000000000000",
    ];
    let golden = golden.map(|golden| golden.split_whitespace().collect::<String>());
    assert_eq!(deltas.iter().map(|delta| hex(&delta.bytes)).collect::<Vec<_>>(), golden);
}

#[test]
fn retirement_encoding_is_stable() {
    let mut replica = Replica::new(1);
    replica.store.start(Origin::numbered(NodeId(1), 3, 7).expect("it is a number"));
    replica.run_batch(&["SET k v"]);
    replica.store.start(Origin::unnumbered(NodeId(1), 8));
    replica.store.retire(base::Retirement { node: NodeId(1), through: 3 });
    let golden = "01 010000000800000000000080 01 01 00
         06 0c 01000000 0300000000000000
         24 01000000 010000000700000003000000 01000000 0100000000000000 0200000000000000";
    let delta = replica.store.take_delta().expect("it is told");
    assert_eq!(hex(&delta.bytes), golden.split_whitespace().collect::<String>());
    let golden = "02000000 010000000000000000000000 01000000 0100000000000000 0300000000000000
         010000000800000000000080 01000000 0100000000000000 0100000000000000";
    let seen = base::codec::Encode::to_bytes(replica.store.context());
    assert_eq!(hex(&seen), golden.split_whitespace().collect::<String>());
}

#[test]
fn range_and_snapshot_encodings_are_stable() {
    let mut replica = Replica::new(1);
    replica.store.rules.annotates = false;
    replica.run_batch(&["SET k v", "HSET h f v"]);
    let golden = "01 24010000000100000001000000000000000100000001000000000000000300000000000000
         01 010000000100000000000000
         19 14 0168 0166 00 01 0003 0a0101000168e5cf8b0176
         10 016b 00 01 0002 0a0100000168e5cf8b0176";
    assert_eq!(hex(&replica.state()), golden.split_whitespace().collect::<String>());
    replica.store.drop_database(DatabaseId(7));
    replica.store.begin_snapshot();
    let chunks: Vec<String> =
        core::iter::from_fn(|| replica.store.next_chunk(1_000)).map(|chunk| hex(&chunk)).collect();
    let golden = [
        "01 00 010000000100000000000000 01 010000000100000000000000 818084c0d6fcf3c501
         24 010000000100000001000000000000000100000001000000000000000300000000000000
         00 01 07 00 00",
        "01 01 01 010000000100000000000000
         19 14 0168 0166 00 01 0003 0a0101000168e5cf8b0176
         10 016b 00 01 0002 0a0100000168e5cf8b0176",
    ];
    assert_eq!(chunks, golden.map(|golden| golden.split_whitespace().collect::<String>()));
}

#[test]
fn corrupt_input_never_panics() {
    let mut rng = Rng::new(1);
    let (replica, deltas) = sample();
    let state = replica.state();
    let mut broken = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        for _ in 0..1 + rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
        }
        bytes.truncate(if rng.chance(1, 4) { rng.below(bytes.len() as u64) as usize } else { usize::MAX });
        bytes
    };
    for _ in 0..4_000 {
        let mut replica = Replica::new(2);
        for delta in &deltas {
            let _ = replica.store.merge(&broken(&delta.bytes), START, &mut replica.materialized);
            replica.store.take_delta();
        }
        let _ = replica.store.merge_range(&Range::ALL, &broken(&state), START, &mut replica.materialized);
        replica.store.take_delta();
        replica.check();
        replica.store.begin_snapshot();
        while let Some(chunk) = replica.store.next_chunk(1_000) {
            let _ = store(Origin::default()).load(&broken(&chunk));
        }
    }
}
