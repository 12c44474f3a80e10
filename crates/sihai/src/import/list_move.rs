//! LMOVEM of Redis 8.10, which moves a block of elements between lists, as commands that a node has.
//!
//! Redis passes on only a move that has happened, and BLMOVEM as LMOVEM. So EXACTLY is the same as COUNT.

use super::remap::number;
use crate::load::plan::{Command, to_command};
use resp::Frame;

/// The longest block that is moved by single LMOVEs. A longer block is read first, because COUNT may far
/// exceed the list's length.
const SINGLE_MOVES_MAX: u64 = 64;
/// A push has at most this size, unless one element is larger.
const PUSH_BYTES_MAX: usize = 256 << 10;
/// The size that an element counts for, beside its bytes.
const ELEMENT_BYTES: usize = 16;

/// The arguments of an LMOVEM.
pub struct ListMove<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    is_from_left: bool,
    is_to_left: bool,
    count: u64,
    /// BULK keeps the block's order. OBO pushes the elements in the order in which they were popped.
    is_bulk: bool,
}

impl<'a> ListMove<'a> {
    /// Parses an LMOVEM. Returns `None` for another command, or for an unknown form, which fails on
    /// execution.
    pub fn parse(command: &'a [Vec<u8>]) -> Option<Self> {
        let [name, source, destination, from, to, options @ ..] = command else { return None };
        let (count, is_bulk) = match options {
            _ if name != b"LMOVEM" => return None,
            [] => (1, false),
            [limit, count, order] => {
                is_first_of(limit, ["COUNT", "EXACTLY"])?;
                (number(count).filter(|count| *count > 0)?, is_first_of(order, ["BULK", "OBO"])?)
            }
            _ => return None,
        };
        let [from, to] = [from, to].map(|end| is_first_of(end, ["LEFT", "RIGHT"]));
        Some(Self { source, destination, is_from_left: from?, is_to_left: to?, count, is_bulk })
    }

    /// A few LMOVEs that have the same effect whatever the lists hold, if such commands exist. They spare the
    /// round trip of `query`.
    pub fn single_moves(&self) -> Option<Vec<Command>> {
        let is_alike =
            self.source != self.destination && !(self.is_bulk && self.is_from_left == self.is_to_left);
        let [from, to] =
            [self.is_from_left, self.is_to_left].map(|is_left| if is_left { "LEFT" } else { "RIGHT" });
        let single = to_command(&[b"LMOVE", self.source, self.destination, from.as_bytes(), to.as_bytes()]);
        (self.count == 1 || is_alike && self.count <= SINGLE_MOVES_MAX)
            .then(|| vec![single; self.count as usize])
    }

    /// The command that reads the block.
    pub fn query(&self) -> Command {
        let count = i64::try_from(self.count).unwrap_or(i64::MAX);
        self.on_range(b"LRANGE", if self.is_from_left { [0, count - 1] } else { [-count, -1] })
    }

    /// The writes, given the reply to `query`. They push before they trim, so that a list that is moved onto
    /// itself is never empty, and keeps its TTL.
    pub fn writes(&self, reply: &Frame) -> Vec<Command> {
        let mut block: Vec<&[u8]> =
            reply.elements().unwrap_or_default().iter().filter_map(Frame::as_bytes).collect();
        let length = block.len() as i64;
        if self.source == self.destination && self.is_from_left == self.is_to_left {
            let first = if self.is_from_left { 0 } else { -length };
            let reversed = block.into_iter().rev().zip(first..);
            let writes = reversed
                .map(|(element, at)| to_command(&[b"LSET", self.source, at.to_string().as_bytes(), element]));
            return if self.is_bulk { Vec::new() } else { writes.collect() };
        }
        let pushes_last_first = if self.is_bulk { self.is_to_left } else { !self.is_from_left };
        if pushes_last_first {
            block.reverse();
        }
        let mut writes = self.pushes(&block);
        writes.push(self.on_range(b"LTRIM", if self.is_from_left { [length, -1] } else { [0, -length - 1] }));
        writes
    }

    fn pushes(&self, elements: &[&[u8]]) -> Vec<Command> {
        let name = if self.is_to_left { b"LPUSH" } else { b"RPUSH" };
        let (mut pushes, mut bytes) = (Vec::<Command>::new(), 0);
        for element in elements {
            let size = element.len() + ELEMENT_BYTES;
            match pushes.last_mut() {
                Some(push) if bytes + size <= PUSH_BYTES_MAX => push.push(element.to_vec()),
                _ => {
                    pushes.push(to_command(&[name, self.destination, element]));
                    bytes = 0;
                }
            }
            bytes += size;
        }
        pushes
    }

    fn on_range(&self, name: &[u8], range: [i64; 2]) -> Command {
        let [first, last] = range.map(|index| index.to_string());
        to_command(&[name, self.source, first.as_bytes(), last.as_bytes()])
    }
}

/// Whether `arg` is the first of two words. `None` if it is neither.
fn is_first_of(arg: &[u8], words: [&str; 2]) -> Option<bool> {
    words.iter().position(|word| arg.eq_ignore_ascii_case(word.as_bytes())).map(|index| index == 0)
}
