//! Copies of the elements that a command such as SUNIONSTORE stores. The command's result borrows from the
//! database, so the result must be copied before the command can change that database.

use base::meter::{Meter, Overdraft};
use std::ops::Deref;

/// A list of byte strings that share one buffer.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Copies {
    /// Copies these elements, and charges the copies to the request's memory allowance.
    pub(crate) fn of(
        mut elements: impl Iterator<Item: Deref<Target = [u8]>>,
        meter: Meter<'_>,
    ) -> Result<Self, Overdraft> {
        let mut copies = Self::default();
        elements.try_for_each(|element| copies.push(&element, meter)).map(|()| copies)
    }

    /// Charges a copy of `element` to the request's memory allowance, and appends the copy.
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
