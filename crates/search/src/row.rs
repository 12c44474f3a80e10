//! A match on its way to the reply, and the sources of its values.
//!
//! A row first has only the values that decide whether it is kept. The document's content is read later, when
//! the row is known to be in the reply, or must leave its node.

use crate::budget::{Budget, LOOKUP_STEPS};
use crate::document::{AS_STORED, Document, Values};
use crate::edition::Edition;
use crate::error::{Error, Result, rejected};
use crate::index::array::Id;
use crate::limits::RESULTS_MAX;
use crate::plan::Plan;
use crate::request::Request;
use crate::schema::{FieldKind, Flag, Locator, Schema};
use crate::text::{fold_fully, lower};
use crate::value::Value;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::documents::{Content, DEPTH_MAX, Node};
use bytes::Bytes;
use keyspace::SharedValue;
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct Row {
    /// The row's document, while the row is on the node that has the document.
    document: Option<Arc<Document>>,
    /// The document's key, once the row is on another node.
    key: Bytes,
    pub(crate) score: f64,
    /// The ranking distance from the vector of KNN.
    pub(crate) distance: f64,
    /// The row's values, by column.
    pub(crate) values: SmallVec<Value, 2>,
    /// The returned parts of the content.
    pub(crate) content: Vec<(Bytes, Value)>,
}

/// Where a column's value comes from.
#[derive(Debug)]
pub(crate) enum Source {
    Key,
    Score,
    /// The distance from one of the query's vectors.
    Distance(usize),
    /// A field of the schema, and whether its case is folded.
    Field(usize, bool),
    /// A field of the schema, only where its value is a JSON array.
    Array(usize),
    Other(Locator),
    /// A column that APPLY sets later.
    Computed,
}

/// The parts of the content that a reply has.
#[derive(Debug)]
pub(crate) enum Projection {
    Whole,
    Named(Vec<(Bytes, Source)>),
}

/// Collects rows, and keeps the first `count_max` of them in an order.
pub(crate) struct Best<F> {
    rows: Vec<Row>,
    count_max: usize,
    order: F,
    /// Whether the last of the first `count_max` rows is known, so that rows that sort after it can be
    /// dropped at once.
    has_threshold: bool,
    bytes: usize,
}

impl Row {
    pub(crate) fn new(document: &Arc<Document>, score: f64, distance: f64) -> Self {
        Self { document: Some(Arc::clone(document)), score, distance, ..Self::default() }
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.document.as_ref().map_or(&self.key, |document| &document.key)
    }

    pub(crate) fn value(&self, column: usize) -> &Value {
        self.values.get(column).unwrap_or(const { &Value::Missing })
    }

    /// The order of rows without SORTBY, and of rows that SORTBY finds equal. The key breaks ties, so the
    /// order is the same on every replica.
    pub(crate) fn natural_order(&self, other: &Self) -> Ordering {
        let by_distance = self.distance.total_cmp(&other.distance);
        by_distance.then(other.score.total_cmp(&self.score)).then_with(|| self.key().cmp(other.key()))
    }

    pub(crate) fn bytes(&self) -> usize {
        let content = self.content.iter().map(|(name, value)| name.len() + value.bytes());
        size_of::<Self>() + self.values.iter().map(Value::bytes).chain(content).sum::<usize>()
    }

    /// Whether the first match of a path in the row's document is an array.
    pub(crate) fn has_array(&self, locator: &Locator) -> bool {
        // An error can't occur, because the field's path was followed when the document was indexed.
        let nodes = self.document.as_ref().and_then(|it| locator.in_document(&it.content).ok());
        nodes.is_some_and(|nodes| nodes.first().is_some_and(|first| first.content() == Content::Array))
    }

