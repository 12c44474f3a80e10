use super::*;
use base::Rng;

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Something of everything.
fn copy() -> (Copy, Vec<Delta>) {
    let mut copy = Copy::new(1);
    let mut deltas = std::vec![
        copy.does(&["SET k v", "INCR n", "SADD s a b", "HSET h f v", "ZADD z 1 m", "PEXPIRE s 9"]),
        copy.does(&["DEL s h", "INCR n"]),
    ];
    copy.clear();
    deltas.extend(copy.store.take_delta());
    (copy, deltas)
}

#[test]
fn the_bytes_of_a_delta_never_change() {
    let (_, deltas) = copy();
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
fn the_bytes_of_a_retirement_never_change() {
    let mut copy = Copy::new(1);
    copy.store.start(Origin::numbered(NodeId(1), 3, 7).expect("it is a number"));
    copy.does(&["SET k v"]);
    copy.store.start(Origin::unnumbered(NodeId(1), 8));
    copy.store.retire(base::Retirement { node: NodeId(1), through: 3 });
    let golden = "01 010000000800000000000080 01 01 00
         06 0c 01000000 0300000000000000
         24 01000000 010000000700000003000000 01000000 0100000000000000 0200000000000000";
    let delta = copy.store.take_delta().expect("it is told");
    assert_eq!(hex(&delta.bytes), golden.split_whitespace().collect::<String>());
    let golden = "02000000 010000000000000000000000 01000000 0100000000000000 0300000000000000
         010000000800000000000080 01000000 0100000000000000 0100000000000000";
    let seen = base::codec::Encode::to_bytes(copy.store.context());
    assert_eq!(hex(&seen), golden.split_whitespace().collect::<String>());
}

#[test]
fn the_bytes_of_a_range_and_of_a_snapshot_never_change() {
    let mut copy = Copy::new(1);
    copy.store.rules.is_noting = false;
    copy.does(&["SET k v", "HSET h f v"]);
    let golden = "01 24010000000100000001000000000000000100000001000000000000000300000000000000
         01 010000000100000000000000
         19 14 0168 0166 00 01 0003 0a0101000168e5cf8b0176
         10 016b 00 01 0002 0a0100000168e5cf8b0176";
    assert_eq!(hex(&copy.state()), golden.split_whitespace().collect::<String>());
    copy.store.drop_database(DatabaseId(7));
    copy.store.begin_snapshot();
    let pieces: Vec<String> =
        core::iter::from_fn(|| copy.store.next_piece(1_000)).map(|piece| hex(&piece)).collect();
    let golden = [
        "01 00 010000000100000000000000 01 010000000100000000000000 818084c0d6fcf3c501
         24 010000000100000001000000000000000100000001000000000000000300000000000000
         00 01 07 00 00",
        "01 01 01 010000000100000000000000
         19 14 0168 0166 00 01 0003 0a0101000168e5cf8b0176
         10 016b 00 01 0002 0a0100000168e5cf8b0176",
    ];
    assert_eq!(pieces, golden.map(|golden| golden.split_whitespace().collect::<String>()));
}

#[test]
fn what_is_broken_is_refused_or_harmless_and_never_panics() {
    let mut rng = Rng::new(1);
    let (copy, deltas) = copy();
    let state = copy.state();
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
        let mut copy = Copy::new(2);
        for delta in &deltas {
            let _ = copy.store.merge(&broken(&delta.bytes), START, &mut copy.shown);
            copy.store.take_delta();
        }
        let _ = copy.store.merge_range(&Range::WHOLE, &broken(&state), START, &mut copy.shown);
        copy.store.take_delta();
        copy.check();
        copy.store.begin_snapshot();
        while let Some(piece) = copy.store.next_piece(1_000) {
            let _ = store(Origin::default()).load(&broken(&piece));
        }
    }
}
