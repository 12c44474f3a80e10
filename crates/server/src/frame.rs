//! Framing of messages between nodes.
//!
//! ```text
//! length: u32 | crc32c of the body: u32 | body        (little-endian)
//! ```
//!
//! A large body may come in fragments, between which other frames pass. A fragment is a frame with the top
//! bit of its length set, and this body:
//!
//! ```text
//! id: u32 | length of the whole body: u32 | the next bytes of it
//! ```
//!
//! The checksum detects faulty hardware. It is no protection against tampering.

use base::OrdMap;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::fmt;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The longest body of a frame.
pub const BYTES_MAX: usize = node::api::PEER_FRAME_BYTES_MAX;
/// The length of the header.
pub const HEADER_BYTES: usize = 8;
/// The limit on the total length of one connection's bodies whose fragments are still arriving.
pub const INCOMPLETE_BYTES_MAX: usize = 3 * BYTES_MAX;
/// The acceptor's answer to a dialer that offers fragments.
pub const FRAGMENTS_ACCEPTED: u8 = 1;
/// The bit of a frame's length that marks the frame as a fragment.
const FRAGMENT_BIT: u32 = 1 << 31;
/// The bytes of a fragment's body before its data.
const FRAGMENT_PREFIX_BYTES: usize = 8;
/// After a frame longer than this, the read buffer is freed instead of being reused.
const REUSED_BYTES_MAX: usize = 1 << 20;
/// How much the read buffer grows at a time.
const READ_BYTES: usize = 64 * 1024;
/// Bodies shorter than this are copied out of the read buffer.
const COPIED_BYTES_MAX: usize = READ_BYTES / 4;

/// The header for `body`.
pub fn header(body: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let mut to = &mut header[..];
    to.put_u32_le(u32::try_from(body.len()).expect("frames are bounded far below 4 GiB"));
    to.put_u32_le(storage::crc32c(body));
    header
}

/// The body to which a fragment belongs.
#[derive(Clone, Copy, Debug)]
pub struct Fragment {
    /// Distinguishes the body from the other incomplete bodies of its connection.
    pub id: u32,
    /// The length of the whole body.
    pub length: usize,
}

impl Fragment {
    /// The bytes that precede `data`, the next part of the body.
    pub fn header(self, data: &[u8]) -> [u8; HEADER_BYTES + FRAGMENT_PREFIX_BYTES] {
        let narrow = |length| u32::try_from(length).expect("frames are bounded far below 4 GiB");
        let mut header = [0; HEADER_BYTES + FRAGMENT_PREFIX_BYTES];
        let (mut front, prefix) = header.split_at_mut(HEADER_BYTES);
        prefix[..4].copy_from_slice(&self.id.to_le_bytes());
        prefix[4..].copy_from_slice(&narrow(self.length).to_le_bytes());
        front.put_u32_le(narrow(FRAGMENT_PREFIX_BYTES + data.len()) | FRAGMENT_BIT);
        front.put_u32_le(storage::crc32c_append(storage::crc32c(prefix), data));
        header
    }
}

/// Why no further frames can be read from a stream.
#[derive(Debug)]
pub enum FrameError {
    /// The header announces a body above the limit.
    TooLong {
        /// The announced length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The checksum doesn't match.
    Corrupt,
    /// A fragment contradicts the earlier fragments of its body, or the incomplete bodies are too large.
    BadFragment,
    /// The connection broke.
    Io(std::io::Error),
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::TooLong { bytes, max } => {
                write!(f, "a message of {bytes} bytes is announced, and {max} are allowed")
            }
            FrameError::Corrupt => {
                write!(f, "a message was corrupted in transit: its checksum doesn't match")
            }
            FrameError::BadFragment => write!(f, "a fragment doesn't fit its message"),
            FrameError::Io(error) => write!(f, "{error}"),
        }
    }
}

/// Splits the byte stream of one connection into frames.
#[derive(Debug)]
pub struct FrameReader {
    buffer: BytesMut,
    bytes_max: usize,
    bytes_read: u64,
    /// The bodies that are arriving in fragments, by id: the whole length, and the bytes so far.
    incomplete: OrdMap<u32, (usize, Vec<u8>)>,
}

