//! The marker: a key in the target that exists while a running server is imported, and stays if that import
//! doesn't complete.
//!
//! Every batch of followed changes also writes its number to the marker, so the importer can tell whether an
//! unanswered batch took effect (`link`). A marker that an earlier import has left shows that the target may
//! hold keys which the origin has deleted since.

use super::DbMapping;
use super::link::Link;
use super::modes::Databases;
use crate::load::plan::{Command, to_command};
use crate::load::sender::Target;
use resp::Frame;

/// How the names of markers begin.
const PREFIX: &str = "sihai-import:marker:";
/// A marker that no import has written for 30 days expires.
const TTL_MS: &[u8] = b"2592000000";

/// The marker of the import from one server.
#[derive(Clone, Debug)]
pub struct Marker {
    /// The marker's database: the last consistent one of the first sixteen, which an origin is least likely
    /// to use.
    pub database: u64,
    /// The key, which names the origin and the selected databases.
    pub key: Vec<u8>,
    /// An id that distinguishes this import from an earlier or a concurrent import.
    run: String,
}

impl Marker {
    /// One marker for each of the `masters` behind the address `origin`. There is none if the user may not
    /// list the target's databases.
    pub fn all_of(origin: &str, masters: usize, mapping: DbMapping, databases: &Databases) -> Vec<Self> {
        let Some(database) = databases.last_consistent() else { return Vec::new() };
        let [only, into] =
            [mapping.only, mapping.into].map(|number| number.map_or("all".into(), |it| it.to_string()));
        let run = format!("{}-{}", server::clock::wall().0, std::process::id());
        let key = |master| format!("{PREFIX}{origin}:{only}:{into}:{master}").into_bytes();
        (0..masters).map(|master| Self { database, key: key(master), run: run.clone() }).collect()
    }

    /// The marker's value after the batch with this number.
    pub fn value(&self, batch: u64) -> Vec<u8> {
        format!("{}:{batch}", self.run).into_bytes()
    }

    /// The command that records the batch with this number.
    pub fn set_command(&self, batch: u64) -> Command {
        to_command(&[b"SET", &self.key, &self.value(batch), b"PX", TTL_MS])
    }
}

/// Whether a key of the target is the marker of any import.
pub fn is_marker(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes())
}

/// Whether an earlier import has left one of these markers, and the `copied` databases still have keys.
pub fn has_stale_copy(target: &Target, markers: &[Marker], copied: &[u64]) -> bool {
    let mut link = Link::new(target);
    // A user who may not read a marker can't have written it.
    let mut count = |database, command: &[&[u8]]| match link.read(database, to_command(command)) {
        Ok(Frame::Integer(count)) => count,
        _ => 0,
    };
    let left: i64 = markers.iter().map(|marker| count(marker.database, &[b"EXISTS", &marker.key])).sum();
    let own = |database: u64| if markers[0].database == database { left } else { 0 };
    left > 0 && copied.iter().any(|database| count(*database, &[b"DBSIZE"]) > own(*database))
}

/// Deletes the markers of an import that is complete.
pub fn remove(target: &Target, markers: &[Marker]) {
    let mut link = Link::new(target);
    for Marker { database, key, .. } in markers {
        // Repeating a DEL is harmless. A marker that stays only makes the next import warn.
        _ = link.read(*database, to_command(&[b"DEL", key]));
    }
}
