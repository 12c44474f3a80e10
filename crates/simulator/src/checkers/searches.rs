//! A search through any node sees every acknowledged write, and never half of a transaction. Its total and
//! its scores come from the same cut as its results.
//!
//! Each transaction replaces all documents of its writer. So a search must find, for each writer, exactly the
//! documents of one version, which wasn't aborted and wasn't known to be replaced when the search began.

use super::Violation;
use crate::history::History;
use crate::history::searches::{Found, Search, Searches, WRITERS, Write};
use crate::world::MILLI;
use base::OrdMap;

/// Checks every search.
pub fn check(history: &History) -> Vec<Violation> {
    let Searches { writes, reads, .. } = &history.searches;
    // The first time at which any client knew that a version had taken effect.
    let mut known: Vec<u64> = writes.iter().map(|write| write.acknowledged.unwrap_or(u64::MAX)).collect();
    for search in reads {
        for found in search.found.iter().filter(|found| found.version < writes.len()) {
            known[found.version] = known[found.version].min(search.returned);
        }
    }
    let mut last_found = OrdMap::new();
    let violation = |search: &Search| {
        let before = last_found.insert(search.client, search.found.clone()).unwrap_or_default();
        let of_writers =
            (0..WRITERS).try_for_each(|writer| check_writer(search, &before, writer, writes, &known));
        let error = of_writers.and_then(|()| check_statistics(search)).err()?;
        let (called, returned) = (search.called / MILLI, search.returned / MILLI);
        Some(Violation::new("searches", format!("the search from {called} to {returned} ms {error}")))
    };
    reads.iter().filter_map(violation).collect()
}

/// Checks the documents of one writer in a search. `before` has the results of the client's previous search,
/// which may be in the same pipeline.
fn check_writer(
    search: &Search,
    before: &[Found],
    writer: usize,
    writes: &[Write],
    known: &[u64],
) -> Result<(), String> {
    let own = search.found.iter().filter(|found| found.writer == writer);
    let mut seen: Vec<(usize, usize)> = own.map(|found| (found.document, found.version)).collect();
    seen.sort_unstable();
    let version = seen.first().map(|(_, version)| *version);
    if let Some(version) = version {
        let write = writes.get(version).filter(|write| write.writer == writer && !write.is_rejected);
        let write = write.ok_or_else(|| format!("found version {version}, which never took effect"))?;
        if !write.documents.iter().map(|document| (*document, version)).eq(seen.iter().copied()) {
            return Err(format!("found {seen:?} as documents and versions, which no transaction left"));
        }
    }
    if search.follows.is_some_and(|own| writes[own].writer == writer && version != Some(own)) {
        return Err(format!("found version {version:?}, and not that of its own transaction"));
    }
    let replaces = |(later, write): &(usize, &Write)| {
        let is_later = version.is_none_or(|version| known[version] < write.called);
        let is_known = || known[*later] < search.called || before.iter().any(|it| it.version == *later);
        write.writer == writer && is_later && is_known()
    };
    match writes.iter().enumerate().find(replaces) {
        Some((later, _)) => Err(format!("found version {version:?}, which {later} had replaced")),
        None => Ok(()),
    }
}

/// Checks the total and the scores of a search. All documents are equally long and have the searched word
/// once, so the BM25 score depends only on the number of documents.
fn check_statistics(search: &Search) -> Result<(), String> {
    let count = search.found.len();
    let expected = (1.0 + 0.5 / (count as f64 + 0.5)).ln();
    match search.found.iter().filter_map(|found| found.score).find(|score| (score - expected).abs() > 1e-9) {
        _ if search.total != count => Err(format!("found {count} documents, of a total of {}", search.total)),
        Some(score) => Err(format!("has the score {score}, which isn't that among {count} documents")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{History, Search, Searches, Write, check};
    use crate::history::searches::Found;

    #[test]
    fn wrong_results_are_detected() {
        let write = |called, acknowledged, is_rejected| Write {
            writer: 0,
            documents: vec![0, 1],
            called,
            acknowledged,
            is_rejected,
        };
        let writes =
            [write(0, Some(1), false), write(2, Some(5), false), write(6, None, true), write(7, None, false)];
        let violations = |searches: &[(u64, &[usize])]| {
            let search = |(called, versions): &(u64, &[usize])| {
                let found = |(document, version): (usize, &usize)| Found {
                    writer: 0,
                    document,
                    version: *version,
                    score: None,
                };
                let found = versions.iter().enumerate().map(found).collect();
                Search {
                    client: 0,
                    called: *called,
                    returned: called + 1,
                    follows: None,
                    total: versions.len(),
                    found,
                }
            };
            let searches = Searches {
                defined_at: 0,
                writes: writes.to_vec(),
                reads: searches.iter().map(search).collect(),
                keys_max: 0,
            };
            check(&History { searches, ..History::default() }).len()
        };
        assert_eq!(violations(&[(0, &[]), (3, &[0, 0]), (3, &[1, 1]), (8, &[1, 1]), (10, &[3, 3])]), 0);
        assert_eq!(violations(&[(3, &[0, 1])]), 1, "two versions");
        assert_eq!(violations(&[(3, &[1])]), 1, "a part of one");
        assert_eq!(violations(&[(2, &[])]), 1, "none after an acknowledgment");
        assert_eq!(violations(&[(6, &[0, 0])]), 1, "a replaced one");
        assert_eq!(violations(&[(7, &[2, 2])]), 1, "an aborted one");
        assert_eq!(violations(&[(8, &[3, 3]), (10, &[1, 1])]), 1, "older than an earlier search's");
        assert_eq!(violations(&[(8, &[3, 3]), (8, &[1, 1])]), 1, "the same in one pipeline");
    }
}