    /// Fails if copies of these parts of the document would exceed the allowance. A document can be far
    /// larger than one request, and a query can name the same part many times.
    pub(crate) fn check_room_for<'s>(
        &self,
        sources: impl ExactSizeIterator<Item = &'s Source>,
        request: &Request,
        budget: &Budget<'_>,
    ) -> Result<()> {
        // The matches of one JSON path may lie within each other.
        let copies = sources.len() * if request.as_arrays { DEPTH_MAX } else { 1 };
        let most_bytes = self.stored_bytes().saturating_mul(copies);
        let Some(document) = self.document.as_ref().filter(|_| most_bytes > budget.room_bytes()) else {
            return Ok(());
        };
        let locators = sources.filter_map(|source| match source {
            Source::Field(field, _) | Source::Array(field) => Some(&request.schema.fields[*field].locator),
            Source::Other(locator) => Some(locator),
            _ => None,
        });
        let sizes = locators.map(|locator| copied_bytes(locator, &document.content, request.as_arrays));
        budget.check_allowed(sizes.sum::<Result<_>>()?)
    }

    /// The memory of the row's document, or 0 if the document is on another node.
    fn stored_bytes(&self) -> usize {
        self.document.as_ref().map_or(0, |document| document.content.memory_bytes() as usize)
    }

    /// Reads the columns of the document with this id.
    pub(crate) fn read_columns(&mut self, id: Id, request: &Request, plan: &Plan<'_>) -> Result<()> {
        let (Some(document), Request { schema, columns, edition, as_arrays, .. }) = (&self.document, request)
        else {
            return Ok(());
        };
        // As in Redis, a JSON array is its text, unless the field is SORTABLE or the dialect is at least 3.
        let value = |locator, is_sortable: bool| match *edition >= Edition::V27 && (is_sortable || *as_arrays)
        {
            true => first_element(locator, &document.content),
            false => first_value(locator, &document.content),
        };
        let fold = if *edition >= Edition::V27 { fold_fully } else { lower };
        self.values.reserve(columns.len());
        for source in columns {
            self.values.push(match source {
                Source::Key => Value::text(&document.key),
                Source::Score => Value::Number(self.score),
                Source::Distance(vector) => plan.distance(*vector, id).map_or(Value::Missing, Value::Number),
                Source::Field(field, is_folded) => {
                    match (&schema.fields[*field], document.values(&schema.fields[*field])) {
                        (_, Values::Numbers(numbers)) => Value::Number(numbers[0]),
                        (_, Values::Texts(texts)) if *is_folded => Value::text(&fold(texts[0])),
                        (field, _) if matches!(field.kind, FieldKind::Numeric) => Value::Missing,
                        (field, _) => value(&field.locator, field.has(Flag::Sortable))?,
                    }
                }
                Source::Other(locator) => value(locator, false)?,
                Source::Array(_) | Source::Computed => Value::Missing,
            });
        }
        Ok(())
    }

    /// Copies the returned content into the row, if the document is on this node. Fails if the copy would
    /// exceed the allowance.
    pub(crate) fn read_content(
        &mut self,
        projection: &Projection,
        request: &Request,
        budget: &Budget<'_>,
    ) -> Result<()> {
        match projection {
            Projection::Whole => budget.check_allowed(self.stored_bytes())?,
            Projection::Named(named) => {
                self.check_room_for(named.iter().map(|(_, it)| it), request, budget)?
            }
        }
        self.copy_content(projection, &request.schema, request.as_arrays)
    }

    /// Copies parts of the document into the row. `as_arrays` returns all matches of a JSON path.
    fn copy_content(&mut self, projection: &Projection, schema: &Schema, as_arrays: bool) -> Result<()> {
        let Some(document) = &self.document else { return Ok(()) };
        let Projection::Named(named) = projection else {
            if let Some(root) = document.content.as_document() {
                let text = if as_arrays { array_of(&[root]) } else { json::to_text(root) };
                self.content.push((Bytes::from_static(b"$"), Value::Text(text.into())));
            }
            document.content.as_hash().into_iter().for_each(|hash| {
                hash.walk(AS_STORED, &mut |name, value| {
                    self.content.push((Bytes::copy_from_slice(name), Value::text(value)));
                    true
                })
            });
            return Ok(());
        };
        for (name, source) in named {
            let locator = match source {
                Source::Array(field) if !self.has_array(&schema.fields[*field].locator) => continue,
                Source::Field(field, _) | Source::Array(field) => &schema.fields[*field].locator,
                Source::Other(locator) => locator,
                _ => {
                    self.content.push((name.clone(), Value::text(&document.key)));
                    continue;
                }
            };
            let nodes = matches_of(locator, &document.content)?;
            let value = match nodes.first().map(|first| (first, first.content())) {
                Some(_) if as_arrays => Value::Text(array_of(&nodes).into()),
                // A number is returned as its JSON text, so that no digit is lost.
                Some((first, Content::Number(_))) => Value::Text(json::to_text(*first).into()),
                Some((first, _)) => value_of(*first),
                None => locator.in_hash(&document.content).map_or(Value::Missing, Value::text),
            };
            self.content.push((name.clone(), value));
        }
        Ok(())
    }
}