impl FrameReader {
    /// Creates a reader for bodies of at most `bytes_max`.
    pub fn new(bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), bytes_max, bytes_read: 0, incomplete: OrdMap::new() }
    }

    /// The next complete frame, if any. A large frame isn't copied. A small frame is copied, because a part
    /// of it may be kept (such as an entry in a log cache) and must not keep the whole buffer alive.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            let Some(mut header) = self.buffer.get(..HEADER_BYTES) else { return Ok(None) };
            let (length, checksum) = (header.get_u32_le(), header.get_u32_le());
            let bytes = (length & !FRAGMENT_BIT) as usize;
            if bytes > self.bytes_max {
                return Err(FrameError::TooLong { bytes: length as usize, max: self.bytes_max });
            }
            if self.buffer.len() < HEADER_BYTES + bytes {
                // Reserve the whole frame at once: the peer is authenticated and the length is bounded.
                self.buffer.reserve(HEADER_BYTES + bytes - self.buffer.len());
                return Ok(None);
            }
            self.buffer.advance(HEADER_BYTES);
            let body = self.take(bytes);
            if storage::crc32c(&body) != checksum {
                return Err(FrameError::Corrupt);
            }
            if length & FRAGMENT_BIT == 0 {
                return Ok(Some(body));
            }
            if let Some(whole) = self.add_fragment(&body)? {
                return Ok(Some(whole));
            }
        }
    }

    fn take(&mut self, bytes: usize) -> Bytes {
        if bytes < COPIED_BYTES_MAX {
            let body = Bytes::copy_from_slice(&self.buffer[..bytes]);
            self.buffer.advance(bytes);
            return body;
        }
        let body = self.buffer.split_to(bytes).freeze();
        if bytes > REUSED_BYTES_MAX {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        body
    }

    /// Returns the whole body if this was its last fragment.
    fn add_fragment(&mut self, fragment: &[u8]) -> Result<Option<Bytes>, FrameError> {
        let (mut prefix, data) =
            fragment.split_at_checked(FRAGMENT_PREFIX_BYTES).ok_or(FrameError::BadFragment)?;
        let (id, length) = (prefix.get_u32_le(), prefix.get_u32_le() as usize);
        if length > self.bytes_max {
            return Err(FrameError::TooLong { bytes: length, max: self.bytes_max });
        }
        let begun = self.incomplete.remove(&id);
        let others: usize = self.incomplete.values().map(|(length, _)| length).sum();
        if others + length > INCOMPLETE_BYTES_MAX {
            return Err(FrameError::BadFragment);
        }
        let (announced, mut body) = begun.unwrap_or_else(|| (length, Vec::with_capacity(length)));
        if announced != length || body.len() + data.len() > length {
            return Err(FrameError::BadFragment);
        }
        body.extend_from_slice(data);
        if body.len() == length {
            return Ok(Some(body.into()));
        }
        self.incomplete.insert(id, (length, body));
        Ok(None)
    }

    /// Whether any frame is partly received.
    pub(crate) fn has_partial_frame(&self) -> bool {
        !self.buffer.is_empty() || !self.incomplete.is_empty()
    }

    /// Whether a large frame is partly received.
    pub fn has_large_partial_frame(&self) -> bool {
        self.buffer.len() >= READ_BYTES || !self.incomplete.is_empty()
    }

    /// The number of bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Reads available bytes. Returns false at EOF.
    pub async fn fill(&mut self, from: &mut (impl AsyncRead + Unpin)) -> Result<bool, FrameError> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        let count = from.read_buf(&mut self.buffer).await.map_err(FrameError::Io)?;
        self.bytes_read += count as u64;
        Ok(count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Fragment, FrameError, FrameReader, READ_BYTES, header};
    use bytes::Bytes;

    fn framed(body: &[u8]) -> Vec<u8> {
        [&header(body)[..], body].concat()
    }

    /// All frames of `stream`, delivered `step` bytes at a time.
    async fn read_frames(stream: &[u8], step: usize) -> Result<Vec<Bytes>, FrameError> {
        let mut reader = FrameReader::new(BYTES_MAX);
        let mut frames = Vec::new();
        for mut part in stream.chunks(step) {
            while !part.is_empty() {
                assert!(reader.fill(&mut part).await?);
                while let Some(frame) = reader.next_frame()? {
                    frames.push(frame);
                }
            }
        }
        Ok(frames)
    }

    #[tokio::test]
    async fn frames_round_trip_under_any_fragmentation() {
        let bodies = [&b""[..], b"a", &[7; 1000], b"", &[1; 200_000], b"end"];
        let stream: Vec<u8> = bodies.iter().flat_map(|body| framed(body)).collect();
        for step in [1, 3, 7, 8, 9, 4096, stream.len()] {
            let frames = read_frames(&stream, step).await.expect("nothing is wrong with it");
            assert_eq!(frames, bodies, "{step} bytes at a time");
        }
    }

    #[test]
    fn frame_bytes_match_version_1() {
        // The checksum is the one that RFC 3720 gives for 32 zero bytes.
        assert_eq!(header(&[0; 32]), [32, 0, 0, 0, 0xaa, 0x36, 0x91, 0x8a]);
    }

    fn fragment(id: u32, length: usize, data: &[u8]) -> Vec<u8> {
        [&Fragment { id, length }.header(data)[..], data].concat()
    }

    #[test]
    fn fragment_bytes_match_version_1() {
        // With its prefix, the body is the 32 incrementing bytes of RFC 3720.
        let data: Vec<u8> = (8..32).collect();
        let header = Fragment { id: 0x0302_0100, length: 0x0706_0504 }.header(&data);
        assert_eq!(header, [32, 0, 0, 0x80, 0x4e, 0x79, 0xdd, 0x46, 0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[tokio::test]
    async fn interleaved_fragments_are_reassembled() {
        let parts = [
            fragment(1, 4, b"ab"),
            fragment(2, 3, b"x"),
            framed(b"-"),
            fragment(2, 3, b"yz"),
            fragment(1, 4, b"cd"),
        ];
        for step in [1, 7, 1000] {
            let frames = read_frames(&parts.concat(), step).await.expect("nothing is wrong with it");
            assert_eq!(frames, ["-", "xyz", "abcd"]);
        }
    }

    #[tokio::test]
    async fn fragments_that_do_not_fit_are_rejected() {
        let mut short = framed(b"1234567");
        short[3] |= 0x80;
        let too_long = [fragment(1, 3, b"ab"), fragment(1, 3, b"cd")].concat();
        let other_length = [fragment(1, 3, b"ab"), fragment(1, 4, b"c")].concat();
        for stream in [short, too_long, other_length] {
            assert!(matches!(read_frames(&stream, 100).await, Err(FrameError::BadFragment)));
        }
        let huge = fragment(1, BYTES_MAX + 1, b"a");
        assert!(matches!(read_frames(&huge, 100).await, Err(FrameError::TooLong { .. })));
        let mut flipped = fragment(1, 3, b"ab");
        flipped[8] ^= 1;
        assert!(matches!(read_frames(&flipped, 100).await, Err(FrameError::Corrupt)));
    }

    #[tokio::test]
    async fn the_buffer_of_a_large_frame_goes_with_the_frame() {
        let mut reader = FrameReader::new(BYTES_MAX);
        let stream = framed(&vec![1; 2 << 20]);
        let mut rest = &stream[..];
        let frame = loop {
            assert!(reader.fill(&mut rest).await.expect("it can be read"));
            if let Some(frame) = reader.next_frame().expect("nothing is wrong with it") {
                break frame;
            }
        };
        assert!(frame.is_unique());
    }

    #[tokio::test]
    async fn a_large_partial_frame_is_detected() {
        let mut reader = FrameReader::new(BYTES_MAX);
        for (body, long) in [(READ_BYTES / 2, false), (4 * READ_BYTES, true)] {
            let stream = framed(&vec![1; body]);
            let mut part = &stream[..body / 2];
            while !part.is_empty() {
                assert!(reader.fill(&mut part).await.expect("it can be read"));
                assert_eq!(reader.next_frame().expect("nothing is wrong with it"), None);
            }
            assert_eq!(reader.has_large_partial_frame(), long, "{body} bytes");
            let mut rest = &stream[body / 2..];
            while !rest.is_empty() {
                assert!(reader.fill(&mut rest).await.expect("it can be read"));
            }
            assert!(reader.next_frame().expect("nothing is wrong with it").is_some());
            assert!(!reader.has_large_partial_frame());
        }
    }

    #[tokio::test]
    async fn a_flipped_bit_is_noticed() {
        let mut stream = framed(b"something");
        *stream.last_mut().expect("not empty") ^= 4;
        assert!(matches!(read_frames(&stream, 100).await, Err(FrameError::Corrupt)));
    }

    #[tokio::test]
    async fn a_retained_small_frame_does_not_pin_the_buffer() {
        let mut reader = FrameReader::new(BYTES_MAX);
        assert!(reader.fill(&mut &framed(b"kept")[..]).await.expect("it can be read"));
        let kept = reader.next_frame().expect("nothing is wrong with it").expect("it is whole");
        let capacity = reader.buffer.capacity();
        assert!(reader.buffer.try_reclaim(capacity + 1), "the room of what was cut is used again");
        assert_eq!(kept, &b"kept"[..]);
    }

    #[tokio::test]
    async fn nothing_is_reserved_for_a_length_beyond_the_limit() {
        let stream = [&u32::MAX.to_le_bytes()[..], &[0; 4]].concat();
        let mut reader = FrameReader::new(BYTES_MAX);
        assert!(reader.fill(&mut &stream[..]).await.expect("it can be read"));
        assert!(
            matches!(reader.next_frame(), Err(FrameError::TooLong { bytes, .. }) if bytes == u32::MAX as usize)
        );
        assert!(reader.buffer.capacity() < 1 << 20);
    }
}
