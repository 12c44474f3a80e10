//! Scans one segment across all mirrors that have it: which records are valid on some mirror, which on none,
//! and where the readable part ends. The result must depend only on the bytes.

use crate::copies;
use crate::record::{ALIGNMENT, Body, HEADER_BYTES, Header, Kind, Seal, SegmentStart};
use bytes::Bytes;

/// One record that has a readable header on some mirror.
#[derive(Debug)]
pub struct ScannedRecord {
    /// The offset of its header.
    pub offset: u64,
    /// Its header.
    pub header: Header,
    /// The decoded payload, if it is intact on some mirror.
    pub body: Option<Body>,
}

/// The result of scanning a segment.
#[derive(Debug)]
pub struct Scan {
    /// Its records, by offset, without the final end mark.
    pub items: Vec<ScannedRecord>,
    /// The offset after the last record.
    pub end: u64,
    /// Whether an end mark or a seal confirms that nothing follows.
    pub clean: bool,
    /// The end mark. It names the last batch even if nothing else of that batch is readable.
    pub mark: Option<Header>,
    /// The unreadable byte ranges between records.
    pub gaps: Vec<(u64, u64)>,
    /// The correct bytes, merged from all mirrors, up to and including the end mark.
    pub merged: Vec<u8>,
}

/// The contents of a segment's first record.
#[derive(Clone, Debug)]
pub struct SegmentHead {
    /// The salt of all its records.
    pub salt: u32,
    /// Its first batch.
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

/// The payload of the record at `offset`, if the images have it intact, alone or together.
fn payload(images: &[&[u8]], offset: usize, header: &Header) -> Option<Bytes> {
    let start = offset + HEADER_BYTES;
    let end = start.checked_add(header.payload_bytes as usize)?;
    let found = images.iter().filter_map(|image| image.get(start..end));
    match found.clone().find(|bytes| crc32c::crc32c(bytes) == header.payload_crc) {
        Some(intact) => Some(Bytes::copy_from_slice(intact)),
        None => copies::merge(&Vec::from_iter(found), header.payload_crc).map(Bytes::from),
    }
}

/// Finds the segment's first record, or its second copy, in any of the images.
pub fn find_head(images: &[&[u8]], segment: u32) -> Option<SegmentHead> {
    let longest = images.iter().map(|image| image.len()).max().unwrap_or(0);
    for offset in (0..longest).step_by(ALIGNMENT) {
        for image in images {
            let Some(window) = image.get(offset..offset + HEADER_BYTES) else { continue };
            if window[12] != Kind::Segment as u8 || window[16..20] != segment.to_le_bytes() {
                continue;
            }
            let Some(header) = Header::get(window) else { continue };
            let Some(bytes) = payload(images, offset, &header) else { continue };
            if let Ok(Body::Segment(start)) = Body::decode(&header, bytes) {
                return Some(SegmentHead { salt: header.salt, batch: header.batch, start });
            }
        }
    }
    None
}

/// The offset in a header of the segment number, which the salt follows.
const SEGMENT_AT: usize = 16;

struct Reader<'i> {
    images: &'i [&'i [u8]],
    segment: u32,
    salt: u32,
    first_batch: u64,
    longest: usize,
}

