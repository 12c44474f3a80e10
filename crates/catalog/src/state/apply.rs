//! Applies catalog commands, with one function per command.
//!
//! A command either takes full effect or is rejected with a message and changes nothing. The result may
//! depend only on the state and the command, so that all replicas agree.

use super::{Catalog, Member, MemberState, setting};
use crate::Feature;
use crate::acl::password::PasswordDigest;
use crate::acl::rules::Rule;
use crate::acl::{DEFAULT, NAME_BYTES_MAX, USER_BYTES_MAX, USERS_MAX, User};
use crate::command::{CatalogCommand, CatalogOutcome, Setting};
use crate::member::{Addresses, JoinRequest};
use crate::rejection::Rejection;
use crate::settings::replication::{self, DEFAULT_FACTOR};
use crate::state::placement;
use crate::state::scripts::RestorePolicy;
use crate::state::swaps::Pair;
use crate::state::topology::check_zone;
use base::codec::Encode;
use base::{GroupId, NodeId, ReplicaId};
use bytes::Bytes;

/// Size limits that keep the catalog small: of an address, a setting's name and a setting's value.
const ADDRESS_BYTES_MAX: usize = 512;

const KEY_BYTES_MAX: usize = 128;

const VALUE_BYTES_MAX: usize = 4096;

/// How many settings there may be.
const SETTINGS_MAX: usize = 1024;

/// The ids held back at the end of their range: more than one command can need.
const IDS_RESERVED: u32 = 1 << 20;

impl Catalog {
    /// Applies a command, or rejects it with a reason.
    pub fn apply(&mut self, command: CatalogCommand) -> CatalogOutcome {
        let ids_end = ReplicaId::LOCAL_GENERATIONS - IDS_RESERVED;
        if self.next_generation > ids_end || self.next_node > ids_end {
            return CatalogOutcome::Rejected("this cluster has used up all ids it can give out".into());
        }
        let (replication, only_repaired) = (replication::from_catalog(self), self.only_repairs());
        let outcome = match command {
            CatalogCommand::AtEpoch { epoch, commands } => return self.apply_at(epoch, commands),
            CatalogCommand::AddNode { request } => self.add_node(request),
            CatalogCommand::RemoveNode { node, force } => self.remove_node(node, force),
            CatalogCommand::SetAddresses { node, addresses } => self.set_addresses(node, addresses),
            CatalogCommand::ReplaceReplica { group, replica } => self.replace_replica(group, replica),
            CatalogCommand::Set { key, value } => self.set(key, value),
            CatalogCommand::Unset { key } => self.set_all(vec![Setting { key, value: None }]),
            CatalogCommand::SetAll { settings } => self.set_all(settings),
            CatalogCommand::SwapDatabases { a, b } => self.swap_unfenced(Pair(a, b)),
            CatalogCommand::Swap(step) => self.step_swap(step),
            CatalogCommand::SetUser { name, rules } => self.set_user(name, &rules),
            CatalogCommand::DeleteUsers { names } => self.delete_users(&names),
            CatalogCommand::PutLibraries { libraries, policy } => {
                self.scripts.put(libraries, policy).map(done)
            }
            CatalogCommand::DeleteLibrary { name } => self.scripts.delete(&name).map(done),
            CatalogCommand::FlushLibraries => self.scripts.put(Vec::new(), RestorePolicy::Flush).map(done),
            CatalogCommand::LoadScript { text } => self.scripts.load(text).map(done),
            CatalogCommand::FlushScripts => {
                self.scripts.flush_scripts();
                Ok(CatalogOutcome::Done)
            }
            CatalogCommand::CreateDatabase { name, mode, index } => self.create_database(name, mode, index),
            CatalogCommand::AddLocalDatabase { name, node, index } => {
                self.add_local_database(name, node, index)
            }
            CatalogCommand::SetDatabaseOptions { id, changes } => self.set_database_options(id, &changes),
            CatalogCommand::DropDatabase { id, force } => self.drop_database(id, force),
            CatalogCommand::ChangeMode { id, mode } => self.change_mode(id, mode),
            CatalogCommand::Fenced { id, number, holder, keys } => {
                Ok(self.handle_fenced(id, number, holder, keys))
            }
            CatalogCommand::RaiseVersion { version } => {
                self.version = self.version.max(version);
                Ok(CatalogOutcome::Done)
            }
            CatalogCommand::Job(change) => self.change_jobs(change),
            CatalogCommand::Index(change) => {
                Ok(self.change_indexes(change).unwrap_or_else(CatalogOutcome::Rejected))
            }
            CatalogCommand::Backup(change) => self.change_backup(change),
            CatalogCommand::SetZone { node, zone } => self.set_zone(node, zone),
            CatalogCommand::RebuildReplica { group, dead, on } => self.rebuild_replica(group, dead, on),
            CatalogCommand::MarkDead { hosts } => Ok(self.mark_dead(hosts)),
            CatalogCommand::MarkAlive { host } => Ok(self.mark_alive(host)),
            CatalogCommand::BeginDrain { asker, down } => self.begin_drain(asker, &down),
            CatalogCommand::EndDrain(returned) => Ok(self.end_drain(returned)),
            CatalogCommand::PreferLeader { group, node } => self.prefer_leader(group, node),
            CatalogCommand::MoveReplica(step) => self.move_replica(step),
            CatalogCommand::BeginSplit { parent, at } => self.begin_split(parent, at),
            CatalogCommand::FinishSplit { child, origin } => Ok(self.finish_split(child, origin)),
        };
        if replication::from_catalog(self) != replication || (only_repaired && !self.only_repairs()) {
            self.place();
        }
        self.finish_closings();
        self.settle_jobs();
        self.settle_indexes();
        outcome.unwrap_or_else(|why| CatalogOutcome::Rejected(why.into()))
    }

