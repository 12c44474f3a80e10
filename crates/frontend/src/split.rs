//! A gateway's side of a split (`docs/decisions/0046-splits.md`).
//!
//! A command that was routed by the old slot map must not reach the shard after the split. So the gateway
//! holds back new commands on the slots that move, and tells the leader once its earlier commands are
//! answered. It parses the held commands again when it has the new map. Scripts and blocking commands reroute
//! themselves.
//!
//! The hold only spares clients an error, and safety doesn't depend on it: a shard rejects any command that
//! was routed by an old map.

use crate::catalog_change::CatalogChanges;
use crate::connection::{Client, Connections};
use crate::frontend::Frontend;
use base::{OrdMap, Time, slot_of};
use catalog::state::splits::OpenSplit;
use command::{Scope, Spec, id};
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// The commands that wait for a split.
#[derive(Debug, Default)]
pub(crate) struct SplitHold {
    /// The split, and the time at which the hold ends even if the split isn't finished.
    split: Option<(OpenSplit, Time)>,
    /// The held clients, each with the time at which its command proceeds in any case.
    held: OrdMap<ClientId, Time>,
    /// The clients with commands pending from before the hold, each with its last such sequence number.
    draining: Vec<(ClientId, u64)>,
}

impl SplitHold {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.split.is_some()
    }
}

/// A handle that holds commands back during a split, and releases them.
#[derive(Debug)]
pub struct SplitHolder<'a> {
    pub(crate) split_hold: &'a mut SplitHold,
    pub(crate) catalog_changes: &'a CatalogChanges,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a MultiRaft,
}

impl SplitHolder<'_> {
    /// Whether the commands from before the hold are answered.
    pub fn is_drained(&mut self) -> bool {
        let is_pending = |&(id, sequence): &(ClientId, u64)| {
            let client = self.connections.find(id).and_then(|connection| self.connections.at(connection));
            // Don't wait for a database drop. The drop completes only after the split, so both would wait.
            let last = sequence.checked_sub(self.catalog_changes.awaits_drop(id).into());
            client.zip(last).is_some_and(|(client, last)| !client.has_answered(last))
        };
        self.split_hold.draining.retain(is_pending);
        self.split_hold.draining.is_empty()
    }

    /// Lets the held commands go on.
    pub fn release(&mut self) {
        let held = std::mem::take(self.split_hold).held;
        self.connections.resume_held(held.into_keys());
    }

    /// Ends a hold whose split is finished, or takes too long.
    pub(crate) fn tick(&mut self) {
        let is_over = |(split, until): (OpenSplit, Time)| {
            self.env.now() >= until || self.raft.view().shards.contains(&split.child)
        };
        if self.split_hold.split.is_none_or(is_over) {
            self.release();
        }
        // Each new attempt to split renews the hold, which must not keep a command beyond its timeout.
        let late = self.split_hold.held.extract_if(.., |_, until| self.env.now() >= *until);
        let late: Vec<ClientId> = late.map(|(client, _)| client).collect();
        self.connections.resume_held(late);
    }

    /// True if a command must wait for the split. The command is then parsed again.
    #[cold]
    pub(crate) fn must_wait(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        let (Some((split, _)), Some(client)) = (self.split_hold.split, self.connections.at(connection))
        else {
            return false;
        };
        let until = hold_end(self.env, client.arrived());
        let is_concerned = match spec.scope {
            _ if self.env.now() >= until => false,
            _ if self.raft.local_group_at(client.database()).is_some() && spec.id != id::EXEC => false,
            Scope::Keys | Scope::Script => {
                spec.keys(args).iter().any(|key| split.slots.contains(slot_of(key)))
                    || !spec.key_patterns(args).is_empty()
            }
            _ => is_routed_once(spec),
        };
        if is_concerned {
            base::mark!("command_held_for_split");
            self.split_hold.held.insert(client.id(), until);
            self.connections.get(connection).into_iter().for_each(Client::hold);
        }
        is_concerned
    }
}

impl Frontend<'_> {
    /// Holds back the commands that a split affects. Returns false, and holds nothing, while the split would
    /// abort an export.
    pub fn hold_for_split(&mut self, split: OpenSplit) -> bool {
        if self.exporter().has_export_snapshots() {
            return false;
        }
        let has_child = self.raft.view().shards.contains(&split.child);
        let hold = &mut self.state.split_hold;
        hold.split = (!has_child).then(|| (split, hold_end(self.env, self.env.now())));
        let last_routed = |client: &Client| {
            let is_blocked = self.state.blocked.is_blocked(client.id());
            let last = client.last_pending(|spec, group| {
                is_routed_once(spec)
                    && group.is_none_or(|group| group == split.parent)
                    && !(is_blocked && spec.flags.has(command::Flags::BLOCKING))
            });
            Some((client.id(), last?))
        };
        hold.draining = self.connections.iter().filter_map(last_routed).collect();
        true
    }

    /// Adopts a new slot map: regroups the blocked commands, and ends the hold if its split is finished.
    pub fn handle_new_shards(&mut self) {
        self.blocking().regroup();
        self.split_holder().tick();
    }
}

/// Whether a command's shards are chosen when it is dispatched, and never again.
fn is_routed_once(spec: &Spec) -> bool {
    matches!(spec.scope, Scope::Keys | Scope::Cluster)
        || matches!(
            spec.id,
            id::EXEC | id::WATCH | id::MIGRATE | id::CLUSTER_COUNTKEYSINSLOT | id::CLUSTER_GETKEYSINSLOT
        )
        || matches!(spec.name, "clusterscan" | "database|create" | "database|drop" | "database|mode")
}

/// The end of a hold that began at `since`. The command keeps two fifths of its timeout for its execution.
fn hold_end(env: &Env, since: Time) -> Time {
    since + env.config().request_timeout * 3 / 5
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fixture, parse};
    use base::{GroupId, slot_of};
    use catalog::state::splits::OpenSplit;
    use routing::SlotRange;

    #[test]
    fn a_split_holds_only_the_commands_on_its_slots_and_only_for_a_while() {
        let (mut node, connection) = Fixture::new();
        let slots = SlotRange { first: slot_of(b"moved"), last: slot_of(b"moved") };
        assert!(node.frontend().hold_for_split(OpenSplit { parent: GroupId(1), child: GroupId(2), slots }));
        let waits = |node: &mut Fixture, line| {
            let (spec, args) = parse(line);
            node.frontend().split_holder().must_wait(connection, spec, &args)
        };
        assert_eq!(
            ["get other", "ping", "get moved"].map(|line| waits(&mut node, line)),
            [false, false, true]
        );
        node.advance_ms(node.env.config().request_timeout.as_millis() as u64 * 3 / 5);
        assert!(!waits(&mut node, "get moved"));
    }
}
