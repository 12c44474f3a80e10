//! A stored string, as commands read it. A long string is stored in pages, so that a change to a shared
//! version copies only the pages that it touches.

use super::{Database, Expiry};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::ops::Range;

/// A string that is stored in pages.
pub trait Pages: Debug {
    /// The length of the string.
    fn length(&self) -> usize;
    /// The bytes from `offset` to the end of their page. `offset` is less than the length.
    fn page_from(&self, offset: usize) -> &[u8];
}

/// A borrowed string. Ranges may reach past its end, and are cut off there.
#[derive(Clone, Copy, Debug)]
pub enum StringRef<'a> {
    /// A string in one contiguous slice.
    Contiguous(&'a [u8]),
    /// A string in several pages.
    Paged(&'a dyn Pages),
}

impl<'a> StringRef<'a> {
    /// The length in bytes.
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Contiguous(bytes) => bytes.len(),
            Self::Paged(pages) => pages.length(),
        }
    }

    /// Whether the string is empty.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The byte at `offset`.
    #[inline]
    pub fn byte(self, offset: usize) -> Option<u8> {
        self.pieces(offset..usize::MAX).next().map(|piece| piece[0])
    }

    /// The bytes of a range, as slices that aren't empty.
    #[inline]
    pub fn pieces(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let (mut at, end) = (range.start, range.end.min(self.len()));
        core::iter::from_fn(move || {
            let rest = match self {
                _ if at >= end => return None,
                Self::Contiguous(bytes) => &bytes[at..],
                Self::Paged(pages) => pages.page_from(at),
            };
            let piece = &rest[..rest.len().min(end - at)];
            at += piece.len();
            Some(piece)
        })
    }

    /// The bytes of a range. They are copied if they lie in several pages.
    pub fn slice(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let length = range.end.min(self.len()).saturating_sub(range.start);
        match self.pieces(range.clone()).next().unwrap_or_default() {
            first if first.len() == length => Cow::Borrowed(first),
            _ => {
                let mut bytes = Vec::with_capacity(length);
                self.pieces(range).for_each(|piece| bytes.extend_from_slice(piece));
                Cow::Owned(bytes)
            }
        }
    }

    /// All bytes, which are copied if the string is long.
    #[inline]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self {
            Self::Contiguous(bytes) => Cow::Borrowed(bytes),
            Self::Paged(pages) => self.slice(0..pages.length()),
        }
    }

    /// Whether the string has the bytes of `part` at `offset`.
    pub fn has_at(self, offset: usize, part: &[u8]) -> bool {
        let (end, mut rest) = (offset.saturating_add(part.len()), part);
        end <= self.len()
            && self.pieces(offset..end).all(|piece| rest.split_off(..piece.len()) == Some(piece))
    }
}

/// Implements [`Database::edit_string`] by storing an edited copy.
pub fn edit_copy(db: &mut (impl Database + ?Sized), key: &[u8], edit: &mut dyn FnMut(&mut [u8])) {
    let Ok(Some(string)) = db.string(key) else { return };
    let mut copy = string.bytes().into_owned();
    edit(&mut copy);
    db.put_string(key, &copy, Expiry::Keep);
}

impl Default for StringRef<'_> {
    fn default() -> Self {
        Self::Contiguous(&[])
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for StringRef<'a> {
    fn from(bytes: &'a T) -> Self {
        Self::Contiguous(bytes.as_ref())
    }
}

impl PartialEq for StringRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.has_at(0, &other.bytes())
    }
}
