//! The fast path for MGET, EXISTS and DBSIZE over shards that this node leads.
//!
//! All parts are read in one step of the engine, so nothing can be applied between them and no read lock is
//! needed. The reply waits until every shard's leadership is confirmed.
//!
//! A transaction commits only once it is prepared on all its shards, and a
//! prepared key is locked. So if no key is locked, the read sees each transaction on all its shards or on
//! none.

use super::read::ShardReader;
use crate::connection::Client;
use crate::connection::prefetch::prefetch_keys;
use base::GroupId;
use coordinator::split::{Split, merge};
use env::Io;
use env::request::ConnectionId;
use env::trace::record::Kind;
use resp::Writer;
use shard::op::Invocation;
use smallvec::SmallVec;

impl ShardReader<'_> {
    /// Executes a read at once if every shard can serve its part now. Returns whether it did. The connection
    /// must have no pending command, except for held replies.
    pub(super) fn read_at_local_leaders(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
    ) -> bool {
        if !self.leads_all(connection, split.groups()) {
            return false;
        }
        let mut parts = Vec::with_capacity(invocation.args.len().min(self.raft.view().shards.len()));
        let mut reads = SmallVec::<_, 16>::new();
        for (group, part) in split.parts(invocation) {
            let io = &mut Io::new(self.env, self.connections);
            let Some(read) = self.raft.begin_local_read(io, group, &part, &mut false) else { return false };
            parts.push((group, part));
            reads.push(read);
        }
        base::mark!("cross_shard_read_in_one_step");
        self.env.counters_mut().transactions.reads += 1;
        prefetch_keys(self.raft, invocation.database, &invocation.args[1..]);
        let (mut output, mut ranges) = (Vec::new(), SmallVec::<_, 16>::new());
        for ((group, part), read) in parts.into_iter().zip(&reads) {
            let start = output.len();
            self.raft.run_local_read(self.env, read, &part, &mut output);
            ranges.push((group, start..output.len()));
            self.trace_read(connection, group, Kind::Read, 0);
            // Each shard meters only its own part of the reply, so the total is checked here.
            if let Err(error) = self.raft.memory().check_reply_size(self.env, output.len()) {
                self.connections.reply_error(connection, error);
                return true;
            }
        }
        let replies: SmallVec<_, 16> =
            ranges.into_iter().map(|(group, range)| (group, &output[range])).collect();
        let Invocation { spec, protocol, .. } = *invocation;
        self.reply_to_local_read(connection, &invocation.args, &reads, |_, _, out| {
            merge(&split.merge, spec, protocol, &replies, 0, out)
        });
        true
    }

    /// Answers a DBSIZE at once if each of `groups` can count its keys now. Returns whether it did.
    pub(crate) fn count_at_local_leaders(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        groups: &[GroupId],
    ) -> bool {
        if !self.leads_all(connection, groups.iter().copied()) {
            return false;
        }
        let (mut reads, mut total) = (SmallVec::<_, 16>::new(), 0);
        for &group in groups {
            let io = &mut Io::new(self.env, self.connections);
            let Some((read, count)) = self.raft.count_local_keys(io, group, invocation) else { return false };
            total += count;
            reads.push(read);
        }
        base::mark!("keys_counted_in_one_step");
        self.env.counters_mut().transactions.reads += u64::from(groups.len() > 1);
        if self.env.tracer().is_on() {
            groups.iter().for_each(|group| self.trace_read(connection, *group, Kind::Read, 0));
        }
        self.reply_to_local_read(connection, &invocation.args, &reads, |_, _, out| {
            Writer::new(out, invocation.protocol).count(total)
        });
        true
    }

    /// Whether this node leads all `groups`, and the connection can wait for any confirmation that they need.
    fn leads_all(&self, connection: ConnectionId, mut groups: impl Iterator<Item = GroupId>) -> bool {
        let can_hold = self.connections.at(connection).is_some_and(Client::can_hold_reply);
        let replicas = self.raft.replicas();
        groups.all(
            |group| if can_hold { replicas.is_serving(group) } else { replicas.is_leased(self.env, group) },
        )
    }
}
