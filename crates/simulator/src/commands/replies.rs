//! Normalizes replies: removes the parts that depend on the clock, on the order of hashes, or on the
//! conversion through Lua.

use command::spec::{Group, Spec};
use resp::Frame;

/// Times to live are multiples of ten days, which no run and no wrong clock comes near.
pub(super) const TIME_STEP_MS: u64 = 10 * 86_400_000;

pub(super) fn normalize(spec: &Spec, reply: &Frame) -> Frame {
    let epoch_ms = crate::world::clock::EPOCH_MS as i64;
    let steps = |unit_ms: i64, start_ms: i64| {
        move |time: i64| match time {
            ..0 => time,
            _ => (time * unit_ms - start_ms + TIME_STEP_MS as i64 / 2) / TIME_STEP_MS as i64,
        }
    };
    let mut reply = match spec.name {
        "ttl" | "httl" => map_integers(reply, &steps(1000, 0)),
        "pttl" | "hpttl" => map_integers(reply, &steps(1, 0)),
        "expiretime" | "hexpiretime" => map_integers(reply, &steps(1000, epoch_ms)),
        "pexpiretime" | "hpexpiretime" => map_integers(reply, &steps(1, epoch_ms)),
        "xinfo|stream" => map_integers(reply, &|number| number.min(epoch_ms / 2)),
        "xpending" | "xinfo|consumers" | "memory|usage" | "json.debug|memory" => map_integers(reply, &|_| 0),
        "dump" if matches!(reply, Frame::Bulk(_)) => Frame::Bulk(Vec::new()),
        // Lua's numbers are doubles.
        _ => map_integers(reply, &|number| number as f64 as i64),
    };
    match (spec.name, &mut reply) {
        ("keys" | "smembers" | "sunion" | "sinter" | "sdiff" | "spop" | "srandmember", all) => sort::<1>(all),
        ("hkeys" | "hvals", all) => sort::<1>(all),
        ("hgetall", pairs) => sort::<2>(pairs),
        ("sscan" | "hscan", Frame::Array(page)) => page.iter_mut().for_each(sort::<1>),
        // Redis caches a HyperLogLog's cardinality in its header.
        ("get", Frame::Bulk(bytes)) if bytes.starts_with(b"HYLL") => _ = bytes.drain(..bytes.len().min(16)),
        (_, all) if spec.group == Group::Geo => shorten_decimals(all),
        _ => {}
    }
    reply
}

/// Converts a reply as Lua would. As in Redis, an integer that Lua rounds up to 2^63 becomes `i64::MIN`.
pub(super) fn through_lua(reply: &Frame) -> Frame {
    map_integers(reply, &|number| if number as f64 >= i64::MAX as f64 { i64::MIN } else { number })
}

fn map_integers(reply: &Frame, map: &dyn Fn(i64) -> i64) -> Frame {
    match reply {
        Frame::Integer(number) => Frame::Integer(map(*number)),
        Frame::Array(parts) => Frame::Array(parts.iter().map(|part| map_integers(part, map)).collect()),
        Frame::NullArray => Frame::Null,
        Frame::Error(text) => Frame::Error(text.iter().copied().take_while(|byte| *byte != b' ').collect()),
        other => other.clone(),
    }
}

/// Sorts groups of `N` elements.
fn sort<const N: usize>(reply: &mut Frame) {
    if let Frame::Array(parts) = reply {
        parts.as_chunks_mut::<N>().0.sort_by(|one, other| one[0].as_bytes().cmp(&other[0].as_bytes()));
    }
}

/// Redis 7 and 8 print the same coordinate with different numbers of digits.
fn shorten_decimals(reply: &mut Frame) {
    match reply {
        Frame::Array(parts) => parts.iter_mut().for_each(shorten_decimals),
        Frame::Bulk(text) if text.contains(&b'.') => text.truncate(14),
        _ => {}
    }
}

/// Whether a command was refused at a memory limit.
pub fn is_out_of_memory(reply: &Frame) -> bool {
    reply.error().is_some_and(|it| it.starts_with("OOM") || it.starts_with("EXECABORT") && it.contains("OOM"))
}

/// A reply on one line.
pub fn render(reply: &Frame) -> String {
    match reply {
        Frame::Array(parts) => format!("[{}]", Vec::from_iter(parts.iter().map(render)).join(" ")),
        Frame::Simple(text) | Frame::Error(text) => text.escape_ascii().to_string(),
        Frame::Bulk(text) => format!("'{}'", text.escape_ascii()),
        Frame::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}
