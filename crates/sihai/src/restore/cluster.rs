//! The commands that a restore sends to its cluster, other than the keys. All of them are safe to repeat. So
//! they are retried, also through other nodes, while a node is down or a shard elects a leader.

use super::databases::{Contents, Destination};
use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use crate::load::evictions::Evictions;
use crate::query;
use base::codec::Encode;
use base::{NodeId, OrdMap, OrdSet, UnixMillis};
use catalog::backup::BackupChange;
use catalog::state::databases::Mode;
use client::connection::{Connection, Credentials};
use client::retry::{Failure, retry};
use resp::Frame;
use status::json::{Database, Report};
use std::time::{Duration, Instant};

/// The timeout for one reply.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster that is restored into.
pub(super) struct Cluster {
    /// The address that the user has named.
    address: String,
    gateways: Gateways,
    credentials: Credentials,
    /// The cluster's status before the restore. `reported_at` is the time when it was fetched.
    report: Report,
    reported_at: Instant,
    /// The number of keys that each node had evicted before the restore.
    evictions: Evictions,
    /// The open connections. They are kept, because they stay logged in when the users are restored.
    connections: OrdMap<Endpoint, Connection>,
}

impl Cluster {
    pub(super) fn connect(node: &NodeArgs) -> Result<Self, String> {
        let credentials = node.credentials()?;
        let report = query::fetch_report(&node.addr, &credentials)?;
        let named = Endpoint::named(&node.addr, &report);
        let mut cluster = Self {
            report,
            reported_at: Instant::now(),
            address: node.addr.clone(),
            gateways: Gateways::only(named.clone()),
            credentials,
            evictions: Evictions::default(),
            connections: OrdMap::new(),
        };
        // This waits for a node that is starting, which gives a report but doesn't know its databases yet. It
        // also fails early for a user who may not restore.
        cluster.call(&[b"SIHAI", b"RESTORE", b"NOTE"])?;
        cluster.report = named.report(&cluster.credentials)?;
        cluster.reported_at = Instant::now();
        cluster.gateways =
            Gateways::of_cluster(&Endpoint::named(&node.addr, &cluster.report), &cluster.credentials);
        cluster.evictions = Evictions::count(cluster.gateways.current(), &cluster.credentials);
        Ok(cluster)
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(super) fn has_id(&self, id: u128) -> bool {
        self.report.cluster == format!("{id:032x}")
    }

    /// The cluster's current time, by which its keys expire. It doesn't depend on this machine's wall clock.
    pub(super) fn now(&self) -> UnixMillis {
        UnixMillis(self.report.wall_ms).plus(self.reported_at.elapsed().as_millis() as u64)
    }

    /// The databases that were declared or had keys before the restore.
    pub(super) fn databases(&self) -> &[Database] {
        &self.report.databases
    }

    /// The nodes through which a database is written. A database that isn't consistent gets a single node,
    /// because no other node sees all writes at once: its `home`, or else the node that the user has named.
    pub(super) fn gateways_of(&self, is_consistent: bool, home: Option<u32>) -> Gateways {
        if is_consistent {
            return self.gateways.clone();
        }
        let Self { address, report, .. } = self;
        let member = |id| report.nodes.iter().find(|node| node.id == id);
        Gateways::only(match home.and_then(member).or_else(|| member(report.node)) {
            Some(node) => Endpoint::member(address, report, node),
            None => Endpoint::named(address, report),
        })
    }

    /// The number of keys in a database.
    pub(super) fn count_keys(
        &mut self,
        gateways: &Gateways,
        index: u32,
        is_consistent: bool,
    ) -> Result<u64, String> {
        // Under `cluster-emulation yes`, a plain DBSIZE counts only the shards that its node leads.
        let count: &[&[&[u8]]] =
            if is_consistent { &[&[b"MULTI"], &[b"DBSIZE"], &[b"EXEC"]] } else { &[&[b"DBSIZE"]] };
        let reply = self.call_in(gateways, index, count)?;
        match reply.elements().and_then(<[Frame]>::first).unwrap_or(&reply) {
            Frame::Integer(keys) => Ok(*keys as u64),
            _ => Err(format!("{} didn't count the keys of database {index}", gateways.current().address)),
        }
    }

    /// Whether a node that answers has evicted keys since the restore began.
    pub(super) fn has_evicted(&self) -> bool {
        self.evictions.further(self.gateways.current(), &self.credentials) > 0
    }

    /// Whether any node has keys that don't come from an interrupted restore into one of these databases.
    pub(super) fn has_live_keys(&self, contents: &[Contents]) -> bool {
        let reports = query::gather_reports(self.gateways.current(), &self.credentials);
        let mut databases = reports.iter().chain([&self.report]).flat_map(|report| &report.databases);
        // The other copies of a local database have the same number.
        let is_restored = |database: &Database| {
            database.nodes.len() <= 1
                && contents.iter().any(|it| it.index == database.index && it.record.is_some())
        };
        databases.any(|database| database.keys > 0 && !is_restored(database))
    }

    /// The mode that a destination has in this cluster. `Mode::Local` names the node that gets the keys.
    pub(super) fn mode_of(&self, destination: &Destination) -> Mode {
        match destination {
            Destination { is_consistent: true, .. } => Mode::Consistent,
            Destination { is_available: true, .. } => Mode::Available,
            Destination { home, .. } => Mode::Local(NodeId(home.unwrap_or(self.report.node))),
        }
    }

    /// Raises the revisions of all shards, and of the local groups that get keys.
    pub(super) fn raise_revisions(&mut self, floor: u64, destinations: &[Destination]) -> Result<(), String> {
        let raise = |this: &mut Self, gateways: &Gateways, shard: u32| {
            let (shard, floor) = (shard.to_string(), floor.to_string());
            this.call_via(
                gateways,
                &[&[b"SIHAI", b"RESTORE", b"REVISIONS", shard.as_bytes(), floor.as_bytes()]],
            )
        };
        for local in destinations.iter().filter(|it| !it.is_consistent) {
            raise(self, &local.gateways, 0)?;
        }
        // Repeat until no new shard appears: a child that was split off before its parent was raised has the
        // old revisions.
        let mut raised = OrdSet::new();
        loop {
            let shards = Vec::from_iter(self.current_shards()?.into_iter().filter(|it| raised.insert(*it)));
            if shards.is_empty() {
                return Ok(());
            }
            for shard in shards {
                raise(self, &self.gateways.clone(), shard)?;
            }
        }
    }

    fn current_shards(&mut self) -> Result<Vec<u32>, String> {
        let reply = self.call(&[b"SIHAI", b"STATUS"])?;
        let report =
            query::parse(&self.address, &String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()))?;
        Ok(report.groups.iter().chain(&self.report.groups).map(|it| it.group).filter(|it| *it > 0).collect())
    }

