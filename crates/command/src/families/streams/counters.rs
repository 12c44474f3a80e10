//! A consumer group's `entries-read` counter and lag.
//!
//! A stream counts the entries ever added, but an entry doesn't store its ordinal. So a group counts its
//! reads, and that count stays valid as long as no unread entry is deleted. If the count is lost, an id's
//! ordinal can still be derived at the ends of a stream without gaps. Everywhere else the ordinal is unknown.

use super::ids;
use crate::Dialect;
use base::database::streams::{GroupInfo, StreamInfo};
use base::database::{Stream, StreamId};

/// The stream metadata that the counters are derived from.
pub(super) struct Counters {
    info: StreamInfo,
    /// The oldest entry; zero if there is none.
    first: StreamId,
    len: u64,
    /// False in the dialect of Redis 7, which misses that trimming has removed unread entries and overstates
    /// the lag.
    notices_trimming: bool,
}

impl Counters {
    pub(super) fn of(stream: &dyn Stream, dialect: Dialect) -> Self {
        let first = ids::oldest(stream).unwrap_or_default();
        Self {
            info: stream.info(),
            first,
            len: stream.len() as u64,
            notices_trimming: dialect >= Dialect::Redis8,
        }
    }

    /// True if XDEL may have left a gap at or after `from`.
    fn has_tombstones_from(&self, from: StreamId) -> bool {
        let hole = self.info.max_deleted_id;
        self.len > 0 && hole != StreamId::MIN && (self.first <= hole || self.notices_trimming) && from <= hole
    }

    /// The number of entries ever added up to and including `id`, if it can be derived.
    fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        let StreamInfo { last_id, max_deleted_id, entries_added } = self.info;
        if entries_added == 0 {
            return Some(0);
        }
        if id == last_id || self.len == 0 && id < last_id {
            return Some(entries_added);
        }
        let contiguous = max_deleted_id == StreamId::MIN || max_deleted_id < self.first;
        let is_before_gap = self.notices_trimming && id != StreamId::MIN && id < max_deleted_id;
        if id > last_id || !contiguous || id > self.first || is_before_gap {
            return None;
        }
        Some(entries_added.wrapping_sub(self.len).wrapping_add(u64::from(id == self.first)))
    }

    /// Updates `group` for the delivery of entry `id`.
    pub(super) fn advance(&self, group: &mut GroupInfo, id: StreamId) {
        let skips_none = match self.notices_trimming {
            true => group.last_delivered >= self.first && !self.has_tombstones_from(group.last_delivered),
            false => !self.has_tombstones_from(id),
        };
        group.entries_read = match group.entries_read {
            Some(read) if skips_none => Some((read + 1).min(i64::MAX as u64)),
            unknown if self.info.entries_added == 0 => unknown,
            _ => self.entries_up_to(id),
        };
        group.last_delivered = id;
    }

    /// The number of entries not yet delivered to the group, if it can be derived.
    pub(super) fn lag(&self, group: GroupInfo) -> Option<i64> {
        if self.info.entries_added == 0 {
            return Some(0);
        }
        let is_all_unread = group.last_delivered.max(self.info.max_deleted_id) < self.first;
        if self.notices_trimming && (self.len == 0 || is_all_unread) {
            return Some(self.len.cast_signed());
        }
        let read = match group.entries_read {
            Some(read) if !self.has_tombstones_from(group.last_delivered) => read,
            _ => self.entries_up_to(group.last_delivered)?,
        };
        Some(self.info.entries_added.wrapping_sub(read).cast_signed())
    }
}
