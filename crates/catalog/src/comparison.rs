//! The record of the last comparison of replicas. The catalog keeps it as a setting, whose format is in
//! `docs/formats/meta.md`.

use crate::Catalog;
use crate::command::CatalogCommand;
use crate::state::setting;
use base::UnixMillis;

/// The record has at most this many findings of each kind.
pub const FINDINGS_MAX: usize = 5;
const FINDING_BYTES_MAX: usize = 380;
/// The words that precede the names of keys in a difference. The names take the rest of the sentence.
pub const BEFORE_KEY_NAMES: &str = ", first at ";

/// A comparison of the replicas of all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The newest request for a comparison that had been made when this comparison began.
    pub request: u64,
    /// When the comparison ended; 0 while it runs.
    pub finished_at: UnixMillis,
    /// The number of shards that have been compared.
    pub shards: u64,
    /// The number of keys that have been compared.
    pub keys: u64,
    /// Sentences about replicas that differ. A running comparison keeps the sentences of the previous
    /// comparison.
    pub differences: Vec<String>,
    /// Sentences about replicas that the comparison has left out.
    pub omissions: Vec<String>,
}

impl Catalog {
    /// The running or the last comparison, if there was one.
    pub fn comparison(&self) -> Option<Comparison> {
        let mut lines = self.setting(setting::COMPARISON)?.lines();
        let numbers: Option<Vec<u64>> = lines.next()?.split(' ').map(|number| number.parse().ok()).collect();
        let [request, finished_ms, shards, keys, ..] = numbers?[..] else { return None };
        let findings =
            |mark| lines.clone().filter_map(|line| line.strip_prefix(mark)).map(String::from).collect();
        let (differences, omissions) = (findings('!'), findings('?'));
        Some(Comparison {
            request,
            finished_at: UnixMillis(finished_ms),
            shards,
            keys,
            differences,
            omissions,
        })
    }

    /// The newest request for a comparison; 0 if there was none.
    pub fn comparison_request(&self) -> u64 {
        self.setting(setting::COMPARISON_REQUEST).and_then(|number| number.parse().ok()).unwrap_or(0)
    }
}

impl Comparison {
    /// Whether the comparison has ended.
    pub fn is_finished(&self) -> bool {
        self.finished_at > UnixMillis(0)
    }

    /// The differences for a reader who may not see the names of keys.
    pub fn differences_without_keys(&self) -> Vec<String> {
        let without_keys = |text: &String| text.split(BEFORE_KEY_NAMES).next().map(String::from);
        self.differences.iter().filter_map(without_keys).collect()
    }

    /// The catalog command that records the comparison.
    pub fn to_command(&self) -> CatalogCommand {
        let mut value = format!("{} {} {} {}", self.request, self.finished_at.0, self.shards, self.keys);
        for (mark, findings) in [('!', &self.differences), ('?', &self.omissions)] {
            for finding in findings.iter().take(FINDINGS_MAX) {
                value += &format!("\n{mark}{}", &finding[..finding.floor_char_boundary(FINDING_BYTES_MAX)]);
            }
        }
        CatalogCommand::Set { key: setting::COMPARISON.into(), value }
    }
}
