//! The client's side of the protocol: key names, command encoding and reply decoding.

use crate::history::{Action, Condition, KeyIndex, Lifetime, Outcome, QUEUES, QueueIndex, Reply};
use base::Rng;
use resp::{ErrorKind, Frame};

/// The name of a key in a family. The hash tag puts the whole family in one slot.
pub fn family_key(family: usize, key: KeyIndex) -> Vec<u8> {
    format!("{{f{family}}}{}", char::from(b'a' + key)).into_bytes()
}

/// The name of a write-once key.
pub fn write_once_key(number: u32) -> Vec<u8> {
    format!("l:{number}").into_bytes()
}

/// The name of a TTL key.
pub fn ttl_key(number: usize) -> Vec<u8> {
    format!("m:{number}").into_bytes()
}

/// The name of a queue. Unless `cross_shard`, a hash tag puts all queues in one slot.
pub fn queue_key(queue: QueueIndex, cross_shard: bool) -> Vec<u8> {
    if cross_shard { format!("q{queue}") } else { format!("{{q}}{queue}") }.into_bytes()
}

/// The names of two accounts, which share a slot.
pub fn account_keys(pair: usize) -> [Vec<u8>; 2] {
    ["a", "b"].map(|name| format!("{{t{pair}}}{name}").into_bytes())
}

/// The name of a list of the list-append workload. It has no hash tag.
pub fn list_key(list: usize) -> Vec<u8> {
    format!("g:{list}").into_bytes()
}

/// The names of two accounts that lie on different shards, for any number of shards above one.
pub fn cross_shard_keys(pair: usize) -> [Vec<u8>; 2] {
    keys_on_two_shards(&format!("s{pair}"))
}

/// The names of a lock's two keys, which lie on different shards, and of the count that it guards.
pub fn lock_keys(lock: usize) -> ([Vec<u8>; 2], Vec<u8>) {
    (keys_on_two_shards(&format!("k{lock}")), format!("k{lock}.count").into_bytes())
}

/// The names of the lease and of the count that it guards, which lie on different shards.
pub fn lease_keys() -> [Vec<u8>; 2] {
    keys_on_two_shards("lease")
}

fn keys_on_two_shards(name: &str) -> [Vec<u8>; 2] {
    let key = |salt: u32| format!("{name}.{salt}").into_bytes();
    let first = base::slot_of(&key(0)).number();
    // No shard has more than half of the slots.
    let is_far = |salt: &u32| base::slot_of(&key(*salt)).number().abs_diff(first) >= base::Slot::COUNT / 2;
    let other = (1..10_000).find(is_far).unwrap_or(1);
    [key(0), key(other)]
}

/// The queue that has this key, if any.
pub fn queue_of(key: &[u8]) -> Option<QueueIndex> {
    (0..QUEUES as QueueIndex)
        .find(|&queue| [true, false].iter().any(|cross_shard| queue_key(queue, *cross_shard) == key))
}

/// The counter that all clients share.
pub const COUNTER: &[u8] = b"counter";
/// The key to which all clients append.
pub const FRAGMENTS: &[u8] = b"pieces";

/// The kind of a key, as derived from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// A key of this family.
    Family(usize),
    /// The write-once key with this number.
    WriteOnce(u32),
    /// The TTL key with this number.
    Ttl(usize),
    /// One of this pair of accounts.
    Account(usize),
    /// The list of this number.
    List(usize),
    /// One of this pair of cross-shard accounts.
    CrossShard(usize),
    /// A key of this lock, or its count.
    Lock(usize),
    /// The counter, the fragments key, a lease key, a queue or a document.
    Shared,
    /// A key that no workload writes.
    Unexpected,
}

