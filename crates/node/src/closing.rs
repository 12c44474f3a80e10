//! Databases that end: whoever keeps a part of one has its group take nothing for it any more, and tells meta; and clients that have asked
//! for it hear what came of it. What is to be done stands in meta's state alone, so any node may die on the way.

use crate::clients::Ticket;
use crate::hub::Waiter;
use crate::machine::gates::Turn;
use crate::meta::databases::{Closing, Keeper, is_consistent};
use crate::meta::{MetaCommand, MetaOutcome};
use crate::node::{Copy, Node};
use crate::op::Op;
use base::codec::Encode;
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, Index, Time};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// After this, a group that hasn't answered is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// What this node does about databases that end.
#[derive(Debug, Default)]
pub(crate) struct Closings {
    /// Whether there are any, as far as this node knows.
    pub any: bool,
    /// Whether some may have ended since it was last looked.
    pub news: bool,
    /// Which group was asked for which closing, and when.
    asked: BTreeMap<(GroupId, u64), Time>,
    awaited: Vec<Awaited>,
}

/// Somebody waits for the end of an incarnation.
#[derive(Debug)]
struct Awaited {
    ticket: Ticket,
    id: DatabaseId,
    /// Since this entry of meta's log it closes.
    as_of: Index,
    reply: Bytes,
}

impl Node {
    /// Has the groups that this node leads turn their gates, and its own one.
    pub(crate) fn tend_closings(&mut self) {
        if self.closings.news {
            self.drop_ended();
        }
        if !self.closings.any {
            return;
        }
        let Some(meta) = self.meta() else { return };
        let (me, own, now) = (self.hub.me, self.view.own, self.hub.now);
        let mut due: Vec<(GroupId, DatabaseId, Closing)> = Vec::new();
        for record in meta.databases().values() {
            let Some(closing) = record.closing() else { continue };
            for keeper in meta.keepers(record.mode).difference(&closing.answered) {
                match keeper {
                    Keeper::Shard(group) => due.push((*group, record.id, closing.clone())),
                    // At a gate what has expired is removed, and that is a change.
                    Keeper::Node(node) if *node == me && !self.has_its_name() => {
                        base::mark!("a_gate_waits_for_the_name_of_a_start");
                    }
                    Keeper::Node(node) if *node == me => due.push((own, record.id, closing.clone())),
                    Keeper::Node(_) => {}
                }
            }
        }
        self.closings.asked.retain(|_, at| now.since(*at) < ASK_AGAIN);
        for (group, database, Closing { number, force, reopens, .. }) in due {
            let replica = self.replicas.get(group.0 as usize).and_then(Copy::as_live);
            let serves = replica.is_some_and(|replica| replica.serves());
            if !serves || self.closings.asked.contains_key(&(group, number)) {
                continue;
            }
            self.closings.asked.insert((group, number), now);
            let turn = match (reopens, force) {
                (true, _) => Turn::Open,
                (false, true) => Turn::Empty,
                (false, false) => Turn::Close,
            };
            self.write(group, Waiter::Gate { database, number }, &Op::Gate { database, number, turn });
        }
    }

    /// Of databases that are no more, everything goes for good, also what others still tell.
    fn drop_ended(&mut self) {
        let own = self.view.own;
        let Some(replica) = self.replicas.get(own.0 as usize).and_then(Copy::as_live) else { return };
        let Some(meta) = self.meta().filter(|_| replica.serves()) else { return };
        let kept = replica.machine.keyspace().map(keyspace::Keyspace::database_ids).unwrap_or_default();
        let known = replica.machine.gates.closed().chain(kept).filter(|id| !is_consistent(*id));
        let ended: BTreeSet<DatabaseId> = known.filter(|id| meta.has_ended(*id)).collect();
        self.closings.news = false;
        for database in ended {
            self.write(own, Waiter::Nobody, &Op::Drop(database));
        }
    }

    /// A group has turned a gate, or couldn't; then it is asked again.
    pub(crate) fn gate_turned(
        &mut self,
        group: GroupId,
        (id, number): (DatabaseId, u64),
        reply: Result<Bytes, Bytes>,
    ) {
        let Ok(reply) = reply else { return };
        let Some(keys) = reply.first_chunk().map(|keys| u64::from_le_bytes(*keys)) else { return };
        let keeper = if group == self.view.own { Keeper::Node(self.hub.me) } else { Keeper::Shard(group) };
        let command = MetaCommand::Gated { id, number, keeper, keys }.to_bytes();
        self.write(GroupId::META, Waiter::Nobody, &Op::Meta(&command));
    }

    /// The reply to a client that has asked for something about a database; nothing yet if that isn't settled.
    pub(crate) fn database_decided(
        &mut self,
        ticket: Ticket,
        as_of: Index,
        outcome: &MetaOutcome,
    ) -> Option<Bytes> {
        let MetaOutcome::Database { index: DatabaseIndex(index), id, settled } = *outcome else {
            return None;
        };
        let creates =
            self.hub.clients.of(ticket).is_some_and(|client| client.current.name == "database|create");
        let reply = if creates { format!(":{index}\r\n").into() } else { Bytes::from_static(b"+OK\r\n") };
        if settled {
            return Some(reply);
        }
        self.closings.awaited.push(Awaited { ticket, id, as_of, reply });
        None
    }

    /// Answers those for whom an incarnation has ended, or was opened again because there were keys in it.
    pub(crate) fn answer_closings(&mut self) {
        if self.closings.awaited.is_empty() {
            return;
        }
        let (now, limit, known) = (self.hub.now, self.hub.config.request_timeout, self.view_as_of());
        let mut answers = Vec::new();
        for Awaited { ticket, id, as_of, reply } in std::mem::take(&mut self.closings.awaited) {
            let found = self.meta().and_then(|meta| meta.database_by_id(id));
            let waits_for = found.and_then(|(_, record)| record.closing());
            match (found, waits_for) {
                _ if as_of > known && now.since(ticket.since()) < limit => {
                    self.closings.awaited.push(Awaited { ticket, id, as_of, reply });
                }
                (None, _) => answers.push((ticket, reply)),
                (Some((index, _)), None) => {
                    answers.push((ticket, format!("-{}\r\n", not_empty(index)).into()));
                }
                (Some(_), Some(_)) if now.since(ticket.since()) < limit => {
                    self.closings.awaited.push(Awaited { ticket, id, as_of, reply });
                }
                (Some((index, record)), Some(closing)) => {
                    let keepers = self.meta().map(|meta| meta.keepers(record.mode)).unwrap_or_default();
                    let silent: Vec<String> =
                        keepers.difference(&closing.answered).map(ToString::to_string).collect();
                    let error = format!(
                        "-UNKNOWN database {} is being closed and will be as soon as these have answered: {}. Nothing needs to \
                         be asked again; DATABASE INFO shows it\r\n",
                        index.0,
                        silent.join(", ")
                    );
                    answers.push((ticket, error.into()));
                }
            }
        }
        for (ticket, reply) in answers {
            self.answer_meta(ticket, &reply);
        }
    }
}

/// The error for who wants another mode for a database that has keys, or its end.
pub(crate) fn not_empty(index: DatabaseIndex) -> String {
    format!(
        "ERR database {} isn't empty, and stays as it is: FLUSHDB empties it, and DATABASE DROP name FORCE drops it with its keys",
        index.0
    )
}
