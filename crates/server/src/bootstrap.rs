//! Bootstrap: before its engine runs, a node opens its store and determines its cluster. With an empty
//! directory, the node creates a cluster or joins one. Entry points: `bootstrap_engine` and
//! `watch_membership`.

/// The guard against creating a second cluster at a member's address.
mod claims;
/// Finding members that have moved.
mod discovery;
/// The peer port until the node has a cluster.
mod early_peers;
/// Forming a cluster from `--initial-members`.
mod initial_members;

use crate::config::Settings;
use crate::disk::{self, RealDisk};
use crate::engine::Engine;
use crate::handshake::Identity;
use crate::host::Host;
use crate::join::{self, Admission};
use crate::loading::{self, EarlyClient};
use crate::logging;
use crate::peers;
use crate::ports;
use crate::serve::Ports;
use node::Node;
use node::api::{Addresses, JoinRequest, PeerAddress};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::rc::Rc;
use storage::{Op, Recovery, Store};
use tokio::sync::watch;
use tokio::task::spawn_local;

/// The length of a new directory's first segment, which holds little more than the node's identity.
const FIRST_SEGMENT_BYTES: u64 = 256 << 10;
/// For this long, a joining node leaves incoming peer connections waiting. Otherwise it would turn the peers
/// away just before it starts.
const QUICK_JOIN: base::Duration = base::Duration::from_secs(1);
/// The disk reserve is an eighth of the space that the node can use, within these bounds.
const RESERVE_BYTES: RangeInclusive<u64> = 256 << 10..=64 << 20;
/// A starting node logs its progress each time that it has checked this many segments of its log.
const SEGMENTS_PER_REPORT: usize = 32;

fn open_store(settings: &Settings, segment_bytes: u64) -> Result<(Store<RealDisk>, Recovery), String> {
    let space = settings.dirs.iter().filter_map(|dir| disk::usable_bytes(dir)).min().unwrap_or(u64::MAX);
    let options = storage::Options {
        // Segments are preallocated, so long segments would leave a small disk no space for snapshots.
        segment_bytes: segment_bytes.min((space / 16).max(FIRST_SEGMENT_BYTES).next_power_of_two() / 2),
        reserve_bytes: (space / 8).clamp(*RESERVE_BYTES.start(), *RESERVE_BYTES.end()),
        salt: crate::random::u64() as u32,
        progress: Some(report_log_check),
        ..storage::Options::default()
    };
    let disks = settings.dirs.iter().map(RealDisk::new).collect();
    let (store, recovery) = Store::open(disks, options).map_err(|error| error.to_string())?;
    for note in &recovery.warnings {
        tracing::warn!("{note}");
    }
    Ok((store, recovery))
}

fn report_log_check(done: usize, segments: usize) {
    if done > 0 && done.is_multiple_of(SEGMENTS_PER_REPORT) {
        tracing::info!("checking the log: {done} of {segments} segments");
    }
}

/// The state of a node once it belongs to a cluster.
pub(crate) struct Bootstrapped {
    pub store: Store<RealDisk>,
    pub recovery: Recovery,
    pub identity: Identity,
    pub addresses: Addresses,
    pub peers: Vec<PeerAddress>,
    pub early: Vec<EarlyClient>,
}

