//! `Backups`: the node's entry point, which hands messages and results to the backups in progress.

use crate::context::{Context, Mailbox};
use crate::download::{Download, Piece};
use crate::participant::Participant;
use crate::relay::Relay;
use crate::shipper::Shipper;
use crate::start::Checks;
use base::{GroupId, Index, NodeId, OrdMap, Time, UnixMillis};
use bytes::Bytes;
use catalog::backup::BackupPlan;
use env::Io;
use env::api::{ArchiveError, ClientId};
use env::request::ReplyTicket;
use env::wire::ChunkId;
use env::wire::backup::BackupMessage;
use multiraft::MultiRaft;

/// The most clients that read a backup from one node at a time.
const DOWNLOADS_MAX: usize = 4;

/// Under a memory cap, the backlogs take at most the cap divided by this number.
const BACKLOG_SHARE: u64 = 8;

/// A node's part in backups.
#[derive(Debug, Default)]
pub struct Backups {
    mailbox: Mailbox,
    /// Whether the next flush has something to do.
    is_due: bool,
    has_available: bool,
    participant: Participant,
    relay: Relay,
    checks: Checks,
    downloads: OrdMap<ClientId, Download>,
    shipper: Option<Box<Shipper>>,
}

impl Backups {
    /// Queues a peer's message.
    pub fn handle_message(&mut self, from: NodeId, message: BackupMessage) {
        self.mailbox.inbox.push_back((from, message));
        self.is_due = true;
    }

    /// Queues a result of the store.
    pub fn handle_archived(&mut self, id: u64, result: Result<(), ArchiveError>) {
        self.mailbox.archived.push_back((id, result));
        self.is_due = true;
    }

    /// Handles a snapshot chunk of a node, if a backup has requested it.
    pub fn handle_chunk(&mut self, from: NodeId, id: ChunkId, bytes: Option<&Bytes>) {
        self.downloads.values_mut().for_each(|download| download.handle_chunk(from, id, bytes));
        self.shipper.iter_mut().for_each(|shipper| shipper.handle_chunk(from, id, bytes));
        self.is_due = true;
    }

    /// Periodic work: trims the replicas' backlogs. While the node `is_starting`, the backlogs are kept,
    /// because the catalog may not yet show a backup that needs the replayed entries. `has_available` says
    /// whether the node's replica of the available databases is complete.
    pub fn tick(&mut self, io: &mut Io, raft: &mut MultiRaft, is_starting: bool, has_available: bool) {
        (self.is_due, self.has_available) = (true, has_available);
        let backup = raft.catalog().and_then(|catalog| catalog.backup());
        let series = backup.and_then(|backup| backup.progress.series.as_ref());
        let mut shipped = series.map(|series| series.shipped.clone()).unwrap_or_default();
        let source = backup.and_then(|backup| backup.progress.coverage.source);
        let (me, local) = (io.env.me(), raft.view().local_group.0 as usize);
        shipped.resize(shipped.len().max(local + 1), Index::ZERO);
        shipped[local] = match source.filter(|source| source.node == me) {
            Some(source) => source.shipped,
            None if self.shipper.as_ref().is_some_and(|shipper| shipper.may_read_local_log(me)) => {
                Index::ZERO
            }
            None => Index(u64::MAX),
        };
        let config = io.env.config();
        let bytes_max =
            config.backup_backlog_bytes.min(config.memory_cap_bytes.unwrap_or(u64::MAX) / BACKLOG_SHARE);
        raft.trim_backlogs(&shipped, if is_starting || backup.is_some() { bytes_max } else { 0 });
    }

    /// Does all backup work that is due. The groups must just have been flushed, so that a barrier finds no
    /// atomic write half applied.
    #[inline]
    pub fn flush(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if std::mem::take(&mut self.is_due) {
            self.advance(io, raft);
        }
    }

    fn advance(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if !io.env.awaits_upgrade() {
            self.follow_catalog(io.env.now(), raft);
        }
        let Self { mailbox, participant, relay, checks, downloads, shipper, .. } = self;
        let cx = &mut Context { io, raft, mailbox, has_available: self.has_available };
        loop {
            while let Some((id, result)) = cx.mailbox.archived.pop_front() {
                relay.handle_archived(cx, id, &result);
                checks.handle_archived(cx, id, &result);
                shipper.iter_mut().for_each(|shipper| shipper.handle_archived(cx, id, &result));
            }
            while let Some((from, message)) = cx.mailbox.inbox.pop_front() {
                participant.handle_message(cx, from, &message);
                relay.handle_message(cx, from, &message);
                checks.handle_message(cx, from, &message);
                downloads.values_mut().for_each(|download| download.handle_message(cx, from, &message));
                shipper.iter_mut().for_each(|shipper| shipper.handle_message(cx, from, &message));
            }
            participant.advance(cx);
            downloads.values_mut().for_each(|download| download.advance(cx));
            shipper.iter_mut().for_each(|shipper| shipper.advance(cx));
            if cx.mailbox.inbox.is_empty() && cx.mailbox.archived.is_empty() {
                return;
            }
        }
    }

    /// Runs a shipper for as long as this node leads the meta group, and there is a continuous backup.
    fn follow_catalog(&mut self, now: Time, raft: &MultiRaft) {
        let meta = raft.replica(GroupId::META).filter(|meta| meta.is_serving());
        let led = meta.and_then(|meta| Some((meta.machine().catalog()?.backup()?, meta.raft().term())));
        self.shipper = led.map(|(backup, term)| {
            let current = self.shipper.take().and_then(|mut it| it.follow(backup, term, now).then_some(it));
            current.unwrap_or_else(|| Box::new(Shipper::new(backup, term, now)))
        });
    }

    /// The times of the marks that are being confirmed, for checkers.
    pub fn pending_marks(&self) -> Vec<UnixMillis> {
        let continuous = self.shipper.iter().filter_map(|shipper| shipper.pending_mark());
        continuous.chain(self.downloads.values().filter_map(Download::pending_mark)).collect()
    }

    /// Begins a full backup for a client, which replaces the client's previous download.
    pub fn open_download(&mut self, client: ClientId, now: Time) -> Result<(), String> {
        if self.downloads.len() >= DOWNLOADS_MAX && !self.downloads.contains_key(&client) {
            return Err(format!(
                "{DOWNLOADS_MAX} clients are reading backups from this node (backup-readers-max)"
            ));
        }
        self.downloads.insert(client, Download::new(now));
        self.is_due = true;
        Ok(())
    }

    /// The next bytes of the backup that a client is downloading, if any are ready.
    pub fn read_download(&mut self, client: ClientId, now: Time) -> Result<Option<Piece>, String> {
        self.is_due = true;
        self.downloads.get_mut(&client).ok_or("this connection has opened no backup")?.read(now)
    }

    /// Ends the backups of the clients that have gone.
    pub fn retain_downloads(&mut self, is_connected: impl Fn(ClientId) -> bool) {
        self.downloads.retain(|client, _| is_connected(*client));
    }

    /// Begins to check that all nodes reach the location of a plan. [`Self::poll_check`] has the result.
    pub fn begin_check(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        ticket: ReplyTicket,
        plan: BackupPlan,
    ) -> Result<(), String> {
        let cx = &mut Context { io, raft, mailbox: &mut self.mailbox, has_available: self.has_available };
        self.checks.begin(cx, ticket, plan)
    }

    /// Returns a client whose check of a location has ended, with the plan that may start or with the error.
    pub fn poll_check(&mut self, now: Time) -> Option<(ReplyTicket, Result<BackupPlan, String>)> {
        self.checks.poll(now)
    }
}
