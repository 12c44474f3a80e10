//! The guard against a second cluster: a member that has lost its directory and is started without `--join`
//! would create a new, empty cluster.
//!
//! The member's former peers still dial its address; such a connection is a `Claim`. An empty node then joins
//! the peers' cluster in its old place. A node that has accepted data meanwhile exits, and stays down at this
//! address until an operator decides. The node stores its decision in a file, so that a crash doesn't undo
//! the decision.
//!
//! A recovered cluster never yields to a claim: an operator has given that cluster this address on purpose.

use super::early_peers::{EarlyPeer, EarlyPeers};
use crate::config::Settings;
use crate::engine::{Engine, ExitReason};
use crate::handshake::{Claim, OtherClusters};
use crate::join::write_durably;
use crate::serve::Ports;
use base::Duration;
use node::Node;
use status::Status;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::rc::Rc;
use tokio::time::timeout;

/// How long an empty node listens before it creates a cluster. Members dial a lost peer at least every two
/// seconds.
pub(super) const LISTEN_TIME: Duration = Duration::from_secs(3);
/// How often a running node checks whether it is alone: while it starts, and afterwards.
const CHECK_STARTING: Duration = Duration::from_millis(20);
const CHECK_RUNNING: Duration = Duration::from_secs(1);
/// The file with the decision: one line, `CLUSTER rejoin HOST:PORT` or `CLUSTER stop HOST:PORT`.
const FILE: &str = "claimed";

/// Listens for a claim before a cluster is created. Returns the address at which to join instead, if any.
pub(super) async fn listen(settings: &Settings, ports: &Ports) -> Result<Option<String>, String> {
    tracing::info!(
        "the directory is empty: listening {} s for a cluster that had this address",
        LISTEN_TIME.as_secs()
    );
    let mut peers = EarlyPeers::default();
    let listening = async {
        loop {
            if let EarlyPeer::Claimant(claim) = peers.next(settings, ports).await {
                return claim;
            }
        }
    };
    let Ok(claim) = timeout(LISTEN_TIME, listening).await else { return Ok(None) };
    let Some(address) = &claim.address else {
        return Err(format!(
            "{}. To take its place, start this node with --join and a member's peer port",
            describe(&claim)
        ));
    };
    tracing::warn!("{}: joining that cluster in its place", describe(&claim));
    Ok(Some(address.clone()))
}

/// Watches a running node. If the node is alone in its cluster and another cluster claims its address, exits
/// or restarts the process.
pub(super) async fn guard(engine: Rc<Engine<Node>>, settings: Settings) {
    let mut claims = engine.links().claim.subscribe();
    let mut claim = None;
    loop {
        // No await between this and the decision: nothing is acknowledged in between.
        let status = engine.status();
        let former = engine.former_clusters();
        let may_claim = is_alone(&status) && former.is_empty();
        engine.links().other_clusters.replace(OtherClusters { may_claim, former });
        let is_starting = status.loading;
        if let Some(claim) = claim.take_if(|_| !is_starting).filter(|_| may_claim) {
            let is_single = status.nodes.len() == 1 && settings.engines.unwrap_or(1) == 1;
            return engine
                .exit(ExitReason::Fatal(resolve_claim(&claim, &settings, &status, is_single).into()));
        }
        let pause = if is_starting { CHECK_STARTING } else { CHECK_RUNNING };
        if timeout(pause, claims.changed()).await.is_ok() {
            claim = claims.borrow_and_update().clone();
        }
    }
}

/// Whether all members are engines of this process.
pub(super) fn is_alone(status: &Status) -> bool {
    status.nodes.iter().filter(|node| node.host.is_none()).count() == 1
}

/// Restarts the process to rejoin, if that loses no data. Otherwise returns the message to exit with.
fn resolve_claim(claim: &Claim, settings: &Settings, status: &Status, is_single: bool) -> String {
    let (dir, cluster) = (&settings.dirs[0], status.cluster);
    let record =
        |decision: String| write_durably(dir, &dir.join(FILE), &format!("{cluster:032x} {decision}\n"));
    if let Some(address) = claim.address.as_ref().filter(|_| status.is_empty && is_single) {
        tracing::warn!(
            "{}: this node is empty, so it restarts and joins that cluster in its place",
            describe(claim)
        );
        let error = record(format!("rejoin {address}")).err().unwrap_or_else(restart);
        // Remove the decision, or a later start would discard data written here in the meantime.
        clear_decision(dir);
        tracing::error!("the restart has failed: {error}");
    }
    if let Err(error) = record(format!("stop {}", settings.node.addresses.peer)) {
        tracing::warn!("the file `{FILE}` can't be written: {error}");
    }
    format!("{}. {}", describe(claim), instructions(dir))
}

/// Re-executes this process. Returns only on failure.
fn restart() -> io::Error {
    let mut arguments = std::env::args_os();
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .exec(),
        Err(error) => error,
    }
}

/// Reads the recorded decision for a directory's `cluster`: the address at which to rejoin, if any, or an
/// error if the node must stay down.
pub(super) fn read_decision(dir: &Path, cluster: u128, own_address: &str) -> Result<Option<String>, String> {
    let text = std::fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    let decision = text.strip_prefix(&format!("{cluster:032x} ")).and_then(|rest| rest.strip_suffix('\n'));
    match decision.and_then(|decision| decision.split_once(' ')) {
        Some(("rejoin", address)) => Ok(Some(address.to_string())),
        Some(("stop", address)) if address == own_address => {
            Err(format!("another cluster expects one of its members at {address}. {}", instructions(dir)))
        }
        _ => Ok(None),
    }
}

/// Removes the recorded decision.
pub(super) fn clear_decision(dir: &Path) {
    // A leftover file names another cluster than the directory's, and is ignored.
    let _ = std::fs::remove_file(dir.join(FILE));
}

fn describe(Claim { cluster, from, wanted, .. }: &Claim) -> String {
    format!("node {from} of cluster {cluster:032x} expects its node {wanted} at this address")
}

fn instructions(dir: &Path) -> String {
    format!(
        "This node has created a cluster of its own, so it serves nobody here; its data is kept. To save that data, start it on other ports \
         and run `sihai export`. To take the old place, start it with an empty --dir and --join. If this node is right, remove the old one \
         from the other cluster (SIHAI REMOVE NODE) and delete {}",
        dir.join(FILE).display()
    )
}
