//! Scans one segment across all mirrors that have it: which records are valid on some mirror, which on none,
//! and where the readable part ends. The result must depend only on the bytes. The scan yields one record at
//! a time, so its memory doesn't grow with the segment.

use crate::copies;
use crate::disk::DiskFile;
use crate::image::{Image, WINDOW_BYTES};
use crate::record::{ALIGNMENT, Body, HEADER_BYTES, Header, Kind, Seal, SegmentStart};
use bytes::Bytes;

/// The offset in a header of the segment number, which the salt follows.
const SEGMENT_AT: usize = 16;

/// One record that has a readable header on some mirror.
#[derive(Debug)]
pub struct ScannedRecord {
    /// The offset of the record's header.
    pub offset: u64,
    /// The offset after the record's padding, or the end of the segment if that comes first.
    pub end: u64,
    /// The record's header.
    pub header: Header,
    /// The decoded payload, if it is intact on some mirror.
    pub body: Option<Body>,
}

/// A segment's end and its gaps. They are complete once the scan has ended.
#[derive(Debug, Default)]
pub struct Scan {
    /// The offset after the last record.
    pub end: u64,
    /// Whether an end mark or a seal confirms that nothing follows.
    pub clean: bool,
    /// The end mark. It names the last batch even if nothing else of that batch is readable.
    pub mark: Option<Header>,
    /// The unreadable byte ranges between records.
    pub gaps: Vec<(u64, u64)>,
}

/// The contents of a segment's first record.
#[derive(Clone, Debug)]
pub struct SegmentHead {
    /// The salt of all records in the segment.
    pub salt: u32,
    /// The segment's first batch.
    pub batch: u64,
    /// The record's payload.
    pub start: SegmentStart,
}

impl SegmentHead {
    /// The end of the previous segment.
    pub fn seal(&self) -> Option<Seal> {
        self.start.previous
    }
}

/// The payload of the record at `offset`, if one image has it intact or their copies can be merged.
pub fn payload<F: DiskFile>(images: &[Image<F>], offset: usize, header: &Header) -> Option<Bytes> {
    let start = offset + HEADER_BYTES;
    let range = start..start.checked_add(header.payload_bytes as usize)?;
    let if_intact = |bytes: &[u8]| (crate::crc32c(bytes) == header.payload_crc).then(|| bytes.to_vec());
    let merged = || {
        let found =
            Vec::from_iter(images.iter().filter_map(|image| image.with(range.clone(), <[u8]>::to_vec)));
        copies::merge(&Vec::from_iter(found.iter().map(Vec::as_slice)), header.payload_crc)
    };
    images.iter().find_map(|image| image.with(range.clone(), if_intact)?).or_else(merged).map(Bytes::from)
}

/// Finds the segment's first record, or its second copy, in any of the images.
pub fn find_head<F: DiskFile>(images: &[Image<F>], segment: u32) -> Option<SegmentHead> {
    let longest = images.iter().map(Image::len).max().unwrap_or(0);
    let decode = |window: &[u8]| {
        let is_head = window[12] == Kind::Segment as u8 && window[SEGMENT_AT..20] == segment.to_le_bytes();
        is_head.then(|| Header::get(window)).flatten()
    };
    for offset in (0..longest).step_by(ALIGNMENT) {
        for image in images {
            let Some(header) = image.with(offset..offset + HEADER_BYTES, decode).flatten() else { continue };
            let Some(bytes) = payload(images, offset, &header) else { continue };
            if let Ok(Body::Segment(start)) = Body::decode(&header, bytes) {
                return Some(SegmentHead { salt: header.salt, batch: header.batch, start });
            }
        }
    }
    None
}

/// Yields a segment's records by offset, without the final end mark.
#[derive(Debug)]
pub struct Scanner<'i, F> {
    images: &'i [Image<F>],
    segment: u32,
    salt: u32,
    first_batch: u64,
    /// The length of the segment.
    longest: usize,
    /// The offset of the next record, until the scan has ended.
    offset: Option<usize>,
    /// The batch of the last record.
    batch: u64,
    /// The end and the gaps of the part that has been scanned.
    pub scan: Scan,
}

