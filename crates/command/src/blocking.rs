//! Support for blocking commands: the timeout (`timeout_ms`), the conditions that justify a retry
//! (`wait_conditions`), and the command that undoes a pop (`requeue_command`). The node does the waiting.

use crate::args::{block_seconds, integer, is};
use crate::families::{lists, sorted_pops, streams};
use crate::id;
use crate::spec::{Flags, Spec};
use base::database::{Database, StreamId};
use resp::frame::Frame;

/// The command's timeout in milliseconds: `None` if the command doesn't block, `Some(None)` if it blocks
/// indefinitely. A request with an invalid argument doesn't block, so that its error needn't wait behind
/// other clients.
pub fn timeout_ms(spec: &Spec, args: &[&[u8]]) -> Option<Option<u64>> {
    if !spec.flags.has(Flags::BLOCKING) {
        return None;
    }
    match spec.id {
        id::XREAD | id::XREADGROUP => {
            streams::block_ms(args, spec.id == id::XREADGROUP).map(|millis| (millis > 0).then_some(millis))
        }
        id::BLMPOP if lists::is_multi_pop(args.get(2..)?) => block_seconds(args[1]).ok(),
        id::BZMPOP if sorted_pops::is_multi_pop(args.get(2..)?) => block_seconds(args[1]).ok(),
        id::BLMOVE if !args.get(3..5)?.iter().all(|end| is(end, "left") || is(end, "right")) => None,
        id::BLPOP | id::BRPOP | id::BLMOVE | id::BRPOPLPUSH | id::BZPOPMIN | id::BZPOPMAX => {
            block_seconds(args.last()?).ok()
        }
        _ => None,
    }
}

/// How often a blocked command is retried although its keys haven't changed. Only XREADGROUP with CLAIM needs
/// such retries, because it also waits for pending entries to become idle.
pub fn retry_interval_ms(spec: &Spec, args: &[&[u8]]) -> Option<u64> {
    let idle_ms = (spec.id == id::XREADGROUP).then(|| streams::claim_idle_ms(args))??;
    Some((idle_ms / 4).clamp(100, 1000))
}

/// The condition that a blocked command waits for on one of its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// The key exists, with any type.
    KeyExists,
    /// The stream has an entry after this id.
    EntryAfter(StreamId),
    /// The stream has an entry not yet delivered to this consumer group, or the group is gone.
    Undelivered(Vec<u8>),
}

impl WaitCondition {
    /// True if the command is worth retrying.
    pub fn is_met(&self, db: &dyn Database, key: &[u8]) -> bool {
        let has_newer = |id| match db.stream(key) {
            Ok(Some(stream)) => stream.newest_id().is_some_and(|has_newer| has_newer > id),
            _ => false,
        };
        match self {
            WaitCondition::KeyExists => db.kind(key).is_some(),
            WaitCondition::EntryAfter(id) => has_newer(*id),
            WaitCondition::Undelivered(group) => {
                let group = db.stream(key).ok().flatten().and_then(|stream| stream.group(group));
                group.is_none_or(|group| has_newer(group.last_delivered))
            }
        }
    }
}

/// The wait condition for each of the command's keys, in key order. Keys past the end of the list wait for
/// [`WaitCondition::KeyExists`].
pub fn wait_conditions(spec: &Spec, args: &[&[u8]]) -> Vec<WaitCondition> {
    match spec.id {
        id::XREAD | id::XREADGROUP => {
            streams::wait_conditions(args, spec.id == id::XREADGROUP).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

/// Builds the command that requeues the elements in a blocking command's reply.
///
/// Returns `None` if a lost reply loses no data: BLMOVE has stored the element, XREADGROUP keeps it pending,
/// and XREAD removes nothing. A sorted-set member that was re-added in the meantime keeps its new score.
pub fn requeue_command(spec: &Spec, args: &[&[u8]], reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (reply, _) = Frame::parse(reply).ok()??;
    let push = |left: bool| if left { b"lpush".to_vec() } else { b"rpush".to_vec() };
    match (spec.id, reply.elements()?) {
        (id::BLPOP | id::BRPOP, [key, element]) => {
            Some(vec![push(spec.id == id::BLPOP), frame_to_arg(key)?, frame_to_arg(element)?])
        }
        (id::BLMPOP, [key, popped]) => {
            let count = usize::try_from(integer(args.get(2)?).ok()?).ok()?;
            let left = is(args.get(3 + count)?, "left");
            let mut command = vec![push(left), frame_to_arg(key)?];
            // Push in reverse to restore the original order.
            for element in popped.elements()?.iter().rev() {
                command.push(frame_to_arg(element)?);
            }
            Some(command)
        }
        (id::BZPOPMIN | id::BZPOPMAX, [key, member, score]) => Some(vec![
            b"zadd".to_vec(),
            frame_to_arg(key)?,
            b"nx".to_vec(),
            frame_to_arg(score)?,
            frame_to_arg(member)?,
        ]),
        (id::BZMPOP, [key, popped]) => {
            let mut command = vec![b"zadd".to_vec(), frame_to_arg(key)?, b"nx".to_vec()];
            for pair in popped.elements()? {
                let [member, score] = pair.elements()? else { return None };
                command.extend([frame_to_arg(score)?, frame_to_arg(member)?]);
            }
            Some(command)
        }
        _ => None,
    }
}

/// Converts a string or double frame to a request argument.
fn frame_to_arg(frame: &Frame) -> Option<Vec<u8>> {
    match frame {
        Frame::Double(number) => {
            let mut text = Vec::new();
            resp::number::push_double(&mut text, *number);
            Some(text)
        }
        frame => frame.as_bytes().map(<[u8]>::to_vec),
    }
}

#[cfg(test)]
mod tests;
