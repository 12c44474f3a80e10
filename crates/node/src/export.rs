//! All databases as one RDB file, for a client that asks as a replica does (SYNC, PSYNC): `redis-cli --rdb`, `sihai export`.
//!
//! All data are as of one moment, after the client asked (see [`moment`]); the snapshots' pieces are read from the disk one by one, turned into keys
//! and sent as the client takes them. So memory holds a piece, however slow the client, and no shard waits for it.
//!
//! What it must never do: end a file as if it were whole when it isn't.

/// Snapshots of other nodes.
mod loans;
/// All shards at one moment.
mod moment;

pub(crate) use loans::{Grant, Loan, Wish};

use crate::answers::Answered;
use crate::api::{ClientId, Effect, Level};
use crate::clients::{Clients, Ticket};
use crate::feed::Kept;
use crate::hub::{DiskRead, Hub};
use crate::meta::{ENGINES_VERSION, Meta, Programs};
use crate::node::{Copy, Node};
use crate::replica::Replica;
use crate::wire::{ChunkName, PeerMessage};
use base::{DatabaseId, Duration, GroupId, Index, NodeId, Time};
use bytes::Bytes;
use command::Spec;
use keyspace::Gatherer;
use keyspace::rdb::file::{Key, Writer};
use keyspace::rdb::{VERSION, VERSION_FIELD_EXPIRY, VERSION_REDIS_7_0};
use loans::Lender;
use moment::Moment;
use std::collections::BTreeMap;
use storage::{DiskRequest, SnapshotId};

/// No more is read while so much waits for the client.
const AHEAD_BYTES: usize = 2 << 20;
/// A client that takes nothing for this long is hung up on.
const PATIENCE: Duration = Duration::from_secs(60);
/// Who can't find the end of data by itself is told their length before them, and so gets no more than this.
const SIZED_BYTES_MAX: usize = 64 << 20;
/// How often a client that waits hears that the node lives.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);
/// The length of what marks the end, and of a stream's name.
const END_MARK_BYTES: usize = 40;

/// A file under way.
pub(crate) struct Export {
    ticket: Ticket,
    writer: Option<Writer>,
    /// What marks its end, in the stream.
    mark: Vec<u8>,
    /// All of it, for a client that wants to know its length first.
    whole: Option<Vec<u8>>,
    /// What changes meanwhile, for a client that wants to follow.
    pub(crate) kept: Option<Kept>,
    /// What is said before the data.
    greeting: Vec<u8>,
    databases: BTreeMap<DatabaseId, u64>,
    moment: Moment,
    parts: Vec<Part>,
    /// Whether the data have begun; then nothing but data can be said.
    begun: bool,
    /// The part that is being sent, and its next piece.
    at: usize,
    next: u32,
    reading: bool,
    /// Who was asked for which piece and when, if it is read elsewhere.
    fetching: Option<(NodeId, ChunkName, Time)>,
    /// Read and not handed over yet: a single value may be longer than what may wait for a client.
    unsent: Bytes,
    gatherer: Gatherer,
    /// When the client last took something, or heard something.
    moved_at: Time,
}

impl std::fmt::Debug for Export {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Export").field("parts", &self.parts).field("at", &self.at).finish_non_exhaustive()
    }
}

impl Export {
    /// Whom it is for.
    pub(crate) fn client(&self) -> ClientId {
        self.ticket.client()
    }

    /// How far the snapshot is that a part is read from.
    fn look_at(&mut self, at: usize, replica: &Replica) -> Result<(), String> {
        let Part { group, stage, .. } = self.parts[at];
        match stage {
            Stage::Awaited => {}
            Stage::Begun(id) => {
                self.check_fields(replica.fields_expire())?;
                if replica.snapshot.id() == id {
                    self.parts[at].stage = Stage::Frozen { id, pieces: replica.snapshot.chunks.len() as u32 };
                } else if !replica.is_taking_at(id) {
                    return Err(format!(
                        "the snapshot of {group} was given up for what its leader has sent; ask again"
                    ));
                }
            }
            Stage::Frozen { id, .. } if replica.snapshot.id() == id => {}
            Stage::Frozen { .. } => {
                return Err(format!(
                    "the log of {group} has grown so much meanwhile that its snapshot was replaced; the client is too slow, or the \
                     node too busy"
                ));
            }
        }
        Ok(())
    }

