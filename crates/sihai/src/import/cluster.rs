//! The masters of a Redis Cluster, found through any of its nodes.
//!
//! Masters are copied independently, which is exact only while no slot moves. Both copies could miss a
//! migrating key, or the old master's stream could delete the key after the new master's stream has restored
//! it. So the slots are checked until the import ends.

use crate::origin::Origin;
use base::Slot;
use client::connection::Connection;
use std::ops::RangeInclusive;

const SLOTS: usize = 16_384;

/// The hash slots of one master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots(Vec<RangeInclusive<u16>>);

impl Slots {
    /// Whether the master owns this slot.
    pub fn contains(&self, slot: Slot) -> bool {
        self.0.iter().any(|range| range.contains(&slot.number()))
    }
}

/// A master that owns slots.
#[derive(Clone, Debug)]
pub struct Master {
    /// The master's address and credentials.
    pub origin: Origin,
    /// The master's slots when the import began.
    pub slots: Slots,
    id: String,
}

/// One line of CLUSTER NODES.
#[derive(Debug, PartialEq, Eq)]
struct Line {
    id: String,
    address: String,
    is_myself: bool,
    is_master: bool,
    slots: Slots,
    is_migrating: bool,
}

/// The masters of the cluster that `origin` belongs to, each checked to be reachable; `None` if it is no
/// cluster node.
pub fn masters(origin: &Origin, connection: &mut Connection) -> Result<Option<Vec<Master>>, String> {
    // Ask HELLO first, which every user may send. CLUSTER NODES alone would mislead: a Sihai node answers it
    // too, although it serves all keys.
    let hello = connection.call(&[b"HELLO", b"2"]).map_err(|error| origin.connection_error(&error))?;
    let mut fields = hello.elements().unwrap_or_default().as_chunks::<2>().0.iter();
    let mode = fields.find(|pair| pair[0].as_bytes() == Some(b"mode")).and_then(|pair| pair[1].as_bytes());
    if mode.is_some_and(|mode| mode != b"cluster") {
        return Ok(None);
    }
    let lines = match nodes(origin, connection)? {
        Ok(lines) => lines,
        Err(_) if mode.is_none() => return Ok(None),
        Err(rejection) => {
            return Err(format!(
                "{} is a node of a Redis Cluster and doesn't list the masters: {rejection}. The user needs the right to CLUSTER NODES",
                origin.address
            ));
        }
    };
    let owners = lines.into_iter().filter(|line| line.is_master && !line.slots.0.is_empty());
    let masters: Vec<Master> = owners
        .map(|line| {
            // A node may not know its own address, or know one that isn't reachable from here.
            let address = if line.is_myself { origin.address.clone() } else { line.address };
            Master { origin: Origin { address, ..origin.clone() }, slots: line.slots, id: line.id }
        })
        .collect();
    if masters.is_empty() {
        return Err(format!("{} is a node of a Redis Cluster in which no master has slots", origin.address));
    }
    check(&masters).map_err(|error| format!("{error}. Nothing was imported"))?;
    Ok(Some(masters))
}

/// The number of slots that none of these masters owns.
pub fn unassigned(masters: &[Master]) -> usize {
    let ranges = masters.iter().flat_map(|master| &master.slots.0);
    SLOTS.saturating_sub(ranges.map(|range| range.len()).sum())
}

/// Checks that every master answers and owns the slots that it had at the start.
pub fn check(masters: &[Master]) -> Result<(), String> {
    masters.iter().try_for_each(|master| master.change()?.map_or(Ok(()), Err))
}

impl Master {
    /// Describes how the master's role or slots have changed, if they have. Fails if it can't be queried.
    pub fn change(&self) -> Result<Option<String>, String> {
        let address = &self.origin.address;
        let query_failed =
            |error| format!("a master of the Redis Cluster can't be asked for its slots: {error}");
        let mut connection = self.origin.connect().map_err(|failure| query_failed(failure.message))?;
        let lines = nodes(&self.origin, &mut connection).map_err(query_failed)?;
        let lines = lines.map_err(|rejection| query_failed(format!("{address} answers: {rejection}")))?;
        Ok(match lines.iter().find(|line| line.is_myself && line.is_master && line.id == self.id) {
            None => {
                Some(format!("{address} isn't the master that the Redis Cluster named: there was a failover"))
            }
            Some(line) if line.is_migrating || line.slots != self.slots => Some(resharded(address)),
            Some(_) => None,
        })
    }
}

/// The error for a master whose slots move.
pub fn resharded(address: &str) -> String {
    format!(
        "slots of the Redis Cluster are moving to or from {address}, and no exact copy can be made until that is over"
    )
}

/// Sends CLUSTER NODES. The inner error is the server's error reply.
fn nodes(origin: &Origin, connection: &mut Connection) -> Result<Result<Vec<Line>, String>, String> {
    let reply = connection.call(&[b"CLUSTER", b"NODES"]).map_err(|error| origin.connection_error(&error))?;
    if let Some(error) = reply.error() {
        return Ok(Err(error.into_owned()));
    }
    let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
    let lines: Option<Vec<Line>> = text.lines().map(parse).collect();
    Ok(lines.ok_or_else(|| "its reply to CLUSTER NODES has an unknown form".into()))
}

/// Parses a line of CLUSTER NODES: `id ip:port@bus[,hostname] flags master ping pong epoch link slot…`
fn parse(line: &str) -> Option<Line> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [id, address, flags, _, _, _, _, _, slots @ ..] = &fields[..] else { return None };
    let (host, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let has = |wanted: &str| flags.split(',').any(|flag| flag == wanted);
    // A slot in migration is listed again in brackets.
    let (migrating, owned): (Vec<&str>, Vec<&str>) = slots.iter().partition(|word| word.starts_with('['));
    let range = |word: &&str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    Some(Line {
        id: id.to_string(),
        address,
        is_myself: has("myself"),
        is_master: has("master"),
        slots: Slots(owned.iter().map(range).collect::<Option<_>>()?),
        is_migrating: !migrating.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_cluster_nodes_are_read() {
        let line = parse("a ::1:7000@17000,host,shard-id=b myself,master - 0 0 1 connected 0-5 9 [9->-c]");
        let expected = Line {
            id: "a".into(),
            address: "[::1]:7000".into(),
            is_myself: true,
            is_master: true,
            slots: Slots(vec![0..=5, 9..=9]),
            is_migrating: true,
        };
        assert_eq!(line, Some(expected));
        let replica = parse("b 127.0.0.1:7001 slave a 0 0 1 connected").expect("Redis 3 writes this");
        assert_eq!((replica.address.as_str(), replica.is_master), ("127.0.0.1:7001", false));
        assert_eq!(parse("OK"), None);
    }
}
