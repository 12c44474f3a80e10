//! Suggests the correct spelling of a misspelled name.

/// A candidate that needs more edits than this isn't suggested.
const EDITS_MAX: usize = 2;

/// The candidate that is closest to `name`, if any candidate is within `EDITS_MAX`.
pub(super) fn closest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let candidates = candidates.filter(|candidate| candidate.len().abs_diff(name.len()) <= EDITS_MAX);
    let (edits, best) =
        candidates.map(|candidate| (strsim::levenshtein(name, candidate), candidate)).min()?;
    (edits <= EDITS_MAX).then_some(best)
}
