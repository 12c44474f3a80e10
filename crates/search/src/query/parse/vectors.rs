//! KNN, VECTOR_RANGE, and the attributes in `=>{…}`.

use super::fields::words;
use super::{Operand, Parser};
use crate::args::{bad_value, count, is, number};
use crate::error::{Result, check_limit, rejected, shown, unsupported};
use crate::index::distance::Space;
use crate::limits::{FIELDS_MAX, RESULTS_MAX};
use crate::query::{Clause, Knn, VectorQuery};
use crate::schema::FieldKind;
use crate::text::{split_unescaped, unescape};
use std::borrow::Cow;

/// An attribute's name in upper case, and its value.
type Attribute<'a> = (String, Cow<'a, [u8]>);

impl<'a> Parser<'a> {
    /// A KNN clause, after `=>[`.
    pub(super) fn knn(&mut self) -> Result<Knn> {
        let parts = words(self.enclosed(b']')?);
        let malformed =
            || rejected("Syntax error: expected =>[KNN count @field $vector [option value …] [AS name]]");
        let [command, k, [b'@', field @ ..], vector, ref options @ ..] = parts[..] else {
            return Err(malformed());
        };
        let ((options, []), true) = (options.as_chunks(), is(command, "KNN")) else {
            return Err(malformed());
        };
        let k = count(&self.resolve(k)?, "KNN")?;
        check_limit(k, RESULTS_MAX, "neighbors", "search-results-max")?;
        let field = unescape(field);
        let mut knn = Knn { vector: self.add_vector(&field, vector, f64::INFINITY)?, k, ef: None };
        let mut alias = [b"__", &field[..], b"_score"].concat();
        let option =
            |[name, value]: &[&'a [u8]; 2]| Ok((shown(name).to_ascii_uppercase(), self.resolve(value)?));
        let mut attributes = options.iter().map(option).collect::<Result<Vec<_>>>()?;
        if self.eat_arrow(b'{') {
            attributes.extend(self.attributes()?);
        }
        for (name, value) in attributes {
            match &name[..] {
                "AS" | "YIELD_DISTANCE_AS" => alias = value.into_owned(),
                "EF_RUNTIME" => knn.ef = knn.ef.max(Some(count(&value, &name)?)),
                "HYBRID_POLICY" if is(&value, "ADHOC_BF") => knn.ef = Some(usize::MAX),
                "HYBRID_POLICY" if !is(&value, "BATCHES") => {
                    return Err(bad_value(&name, &value, "ADHOC_BF or BATCHES"));
                }
                // These options only trade results for speed in Redis, so they are ignored.
                "HYBRID_POLICY" | "BATCH_SIZE" | "SHARD_K_RATIO" => {}
                _ => return Err(unsupported(format_args!("the KNN option {name}"))),
            }
        }
        self.set_alias(knn.vector, alias)?;
        Ok(knn)
    }

    /// Parses `@field:[VECTOR_RANGE radius $vector]`.
    pub(super) fn vector_range(&mut self, field: &[u8], radius: &'a [u8], vector: &[u8]) -> Result<Clause> {
        let text = self.resolve(radius)?;
        let radius = number(&text).filter(|radius| *radius >= 0.0);
        let radius =
            radius.ok_or_else(|| bad_value("VECTOR_RANGE", &text, "a radius that isn't negative"))?;
        Ok(Clause::Within { vector: self.add_vector(field, vector, radius)? })
    }

    /// Applies what follows `=>{` to the operand before it.
    pub(super) fn with_attributes(&mut self, clause: Option<Clause>) -> Operand {
        let mut weight = None;
        for (name, value) in self.attributes()? {
            match (&name[..], &clause) {
                ("WEIGHT", _) => {
                    let valid = number(&value).filter(|weight| *weight >= 0.0 && weight.is_finite());
                    weight = Some(
                        valid.ok_or_else(|| bad_value("$weight", &value, "a number that isn't negative"))?,
                    );
                }
                ("YIELD_DISTANCE_AS", Some(Clause::Within { vector })) => {
                    self.set_alias(*vector, value.into_owned())?
                }
                // EPSILON is ignored, because range queries are exact.
                ("EPSILON", Some(Clause::Within { .. })) => {}
                _ => {
                    return Err(unsupported(format_args!(
                        "the attribute ${} here",
                        name.to_ascii_lowercase()
                    )));
                }
            }
        }
        Ok(match weight {
            Some(weight) => clause.map(|clause| Clause::Weighted(weight, Box::new(clause))),
            None => clause,
        })
    }

    /// Parses `$name: value; …}`, after `=>{`.
    fn attributes(&mut self) -> Result<Vec<Attribute<'a>>> {
        let parts = split_unescaped(self.enclosed(b'}')?, |byte| byte == b';').map(<[u8]>::trim_ascii);
        let attribute =
            |part: &'a [u8]| match part.iter().position(|byte| *byte == b':').map(|at| part.split_at(at)) {
                Some(([b'$', name @ ..], [_, value @ ..])) => {
                    Ok((shown(name.trim_ascii()).to_ascii_uppercase(), self.resolve(value.trim_ascii())?))
                }
                _ => Err(rejected(format_args!("Syntax error near {}: expected $name: value", shown(part)))),
            };
        parts.filter(|part| !part.is_empty()).map(attribute).collect()
    }

    fn add_vector(&mut self, name: &[u8], parameter: &[u8], radius: f64) -> Result<usize> {
        check_limit(self.vectors.len() + 1, FIELDS_MAX, "vectors in a query", "search-fields-max")?;
        let found = self.field(name, "VECTOR")?.map(|(at, field)| (at, field.kind));
        let Some((field, FieldKind::Vector(options))) = found else { return Err(self.unknown_field(name)) };
        let [b'$', parameter @ ..] = parameter else {
            return Err(rejected(
                "Syntax error: the vector must be a $parameter, and its bytes be given with PARAMS",
            ));
        };
        let (bytes, expected) =
            (self.context.parameter(parameter)?, options.element.bytes() * options.dimensions);
        let vector = options.element.decode(bytes).filter(|_| bytes.len() == expected).ok_or_else(|| {
            rejected(format_args!(
                "Error parsing vector similarity query: query vector blob size ({}) does not match index's \
                 expected size ({expected}).",
                bytes.len()
            ))
        })?;
        if !vector.iter().all(|element| element.is_finite()) {
            return Err(rejected("the query vector has an element that is not a finite number"));
        }
        let space = Space::of(options);
        self.vectors.push(VectorQuery {
            field,
            space,
            vector: space.prepare(&vector),
            radius: space.round(radius),
            alias: None,
        });
        Ok(self.vectors.len() - 1)
    }

    fn set_alias(&mut self, vector: usize, alias: Vec<u8>) -> Result<()> {
        if self.context.schema.field(&alias).is_some() {
            return Err(rejected(format_args!("Property `{}` already exists in schema", shown(&alias))));
        }
        if self.vectors.iter().any(|other| other.alias.as_ref() == Some(&alias)) {
            return Err(rejected(format_args!("Property `{}` specified more than once", shown(&alias))));
        }
        self.vectors[vector].alias = Some(alias);
        Ok(())
    }
}