impl Reader<'_> {
    /// The best header at `offset`: the one of the newest batch, and a record rather than an end mark,
    /// because a mirror that missed the last write still has the previous end mark.
    fn header(&self, offset: usize) -> Option<Header> {
        let mut best: Option<Header> = None;
        for image in self.images {
            let Some(window) = image.get(offset..offset + HEADER_BYTES) else { continue };
            if window[16..20] != self.segment.to_le_bytes() || window[20..24] != self.salt.to_le_bytes() {
                continue;
            }
            let Some(header) = Header::get(window) else { continue };
            // A repair must not replace the head by which the segment is read.
            if header.kind == Kind::Segment && header.batch != self.first_batch {
                continue;
            }
            let rank = |header: &Header| (header.batch, header.kind != Kind::End);
            if best.as_ref().is_none_or(|known| rank(&header) > rank(known)) {
                best = Some(header);
            }
        }
        best
    }

    /// The offset of the next readable header of `batch` or later, from `offset` on. Every start searches the
    /// mostly empty rest of the newest segment, so non-candidates are skipped at memory speed.
    fn seek(&self, offset: usize, batch: u64) -> Option<usize> {
        let mut next: Vec<Option<usize>> =
            self.images.iter().map(|image| self.next_candidate(image, offset)).collect();
        loop {
            let at = next.iter().flatten().copied().min()?;
            if self.header(at).is_some_and(|header| header.batch >= batch) {
                return Some(at);
            }
            for (image, next) in self.images.iter().zip(&mut next) {
                if *next == Some(at) {
                    *next = self.next_candidate(image, at + ALIGNMENT);
                }
            }
        }
    }

    /// The first offset from `offset` on that may hold a header of this segment.
    fn next_candidate(&self, image: &[u8], offset: usize) -> Option<usize> {
        let mark = u64::from(self.segment) | u64::from(self.salt) << 32;
        let marks = image.get(offset + SEGMENT_AT..)?.chunks(ALIGNMENT);
        let found =
            marks.map(|bytes| bytes.first_chunk()).position(|bytes| bytes == Some(&mark.to_le_bytes()))?;
        Some(offset + found * ALIGNMENT)
    }

    /// The offset of the next record, clamped to the end of the segment.
    fn next_offset(&self, offset: usize, header: &Header) -> usize {
        (offset as u64).saturating_add(header.span()).min(self.longest as u64) as usize
    }

    fn body(&self, offset: usize, header: &Header, merged: &mut Vec<u8>) -> Option<Body> {
        let bytes = payload(self.images, offset, header)?;
        let body = Body::decode(header, bytes.clone()).ok()?;
        let end = (offset + HEADER_BYTES + bytes.len()).max(self.next_offset(offset, header));
        merged.resize(merged.len().max(end), 0);
        header.put(&mut merged[offset..]);
        merged[offset + HEADER_BYTES..end].fill(0);
        merged[offset + HEADER_BYTES..offset + HEADER_BYTES + bytes.len()].copy_from_slice(&bytes);
        Some(body)
    }
}

/// Scans the segment. `limit` is its end according to a later segment.
pub fn scan(images: &[&[u8]], segment: u32, head: &SegmentHead, limit: Option<u64>) -> Scan {
    let longest = images.iter().map(|image| image.len()).max().unwrap_or(0);
    let longest = limit.map_or(longest, |limit| longest.min(limit as usize));
    let clipped: Vec<&[u8]> = images.iter().map(|image| &image[..image.len().min(longest)]).collect();
    let reader = Reader { images: &clipped, segment, salt: head.salt, first_batch: head.batch, longest };
    let mut scan =
        Scan { items: Vec::new(), end: 0, clean: false, mark: None, gaps: Vec::new(), merged: Vec::new() };
    let (mut offset, mut batch) = (0, head.batch);
    loop {
        let header = reader.header(offset).filter(|header| header.batch >= batch);
        match header {
            Some(header) if header.kind == Kind::End => {
                // If the batch after the next one is readable, the next one was once complete, and this end
                // mark survives only because a write was lost.
                match reader.seek(offset + HEADER_BYTES, header.batch + 2) {
                    Some(found) => {
                        scan.gaps.push((offset as u64, found as u64));
                        offset = found;
                    }
                    None => {
                        scan.merged.resize(offset + HEADER_BYTES, 0);
                        header.put(&mut scan.merged[offset..]);
                        (scan.clean, scan.mark) = (true, Some(header));
                        scan.end = offset as u64;
                        break;
                    }
                }
            }
            Some(header) => {
                batch = header.batch;
                let body = reader.body(offset, &header, &mut scan.merged);
                scan.items.push(ScannedRecord { offset: offset as u64, header, body });
                offset = reader.next_offset(offset, &header);
                scan.end = offset as u64;
            }
            None => match reader.seek(offset, batch) {
                Some(found) => {
                    scan.gaps.push((offset as u64, found as u64));
                    offset = found;
                }
                None => break,
            },
        }
    }
    if limit.is_some() {
        scan.clean = true;
    }
    scan
}
