//! Counts of the keys that were read, by outcome.

use client::human::{agreeing, duration, grouped, keys, plural};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Keys by outcome. Stored in the state file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Keys that were read.
    pub read: u64,
    /// Keys that were imported.
    pub imported: u64,
    /// Keys that already existed and were kept.
    pub kept: u64,
    /// Keys that had expired.
    pub expired: u64,
    /// Keys of databases that weren't selected.
    pub unwanted: u64,
    /// Keys that were skipped: module values, arrays, empty collections, or oversized elements.
    pub unreadable: u64,
    /// Function libraries, module data and other items that were skipped.
    pub left_out: u64,
}

impl Counts {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.read += other.read;
        self.imported += other.imported;
        self.kept += other.kept;
        self.expired += other.expired;
        self.unwanted += other.unwanted;
        self.unreadable += other.unreadable;
        self.left_out += other.left_out;
    }

    /// Whether a selected item was skipped.
    pub fn is_incomplete(&self) -> bool {
        self.unreadable + self.left_out > 0
    }

    /// Describes the counts in one line.
    pub fn describe(&self) -> String {
        let is_in = agreeing(if self.read == 1 { 1 } else { self.imported }, "is", "are");
        let mut text = format!("{} of {} {} in", grouped(self.imported), keys(self.read), is_in);
        let parts = [
            (self.kept, agreeing(self.kept, "existed already and was kept", "existed already and were kept")),
            (self.expired, "had expired"),
            (self.unwanted, agreeing(self.unwanted, "is of another database", "are of other databases")),
            (self.unreadable, "could NOT be read (see above)"),
        ];
        for (count, what) in parts.into_iter().filter(|(count, _)| *count > 0) {
            text += &format!(", {} {what}", grouped(count));
        }
        if self.left_out > 0 {
            let (things, were) =
                (plural(self.left_out, "other thing"), agreeing(self.left_out, "was", "were"));
            text += &format!("; {things} {were} NOT taken (see above)");
        }
        text
    }

    /// The final line of an import that took `time`.
    pub fn summary(&self, time: Duration, dry_run: bool) -> String {
        let rate = (self.imported as f64 / time.as_secs_f64().max(0.001)) as u64;
        let would = if dry_run { "nothing was sent; of what was read: " } else { "" };
        format!("{would}{}, in {} ({} a second)", self.describe(), duration(time), keys(rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_reports_missing_keys() {
        let counts = Counts { read: 5, imported: 2, expired: 1, unreadable: 2, ..Counts::default() };
        assert_eq!(counts.describe(), "2 of 5 keys are in, 1 had expired, 2 could NOT be read (see above)");
        let one = Counts { read: 1, kept: 1, left_out: 1, ..Counts::default() };
        assert_eq!(
            one.describe(),
            "0 of 1 key is in, 1 existed already and was kept; 1 other thing was NOT taken (see above)"
        );
        assert!(counts.is_incomplete());
    }
}