/// Bootstraps the first engine from its settings. The other engines join through the first.
pub(crate) async fn bootstrap_engine(
    host: &Host,
    number: u16,
    settings: &mut Settings,
    ports: &Ports,
) -> Result<Bootstrapped, String> {
    if number == 1 {
        let node_state = bootstrap(settings, ports, host.client_capacity).await?;
        let Identity { cluster, node } = node_state.identity;
        logging::banner(settings, &node_state.addresses, cluster, node.0);
        if let Some(tls) = &settings.tls {
            tls.set_advertised(&node_state.addresses.client);
        }
        host.first
            .send_replace(Some((cluster, PeerAddress { node, address: node_state.addresses.peer.clone() })));
        return Ok(node_state);
    }
    let first = host.first.subscribe().wait_for(Option::is_some).await.ok().and_then(|first| first.clone());
    let (cluster, first) = first.ok_or("the first engine has ended")?;
    settings.join = vec![first.address.clone()];
    settings.node.host = Some(first);
    let node_state = bootstrap(settings, ports, host.client_capacity).await?;
    if node_state.identity.cluster != cluster {
        let dir = settings.dirs[0].display();
        return Err(format!(
            "{dir} belongs to another cluster than the directory that it lies in: move it away"
        ));
    }
    tracing::info!("node {}, for clients at {}", node_state.identity.node, node_state.addresses.client);
    Ok(node_state)
}

/// Opens the store, then resumes, creates or joins a cluster.
async fn bootstrap(settings: &Settings, ports: &Ports, clients_max: usize) -> Result<Bootstrapped, String> {
    // A new directory gets a short segment and is reopened once it has an identity, so that no large segment
    // is allocated and read before that.
    let is_new = settings.dirs.iter().all(|dir| disk::is_new(dir));
    let (store, recovery) =
        open_store(settings, if is_new { FIRST_SEGMENT_BYTES } else { settings.segment_bytes })?;
    let cluster = recovery.identity.as_ref().map(|identity| identity.cluster);
    let (plan, early) = with_early_clients(ports, clients_max, plan(settings, ports, cluster)).await;
    let plan = plan.inspect_err(|_| {
        // A rejected secondary engine removes its new directories, or every later start would expect that
        // engine.
        if is_new && settings.node.host.is_some() {
            settings.dirs.iter().for_each(|dir| _ = std::fs::remove_dir_all(dir));
        }
    })?;
    match plan {
        Plan::Resume(addresses) => Bootstrapped::new(store, recovery, addresses, Vec::new(), early),
        Plan::Create(addresses, cluster) => {
            let config = node::Config { addresses: addresses.clone(), ..settings.node.clone() };
            let (store, recovery) = write_identity(settings, store, Node::bootstrap(&config, cluster))?;
            Bootstrapped::new(store, recovery, addresses, Vec::new(), early)
        }
        Plan::Join(addresses, Admission { cluster, node, peers }) => {
            let (store, recovery) = write_identity(settings, store, Node::join(cluster, node, &peers))?;
            tracing::info!("this is node {node} of cluster {cluster:032x} from now on");
            claims::clear_decision(&settings.dirs[0]);
            Bootstrapped::new(store, recovery, addresses, peers, early)
        }
    }
}

/// How a node starts, and at which addresses.
enum Plan {
    /// As the member that its directory belongs to.
    Resume(Addresses),
    /// As the first member of a new cluster with this id.
    Create(Addresses, u128),
    /// As a new member, which a cluster has admitted.
    Join(Addresses, Admission),
}

/// Decides how to start. `cluster` is the cluster that the directory belongs to, if any.
async fn plan(settings: &Settings, ports: &Ports, cluster: Option<u128>) -> Result<Plan, String> {
    if cluster.is_none() && !settings.join.is_empty() {
        return request_join(settings, ports, &settings.join).await;
    }
    if cluster.is_none() && !settings.node.initial_members.is_empty() {
        return initial_members::plan(settings, ports).await;
    }
    let [client, peer, http] = ports.numbers;
    let addresses = settings.addresses(client, peer, http, own_address(settings).await);
    let claimant = match cluster {
        Some(cluster) => claims::read_decision(&settings.dirs[0], cluster, &addresses.peer)?,
        // Without a secret a node is local, and starts at once; a claim is then handled when it comes.
        None if settings.secret.is_some() => claims::listen(settings, ports).await?,
        None => None,
    };
    match (claimant, cluster) {
        (Some(claimant), _) => request_join(settings, ports, &[claimant]).await,
        (None, Some(_)) => Ok(Plan::Resume(addresses)),
        (None, None) => Ok(Plan::Create(addresses, crate::random::u128())),
    }
}

