//! Drives the forwarding sessions of all groups: carries requests from each `Forwarder` to its group's
//! leader, and the replies back.

use crate::groups::MultiRaft;
use base::codec::Decode;
use base::{GroupId, NodeId};
use bytes::Bytes;
use catalog::Feature;
use catalog::command::CatalogCommand;
use env::request::{Confirmation, Outcome, Request, Waiter};
use env::wire::{ForwardOp, ForwardReply, ForwardRequest, ForwardResult, PeerMessage};
use env::{Env, Io};
use shard::errors::RequestError;
use shard::op::{Op, decode_op};

/// The error for a catalog change that comes from a newer release, and that this release can't decode.
const UNKNOWN_CHANGE: &[u8] = b"-ERR not executed: the leader runs an older release, which doesn't support this. Upgrade all nodes to the same release, and retry\r\n";

impl MultiRaft {
    /// Appends a request to the group's forwarding session, even if the local replica leads.
    pub fn forward(&mut self, env: &mut Env, group: GroupId, waiter: Waiter, request: Request) {
        if matches!(waiter, Waiter::Client(_)) {
            env.counters_mut().forwarded += 1;
        }
        let since = waiter.since().unwrap_or(env.now());
        // The author matters only if a local replica will apply the write.
        let is_here = self.replica(group).is_some();
        let forwarder = &mut self.forwarders[group.0 as usize];
        if self.shared.observers.is_tracking() && is_here && matches!(request, Request::Write(_)) {
            self.shared.observers.record_writer(group, forwarder.next_sequence(), waiter);
        }
        forwarder.push(waiter, request, since);
        self.busy_forwarders.insert(group);
        self.dirty_forwarders.insert(group);
    }

    /// Sends the queued forwarded requests of groups whose leader is known, and the due pieces of uploads.
    pub fn flush_forwarders(&mut self, io: &mut Io) {
        self.flush_uploads(io);
        for group in std::mem::take(&mut self.dirty_forwarders) {
            let index = group.0 as usize;
            let leader = self.leader_of(io.env, group);
            let Some(forwarder) = self.forwarders.get_mut(index) else { continue };
            let due = forwarder.poll_requests(&mut self.shared.context(io), leader);
            // Report the follower's accesses first: OBJECT IDLETIME must know of the reads before it.
            if due.iter().any(|request| matches!(request.body, ForwardOp::Read { .. }))
                && let Some(replica) = self.replicas.get_mut(group)
            {
                replica.follower().report_accesses(io.env);
            }
            let acknowledgement = self.replicas.acknowledgement(group);
            for mut request in due {
                request.confirmation = match (request.confirmation, &request.body, acknowledgement) {
                    _ if !io.env.supports(Feature::ClocklessReads) => Confirmation::ByLeader,
                    (Confirmation::ByLeader, ForwardOp::Read { .. }, Some(it)) => {
                        Confirmation::ByFollower(it)
                    }
                    (confirmation, ..) => confirmation,
                };
                if leader == Some(io.env.me()) {
                    self.evictor().free_memory(io);
                    if let Some(replica) = self.replicas.get_mut(group) {
                        replica.handle_forwarded(&mut self.shared.context(io), request);
                    }
                } else if let Some(leader) = leader {
                    io.env.send(leader, &PeerMessage::Request(request));
                }
            }
        }
    }

    /// Hands a peer's request to the local replica of its group.
    pub(crate) fn handle_forwarded_request(&mut self, io: &mut Io, from: NodeId, request: ForwardRequest) {
        let waiter = Waiter::Forwarded { session: request.session, id: request.id };
        let group = request.group;
        if request.session.node != from || group == self.view.local_group {
            return;
        }
        self.evictor().free_memory(io);
        if group.is_meta() && !is_supported(&request.body) {
            let rejection = Outcome::Rejected(RequestError::Other(Bytes::from_static(UNKNOWN_CHANGE)));
            return self.shared.context(io).complete(group, waiter, rejection);
        }
        match self.replicas.get_mut(group) {
            Some(replica) => replica.handle_forwarded(&mut self.shared.context(io), request),
            None => self.shared.context(io).complete(group, waiter, Outcome::NotLeader(None)),
        }
    }

    /// Hands a leader's reply to the session that sent the request.
    pub(crate) fn handle_forward_reply(&mut self, io: &mut Io, from: NodeId, reply: ForwardReply) {
        let Some(forwarder) = self.forwarders.get_mut(reply.group.0 as usize) else { return };
        if matches!(&reply.result, ForwardResult::Done(bytes) if io.env.is_large_read(bytes.len() as u64)) {
            let now = io.env.now();
            io.env.peers_mut().entry(from).and_modify(|peer| peer.record_large_reply(now));
        }
        let outcome = match reply.result {
            ForwardResult::Done(bytes) => Outcome::Done(bytes),
            ForwardResult::NotLeader(_) => Outcome::NotLeader(None),
            ForwardResult::OutOfOrder => Outcome::OutOfOrder,
            ForwardResult::Rejected(error) => Outcome::Rejected(RequestError::from_resp(error)),
            ForwardResult::Unknown => Outcome::Unknown,
        };
        forwarder.handle_reply(&mut self.shared.context(io), from, reply.id, outcome);
        self.dirty_forwarders.insert(reply.group);
    }

    /// Records which groups have no leader, and fails the requests that have waited too long.
    pub(crate) fn tick_forwarders(&mut self, io: &mut Io) {
        let now = io.env.now();
        for group in self.ticks.due() {
            let (index, leader) = (group.0 as usize, self.leader_of(io.env, group));
            self.shared.leaders.record_presence(group, leader.is_some(), now);
            if !self.forwarders[index].is_empty() {
                if self.replica(group).is_some_and(|replica| replica.is_held_up(now)) {
                    self.forwarders[index].held_up_at = now;
                }
                let no_quorum =
                    self.leaders().lacks_majority(io.env, group).then_some(RequestError::NoQuorum(group));
                let refusal = self.replicas.damage_error(&self.view, io.env, group).or(no_quorum);
                self.forwarders[index].expire(&mut self.shared.context(io), refusal.as_ref());
                self.dirty_forwarders.insert(group);
            }
        }
        self.tick_uploads(io);
    }

    /// Replaces the forwarded attempt of blocked command `id` with an operation that finds nothing.
    pub fn cancel_attempt(&mut self, group: GroupId, id: u64) {
        self.forwarders[group.0 as usize].cancel_attempt(id);
    }

    /// Whether requests to the group wait in its forwarding session.
    pub fn is_forwarding(&self, group: GroupId) -> bool {
        !self.forwarders[group.0 as usize].is_empty()
    }
}

/// Whether this release can decode a request to the meta group.
fn is_supported(body: &ForwardOp) -> bool {
    let ForwardOp::Write { op, .. } = body else { return true };
    match decode_op(&mut &op[..]) {
        Ok(Op::Catalog(command)) => CatalogCommand::from_bytes(Bytes::copy_from_slice(command)).is_ok(),
        Ok(_) => true,
        Err(_) => false,
    }
}
