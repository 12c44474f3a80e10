//! Stream commands for the replication stream: entries with explicit ids, exact lengths after trimming, and
//! changes to pending entries lists.

use super::{Argv, Rewritten, argv, is_one_of};
use base::database::streams::PendingEntry;
use base::database::{Database, StreamId, Streams};
use command::families::streams::{deleted_ids, has_entry, released_ids};
use keyspace::View;
use resp::Frame;

/// Rewrites XADD, XTRIM or XREADGROUP with its result.
pub(super) fn rewrite_stream_command(
    view: &View<'_>,
    name: &str,
    args: &[&[u8]],
    reply: &Frame,
) -> Option<Rewritten> {
    match name {
        "xadd" => {
            let (at, trims, is_idempotent) = id_of_xadd(args)?;
            let id = parse_id(reply.as_bytes()?)?;
            if is_idempotent && view.newest_duplicate(args[1]).is_some_and(|duplicate| id <= duplicate) {
                // A new entry has the current time. One of this millisecond may be either.
                return (id.ms < view.now().0)
                    .then_some(Rewritten { commands: Vec::new(), from_state: false });
            }
            let mut command = argv(&[args[0], args[1], reply.as_bytes()?]);
            command.extend(argv(&args[at + 1..]));
            let mut commands = vec![command];
            if trims {
                commands.push(trim_command(view, args[1])?);
            }
            Some(Rewritten { commands, from_state: trims })
        }
        "xtrim" if args[2..].iter().any(|arg| is_one_of(arg, &["acked", "delref"])) => None,
        "xtrim" => Some(Rewritten { commands: vec![trim_command(view, args[1])?], from_state: true }),
        _ => rewrite_xreadgroup(view, args, reply),
    }
}

/// Rewrites XDELEX or XACKDEL as XACK and XDEL of the named entries that are no longer pending, or gone.
pub(super) fn rewrite_deletion(view: &View<'_>, args: &[&[u8]]) -> Option<Rewritten> {
    let (key, ids) = (args[1], deleted_ids(args)?);
    let (stream, mut commands) = (view.stream(key).ok()??, Vec::new());
    let mut push = |head: &[&[u8]], is_there: &dyn Fn(StreamId) -> bool| {
        let gone = ids.iter().filter(|id| !is_there(**id)).map(|id| format_id(*id).into());
        let command: Argv = argv(head).into_iter().chain(gone).collect();
        commands.extend(Some(command).filter(|command| command.len() > head.len()));
    };
    stream
        .walk_groups(&mut |group, _| push(&[b"XACK", key, group], &|id| stream.pending(group, id).is_some()));
    push(&[b"XDEL", key], &|id| has_entry(stream, id));
    Some(Rewritten { commands, from_state: true })
}

/// Rewrites XNACK as claims by a consumer with an empty name, as in the RDB formats that lack it.
pub(super) fn rewrite_release(view: &View<'_>, args: &[&[u8]]) -> Option<Rewritten> {
    let (key, group) = (args[1], args[2]);
    let (stream, mut commands) = (view.stream(key).ok()??, Vec::new());
    for id in released_ids(args)? {
        let Some(pending) = stream.pending(group, id) else { continue };
        // XCLAIM would remove a deleted entry from the pending list.
        commands.push(has_entry(stream, id).then(|| claim_command(key, group, id, &pending))?);
    }
    Some(Rewritten { commands, from_state: true })
}

/// An XCLAIM that makes an entry pending in exactly this way.
fn claim_command(key: &[u8], group: &[u8], id: StreamId, pending: &PendingEntry) -> Argv {
    let (at, count) = (pending.delivered_at.0.to_string(), pending.deliveries.to_string());
    let mut command = argv(&[b"XCLAIM", key, group, pending.consumer.as_deref().unwrap_or_default(), b"0"]);
    command.extend(argv(&[
        format_id(id).as_bytes(),
        b"TIME",
        at.as_bytes(),
        b"RETRYCOUNT",
        count.as_bytes(),
    ]));
    command.extend(argv(&[b"FORCE", b"JUSTID"]));
    command
}

