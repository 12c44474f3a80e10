//! Decodes and validates a delta. A deletion of a large collection has an item or a dot for each element, and
//! those take several times more memory decoded than encoded. So only the first items of a delta stay
//! decoded, and the others are decoded again whenever they are needed.

use crate::batch::VERSION;
use crate::element::Element;
use crate::encoding::{Item, Part, Reader, take_fixed_origin};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use base::Dots;
use base::codec::DecodeError;
use base::compact::{byte, varint};

/// The number of items and removed dots that `Items` keeps decoded. It decodes the others on demand.
const DECODED_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// The items of a delta that is known to be valid.
#[derive(Debug)]
pub(crate) struct Items<'a> {
    first: Vec<Item<'a>>,
    /// A reader at the first item that isn't in `first`. `None` if all items are decoded.
    rest: Option<Reader<'a>>,
}

impl<'a> Items<'a> {
    /// The items in their order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Cow<'_, Item<'a>>> {
        self.first.iter().map(Cow::Borrowed).chain(decode(self.rest.clone()).map(Cow::Owned))
    }

    /// Takes the items in their order, in vectors of a bounded size.
    pub(crate) fn into_batches(self) -> impl Iterator<Item = Vec<Item<'a>>> {
        let mut rest = decode(self.rest);
        let later =
            core::iter::from_fn(move || Some(take_batch(&mut rest)).filter(|batch| !batch.is_empty()));
        core::iter::once(self.first).chain(later)
    }
}

fn decode(mut reader: Option<Reader<'_>>) -> impl Iterator<Item = Item<'_>> {
    core::iter::from_fn(move || reader.as_mut()?.next().expect("the delta was validated"))
}

fn take_batch<'a>(items: &mut impl Iterator<Item = Item<'a>>) -> Vec<Item<'a>> {
    let (mut batch, mut size) = (Vec::new(), 0);
    while size < DECODED_MAX
        && let Some(item) = items.next()
    {
        size += size_of_item(&item);
        batch.push(item);
    }
    batch
}

/// The size of an item, in the units of `DECODED_MAX`.
fn size_of_item(item: &Item<'_>) -> usize {
    if let Item::Remove { removed, .. } = item { 1 + removed.len() } else { 1 }
}

/// The elements that an item adds, each with its part.
pub(crate) fn new_elements<'a>(item: &'a Item<'_>) -> impl Iterator<Item = (&'a Element, Part<'a>)> {
    let (new, part) = match item {
        Item::Part { new, part, .. } => (&new[..], *part),
        _ => (&[][..], Part::String),
    };
    new.iter().map(move |element| (element, part))
}

/// Decodes a delta's header and returns its dots.
pub(crate) fn read_dots(rest: &mut &[u8]) -> Result<Dots, DecodeError> {
    if byte(rest)? != VERSION {
        return Err(DecodeError::Invalid("a delta's version"));
    }
    let dots = Dots { origin: take_fixed_origin(rest)?, first: varint(rest)?, last: varint(rest)? };
    if dots.first == 0 || dots.last < dots.first {
        return Err(DecodeError::Invalid("a delta's dots"));
    }
    Ok(dots)
}

/// Decodes and validates a delta.
pub(crate) fn read_delta(mut bytes: &[u8]) -> Result<(Dots, Items<'_>), DecodeError> {
    let rest = &mut bytes;
    let dots = read_dots(rest)?;
    let (mut reader, mut size) = (Reader::new(rest)?, 0);
    // Most items have one new element.
    let mut items =
        Items { first: Vec::with_capacity(dots.count().min(DECODED_MAX as u64) as usize), rest: None };
    while let Some(item) = reader.next()? {
        let is_own = |(element, _): (&Element, _)| {
            element.dot.origin == dots.origin
                && dots.first < element.dot.sequence
                && element.dot.sequence <= dots.last
        };
        if !new_elements(&item).all(is_own) {
            return Err(DecodeError::Invalid("an element of another batch"));
        }
        if items.rest.is_none() {
            size += size_of_item(&item);
            items.first.push(item);
            items.rest = (size >= DECODED_MAX).then(|| reader.clone());
        }
    }
    Ok((dots, items))
}
