//! Hands each input and each peer message to the layer that it concerns.

use crate::Node;
use base::NodeId;
use base::codec::{Decode, DecodeError, Decoder};
use bytes::Bytes;
use env::Io;
use env::api::{Input, Level};
use env::wire::PeerMessage;
use env::wire::reads::ReadMessage;
use env::wire::wait::WaitMessage;
use multiraft::disk::DiskEvent;
use storage::DiskCompletion;

impl Node {
    /// Hands an input to the layer that it concerns.
    pub(crate) fn handle_input(&mut self, input: Input) {
        match input {
            Input::Connected { client, address, loopback, is_sentinel } => {
                self.frontend().handle_client_connected(client, address, loopback, is_sentinel)
            }
            Input::Received { client, bytes } => self.frontend().handle_client_input(client, bytes),
            Input::Backlog { client, bytes } => self.frontend().handle_client_backlog(client, bytes),
            Input::ReadClosed { client } => self.frontend().handle_input_closed(client),
            Input::Closed { client } => self.frontend().handle_client_closed(client),
            Input::ScriptTaskDone(task) => self.frontend().loader().handle_script_task(*task),
            Input::LongOperationDone(operation) => self
                .raft
                .handle_long_operation(&mut Io::new(&mut self.env, &mut self.connections), *operation),
            Input::Migrated { id, outcome } => self.frontend().migrator().handle_transfer(id, outcome),

            Input::Peer { from, bytes } => {
                if let Some(frame) = self.env.delay_inbound(from, bytes) {
                    self.handle_peer_frame(from, frame);
                }
            }
            Input::PeerUp { node } => self.raft.handle_peer_up(&mut self.env, node),
            Input::PeerDown { node } => {
                self.raft.handle_peer_down(&mut Io::new(&mut self.env, &mut self.connections), node)
            }
            Input::LinkDrained { node } => {
                self.raft.handle_link_drained(&mut Io::new(&mut self.env, &mut self.connections), node)
            }
            Input::Removed { by } => self.raft.handle_removal_notice(&mut self.env, by),
            Input::RemovedPeerCalled(node) => self.raft.readmit_removed(&mut self.env, node),
            Input::Located(peer) => self.raft.handle_address_hint(&mut self.env, peer),
            Input::Join { ticket, request } => self.handle_join_request(ticket, request),

            Input::Disk(completion) => self.handle_disk(completion),
            Input::Archived { id, result } => self.backups.handle_archived(id, result),
            Input::WallClock(wall) => {
                self.raft.set_clock(&mut Io::new(&mut self.env, &mut self.connections), wall);
                self.coordinator.propagate_wall_clock(&self.env);
            }
            Input::AddressLost => self.env.config_mut().guesses_address = false,
            Input::SystemStats(stats) => self.env.set_system_stats(stats),
            Input::ResidentMemory(bytes) => self.raft.handle_resident_memory(&mut self.env, bytes),
            Input::Shutdown => self.raft.stop(&self.env),
        }
    }

    fn handle_disk(&mut self, completion: DiskCompletion) {
        let now = self.env.now();
        if let DiskCompletion::Written { token, .. } = completion
            && let Some(took) = self.env.disk_mut().handle_written(token, now)
        {
            self.connections.record_fsync(&mut self.env, took);
        }
        match self.raft.handle_disk_completion(&mut Io::new(&mut self.env, &mut self.connections), completion)
        {
            Some(DiskEvent::Synced(ticket)) => self.frontend().wait_commands().handle_local_sync(ticket),
            Some(DiskEvent::SetAside(group, ticket, path)) => {
                self.frontend().handle_set_aside(group, ticket, path)
            }
            Some(DiskEvent::ExportChunk { export_id, bytes }) => {
                self.frontend().exporter().handle_export_chunk(export_id, bytes)
            }
            Some(DiskEvent::BackupChunk { id, bytes }) => {
                self.backups.handle_chunk(self.env.me(), id, bytes.as_ref())
            }
            None => {}
        }
    }

