//! A node without a shard records on its disk that it has published nothing, so that its next start closes no
//! subscriber on the other nodes (`docs/decisions/0049-subscribers.md`).
//!
//! Invariant: that record is gone from the disk before anything that may publish takes effect.

use crate::groups::MultiRaft;
use crate::startup::identity::StoredIdentity;
use base::database::EventClasses;
use catalog::state::databases::is_consistent;
use catalog::view::CatalogView;
use env::Env;
use env::wal::DiskWrite;

/// The state of this node's own publishing.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// The record of silence: the first incarnation since which this node has published nothing.
    pub(super) since: Option<u64>,
    /// The record of silence that the current incarnation found at its start.
    pub(super) restored: Option<u64>,
    /// Whether the current incarnation may have published.
    has_ended: bool,
    /// Whether the record's removal is on its way to the disk.
    pub(crate) is_removing: bool,
}

impl MultiRaft {
    /// Removes the record of silence, because a client is about to publish.
    pub fn begin_publishing(&mut self, env: &mut Env) {
        self.identity.end_silence(&self.view, env);
    }
}

impl StoredIdentity {
    /// The first of the earlier incarnations since which this node has published nothing.
    pub fn silent_since(&self) -> Option<u64> {
        self.silence.restored
    }

    /// Whether this node may publish: `end_silence` was called, and the record of silence is gone from the
    /// disk.
    #[inline]
    pub fn may_publish(&self) -> bool {
        self.silence.has_ended && !self.silence.is_removing
    }

    /// Removes the record of silence, because this node is about to publish.
    pub(crate) fn end_silence(&mut self, view: &CatalogView, env: &mut Env) {
        self.silence.has_ended = true;
        if self.silence.since.take().is_some() {
            self.silence.is_removing = true;
            env.write_synced(DiskWrite::EndOfSilence, self.to_op(view, env));
        }
    }

    /// Writes or removes the record of silence after a change of the catalog. The local group publishes
    /// keyspace events, as a shard's replica does.
    pub(crate) fn refresh_silence(&mut self, view: &CatalogView, classes: EventClasses, env: &mut Env) {
        if self.silence.has_ended {
            return;
        }
        let has_local_events = classes != EventClasses::default()
            && view.databases.iter().flatten().any(|database| !is_consistent(*database));
        if has_local_events {
            self.end_silence(view, env);
        } else if self.silence.since.is_none()
            && view.placement.values().filter(|it| it.on_node(env.me()).is_some()).count() == 1
        {
            self.silence.since = Some(env.session().incarnation);
            self.persist(view, env);
        }
    }
}
