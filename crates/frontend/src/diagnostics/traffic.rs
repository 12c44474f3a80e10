//! Observes the size of this node's requests and replies, for COMMANDLOG and HOTKEYS.
//!
//! A command's arguments are gone when a late reply arrives. So a connection keeps the key of its last
//! pending command and, while hot keys are tracked, the keys of all sampled commands.

use super::hot_keys::{HotKeys, Sample};
use super::monitor::redacted;
use super::recent::{Measured, Recent};
use super::slowlog::{ARG_BYTES_MAX, shortened, shortened_bytes};
use crate::connection::{Client, ReplyState};
use base::{Duration, OrdMap, Time, UnixMillis};
use bytes::Bytes;
use command::{Flags, Spec};
use env::api::{Config, SizeLogLimits};

/// The most bytes that RESP adds to an argument.
const FRAMING_BYTES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) large_requests: SizeLog,
    pub(crate) large_replies: SizeLog,
    /// The session of HOTKEYS, until it is reset.
    pub(crate) hot_keys: Option<Box<HotKeys>>,
}

/// The newest commands whose request, or whose reply, was large.
#[derive(Debug, Default)]
pub(crate) struct SizeLog {
    pub(crate) limits: SizeLogLimits,
    pub(crate) entries: Recent<LogEntry>,
    next_id: u64,
}

/// An entry of COMMANDLOG or SLOWLOG.
#[derive(Clone, Debug)]
pub(crate) struct LogEntry {
    pub(crate) id: u64,
    pub(crate) at_s: u64,
    /// Bytes, or microseconds in the slow log.
    pub(crate) amount: u64,
    pub(crate) args: Vec<Bytes>,
    pub(crate) address: String,
    pub(crate) name: Vec<u8>,
}

/// The keys of a connection's pending commands, by sequence number.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The sequence number of the last pending command that has a single key, and a prefix of that key.
    last: (Option<u64>, Vec<u8>),
    samples: OrdMap<u64, Sample>,
}

/// The size of a command encoded as a RESP request.
pub(crate) fn request_bytes(args: &[&[u8]]) -> usize {
    let header = |count: usize| count.checked_ilog10().unwrap_or(0) as usize + 1 + "*\r\n".len();
    header(args.len()) + args.iter().map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}

impl Measured for LogEntry {
    fn heap_bytes(&self) -> usize {
        shortened_bytes(&self.args) + self.address.len() + self.name.len()
    }
}

impl SizeLog {
    #[inline]
    fn is_large(&self, bytes: usize) -> bool {
        self.limits.threshold_bytes.is_some_and(|threshold| bytes >= threshold)
    }

    #[cold]
    fn add(&mut self, client: &Client, (spec, args): (&Spec, &[&[u8]]), bytes: usize, wall: UnixMillis) {
        if !self.is_large(bytes) || spec.flags.has(Flags::SKIP_SLOWLOG) {
            return;
        }
        let (id, at_s, amount) = (self.next_id, wall.0 / 1000, bytes as u64);
        let (address, name) = (client.address().to_string(), client.name().to_vec());
        let entry = LogEntry { id, at_s, amount, args: shortened(args), address, name };
        self.entries.push(entry, self.limits.entries_max);
        self.next_id += 1;
    }
}

impl Traffic {
    pub(crate) fn new(config: &Config) -> Self {
        let log = |limits| SizeLog { limits, entries: Recent::new(config), next_id: 0 };
        Self {
            large_requests: log(config.large_requests),
            large_replies: log(config.large_replies),
            hot_keys: None,
        }
    }

    /// Records a command that was just dispatched. `sequence` is the sequence number of its pending reply.
    #[inline]
    pub(crate) fn record_command(
        &mut self,
        client: &mut Client,
        args: &[&[u8]],
        sequence: Option<u64>,
        (now, wall): (Time, impl Fn() -> UnixMillis),
    ) {
        let spec = client.current();
        let (reply_bytes, sequence) = match client.reply_state() {
            // The command was rejected or queued, and `current` may be an earlier command.
            ReplyState::Unanswered => return,
            ReplyState::Replied { bytes, .. } => (bytes, None),
            ReplyState::Pending => (0, sequence),
        };
        if self.large_requests.is_large(args.iter().map(|arg| arg.len() + FRAMING_BYTES_MAX).sum()) {
            self.large_requests.add(client, (spec, &redacted(spec, args)), request_bytes(args), wall());
        }
        if reply_bytes > 0 && self.large_replies.is_large(reply_bytes) {
            self.large_replies.add(client, (spec, &redacted(spec, args)), reply_bytes, wall());
        }
        if let Some(key) = sequence.and_then(|_| spec.only_key(args)) {
            let (last, start) = &mut client.observed.last;
            *last = sequence;
            start.clear();
            start.extend_from_slice(&key[..key.len().min(ARG_BYTES_MAX)]);
        }
        if let Some(hot_keys) = self.hot_keys.as_mut().filter(|hot_keys| hot_keys.is_active()) {
            let sample = hot_keys.sample(spec, args);
            match sequence {
                Some(sequence) => _ = client.observed.samples.insert(sequence, sample),
                None => hot_keys.record(sample, now.since(client.arrived()), reply_bytes),
            }
        }
    }

    /// Whether [`Traffic::record_late_reply`] must see a reply of this size.
    #[inline]
    pub(crate) fn observes_reply(&self, bytes: usize) -> bool {
        self.hot_keys.is_some() || self.large_replies.is_large(bytes)
    }

    /// Records the reply to a pending command.
    pub(crate) fn record_late_reply(
        &mut self,
        client: &mut Client,
        (sequence, spec): (u64, &Spec),
        (took, bytes): (Duration, usize),
        wall: UnixMillis,
    ) {
        if self.large_replies.is_large(bytes) {
            let (last, key) = &client.observed.last;
            let key = (*last == Some(sequence)).then_some(&key[..]);
            let args: Vec<&[u8]> = spec.name.split('|').map(str::as_bytes).chain(key).collect();
            self.large_replies.add(client, (spec, &args), bytes, wall);
        }
        if let (Some(sample), Some(hot_keys)) =
            (client.observed.samples.remove(&sequence), &mut self.hot_keys)
        {
            hot_keys.record(sample, took, bytes);
        }
    }
}
