//! The fast path for MGET and EXISTS over shards that this node leads.
//!
//! Under their leases, all parts are read in one step of the engine, so nothing can be applied between them
//! and no read lock is needed. A transaction commits only once it is prepared on all its shards, and a
//! prepared key is locked. So if no key is locked, the read sees each transaction on all its shards or on
//! none.

use crate::frontend::Frontend;
use coordinator::split::{Split, merge};
use env::Io;
use env::request::ConnectionId;
use env::trace::record::Kind;
use shard::op::Invocation;
use smallvec::SmallVec;

impl Frontend<'_> {
    /// Replies to a read at once if every shard can serve its part now. Returns whether it did. The
    /// connection must have no pending command.
    pub(super) fn read_under_leases(
        &mut self,
        connection: ConnectionId,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
    ) -> bool {
        let mut reads = Vec::with_capacity(invocation.args.len().min(self.raft.view().shards.len()));
        for (group, part) in split.parts(invocation) {
            let io = &mut Io::new(self.env, self.connections);
            let Some(read) = self.raft.lease_read(io, group, &part, &mut false) else { return false };
            reads.push((group, part, read));
        }
        base::mark!("cross_shard_read_under_leases");
        self.env.counters_mut().transactions.reads += 1;
        self.prefetch_keys(invocation.database, &invocation.args[1..]);
        let (mut output, mut ranges) = (Vec::new(), SmallVec::<[_; 16]>::new());
        for (group, part, read) in reads {
            let start = output.len();
            self.raft.run_lease_read(self.env, read, &part, &mut output);
            ranges.push((group, start..output.len()));
            self.trace_read(connection, group, Kind::Read, 0);
        }
        let replies: SmallVec<[_; 16]> =
            ranges.into_iter().map(|(group, range)| (group, &output[range])).collect();
        let Invocation { spec, protocol, .. } = *invocation;
        self.connections.reply_now(connection, |out| merge(&split.merge, spec, protocol, &replies, 0, out));
        true
    }
}
