//! Copies of the elements that a command stores. Its result borrows from the database that it then changes.

use base::meter::{Meter, Overdraft};

/// Byte strings in one allocation, however many they are.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Copies {
    /// Charges and copies these elements.
    pub(crate) fn of<'a>(
        mut elements: impl Iterator<Item = &'a [u8]>,
        meter: Meter<'_>,
    ) -> Result<Self, Overdraft> {
        let mut copies = Self::default();
        elements.try_for_each(|element| copies.push(element, meter)).map(|()| copies)
    }

    /// Charges a copy, and appends it.
    pub(crate) fn push(&mut self, element: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
        meter.charge_copy(element.len())?;
        self.bytes.extend_from_slice(element);
        self.ends.push(self.bytes.len());
        Ok(())
    }

    /// The copies, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| &self.bytes[std::mem::replace(&mut start, *end)..*end])
    }
}
