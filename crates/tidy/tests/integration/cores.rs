//! Checks that the cores stay sans-IO: through `no_std` where possible, and through clippy's bans elsewhere.

use std::fs;
use tidy::source::code_of;
use tidy::tree;

/// The crates that must be `no_std`.
const NO_STD: &[&str] = &["base", "resp", "routing", "raft", "twophase", "gossip", "crdt"];

/// The crates that do I/O or use threads by design, and so have their own clippy.toml.
const EXEMPT_FROM_BANS: &[&str] = &["client", "console", "coroutine", "server", "sihai", "tidy"];

#[test]
fn protocol_crates_are_no_std() {
    let mut violations = Vec::new();
    for name in NO_STD {
        let code = code_of(&tree::read(&format!("crates/{name}/src/lib.rs")));
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            if !code.lines().any(|line| line.trim() == attribute) {
                violations.push(format!("crates/{name}/src/lib.rs doesn't say {attribute}"));
            }
        }
        if imports_std(&code) {
            violations.push(format!("crates/{name}/src/lib.rs imports std outside its tests"));
        }
    }
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn cores_keep_the_bans_on_clocks_threads_and_randomness() {
    let with_own_rules: Vec<String> = tree::crates()
        .into_iter()
        .filter(|name| {
            [".clippy.toml", "clippy.toml"].iter().any(|file| exists(&format!("crates/{name}/{file}")))
        })
        .collect();
    assert_eq!(with_own_rules, EXEMPT_FROM_BANS, "these crates override the workspace's clippy.toml");

    let bans = tree::read("clippy.toml");
    for banned in
        ["Instant::now", "SystemTime::now", "thread::spawn", "thread::sleep", "RandomState", "HashMap"]
    {
        assert!(bans.contains(banned), "clippy.toml no longer bans {banned}");
    }
}

#[test]
fn every_crate_keeps_the_lints_of_the_workspace() {
    for name in tree::crates() {
        let manifest: toml::Table =
            tree::read(&format!("crates/{name}/Cargo.toml")).parse().expect("it is TOML");
        let inherited =
            manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(|on| on.as_bool());
        assert_eq!(inherited, Some(true), "crates/{name}/Cargo.toml lacks `[lints] workspace = true`");
    }
}

/// True if `code` has an unconditional `extern crate std`. One under a `cfg`, for tests or test features, is
/// allowed.
fn imports_std(code: &str) -> bool {
    let mut before = "";
    for line in code.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if line.starts_with("extern crate std") && !before.starts_with("#[cfg(") {
            return true;
        }
        before = line;
    }
    false
}

fn exists(path: &str) -> bool {
    fs::exists(tree::root().join(path)).unwrap_or(false)
}
