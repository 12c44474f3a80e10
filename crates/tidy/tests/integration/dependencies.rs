//! Checks that dependencies point one way, and that each external one has a documented reason.
//!
//! The graph below is the one in ARCHITECTURE.md: protocol crates never depend on each other, a layer never
//! depends on one above it, and access to the operating system stays in the drivers. A new crate or edge is a
//! design decision, so it needs a line here that a reviewer will see.

use std::collections::{BTreeMap, BTreeSet};
use tidy::tree;
use toml::{Table, Value};

/// Stands for the crates before `catalog`.
const CORES: &str = "cores";
/// Stands for all earlier crates.
const ALL_ABOVE: &str = "all above";

/// Which crates of the workspace each one may depend on, its tests included.
const ALLOWED: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("resp", &["base"]),
    ("json", &["base"]),
    ("command", &["base", "resp", "json"]),
    ("keyspace", &["base", "resp", "json", "command"]),
    ("routing", &["base"]),
    ("raft", &["base"]),
    ("twophase", &["base"]),
    ("gossip", &["base"]),
    ("storage", &["base"]),
    // Only its tests use commands and a keyspace: the crate itself is `no_std`.
    ("crdt", &["base", "resp", "command", "keyspace"]),
    ("script", &["base", "resp"]),
    // Only its tests use commands.
    ("search", &["base", "resp", "json", "command", "keyspace", "routing"]),
    ("coroutine", &[]),
    ("catalog", &[CORES]),
    ("shard", &[CORES, "catalog"]),
    ("recovery", &[CORES, "catalog", "shard"]),
    ("env", &[CORES, "catalog", "shard"]),
    ("status", &[CORES, "catalog", "env"]),
    ("multiraft", &[CORES, "catalog", "shard", "env"]),
    ("coordinator", &[CORES, "catalog", "shard", "env", "multiraft"]),
    ("available", &[CORES, "catalog", "shard", "env", "status", "multiraft"]),
    ("backup", &[CORES, "catalog", "shard", "env", "multiraft"]),
    ("frontend", &[ALL_ABOVE]),
    ("node", &[ALL_ABOVE]),
    ("client", &["base", "resp"]),
    ("console", &["base", "resp", "command", "status"]),
    (
        "server",
        &["base", "resp", "storage", "catalog", "shard", "status", "backup", "node", "client", "console"],
    ),
    (
        "sihai",
        &[
            "base", "resp", "json", "storage", "keyspace", "command", "catalog", "shard", "recovery",
            "status", "backup", "node", "client", "console", "server",
        ],
    ),
    (
        "simulator",
        &[
            "base", "resp", "command", "storage", "keyspace", "catalog", "shard", "recovery", "status",
            "backup", "node", "client",
        ],
    ),
    ("tidy", &[]),
];

/// External crates that access sockets, files, clocks or system randomness, with the crates that may use
/// them.
const DRIVERS_ONLY: &[(&str, &[&str])] = &[
    ("tokio", &["client", "console", "server", "sihai"]),
    ("axum", &["server", "console"]),
    ("hyper", &["server"]),
    ("mio", &["server"]),
    ("socket2", &["server", "sihai"]),
    ("rustls", &["client", "server", "sihai"]),
    ("rcgen", &["server", "sihai"]),
    ("object_store", &["server"]),
    ("reqwest", &["server"]),
    ("ring", &["server"]),
    // Search uses only its calendar, and clippy bans its clocks there.
    ("chrono", &["client", "search", "sihai"]),
    ("time", &["sihai"]),
    ("rustix", &["server", "sihai"]),
    ("libc", &["server"]),
    ("nix", &["server"]),
    ("getrandom", &["server", "console"]),
    ("rand", &["server"]),
    ("tracing-subscriber", &["server"]),
    ("clap", &["server", "sihai", "simulator"]),
];

