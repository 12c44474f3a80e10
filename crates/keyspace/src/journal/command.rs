//! A command of the journal, with its arguments already encoded as RESP.

use base::database::Extension;
use resp::{Protocol, Writer};

/// A command's name and arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The words as bulk strings, without the array's header.
    encoded: Vec<u8>,
    words: usize,
    /// For a variadic command: the size of its head, such as `SADD key`, in bytes and in words.
    head: Option<(usize, usize)>,
    extension: Option<Extension>,
}

impl Command {
    /// A command of these words.
    pub fn new(words: &[&[u8]]) -> Self {
        Self { encoded: Vec::new(), words: 0, head: None, extension: None }.with(words)
    }

    /// A command that handles its `elements` in order, so that two commands with one `head` can be merged.
    pub(crate) fn variadic(head: &[&[u8]], elements: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let command = Self::new(head);
        Self { head: Some((command.encoded.len(), command.words)), ..command }.with(elements)
    }

    /// The command with more words.
    pub(crate) fn with(mut self, words: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut writer = Writer::new(&mut self.encoded, Protocol::Resp2);
        for word in words {
            writer.bulk(word.as_ref());
            self.words += 1;
        }
        self
    }

    /// The command, marked as one that only servers with this extension execute.
    pub(crate) fn needing(self, extension: impl Into<Option<Extension>>) -> Self {
        Self { extension: extension.into(), ..self }
    }

    /// The extension that a server needs for the command.
    pub fn extension(&self) -> Option<Extension> {
        self.extension
    }

    /// The size of the command's encoded words.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Appends the command as a RESP array.
    pub fn write(&self, to: &mut Vec<u8>) {
        Writer::new(to, Protocol::Resp2).array(self.words);
        to.extend_from_slice(&self.encoded);
    }

    /// Takes over the elements of the next command, if both have the same head. Returns whether it did.
    pub(super) fn merge(&mut self, next: &Self) -> bool {
        let Some((bytes, words)) = self.head.filter(|_| self.head == next.head) else { return false };
        let has_same_head = self.encoded[..bytes] == next.encoded[..bytes];
        if has_same_head {
            self.encoded.extend_from_slice(&next.encoded[bytes..]);
            self.words += next.words - words;
        }
        has_same_head
    }
}