    /// Wraps a command so that the command is rejected if the placement changes before it is applied.
    pub fn at_this_epoch(&self, command: CatalogCommand) -> CatalogCommand {
        CatalogCommand::AtEpoch { epoch: self.epoch, commands: vec![command] }
    }

    fn apply_at(&mut self, epoch: u64, commands: Vec<CatalogCommand>) -> CatalogOutcome {
        if epoch != self.epoch {
            return CatalogOutcome::Rejected(Rejection::PlacementChanged);
        }
        commands.into_iter().fold(CatalogOutcome::Done, |_, command| self.apply(command))
    }

    fn add_node(&mut self, request: JoinRequest) -> Result<CatalogOutcome, String> {
        check_addresses(&request.addresses)?;
        request.zone.as_deref().map(check_zone).transpose()?;
        if request.addresses.peer.is_empty() {
            return Err("a node that joins must say at which address the others reach it".to_string());
        }
        let known = self.nodes.iter().find(|(_, member)| member.nonce == request.nonce);
        if let Some((&node, member)) = known {
            if member.state == MemberState::Removed {
                return Err(format!(
                    "this was node {node}, which has been removed from the cluster: \
                     to join as a new node, start with an empty directory"
                ));
            }
            self.set_addresses(node, request.addresses)?;
            return Ok(CatalogOutcome::Joined { node });
        }
        if let Some(host) = request.host {
            let first = self.active_member(host).filter(|first| first.host.is_none());
            if first.is_none_or(|first| first.addresses.peer == request.addresses.peer) {
                return Err(format!(
                    "no engine can run beside node {host}: that is no member, or has this address"
                ));
            }
        }
        // One address has one node: the previous member there must have lost its disk.
        let before = self.active().find(|(_, member)| member.addresses.peer == request.addresses.peer);
        if let Some((before, _)) = before {
            if let Some(group) = self.group_with_sole_voter(before) {
                return Err(format!(
                    "{} is the address of node {before}, which keeps the only full copy of {group}: \
                     it can't be replaced",
                    request.addresses.peer
                ));
            }
            self.mark_removed(before);
        }
        let node = NodeId(self.next_node);
        self.next_node += 1;
        let member = Member {
            addresses: request.addresses,
            nonce: request.nonce,
            state: MemberState::Active,
            host: request.host,
        };
        self.nodes.insert(node, member);
        self.topology.add(node, request.zone);
        self.place();
        Ok(CatalogOutcome::Joined { node })
    }

