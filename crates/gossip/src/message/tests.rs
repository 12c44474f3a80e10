//! Golden and corruption tests of the message encoding.

use super::*;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use base::text::hex;
use base::{Context, Digest, Dots, Origin, Range, Rng};
use bytes::Bytes;

fn dots(first: u64, last: u64) -> Dots {
    Dots { origin: Origin { node: NodeId(1), incarnation: 2 }, first, last }
}

fn context() -> Context {
    let mut context = Context::default();
    context.insert_all(dots(3, 4));
    context
}

fn delta() -> Delta {
    Delta { dots: dots(3, 4), bytes: Bytes::from_static(b"d") }
}

const DIGEST: Digest = Digest { entries: 5, sum: 6 };
const DIGEST_HEX: &str = "0500000000000000 0600000000000000";
const DOTS_HEX: &str = "01000000 0200000000000000 0300000000000000 0400000000000000";
const CONTEXT_HEX: &str = "01000000 01000000 0200000000000000 01000000 0300000000000000 0400000000000000";

/// One message of each kind, with its encoding after the version byte.
fn all() -> Vec<(Message, String)> {
    let nodes = || vec![NodeId(7), NodeId(8)];
    let range = || Range::new(Bytes::from_static(b"a"), Bytes::new()).expect("it isn't empty");
    let division = Division { from: Bytes::from_static(b"a"), parts: vec![(Bytes::new(), DIGEST)] };
    let golden = [
        (
            Probe::Ping { sequence: 9, down: nodes() }.into(),
            "01 0900000000000000 02000000 07000000 08000000".into(),
        ),
        (Probe::Ack { sequence: 9, down: vec![] }.into(), "02 0900000000000000 00000000".into()),
        (Probe::PingReq { sequence: 9, node: NodeId(7) }.into(), "03 0900000000000000 07000000".into()),
        (Probe::IndirectAck { node: NodeId(7) }.into(), "04 07000000".into()),
        (Probe::Recheck { nodes: nodes() }.into(), "05 02000000 07000000 08000000".into()),
        (Broadcast::Push { deltas: vec![delta()] }.into(), format!("10 01000000 {DOTS_HEX} 01000000 64")),
        (Broadcast::Announce { dots: context() }.into(), format!("11 {CONTEXT_HEX}")),
        (Broadcast::Pull { dots: context(), graft: true }.into(), format!("12 {CONTEXT_HEX} 01")),
        (
            Broadcast::PullReply { deltas: vec![delta()], rest: context(), evicted: Context::default() }
                .into(),
            format!("13 01000000 {DOTS_HEX} 01000000 64 {CONTEXT_HEX} 00000000"),
        ),
        (Broadcast::Prune { origins: nodes() }.into(), "14 02000000 07000000 08000000".into()),
        (
            Repair::Summary { context_hash: 9, digest: DIGEST }.into(),
            format!("20 0900000000000000 {DIGEST_HEX}"),
        ),
        (Repair::Same { context_hash: 9 }.into(), "21 0900000000000000".into()),
        (
            Repair::Vector { context: context(), digest: DIGEST, wants_reply: true }.into(),
            format!("22 {CONTEXT_HEX} {DIGEST_HEX} 01"),
        ),
        (
            Repair::Divide { request_id: 9, ranges: vec![range()] }.into(),
            "23 0900000000000000 01000000 01000000 61 00000000".into(),
        ),
        (
            Repair::Parts { request_id: 9, context: context(), divisions: vec![division] }.into(),
            format!("24 0900000000000000 {CONTEXT_HEX} 01000000 01000000 61 01000000 00000000 {DIGEST_HEX}"),
        ),
        (
            Repair::Fetch { request_id: 9, range: range() }.into(),
            "25 0900000000000000 01000000 61 00000000".into(),
        ),
        (
            Repair::Entries { request_id: 9, range: range(), bytes: Bytes::from_static(b"e") }.into(),
            "26 0900000000000000 01000000 61 00000000 01000000 65".into(),
        ),
    ];
    golden.into()
}

#[test]
fn message_encoding_is_stable() {
    for (message, golden) in all() {
        let bytes = message.to_bytes();
        let written = hex(&bytes);
        assert_eq!(written, format!("01{golden}").replace(' ', ""), "{message:?}");
        assert_eq!(Message::from_bytes(bytes.clone()).as_ref(), Ok(&message));
        for length in 0..bytes.len() {
            assert!(Message::from_bytes(bytes.slice(..length)).is_err(), "{message:?} cut to {length}");
        }
    }
    let unknown = [&[2, 4, 7, 0, 0, 0][..], &[1, 6, 0, 0, 0, 0], &[1, 21], &[1, 39], &[1, 0], &[1, 48], &[]];
    assert!(unknown.into_iter().all(|bytes| Message::from_bytes(Bytes::copy_from_slice(bytes)).is_err()));
}

#[test]
fn corrupt_message_is_rejected_or_canonical() {
    let mut rng = Rng::new(1);
    let all = all();
    let mut rejected = 0;
    for _ in 0..100_000 {
        let (message, _) = rng.pick(&all).expect("there are some");
        let mut bytes = message.to_bytes().to_vec();
        for _ in 0..rng.between(1, 4) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = [rng.next_u64() as u8, 0, 0xff][rng.below(3) as usize];
        }
        match Message::from_bytes(bytes.clone().into()) {
            // The encoding is canonical.
            Ok(message) => assert_eq!(message.to_bytes(), bytes),
            Err(_) => rejected += 1,
        }
    }
    assert!((10_000..90_000).contains(&rejected), "{rejected} of 100000 are refused");
}
