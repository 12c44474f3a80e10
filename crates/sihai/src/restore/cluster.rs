//! The commands that a restore sends to its cluster, other than the keys. All may be repeated, so they are
//! retried while a node is down or a shard elects a leader.

use super::databases::Destination;
use crate::cli::NodeArgs;
use crate::query;
use base::codec::Encode;
use catalog::backup::BackupChange;
use client::connection::{Connection, Credentials};
use client::retry::{Failure, retry};
use resp::Frame;
use status::json::{Database, Report};
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout for one reply.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster that is restored into.
pub(super) struct Cluster {
    address: String,
    credentials: Credentials,
    /// Its state before the restore.
    report: Report,
    connection: Option<(String, Connection)>,
}

impl Cluster {
    pub(super) fn connect(node: &NodeArgs) -> Result<Self, String> {
        let credentials = node.credentials()?;
        let mut cluster = Self {
            report: query::fetch_report(&node.addr, &credentials)?,
            address: node.addr.clone(),
            credentials,
            connection: None,
        };
        // A node that is starting gives a report, but doesn't know its databases yet.
        cluster.restore_note()?;
        cluster.report = query::fetch_report(&node.addr, &cluster.credentials)?;
        Ok(cluster)
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// The databases that were declared or had keys before the restore.
    pub(super) fn databases(&self) -> &[Database] {
        &self.report.databases
    }

    /// The client address through which a database is reached.
    pub(super) fn address_of(&self, database: Option<&Database>) -> String {
        let home = database.and_then(|database| database.node).filter(|home| *home != self.report.node);
        let node = self.report.nodes.iter().find(|node| Some(node.id) == home);
        node.map_or(&self.address, |node| &node.client).clone()
    }

    /// The number of keys in a database.
    pub(super) fn count_keys(&mut self, index: u32) -> Result<u64, String> {
        let database = self.databases().iter().find(|database| database.index == index);
        let (address, number) = (self.address_of(database), index.to_string());
        // Under `cluster-emulation yes`, a plain DBSIZE counts only the shards that its node leads.
        let count: &[&[&[u8]]] = match database.is_none_or(|database| database.mode == "consistent") {
            true => &[&[b"MULTI"], &[b"DBSIZE"], &[b"EXEC"]],
            false => &[&[b"DBSIZE"]],
        };
        let select: &[&[&[u8]]] = &[&[b"SELECT", number.as_bytes()]];
        let reply = self.call_at(&address, &[select, count].concat())?;
        match reply.elements().and_then(<[Frame]>::first).unwrap_or(&reply) {
            Frame::Integer(keys) => Ok(*keys as u64),
            _ => Err(format!("{address} didn't count the keys of database {index}")),
        }
    }

    /// The note of a restore that hasn't ended.
    pub(super) fn restore_note(&mut self) -> Result<Option<String>, String> {
        let reply = self.call(&[b"SIHAI", b"RESTORE", b"NOTE"])?;
        Ok(reply.as_bytes().map(|note| String::from_utf8_lossy(note).into_owned()))
    }

    /// Raises the revisions of all shards, and of the local groups that get keys.
    pub(super) fn raise_revisions(&mut self, floor: u64, destinations: &[Destination]) -> Result<(), String> {
        let shards = (1..=self.report.shards).map(|shard| (self.address.clone(), shard));
        let locals = destinations.iter().map(|destination| (destination.address.clone(), 0));
        let floor = floor.to_string();
        for (address, shard) in shards.chain(locals).collect::<BTreeSet<_>>() {
            let shard = shard.to_string();
            self.call_at(
                &address,
                &[&[b"SIHAI", b"RESTORE", b"REVISIONS", shard.as_bytes(), floor.as_bytes()]],
            )?;
        }
        Ok(())
    }

    pub(super) fn change(&mut self, change: &BackupChange) -> Result<(), String> {
        self.call(&[b"SIHAI", b"RESTORE", b"CATALOG", &change.to_bytes()]).map(drop)
    }

    pub(super) fn call(&mut self, args: &[&[u8]]) -> Result<Frame, String> {
        self.call_at(&self.address.clone(), &[args])
    }

    /// Sends commands one after the other, and returns the last reply.
    fn call_at(&mut self, address: &str, commands: &[&[&[u8]]]) -> Result<Frame, String> {
        retry(|_| {
            let mut connection = match self.connection.take() {
                Some((to, connection)) if to == address => connection,
                _ => Connection::to_node(address, &self.credentials, TIMEOUT).map_err(Failure::Transient)?,
            };
            let reply = commands.iter().try_fold(Frame::Null, |_, args| connection.execute(args))?;
            self.connection = Some((address.into(), connection));
            Ok(reply)
        })
    }
}