    fn remove_node(&mut self, node: NodeId, force: bool) -> Result<CatalogOutcome, String> {
        let Some(member) = self.nodes.get(&node) else {
            return Err(format!("there is no node {node}"));
        };
        if member.state == MemberState::Removed {
            return Ok(CatalogOutcome::Done);
        }
        // The replicas of an additional engine move to the other engines of its host.
        let is_host = member.host.is_none();
        let remaining = self.hosts().engines.len() - usize::from(is_host);
        if remaining == 0 {
            return Err(format!("node {node} is the last one: without it there is no cluster"));
        }
        let factor = replication::from_catalog(self).factor;
        if let Some(group) = self.group_with_sole_voter(node).filter(|group| factor > 1 || group.is_meta()) {
            return Err(format!(
                "only node {node} has a vote in {group}: without it what was written would be lost. Remove the other node, or add two first"
            ));
        }
        // Force accepts both risks, so the operator must learn of both.
        let risks = [self.loss_of_local_keys(node), self.loss_of_redundancy(node, is_host, remaining)];
        let risks = Vec::from_iter(risks.into_iter().flatten());
        if !risks.is_empty() && !force {
            return Err(risks.join(". Besides, "));
        }
        self.mark_removed(node);
        self.place();
        Ok(CatalogOutcome::Done)
    }

    /// Describes the local databases of a member and its engines, which a removal doesn't move.
    fn loss_of_local_keys(&self, node: NodeId) -> Option<String> {
        let leaves = |home: &NodeId| {
            self.active_member(*home).is_some() && [*home, self.host_of(*home)].contains(&node)
        };
        let copies = Vec::from_iter(self.databases.values().flat_map(|record| {
            let name = record.name.as_deref().unwrap_or_default();
            let homes = record.homes().filter(leaves);
            homes.map(move |home| format!("the keys that node {home} has in the local database '{name}'"))
        }));
        (self.supports(Feature::GuardedRemovals) && !copies.is_empty()).then(|| {
            format!(
                "{} would be lost: export them through that node, and force the removal",
                copies.join(", and ")
            )
        })
    }

    /// Describes how a removal that leaves `remaining` hosts would endanger the shards.
    fn loss_of_redundancy(&self, node: NodeId, is_host: bool, remaining: usize) -> Option<String> {
        if let Some(group) = self.group_with_sole_voter(node) {
            return Some(format!(
                "{group} is placed only on node {node}, so that must keep running until it exits by itself: force the removal if it will. If a move to it is unfinished, move the shard back"
            ));
        }
        if is_host && remaining < DEFAULT_FACTOR {
            return Some(format!(
                "without node {node} an acknowledged write would be on one disk only: add a node first, or force it"
            ));
        }
        let replication = replication::from_catalog(self);
        let (before, after) = (replication.voters(self.host_count()), replication.voters(remaining));
        (after < before).then(|| {
            format!("without node {node} each shard would have {after} replicas instead of {before}: add a node first, or force it")
        })
    }

    fn set_addresses(&mut self, node: NodeId, addresses: Addresses) -> Result<CatalogOutcome, String> {
        check_addresses(&addresses)?;
        let Some(member) = self.nodes.get_mut(&node).filter(|member| member.state == MemberState::Active)
        else {
            return Err(format!("node {node} isn't a member"));
        };
        if member.addresses != addresses {
            member.addresses = addresses;
            self.epoch += 1;
        }
        Ok(CatalogOutcome::Done)
    }

    fn replace_replica(&mut self, group: GroupId, replica: ReplicaId) -> Result<CatalogOutcome, String> {
        let Some(placement) = self.placement.get_mut(&group) else {
            return Err(format!("there is no {group}"));
        };
        let Some(current) = placement.on_node(replica.node) else {
            return Err(format!("node {} keeps no copy of {group}", replica.node));
        };
        if current != replica {
            // A retry, or the replica has been replaced anyway.
            return Ok(CatalogOutcome::Replaced { replica: current });
        }
        if placement.replicas == [replica] {
            return Err(format!(
                "copy {replica} is the only full one of {group}: what it lost can't be got from anywhere else"
            ));
        }
        let fresh = ReplicaId { node: replica.node, generation: self.next_generation };
        self.next_generation += 1;
        self.epoch += 1;
        let places = placement.replicas.iter_mut().chain(&mut placement.learners);
        places.filter(|place| **place == replica).for_each(|place| *place = fresh);
        Ok(CatalogOutcome::Replaced { replica: fresh })
    }

    fn prefer_leader(&mut self, group: GroupId, node: NodeId) -> Result<CatalogOutcome, String> {
        let voters = &self.placement.get(&group).ok_or(format!("there is no {group}"))?.replicas;
        let at = voters.iter().position(|voter| voter.node == node);
        let at = at.ok_or(format!("node {node} has no voting replica of {group}"))?;
        self.record_leader_choice(group, node)?;
        self.placement.entry(group).and_modify(|placement| placement.replicas[..=at].rotate_right(1));
        self.epoch += u64::from(at > 0);
        Ok(CatalogOutcome::Done)
    }

