//! Replicas that this node can't read from its disk. They are out of service until they are replaced.
//!
//! Invariant: a damaged replica is destroyed only if it can't be the last copy of any write, or once its
//! files are set aside. For a replicated group, a leader proves that the replica isn't the last copy, because
//! a leader has every committed entry. The local group has no leader elsewhere, so [`LocalRemedy`] decides by
//! the databases that the group stores.

use super::{MultiRaft, ReplicaState, Replicas};
use base::{Duration, GroupId, ReplicaId, Time};
use catalog::state::databases::Mode;
use catalog::view::CatalogView;
use env::api::Level;
use env::faults::{Fault, LOCAL_GROUP_DAMAGED, set_aside_warning};
use env::wire::PeerMessage;
use env::{Env, Io};
use shard::errors::RequestError;

/// The pause after the files couldn't be set aside, as on a full disk.
const SET_ASIDE_RETRY: Duration = Duration::from_secs(5);

/// The progress of setting the files aside, for the automatic replacement of a damaged local group.
#[derive(Debug, Default)]
pub(super) struct SetAside {
    is_running: bool,
    retry_at: Time,
}

/// What happens to a damaged local group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LocalRemedy {
    /// The group stores no database, so it is replaced by an empty group.
    Discard,
    /// The group stores only available databases, and another member can restore them. The group's files are
    /// set aside first, since they may have writes that no other member has received.
    SetAside,
    /// The group may be the only copy of a database. An empty group would answer that the keys don't exist.
    /// So the group stays out of service until an operator decides, or a member with a sound copy appears.
    AwaitOperator,
}

impl MultiRaft {
    /// Takes a damaged replica out of service, and keeps its data. For a replicated group, the catalog is
    /// asked to replace the replica. If the group has no other replica, the catalog refuses and an operator
    /// must decide.
    pub(crate) fn mark_damaged(&mut self, io: &mut Io, group: GroupId, id: ReplicaId, reason: &str) {
        if group.is_meta() && self.view.addresses.iter().all(|peer| peer.node == io.env.me()) {
            // Without a catalog, the node couldn't even serve its status.
            io.env.fatal(format!(
                "this node's catalog can't be trusted ({reason}), and no other node has it. Its files are kept: run \
                 `sihai recover --dir DIR`, which shows what can be saved"
            ));
        }
        let text = match id.is_local() {
            true => format!(
                "this node's copy of the local and available databases can't be trusted ({reason}): it is out of service"
            ),
            false => format!(
                "this node's replica of {group} can't be trusted ({reason}): it is out of service and will be rebuilt \
                 from the other replicas. If there are none, the group is unavailable: stop this node and run `sihai \
                 recover --dir DIR`, which shows what can be saved"
            ),
        };
        io.env.log(Level::Error, text);
        self.identity.record_generation(group, id.generation);
        self.replicas[group] = ReplicaState::Damaged(id);
        self.shared.wake(group);
        self.request_lost_replicas(io);
    }

    /// Asks the leaders whether the damaged replicas that the catalog no longer wants have left their groups.
    /// A replica that has moved to another node gets no successor here, and would keep the log from being
    /// recycled.
    pub(crate) fn check_damaged_memberships(&mut self, env: &mut Env) {
        let is_unwanted = |&(group, id): &_| self.identity.is_unwanted(&self.replicas, group, id);
        for (group, replica) in self.replicas.damaged_replicas().filter(is_unwanted) {
            if let Some(leader) = self.leader_of(env, group) {
                env.send(leader, &PeerMessage::CheckMembership { group, replica });
            }
        }
    }

    /// Replaces a damaged local group, unless that takes an operator.
    pub(crate) fn tick_damaged_local_group(&mut self, io: &mut Io) {
        let Some(remedy) = self.replicas.local_remedy(&self.view, io.env) else { return };
        // An older catalog may lack a database that the group stores.
        if self.set_aside.is_running || !self.is_catalog_confirmed(io) {
            return;
        }
        match remedy {
            _ if base::bug!(io.env.config().bugs.discards_damaged_local_group) => {
                self.recreate_local_group(io.env, "its files are gone")
            }
            LocalRemedy::Discard => self.recreate_local_group(io.env, "it stored no database"),
            LocalRemedy::SetAside if io.env.now() >= self.set_aside.retry_at => {
                self.set_aside.is_running = true;
                io.env.set_local_group_aside(None);
            }
            LocalRemedy::SetAside | LocalRemedy::AwaitOperator => {}
        }
    }

