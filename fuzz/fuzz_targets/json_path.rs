//! A JSON path, and on the next line a document: every match is where its ranks lead.
#![no_main]

use base::database::documents::Node;
use json::path::{Alphabet, Path};
use libfuzzer_sys::fuzz_target;

const DEFAULT: &[u8] = br#"{"a":[1,2.5,{"a":"x","b":[[],null]}],"b":{"a":true,"":"a+"}}"#;

fuzz_target!(|bytes: &[u8]| {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let (path, document) = (lines.next().unwrap_or_default(), lines.next().unwrap_or(DEFAULT));
    let alphabet = if bytes.len() % 2 == 0 { Alphabet::Unicode } else { Alphabet::Ascii };
    let (Ok(path), Ok(document)) = (Path::parse(path, alphabet), json::parse(document)) else { return };
    let _ = path.select_parents(&document);
    let Ok(matches) = path.select(&document) else { return };
    assert!(matches.len() <= 1 || !path.is_singular());
    for found in matches {
        let node = found.at.iter().try_fold(&document as &dyn Node, |node, rank| node.child(*rank));
        assert!(node.is_some_and(|node| std::ptr::addr_eq(node, found.node)));
    }
});