    pub(crate) fn handle_peer_frame(&mut self, from: NodeId, bytes: Bytes) {
        if self.env.isolated() || self.env.dropped_peers().contains(&from) {
            return;
        }
        if !self.raft.replicas_mut().record_peer_activity(&mut self.env, from, bytes.is_empty()) {
            return;
        }
        let (mut decoder, is_readmitted) = (Decoder::new(bytes), self.raft.removals().is_readmitted(from));
        while !decoder.is_empty() {
            match PeerMessage::decode(&mut decoder) {
                // A readmitted node's catalog is outdated, including the users and their passwords, so that
                // node may forward nothing.
                Ok(message) if is_readmitted && !is_for_handover(&message) => {}
                Ok(message) => self.handle_peer_message(from, message),
                Err(error) => return self.warn_undecodable(from, error),
            }
        }
    }

    fn warn_undecodable(&mut self, from: NodeId, error: DecodeError) {
        let now = self.env.now();
        let Some(peer) = self.env.peers_mut().get_mut(&from) else { return };
        if peer.should_warn(now) {
            let text = format!(
                "node {from} sent a message that can't be decoded ({error}); the rest of the frame was dropped"
            );
            self.env.log(Level::Warn, text);
        }
    }

    /// Offers a snapshot chunk to the backups, the exports and the replicas, which may all be fetching
    /// chunks.
    fn handle_chunk(&mut self, from: NodeId, id: env::wire::ChunkId, bytes: Option<Bytes>) {
        self.backups.handle_chunk(from, id, bytes.as_ref());
        self.frontend().exporter().handle_remote_export_chunk(from, id, bytes.as_ref());
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.raft.handle_group_message(io, from, PeerMessage::Chunk { id, bytes });
    }

    /// Hands a peer's message to the layer that it concerns. A message that speaks for another node's session
    /// is dropped.
    fn handle_peer_message(&mut self, from: NodeId, message: PeerMessage) {
        self.env.counters_mut().forwarded_here += u64::from(is_client_request(&message));
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        match message {
            PeerMessage::Waits { group, session, message: WaitMessage::Lost }
                if session == io.env.session() =>
            {
                self.frontend().blocking().handle_waits_lost(from, group)
            }
            PeerMessage::Raft { .. }
            | PeerMessage::RaftHeartbeats(_)
            | PeerMessage::Heartbeat(_)
            | PeerMessage::Majority(_)
            | PeerMessage::AddressChanged(_)
            | PeerMessage::Located(_)
            | PeerMessage::Health(_)
            | PeerMessage::Allowance(_)
            | PeerMessage::NotServing
            | PeerMessage::MemberRemoved
            | PeerMessage::SentinelPort(_)
            | PeerMessage::Memory(_)
            | PeerMessage::IndexProbe(_)
            | PeerMessage::BuiltIndexes(_)
            | PeerMessage::PinQuestion(_)
            | PeerMessage::PinAnswer(_)
            | PeerMessage::Distances(_)
            | PeerMessage::Faults(_)
            | PeerMessage::ReadStarted { .. }
            | PeerMessage::Ping(_)
            | PeerMessage::Pong(_)
            | PeerMessage::Request(_)
            | PeerMessage::Reply(_)
            | PeerMessage::ChunkRequest(_)
            | PeerMessage::Removed { .. }
            | PeerMessage::CheckMembership { .. }
            | PeerMessage::Waits { .. }
            | PeerMessage::CancelWait { .. }
            | PeerMessage::WaitRetried { .. }
            | PeerMessage::Value(_)
            | PeerMessage::WantCommitNotify => self.raft.handle_group_message(io, from, message),
            PeerMessage::Chunk { id, bytes } => self.handle_chunk(from, id, bytes),
            PeerMessage::Read(message) => self.handle_read_message(from, message),
            PeerMessage::Backup(message) => self.backups.handle_message(from, *message),
            PeerMessage::Digests(digests) => self.handle_digests(from, digests),
            PeerMessage::Load(load) => self.handle_load(from, *load),
            PeerMessage::Split(message) => self.handle_split_message(from, message),
            PeerMessage::Txn(message) => {
                self.coordinator.handle_txn_message(io, &mut self.raft, from, message)
            }
            PeerMessage::PageRequest(request) if request.page.session.node == from => {
                self.coordinator.handle_page_request(io, &mut self.raft, request)
            }
            PeerMessage::PageReply { name, outcome } => {
                self.coordinator.handle_page_result(io, &mut self.raft, name, outcome)
            }

            PeerMessage::RunRequest(request) if request.id.session.node == from => {
                self.frontend().handle_run_request(request)
            }
            PeerMessage::RunReply(reply) => self.coordinator.queue_run_reply(reply),

            PeerMessage::Accesses(it) => {
                let group = self.raft.view().local_group;
                self.raft.replicas_mut().handle_accesses(io.env, group, &it)
            }
            PeerMessage::Gossip(message) => {
                self.available.handle_gossip(&self.env, &mut self.raft, from, message)
            }

            PeerMessage::Wakeup { .. }
            | PeerMessage::Broadcast { .. }
            | PeerMessage::BroadcastReply { .. }
            | PeerMessage::Relay(_)
            | PeerMessage::Gather(_)
            | PeerMessage::ClientCommand { .. }
            | PeerMessage::GatherReply { .. }
            | PeerMessage::LeaseSnapshot(_)
            | PeerMessage::SnapshotLeased(..) => self.handle_frontend_message(from, message),

            PeerMessage::TraceStart { group, span } if span.session().node == from => {
                let now = self.env.now();
                self.env.tracer_mut().begin_remote(now, group, span);
            }
            PeerMessage::TraceEvents { group, span, events } => {
                self.env.tracer_mut().add_remote(from, group, span, events)
            }

            PeerMessage::PageRequest(_) | PeerMessage::RunRequest(_) | PeerMessage::TraceStart { .. } => {}
        }
    }

