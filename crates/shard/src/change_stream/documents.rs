//! JSON commands for the replication stream.

use super::{Argv, argv};
use command::families::documents::has_singular_paths;
use command::{Spec, id};
use resp::Frame;

/// The commands that replace a write to documents; `None` if they must be sent by value.
pub(super) fn rewrite(spec: &Spec, args: &[&[u8]], reply: &Frame) -> Option<Vec<Argv>> {
    // Redis treats nested and repeated matches differently, and reads only ASCII names without quotes.
    let has_ascii_paths =
        || spec.key_refs(args).iter().all(|key| args.get(key.index + 1).is_none_or(|path| path.is_ascii()));
    if !has_singular_paths(spec, args) || !has_ascii_paths() {
        return None;
    }
    match spec.id {
        // Only Redis 8.8 knows FPHA.
        id::JSON_SET if args.len() > 5 => None,
        // Redis resolves all paths before it sets the first.
        id::JSON_MSET => {
            Some(args[1..].chunks(3).map(|triple| argv(&[&[&b"JSON.SET"[..]], triple].concat())).collect())
        }
        // Redis may round the result to the type in which it has packed an array.
        id::JSON_NUMINCRBY | id::JSON_NUMMULTBY | id::JSON_NUMPOWBY => {
            let number = match reply.elements() {
                Some([Frame::Integer(number)]) => number.to_string().into_bytes(),
                Some([Frame::Double(number)]) => format!("{number:?}").into_bytes(),
                _ => reply.as_bytes()?.iter().copied().filter(|byte| !b"[]".contains(byte)).collect(),
            };
            let is_number = number.last().is_some_and(u8::is_ascii_digit);
            Some(is_number.then(|| argv(&[b"JSON.SET", args[1], args[2], &number])).into_iter().collect())
        }
        _ => Some(vec![argv(args)]),
    }
}
