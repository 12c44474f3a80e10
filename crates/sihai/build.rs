//! Sets `FULL_VERSION`: the package's version, and between releases also the commit, as in
//! `0.3.0-dev+1a2b3c4d`. The commit comes from `SIHAI_BUILD_COMMIT`, or else from git.

use std::path::Path;
use std::process::Command;

const COMMIT_VARIABLE: &str = "SIHAI_BUILD_COMMIT";
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let mut version = env!("CARGO_PKG_VERSION").to_string();
    if !env!("CARGO_PKG_VERSION_PRE").is_empty()
        && let Some(commit) = given_commit().or_else(checked_out_commit)
    {
        version += &format!("+{commit:.COMMIT_DIGITS$}");
    }
    println!("cargo::rustc-env=FULL_VERSION={version}");
}

fn given_commit() -> Option<String> {
    let commit = std::env::var(COMMIT_VARIABLE).ok()?.trim().to_string();
    if !commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
        println!("cargo::error={COMMIT_VARIABLE} must be a commit's hexadecimal id, not {commit:?}");
    }
    Some(commit).filter(|commit| !commit.is_empty())
}

fn checked_out_commit() -> Option<String> {
    // Sources that were unpacked inside another repository mustn't take its commit.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "crates/sihai/")?;
    let branch = git(&["symbolic-ref", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // A path that doesn't exist would count as changed in every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
