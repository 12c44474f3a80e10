//! Consecutive searches of a connection share one cut, and run their other rounds concurrently.
//!
//! Invariant: no search shows an older state than the previous search. So each reply waits for the earlier
//! replies, and if a search starts again, the searches behind it start again too, one after the other.

use super::rounds::Search;
use crate::connection::{Batch, Connections};
use crate::frontend::Frontend;
use crate::indexes::knows_index;
use base::OrdMap;
use catalog::state::databases::is_consistent;
use command::spec::Group;
use command::{Scope, Spec};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// The most searches in one cut. All their replies may be held at once.
const SEARCHES_MAX: usize = 32;

/// The cuts that several searches share.
#[derive(Debug, Default)]
pub(super) struct SharedCuts {
    /// The searches of the connection whose input is being parsed.
    open: Vec<Search>,
    /// The searches of each cut that is being taken.
    in_flight: OrdMap<u64, Vec<u64>>,
}

impl SharedCuts {
    pub(super) fn collect(&mut self, mut search: Search) {
        if let Some(last) = self.open.last_mut() {
            search.follow(last);
        }
        self.open.push(search);
    }

    pub(super) fn is_in_flight(&self, id: u64) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Takes the ids of the searches of cut `id`. A cut that isn't shared has the id of its only search.
    pub(super) fn take_searches(&mut self, id: u64) -> Vec<u64> {
        self.in_flight.remove(&id).unwrap_or_else(|| vec![id])
    }
}

impl Frontend<'_> {
    /// Lets a search share the cut of the preceding searches, or open a new shared cut if `may_open` is set.
    /// Returns whether the search joins a shared cut.
    pub(crate) fn join_shared_cut(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        may_open: bool,
    ) -> bool {
        let is_search = spec.group == Group::Search && spec.scope == Scope::Cluster;
        let Some(index) = self.connections.at(connection).filter(|_| is_search).map(|it| it.database())
        else {
            return false;
        };
        let has_room = match self.state.searches.cuts.open.len() {
            0 => may_open && !searches_at_once(self.connections, self.env, self.raft, connection),
            count => count < SEARCHES_MAX,
        };
        let joins = has_room
            && self.raft.database(index).is_some_and(is_consistent)
            && knows_index(self.raft, index, spec, args);
        if let Some(client) = self.connections.get(connection).filter(|_| joins) {
            client.join_batch(Batch::Searches);
        }
        joins
    }

    /// Begins the searches that were collected.
    #[inline]
    pub(crate) fn take_shared_cut(&mut self) {
        let mut searches = std::mem::take(&mut self.state.searches.cuts.open);
        if searches.len() > 1 {
            base::mark!("searches_share_a_cut");
            self.begin_cut(searches, true);
        } else if let Some(only) = searches.pop() {
            self.with_searcher(|it| it.begin(only));
        }
    }

    /// Takes one cut for these searches. If `may_follow` is false, the cut is taken at the shards' leaders.
    pub(super) fn begin_cut(&mut self, searches: Vec<Search>, may_follow: bool) {
        let id = match &searches[..] {
            [] => return,
            [only] => only.id,
            all => {
                let id = self.state.operation_ids.allocate();
                self.state.searches.cuts.in_flight.insert(id, all.iter().map(|it| it.id).collect());
                id
            }
        };
        self.searcher().begin_together(id, searches, may_follow);
    }
}

/// Whether a connection's searches are likely to take no round trip.
fn searches_at_once(
    connections: &Connections,
    env: &Env,
    raft: &mut MultiRaft,
    connection: ConnectionId,
) -> bool {
    let (view, client) = (raft.view(), connections.at(connection));
    match view.shards[..] {
        _ if view.shards.iter().all(|group| raft.replicas().is_leased(env, *group)) => true,
        [only] if client.is_some_and(|it| view.reads.accepts_stale(it.user().name())) => {
            raft.followers().stale_grant(env, only).is_some()
        }
        _ => false,
    }
}