    pub(super) fn change(&mut self, change: &BackupChange) -> Result<(), String> {
        self.call(&[b"SIHAI", b"RESTORE", b"CATALOG", &change.to_bytes()]).map(drop)
    }

    pub(super) fn call(&mut self, args: &[&[u8]]) -> Result<Frame, String> {
        Ok(self.call_via(&self.gateways.clone(), &[args])?)
    }

    /// Like [`Self::call_via`], in a database.
    pub(super) fn call_in(
        &mut self,
        gateways: &Gateways,
        index: u32,
        commands: &[&[&[u8]]],
    ) -> Result<Frame, Failure> {
        let number = index.to_string();
        let select: &[&[&[u8]]] = &[&[b"SELECT", number.as_bytes()]];
        self.call_via(gateways, &[select, commands].concat())
    }

    /// Sends commands one after the other, and returns the last reply.
    pub(super) fn call_via(&mut self, gateways: &Gateways, commands: &[&[&[u8]]]) -> Result<Frame, Failure> {
        retry(|_| {
            let endpoint = gateways.current();
            let mut attempt = || {
                let mut connection = match self.connections.remove(endpoint) {
                    Some(connection) => connection,
                    None => gateways.connect(endpoint, &self.credentials, TIMEOUT)?,
                };
                let reply = commands.iter().try_fold(Frame::Null, |_, args| connection.execute(args))?;
                self.connections.insert(endpoint.clone(), connection);
                Ok(reply)
            };
            attempt().inspect_err(|_| gateways.pass_over(&endpoint.address))
        })
    }

    /// The memory that the data takes on the node that has the most.
    pub(super) fn largest_node_bytes(&self) -> u64 {
        let used =
            |report: &Report| report.groups.iter().flat_map(|it| &it.own).map(|it| it.memory_bytes).sum();
        query::gather_reports(self.gateways.current(), &self.credentials).iter().map(used).max().unwrap_or(0)
    }
}
