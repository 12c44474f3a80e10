//! Hands the front end's inputs to the `Searcher`, and performs the `Action` that a finished search returns.

use super::Prepared;
use super::cursors::Cursors;
use super::rounds::{Action, Ready, Search, Searcher, error_reply};
use super::shared_cut::SharedCuts;
use crate::connection::Batch;
use crate::frontend::Frontend;
use crate::indexes::index_table;
use base::{GroupId, OrdMap, Time};
use bytes::Bytes;
use catalog::state::indexes::{IndexChange, unknown_index};
use coordinator::split::next_reply;
use env::request::ConnectionId;
use multiraft::CutResult;
use search::shown;
use shard::errors::RequestError;
use shard::op::args_of;

/// The state of all search commands: searches in progress, shared cuts and cursors.
#[derive(Debug, Default)]
pub(crate) struct Searches {
    active: OrdMap<u64, Search>,
    pub(super) cuts: SharedCuts,
    pub(super) cursors: Cursors,
}

impl Searches {
    pub(crate) fn open_cursors(&self) -> u64 {
        self.cursors.count(None)
    }
}

impl Frontend<'_> {
    pub(super) fn begin_search(&mut self, connection: ConnectionId, prepared: Prepared) {
        let id = self.state.operation_ids.allocate();
        let Some(search) = self.searcher().new_search(id, connection, prepared) else { return };
        match self.connections.get(connection).filter(|client| client.batch() == Some(Batch::Searches)) {
            Some(client) => {
                client.continue_in_batch(Batch::Searches);
                self.state.searches.cuts.collect(search);
            }
            None => self.with_searcher(|it| it.begin(search)),
        }
    }

    /// Continues a search inside a transaction, given each shard's reply to the search's pin. The search sees
    /// the data at its place in the transaction. Its timeout counts from `since`.
    pub(crate) fn continue_pinned_search(
        &mut self,
        connection: ConnectionId,
        prepared: Prepared,
        replies: OrdMap<GroupId, Bytes>,
        since: Time,
    ) {
        // An earlier command of the transaction may have dropped the index, and with it the pins.
        if index_table(self.raft).is_ok_and(|table| table.find(prepared.database(), &prepared.name).is_none())
        {
            return self.connections.reply_error(connection, unknown_index(&shown(&prepared.name)));
        }
        let id = self.state.operation_ids.allocate();
        self.with_searcher(|it| {
            it.new_search(id, connection, prepared).and_then(|search| it.begin_pinned(search, replies, since))
        });
    }

    pub(crate) fn handle_search_cut(
        &mut self,
        id: u64,
        mut cut: Result<OrdMap<GroupId, Bytes>, RequestError>,
    ) {
        for id in self.state.searches.cuts.take_searches(id) {
            let own = cut.as_mut().map(take_replies).map_err(|error| error.clone());
            self.with_searcher(|it| it.handle_cut(id, own));
        }
    }

    /// Handles the forks that local replicas have taken for a cut. After `None`, the leaders take the cut.
    pub fn handle_search_forks(&mut self, id: u64, result: Option<CutResult>) {
        let ids = self.state.searches.cuts.take_searches(id);
        let Some(mut forks) = result.map(|it| it.forks.into_values()) else {
            let searches = ids.iter().filter_map(|id| self.state.searches.active.remove(id)).collect();
            return self.begin_cut(searches, false);
        };
        let shards = forks.len() / ids.len();
        for id in ids {
            self.with_searcher(|it| it.handle_forks(id, forks.by_ref().take(shards).collect()));
        }
    }

    /// Handles one shard's reply, or the output of a task.
    pub fn handle_search_part(&mut self, id: u64, group: GroupId, reply: Result<Bytes, RequestError>) {
        if self.state.searches.cuts.is_in_flight(id) {
            // The outcome of a transaction begins with a flag.
            return self.handle_search_cut(id, reply.map(|it| [(group, it.slice(it.len().min(1)..))].into()));
        }
        self.with_searcher(|it| it.handle_part(id, group, reply));
    }

    pub(crate) fn tick_searches(&mut self) {
        self.flusher().finish_abandoned_flushes();
        self.state.searches.cursors.expire(self.env.now(), |database, name| {
            self.raft.catalog().is_none_or(|it| it.indexes().find(database, name).is_some())
        });
        self.raft.memory_mut().set_retained_bytes(self.state.searches.cursors.bytes());
        for id in Vec::from_iter(self.state.searches.active.keys().copied()) {
            self.with_searcher(|it| it.tick(id));
        }
    }

    pub(super) fn searcher(&mut self) -> Searcher<'_> {
        let Self { state, connections, env, raft, coordinator, .. } = self;
        Searcher {
            active: &mut state.searches.active,
            cursors: &state.searches.cursors,
            connections,
            env,
            raft,
            coordinator,
        }
    }

    pub(super) fn with_searcher(&mut self, act: impl FnOnce(&mut Searcher<'_>) -> Ready) {
        if let Some((search, action)) = act(&mut self.searcher()) {
            self.act_for_search(search, action);
        }
    }

    fn act_for_search(&mut self, mut search: Search, action: Action) {
        let (ticket, Prepared { spec, index, token, args, definition, .. }) =
            (search.ticket, &search.prepared);
        let reply = match action {
            Action::Reply(output) => {
                let cursors = &mut self.state.searches.cursors;
                cursors.open(self.env, self.raft, &search.prepared, search.protocol, output)
            }
            Action::DropIndex => {
                return self.changer().drop_after_deletion(ticket, IndexChange::Drop(definition.id), None);
            }
            Action::Prepare => {
                match self.prepare_search(ticket.connection(), *index, spec, &args_of(&args.clone())) {
                    Ok(prepared) => {
                        search.prepared = Prepared { token: *token, ..prepared };
                        return self.with_searcher(|it| it.begin(search));
                    }
                    Err(error) => error_reply(error),
                }
            }
        };
        let (since, args) = (ticket.since(), args_of(args));
        self.state.slow_log.record_reply(self.connections, self.env, ticket, since, spec, &args);
        self.connections.reply(ticket, &reply);
        self.with_searcher(|it| it.release_next(&search, reply.starts_with(b"-")));
    }
}

/// Removes and returns the first of each shard's concatenated replies.
fn take_replies(parts: &mut OrdMap<GroupId, Bytes>) -> OrdMap<GroupId, Bytes> {
    let take = |(group, all): (&GroupId, &mut Bytes)| {
        let (first, rest) = next_reply(all);
        let first = Bytes::copy_from_slice(first);
        *all = all.slice_ref(rest);
        (*group, first)
    };
    parts.iter_mut().map(take).collect()
}
