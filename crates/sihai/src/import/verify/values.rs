//! Decides whether the origin's version of a key and the target's are equal.
//!
//! Two servers encode one value differently, so the values are compared after parsing. Details that each
//! server keeps for itself are ignored: the order of a hash or set, a stream's consumers and delivery times,
//! and the cached estimate of a HyperLogLog.

use super::side::Version;
use crate::import::deadlines::COPY_POSTPONE_MS;
use base::{OrdSet, UnixMillis};
use keyspace::rdb::{HashField, Value, read_any_dump};
use std::ops::{Range, RangeInclusive};

/// The first bytes of a HyperLogLog, and the place of its cached estimate.
const HYPERLOGLOG_MAGIC: &[u8] = b"HYLL";
const CACHED_ESTIMATE: Range<usize> = 8..16;

/// How far a server's TIME and PTTL may disagree on the present time.
const TOLERANCE_MS: u64 = 250;

/// The result of comparing a key once.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The versions are equal.
    Equal,
    /// A side has refused to give its value.
    TooLarge,
    /// The versions differ, for this reason. The checksum changes whenever one of the two values does.
    Differs { checksum: u32, reason: &'static str },
}

/// Compares two versions. If the origin `is_followed`, the copy's expiry times may be postponed.
pub fn compare(original: &Version, copy: &Version, is_followed: bool) -> Verdict {
    if original.is_too_large || copy.is_too_large {
        return Verdict::TooLarge;
    }
    let postponed_max = is_followed.then_some(copy.read_at + COPY_POSTPONE_MS);
    let Err(reason) = check(original, copy, postponed_max) else { return Verdict::Equal };
    let dumps = [original, copy].into_iter().filter_map(|version| version.dump.as_ref());
    Verdict::Differs { checksum: dumps.fold(0, |sum, dump| storage::crc32c_append(sum, dump)), reason }
}

fn check(original: &Version, copy: &Version, postponed_max: Option<u64>) -> Result<(), &'static str> {
    let [Ok(mut one), Ok(mut other)] =
        [original, copy].map(|it| it.dump.as_deref().map(read_any_dump).transpose())
    else {
        return Err("whose value Sihai can't hold");
    };
    remove_expired_fields(&mut one, &mut other, UnixMillis(original.read_at));
    let (mut one, mut other) = match (one, other) {
        (None, None) => return Ok(()),
        (Some(_), None) => return Err("which the target lacks"),
        (None, Some(_)) => return Err("which only the target has"),
        (Some(one), Some(other)) => (one, other),
    };
    let field_times = normalize(&mut one).into_iter().zip(normalize(&mut other));
    if one != other {
        return Err("whose value differs");
    }
    let exactly = |time: Option<UnixMillis>| time.map(|at| at.0..=at.0);
    let mut times = field_times.map(|(one, other)| (exactly(one), exactly(other)));
    if !times.all(|(one, other)| is_same_time(one, other, postponed_max)) {
        return Err("whose fields have other expiry times");
    }
    match is_same_time(original.expires_within.clone(), copy.expires_within.clone(), postponed_max) {
        true => Ok(()),
        false => Err("whose expiry time differs"),
    }
}

/// Removes the fields that have expired at the origin by `now`, and a hash that has no others. A DUMP holds
/// such fields until they are deleted, and an import that follows has postponed their times in the copy.
fn remove_expired_fields(original: &mut Option<Value>, copy: &mut Option<Value>, now: UnixMillis) {
    let mut expired = OrdSet::new();
    for value in [original, copy] {
        let Some(Value::Hash(fields)) = value else { continue };
        let is_expired =
            |it: &mut HashField| it.expires_at.is_some_and(|at| at <= now || expired.contains(&it.field));
        expired = fields.extract_if(.., is_expired).map(|it| it.field).collect();
        if fields.is_empty() {
            *value = None;
        }
    }
}

/// Whether the copy's expiry time is the original's, or is postponed to at most `postponed_max`.
fn is_same_time(
    original: Option<RangeInclusive<u64>>,
    copy: Option<RangeInclusive<u64>>,
    postponed_max: Option<u64>,
) -> bool {
    let (Some(original), Some(copy)) = (&original, &copy) else { return original == copy };
    let latest = postponed_max.unwrap_or(0).max(*original.end());
    *original.start() <= copy.end() + TOLERANCE_MS && *copy.start() <= latest + TOLERANCE_MS
}

/// Clears the details that may differ between equal values. Returns the expiry times of a hash's fields, in
/// the order of the sorted fields.
fn normalize(value: &mut Value) -> Vec<Option<UnixMillis>> {
    match value {
        Value::String(bytes) if bytes.starts_with(HYPERLOGLOG_MAGIC) => {
            bytes.get_mut(CACHED_ESTIMATE).unwrap_or_default().fill(0)
        }
        Value::Set(members) => members.sort_unstable(),
        Value::Hash(fields) => {
            fields.sort_unstable_by(|one, other| one.field.cmp(&other.field));
            return fields.iter_mut().map(|field| field.expires_at.take()).collect();
        }
        Value::Stream(stream) => {
            (stream.deduplication, stream.recorded) = Default::default();
            for group in &mut stream.groups {
                // Redis 7.0 doesn't replicate this counter, so its own replicas differ in it too.
                group.info.entries_read = None;
                // An origin doesn't always replicate a consumer that has received nothing. Each pending entry
                // names its own consumer.
                group.consumers.clear();
                group.pending.iter_mut().for_each(|(_, entry)| entry.delivered_at = UnixMillis(0));
            }
        }
        Value::String(_) | Value::List(_) | Value::SortedSet(_) | Value::Json(_) | Value::Bloom(_) => {}
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(fields: &[(&str, Option<u64>)]) -> Version {
        let field = |(name, at): &(&str, Option<u64>)| HashField {
            field: name.as_bytes().to_vec(),
            value: b"v".to_vec(),
            expires_at: at.map(UnixMillis),
        };
        let dump = (!fields.is_empty())
            .then(|| keyspace::rdb::write_dump(&Value::Hash(fields.iter().map(field).collect())));
        Version { dump, read_at: 5000, ..Version::default() }
    }

    #[test]
    fn a_field_that_has_expired_at_the_origin_counts_as_absent() {
        let (kept, expired) = (("kept", None), ("old", Some(1000)));
        for (original, copy, is_equal) in [
            (hash(&[kept, expired]), hash(&[kept]), true),
            (hash(&[kept, expired]), hash(&[kept, ("old", Some(9000))]), true),
            (hash(&[expired]), hash(&[]), true),
            (hash(&[kept, expired]), hash(&[kept, ("old", None)]), false),
            (hash(&[kept, ("old", Some(9000))]), hash(&[kept]), false),
        ] {
            assert_eq!(check(&original, &copy, Some(90_000)).is_ok(), is_equal, "{original:?} {copy:?}");
        }
    }
}
