//! Keeps coined words out of identifiers and file names, so that every concept can be found by its standard
//! name (docs/glossary.md). Literals and comments aren't checked: some of these words are in flags, settings
//! and replies, whose spelling must stay.

use tidy::source::code_of;
use tidy::tree;

/// Retired words, and the terms to use instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["acquit"], "release"),
    (&["anew"], "retry, restart"),
    (&["barred"], "fenced"),
    (&["census"], "stats"),
    (&["complain", "complaint"], "warn"),
    (&["crew"], "workload"),
    (&["desk"], "script host, status handle"),
    (&["enliven"], "activate"),
    (&["errand"], "span, task"),
    (&["filling"], "initial sync"),
    (&["founder", "founding"], "bootstrap"),
    (&["glance"], "prefetch"),
    (&["graveyard", "bury", "buried"], "lazy free"),
    (&["hear", "heard", "hearing"], "receive, handle"),
    (&["house"], "tick"),
    (&["hub"], "env, context"),
    (&["inheritance", "heir"], "retirement, successor"),
    (&["lane"], "forwarding session, batch queue"),
    (&["ledger"], "transaction table"),
    (&["loan", "wish"], "snapshot lease, request"),
    (&["manner"], "condition, policy"),
    (&["mend", "mended"], "repair"),
    (&["mishap"], "fault"),
    (&["newcomer", "stranger", "visitor"], "joining node, remote client, inbound connection"),
    (&["parcel"], "restore commands"),
    (&["patience"], "timeout"),
    (&["provenance"], "request id"),
    (&["rot", "rotten"], "corruption, corrupt"),
    (&["rumour", "rumoured"], "delta, broadcast"),
    (&["said", "told", "retold"], "message, reply, propagated"),
    (&["speech"], "codec"),
    (&["spreading"], "dissemination"),
    (&["stirred"], "ready"),
    (&["tend", "tending"], "tick, poll"),
    (&["wary"], "strict"),
];

/// Names that aren't ours to change: a JSON key that programs depend on, and a trait of serde.
const FIXED_NAMES: &[&str] = &["heard_ms", "Visitor"];

#[test]
fn identifiers_and_file_names_have_no_retired_words() {
    let mut violations = Vec::new();
    for file in tree::text_files().iter().filter(|file| file.is_rust()) {
        violations.extend(violations_in(&file.path).map(|violation| format!("{}: {violation}", file.path)));
        for (number, line) in (1..).zip(code_of(&file.text).lines()) {
            violations
                .extend(violations_in(line).map(|violation| format!("{}:{number}: {violation}", file.path)));
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn only_whole_words_are_retired() {
    for name in ["tend_followers", "ScriptDesk", "HTTPDesk", "RUMOURS_MAX", "hub2", "src/house.rs"] {
        assert_eq!(violations_in(name).count(), 1, "{name}");
    }
    for name in ["extend", "Heartbeat", "housekeeping", "PROTOCOL", "heard_ms"] {
        assert_eq!(violations_in(name).count(), 0, "{name}");
    }
}

/// One message for each retired word, singular or plural, in the identifiers of `code`.
fn violations_in(code: &str) -> impl Iterator<Item = String> {
    let identifiers = code.split(|character: char| !character.is_alphanumeric() && character != '_');
    identifiers.filter(|identifier| !FIXED_NAMES.contains(identifier)).flat_map(|identifier| {
        words_of(identifier).into_iter().filter_map(move |word| {
            let singular = word.strip_suffix('s').unwrap_or(&word);
            let is_it = |retired: &&str| *retired == word || *retired == singular;
            let (_, instead) = RETIRED.iter().find(|(retired, _)| retired.iter().any(is_it))?;
            Some(format!("`{identifier}` has the retired word \"{word}\"; use: {instead}"))
        })
    })
}

/// The words of a snake-case or camel-case identifier, in lower case.
fn words_of(identifier: &str) -> Vec<String> {
    let mut words = Vec::new();
    for part in identifier.split(|character: char| !character.is_ascii_alphabetic()) {
        let (bytes, mut start) = (part.as_bytes(), 0);
        for end in 1..=bytes.len() {
            let is_lower = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_lowercase);
            if end == bytes.len() || !is_lower(end) && (is_lower(end - 1) || is_lower(end + 1)) {
                words.push(part[start..end].to_ascii_lowercase());
                start = end;
            }
        }
    }
    words
}