#[test]
fn crates_depend_only_on_allowed_crates() {
    let allowed: BTreeMap<_, _> = ALLOWED.iter().map(|(name, may)| (*name, expand(name, may))).collect();
    let members = tree::crates();
    let mut violations = Vec::new();
    for name in &members {
        let Some(may) = allowed.get(name.as_str()) else {
            violations
                .push(format!("{name} isn't in the graph of this test: add it with what it may depend on"));
            continue;
        };
        // A crate may depend on itself, to enable a feature for its tests.
        let others = dependencies(name).into_keys().filter(|dependency| dependency != name);
        for dependency in others.filter(|dependency| members.contains(dependency)) {
            if !may.contains(&dependency.as_str()) {
                violations.push(format!("{name} may not depend on {dependency}"));
            }
        }
    }
    for (name, _) in ALLOWED.iter().filter(|(name, _)| !members.iter().any(|member| member == name)) {
        violations.push(format!("{name} is in the graph of this test, but not in crates/"));
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn architecture_md_matches_the_dependency_graph() {
    let page = tree::read("ARCHITECTURE.md");
    let mut documented: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, cell) in page.lines().filter_map(row_of_map) {
        let may = match cell {
            "-" => BTreeSet::new(),
            _ => cell.split(", ").collect(),
        };
        documented.insert(name, may);
    }
    let allowed = ALLOWED.iter().map(|(name, may)| (*name, may.iter().copied().collect())).collect();
    assert_eq!(documented, allowed);
}

#[test]
fn only_the_drivers_reach_the_operating_system() {
    let mut violations = Vec::new();
    for name in tree::crates() {
        let found = dependencies(&name);
        for (outside, may) in DRIVERS_ONLY {
            if found.contains_key(*outside) && !may.contains(&name.as_str()) {
                violations
                    .push(format!("{name} may not depend on {outside}: it belongs to {}", may.join(" and ")));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn every_version_is_chosen_in_one_place() {
    let mut violations = Vec::new();
    for name in tree::crates() {
        for (dependency, value) in dependencies(&name) {
            let inherited = value.get("workspace").and_then(Value::as_bool) == Some(true);
            if !inherited {
                violations.push(format!(
                    "{name} sets its own version of {dependency}: write `{dependency}.workspace = true`"
                ));
            }
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn every_dependency_has_a_documented_reason() {
    let reasons = tree::read("docs/decisions/dependencies.md");
    let listed: BTreeSet<&str> = reasons.lines().filter_map(crate_of_row).collect();
    let outside: BTreeSet<String> = workspace_dependencies();
    let undocumented: Vec<_> = outside.iter().filter(|name| !listed.contains(name.as_str())).collect();
    let stale: Vec<_> = listed.iter().filter(|name| !outside.contains(**name)).collect();
    assert!(
        undocumented.is_empty() && stale.is_empty(),
        "docs/decisions/dependencies.md has no row for {undocumented:?}, and one too many for {stale:?}"
    );
}

/// The crate name in a row `| crate | what for | why this one |`, if no cell is empty.
fn crate_of_row(line: &str) -> Option<&str> {
    let cells: Vec<&str> =
        line.trim().strip_prefix('|')?.strip_suffix('|')?.split('|').map(str::trim).collect();
    let [name, what_for, reason] = cells[..] else { return None };
    let heading = name == "crate" || name.starts_with('-');
    (!heading && !what_for.is_empty() && !reason.is_empty()).then_some(name.trim_matches('`'))
}

/// The name and the allowed dependencies in a row of ARCHITECTURE.md's crate table.
fn row_of_map(line: &str) -> Option<(&str, &str)> {
    let cells: Vec<&str> =
        line.trim().strip_prefix('|')?.strip_suffix('|')?.split('|').map(str::trim).collect();
    let [name, _, may] = cells[..] else { return None };
    Some((name.strip_prefix('`')?.strip_suffix('`')?, may))
}

/// The names in `[workspace.dependencies]`, and in those of `fuzz/`, that aren't crates of this workspace.
fn workspace_dependencies() -> BTreeSet<String> {
    let read = |path: &str| -> Table { tree::read(path).parse().expect("a manifest is TOML") };
    let (workspace, fuzz) = (read("Cargo.toml"), read("fuzz/Cargo.toml"));
    let tables = [&workspace["workspace"]["dependencies"], &fuzz["dependencies"]];
    let all = tables.iter().flat_map(|table| table.as_table().expect("dependencies are a table"));
    all.filter(|(_, value)| value.get("path").is_none()).map(|(name, _)| name.clone()).collect()
}

/// All dependencies of a crate, of every kind and target, by package name.
fn dependencies(name: &str) -> BTreeMap<String, Value> {
    let path = format!("crates/{name}/Cargo.toml");
    let manifest: Table = tree::read(&path).parse().unwrap_or_else(|error| panic!("{path}: {error}"));
    let mut found = BTreeMap::new();
    let targets = manifest.get("target").and_then(Value::as_table);
    let per_target = targets.into_iter().flat_map(|targets| targets.values().filter_map(Value::as_table));
    for table in per_target.chain([&manifest]) {
        for purpose in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for (key, value) in table.get(purpose).and_then(Value::as_table).into_iter().flatten() {
                let package = value.get("package").and_then(Value::as_str).unwrap_or(key);
                found.insert(package.to_string(), value.clone());
            }
        }
    }
    found
}

/// The crates that an entry of `ALLOWED` stands for.
fn expand(name: &str, entry: &[&'static str]) -> Vec<&'static str> {
    let before = |end: &str| ALLOWED.iter().map(|(name, _)| *name).take_while(|name| *name != end).collect();
    let crates = |word: &&'static str| match *word {
        CORES => before("catalog"),
        ALL_ABOVE => before(name),
        other => vec![other],
    };
    entry.iter().flat_map(crates).collect()
}
