//! The histograms of `INFO keysizes`, with Redis's buckets: 0, and then one from each power of two on.

use base::OrdMap;
use base::database::Kind;

/// The types that have a histogram, with the names of their fields.
const TYPES: [(Kind, &str); 5] = [
    (Kind::String, "strings_sizes"),
    (Kind::List, "lists_items"),
    (Kind::Set, "sets_items"),
    (Kind::SortedSet, "zsets_items"),
    (Kind::Hash, "hashes_items"),
];

/// By database index and position in `TYPES`, the number of keys in each bucket.
#[derive(Clone, Debug, Default)]
pub struct KeySizes(OrdMap<(u32, usize), OrdMap<u64, f64>>);

impl KeySizes {
    /// Counts a key of a sample, which stands for `weight` keys.
    pub fn add(&mut self, database: u32, kind: Kind, size: u64, weight: f64) {
        if let Some(position) = TYPES.iter().position(|(known, _)| *known == kind) {
            let bucket = size.checked_ilog2().map_or(0, |power| 1 << power);
            *self.0.entry((database, position)).or_default().entry(bucket).or_default() += weight;
        }
    }

    /// The names and values of the fields.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|((database, position), buckets)| {
            let counts: Vec<String> =
                buckets.iter().map(|(from, keys)| format!("{}={keys:.0}", label(*from))).collect();
            (format!("db{database}_distrib_{}", TYPES[*position].1), counts.join(","))
        })
    }
}

fn label(size: u64) -> String {
    let power = size.checked_ilog2().unwrap_or(0) / 10;
    format!("{}{}", size >> (10 * power), ["", "K", "M", "G", "T", "P", "E"][power as usize])
}