/// Reads the content of rows, within the limit of a reply.
pub(crate) fn read_contents(
    rows: &mut [Row],
    read: impl Fn(&mut Row, &mut Budget<'_>) -> Result<()>,
    budget: &mut Budget<'_>,
) -> Result<()> {
    let mut bytes = 0;
    for row in rows {
        budget.spend(2 * LOOKUP_STEPS + row.stored_bytes() / 16)?;
        if row.document.is_some() {
            read(row, budget)?;
        }
        bytes += row.bytes();
        budget.check_bytes(bytes)?;
    }
    Ok(())
}

/// The matches of a path in a JSON document. A path beyond a limit fails the search, since the value would
/// otherwise seem to be missing.
fn matches_of<'a>(locator: &Locator, content: &'a SharedValue) -> Result<Vec<&'a dyn Node>> {
    locator.in_document(content).map_err(Error::Rejected)
}

/// The size of the value that a locator selects from a key. With `takes_all`, the size of all its matches.
pub(crate) fn copied_bytes(locator: &Locator, content: &SharedValue, takes_all: bool) -> Result<usize> {
    let copied = matches_of(locator, content)?.into_iter().take(if takes_all { usize::MAX } else { 1 });
    Ok(copied.map(|node| node.size() as usize).sum::<usize>()
        + locator.in_hash(content).map_or(0, <[u8]>::len))
}

/// The value that a locator selects from a hash, or its first match in a JSON document.
pub(crate) fn first_value(locator: &Locator, content: &SharedValue) -> Result<Value> {
    Ok(match locator.in_hash(content) {
        Some(text) => Value::text(text),
        None => matches_of(locator, content)?.first().map(|node| value_of(*node)).unwrap_or_default(),
    })
}

/// Like `first_value`, but an array stands for its first element.
fn first_element(locator: &Locator, content: &SharedValue) -> Result<Value> {
    Ok(match matches_of(locator, content)?.first() {
        Some(node) if node.content() == Content::Array => node.child(0).map(value_of).unwrap_or_default(),
        Some(node) => value_of(*node),
        None => locator.in_hash(content).map(Value::text).unwrap_or_default(),
    })
}

fn value_of(node: &dyn Node) -> Value {
    match node.content() {
        Content::Null => Value::Null,
        Content::Bool(value) => Value::of_bool(value),
        Content::Number(number) => Value::Number(number.to_f64()),
        Content::String(text) => Value::text(text),
        Content::Array | Content::Object => Value::Text(json::to_text(node).into()),
    }
}

fn array_of(nodes: &[&dyn Node]) -> Vec<u8> {
    let elements: Vec<_> = nodes.iter().map(|node| json::to_text(*node)).collect();
    [b"[", &elements.join(&b',')[..], b"]"].concat()
}

impl<F: Fn(&Row, &Row) -> Ordering> Best<F> {
    pub(crate) fn new(count_max: usize, order: F) -> Self {
        Self { rows: Vec::new(), count_max, order, has_threshold: false, bytes: 0 }
    }

    pub(crate) fn offer(&mut self, row: Row, budget: &Budget<'_>) -> Result<()> {
        if self.count_max == 0
            || self.has_threshold && (self.order)(&row, &self.rows[self.count_max - 1]).is_ge()
        {
            return Ok(());
        }
        self.bytes += row.bytes();
        self.rows.push(row);
        if self.rows.len() >= self.count_max.saturating_mul(2) {
            self.rows.select_nth_unstable_by(self.count_max - 1, &self.order);
            self.bytes -= self.rows.drain(self.count_max..).map(|row| row.bytes()).sum::<usize>();
            self.has_threshold = true;
        }
        if self.rows.len().min(self.count_max) > RESULTS_MAX {
            return Err(rejected(format_args!(
                "more than {RESULTS_MAX} rows (search-results-max): add LIMIT or GROUPBY"
            )));
        }
        budget.check_bytes(self.bytes)
    }

    /// The rows, in order.
    pub(crate) fn finish(mut self, budget: &mut Budget<'_>) -> Result<Vec<Row>> {
        budget.spend(self.rows.len() * LOOKUP_STEPS)?;
        self.rows.sort_by(&self.order);
        self.rows.truncate(self.count_max);
        Ok(self.rows)
    }
}

impl Encode for Row {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bytes(self.key());
        to.u64(self.score.to_bits());
        to.u32((self.distance as f32).to_bits());
        to.list(self.values.iter());
        self.content.encode(to);
    }
}

impl Decode for Row {
    fn decode(from: &mut Decoder) -> std::result::Result<Self, DecodeError> {
        let (key, score, distance) =
            (from.bytes()?, f64::from_bits(from.u64()?), f32::from_bits(from.u32()?).into());
        let values = from.list()?.into();
        Ok(Self { document: None, key, score, distance, values, content: from.list()? })
    }
}
