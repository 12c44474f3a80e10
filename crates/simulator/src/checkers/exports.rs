//! An export is a valid RDB file, and holds the cluster's state at one moment after its request.

use super::Violation;
use super::moments::{self, Moment};
use crate::history::History;
use crate::history::exports::Export;
use base::OrdMap;
use keyspace::rdb::file::{Item, Key, Reader};

/// Reads every file, and compares it with the history.
pub fn check(history: &History) -> Vec<Violation> {
    let all: Result<Vec<_>, _> = history.exports.iter().map(read).collect();
    let checked = all.and_then(|all| moments::check(history, &all));
    checked.err().map(|text| Violation::new("exports", text)).into_iter().collect()
}

fn read(Export { taken, file }: &Export) -> Result<Moment, String> {
    let mut keys = OrdMap::new();
    for key in read_keys(file).map_err(|error| format!("the file of {taken:?} ns: {error}"))? {
        if let Some(value) = keys.insert((key.database, key.key), key.value) {
            return Err(format!("a key is exported twice, first as {value:?}"));
        }
    }
    Ok(Moment::new(taken.clone(), &keys, |index| Some(index.into())))
}

/// The keys of an RDB file.
pub(super) fn read_keys(file: &[u8]) -> Result<Vec<Key>, String> {
    let (mut reader, mut keys) = (Reader::new(), Vec::new());
    reader.feed(file);
    reader.finish();
    while let Some(item) = reader.next_item().map_err(|error| error.to_string())? {
        if let Item::Key(key) = item {
            keys.push(key);
        }
    }
    Ok(keys)
}
