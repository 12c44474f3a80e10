//! The state of the Keys view, which is the query of its URL.

use serde::Deserialize;

/// The page's state. Names are in the form of `format::escaped`, which URLs and forms leave intact.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Address {
    /// The database's number or name; empty for database 0.
    pub(super) db: String,
    /// The list's glob pattern.
    pub(super) pattern: String,
    /// The list's type filter.
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// Whether the form for a new key is open.
    pub(super) new: bool,
    /// The name of the open key. `Some("")` is the key with the empty name.
    pub(super) key: Option<String>,
    /// The glob pattern for the collection's elements.
    pub(super) find: String,
    /// The start of the collection's page: a cursor, an index or a stream id.
    pub(super) at: String,
    /// The open element; see `Element::reference`.
    pub(super) item: Option<String>,
    /// The index of the open field of a stream entry.
    pub(super) field: usize,
    /// The format in which the value is shown; empty to choose the format from the value.
    pub(super) format: String,
    /// The first byte shown of a large value.
    pub(super) offset: usize,
    /// Whether a large value is loaded whole, for editing.
    pub(super) whole: bool,
}

impl Address {
    /// The state with the same list of keys, and no key open.
    pub(super) fn list(&self) -> Self {
        Self {
            db: self.db.clone(),
            pattern: self.pattern.clone(),
            kind: self.kind.clone(),
            ..Self::default()
        }
    }

    /// The state with the same list of keys, and this key open.
    pub(super) fn with_key(&self, key: &[u8]) -> Self {
        Self { key: Some(crate::format::escaped(key)), ..self.list() }
    }

    /// The page of the open collection that starts at `at`.
    pub(super) fn page(&self, at: &str) -> Self {
        Self { key: self.key.clone(), find: self.find.clone(), at: at.into(), ..self.list() }
    }

    /// The link to this state.
    pub(super) fn href(&self) -> String {
        self.url("/keys")
    }

    /// `path` with this state as its query.
    pub(super) fn url(&self, path: &str) -> String {
        crate::format::url(path, self.parameters())
    }

    /// The parameters that differ from their defaults.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let text = |text: &String| (!text.is_empty()).then(|| text.clone());
        let number = |number: usize| (number > 0).then(|| number.to_string());
        let flag = |flag: bool| flag.then(|| flag.to_string());
        let parameters = [
            ("db", text(&self.db)),
            ("pattern", text(&self.pattern)),
            ("type", text(&self.kind)),
            ("new", flag(self.new)),
            ("key", self.key.clone()),
            ("find", text(&self.find)),
            ("at", text(&self.at)),
            ("item", self.item.clone()),
            ("field", number(self.field)),
            ("format", text(&self.format)),
            ("offset", number(self.offset)),
            ("whole", flag(self.whole)),
        ];
        parameters.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::unescape;
    use axum::extract::Query;

    #[test]
    fn every_name_survives_a_link() {
        for name in [(0..=255).collect(), Vec::new(), "四海 a+b&c=%41#".as_bytes().to_vec()] {
            let uri = Address::default().with_key(&name).href().parse().unwrap();
            let Query(address) = Query::<Address>::try_from_uri(&uri).unwrap();
            assert_eq!(unescape(&address.key.unwrap()), Some(name));
        }
    }
}
