//! This node's slow log: its clients' commands that took longer than `slowlog-log-slower-than`. The time runs
//! from a command's arrival to its reply, so it includes replication and fsync.

use super::Diagnostics;
use super::monitor::redacted;
use super::recent::{Measured, Recent};
use crate::connection::{Client, Connections};
use base::{Duration, Time};
use bytes::Bytes;
use command::{Flags, Spec, id};
use env::Env;
use env::api::{Config, Level};
use env::request::ReplyTicket;
use env::trace::TraceKey;
use env::trace::record::{Trace, TraceEvent};
use env::wire::broadcast::BroadcastRequest;
use shard::op::{Invocation, Op, decode_op};

/// Arguments beyond this number are replaced by their count.
const ARGS_MAX: usize = 32;

/// An argument's bytes beyond this length are replaced by their count.
pub(super) const ARG_BYTES_MAX: usize = 128;

/// A command that takes this long also causes a warning in the node's log, at most one per second.
const WARN_THRESHOLD: Duration = Duration::from_secs(1);

/// The newest slow commands, with ids that count from 0.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    entries: Recent<(u64, Trace)>,
    next: u64,
    /// The Unix second of the last warning in the node's log.
    warned_at_s: u64,
}

impl Measured for (u64, Trace) {
    fn heap_bytes(&self) -> usize {
        let (_, Trace { args, address, name, events, .. }) = self;
        shortened_bytes(args) + address.len() + name.len() + size_of_val(&events[..])
    }
}

impl SlowLog {
    pub(crate) fn new(config: &Config) -> Self {
        Self { entries: Recent::new(config), ..Self::default() }
    }

    /// Adds an entry, and drops the oldest beyond `entries_max`.
    pub(crate) fn add(&mut self, trace: Trace, entries_max: usize) {
        self.entries.push((self.next, trace), entries_max);
        self.next += 1;
    }

    /// Rate limit for warnings: true only for the first call in a second.
    fn may_warn(&mut self, at_s: u64) -> bool {
        std::mem::replace(&mut self.warned_at_s, at_s) != at_s
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.iter().len()
    }

    /// The entries, newest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(u64, Trace)> {
        self.entries.iter()
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Adds a command to the slow log.
    pub(crate) fn record(
        &mut self,
        env: &mut Env,
        client: &Client,
        spec: &Spec,
        args: &[&[u8]],
        took: Duration,
        events: Vec<TraceEvent>,
    ) {
        if spec.flags.has(Flags::SKIP_SLOWLOG) {
            return;
        }
        let at_s = env.wall().0 / 1000;
        let args = shortened(&redacted(spec, args));
        let (id, address, name) = (client.id(), client.address().to_string(), client.name().to_vec());
        // Under DEBUG JOURNEY there is a fuller trace.
        let events = env.tracer().events(TraceKey::Client(id)).unwrap_or(events);
        let trace = Trace { at_s, took_us: took.as_micros() as u64, args, address, name, events };
        if took >= WARN_THRESHOLD && self.may_warn(at_s) {
            env.log(Level::Warn, format!("a command was slow: {trace}"));
        }
        self.add(trace, env.config().slow_log_entries_max);
    }

    /// Adds a command with a deferred reply to the slow log, if it took long enough.
    pub(crate) fn record_reply(
        &mut self,
        connections: &Connections,
        env: &mut Env,
        ticket: ReplyTicket,
        since: Time,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        let took = env.now().since(since);
        if is_slow(env, took)
            && let Some(client) = connections.peek(ticket)
        {
            self.record(env, client, spec, args, took, Vec::new());
        }
    }

    pub(crate) fn record_message(
        &mut self,
        connections: &Connections,
        env: &mut Env,
        ticket: ReplyTicket,
        since: Time,
        request: &BroadcastRequest,
    ) {
        if let BroadcastRequest::Publish { sharded, channel, message } = request
            && let Some(spec) = command::by_id(if *sharded { id::SPUBLISH } else { id::PUBLISH })
        {
            let args = [spec.name.as_bytes(), channel, message];
            self.record_reply(connections, env, ticket, since, spec, &args);
        }
    }
}

