//! The fast path for MGET, EXISTS and DBSIZE over shards that this node leads, and for SCAN and RANDOMKEY if
//! it leads the only shard.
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
use env::request::ConnectionId;
use env::trace::record::Kind;
use env::{Env, Io};
use multiraft::{LocalRead, MultiRaft};
use resp::Writer;
use shard::op::Invocation;
use smallvec::SmallVec;

/// The initial capacity for the replies of a read's parts, which spares short values any reallocation.
const PARTS_BYTES: usize = 512;

/// The permissions of the shards that one reply has read.
pub(crate) type LocalReads = SmallVec<LocalRead, 16>;

impl ShardReader<'_> {
    /// Executes a read at once if every shard can serve its part now. Returns whether it did. The connection
    /// must have no pending command, except for held replies.
    pub(super) fn read_at_local_leaders(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
    ) -> bool {
        let mut reads = LocalReads::new();
        if !self.leads_all(connection, split.groups()) || !self.begin_parts(invocation, split, &mut reads) {
            return false;
        }
        base::mark!("cross_shard_read_in_one_step");
        self.env.counters_mut().transactions.reads += 1;
        if self.env.tracer().is_on() {
            split.groups().for_each(|group| self.trace_read(connection, group, Kind::Read, 0));
        }
        self.reply_to_local_read(connection, &invocation.args, &reads, |raft, env, out| {
            run_parts(raft, env, (invocation, split), &mut reads.iter(), out)
        });
        true
    }

    /// Adds the permission for each part of a split read to `reads`. Returns false if a shard can't serve its
    /// part now.
    pub(crate) fn begin_parts(
        &mut self,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
        reads: &mut LocalReads,
    ) -> bool {
        let io = &mut Io::new(self.env, self.connections);
        split.parts(invocation).all(|(group, part)| {
            self.raft.begin_local_read(io, group, &part, &mut false).map(|read| reads.push(read)).is_some()
        })
    }

    /// Counts the keys of `groups`, and adds each group's permission to `reads`. Returns `None` if a group
    /// can't count its keys now.
    pub(crate) fn count_keys(
        &mut self,
        invocation: &Invocation<'_>,
        groups: &[GroupId],
        reads: &mut LocalReads,
    ) -> Option<u64> {
        let (io, mut total) = (&mut Io::new(self.env, self.connections), 0);
        for &group in groups {
            let (read, count) = self.raft.count_local_keys(io, group, invocation)?;
            total += count;
            reads.push(read);
        }
        Some(total)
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
        let mut reads = LocalReads::new();
        let Some(total) = self.count_keys(invocation, groups, &mut reads) else { return false };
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

    /// Answers a SCAN or RANDOMKEY at once if `group`, which has the whole database, can serve it now.
    /// Returns whether it did.
    pub(crate) fn list_at_local_leader(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        group: GroupId,
    ) -> bool {
        if !self.leads_all(connection, [group].into_iter()) {
            return false;
        }
        let io = &mut Io::new(self.env, self.connections);
        let Some(read) = self.raft.begin_local_read(io, group, invocation, &mut false) else { return false };
        base::mark!("keys_listed_in_one_step");
        self.trace_read(connection, group, Kind::Read, 0);
        self.reply_to_local_read(connection, &invocation.args, &[read], |raft, env, out| {
            raft.run_local_read(env, &read, invocation, out)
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

/// Executes the parts of a split read, each with the next of `reads`, and appends the merged reply to `out`.
pub(crate) fn run_parts<'a>(
    raft: &mut MultiRaft,
    env: &mut Env,
    (invocation, split): (&Invocation<'_>, &Split<'_>),
    reads: &mut impl Iterator<Item = &'a LocalRead>,
    out: &mut Vec<u8>,
) {
    prefetch_keys(raft, invocation.database, &invocation.args[1..]);
    let (mut output, mut ranges) = (Vec::with_capacity(PARTS_BYTES), SmallVec::<_, 16>::new());
    let mut size_check = Ok(());
    for ((group, part), read) in split.parts(invocation).zip(reads) {
        if size_check.is_ok() {
            let start = output.len();
            raft.run_local_read(env, read, &part, &mut output);
            ranges.push((group, start..output.len()));
            // Each shard meters only its own part of the reply, so the total is checked here.
            size_check = raft.memory().check_reply_size(env, output.len());
        }
    }
    if let Err(error) = size_check {
        return out.extend_from_slice(&error.to_resp());
    }
    let replies: SmallVec<_, 16> = ranges.into_iter().map(|(group, range)| (group, &output[range])).collect();
    merge(&split.merge, invocation.spec, invocation.protocol, &replies, 0, out)
}
