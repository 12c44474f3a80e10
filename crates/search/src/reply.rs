//! The replies of `FT.SEARCH` and `FT.AGGREGATE`, in RESP2 and RESP3.

use crate::info::entry;
use crate::request::{Output, Request};
use crate::row::Row;
use crate::select::Partial;
use crate::value::Value;
use bytes::Bytes;
use resp::{Protocol, Writer};

impl Request {
    pub(crate) fn write_reply(&self, result: &Partial, to: &mut Writer<'_>) {
        let (has_key, has_score, has_fields, shown) = match &self.output {
            Output::Page(page) => (true, page.with_scores, self.projection.is_some(), &page.shown),
            Output::Aggregate(pipeline) => (false, false, true, &pipeline.shown),
            Output::Tags(_) => {
                to.set(result.rows.len());
                return result.rows.iter().for_each(|row| row.value(0).write(to));
            }
        };
        let parts = [has_key, has_score, has_fields].into_iter().filter(|has| *has).count();
        let is_map = to.protocol() == Protocol::Resp3;
        let has_arrays = matches!(&self.output, Output::Aggregate(pipeline) if pipeline.arrays.is_some());
        write_head(result.total, (result.rows.len(), parts), to);
        let label = |to: &mut Writer<'_>, name| is_map.then(|| to.simple(name));
        for row in &result.rows {
            is_map.then(|| to.map(parts + 1));
            if has_key {
                label(to, "id");
                to.bulk(row.key());
            }
            if has_score {
                label(to, "score");
                to.double(row.score);
            }
            if has_fields {
                label(to, "extra_attributes");
                write_fields(row, shown, has_arrays, to);
            }
            is_map.then(|| entry(to, "values").array(0));
        }
        write_tail(result.total, to);
    }
}

/// Begins a reply with `rows` rows, each of which has `parts` elements in RESP2.
pub(crate) fn write_head(total: u64, (rows, parts): (usize, usize), to: &mut Writer<'_>) {
    if to.protocol() == Protocol::Resp3 {
        to.map(5);
        entry(to, "attributes").array(0);
        entry(to, "format").simple("STRING");
        entry(to, "results").array(rows);
    } else {
        to.array(1 + parts * rows);
        to.count(total);
    }
}

pub(crate) fn write_tail(total: u64, to: &mut Writer<'_>) {
    if to.protocol() == Protocol::Resp3 {
        entry(to, "total_results").count(total);
        entry(to, "warning").array(0);
    }
}

fn write_fields(row: &Row, shown: &[(Bytes, usize)], has_arrays: bool, to: &mut Writer<'_>) {
    let array =
        |name| row.content.iter().filter(|_| has_arrays).find(|(other, _)| other == name).map(|(_, it)| it);
    let columns = shown.iter().map(|(name, column)| (name, array(name).unwrap_or(row.value(*column))));
    let content = row.content.iter().filter(|(name, _)| shown.iter().all(|(other, _)| other != name));
    let fields = columns.chain(content.map(|(name, value)| (name, value)));
    let fields = fields.filter(|(_, value)| !matches!(value, Value::Missing));
    to.map(fields.clone().count());
    for (name, value) in fields {
        to.bulk(name);
        value.write(to);
    }
}
