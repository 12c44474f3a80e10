//! A full backup that a client reads object by object, and stores itself (`sihai backup create`).

use crate::barrier::{Barrier, Snapshots};
use crate::context::Context;
use crate::format::{ONCE, full_name, series_name};
use crate::full::Full;
use base::{Duration, NodeId, Time, UnixMillis};
use bytes::{Buf, Bytes};
use env::api::Object;
use env::wire::ChunkId;
use env::wire::backup::BackupMessage;

/// The pause between two barriers.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// After this long, local databases are left out if their nodes take no snapshots.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The backup fails if no barrier has succeeded after this long.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// The client may take this long to store an object.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The most bytes in one reply to the client.
const PIECE_BYTES: usize = 8 << 20;

/// The next bytes of a full backup.
#[derive(Debug)]
pub struct Piece {
    /// The name of the object that the bytes belong to. The manifest is the last object.
    pub name: String,
    /// The bytes.
    pub bytes: Vec<u8>,
    /// Whether these bytes are the last of their object.
    pub is_last: bool,
    /// The number of the backup's bytes that have been read, and the estimated total.
    pub progress: (u64, u64),
}

/// One client's backup.
#[derive(Debug)]
pub(crate) struct Download {
    stage: Stage,
    began: Time,
    read_at: Time,
    /// The rest of the object that is being read.
    object: Option<Object>,
}

#[derive(Debug)]
enum Stage {
    /// The next barrier begins at this time.
    Waiting(Time),
    Barrier(Barrier),
    Reading(Box<Full>),
    Failed(String),
}

impl Download {
    pub(crate) fn new(now: Time) -> Self {
        Self { stage: Stage::Waiting(now), began: now, read_at: now, object: None }
    }

    /// The time of the mark that is being confirmed.
    pub(crate) fn pending_mark(&self) -> Option<UnixMillis> {
        if let Stage::Barrier(barrier) = &self.stage { barrier.time() } else { None }
    }

    pub(crate) fn handle_message(&mut self, cx: &Context, from: NodeId, message: &BackupMessage) {
        match &mut self.stage {
            Stage::Barrier(barrier) => barrier.handle_message(cx, from, message),
            Stage::Reading(full) => full.handle_message(cx, from, message),
            Stage::Waiting(_) | Stage::Failed(_) => {}
        }
    }

    pub(crate) fn handle_chunk(&mut self, from: NodeId, id: ChunkId, bytes: Option<&Bytes>) {
        if let Stage::Reading(full) = &mut self.stage {
            full.handle_chunk(from, id, bytes);
        }
    }

    pub(crate) fn advance(&mut self, cx: &mut Context) {
        let now = cx.io.env.now();
        let waited = now.since(self.began);
        let retry = |why| {
            if waited < START_TIMEOUT { Stage::Waiting(now + RETRY_INTERVAL) } else { Stage::Failed(why) }
        };
        self.stage = match &mut self.stage {
            Stage::Waiting(at) if now >= *at => {
                let snapshots = if waited < LOCAL_TIMEOUT { Snapshots::All } else { Snapshots::Possible };
                Barrier::begin(cx, snapshots, None).map_or_else(retry, Stage::Barrier)
            }
            Stage::Barrier(barrier) => match barrier.poll(cx) {
                Some(Ok(cut)) => {
                    let series = series_name(ONCE, cut.mark.time, cx.io.env.rng().next_u64(), cx.cluster());
                    Stage::Reading(Box::new(Full::new(cx, full_name(&series, cut.mark.time, 0), cut, false)))
                }
                Some(Err(why)) => retry(why),
                None => return,
            },
            Stage::Reading(_) if now.since(self.read_at) > IDLE_TIMEOUT => {
                Stage::Failed("the client has read nothing for too long".into())
            }
            Stage::Reading(full) => match full.advance(cx) {
                Ok(()) => return,
                Err(why) => Stage::Failed(why),
            },
            Stage::Waiting(_) | Stage::Failed(_) => return,
        };
    }

    /// The next bytes of the backup for the client, if any are ready.
    pub(crate) fn read(&mut self, now: Time) -> Result<Option<Piece>, String> {
        self.read_at = now;
        let full = match &mut self.stage {
            Stage::Reading(full) => full,
            Stage::Failed(why) => return Err(why.clone()),
            Stage::Waiting(_) | Stage::Barrier(_) => return Ok(None),
        };
        let next = self.object.take().or_else(|| full.poll_block()).or_else(|| full.manifest_object());
        let Some(mut object) = next else { return Ok(None) };
        let mut bytes = Vec::with_capacity(object.bytes().min(PIECE_BYTES));
        for piece in &mut object.pieces {
            let count = piece.len().min(PIECE_BYTES - bytes.len());
            bytes.extend_from_slice(&piece[..count]);
            piece.advance(count);
        }
        let piece = Piece {
            name: object.name.clone(),
            bytes,
            is_last: object.bytes() == 0,
            progress: full.progress(),
        };
        self.object = (!piece.is_last).then_some(object);
        Ok(Some(piece))
    }
}