impl<'i, F: DiskFile> Scanner<'i, F> {
    /// Begins a scan. `limit` is the segment's end according to a later segment.
    pub fn new(images: &'i [Image<F>], segment: u32, head: &SegmentHead, limit: Option<u64>) -> Self {
        let longest = images.iter().map(Image::len).max().unwrap_or(0);
        Self {
            images,
            segment,
            salt: head.salt,
            first_batch: head.batch,
            longest: limit.map_or(longest, |limit| longest.min(limit as usize)),
            offset: Some(0),
            batch: head.batch,
            scan: Scan { clean: limit.is_some(), ..Scan::default() },
        }
    }

    /// The best header at `offset`: the one of the newest batch, and a record rather than an end mark,
    /// because a mirror that missed the last write still has the previous end mark.
    fn header(&self, offset: usize) -> Option<Header> {
        let decode = |window: &[u8]| {
            let is_own =
                window[SEGMENT_AT..SEGMENT_AT + 8] == self.mark() && offset + HEADER_BYTES <= self.longest;
            is_own.then(|| Header::get(window)).flatten()
        };
        let rank = |header: &Header| (header.batch, header.kind != Kind::End);
        self.images
            .iter()
            .filter_map(|image| image.with(offset..offset + HEADER_BYTES, decode)?)
            // Ignore a Segment record of another batch, or a repair could overwrite the one that this scan
            // uses.
            .filter(|header| header.kind != Kind::Segment || header.batch == self.first_batch)
            .reduce(|best, header| if rank(&header) > rank(&best) { header } else { best })
    }

    /// The bytes that every header of this segment has at `SEGMENT_AT`.
    fn mark(&self) -> [u8; 8] {
        (u64::from(self.segment) | u64::from(self.salt) << 32).to_le_bytes()
    }

    /// The offset of the next readable header of `batch` or later, from `offset` on. Every start searches the
    /// mostly empty rest of the newest segment, so non-candidates are skipped at memory speed.
    fn seek(&self, offset: usize, batch: u64) -> Option<usize> {
        let mark = self.mark();
        (offset..self.longest).step_by(WINDOW_BYTES).find_map(|start| {
            let mut candidates = Vec::new();
            for image in self.images {
                let end = image.len().min(self.longest).min(start + WINDOW_BYTES + HEADER_BYTES).max(start);
                image.with(start..end, |bytes| find_marks(bytes, start, mark, &mut candidates));
            }
            candidates.sort_unstable();
            candidates.into_iter().find(|at| self.header(*at).is_some_and(|header| header.batch >= batch))
        })
    }

    fn record(&mut self, offset: usize, header: Header) -> ScannedRecord {
        let is_whole = offset + HEADER_BYTES + header.payload_bytes as usize <= self.longest;
        let bytes = is_whole.then(|| payload(self.images, offset, &header)).flatten();
        let body = bytes.and_then(|bytes| Body::decode(&header, bytes).ok());
        let end = (offset as u64).saturating_add(header.span()).min(self.longest as u64);
        (self.batch, self.offset, self.scan.end) = (header.batch, Some(end as usize), end);
        ScannedRecord { offset: offset as u64, end, header, body }
    }
}

/// Appends the offset of each possible header in `bytes` that has this `mark`. The bytes begin at offset
/// `start`. The search isn't generic, so that it is optimized with this crate even if its caller isn't.
fn find_marks(bytes: &[u8], start: usize, mark: [u8; 8], offsets: &mut Vec<usize>) -> Option<()> {
    let marks = (start..).step_by(ALIGNMENT).zip(bytes.get(SEGMENT_AT..)?.chunks(ALIGNMENT));
    offsets.extend(marks.filter(|(_, it)| it.first_chunk() == Some(&mark)).map(|(at, _)| at));
    Some(())
}

impl<F: DiskFile> Iterator for Scanner<'_, F> {
    type Item = ScannedRecord;

    fn next(&mut self) -> Option<ScannedRecord> {
        loop {
            let offset = self.offset?;
            self.offset = match self.header(offset).filter(|header| header.batch >= self.batch) {
                Some(header) if header.kind == Kind::End => {
                    // If the batch after the next one is readable, the next one was once complete, and this
                    // end mark survives only because a write was lost.
                    let found = self.seek(offset + HEADER_BYTES, header.batch + 2);
                    if found.is_none() {
                        (self.scan.clean, self.scan.mark, self.scan.end) =
                            (true, Some(header), offset as u64);
                    }
                    found
                }
                Some(header) => return Some(self.record(offset, header)),
                None => self.seek(offset, self.batch),
            };
            self.scan.gaps.extend(self.offset.map(|found| (offset as u64, found as u64)));
        }
    }
}
