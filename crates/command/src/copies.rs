//! Copies of the elements that a command stores. Its result borrows from the database that it then changes.

/// Byte strings in one allocation, however many they are.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Copies {
    /// Appends a copy.
    pub(crate) fn push(&mut self, element: &[u8]) {
        self.bytes.extend_from_slice(element);
        self.ends.push(self.bytes.len());
    }

    /// The copies, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| &self.bytes[std::mem::replace(&mut start, *end)..*end])
    }
}

impl<'a> FromIterator<&'a [u8]> for Copies {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(elements: I) -> Self {
        let mut copies = Self::default();
        elements.into_iter().for_each(|element| copies.push(element));
        copies
    }
}