    /// Whether a part that no copy here gives can be had.
    fn look_elsewhere(&mut self, at: usize, hub: &Hub) -> Result<(), String> {
        let Part { group, stage, is_borrowed, lender, fields_expire } = self.parts[at];
        if !is_borrowed || hub.cluster_version < ENGINES_VERSION {
            return Err(format!("this node has no copy of {group} at the moment; ask one that has"));
        }
        if self.kept.is_some() {
            return Err(format!(
                "only a node that keeps every shard can be followed, and this one has no copy of {group}"
            ));
        }
        match lender.filter(|lender| hub.now.since(lender.heard) > hub.config.request_timeout) {
            Some(Lender { node, .. }) if !matches!(stage, Stage::Awaited) => {
                Err(format!("node {node} gives its snapshot of {group} no longer; ask again"))
            }
            _ => self.check_fields(fields_expire),
        }
    }

    /// Whether the file can say that fields of hashes expire, where some do.
    fn check_fields(&mut self, expires: bool) -> Result<(), String> {
        let version = self.writer.as_ref().map_or(VERSION, Writer::version);
        if !expires || version >= VERSION_FIELD_EXPIRY {
            return Ok(());
        }
        if self.kept.is_none() || self.begun {
            return Err(format!(
                "fields of hashes expire, and a file of RDB version {version} can't say so. Version {VERSION_FIELD_EXPIRY} can (sihai \
                 export --rdb-version {VERSION_FIELD_EXPIRY}), for Redis 7.4 and later, or Sihai"
            ));
        }
        // Whatever follows, it must be able to read that.
        self.writer = Writer::for_version(VERSION_FIELD_EXPIRY);
        Ok(())
    }

    /// Says what comes before the data. Functions come first, as Redis writes them.
    fn open(&mut self, version: &str, programs: Option<&Programs>, clients: &mut Clients) {
        if let Some(writer) = &mut self.writer {
            writer.aux(b"sihai-ver", version.as_bytes());
            programs
                .into_iter()
                .flat_map(Programs::libraries)
                .for_each(|library| writer.function(&library.code));
        }
        if self.whole.is_none() {
            clients.push(self.ticket.slot(), |out| {
                out.extend_from_slice(&self.greeting);
                out.extend_from_slice(b"$EOF:");
                out.extend_from_slice(&self.mark);
                out.extend_from_slice(b"\r\n");
            });
        }
    }
}

/// One shard of it.
#[derive(Clone, Copy, Debug)]
struct Part {
    group: GroupId,
    stage: Stage,
    /// Whether another node's copy gives it; then which, and whether that has told of fields that expire.
    is_borrowed: bool,
    lender: Option<Lender>,
    fields_expire: bool,
}

impl Part {
    fn awaited(group: GroupId) -> Self {
        Self { group, stage: Stage::Awaited, is_borrowed: false, lender: None, fields_expire: false }
    }
}

impl Replica {
    fn fields_expire(&self) -> bool {
        self.machine.keyspace().is_some_and(keyspace::Keyspace::has_expiring_fields)
    }
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// No snapshot was begun for it yet.
    Awaited,
    /// This one was.
    Begun(SnapshotId),
    /// It is on the disk.
    Frozen { id: SnapshotId, pieces: u32 },
}

impl Node {
    /// Begins a file for a client that has said SYNC or PSYNC.
    pub(crate) fn begin_export(&mut self, slot: u32, spec: &Spec) -> Answered {
        let Some(client) = self.hub.clients.get(slot) else { return Ok(()) };
        let (wishes, index) = (client.replica, client.database);
        if self.database(index).is_none() {
            return Err(self.no_database(index));
        }
        // Who follows may be a Redis of any release since 7.0, and doesn't say so.
        let usual = if wishes.data_only { VERSION } else { VERSION_REDIS_7_0 };
        let writer = Writer::for_version(wishes.version.unwrap_or(usual));
        let mark = self.random_mark();
        let mut greeting = Vec::new();
        if spec.name == "psync" {
            // Every stream has a name of its own: nobody may go on in one where he was in another.
            let stream = self.random_mark();
            greeting.extend_from_slice(b"+FULLRESYNC ");
            greeting.extend_from_slice(&stream);
            greeting.extend_from_slice(b" 0\r\n");
        }
        let ticket = self.hub.clients.ticket(slot, None);
        if let Some(client) = self.hub.clients.get(slot) {
            client.held = true;
        }
        let mut groups = self.view.shards.clone();
        groups.push(self.view.own);
        let databases = self.view.databases.iter().zip(0..).filter_map(|(id, index)| Some(((*id)?, index)));
        let export = Export {
            ticket,
            writer,
            mark,
            whole: (!wishes.finds_end).then(Vec::new),
            kept: (!wishes.data_only).then(Kept::default),
            greeting,
            databases: databases.collect(),
            moment: Moment::default(),
            parts: groups.into_iter().map(Part::awaited).collect(),
            begun: false,
            at: 0,
            next: 1,
            reading: false,
            fetching: None,
            unsent: Bytes::new(),
            gatherer: Gatherer::default(),
            moved_at: self.hub.now,
        };
        self.next_job += 1;
        let job = self.next_job;
        self.exports.insert(job, export);
        self.note_followers();
        Ok(())
    }