    fn handle_read_message(&mut self, from: NodeId, message: ReadMessage) {
        let (io, raft) = (&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        match message {
            ReadMessage::GrantRequest(id, groups) => {
                let groups = Vec::from_iter(groups.into_iter().map(|it| (it, None)));
                raft.handle_grant_request(io, from, id, &groups)
            }
            ReadMessage::AcknowledgingRequest(id, groups) => raft.handle_grant_request(io, from, id, &groups),
            ReadMessage::Grant(grant) => raft.followers().handle_grant(io, from, grant),
            ReadMessage::Accesses(group, accesses) => {
                raft.replicas_mut().handle_accesses(io.env, group, &accesses)
            }
            ReadMessage::Delegation(read) => self.coordinator.handle_delegation(io, raft, from, read),
            ReadMessage::DelegationReply(id, replies) => {
                self.coordinator.handle_delegation_reply(io, raft, id, replies)
            }
        }
    }

    fn handle_frontend_message(&mut self, from: NodeId, message: PeerMessage) {
        match message {
            PeerMessage::Wakeup { session, id } if session == self.env.session() => {
                self.frontend().blocking().handle_wakeup(id)
            }
            PeerMessage::Broadcast { serial, id, request } => {
                self.frontend().handle_broadcast_request(from, serial, id, &request)
            }
            PeerMessage::BroadcastReply { id, response } => {
                self.frontend().handle_broadcast_response(from, id, response)
            }
            PeerMessage::Relay(message) => {
                self.frontend().with_pubsub(|it| it.handle_relay_message(from, *message))
            }
            PeerMessage::Gather(request) => self.frontend().handle_gather_request(from, request),
            PeerMessage::ClientCommand { request, args } => {
                self.frontend().handle_client_command(from, request, &args)
            }
            PeerMessage::GatherReply { request, report } => {
                self.frontend().handle_gather_reply(from, request, &report)
            }
            PeerMessage::LeaseSnapshot(request) => {
                self.frontend().exporter().handle_snapshot_lease_request(from, request)
            }
            PeerMessage::SnapshotLeased(request, grant) => {
                self.frontend().exporter().handle_snapshot_lease_grant(from, request, grant)
            }
            _ => {}
        }
    }
}

/// Whether a removed node needs this message to hand over its available data.
fn is_for_handover(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Heartbeat(_) | PeerMessage::Ping(_) | PeerMessage::Pong(_) | PeerMessage::Gossip(_)
    )
}

/// Whether a gateway has sent this message on behalf of a client.
fn is_client_request(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Request(request) => !request.group.is_meta(),
        PeerMessage::Read(read) => matches!(
            read,
            ReadMessage::GrantRequest(..)
                | ReadMessage::AcknowledgingRequest(..)
                | ReadMessage::Delegation(_)
        ),
        message => matches!(message, PeerMessage::RunRequest(_)),
    }
}
