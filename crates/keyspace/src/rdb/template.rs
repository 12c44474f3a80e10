//! Hash templates of Redis 8.10: lists of field names that many hashes share. A hash with a template is read
//! as an ordinary hash.
//!
//! A file defines its templates before its keys, which refer to them by id. A dump includes its template.

use super::listpack::{self, Element};
use super::read::{hash, repeated};
use super::string::{read_number, read_owned, read_string};
use super::value::{HashField, Value};
use super::{BadValue, types};
use std::collections::BTreeMap;

/// The names of a template's fields.
pub(super) type Names = Vec<Vec<u8>>;

/// The templates that a file has defined so far.
#[derive(Debug, Default)]
pub(super) struct Templates(BTreeMap<u64, Names>);

impl Templates {
    /// Reads the id and the names of a further template.
    pub(super) fn read_definition(&self, from: &mut &[u8]) -> Result<(u64, Names), BadValue> {
        let id = read_number(from)?;
        if self.0.contains_key(&id) {
            return Err(BadValue::Malformed("a hash template that is defined twice"));
        }
        Ok((id, repeated(from, read_owned)?))
    }

    pub(super) fn insert(&mut self, id: u64, names: Names) {
        self.0.insert(id, names);
    }

    /// Reads a hash of one of the four types that have a template.
    pub(super) fn read_hash(&self, kind: u8, from: &mut &[u8]) -> Result<Value, BadValue> {
        match kind {
            // The id in the listpack had a meaning only in the server that wrote it.
            types::TEMPLATE_LISTPACK => join(read_names(from)?, read_packed_values(from)?.1),
            types::TEMPLATE_STRINGS => read_values(read_names(from)?, from),
            types::SHARED_TEMPLATE_LISTPACK => {
                let (id, values) = read_packed_values(from)?;
                join(self.names(id)?, values)
            }
            types::SHARED_TEMPLATE_STRINGS => read_values(self.names(read_number(from)?)?, from),
            _ => Err(BadValue::Type(kind)),
        }
    }

    fn names(&self, id: u64) -> Result<Names, BadValue> {
        self.0.get(&id).cloned().ok_or(BadValue::Malformed("a hash whose template isn't defined"))
    }
}

fn read_names(from: &mut &[u8]) -> Result<Names, BadValue> {
    const PACKED: u64 = 0;
    const STRINGS: u64 = 1;
    match read_number(from)? {
        PACKED => Ok(listpack::read(&read_string(from)?)?.into_iter().map(Element::to_bytes).collect()),
        STRINGS => repeated(from, read_owned),
        _ => Err(BadValue::Malformed("a hash template in a form that doesn't exist")),
    }
}

/// Reads a listpack that holds a template's id, followed by a hash's values.
fn read_packed_values(from: &mut &[u8]) -> Result<(u64, Vec<Vec<u8>>), BadValue> {
    let packed = read_string(from)?;
    let mut elements = listpack::read(&packed)?.into_iter();
    let id = elements.next().and_then(|id| u64::try_from(id.integer()?).ok());
    let id = id.ok_or(BadValue::Malformed("a hash without the id of its template"))?;
    Ok((id, elements.map(Element::to_bytes).collect()))
}

fn read_values(names: Names, from: &mut &[u8]) -> Result<Value, BadValue> {
    let values = names.iter().map(|_| read_owned(from)).collect::<Result<_, _>>()?;
    join(names, values)
}

fn join(names: Names, values: Vec<Vec<u8>>) -> Result<Value, BadValue> {
    if names.len() != values.len() {
        return Err(BadValue::Malformed("a hash with more or fewer values than its template has fields"));
    }
    let fields = names.into_iter().zip(values);
    hash(fields.map(|(field, value)| HashField { field, value, expires_at: None }).collect())
}
