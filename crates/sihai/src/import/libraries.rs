//! The function libraries of a server.

use crate::query::field;
use client::connection::Connection;
use std::collections::BTreeSet;

/// The source code of each library. `None` if the server doesn't list its libraries.
pub fn sources(connection: &mut Connection) -> Option<BTreeSet<Vec<u8>>> {
    let list = connection.call(&[b"FUNCTION", b"LIST", b"WITHCODE"]).ok()?;
    list.elements()?
        .iter()
        .map(|library| Some(field(library, "library_code")?.as_bytes()?.to_vec()))
        .collect()
}
