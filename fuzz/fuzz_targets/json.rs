//! Documents as text and as CBOR: a value that parses survives formatting and parsing.
#![no_main]

use base::database::documents::{DEPTH_MAX, Node};
use libfuzzer_sys::fuzz_target;

fn depth(node: &dyn Node) -> usize {
    node.children().map(|(_, child)| 1 + depth(child)).max().unwrap_or(0)
}

fuzz_target!(|bytes: &[u8]| {
    for value in [json::parse(bytes), json::cbor::decode(bytes)].into_iter().flatten() {
        assert!(depth(&value) <= DEPTH_MAX);
        assert_eq!(json::parse(&json::to_text(&value)), Ok(value));
    }
});