    pub(super) fn set(&mut self, key: String, value: String) -> Result<CatalogOutcome, String> {
        self.set_all(vec![Setting { key, value: Some(value) }])
    }

    fn set_all(&mut self, changes: Vec<Setting>) -> Result<CatalogOutcome, String> {
        let (mut settings, mut passwords) = (self.settings.clone(), Vec::new());
        for Setting { key, value } in changes {
            if setting::IMMUTABLE.contains(&key.as_str()) {
                return Err(format!("{key} is settled when a cluster is founded"));
            }
            let Some(value) = value else {
                passwords.extend((key == setting::REQUIREPASS).then_some(None));
                settings.remove(&key);
                continue;
            };
            if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
                return Err("the setting is too long".to_string());
            }
            if key == setting::REQUIREPASS {
                let digest = PasswordDigest::parse(&value).ok_or("a password is kept as its digest only")?;
                passwords.push(Some(digest));
            } else if settings.len() >= SETTINGS_MAX && !settings.contains_key(&key) {
                return Err("there are too many settings".to_string());
            } else {
                settings.insert(key, value);
            }
        }
        self.settings = settings;
        passwords.into_iter().for_each(|password| self.set_password(password));
        Ok(CatalogOutcome::Done)
    }

    /// Makes this the default user's only password. `None` accepts any password.
    pub(super) fn set_password(&mut self, password: Option<PasswordDigest>) {
        let user = self.users.entry(Bytes::from_static(DEFAULT)).or_default();
        user.any_password = password.is_none();
        user.passwords = password.into_iter().collect();
        self.user_changes.record([DEFAULT]);
    }

    fn set_user(&mut self, name: Bytes, rules: &[Rule]) -> Result<CatalogOutcome, String> {
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("a user's name takes at most {} bytes", NAME_BYTES_MAX));
        }
        let known = self.users.get(&name);
        if known.is_none() && self.users.len() >= USERS_MAX {
            return Err(format!("there are {} users, and no more are kept: remove some", USERS_MAX));
        }
        let mut user = known.cloned().unwrap_or_else(User::new);
        user.apply_all(rules)?;
        if user.to_bytes().len() > USER_BYTES_MAX {
            return Err(format!(
                "the user would have too many rules: they take at most {} bytes. Use patterns and categories that cover more",
                USER_BYTES_MAX
            ));
        }
        self.user_changes.record([&name[..]]);
        self.users.insert(name, user);
        Ok(CatalogOutcome::Done)
    }

    fn delete_users(&mut self, names: &[Bytes]) -> Result<CatalogOutcome, String> {
        if names.iter().any(|name| name == DEFAULT) {
            return Err("The 'default' user cannot be removed".to_string());
        }
        let deleted = Vec::from_iter(names.iter().filter(|name| self.users.remove(*name).is_some()));
        if !deleted.is_empty() {
            self.user_changes.record(deleted.iter().map(|name| &name[..]));
        }
        Ok(CatalogOutcome::Deleted(deleted.len() as u32))
    }

    /// Marks `node` and its host's additional engines as removed. The caller must then call `place`.
    fn mark_removed(&mut self, node: NodeId) {
        self.topology.remove(node);
        for (id, member) in
            self.nodes.iter_mut().filter(|(id, member)| **id == node || member.host == Some(node))
        {
            member.state = MemberState::Removed;
            self.drains.remove(id);
        }
    }

    /// A group whose only voter is on `node`, if any. Removing the node would lose acknowledged writes.
    fn group_with_sole_voter(&self, node: NodeId) -> Option<GroupId> {
        let alone = |replicas: &[ReplicaId]| matches!(replicas, [only] if [only.node, self.host_of(only.node)].contains(&node));
        self.placement.iter().find(|(_, placement)| alone(&placement.replicas)).map(|(&group, _)| group)
    }

    /// Recomputes the placement for the current members and advances the epoch.
    pub(super) fn place(&mut self) {
        let shards = self.slots.groups();
        self.placement = placement::place(&self.hosts(), &shards, &self.placement, &mut self.next_generation);
        self.epoch += 1;
    }
}

fn done((): ()) -> CatalogOutcome {
    CatalogOutcome::Done
}

fn check_addresses(addresses: &Addresses) -> Result<(), String> {
    let long = [&addresses.client, &addresses.peer, &addresses.http]
        .into_iter()
        .any(|address| address.len() > ADDRESS_BYTES_MAX);
    if long { Err("an address is too long".to_string()) } else { Ok(()) }
}
