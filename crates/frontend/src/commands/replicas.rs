//! SIHAI SPLIT, MOVE, LEADER, REBUILD and REMOVE, by which an operator changes the shards and their replicas.

use super::sihai::parse_node_id;
use super::{CommandResult, is, lossy, syntax};
use crate::args::parse_number;
use crate::frontend::Frontend;
use crate::placement::{Placer, require_agreement};
use base::GroupId;
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::state::moves::Move;
use env::request::{ConnectionId, ReplyTicket};
use multiraft::MultiRaft;
use std::borrow::Cow;

impl Placer<'_> {
    /// `SIHAI SPLIT shard [AT slot]`.
    pub(super) fn split_shard(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let at = match &args[3..] {
            [] => None,
            [option, slot] if option.eq_ignore_ascii_case(b"at") => {
                let number = parse_number::<u16>(slot);
                let error = || format!("ERR '{}' is no slot: slots are 0 to 16383", lossy(slot));
                Some(number.and_then(base::Slot::new).ok_or_else(error)?)
            }
            _ => return Err("ERR SIHAI SPLIT takes a shard, and perhaps AT and a slot".into()),
        };
        let parent = parse_group(self.raft, args[2])?;
        self.changer().propose(connection, args, &CatalogCommand::BeginSplit { parent, at });
        Ok(())
    }

    /// `SIHAI MOVE shard from to [OVERCOMMIT]`.
    pub(super) fn move_replica(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let (shard, from, to) =
            (parse_group(self.raft, args[2])?, parse_node_id(args[3])?, parse_node_id(args[4])?);
        let overcommits = match args[5..] {
            [] => false,
            [option] if option.eq_ignore_ascii_case(b"overcommit") => true,
            _ => return Err("ERR SIHAI MOVE takes a shard, two nodes, and perhaps OVERCOMMIT".into()),
        };
        let step = Move { shard, from, to };
        if let Some(catalog) = self.raft.catalog().filter(|_| self.raft.service().outage().is_none()) {
            catalog.check_move(step).map_err(|why| format!("ERR {why}"))?;
            require_agreement(self.env, self.raft)?;
            if !self.raft.service().serves_clients(self.env, to) {
                return Err(
                    format!("ERR node {to} is down or not serving, so it can't take a replica").into()
                );
            }
        }
        let change = CatalogCommand::MoveReplica(step);
        self.change_placement(connection, args, change, overcommits)
    }

    /// `SIHAI LEADER shard node`.
    pub(super) fn prefer_leader(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let (group, node) = (parse_group(self.raft, args[2])?, parse_node_id(args[3])?);
        let is_member = self.raft.catalog().is_some_and(|catalog| catalog.active_member(node).is_some());
        let is_absent = is_member && node != self.env.me() && !self.env.is_in_contact(node);
        if is_absent && self.raft.service().outage().is_none() {
            return Err(format!("ERR node {node} is down, so it can't lead").into());
        }
        self.changer().propose(connection, args, &CatalogCommand::PreferLeader { group, node });
        Ok(())
    }

    /// `SIHAI REBUILD shard`, or `SIHAI REBUILD LOCAL`.
    pub(super) fn rebuild_replica(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        if args[2].eq_ignore_ascii_case(b"local") {
            return self.rebuild_local_group(connection, args);
        }
        let group = parse_group(self.raft, args[2])?;
        self.raft.check_rebuild(self.env, group).map_err(|why| format!("ERR {why}"))?;
        if let Some(ticket) = self.changer().begin(connection, args) {
            self.env.set_files_aside(group, ticket);
        }
        Ok(())
    }

    fn rebuild_local_group(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        if !self.raft.replicas().is_damaged(self.raft.view().local_group) {
            let me = self.env.me();
            return Err(format!("ERR the local and available databases of node {me} aren't damaged").into());
        }
        if let Some(ticket) = self.changer().begin(connection, args) {
            self.env.set_local_group_aside(Some(ticket));
        }
        Ok(())
    }

    fn replace_set_aside(&mut self, group: GroupId, ticket: ReplyTicket, path: &str) -> Result<(), String> {
        let reply = Bytes::from(format!("${}\r\n{path}\r\n", path.len()));
        if group == self.raft.view().local_group {
            self.raft.give_up_local_group(self.env, path);
            self.changer().finish(ticket, &reply);
        } else {
            let replica = self.raft.give_up_replica(self.env, group, path)?;
            self.changer().propose_for(
                ticket,
                &CatalogCommand::ReplaceReplica { group, replica },
                Some(reply),
            );
        }
        Ok(())
    }

    pub(crate) fn remove_node(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let [force, overcommits] =
            ["force", "overcommit"].map(|name| args[4..].iter().any(|arg| is(arg, name)));
        if !is(args[2], "node") || args.len() != 4 + usize::from(force) + usize::from(overcommits) {
            return Err(syntax());
        }
        let change = CatalogCommand::RemoveNode { node: parse_node_id(args[3])?, force };
        self.change_placement(connection, args, change, overcommits)
    }
}

impl Frontend<'_> {
    /// Continues SIHAI REBUILD once the driver has set the damaged files aside in `path`.
    pub fn handle_set_aside(&mut self, group: GroupId, ticket: ReplyTicket, path: Result<String, String>) {
        if let Err(why) = path.and_then(|path| self.placer().replace_set_aside(group, ticket, &path)) {
            let why = format!("-ERR nothing is rebuilt: {}\r\n", why.replace(['\r', '\n'], " "));
            self.handle_catalog_result(ticket, Err(shard::errors::RequestError::Other(why.into())));
        }
    }
}

fn parse_group(raft: &MultiRaft, id: &[u8]) -> Result<GroupId, Cow<'static, str>> {
    let group = parse_number::<u32>(id).map(GroupId);
    let is_placed = |group: &GroupId| raft.catalog().is_some_and(|it| it.placement_of(*group).is_some());
    group.filter(is_placed).ok_or_else(|| format!("ERR there is no shard '{}'", lossy(id)).into())
}