    fn random_mark(&mut self) -> Vec<u8> {
        let digit = |_| b"0123456789abcdef"[(self.hub.rng.next_u64() & 15) as usize];
        (0..END_MARK_BYTES).map(digit).collect()
    }

    /// Goes on with every file as far as its client and the disk let it.
    pub(crate) fn go_on_exporting(&mut self) {
        let jobs: Vec<u64> = self.exports.keys().copied().collect();
        for job in jobs {
            if let Err(why) = self.step_export(job) {
                let error = format!("-ERR the data can't be given: {why}\r\n");
                self.fail_export(job, error.as_bytes());
            }
        }
    }

    /// What happens by itself: signs of life, and the end of patience.
    pub(crate) fn tend_exports(&mut self) {
        if self.exports.is_empty() {
            return;
        }
        self.go_on_exporting();
        for job in self.exports.keys().copied().collect::<Vec<u64>>() {
            self.ask_lenders(job);
        }
        let now = self.hub.now;
        let mut slow = Vec::new();
        for (job, export) in &mut self.exports {
            let silent = now.since(export.moved_at);
            let nothing_sent = !export.begun || export.whole.is_some();
            if nothing_sent && silent >= SIGN_OF_LIFE {
                export.moved_at = now;
                self.hub.clients.push(export.ticket.slot(), |out| out.push(b'\n'));
            } else if export.begun && silent >= PATIENCE {
                slow.push(*job);
            }
        }
        for job in slow {
            self.fail_export(job, b"-ERR nothing was taken for too long\r\n");
        }
    }

    fn step_export(&mut self, job: u64) -> Result<(), String> {
        let Some(export) = self.exports.get_mut(&job) else { return Ok(()) };
        let Some(client) = self.hub.clients.of(export.ticket) else {
            self.drop_export(job);
            return Ok(());
        };
        let waiting = client.output_bytes();
        for at in export.at..export.parts.len() {
            let group = export.parts[at].group;
            let replica = self.replicas.get_mut(group.0 as usize).and_then(Copy::live);
            let replica = replica.filter(|replica| !replica.is_loading());
            if matches!(export.moment, Moment::Awaited { .. }) {
                export.parts[at].is_borrowed = replica.is_none() && group != self.view.own;
            }
            let Some(replica) = replica.filter(|_| !export.parts[at].is_borrowed) else {
                export.look_elsewhere(at, &self.hub)?;
                continue;
            };
            // What is being read isn't replaced, unless the log grows out of all bounds.
            replica.piece_served_at = self.hub.now;
            export.look_at(at, replica)?;
        }
        if matches!(export.moment, Moment::Awaited { .. }) {
            self.ask_for_moment(job);
            return Ok(());
        }
        let frozen = export.parts.iter().all(|part| matches!(part.stage, Stage::Frozen { .. }));
        if !frozen || export.reading || waiting >= AHEAD_BYTES {
            return Ok(());
        }
        if !std::mem::replace(&mut export.begun, true) {
            let meta = self.replicas.first().and_then(Copy::as_live).and_then(|copy| copy.machine.meta());
            export.open(self.hub.config.version, meta.map(Meta::programs), &mut self.hub.clients);
        }
        export.moved_at = self.hub.now;
        if !export.unsent.is_empty() {
            let bytes = export.unsent.split_to(export.unsent.len().min(AHEAD_BYTES));
            self.hub.clients.push(export.ticket.slot(), |out| out.extend_from_slice(&bytes));
            if !export.unsent.is_empty() || waiting + bytes.len() >= AHEAD_BYTES {
                return Ok(());
            }
        }
        self.read_next_piece(job)
    }

    /// Asks for the piece that comes next, or ends the file.
    fn read_next_piece(&mut self, job: u64) -> Result<(), String> {
        let Some(export) = self.exports.get_mut(&job) else { return Ok(()) };
        while let Some(Part { group, stage: Stage::Frozen { id, pieces }, is_borrowed, lender, .. }) =
            export.parts.get(export.at).copied()
        {
            if export.next < pieces {
                let number = export.next;
                export.next += 1;
                export.reading = true;
                if let Some(Lender { node, .. }) = lender.filter(|_| is_borrowed) {
                    let name = ChunkName { group, index: id.index, term: id.term, number };
                    export.fetching = Some((node, name, self.hub.now));
                    self.hub.send(node, &PeerMessage::ChunkRequest(name));
                    return Ok(());
                }
                let token = self.hub.disk_token();
                self.hub.disk_reads.insert(token, DiskRead::Export(job));
                let read = DiskRequest::ReadChunk { token, group, snapshot: id, number };
                self.hub.out.push(Effect::Disk(read));
                return Ok(());
            }
            if !export.gatherer.is_empty() {
                return Err(format!("the snapshot of {group} ends within a value"));
            }
            (export.at, export.next) = (export.at + 1, 1);
        }
        self.end_export(job);
        Ok(())
    }

