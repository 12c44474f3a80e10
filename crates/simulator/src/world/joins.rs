//! Cluster membership for a host without an identity. As in the server, the first host bootstraps the
//! cluster, and the others send join requests to each host in turn until one accepts.

use super::{Event, MILLI, Program, SECOND, World};
use base::{NodeId, Rng};
use node::api::{Config, Input, JoinReply, JoinRequest, PeerAddress};
use storage::Op;

impl<P: Program> World<P> {
    pub(super) fn bootstrap_or_join(&mut self, host: usize) {
        let has_list = !self.settings.config.initial_members.is_empty();
        if host == 0 && self.host_of.is_empty() && !has_list {
            let cluster = random_u128(&mut self.hosts[host].rng);
            return self.create_cluster(host, cluster);
        }
        let this = &self.hosts[host];
        if self.settings.bugs.wiped_keeps_node_id && this.node != NodeId::NONE {
            let others =
                self.hosts.iter().filter(|other| other.node != this.node && other.node != NodeId::NONE);
            let peers: Vec<PeerAddress> = others
                .map(|other| PeerAddress { node: other.node, address: other.addresses.peer.clone() })
                .collect();
            let ops = P::join(this.cluster, this.node, &peers);
            return self.start_with_identity(host, &ops, peers);
        }
        let this = &mut self.hosts[host];
        let nonce = *this.directory_id.get_or_insert_with(|| random_u128(&mut this.rng));
        this.nonce = Some(nonce);
        let token = this.token;
        if has_list { self.begin_formation(host, nonce) } else { self.send_join(host, token) }
    }

    pub(super) fn create_cluster(&mut self, host: usize, cluster: u128) {
        let (addresses, zone) = (self.hosts[host].addresses.clone(), self.settings.zone_of(host));
        let cluster_version_max =
            self.hosts[host].old_version.unwrap_or(self.settings.config.cluster_version_max);
        let ops = P::bootstrap(
            &Config { addresses, zone, cluster_version_max, ..self.settings.config.clone() },
            cluster,
        );
        self.log(|| format!("host {host} bootstraps the cluster"));
        // An earlier cluster may have lost its only disk while it was forming.
        (self.elections, self.logs, self.digests) = Default::default();
        self.start_with_identity(host, &ops, Vec::new());
    }

    /// Writes the node's identity to disk and starts the process.
    fn start_with_identity(&mut self, host: usize, ops: &[Op], peers: Vec<PeerAddress>) {
        let written = match self.open(host) {
            Ok((mut store, _)) => store.write(ops).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        self.hosts[host].disks.iter().for_each(|device| device.inner.kill());
        match written.and_then(|_| self.open(host).map_err(|error| error.to_string())) {
            Ok((store, recovery)) => self.start(host, store, recovery, peers),
            Err(error) => {
                self.log(|| format!("host {host} can't write its identity: {error}"));
                self.replace(host);
            }
        }
    }

    pub(super) fn send_join(&mut self, host: usize, token: u64) {
        let hosts = self.hosts.len();
        let this = &mut self.hosts[host];
        if this.nonce.is_none() || token != this.token {
            return;
        }
        self.queue.schedule(self.now + SECOND, Event::SendJoin { host, token });
        let target = loop {
            let target = this.next_target;
            this.next_target = (target + 1) % hosts;
            if target != host {
                break target;
            }
        };
        self.request_admission(host, target);
    }

    pub(super) fn request_admission(&mut self, host: usize, target: usize) {
        let first = self.settings.engines.get(&host).map(|first| self.hosts[*first].node);
        let this = &self.hosts[host];
        let (Some(nonce), token) = (this.nonce, this.token) else { return };
        let request = JoinRequest {
            nonce,
            addresses: this.addresses.clone(),
            host: first,
            zone: self.settings.zone_of(host),
        };
        if first != Some(NodeId::NONE) && !this.is_paused() && self.is_open(host, target) {
            let at = self.now + self.rngs.network.between(1, 5) * MILLI;
            self.queue.schedule(at, Event::JoinRequest { host: target, joiner: host, token, request });
        }
    }

    pub(super) fn handle_join_request(
        &mut self,
        host: usize,
        joiner: usize,
        token: u64,
        request: JoinRequest,
    ) {
        // The ticket encodes the joining host and its token, so no table is needed.
        let ticket = token * self.hosts.len() as u64 + joiner as u64;
        self.inject(host, Input::Join { ticket, request });
    }

    pub(super) fn send_join_reply(&mut self, host: usize, ticket: u64, reply: JoinReply) {
        let hosts = self.hosts.len() as u64;
        let (token, joiner) = (ticket / hosts, (ticket % hosts) as usize);
        if self.is_open(host, joiner) {
            // Some replies are late, so that an admission may arrive after its cluster has gone.
            let is_late = self.hosts[joiner].survey.is_some() && self.rngs.network.chance(1, 2);
            let at = self.now + self.rngs.network.between(1, if is_late { 400 } else { 5 }) * MILLI;
            self.queue.schedule(at, Event::JoinReply { host: joiner, token, reply });
        }
    }

    pub(super) fn handle_join_reply(&mut self, host: usize, token: u64, reply: JoinReply) {
        if token != self.hosts[host].token || self.hosts[host].nonce.is_none() {
            return;
        }
        match reply {
            JoinReply::Accepted { cluster, .. }
                if self.hosts[host]
                    .survey
                    .as_ref()
                    .is_some_and(|survey| !survey.formation.accepts(cluster)) => {}
            JoinReply::Accepted { cluster, node, peers } => {
                self.log(|| format!("host {host} joins as node {node}"));
                let ops = P::join(cluster, node, &peers);
                self.start_with_identity(host, &ops, peers);
            }
            JoinReply::Rejected(why) => self.log(|| format!("host {host} is rejected: {why}")),
        }
    }
}

fn random_u128(rng: &mut Rng) -> u128 {
    u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())
}
