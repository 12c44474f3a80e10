//! An indexed key, and the values that a schema selects from it.
//!
//! A document shares its content with the keyspace, copy-on-write. So a fork sees the contents as of its
//! creation, and an index needs neither word positions nor a second copy of the fields.

use crate::args::number;
use crate::error::shown;
use crate::geo::Point;
use crate::limits::{DOCUMENT_BYTES_MAX, MATCHES_BYTES_MIN, MATCHES_PER_DOCUMENT_BYTE};
use crate::schema::{Field, FieldKind, Flag, Locator, Schema};
use crate::text::{Token, compare, head, pieces};
use base::database::documents::{Content, Node};
use base::meter::{Account, Allowance, Meter};
use base::{Slot, UnixMillis};
use json::path::BadPath;
use keyspace::SharedValue;
use smallvec::SmallVec;
use std::borrow::Cow;

/// A time before every deadline, at which values are read as they are stored. A fork removes expired data
/// itself.
pub(crate) const AS_STORED: UnixMillis = UnixMillis(0);

/// Indexing a number takes as long as indexing this many bytes of text.
pub(crate) const NUMBER_BYTES: usize = 8;

/// An indexed key.
#[derive(Clone, Debug)]
pub(crate) struct Document {
    pub(crate) key: Box<[u8]>,
    pub(crate) slot: Slot,
    pub(crate) content: SharedValue,
    pub(crate) expires_at: Option<UnixMillis>,
    pub(crate) size: TextSize,
}

/// The measures by which scores are normalized. A word counts as often as its field's weight says.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TextSize {
    pub(crate) words: u32,
    /// The occurrences of the most frequent term.
    pub(crate) frequency_max: u32,
}

/// The values of one field.
#[derive(Debug, PartialEq)]
pub(crate) enum Values<'a> {
    Missing,
    Texts(Vec<&'a [u8]>),
    Numbers(SmallVec<f64, 2>),
    Points(SmallVec<Point, 1>),
    Vector(Vec<f64>),
}

/// A term's occurrences in the TEXT fields of a document.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Occurrences<'a> {
    head: u64,
    pub(crate) term: Cow<'a, [u8]>,
    pub(crate) frequency: u32,
    pub(crate) fields: u64,
}

impl Document {
    /// The next time at which the key, or one of its hash fields, expires.
    pub(crate) fn deadline(&self) -> Option<UnixMillis> {
        self.expires_at.into_iter().chain(self.content.first_field_expiry()).min()
    }

    /// The document's memory, without the content that it shares with the keyspace.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let copied = if self.content.is_packed() { self.content.memory_bytes() } else { 0 };
        (size_of::<Self>() + 48 + self.key.len()) as u64 + copied
    }

    /// The values of a field, which were valid when the document was indexed.
    pub(crate) fn values(&self, field: &Field) -> Values<'_> {
        Values::of(field, &self.content).unwrap_or(Values::Missing)
    }
}

impl TextSize {
    /// Adds the size of a further piece of the text. The piece's `frequency_max` must already count the
    /// earlier pieces.
    pub(crate) fn add(&mut self, piece: Self) {
        self.words = self.words.saturating_add(piece.words);
        self.frequency_max = self.frequency_max.max(piece.frequency_max);
    }
}