/// The position of XADD's id argument, whether the command trims the stream, and whether it is idempotent.
/// `None` if the trimming depends on the groups.
fn id_of_xadd(args: &[&[u8]]) -> Option<(usize, bool, bool)> {
    let (mut at, mut trims, mut is_idempotent) = (2, false, false);
    loop {
        let arg = args.get(at)?.to_ascii_lowercase();
        match &arg[..] {
            b"acked" | b"delref" => return None,
            b"nomkstream" | b"keepref" => at += 1,
            b"limit" => at += 2,
            b"idmpauto" => (at, is_idempotent) = (at + 2, true),
            b"idmp" => (at, is_idempotent) = (at + 3, true),
            b"maxlen" | b"minid" => {
                trims = true;
                at += if matches!(*args.get(at + 1)?, b"~" | b"=") { 3 } else { 2 };
            }
            _ => return Some((at, trims, is_idempotent)),
        }
    }
}

/// An XTRIM to the stream's current length. An emptied stream keeps existing, as it does here.
fn trim_command(view: &View<'_>, key: &[u8]) -> Option<Argv> {
    let length = view.stream(key).ok()??.len().to_string();
    Some(argv(&[b"XTRIM", key, b"MAXLEN", b"=", length.as_bytes()]))
}

/// Rewrites XREADGROUP as its effects: the consumer, the delivered entries with their times and counts, and
/// the group's position.
fn rewrite_xreadgroup(view: &View<'_>, args: &[&[u8]], reply: &Frame) -> Option<Rewritten> {
    let (group, consumer, keys) = arguments_of_xreadgroup(args)?;
    let streams: Vec<(&Frame, &Frame)> = match reply {
        Frame::Map(streams) => streams.iter().map(|(key, entries)| (key, entries)).collect(),
        reply => {
            let all = reply.elements().unwrap_or_default().iter();
            let pair = |stream: &'_ Frame| stream.elements().is_some_and(|pair| pair.len() == 2);
            all.clone().all(pair).then_some(())?;
            all.filter_map(Frame::elements).map(|pair| (&pair[0], &pair[1])).collect()
        }
    };
    // The consumer exists from now on, even if it got nothing.
    let create = |key: &&[u8]| argv(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
    let mut commands: Vec<Argv> = keys.iter().map(create).collect();
    for (key, entries) in &streams {
        let key = key.as_bytes()?;
        let stream = view.stream(key).ok()??;
        for entry in entries.elements()? {
            let [id, fields, ..] = entry.elements()? else { return None };
            let id = parse_id(id.as_bytes()?)?;
            // XCLAIM would remove a deleted entry from the pending list; and with NOACK, an entry isn't
            // pending.
            let Some(pending) = fields.elements().and(stream.pending(group, id)) else { continue };
            commands.push(claim_command(key, group, id, &pending));
        }
        let info = stream.group(group)?;
        let last = format_id(info.last_delivered);
        let read = info.entries_read.map_or_else(|| "-1".to_string(), |read| read.to_string());
        commands.push(argv(&[
            b"XGROUP",
            b"SETID",
            key,
            group,
            last.as_bytes(),
            b"ENTRIESREAD",
            read.as_bytes(),
        ]));
    }
    Some(Rewritten { commands, from_state: true })
}

/// The group, the consumer and the keys.
type Arguments<'a> = (&'a [u8], &'a [u8], &'a [&'a [u8]]);

fn arguments_of_xreadgroup<'a>(args: &'a [&'a [u8]]) -> Option<Arguments<'a>> {
    let (mut at, mut names) = (1, None);
    loop {
        match &args.get(at)?.to_ascii_lowercase()[..] {
            b"group" => (names, at) = (Some((*args.get(at + 1)?, *args.get(at + 2)?)), at + 3),
            b"count" | b"block" | b"claim" => at += 2,
            b"noack" => at += 1,
            b"streams" => {
                let ((group, consumer), rest) = (names?, &args[at + 1..]);
                return Some((group, consumer, &rest[..rest.len() / 2]));
            }
            _ => return None,
        }
    }
}

pub(super) fn format_id(id: StreamId) -> String {
    format!("{}-{}", id.ms, id.sequence)
}

fn parse_id(text: &[u8]) -> Option<StreamId> {
    let at = text.iter().position(|byte| *byte == b'-')?;
    let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<u64>().ok();
    Some(StreamId { ms: number(&text[..at])?, sequence: number(&text[at + 1..])? })
}
