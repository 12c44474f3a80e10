//! The flow control window: a follower's unacknowledged non-empty appends, bounded by count and bytes.

use alloc::collections::VecDeque;
use base::Index;

/// Unacknowledged appends, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inflights {
    messages_max: usize,
    bytes_max: usize,
    bytes: usize,
    /// The last index and the size of each append.
    sent: VecDeque<(Index, usize)>,
}

impl Inflights {
    /// An empty window.
    pub fn new(messages_max: usize, bytes_max: usize) -> Self {
        Self { messages_max, bytes_max, bytes: 0, sent: VecDeque::new() }
    }

    /// Records an append whose last entry is `last`.
    pub fn add(&mut self, last: Index, bytes: usize) {
        self.bytes += bytes;
        self.sent.push_back((last, bytes));
    }

    /// Frees the appends acknowledged through `matched`.
    pub fn free_through(&mut self, matched: Index) {
        while let Some(&(last, bytes)) = self.sent.front() {
            if last > matched {
                break;
            }
            self.bytes -= bytes;
            self.sent.pop_front();
        }
    }

    /// Empties the window.
    pub fn clear(&mut self) {
        self.sent.clear();
        self.bytes = 0;
    }

    /// Whether nothing more may be sent.
    pub fn is_full(&self) -> bool {
        self.sent.len() >= self.messages_max || self.bytes >= self.bytes_max
    }

    /// The number of appends.
    pub fn len(&self) -> usize {
        self.sent.len()
    }

    /// Whether the window has no appends.
    pub fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// The bytes of entries in the unacknowledged appends.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::Inflights;
    use base::Index;

    #[test]
    fn window_fills_by_count_or_bytes_and_drains_on_acks() {
        let mut window = Inflights::new(2, 100);
        window.add(Index(5), 10);
        assert!(!window.is_full());
        window.add(Index(9), 10);
        assert!(window.is_full(), "two messages are the limit");
        window.free_through(Index(8));
        assert_eq!((window.len(), window.bytes()), (1, 10));
        window.add(Index(10), 90);
        assert!(window.is_full());
        window.free_through(Index(9));
        window.add(Index(11), 10);
        window.free_through(Index(10));
        assert!(!window.is_full());
        window.clear();
        assert!(window.is_empty() && window.bytes() == 0);
        window.add(Index(12), 100);
        assert!(window.is_full(), "a hundred bytes are the limit");
    }
}