    /// A piece was read; nothing if it couldn't be.
    pub(crate) fn export_read(&mut self, job: u64, piece: Option<Bytes>) {
        let Some(export) = self.exports.get_mut(&job) else { return };
        export.reading = false;
        let now = self.hub.wall();
        let (Some(piece), Some(writer)) = (piece, &mut export.writer) else {
            return self.fail_export(job, b"-ERR a piece of a snapshot can't be read\r\n");
        };
        if piece.first() == Some(&crate::machine::available::PIECE) {
            // What commands read of available databases comes in other pieces.
            return;
        }
        let mut unfit = None;
        let databases = &export.databases;
        // Who follows is told when a key goes, and may be told before that it lives longer.
        let follows = export.kept.is_some();
        let taken = export.gatherer.take(&piece, |found| {
            // What was dropped is nobody's.
            let Some(database) = databases.get(&found.database).copied() else { return };
            if !follows && found.expires_at.is_some_and(|at| at <= now) {
                return;
            }
            let keyspace::Found { key, value, expires_at, .. } = found;
            let key = Key { database, key, value, expires_at, idle_s: None, frequency: None };
            unfit = unfit.or(writer.key(&key).err());
        });
        let bytes = writer.take();
        if let Err(why) = taken {
            return self.fail_export(job, format!("-ERR {why}\r\n").as_bytes());
        }
        if let Some(why) = unfit {
            return self.fail_export(job, format!("-ERR {why}\r\n").as_bytes());
        }
        let Some(whole) = &mut export.whole else {
            // It leaves piece by piece, as the client takes it.
            export.unsent = bytes.into();
            return;
        };
        whole.extend_from_slice(&bytes);
        if whole.len() > SIZED_BYTES_MAX {
            let error = format!(
                "-ERR there are more than {SIZED_BYTES_MAX} bytes of data: say REPLCONF capa eof before SYNC, and they are sent \
                 without their length\r\n"
            );
            self.fail_export(job, error.as_bytes());
        }
    }

    fn end_export(&mut self, job: u64) {
        let Some(mut export) = self.exports.remove(&job) else { return };
        let mut bytes = export.writer.take().map(Writer::finish).unwrap_or_default();
        if let Some(whole) = export.whole.take() {
            let mut all = std::mem::take(&mut export.greeting);
            all.extend_from_slice(format!("${}\r\n", whole.len() + bytes.len()).as_bytes());
            all.extend_from_slice(&whole);
            all.extend_from_slice(&bytes);
            bytes = all;
        } else {
            bytes.extend_from_slice(&export.mark);
        }
        let (slot, client) = (export.ticket.slot(), export.ticket.client());
        self.hub.clients.answer(export.ticket, &bytes);
        match export.kept.take() {
            Some(kept) if kept.lost.is_none() => {
                let reached = |part: &Part| match part.stage {
                    Stage::Frozen { id, .. } => Some((part.group, id.index)),
                    _ => None,
                };
                let reached: Vec<(GroupId, Index)> = export.parts.iter().filter_map(reached).collect();
                self.follow(client, kept, &reached);
            }
            _ => self.hang_up(slot),
        }
        self.note_followers();
    }

    fn drop_export(&mut self, job: u64) -> Option<Export> {
        let export = self.exports.remove(&job)?;
        self.let_go_on(&export.moment);
        self.note_followers();
        Some(export)
    }

    /// Says why, or, if data have been sent already, hangs up in the middle of them.
    fn fail_export(&mut self, job: u64, error: &[u8]) {
        let Some(export) = self.drop_export(job) else { return };
        if self.hub.clients.of(export.ticket).is_none() {
            return;
        }
        let slot = export.ticket.slot();
        if export.begun && export.whole.is_none() {
            let why = String::from_utf8_lossy(error.trim_ascii()).into_owned();
            self.hub.note(Level::Warn, format!("sending all data to a client was given up: {why}"));
            self.hub.clients.answer(export.ticket, b"");
            self.hang_up(slot);
        } else {
            self.hub.clients.answer(export.ticket, error);
        }
    }
}