impl Locator {
    /// The value in a hash.
    pub(crate) fn in_hash<'a>(&self, content: &'a SharedValue) -> Option<&'a [u8]> {
        content.as_hash()?.get(&self.text, AS_STORED)
    }

    /// The matches in a JSON document.
    pub(crate) fn in_document<'a>(&self, content: &'a SharedValue) -> Result<Vec<&'a dyn Node>, String> {
        let (Some(path), Some(root)) = (&self.path, content.as_document()) else { return Ok(Vec::new()) };
        // A short path can match one value millions of times. The limit is the same on every replica.
        let work_bytes = MATCHES_BYTES_MIN + MATCHES_PER_DOCUMENT_BYTE * root.size() as usize;
        let account = Some(Account::new(Allowance { growth_bytes: 0, work_bytes }));
        match path.select_metered(root, Meter::of(&account)) {
            Ok(matches) => Ok(matches.into_iter().map(|found| found.node).collect()),
            Err(BadPath::Overdraft(_)) => {
                Err("a path has too many matches (search-matches-bytes-max)".into())
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

impl<'a> Values<'a> {
    /// Reads all fields. An error keeps the whole key out of the index, as in Redis.
    pub(crate) fn all_of(schema: &Schema, content: &'a SharedValue) -> Result<Vec<Self>, String> {
        // Many fields may select the same value, so the limit is checked after each field.
        let mut bytes = 0;
        let read = |field| {
            let values = Self::of(field, content)?;
            bytes += values.bytes();
            if bytes > DOCUMENT_BYTES_MAX {
                return Err(format!(
                    "its indexed values exceed {DOCUMENT_BYTES_MAX} bytes (search-document-bytes-max)"
                ));
            }
            Ok(values)
        };
        schema.fields.iter().map(read).collect()
    }

    /// The bytes that these values count against `search-document-bytes-max`.
    fn bytes(&self) -> usize {
        match self {
            Values::Missing => 0,
            Values::Texts(texts) => texts.iter().map(|text| text.len()).sum(),
            Values::Numbers(numbers) => size_of_val(&numbers[..]),
            Values::Points(points) => size_of_val(&points[..]),
            Values::Vector(vector) => size_of_val(&vector[..]),
        }
    }

    fn of(field: &Field, content: &'a SharedValue) -> Result<Self, String> {
        let values = match field.locator.in_hash(content) {
            Some(value) => Self::of_bytes(field.kind, value),
            None => Self::of_nodes(field.kind, &field.locator.in_document(content)?),
        };
        let is_valid = |values: &Self| match (values, field.kind) {
            (Values::Vector(vector), FieldKind::Vector(options)) => {
                vector.len() == options.dimensions && vector.iter().all(|element| element.is_finite())
            }
            _ => true,
        };
        values.filter(is_valid).ok_or_else(|| {
            let expected = match field.kind {
                FieldKind::Vector(options) => {
                    format!("a vector of {} {} numbers", options.dimensions, options.element.name())
                }
                kind => format!("a valid {} value", kind.name()),
            };
            format!("field `{}` is not {expected}", shown(&field.name))
        })
    }

    fn of_bytes(kind: FieldKind, value: &'a [u8]) -> Option<Self> {
        Some(match kind {
            FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Shape { .. } => {
                Values::Texts(vec![value])
            }
            FieldKind::Numeric => Values::Numbers([number(value)?].into()),
            FieldKind::Geo => Values::Points([Point::parse(value)?].into()),
            FieldKind::Vector(options) => Values::Vector(options.element.decode(value)?),
        })
    }

    fn of_nodes(kind: FieldKind, nodes: &[&'a dyn Node]) -> Option<Self> {
        let mut scalars: SmallVec<Content<'a>, 2> = SmallVec::new();
        for node in nodes {
            match node.content() {
                Content::Array => scalars.extend(node.children().map(|(_, element)| element.content())),
                scalar => scalars.push(scalar),
            }
        }
        let present = scalars.iter().filter(|scalar| **scalar != Content::Null);
        let number =
            |scalar: &Content<'_>| if let Content::Number(it) = scalar { Some(it.to_f64()) } else { None };
        let text = |scalar: &Content<'a>| match (*scalar, kind) {
            (Content::String(text), _) => Some(text),
            (Content::Bool(value), FieldKind::Tag { .. }) => {
                Some(if value { &b"true"[..] } else { b"false" })
            }
            _ => None,
        };
        Some(match kind {
            _ if present.clone().next().is_none() => Values::Missing,
            FieldKind::Shape { .. } => {
                Values::Texts(present.map(|it| text(it).unwrap_or_default()).collect())
            }
            FieldKind::Text { .. } | FieldKind::Tag { .. } => {
                Values::Texts(present.map(text).collect::<Option<_>>()?)
            }
            FieldKind::Numeric => Values::Numbers(present.map(number).collect::<Option<_>>()?),
            FieldKind::Geo => {
                Values::Points(present.map(|it| Point::parse(text(it)?)).collect::<Option<_>>()?)
            }
            FieldKind::Vector(options) => Values::Vector(
                scalars.iter().map(|it| options.element.round(number(it)?)).collect::<Option<_>>()?,
            ),
        })
    }

    pub(crate) fn texts(&self) -> &[&'a [u8]] {
        if let Values::Texts(texts) = self { texts } else { &[] }
    }

    /// The number of elements of a vector, or 0 for other values.
    pub(crate) fn vector_elements(&self) -> usize {
        if let Values::Vector(vector) = self { vector.len() } else { 0 }
    }

    /// The work of indexing these values, measured in bytes of text. A vector counts as 0, because it is only
    /// copied.
    pub(crate) fn indexed_bytes(&self) -> usize {
        match self {
            Values::Missing | Values::Vector(_) => 0,
            Values::Texts(texts) => texts.iter().map(|text| 1 + text.len()).sum(),
            Values::Numbers(numbers) => NUMBER_BYTES * numbers.len(),
            Values::Points(points) => NUMBER_BYTES * points.len(),
        }
    }

    /// The numbers under which a document with these values is ordered. A point is ordered by its latitude.
    pub(crate) fn numbers(&self) -> SmallVec<f64, 2> {
        match self {
            Values::Numbers(numbers) => numbers.clone(),
            Values::Points(points) => points.iter().map(|point| point.latitude).collect(),
            _ => SmallVec::new(),
        }
    }

    /// Visits the tags of a TAG field.
    pub(crate) fn tags(&self, field: &Field, mut visit: impl FnMut(&[u8])) {
        let FieldKind::Tag { separator, folding } = field.kind else { return };
        for tag in self.texts().iter().flat_map(|text| text.split(|byte| Some(*byte) == separator)) {
            let tag = if separator.is_some() { tag.trim_ascii() } else { tag };
            if !tag.is_empty() || field.has(Flag::IndexEmpty) {
                visit(&folding.map_or(tag.into(), |rules| rules.fold(tag)));
            }
        }
    }
}

/// The sorted terms and the size of a document's TEXT values. Each of `values` comes with the position of its
/// field in the schema.
pub(crate) fn terms<'a>(
    schema: &Schema,
    values: impl Iterator<Item = (usize, &'a Values<'a>)>,
) -> (Vec<Occurrences<'a>>, TextSize) {
    let (mut terms, mut words) = (Vec::new(), 0u32);
    for (field, values) in values.map(|(field, values)| (&schema.fields[field], values)) {
        let FieldKind::Text { weight, bit: fields } = field.kind else { continue };
        let frequency = (weight as u32).max(1);
        // Always tokenize in pieces, so that a text has the same terms whether it is indexed at once or in
        // slices.
        for text in values.texts().iter().flat_map(|text| pieces(text)) {
            terms.reserve(text.len() / 6);
            if text.is_empty() && field.has(Flag::IndexEmpty) {
                terms.push(Occurrences { head: 0, term: Cow::Borrowed(&[]), frequency, fields });
            }
            schema.tokenizer.tokenize(text, |token| {
                words = words.saturating_add(if matches!(token, Token::Word(_)) { frequency } else { 0 });
                let (Token::Word(term) | Token::Pair(term)) = token;
                terms.push(Occurrences { head: head(&term), term, frequency, fields });
            });
        }
    }
    terms.sort_unstable_by(|one, other| compare((one.head, &one.term), (other.head, &other.term)));
    terms.dedup_by(|later, first| {
        let is_same = later.head == first.head && later.term == first.term;
        if is_same {
            first.frequency = first.frequency.saturating_add(later.frequency);
            first.fields |= later.fields;
        }
        is_same
    });
    let frequency_max = terms.iter().map(|term| term.frequency).max().unwrap_or(0);
    (terms, TextSize { words, frequency_max })
}
