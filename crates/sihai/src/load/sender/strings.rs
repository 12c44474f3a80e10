//! Writes the plain strings of a batch with one MSET or MSETNX, which takes a node a fraction of the time of
//! a RESTORE for each key. The command is tried once. Unless it succeeds, its keys are restored one by one,
//! and only those replies decide which key exists already, or why a key is refused.

use super::{Batch, PendingKey, Worker};
use crate::load::Counts;
use crate::load::held::HeldValue;
use crate::load::plan::CHUNK_BYTES;
use client::retry::Failure;
use keyspace::rdb::file::Key;
use keyspace::rdb::{Value, distinct};
use resp::{ErrorKind, Frame};

impl Worker {
    /// Tries to write the plain strings among `items`, and removes them from `items` if that succeeds. Fails
    /// only if the connection does.
    pub(super) fn write_strings(
        &mut self,
        batch: &Batch,
        items: &mut Vec<PendingKey<'_>>,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        if self.refuses_strings == Some(batch.database) {
            return Ok(());
        }
        let mut args: Vec<&[u8]> = Vec::with_capacity(1 + 2 * batch.keys.len());
        args.push(if self.target.existing.replaces() { b"MSET" } else { b"MSETNX" });
        let (mut is_included, mut bytes) = (vec![false; batch.keys.len()], 0);
        for item in &*items {
            let key = &batch.keys[item.at];
            if let Some(value) = plain_string(key)
                && bytes + key.key.len() + value.len() <= CHUNK_BYTES
            {
                args.push(&key.key);
                args.push(value);
                (is_included[item.at], bytes) = (true, bytes + key.key.len() + value.len());
            }
        }
        let count = args.len() / 2;
        // MSETNX wouldn't notice that the source has a key twice.
        if count < 2 || !distinct(batch.keys.iter().map(|key| &key.key[..])) {
            return Ok(());
        }
        self.prepare(batch.database)?;
        let reply = self.call_all(&[args]).map(|mut replies| replies.remove(0));
        let error = reply.as_ref().ok().and_then(Frame::error).map(|error| ErrorKind::of(&error));
        let included = items.iter_mut().filter(|item| is_included[item.at]);
        match (&reply, error) {
            (Err(_), _) | (_, Some(ErrorKind::Unknown)) => included.for_each(|item| item.maybe_sent = true),
            (_, Some(error)) if error.is_transient() => {}
            (Ok(Frame::Integer(0)), _) | (_, Some(_)) => self.refuses_strings = Some(batch.database),
            (Ok(_), None) => {
                let resent = included.filter(|item| item.maybe_sent);
                self.resent.extend(resent.map(|item| batch.keys[item.at].key.clone()));
                items.retain(|item| !is_included[item.at]);
                counts.imported += count as u64;
            }
        }
        reply.map(drop)
    }
}

/// The key's value, if it is a string and the key has nothing else that RESTORE would set.
fn plain_string(key: &Key<HeldValue>) -> Option<&[u8]> {
    match key {
        Key {
            value: HeldValue::Whole(Value::String(value)),
            expires_at: None,
            idle_s: None,
            frequency: None,
            ..
        } => Some(value),
        _ => None,
    }
}
