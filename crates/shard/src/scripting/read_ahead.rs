//! Read-ahead for a script that pauses for each missing key. Scripts mostly walk over a list of names, from a
//! reply or from their arguments, and build each key from a name. When a missing key contains such a name,
//! the keys for the next names are fetched together with the missing key. `sequences` handles scripts that
//! number their keys.
//!
//! A wrong guess costs only the fetch: a key that no command accesses isn't validated.

use crate::op::FetchLevel;
use crate::workspace::needs::Needs;
use bytes::Bytes;
use resp::Frame;
use sequences::Sequences;

mod sequences;

/// The number of keys that are fetched ahead.
const KEYS_AHEAD: usize = 1024;

/// A reply that is shorter than this isn't worth parsing for names.
const REPLY_BYTES_MIN: usize = 256;

/// The names that a script may be walking over.
#[derive(Debug)]
pub(super) struct ReadAhead {
    /// The names that the script hasn't used yet, in reverse order.
    names: Vec<Bytes>,
    sequences: Option<Sequences>,
}

impl ReadAhead {
    /// Starts with the script's arguments.
    pub(super) fn new(arguments: &[Bytes], predicts_sequences: bool) -> Self {
        Self {
            names: arguments.iter().rev().cloned().collect(),
            sequences: predicts_sequences.then(Sequences::default),
        }
    }

    /// Takes the names from a command's reply, if the reply has more names than are left.
    pub(super) fn record_reply(&mut self, reply: &[u8]) {
        if reply.len() >= REPLY_BYTES_MIN
            && matches!(reply[0], b'*' | b'~')
            && let Ok(Some((frame, _))) = Frame::parse(reply)
        {
            let mut names = Vec::new();
            collect_names(frame, &mut names);
            if names.len() > self.names.len() {
                names.reverse();
                self.names = names;
            }
        }
    }

    /// Adds to `needs` the keys that will probably be needed after the missing key.
    pub(super) fn widen(&mut self, needs: &mut Needs) {
        let Some(((database, key), level)) =
            needs.keys.last_key_value().map(|(key, level)| (key.clone(), *level))
        else {
            return;
        };
        // Don't read whole values ahead: a guessed key's value could have any size.
        if level == FetchLevel::Value {
            return;
        }
        for guess in self.sequences.iter_mut().flat_map(|sequences| sequences.predict(&key)) {
            needs.add_key((database, guess), level);
        }
        let find = |name: &Bytes| key.windows(name.len().max(1)).rposition(|window| window == name);
        let found =
            self.names.iter().enumerate().filter_map(|(nth, name)| Some((name.len(), nth, find(name)?)));
        // The names are dropped if none fits, or every further pause would search them again.
        let Some((length, nth, at)) = found.max() else { return self.names.clear() };
        self.names.truncate(nth);
        for name in self.names.drain(nth.saturating_sub(KEYS_AHEAD)..) {
            let guess = [&key[..at], &name[..], &key[at + length..]].concat();
            needs.add_key((database, guess.into()), level);
        }
    }
}

fn collect_names(frame: Frame, names: &mut Vec<Bytes>) {
    match frame {
        Frame::Bulk(name) => names.push(Bytes::copy_from_slice(&name)),
        Frame::Array(elements) | Frame::Set(elements) => {
            elements.into_iter().for_each(|element| collect_names(element, names))
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::ReadAhead;
    use crate::op::FetchLevel;
    use crate::workspace::needs::Needs;
    use base::DatabaseId;

    fn widened(read_ahead: &mut ReadAhead, key: &'static str) -> Vec<String> {
        let mut needs = Needs::default();
        needs.add_key((DatabaseId(1), key.into()), FetchLevel::SmallValue(100));
        read_ahead.widen(&mut needs);
        needs.keys.into_keys().map(|(_, key)| String::from_utf8_lossy(&key).into_owned()).collect()
    }

    #[test]
    fn keys_follow_the_longest_name_that_fits() {
        let mut read_ahead =
            ReadAhead::new(&["1".into(), "10".into(), "11".into(), "".into(), "12".into()], false);
        assert_eq!(
            widened(&mut read_ahead, "job:10:logs"),
            ["job:10:logs", "job:11:logs", "job:12:logs", "job::logs"]
        );
        assert_eq!(widened(&mut read_ahead, "job:1"), ["job:1"]);
    }
}
