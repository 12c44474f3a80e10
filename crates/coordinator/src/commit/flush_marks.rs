//! Gives a transaction that flushes a database the [`FlushMark`] for that database's search indexes.

use base::{GroupId, OrdMap};
use catalog::Feature;
use catalog::state::databases::is_consistent;
use command::scatter::check_flush;
use env::Env;
use multiraft::MultiRaft;
use shard::op::Transaction;
use shard::state_machine::flush_marks::{FlushMark, shard_of_marks};

/// Adds a flush mark for each consistent database that has search indexes and that `parts` flush.
pub fn add_flush_marks(env: &Env, raft: &MultiRaft, parts: &mut OrdMap<GroupId, Transaction<'_>>) {
    let Some(part) = parts.get_mut(&shard_of_marks(&raft.view().slots)) else { return };
    for flush in part.commands.iter().filter(|it| it.is_flush() && check_flush(&it.args).is_ok()) {
        let database = flush.database;
        let indexes = raft.catalog().into_iter().flat_map(|catalog| catalog.indexes().all());
        let last_index = indexes.filter(|(of, ..)| *of == database).map(|(.., record)| record.id).max();
        if let Some(last_index) =
            last_index.filter(|_| is_consistent(database) && env.supports(Feature::FlushMarks))
        {
            part.flush_marks.push(FlushMark { database, last_index, gateway: env.session() });
        }
    }
}
