//! The CLUSTER command. Slots, shards and nodes come from this node's view; the keys of a slot come from its
//! shard's leader.

use super::CommandResult;
use crate::connection::Client;
use crate::frontend::Frontend;
use catalog::settings::failover::ClusterEmulation;
use command::{Spec, id};
use env::request::ConnectionId;
use resp::Writer;
use status::cluster::{ClusterCommand, ClusterMap};

impl Frontend<'_> {
    pub(super) fn cluster_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let is_refused = match self.raft.view().failover.emulation {
            ClusterEmulation::Auto => self.connections.at(connection).is_some_and(Client::spreads_over_nodes),
            emulation => emulation == ClusterEmulation::No,
        };
        if is_refused {
            return Err("ERR This instance has cluster support disabled".into());
        }
        if spec.id == id::CLUSTER_SLOT_STATS {
            return self.scatterer().scatter_slot_stats(connection, spec, args);
        }
        // A cut-off node would list the leaderless slots as its own until its outage is certain.
        let lacks_leader = |shard: &base::GroupId| self.raft.leader_of(self.env, *shard).is_none();
        let is_cut_off = self.raft.service().is_cut_off(self.env)
            && self.raft.view().shards.iter().any(lacks_leader)
            && self.connections.at(connection).is_some_and(|client| client.needs_quorum(self.raft));
        let command = ClusterCommand::parse(&args[1..])?;
        match command {
            // That slot map would keep cluster clients on this node. After an error, they ask another node.
            ClusterCommand::Slots | ClusterCommand::Shards | ClusterCommand::Nodes if is_cut_off => {
                return Err("CLUSTERDOWN this node reaches no majority of its cluster; ask another".into());
            }
            ClusterCommand::CountKeysInSlot(of) => self.scatterer().scatter_slot(connection, of, None),
            ClusterCommand::GetKeysInSlot { slot: of, count } => {
                self.scatterer().scatter_slot(
                    connection,
                    of,
                    Some(usize::try_from(count).unwrap_or(usize::MAX)),
                );
            }
            command => {
                let status = self.inspector().status(self.env.now());
                let Some(client) = self.connections.at(connection) else { return Ok(()) };
                let map = ClusterMap::new(&status, client.address(), !client.needs_masters_only());
                let mut bytes = Vec::new();
                command.write_reply(&map, &mut Writer::new(&mut bytes, client.protocol()));
                self.reply(connection).with(|reply| reply.raw(&bytes));
            }
        }
        Ok(())
    }
}