/// Starts the tasks that keep a running node in its cluster.
pub(crate) async fn watch_membership(engine: Rc<Engine<Node>>, settings: Settings) {
    engine.links().address.replace(settings.node.addresses.peer.clone());
    for hint in settings.member_hints() {
        spawn_local(discovery::probe(engine.clone(), hint.clone()));
        spawn_local(discovery::invite(engine.clone(), hint.clone()));
    }
    if settings.node.guesses_address {
        spawn_local(discovery::watch_own_address(engine.clone()));
    }
    claims::guard(engine, settings).await;
}

impl Bootstrapped {
    fn new(
        store: Store<RealDisk>,
        recovery: Recovery,
        addresses: Addresses,
        peers: Vec<PeerAddress>,
        early: Vec<EarlyClient>,
    ) -> Result<Self, String> {
        let identity = recovery
            .identity
            .as_ref()
            .ok_or("the directory has no identity, although one was just written")?;
        let identity = Identity { cluster: identity.cluster, node: identity.node };
        Ok(Self { store, recovery, identity, addresses, peers, early })
    }
}

/// Answers clients with LOADING while `work` is under way.
async fn with_early_clients<T>(
    ports: &Ports,
    clients_max: usize,
    work: impl Future<Output = T>,
) -> (T, Vec<EarlyClient>) {
    let (done, started) = watch::channel(false);
    let why = "sihai is starting: it waits for its cluster to let it join";
    let working = async {
        let result = work.await;
        done.send_replace(true);
        result
    };
    tokio::join!(working, loading::reply_loading(&ports.client, clients_max, why, started))
}

/// Asks the members at `targets` to admit this node.
async fn request_join(settings: &Settings, ports: &Ports, targets: &[String]) -> Result<Plan, String> {
    let nonce = join::nonce(&settings.dirs[0]).map_err(|error| error.to_string())?;
    tracing::info!("asking {} to join", targets.join(", "));
    let [client, peer, http] = ports.numbers;
    let host = settings.node.host.as_ref().map(|host| host.node);
    let request = |local| JoinRequest {
        zone: settings.node.zone.clone(),
        nonce,
        addresses: settings.addresses(client, peer, http, local),
        host,
    };
    // Tells nodes that want to join through this node that this node has no cluster either.
    let answering = async {
        tokio::time::sleep(QUICK_JOIN).await;
        let mut peers = early_peers::EarlyPeers::default();
        loop {
            peers.next(settings, ports).await;
        }
    };
    let reply = tokio::select! {
        reply = join::join_cluster(targets, settings, request) => reply,
        never = answering => never,
    };
    let (admission, addresses) = reply.map_err(|error| error.to_string())?;
    Ok(Plan::Join(addresses, admission))
}

/// Writes the initial operations into a store that has no identity, or the identity of an abandoned cluster,
/// and reopens the store.
fn write_identity(
    settings: &Settings,
    mut store: Store<RealDisk>,
    ops: Vec<Op>,
) -> Result<(Store<RealDisk>, Recovery), String> {
    store.write_first(&ops).map_err(|error| format!("the node's identity can't be written: {error}"))?;
    drop(store);
    join::remove_nonce(&settings.dirs[0]);
    initial_members::remove_promise(&settings.dirs[0]);
    open_store(settings, settings.segment_bytes)
}

/// This machine's address as the join targets, or other hosts, see it. Only relevant when a wildcard address
/// is bound.
async fn own_address(settings: &Settings) -> IpAddr {
    let bound = settings.client.ip();
    if settings.advertise.is_some() || !bound.is_unspecified() {
        return bound;
    }
    let mut towards = None;
    if let Some(target) = settings.member_hints().next() {
        towards = peers::resolve(target).await.ok().and_then(|found| found.first().copied());
    }
    let address = ports::reachable(towards, bound);
    tracing::info!("advertising this node at {address}; override that with --advertise");
    address
}