/// Classifies a key by its name.
pub fn classify(key: &[u8]) -> KeyKind {
    let is_queue = queue_of(key).is_some() || key.starts_with(super::jobs::KEY_PREFIX.as_bytes());
    if key == COUNTER
        || key == FRAGMENTS
        || key.starts_with(b"lease.")
        || key.starts_with(b"order.")
        || key.starts_with(b"stale.")
        || key.starts_with(super::short_ttls::KEY_PREFIX.as_bytes())
        || key.starts_with(super::searches::KEY_PREFIX.as_bytes())
        || super::long_scripts::KEYS.contains(&key)
        || is_queue
    {
        return KeyKind::Shared;
    }
    let number = |digits: &[u8]| std::str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    match key {
        [b'l', b':', digits @ ..] => number(digits).map_or(KeyKind::Unexpected, KeyKind::WriteOnce),
        [b'm', b':', digits @ ..] => {
            number(digits).map_or(KeyKind::Unexpected, |number: u32| KeyKind::Ttl(number as usize))
        }
        [b'g', b':', digits @ ..] => {
            number(digits).map_or(KeyKind::Unexpected, |list: u32| KeyKind::List(list as usize))
        }
        [b'{', b't', digits @ .., b'}', b'a'..=b'b'] => {
            number(digits).map_or(KeyKind::Unexpected, |pair: u32| KeyKind::Account(pair as usize))
        }
        [kind @ (b's' | b'k'), rest @ ..] => {
            let digits = rest.split(|byte| *byte == b'.').next().unwrap_or_default();
            let known = |which: u32| {
                if *kind == b's' {
                    KeyKind::CrossShard(which as usize)
                } else {
                    KeyKind::Lock(which as usize)
                }
            };
            number(digits).map_or(KeyKind::Unexpected, known)
        }
        [b'{', b'f', digits @ .., b'}', b'a'..=b'c'] => {
            number(digits).map_or(KeyKind::Unexpected, |family: u32| KeyKind::Family(family as usize))
        }
        _ => KeyKind::Unexpected,
    }
}

/// Appends a command whose arguments are a mix of literals and vectors.
pub fn put(to: &mut Vec<u8>, args: &[&[u8]]) {
    resp::push_command(to, args);
}

/// Appends a command on a key family. If Redis has several equivalent commands, `rng` picks one.
pub fn put_action(to: &mut Vec<u8>, family: usize, action: &Action, rng: &mut Rng) {
    let args = args_of(family, action, rng);
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    put(to, &args);
}

/// A command on a key family as text, for diagnostics.
pub fn text(family: usize, action: &Action) -> String {
    let args = args_of(family, action, &mut Rng::new(0));
    args.iter().map(|arg| String::from_utf8_lossy(arg)).collect::<Vec<_>>().join(" ")
}

fn args_of(family: usize, action: &Action, rng: &mut Rng) -> Vec<Vec<u8>> {
    let key = |key: &KeyIndex| family_key(family, *key);
    let arg = |text: &str| text.as_bytes().to_vec();
    let number = |number: u64| number.to_string().into_bytes();
    let keys = |name: &str, keys: &[KeyIndex]| {
        std::iter::once(arg(name)).chain(keys.iter().map(|&key| family_key(family, key))).collect()
    };
    let pairs = |name: &str, pairs: &[(KeyIndex, Vec<u8>)]| {
        let pairs = pairs.iter().flat_map(|(key, value)| [family_key(family, *key), value.clone()]);
        std::iter::once(arg(name)).chain(pairs).collect()
    };
    match action {
        Action::Get(k) => vec![arg("GET"), key(k)],
        Action::Set { key, value, condition, get, lifetime } => {
            set_args(family_key(family, *key), value, *condition, *get, *lifetime, rng)
        }
        Action::Append(k, suffix) => vec![arg("APPEND"), key(k), suffix.clone()],
        Action::Length(k) => vec![arg("STRLEN"), key(k)],
        Action::Increment(k, 1) if rng.chance(1, 2) => vec![arg("INCR"), key(k)],
        Action::Increment(k, by) if *by < 0 => vec![arg("DECRBY"), key(k), number(by.unsigned_abs())],
        Action::Increment(k, by) => vec![arg("INCRBY"), key(k), number(by.unsigned_abs())],
        Action::Delete(which) => keys(if rng.chance(1, 2) { "DEL" } else { "UNLINK" }, which),
        Action::Exists(which) => keys(if rng.chance(1, 2) { "EXISTS" } else { "TOUCH" }, which),
        Action::GetDelete(k) => vec![arg("GETDEL"), key(k)],
        Action::GetExpire(k, None) => vec![arg("GETEX"), key(k), arg("PERSIST")],
        Action::GetExpire(k, Some(millis)) => vec![arg("GETEX"), key(k), arg("PX"), number(*millis)],
        Action::GetMany(which) => keys("MGET", which),
        Action::SetMany(values) => pairs("MSET", values),
        Action::SetManyAbsent(values) => pairs("MSETNX", values),
        Action::Rename(from, to) => vec![arg("RENAME"), key(from), key(to)],
        Action::Copy(from, to, false) => vec![arg("COPY"), key(from), key(to)],
        Action::Copy(from, to, true) => vec![arg("COPY"), key(from), key(to), arg("REPLACE")],
        Action::Expire(k, millis) => vec![arg("PEXPIRE"), key(k), number(*millis)],
        Action::Persist(k) => vec![arg("PERSIST"), key(k)],
        Action::TimeToLive(k) => vec![arg("PTTL"), key(k)],
    }
}

