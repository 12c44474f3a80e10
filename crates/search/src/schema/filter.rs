//! `FILTER` of `FT.CREATE`: the expression that a key must satisfy to be indexed.

use super::{FieldKind, Locator, Schema};
use crate::aggregate::expression::Expression;
use crate::budget::Budget;
use crate::error::{Error, Result, check_limit};
use crate::limits::{DOCUMENT_BYTES_MAX, FIELDS_MAX, FILTER_STEPS_MAX};
use crate::query::parse::Context;
use crate::row::{Row, copied_bytes, first_value};
use crate::value::Value;
use keyspace::SharedValue;

#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) text: Vec<u8>,
    expression: Expression,
    columns: Vec<Column>,
}

#[derive(Debug)]
enum Column {
    Key,
    Value { locator: Locator, is_numeric: bool },
}

impl Filter {
    pub(super) fn parse(text: &[u8], schema: &Schema) -> Result<Self> {
        let mut columns = Vec::new();
        let expression = Expression::parse(text, &Context::new(schema, schema.edition()), &mut |name| {
            let field = schema.field(name).map(|at| &schema.fields[at]);
            columns.push(match name {
                b"__key" => Column::Key,
                _ => Column::Value {
                    locator: schema.locator(field.map_or(name, |it| &it.locator.text), schema.edition())?,
                    is_numeric: field.is_some_and(|it| matches!(it.kind, FieldKind::Numeric)),
                },
            });
            check_limit(columns.len(), FIELDS_MAX, "properties", "search-fields-max")
                .map(|()| columns.len() - 1)
        })?;
        Ok(Self { text: text.to_vec(), expression, columns })
    }

    /// Whether a key passes the filter. As in Redis, a key on which the expression fails doesn't pass, and
    /// that is no error. It is an error if the filter exceeds a limit on the key.
    pub(crate) fn accepts(&self, key: &[u8], content: &SharedValue) -> std::result::Result<bool, String> {
        let budget = &mut Budget::new(FILTER_STEPS_MAX, None);
        budget.allowed_bytes = DOCUMENT_BYTES_MAX;
        let verdict =
            self.read_row(key, content, budget).and_then(|row| match self.expression.holds(&row, budget) {
                Err(Error::Rejected(_)) => Ok(false),
                verdict => verdict,
            });
        verdict.map_err(|error| match error {
            Error::Rejected(text) => text,
            Error::Overdraft(_) | Error::Backlog(_) => {
                format!(
                    "the values of its FILTER exceed {DOCUMENT_BYTES_MAX} bytes (search-document-bytes-max)"
                )
            }
            Error::OverBudget | Error::Cancelled => {
                "its FILTER takes too much work (search-filter-steps-max)".into()
            }
        })
    }

    /// Copies the values that the expression names.
    fn read_row(&self, key: &[u8], content: &SharedValue, budget: &mut Budget<'_>) -> Result<Row> {
        let mut row = Row::default();
        for column in &self.columns {
            let value = match column {
                Column::Key => budget.hold(key.len()).map(|()| Value::text(key))?,
                Column::Value { locator, is_numeric } => {
                    budget.hold(copied_bytes(locator, content, false)?)?;
                    let value = first_value(locator, content)?;
                    value.to_number().filter(|_| *is_numeric).map_or(value, Value::Number)
                }
            };
            budget.spend(value.bytes() / 8)?;
            row.values.push(value);
        }
        Ok(row)
    }
}
