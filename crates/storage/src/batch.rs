//! Encodes one batch: the records in order, then the second copies of duplicated records, then the end mark.
//! `Batch::finish` fills in the fields that depend on the destination (segment, salt, batch number, record
//! count).

use crate::disk::{ALIGNED_BATCH_BYTES_MIN, BLOCK_BYTES};
use crate::record::{
    APPEND_BYTES_MAX, COPY_DISTANCE_BYTES, Copies, HEADER_BYTES, Header, Kind, NO_ORDER, aligned,
};
use base::codec::{Encode, Encoder};
use base::{Entry, GroupId, Index, Payload, Term};
use std::ops::Range;

/// A batch under construction. Its buffers are reused for the next batch.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    /// The number of unused bytes before the batch, a multiple of 8.
    lead_bytes: usize,
    records: Vec<PlacedRecord>,
}

/// The position of a batch in the log.
#[derive(Clone, Copy, Debug)]
pub struct Destination {
    /// The segment.
    pub segment: u32,
    /// The segment's salt.
    pub salt: u32,
    /// The number of the batch.
    pub batch: u64,
}

#[derive(Debug)]
struct PlacedRecord {
    at: Range<usize>,
    header: Header,
    duplicated: bool,
}

/// The position of a record in its batch.
#[derive(Clone, Copy, Debug)]
pub struct RecordSpan {
    /// The record's offset from the start of the batch.
    pub offset: u64,
    /// The payload length.
    pub payload_bytes: u32,
}

fn blank(kind: Kind, group: GroupId) -> Header {
    Header {
        payload_crc: 0,
        payload_bytes: 0,
        kind,
        copy: Copies::Only,
        segment: 0,
        salt: 0,
        batch: 0,
        order: NO_ORDER,
        count: 0,
        group,
        entries: 0,
        index: Index::ZERO,
        term: Term(0),
    }
}

impl Batch {
    /// Empties the batch.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.lead_bytes = 0;
        self.records.clear();
        // A rare huge batch shouldn't occupy memory forever.
        self.bytes.shrink_to(16 << 20);
    }

    /// Empties the batch, for up to `bound` bytes that will be written at `offset`. A long batch is aligned
    /// in memory as in its segment. The batch's bytes don't depend on that alignment.
    pub fn clear_for(&mut self, offset: u64, bound: u64) {
        self.clear();
        if bound >= ALIGNED_BATCH_BYTES_MIN as u64 {
            self.bytes.reserve(BLOCK_BYTES + bound as usize);
            self.lead_bytes =
                aligned((offset as usize).wrapping_sub(self.bytes.as_ptr().addr()) % BLOCK_BYTES);
            self.bytes.resize(self.lead_bytes, 0);
        }
    }

    /// Whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn record(
        &mut self,
        mut header: Header,
        duplicated: bool,
        payload: impl FnOnce(&mut Encoder<'_>),
    ) -> RecordSpan {
        let start = self.bytes.len();
        self.bytes.resize(start + HEADER_BYTES, 0);
        payload(&mut Encoder::new(&mut self.bytes));
        let body = &self.bytes[start + HEADER_BYTES..];
        header.payload_bytes = u32::try_from(body.len()).expect("records are bounded far below 4 GiB");
        header.payload_crc = crate::crc32c(body);
        header.order = self.records.len() as u32;
        header.copy = if duplicated { Copies::First } else { Copies::Only };
        self.bytes.resize(aligned(self.bytes.len()), 0);
        self.records.push(PlacedRecord { at: start..self.bytes.len(), header, duplicated });
        RecordSpan { offset: (start - self.lead_bytes) as u64, payload_bytes: header.payload_bytes }
    }

    /// Adds a record that is written twice.
    pub fn control(
        &mut self,
        kind: Kind,
        group: GroupId,
        position: (Index, Term),
        payload: impl FnOnce(&mut Encoder<'_>),
    ) {
        let header = Header { index: position.0, term: position.1, ..blank(kind, group) };
        self.record(header, true, payload);
    }

    /// Adds a record that is written once, because losing it would lose only a hint.
    pub fn hint(
        &mut self,
        kind: Kind,
        group: GroupId,
        position: (Index, Term),
        payload: impl FnOnce(&mut Encoder<'_>),
    ) {
        let header = Header { index: position.0, term: position.1, ..blank(kind, group) };
        self.record(header, false, payload);
    }

    /// Adds an atomic marker. It is encoded as padding with a record number, so that older releases skip it.
    pub fn atomic_marker(&mut self) {
        self.record(blank(Kind::Padding, GroupId::META), false, |_| {});
    }

    /// Adds entries; `entries` isn't empty and fits one record.
    pub fn append(&mut self, group: GroupId, previous_term: Term, entries: &[Entry]) -> RecordSpan {
        let last = entries.last().expect("an append has entries");
        let header = Header {
            entries: entries.len() as u32,
            index: last.index,
            term: last.term,
            ..blank(Kind::Append, group)
        };
        self.record(header, false, |to| {
            to.u64(previous_term.0);
            for entry in entries {
                entry.encode(to);
            }
        })
    }

    /// Completes the batch for its destination. Returns the bytes to write, including the end mark, and the
    /// length without the end mark, which is where the next batch starts.
    pub fn finish(&mut self, to: Destination) -> (&[u8], u64) {
        let count = self.records.len() as u32;
        let stamp = |header: &mut Header| {
            (header.segment, header.salt, header.batch, header.count) =
                (to.segment, to.salt, to.batch, count);
        };
        for record in &mut self.records {
            stamp(&mut record.header);
            record.header.put(&mut self.bytes[record.at.clone()]);
        }
        if let Some(last) = self.records.iter().rfind(|record| record.duplicated) {
            let start = last.at.end + COPY_DISTANCE_BYTES;
            if start > self.bytes.len() {
                let skipped = (start - self.bytes.len()).saturating_sub(HEADER_BYTES);
                let mut padding =
                    Header { index: Index(skipped as u64), ..blank(Kind::Padding, GroupId::META) };
                stamp(&mut padding);
                push_header(&mut self.bytes, &padding);
                self.bytes.resize(self.bytes.len() + skipped, 0);
            }
            for record in self.records.iter().filter(|record| record.duplicated) {
                let start = self.bytes.len();
                self.bytes.extend_from_within(record.at.clone());
                Header { copy: Copies::Second, ..record.header }.put(&mut self.bytes[start..]);
            }
        }
        let counted = (self.bytes.len() - self.lead_bytes) as u64;
        let mut end = blank(Kind::End, GroupId::META);
        stamp(&mut end);
        push_header(&mut self.bytes, &end);
        (&self.bytes[self.lead_bytes..], counted)
    }

    /// Appends `count` zeros to the finished batch and returns its bytes.
    pub fn pad_with_zeros(&mut self, count: u64) -> &[u8] {
        self.bytes.resize(self.bytes.len() + count as usize, 0);
        &self.bytes[self.lead_bytes..]
    }
}

fn push_header(bytes: &mut Vec<u8>, header: &Header) {
    let start = bytes.len();
    bytes.resize(start + HEADER_BYTES, 0);
    header.put(&mut bytes[start..]);
}

/// The encoded size of an entry in an Append record.
fn entry_bytes(entry: &Entry) -> usize {
    17 + match &entry.payload {
        Payload::Empty => 0,
        Payload::Command(bytes) => 4 + bytes.len(),
        Payload::Config(change) => 9 + 9 * change.steps.len() + change.context.len(),
    }
}

/// Splits entries into extents that each fit a record.
pub fn split_entries(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    let mut rest = entries;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let mut bytes = 0;
        let mut count = 0;
        for entry in rest {
            bytes += entry_bytes(entry);
            if count > 0 && bytes > APPEND_BYTES_MAX {
                break;
            }
            count += 1;
        }
        let (extent, others) = rest.split_at(count);
        rest = others;
        Some(extent)
    })
}

