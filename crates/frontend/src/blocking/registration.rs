//! The registrations of this node's blocked commands in the wait queues of their keys' leaders.
//!
//! A command is registered once, and again with each new leader. A registered command causes no further
//! traffic: one digest per group renews all registrations, and shows the leader whether a message was lost.

use super::{BlockedCommand, Blocking};
use base::{Duration, GroupId, NodeId, OrdSet, Time};
use bytes::Bytes;
use env::Io;
use shard::op::args_of;
use shard::wait::{Demand, WaitDigest, WaitRequest, WaitToken, awaited_keys, wait_conditions};

/// How often the registrations with a group are renewed.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// The first renewal with a new leader comes early, since a leader drops registrations until it serves.
const FIRST_RENEWAL_AFTER: Duration = Duration::from_millis(100);

/// The commands that are registered with one group.
#[derive(Debug, Default)]
pub(super) struct GroupWaits {
    /// The leader that the registrations were sent to.
    leader: Option<NodeId>,

    ids: OrdSet<u64>,
    digest: WaitDigest,
    renew_at: Time,
}

impl Blocking<'_> {
    /// Registers a command at the leaders of its keys, unless it is registered.
    pub(super) fn register(&mut self, id: u64) {
        self.blocked.busy.remove(&id);
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if std::mem::replace(&mut command.registered, true) {
            return;
        }
        for group in command.groups.clone() {
            self.follow_leader(group);
            let waits = self.blocked.groups.entry(group).or_default();
            waits.ids.insert(id);
            waits.digest.toggle(id);
            self.send_registration(id, group);
        }
    }

    /// Moves a registered command's registration to its new database. The command keeps its queue position,
    /// and the leader wakes it if there is data.
    pub(super) fn replace_registration(&mut self, id: u64) {
        let Some(command) = self.blocked.commands.get(&id).filter(|it| it.registered) else { return };
        command.groups.clone().into_iter().for_each(|group| self.send_registration(id, group));
    }

    /// Removes a command from the wait queues of its keys' leaders.
    pub(super) fn deregister(&mut self, id: u64) {
        let token = WaitToken { session: self.env.session(), id };
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if !std::mem::take(&mut command.registered) {
            return;
        }
        for group in &command.groups {
            let Some(waits) = self.blocked.groups.get_mut(group) else { continue };
            waits.ids.remove(&id);
            waits.digest.toggle(id);
            if let Some(leader) = waits.leader {
                self.raft.waits().cancel(&mut Io::new(self.env, self.connections), leader, *group, token);
            }
        }
    }

    /// Registers commands with the new shard if a split has moved their keys. The commands keep their age,
    /// and so their order.
    pub(crate) fn regroup(&mut self) {
        let view = self.raft.view();
        let regrouped = |id: u64, command: &BlockedCommand| {
            let args = args_of(&command.args);
            let groups_of = |keys: &[&[u8]]| {
                OrdSet::from_iter(keys.iter().map(|key| view.group_of(command.database, key)))
            };
            let groups = Vec::from_iter(groups_of(&awaited_keys(command.spec, &args)));
            let cross_shard = groups_of(&command.spec.keys(&args)).len() > 1;
            (groups != command.groups || cross_shard != command.cross_shard).then_some((
                id,
                groups,
                cross_shard,
            ))
        };
        let waiting = self.blocked.commands.iter().filter(|(_, command)| !command.abandoned);
        let moved = Vec::from_iter(waiting.filter_map(|(id, command)| regrouped(*id, command)));
        for (id, groups, cross_shard) in moved {
            base::mark!("blocked_command_regrouped");
            self.deregister(id);
            let Some(command) = self.blocked.commands.get_mut(&id) else { continue };
            (command.groups, command.cross_shard) = (groups, cross_shard);
            // The leader wakes the command if data has arrived meanwhile.
            if command.waited && command.attempt_since.is_none() {
                self.register(id);
            }
        }
    }

    /// Tells the leaders that a woken cross-shard attempt returned nil, so that they wake their next waiters.
    /// An attempt that writes nothing doesn't appear in their logs.
    pub(super) fn report_empty_attempt(&mut self, id: u64) {
        let token = WaitToken { session: self.env.session(), id };
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if !command.cross_shard || !command.spec.is_write() || !std::mem::take(&mut command.woken) {
            return;
        }
        for group in command.groups.iter().filter(|_| command.registered) {
            if let Some(leader) = self.blocked.groups.get(group).and_then(|waits| waits.leader) {
                let io = &mut Io::new(self.env, self.connections);
                self.raft.waits().report_retried(io, leader, *group, token);
            }
        }
    }

    /// Registers with new leaders, and renews the registrations that are due.
    pub(super) fn tick_registrations(&mut self) {
        let now = self.env.now();
        for group in self.blocked.groups.keys().copied().collect::<Vec<GroupId>>() {
            self.follow_leader(group);
            let waits = self.blocked.groups.entry(group).or_default();
            if waits.renew_at > now {
                continue;
            }
            let GroupWaits { leader, digest, .. } = *waits;
            waits.renew_at = now + RENEWAL_INTERVAL;
            // The digest of an empty set is still sent, once: a cancellation may have been lost.
            if waits.ids.is_empty() {
                self.blocked.groups.remove(&group);
            }
            let Some(leader) = leader else { continue };
            let io = &mut Io::new(self.env, self.connections);
            if !self.raft.waits().renew(io, leader, group, digest) {
                self.repeat_registrations(group);
            }
        }
    }

    /// Handles a leader's report that it has dropped this node's registrations.
    pub fn handle_waits_lost(&mut self, from: NodeId, group: GroupId) {
        if self.blocked.groups.get(&group).is_some_and(|waits| waits.leader == Some(from)) {
            self.repeat_registrations(group);
        }
    }

    /// Registers a group's commands again if its leader has changed.
    fn follow_leader(&mut self, group: GroupId) {
        let leader = self.raft.leader_of(self.env, group);
        let waits = self.blocked.groups.entry(group).or_default();
        if waits.leader != leader {
            waits.leader = leader;
            waits.renew_at = self.env.now() + FIRST_RENEWAL_AFTER;
            self.repeat_registrations(group);
        }
    }

    fn repeat_registrations(&mut self, group: GroupId) {
        let ids = self.blocked.groups.get(&group).map(|waits| waits.ids.clone());
        for id in ids.unwrap_or_default() {
            self.send_registration(id, group);
        }
    }

    fn send_registration(&mut self, id: u64, group: GroupId) {
        let blocked = &*self.blocked;
        let (Some(command), Some(&GroupWaits { leader: Some(leader), .. })) =
            (blocked.commands.get(&id), blocked.groups.get(&group))
        else {
            return;
        };
        let is_of_group = |key: &[u8]| self.raft.view().group_of(command.database, key) == group;
        let (request, demand) = command.registration(is_of_group);

        let token = WaitToken { session: self.env.session(), id };
        let io = &mut Io::new(self.env, self.connections);
        self.raft.waits().register(io, leader, group, token, request, demand);
    }
}

impl BlockedCommand {
    /// The registration for one group, with the awaited keys that belong to the group.
    fn registration(&self, is_of_group: impl Fn(&[u8]) -> bool) -> (WaitRequest, Demand) {
        let args = args_of(&self.args);
        let keys = awaited_keys(self.spec, &args).into_iter().zip(wait_conditions(self.spec, &args));
        let keys = keys.filter(|(key, _)| is_of_group(key));
        let keys = keys.map(|(key, condition)| ((self.database, Bytes::copy_from_slice(key)), condition));
        let mut demand =
            Demand { cross_shard: self.cross_shard, ..Demand::of(self.spec, self.database, &args) };
        demand.destination.take_if(|(_, key)| !is_of_group(key));
        (WaitRequest { keys: keys.collect(), since: self.since, exclusive: self.spec.is_write() }, demand)
    }
}
