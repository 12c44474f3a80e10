//! `sihai check`: verifies the directories of a stopped node and prints a report.

use crate::Exit;
use client::human::plural;
use client::out;
use server::disk::{self, RealDisk};
use server::host;
use std::path::PathBuf;
use storage::check::{CheckReport, GroupReport};

/// Verifies the directories of all engines and prints the findings. A fault is a failure.
pub fn run(dirs: &[PathBuf]) -> Result<Exit, String> {
    let mut is_sound = check(dirs)?;
    for number in 2..=host::existing_engines(dirs) {
        out!("\nEngine {number}. ");
        is_sound &= check(&host::engine_dirs(dirs, number))?;
    }
    Ok(if is_sound { Exit::Success } else { Exit::Failure })
}

/// Returns whether the directories of one engine are sound.
fn check(dirs: &[PathBuf]) -> Result<bool, String> {
    if let Some(missing) = dirs.iter().find(|dir| !dir.is_dir()) {
        return Err(format!("{} is no directory", missing.display()));
    }
    // Check before opening: locking a foreign directory would leave a lock file behind.
    if let Some(foreign) = dirs.iter().find(|dir| !disk::was_used(dir)) {
        return Err(format!(
            "{} holds nothing of Sihai's: is another disk to be mounted there?",
            foreign.display()
        ));
    }
    let report =
        storage::check::check(dirs.iter().map(RealDisk::new).collect()).map_err(|error| error.to_string())?;
    out!("{}", render(&report));
    Ok(report.is_sound())
}

fn render(report: &CheckReport) -> String {
    let mut lines = Vec::new();
    lines.push(match report.faults.len() {
        0 => "Everything is as it was written.".to_string(),
        1 => "Something is wrong:".to_string(),
        count => format!("{count} things are wrong:"),
    });
    lines.extend(report.faults.iter().map(|fault| format!("  - {fault}")));
    if !report.is_sound() {
        lines.push(
            "If no mirror or other node has a sound copy, `sihai recover` shows what can be saved.".into(),
        );
    }
    lines.push(String::new());
    lines.push(match &report.identity {
        Some(identity) => format!("node {} of cluster {:032x}", identity.node, identity.cluster),
        None => "no node identity yet".to_string(),
    });
    lines.push(format!("directories  {}", report.mirrors.join(", ")));
    if !report.degraded.is_empty() {
        lines.push(format!("degraded     {}", report.degraded.join(", ")));
    }
    lines.push(format!(
        "log          {}, {} bytes, {}, {}",
        plural(report.segments as u64, "segment"),
        report.log_bytes,
        plural(report.batches, "batch"),
        plural(report.records, "record")
    ));
    lines.extend(report.groups.iter().map(|(group, found)| {
        // The local group holds local databases and this node's replica of the available ones. No other node
        // replicates it.
        let name = if found.replica.is_local() { "own".to_string() } else { group.to_string() };
        format!("{name:<12} {}", render_group(found))
    }));
    lines.join("\n") + "\n"
}

fn render_group(group: &GroupReport) -> String {
    let mut text = format!("replica {}, term {}, ", group.replica, group.term.0);
    text += &match group.snapshot {
        Some((index, chunks, bytes)) => {
            format!("snapshot at {} ({}, {bytes} bytes), ", index.0, plural(chunks as u64, "chunk"))
        }
        None => "no snapshot, ".to_string(),
    };
    text += &match group.last >= group.first {
        true => format!("entries {}..={}", group.first.0, group.last.0),
        false => "no later entries".to_string(),
    };
    if group.uncertain_tail.is_some() {
        text += ", uncertain tail";
    }
    if let Some(why) = &group.damaged {
        text += &format!(", DAMAGED: {why}");
    }
    text
}