/// An upper bound on the size of these entries in a batch.
pub fn append_bound(entries: &[Entry]) -> u64 {
    let bytes: usize = entries.iter().map(entry_bytes).sum();
    // Two neighbouring records together carry more than APPEND_BYTES_MAX.
    let records = 2 * bytes / APPEND_BYTES_MAX + 1;
    (bytes + records * (HEADER_BYTES + 8 + 8)) as u64
}

/// An upper bound on the size of a duplicated record with this payload, excluding [`batch_bound`].
pub fn control_bound(payload_bytes: usize) -> u64 {
    2 * (HEADER_BYTES + payload_bytes + 8) as u64
}

/// An upper bound on a batch's overhead: the end mark, and the padding before the second copies if there are
/// any.
pub const fn batch_bound(has_copies: bool) -> u64 {
    (if has_copies { COPY_DISTANCE_BYTES + 2 * HEADER_BYTES } else { HEADER_BYTES }) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_batch_is_aligned_as_in_its_segment_and_keeps_its_bytes() {
        let payload = Payload::Command(vec![7; ALIGNED_BATCH_BYTES_MIN].into());
        let entries = [Entry { term: Term(1), index: Index(1), payload }];
        let encode = |batch: &mut Batch| {
            batch.control(Kind::Settled, GroupId(1), (Index::ZERO, Term(0)), |_| {});
            let span = batch.append(GroupId(1), Term(0), &entries);
            let (bytes, counted) = batch.finish(Destination { segment: 1, salt: 2, batch: 3 });
            (bytes.as_ptr().addr(), (span.offset, counted, bytes.to_vec()))
        };
        let (expected, mut batch) = (encode(&mut Batch::default()).1, Batch::default());
        for offset in [0, 8, 4088, 70_000] {
            batch.clear_for(offset, control_bound(0) + append_bound(&entries) + batch_bound(true));
            let (address, found) = encode(&mut batch);
            assert!(found == expected && address % BLOCK_BYTES == offset as usize % BLOCK_BYTES, "{offset}");
        }
    }
}
