//! What a node's copy of the available databases comes to, for checkers that compare copies: no log tells them when two are to be equal,
//! so everything is looked at that could differ.

use crate::machine::Machine;
use crate::meta::databases::is_available;
use crate::node::{Copy, Node};
use base::database::{Database, Direction, Kind, ScanPosition};
use base::{DatabaseId, Range, UnixMillis};
use bytes::Bytes;
use crdt::Census;
use std::collections::BTreeMap;

/// The copy of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rumoured {
    /// What it has seen and what it has, as it would tell another node.
    pub told: Bytes,
    /// What commands read, by database and key.
    pub shown: BTreeMap<(DatabaseId, Vec<u8>), Shown>,
    /// What it takes.
    pub census: Census,
}

/// What commands read under one key, without what copies may differ in: the order of what has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The type.
    pub kind: Kind,
    /// When it expires.
    pub until: Option<UnixMillis>,
    /// Its fields or members in words, sorted.
    pub parts: Vec<String>,
}

impl Node {
    /// What this node's copy of the available databases comes to, if it is there. Reads everything.
    pub fn rumoured(&mut self) -> Option<Rumoured> {
        let own = self.view.own.0 as usize;
        let replica = self.replicas.get_mut(own).and_then(Copy::live);
        let replica = replica.filter(|replica| replica.serves() && !replica.machine.is_concluding())?;
        let (store, notes) = replica.machine.copy()?;
        store.check(notes);
        let (_, told) = store.extract(&Range::WHOLE, usize::MAX, notes);
        let census = store.census();
        Some(Rumoured { told, shown: shown(&mut replica.machine), census })
    }
}

fn shown(machine: &mut Machine) -> BTreeMap<(DatabaseId, Vec<u8>), Shown> {
    let (mut all, now) = (BTreeMap::new(), machine.time);
    let Some(keyspace) = machine.keyspace_mut() else { return all };
    for id in keyspace.database_ids().into_iter().filter(|id| is_available(*id)) {
        let database = keyspace.database(id, now);
        let mut keys = Vec::new();
        let mut next = Some(ScanPosition::default());
        while let Some(from) = next {
            next = database.scan(from, 1_000, &mut |key, kind| keys.push((key.to_vec(), kind)));
        }
        for (key, kind) in keys {
            let until = database.expires_at(&key).flatten();
            let parts = parts(&database, &key);
            all.insert((id, key), Shown { kind, until, parts });
        }
    }
    all
}

fn parts(database: &dyn Database, key: &[u8]) -> Vec<String> {
    let now = database.now();
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let mut parts = Vec::new();
    if let Ok(Some(value)) = database.string(key) {
        parts.push(text(value));
    } else if let Ok(Some(hash)) = database.hash(key) {
        hash.walk(now, &mut |field, value| {
            let due = hash.expires_at(field, now).flatten();
            parts.push(format!("{}={} until {due:?}", text(field), text(value)));
            true
        });
    } else if let Ok(Some(set)) = database.set(key) {
        set.walk(&mut |member| {
            parts.push(text(member));
            true
        });
    } else if let Ok(Some(set)) = database.sorted_set(key) {
        set.walk(0, Direction::Forward, &mut |member, score| {
            parts.push(format!("{}={score:?}", text(member)));
            true
        });
    }
    parts.sort_unstable();
    parts
}