fn set_args(
    key: Vec<u8>,
    value: &[u8],
    condition: Condition,
    get: bool,
    lifetime: Lifetime,
    rng: &mut Rng,
) -> Vec<Vec<u8>> {
    let plain = condition == Condition::Always && lifetime == Lifetime::Forever;
    if plain && get && rng.chance(1, 2) {
        return vec![b"GETSET".to_vec(), key, value.to_vec()];
    }
    let mut args = vec![b"SET".to_vec(), key, value.to_vec()];
    match condition {
        Condition::Always => {}
        Condition::Absent => args.push(b"NX".to_vec()),
        Condition::Present => args.push(b"XX".to_vec()),
    }
    if get {
        args.push(b"GET".to_vec());
    }
    match lifetime {
        Lifetime::Forever => {}
        Lifetime::Keep => args.push(b"KEEPTTL".to_vec()),
        Lifetime::Millis(millis) => args.extend([b"PX".to_vec(), millis.to_string().into_bytes()]),
    }
    args
}

/// An error's first word. An OOM error whose cause will pass counts as `TRYAGAIN`.
pub fn error_code(error: &str) -> &str {
    match error.split(' ').next().unwrap_or_default() {
        "OOM" if ErrorKind::of(error).is_retryable() => "TRYAGAIN",
        code => code,
    }
}

/// The outcome that a reply implies. An error's code tells whether the command may have been executed.
pub fn outcome_of(frame: Frame) -> Outcome {
    match frame {
        Frame::Error(text) => {
            let text = String::from_utf8_lossy(&text);
            match error_code(&text) {
                "NOQUORUM" | "TRYAGAIN" | "LOADING" => Outcome::Rejected,
                "UNKNOWN" => Outcome::Unknown,
                _ => Outcome::Done(Reply::Error(text.into_owned())),
            }
        }
        other => Outcome::Done(reply_of(other)),
    }
}

fn reply_of(frame: Frame) -> Reply {
    match frame {
        Frame::Simple(text) if text == b"OK" => Reply::Ok,
        Frame::Simple(value) | Frame::Bulk(value) => Reply::Value(value),
        Frame::Integer(number) => Reply::Integer(number),
        Frame::Null | Frame::NullArray => Reply::Nil,
        Frame::Array(frames) if frames.iter().all(|frame| matches!(frame, Frame::Bulk(_) | Frame::Null)) => {
            let value = |frame| if let Frame::Bulk(value) = frame { Some(value) } else { None };
            Reply::Values(frames.into_iter().map(value).collect())
        }
        other => Reply::Error(format!("a reply that fits no command here: {other:?}")),
    }
}

/// Decodes a reply to SCAN: the cursor and the keys.
pub fn scan_reply(frame: &Frame) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let [cursor, keys] = frame.elements()? else { return None };
    Some((cursor.as_bytes()?.to_vec(), keys_reply(keys)?))
}

/// Decodes a reply to KEYS.
pub fn keys_reply(frame: &Frame) -> Option<Vec<Vec<u8>>> {
    frame.elements()?.iter().map(|key| key.as_bytes().map(<[u8]>::to_vec)).collect()
}

#[cfg(test)]
mod tests {
    use super::{KeyKind, classify, family_key, outcome_of, write_once_key};
    use crate::history::{Outcome, Reply};
    use resp::Frame;

    #[test]
    fn keys_are_classified_by_name() {
        assert_eq!(classify(&family_key(12, 2)), KeyKind::Family(12));
        assert_eq!(classify(&write_once_key(7)), KeyKind::WriteOnce(7));
        assert_eq!(classify(&super::list_key(3)), KeyKind::List(3));
        assert_eq!(classify(&super::cross_shard_keys(4)[1]), KeyKind::CrossShard(4));
        assert_eq!(classify(&super::lock_keys(5).0[1]), KeyKind::Lock(5));
        assert_eq!(classify(&super::lock_keys(5).1), KeyKind::Lock(5));
        assert_eq!(classify(super::COUNTER), KeyKind::Shared);
        assert_eq!(classify(b"l:x"), KeyKind::Unexpected);
        assert_eq!(classify(b"{f1}z"), KeyKind::Unexpected);
    }

    #[test]
    fn error_code_determines_the_outcome() {
        let error = |text: &str| outcome_of(Frame::Error(text.into()));
        assert_eq!(error("NOQUORUM shard 1 has no majority here"), Outcome::Rejected);
        assert_eq!(error("LOADING"), Outcome::Rejected);
        assert_eq!(error("UNKNOWN the leader was lost"), Outcome::Unknown);
        assert_eq!(error("ERR no such key"), Outcome::Done(Reply::Error("ERR no such key".into())));
    }
}
