//! One side of a comparison: a connection to the origin or to the target, and the keys that it reads.

use crate::import::remap::number;
use crate::load::plan::{Command, to_command};
use client::connection::Connection;
use client::retry::{Failure, retry};
use resp::{ErrorKind, Frame};
use std::ops::RangeInclusive;

/// The next cursor unless the scan has ended, and the keys of one page.
type Page = (Option<Vec<u8>>, Vec<Vec<u8>>);

/// A connection to one server.
pub struct Side {
    connection: Connection,
    address: String,
}

/// A key as one side has it.
#[derive(Debug, Default)]
pub struct Version {
    /// The key's DUMP payload, if the key exists.
    pub dump: Option<Vec<u8>>,
    /// Whether DUMP was refused for lack of memory.
    pub is_too_large: bool,
    /// The key's expiry time in Unix milliseconds, if it has one. Old servers report only the remaining TTL,
    /// so the time is known only as a range.
    pub expires_within: Option<RangeInclusive<u64>>,
    /// The server's time in Unix milliseconds, just after the key's TTL was read.
    pub read_at: u64,
}

impl Side {
    /// Uses a connection to `address`.
    pub fn new(connection: Connection, address: &str) -> Self {
        Self { connection, address: address.into() }
    }

    /// The databases that have keys.
    pub fn used_databases(&mut self) -> Result<Vec<u64>, String> {
        let reply = self.connection.execute(&[b"INFO", b"keyspace"])?;
        let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        Ok(text.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok()).collect())
    }

    /// Whether the server has a database of this number.
    pub fn has_database(&mut self, database: u64) -> Result<bool, String> {
        match self.connection.execute(&[b"SELECT", database.to_string().as_bytes()]) {
            // The number is out of range, or the server belongs to a Redis Cluster.
            Err(failure) if failure.is(ErrorKind::Other) => Ok(false),
            selected => Ok(selected.map(|_| true)?),
        }
    }

    /// Reads one page of a scan.
    pub fn scan(&mut self, database: u64, cursor: &[u8], options: &[&[u8]]) -> Result<Page, String> {
        let scan = to_command(&[&[&b"SCAN"[..], cursor, b"COUNT", b"1000"], options].concat());
        let replies = self.query(database, vec![scan])?;
        let Some([Frame::Bulk(next), Frame::Array(keys)]) = replies[0].elements() else {
            return Err(format!("{} gave no page of keys for SCAN", self.address));
        };
        let keys = keys.iter().filter_map(Frame::as_bytes).map(<[u8]>::to_vec).collect();
        Ok(((next != b"0").then(|| next.clone()), keys))
    }

    /// Returns the `keys` that don't exist on this server.
    pub fn missing_keys(&mut self, database: u64, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, String> {
        let replies = self.query(database, keys.iter().map(|key| to_command(&[b"EXISTS", key])).collect())?;
        Ok(keys
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| *reply == Frame::Integer(0))
            .map(|it| it.0)
            .collect())
    }

    /// The present versions of some keys.
    pub fn read(&mut self, database: u64, keys: &[Vec<u8>]) -> Result<Vec<Version>, String> {
        let time = || [to_command(&[b"TIME"])].into_iter();
        let each = |name: &'static [u8]| keys.iter().map(move |key| to_command(&[name, key]));
        let mut replies =
            self.query(database, time().chain(each(b"PTTL")).chain(time()).chain(each(b"DUMP")).collect())?;
        let dumps = replies.split_off(keys.len() + 2);
        let (Some(before), Some(after)) = (milliseconds(&replies[0]), milliseconds(&replies[keys.len() + 1]))
        else {
            return Err(format!("{} gave no time for TIME", self.address));
        };
        let version = |(dump, left): (Frame, &Frame)| Version {
            is_too_large: dump.error().is_some(),
            dump: if let Frame::Bulk(dump) = dump { Some(dump) } else { None },
            expires_within: match left {
                Frame::Integer(left @ 0..) => Some(before + *left as u64..=after + *left as u64),
                _ => None,
            },
            read_at: after,
        };
        Ok(dumps.into_iter().zip(&replies[1..]).map(version).collect())
    }

    /// Sends reads to a database, and repeats them after a transient error reply.
    fn query(&mut self, database: u64, mut commands: Vec<Command>) -> Result<Vec<Frame>, String> {
        commands.insert(0, to_command(&[b"SELECT", database.to_string().as_bytes()]));
        let Self { connection, address } = self;
        Ok(retry(|_| {
            let broken = |error| Failure::permanent(Failure::broken(address, &error).message);
            let mut replies = connection.call_all(&commands).map_err(broken)?;
            // A refused DUMP concerns only its key.
            match replies
                .iter()
                .filter_map(Frame::error)
                .find(|error| !ErrorKind::of(error).is_out_of_memory())
            {
                Some(error) => Err(Failure::answered(address, &error)),
                None => Ok(replies.split_off(1)),
            }
        })?)
    }
}

/// The Unix time in a reply of TIME.
fn milliseconds(reply: &Frame) -> Option<u64> {
    let [seconds, microseconds] = reply.elements()? else { return None };
    Some(number(seconds.as_bytes()?)? * 1000 + number(microseconds.as_bytes()?)? / 1000)
}
