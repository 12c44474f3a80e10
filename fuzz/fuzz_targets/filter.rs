//! A filter's dump and the header of its BF.SCANDUMP, changed by the input: a filter that loads contains what
//! is added to it.
#![no_main]

use base::database::filters::{FilterEdit, FilterError, FilterOptions};
use base::database::{Database, Expiry, Filters};
use base::{DatabaseId, UnixMillis};
use keyspace::rdb::{DUMP_FOOTER_BYTES, seal};
use keyspace::{Keyspace, View};
use libfuzzer_sys::fuzz_target;

/// Random bytes would hardly ever be a filter, so the input says which bits of a valid one to flip.
fn flipped(valid: &[u8], flips: &[u8]) -> Vec<u8> {
    flips.iter().enumerate().map(|(at, flip)| flip ^ valid.get(at).unwrap_or(&0)).collect()
}

fn add_items(view: &mut View<'_>, key: &[u8]) {
    for item in [b"a", b"b", b"c"].map(|item| [key, item].concat()) {
        if let Ok(Ok(()) | Err(FilterError::Exists)) = view.filter_edit(key, FilterEdit::Add(&item)) {
            assert!(matches!(view.filter(key), Ok(Some(filter)) if filter.contains(&item)));
        }
    }
}

fuzz_target!(|input: (u16, &[u8])| {
    let (cursor, flips) = input;
    let mut keyspace = Keyspace::new([1, 2]);
    keyspace.set_revision(base::Revision(1));
    let mut view = keyspace.database(DatabaseId(1), UnixMillis(1));
    let options = FilterOptions { error_rate: 0.01, capacity: 2, expansion: 2, is_scaling: true };
    let _ = view.filter_edit(b"valid", FilterEdit::Create(options));
    add_items(&mut view, b"valid");
    let (Ok(Some(filter)), Some(dump)) = (view.filter(b"valid"), view.dump(b"valid")) else {
        panic!("the filter exists")
    };
    let (first, header) = filter.chunk(0);
    let _ = view.filter_edit(b"loaded", FilterEdit::Load(first, &flipped(&header, flips)));
    let _ = view.filter_edit(b"loaded", FilterEdit::Load(cursor.into(), &flips[..flips.len() % 16]));
    add_items(&mut view, b"loaded");
    let dump = seal(flipped(&dump[..dump.len() - DUMP_FOOTER_BYTES], flips));
    if view.restore(b"restored", &dump, Expiry::Clear).is_ok() {
        add_items(&mut view, b"restored");
    }
});
