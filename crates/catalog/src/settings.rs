//! Tables of cluster-wide parameters that together configure one value of type `T`. The catalog stores each
//! parameter as text under its name.

use crate::state::Catalog;

pub mod attached;
pub mod balance;
pub mod durability;
pub mod encodings;
pub mod failover;
pub mod ignored;
pub mod memory;
pub mod parse;
pub mod reads;
pub mod replication;
pub mod upgrade;

/// One cluster-wide parameter.
pub struct ClusterParameter<T: 'static> {
    /// The parameter's name, which is also its key in the catalog.
    pub key: &'static str,
    /// An alternative name; empty if there is none.
    pub alias: &'static str,
    /// Validates a new value and converts it to its stored form.
    pub read: fn(&str) -> Result<String, String>,
    /// Formats the parameter's value in `T` in its stored form.
    pub show: fn(&T) -> String,
    /// Applies a stored, already validated value to `T`.
    pub set: fn(&mut T, &str),
}

/// If `name` is in the table, returns its catalog key and the parsed value in its stored form.
pub fn parse<T>(
    all: &'static [ClusterParameter<T>],
    name: &[u8],
    text: &Result<&str, String>,
) -> Option<(&'static str, Result<String, String>)> {
    let is_known = |known: &str| !known.is_empty() && name.eq_ignore_ascii_case(known.as_bytes());
    let found = all.iter().find(|parameter| is_known(parameter.key) || is_known(parameter.alias))?;
    Some((found.key, text.clone().and_then(found.read)))
}

/// Adds the names and aliases that are `wanted` to `found`, with their current values.
pub fn show<T: Default>(
    all: &[ClusterParameter<T>],
    catalog: &Catalog,
    wanted: impl Fn(&str) -> bool,
    found: &mut Vec<(&'static str, String)>,
) {
    for parameter in all {
        for name in [parameter.key, parameter.alias] {
            if !name.is_empty() && wanted(name) {
                let stored = catalog.setting(parameter.key).map(str::to_string);
                found.push((name, stored.unwrap_or_else(|| (parameter.show)(&T::default()))));
            }
        }
    }
}

/// Builds the `T` that the catalog's settings configure.
pub(crate) fn from_catalog<T: Default>(all: &[ClusterParameter<T>], catalog: &Catalog) -> T {
    let mut value = T::default();
    for parameter in all {
        if let Some(stored) = catalog.setting(parameter.key) {
            (parameter.set)(&mut value, stored);
        }
    }
    value
}