    /// Continues the automatic replacement of the local group, once the disk has set its files aside.
    pub(crate) fn handle_local_group_set_aside(&mut self, env: &mut Env, path: Result<String, String>) {
        self.set_aside = SetAside { is_running: false, retry_at: env.now() + SET_ASIDE_RETRY };
        let text = "this node's available databases stay out of service until their files can be set aside";
        match path {
            Ok(path) => self.give_up_local_group(env, &path),
            Err(why) => env.log(Level::Error, format!("{text}: {why}")),
        }
    }

    /// Replaces the damaged local group by an empty group. The old files have been set aside in `path`.
    pub fn give_up_local_group(&mut self, env: &mut Env, path: &str) {
        base::mark!("damaged_local_group_set_aside");
        // Warn now. The next measurement of the machine finds the directory too, but until then all would
        // seem well.
        let mut stats = env.system_stats().clone();
        stats.warnings.push(set_aside_warning(path));
        env.set_system_stats(stats);
        let consequence = format!(
            "its local databases are empty, and its available ones are restored from the other nodes, if there are any. \
             The old files are in {path}"
        );
        self.recreate_local_group(env, &consequence);
    }

    fn recreate_local_group(&mut self, env: &mut Env, consequence: &str) {
        let group = self.view.local_group;
        let Some(id) = self.replicas.damaged_replica(group) else { return };
        env.log(Level::Warn, format!("this node's damaged local group was recreated: {consequence}"));
        self.destroy_replica(env, group, id);
        self.ensure_local_group(env);
    }
}

impl Replicas {
    /// Whether this node's replica of a group is damaged.
    pub fn is_damaged(&self, group: GroupId) -> bool {
        self.damaged_replica(group).is_some()
    }

    /// This node's replica of a group, if it is damaged.
    pub(super) fn damaged_replica(&self, group: GroupId) -> Option<ReplicaId> {
        match self.states().get(group.0 as usize)? {
            ReplicaState::Damaged(id) => Some(*id),
            _ => None,
        }
    }

    /// The damaged replicas of the replicated groups.
    fn damaged_replicas(&self) -> impl Iterator<Item = (GroupId, ReplicaId)> {
        self.groups()
            .filter_map(|group| Some((group, self.damaged_replica(group).filter(|id| !id.is_local())?)))
    }

    /// The faults that report the damaged replicas.
    pub(crate) fn damage_faults(&self, view: &CatalogView, env: &Env) -> impl Iterator<Item = Fault> {
        let replicated = self.damaged_replicas().next().map(|(group, _)| Fault::ReplicaDamaged(group));
        let awaits_operator = self.local_remedy(view, env) == Some(LocalRemedy::AwaitOperator);
        replicated.into_iter().chain(awaits_operator.then_some(Fault::LocalGroupDamaged))
    }

    /// The error for the requests to a group whose only copy is damaged. No leader will ever serve them.
    pub(crate) fn damage_error(&self, view: &CatalogView, env: &Env, group: GroupId) -> Option<RequestError> {
        let text = if self.damaged_replica(group)?.is_local() {
            (self.local_remedy(view, env)? == LocalRemedy::AwaitOperator)
                .then(|| LOCAL_GROUP_DAMAGED.to_string())
        } else {
            let is_only_copy = self.catalog()?.placement_of(group)?.all().all(|it| it.node == env.me());
            is_only_copy.then(|| {
                format!(
                    "ERR not executed: the only copy of {group} is damaged. 'sihai status' says what to do"
                )
            })
        };
        Some(RequestError::Other(format!("-{}\r\n", text?).into()))
    }

    /// The remedy for the local group according to the present catalog, or `None` if the group isn't damaged.
    fn local_remedy(&self, view: &CatalogView, env: &Env) -> Option<LocalRemedy> {
        let is_damaged = view.known && self.is_damaged(view.local_group);
        let catalog = self.catalog().filter(|_| is_damaged)?;
        let has_local = catalog.databases().values().any(|record| record.is_local_to(env.me()));
        let has_available = catalog.databases().values().any(|record| record.mode == Mode::Available);
        // A node that is still starting may not have reported its own damage yet.
        let has_sound_copy = |node| {
            node != env.me()
                && env.is_in_contact(node)
                && env.is_peer_serving(node)
                && !env.faults_of(node).contains(&Fault::LocalGroupDamaged)
        };
        Some(match (has_local, has_available) {
            (false, false) => LocalRemedy::Discard,
            (false, true) if catalog.active().any(|(node, _)| has_sound_copy(node)) => LocalRemedy::SetAside,
            _ => LocalRemedy::AwaitOperator,
        })
    }
}
