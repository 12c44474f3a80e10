//! Drives [`node::formation`] on an empty node that was given `--initial-members`.

use super::early_peers::{EarlyPeer, EarlyPeers};
use super::{Plan, claims, own_address};
use crate::clock;
use crate::config::{Advertised, Settings};
use crate::inbound::write_frame;
use crate::join::{self, Admission, AttemptError, survey, write_durably};
use crate::serve::Ports;
use base::{Duration, Time};
use futures_util::future::join_all;
use node::api::{Addresses, JoinReply, JoinRequest};
use node::formation::{Answer, Decision, Formation, Query};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use tokio::time::sleep;

/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which an unchanged reason to wait is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node that gives up goes on answering, so that the other empty nodes reach the same conclusion.
const EXIT_DELAY: Duration = Duration::from_secs(2);
/// The file with the id of the cluster that this directory is promised to.
const PROMISE_FILE: &str = "promised";

struct Driver<'a> {
    settings: &'a Settings,
    ports: &'a Ports,
    nonce: u128,
    formation: RefCell<Formation>,
    /// The address of a member that has dialled this node. That member may be unlisted, and may be all that
    /// is left of a cluster.
    claimant: RefCell<Option<String>>,
    logged: RefCell<BTreeMap<String, Time>>,
}

/// Decides whether to create the cluster, or to join an existing cluster.
pub(super) async fn plan(settings: &Settings, ports: &Ports) -> Result<Plan, String> {
    let dir = &settings.dirs[0];
    let nonce = join::nonce(dir).map_err(|error| error.to_string())?;
    let formation = Formation::new(&settings.node, nonce, read_promise(dir)?).into();
    let driver =
        Driver { settings, ports, nonce, formation, claimant: None.into(), logged: RefCell::default() };
    // Answering ends with the decision: a later answer would call this node empty.
    tokio::select! {
        plan = driver.run_rounds() => plan,
        error = driver.answer_peers() => error,
    }
}

/// Removes the promise once the directory belongs to a cluster.
pub(super) fn remove_promise(dir: &Path) {
    // A leftover file is never read again.
    let _ = std::fs::remove_file(dir.join(PROMISE_FILE));
}

fn read_promise(dir: &Path) -> Result<Option<u128>, String> {
    let path = dir.join(PROMISE_FILE);
    let promise = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(text) => u128::from_str_radix(text.trim(), 16).map_err(|error| error.to_string()),
    };
    promise.map(Some).map_err(|error| format!("{} can't be read: {error}", path.display()))
}

impl Driver<'_> {
    async fn run_rounds(&self) -> Result<Plan, String> {
        let (started, reachable) = (clock::now(), own_address(self.settings).await);
        loop {
            let query = self.formation.borrow_mut().query();
            let unlisted = self.claimant.borrow().clone().filter(|address| !query.members.contains(address));
            let targets: Vec<&String> = query.members.iter().chain(&unlisted).collect();
            let answers = join_all(targets.iter().map(|target| self.ask(target, &query, reachable))).await;
            let decision = self.formation.borrow_mut().decide(clock::now(), &answers);
            let listed = self.formation.borrow().own_position(&answers).map(|at| targets[at].as_str());
            let addresses = self.addresses(listed, reachable);
            match decision {
                Decision::Wait(reason) => self.log(format!("waiting: {reason}")),
                Decision::Create(_)
                    if self.settings.secret.is_some()
                        && clock::now().since(started) < claims::LISTEN_TIME => {}
                Decision::Create(cluster) => return Ok(Plan::Create(addresses, cluster)),
                Decision::Join(members) => {
                    for at in members {
                        if let Some(admission) = self.request_admission(targets[at], &addresses).await? {
                            return Ok(Plan::Join(addresses, admission));
                        }
                    }
                }
                Decision::Refuse(reason) => {
                    sleep(EXIT_DELAY).await;
                    return Err(reason);
                }
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn ask(&self, target: &str, query: &Query, reachable: IpAddr) -> Option<Answer> {
        // A mapped port may be unreachable from behind its mapping.
        let answer = if target == self.addresses(None, reachable).peer {
            self.answer(query).map_err(AttemptError::from)
        } else {
            survey::ask(target, self.settings, query).await
        };
        answer.map_err(|error| self.log_failure(target, error)).ok()
    }

    async fn request_admission(
        &self,
        target: &str,
        addresses: &Addresses,
    ) -> Result<Option<Admission>, String> {
        let request = JoinRequest {
            nonce: self.nonce,
            addresses: addresses.clone(),
            host: None,
            zone: self.settings.node.zone.clone(),
        };
        match join::try_member(target, self.settings, |_| request.clone()).await {
            Ok((JoinReply::Accepted { cluster, node, peers }, _)) => {
                Ok(self.formation.borrow().accepts(cluster).then_some(Admission { cluster, node, peers }))
            }
            Ok((JoinReply::Rejected(why), _)) => Err(join::JoinError::Rejected(why).to_string()),
            Err(error) => {
                self.log_failure(target, error);
                Ok(None)
            }
        }
    }

    /// The addresses to advertise. A node that would have to guess its host takes the host from its entry in
    /// `--initial-members`. If that host is a name, the node gets its old place back even after losing both
    /// its disk and its IP address.
    fn addresses(&self, listed: Option<&str>, reachable: IpAddr) -> Addresses {
        let mut settings = self.settings.clone();
        if settings.guesses_address() {
            let listed = listed.and_then(|listed| Advertised::parse("--initial-members", listed).ok());
            settings.advertise = listed.map(|listed| Advertised { port: None, ..listed });
        }
        let [client, peer, http] = self.ports.numbers;
        settings.addresses(client, peer, http, reachable)
    }

    /// Answers the queries of the other initial members, and records claims. Returns only with an error.
    async fn answer_peers(&self) -> Result<Plan, String> {
        let mut peers = EarlyPeers::default();
        loop {
            match peers.next(self.settings, self.ports).await {
                EarlyPeer::Claimant(claim) => _ = self.claimant.replace(claim.address),
                EarlyPeer::Surveyor(query, mut stream) => {
                    // The asker counts a lost answer as silence.
                    let _ = write_frame(&mut stream, &survey::encode_answer(self.answer(&query)?)).await;
                }
            }
        }
    }

    fn answer(&self, query: &Query) -> Result<Answer, String> {
        let dir = &self.settings.dirs[0];
        let path = dir.join(PROMISE_FILE);
        let store = |cluster| write_durably(dir, &path, &format!("{cluster:032x}\n"));
        let answer = self.formation.borrow_mut().handle_query(query, store);
        answer.map_err(|error| format!("{} can't be written: {error}", path.display()))
    }

    fn log_failure(&self, target: &str, error: AttemptError) {
        let (AttemptError::Transient(why) | AttemptError::ProofRejected(why)) = error;
        self.log(format!("no answer from {target}: {why}; trying again"));
    }

    fn log(&self, line: String) {
        let (now, mut logged) = (clock::now(), self.logged.borrow_mut());
        logged.retain(|_, at| now.since(*at) < REMINDER_INTERVAL);
        logged.entry(line).or_insert_with_key(|line| {
            tracing::info!("{line}");
            now
        });
    }
}