impl Diagnostics<'_> {
    /// Moves the slow operations that the replicas have reported into the slow log.
    pub fn flush_slow_log(&mut self) {
        for (ticket, op, events) in self.raft.observers_mut().take_slow_ops() {
            let took = self.env.now().since(ticket.since());
            let Some(client) = self.connections.peek(ticket) else { continue };
            match decode_op(&mut &op[..]) {
                Ok(Op::Command(Invocation { spec, args, .. })) => {
                    self.slow_log.record(self.env, client, spec, &args, took, events);
                }
                // The transaction's commands are logged in place of EXEC.
                Ok(Op::Transaction(transaction)) => {
                    for invocation in transaction.commands.iter().take(self.env.config().slow_log_entries_max)
                    {
                        let Invocation { spec, args, .. } = invocation;
                        self.slow_log.record(self.env, client, spec, args, took, events.clone());
                    }
                }
                _ => {}
            }
        }
    }
}

/// True if a command with this duration belongs in the slow log.
#[inline]
pub(crate) fn is_slow(env: &Env, took: Duration) -> bool {
    env.config().slow_log_threshold.is_some_and(|threshold| took >= threshold)
}

/// The bytes that a result of [`shortened`] holds on the heap.
pub(super) fn shortened_bytes(args: &[Bytes]) -> usize {
    size_of_val(args) + args.iter().map(Bytes::len).sum::<usize>()
}

/// The arguments as the slow log stores them, truncated in number and length.
pub(crate) fn shortened(args: &[&[u8]]) -> Vec<Bytes> {
    let kept = if args.len() > ARGS_MAX { ARGS_MAX - 1 } else { args.len() };
    // Under overload every command is slow, so the arguments share one allocation.
    let mut text = Vec::with_capacity(args[..kept].iter().map(|arg| arg.len().min(ARG_BYTES_MAX)).sum());
    let mut lengths = [0; ARGS_MAX];
    for (arg, length) in args[..kept].iter().zip(&mut lengths) {
        let (start, (front, rest)) = (text.len(), arg.split_at(arg.len().min(ARG_BYTES_MAX)));
        text.extend_from_slice(front);
        if !rest.is_empty() {
            text.extend_from_slice(format!("... ({} more bytes)", rest.len()).as_bytes());
        }
        *length = text.len() - start;
    }
    let mut text = Bytes::from(text);
    let mut shown: Vec<Bytes> = lengths[..kept].iter().map(|length| text.split_to(*length)).collect();
    if args.len() > kept {
        shown.push(format!("... ({} more arguments)", args.len() - kept).into());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::{SlowLog, shortened};
    use env::trace::record::Trace;

    fn entry(at_s: u64) -> Trace {
        Trace { at_s, took_us: 1, ..Trace::default() }
    }

    #[test]
    fn newest_entries_are_kept_with_increasing_ids() {
        let mut log = SlowLog::default();
        for at_s in 0..5 {
            log.add(entry(at_s), 2);
        }
        assert_eq!(log.iter().map(|(id, entry)| (*id, entry.at_s)).collect::<Vec<_>>(), [(4, 4), (3, 3)]);
        log.clear();
        log.add(entry(9), 2);
        assert_eq!(log.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [5]);
    }

    #[test]
    fn long_and_excess_arguments_are_truncated() {
        let long = vec![b'A'; 129];
        let mut args: Vec<&[u8]> = vec![b"sadd", &long];
        assert_eq!(shortened(&args)[1], format!("{}... (1 more bytes)", "A".repeat(128)));
        args.resize(33, b"x");
        let shown = shortened(&args);
        assert_eq!((shown.len(), &shown[31][..]), (32, &b"... (2 more arguments)"[..]));
        args.resize(32, b"x");
        assert_eq!(shortened(&args)[31], "x");
    }
}
