//! Rebuilds the replicas of a dead host on spare members, after `dead-node-timeout`.
//!
//! The meta group's leader only changes the placement. Each group's leader then adds the new replica before
//! it drops the old replica, as in any move, so a host that was wrongly taken for dead costs only the
//! copying. The host stays a member, because its local databases are nowhere else.

use crate::Node;
use base::{Duration, NodeId, OrdMap, OrdSet, Time};
use catalog::Catalog;
use catalog::command::CatalogCommand;
use env::api::Level;

/// The interval between the leader's decisions.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a host must be back before replicas return to it, so that a host that keeps crashing gets none.
const RETURN_DELAY: Duration = Duration::from_secs(30);

/// The inputs of the leader's decisions.
#[derive(Debug, Default)]
pub(crate) struct Rebuilds {
    next: Time,
    /// When this node was itself last cut off. The silence of other nodes counts from this time.
    cut_off_at: Time,
    /// The dead hosts whose lack of a spare has been logged.
    stranded: OrdSet<NodeId>,
}

impl Node {
    /// On the meta group's leader, plans the rebuilds of dead hosts' replicas, and notes the hosts that have
    /// returned. Called at every heartbeat.
    pub(crate) fn tick_rebuilds(&mut self) {
        let now = self.env.now();
        if self.raft.service().outage().is_some() {
            self.rebuilds.cut_off_at = now;
        }
        if now < self.rebuilds.next || self.env.awaits_upgrade() {
            return;
        }
        self.rebuilds.next = now + INTERVAL;
        let Some(catalog) = self.led_catalog() else { return };
        if let Some(&host) = catalog.dead_hosts().iter().find(|host| self.has_returned(**host)) {
            self.env
                .log(Level::Info, format!("node {host} is back, and gets its share of the replicas again"));
            return self.change_catalog(&CatalogCommand::MarkAlive { host });
        }
        let (commands, stranded) = self.plan_rebuilds(catalog);
        for host in stranded.difference(&self.rebuilds.stranded) {
            let text = format!(
                "node {host} has been silent for longer than dead-node-timeout, and some of its replicas can't be rebuilt: no other \
                 node in a suitable zone has room for them. Bring it back, or add a node"
            );
            self.env.log(Level::Warn, text);
        }
        self.rebuilds.stranded = stranded;
        for command in commands {
            if let CatalogCommand::RebuildReplica { group, dead, on } = command {
                self.env.log(
                    Level::Warn,
                    format!("node {} is dead: its replica of {group} is rebuilt on node {on}", dead.node),
                );
            }
            self.change_catalog(&command);
        }
    }

    /// Whether no member has had contact with `node` for `dead-node-timeout`, as far as this node knows.
    fn is_dead(&self, node: NodeId) -> bool {
        let timeout = self.raft.view().failover.dead_node_timeout;
        let since =
            self.env.peers().get(&node).map(|peer| peer.last_received().max(self.rebuilds.cut_off_at));
        !timeout.is_zero()
            && since.is_some_and(|since| self.env.now().since(since) >= timeout)
            && !self.env.partitioned().contains(&node)
    }

    fn has_returned(&self, host: NodeId) -> bool {
        let delay = RETURN_DELAY.min(self.raft.view().failover.dead_node_timeout);
        let is_steady =
            self.env.peers().get(&host).is_none_or(|peer| self.env.now().since(peer.up_since()) >= delay);
        is_steady && self.raft.service().serves_clients(&self.env, host)
    }

    /// Returns at most one rebuild command for each group, and the dead hosts with a replica that fits
    /// nowhere.
    fn plan_rebuilds(&self, catalog: &Catalog) -> (Vec<CatalogCommand>, OrdSet<NodeId>) {
        let (mut commands, mut stranded) = (Vec::new(), OrdSet::new());
        if !catalog.active().any(|(node, _)| self.is_dead(node)) {
            return (commands, stranded);
        }
        let mut forecast = self.raft.memory_view().forecast(&self.env, catalog);
        let mut counts =
            OrdMap::from_iter(catalog.active().map(|(it, _)| (it, catalog.replicas_on(it).count())));
        for (&group, placement) in catalog.placement() {
            // A group without a leader has nobody to copy from.
            let Some(bytes) = self.raft.leader_of(&self.env, group).and(forecast.size_of(group)) else {
                continue;
            };
            for &dead in placement.replicas.iter().filter(|voter| self.is_dead(catalog.host_of(voter.node))) {
                let fits = |spare: &NodeId| {
                    let has_room = match group.is_meta() {
                        true => !self.raft.memory().health_of(&self.env, *spare).disk_full,
                        false => forecast.room_bytes(*spare) > bytes,
                    };
                    has_room && self.raft.service().serves_clients(&self.env, *spare)
                };
                let spares = catalog.spares_for(group, dead.node).into_iter().filter(fits);
                let Some(on) = spares.min_by_key(|spare| counts[spare]) else {
                    stranded.insert(catalog.host_of(dead.node));
                    continue;
                };
                forecast.add(group, on);
                *counts.entry(on).or_default() += 1;
                commands.push(CatalogCommand::RebuildReplica { group, dead, on });
                break;
            }
        }
        (commands, stranded)
    }
}
