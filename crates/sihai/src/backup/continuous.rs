//! `sihai backup start`, `stop` and `status`, and the continuous backup's lines in `sihai status`.

use super::arguments::Start;
use super::span::{Keep, Span};
use super::{TIMEOUT, encryption, moment};
use crate::Exit;
use crate::cli::NodeArgs;
use crate::query;
use base::{OrdSet, UnixMillis};
use catalog::backup::{BackupPlan, LAG_MS_MAX, Location, option};
use client::connection::Connection;
use client::human::{duration, printable};
use client::{out, outln};
use status::backup::{BackupSettings, BackupStatus, DatabaseCopy};
use status::json::Report;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

const FULL_EVERY_MS: u64 = 6 * 3_600_000;
const KEEP_MS: u64 = 7 * 86_400_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the continuous backup, or changes its intervals.
pub(super) fn start(arguments: &Start) -> Result<(), String> {
    let Start { store, node, nodes_only, .. } = arguments;
    let (location, credentials) = (store.location()?, node.credentials()?);
    let before = query::fetch_report(&node.addr, &credentials)?;
    let (full_every, keep) = intervals(arguments, &location, &before)?;
    let plans = plans_at(&location.url).filter(|_| before.backup.is_none());
    let (full_every_ms, keep_ms) = (full_every.0.to_string(), keep.millis().to_string());
    let mut args = vec!["SIHAI", "BACKUP", "START", &location.url, &full_every_ms, &keep_ms];
    args.extend(location.options.iter().flat_map(|(name, value)| [name.as_str(), value]));
    let args: Vec<&[u8]> = args.into_iter().map(str::as_bytes).collect();
    let mut connection = Connection::to_node(&node.addr, &credentials, TIMEOUT)?;
    query::call_on(&mut connection, &node.addr, &args)?;
    let is_unseen = plans.is_some() && plans == plans_at(&location.url) && !nodes_only;
    if is_unseen && is_this_machine(&node.addr) {
        query::call_on(&mut connection, &node.addr, &[b"SIHAI", b"BACKUP", b"STOP"])?;
        return Err(format!(
            "the backup wasn't started: what the node stores in {} doesn't appear there for this command, so it has a \
             directory of its own (systemd's PrivateTmp, or a container), which may end with it. Choose another, or add \
             --nodes-only if that is a lasting volume",
            location.url
        ));
    }
    let report = query::fetch_report(&node.addr, &credentials)?;
    let reported = report.backup.as_ref().map(|backup| backup.settings);
    let is_encrypted = reported.map_or(location.is_encrypted(), |settings| settings.encrypted);
    match &before.backup {
        Some(_) => outln!("The continuous backup to {} is running already.", location.url),
        None => outln!(
            "The continuous backup to {} is running. It can be restored once its first full backup is complete; \
             'sihai backup status' shows that.",
            location.url
        ),
    }
    outln!("{}", settings_line(is_encrypted, full_every, keep));
    if is_encrypted && !location.is_encrypted() && before.backup.is_none() {
        outln!("Its key is that of the nodes' --backup-key-file. Keep a copy elsewhere: a restore needs it.");
    }
    if !is_encrypted && before.stopped_backup.is_some_and(|last| last.settings.encrypted) {
        outln!("The last one WAS encrypted. For that, stop this one, and start it with --key-file.");
    }
    if is_unseen {
        outln!(
            "This machine doesn't see that directory. Check it with 'sihai backup list' where you would restore."
        );
    }
    for database in report.databases.iter().filter(|database| database.mode == "local") {
        outln!("'{}' is {}, so only the full backups have it.", printable(&database.name), database.mode);
    }
    Ok(())
}

/// Stops the continuous backup. First waits up to `LAG_MS_MAX` for the backup to store all earlier writes.
pub(super) fn stop(node: &NodeArgs) -> Result<(), String> {
    let (credentials, began) = (node.credentials()?, Instant::now());
    let mut report = query::fetch_report(&node.addr, &credentials)?;
    let asked_ms = report.wall_ms;
    while report.backup.as_ref().is_some_and(|it| !it.behind && it.restorable_ms < Some(asked_ms))
        && began.elapsed() < Duration::from_millis(LAG_MS_MAX)
    {
        std::thread::sleep(POLL_INTERVAL);
        report = query::fetch_report(&node.addr, &credentials)?;
    }
    query::call(&node.addr, &credentials, &[b"SIHAI", b"BACKUP", b"STOP"])?;
    outln!("The continuous backup is stopped. What it has stored stays; 'sihai backup list' shows that.");
    match report.backup.map(|backup| backup.restorable_ms) {
        Some(Some(at)) if at >= asked_ms => outln!("It has all writes from before this command."),
        Some(Some(at)) => outln!("The writes after {} may NOT be in it.", moment::format(UnixMillis(at))),
        Some(None) => outln!("It had NOT completed a full backup."),
        None => {}
    }
    Ok(())
}

/// Prints the continuous backup's state. Returns `Exit::WithExceptions` if no backup runs, or the backup has
/// a fault.
pub(super) fn status(node: &NodeArgs) -> Result<Exit, String> {
    let report = query::fetch_report(&node.addr, &node.credentials()?)?;
    if report.loading {
        return Err(format!("the node at {} is starting, and doesn't know yet", node.addr));
    }
    let Some(backup) = &report.backup else {
        outln!("No continuous backup is running.");
        if let Some(stopped) = &report.stopped_backup {
            let how = if stopped.by_recovery { " by a recovery" } else { "" };
            outln!("The one to {} was stopped{how}.", printable(&stopped.url));
        }
        return Ok(Exit::WithExceptions);
    };
    out!("{}", describe(backup));
    if let Some(at) = backup.full_ms {
        outln!("Its newest full backup is of {}.", moment::format(UnixMillis(at)));
    }
    let BackupSettings { encrypted, full_every_ms, keep_ms } = backup.settings;
    outln!("{}", settings_line(encrypted, Span(full_every_ms), Keep(keep_ms.map(Span))));
    let warnings = backup.warnings();
    warnings.iter().for_each(|warning| outln!("  - {}", printable(warning)));
    Ok(Exit::complete_if(warnings.is_empty() && backup.restorable_ms.is_some()))
}

/// The continuous backup's lines in `sihai status`.
pub(crate) fn describe(backup: &BackupStatus) -> String {
    let age = duration(Duration::from_millis(backup.lag_ms));
    let state = match backup.restorable_ms.map(|at| moment::format(UnixMillis(at))) {
        // The backup is failing, so nobody has confirmed since then that its stored objects still exist.
        Some(at) if backup.behind && backup.error.is_some() => format!("last confirmed at {at} ({age} ago)"),
        Some(at) => format!("restorable up to {at} ({age} ago)"),
        None if backup.behind => "NOTHING can be restored".into(),
        None => "nothing is restorable yet".into(),
    };
    let key = format!(", {}", encryption(backup.settings.encrypted));
    let error = backup.error.as_ref().map_or(String::new(), |error| format!("; {error}"));
    let loss = backup.loss.iter().map(|loss| {
        let at = moment::format(UnixMillis(loss.at_ms));
        format!(
            "It began a new series at {at}, since stored objects had gone, and with them earlier moments: {}",
            loss.cause
        )
    });
    let copies = backup.databases.iter().map(|DatabaseCopy { name, node, age_ms }| {
        let place = node.map_or("available".into(), |node| format!("local to node {node}"));
        let age = age_ms.map(|age| format!("is {} old", duration(Duration::from_millis(age))));
        format!(
            "  Its copy of '{name}' ({place}) {}",
            age.as_deref().unwrap_or("comes with the next full backup")
        )
    });
    let lines =
        [format!("Backup to {}: {state}{key}{error}", backup.url)].into_iter().chain(copies).chain(loss);
    lines.map(|line| format!("{}\n", printable(&line))).collect()
}

/// The `sihai backup start` command line that would start this plan.
pub(crate) fn start_command(BackupPlan { location, full_every_ms, keep_ms, .. }: &BackupPlan) -> String {
    let quoted = |word: &str| match word.chars().all(|it| it.is_alphanumeric() || "/:._-".contains(it)) {
        true => word.to_string(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    let keep = if *keep_ms >= BackupSettings::FOREVER_MS { "forever".into() } else { Span(*keep_ms).short() };
    let flags = location.options.iter().map(|(name, value)| match name.as_str() {
        option::NODE_KEY => String::new(),
        option::IAM_ROLE | option::VIRTUAL_HOSTED => format!(" --{name}"),
        option::CA_FILE => format!(" --s3-ca-file {}", quoted(value)),
        _ => format!(" --{name} {}", quoted(value)),
    });
    let (url, full_every) = (quoted(&location.url), Span(*full_every_ms).short());
    format!("sihai backup start {url} --full-every {full_every} --keep {keep}{}", flags.collect::<String>())
}

/// The values of `--full-every` and `--keep`. A missing flag keeps the value of the running or the last
/// backup at this URL, because the default could delete backups that an operator meant to keep.
fn intervals(arguments: &Start, location: &Location, report: &Report) -> Result<(Span, Keep), String> {
    let running = report.backup.as_ref().map(|backup| (&backup.url, backup.settings));
    let last = running.or(report.stopped_backup.as_ref().map(|stopped| (&stopped.url, stopped.settings)));
    let (full_every_ms, keep_ms) = match last.filter(|(url, _)| **url == location.url) {
        Some((_, settings)) => (settings.full_every_ms, settings.keep_ms),
        None => (FULL_EVERY_MS, Some(KEEP_MS)),
    };
    Ok((
        arguments.full_every.unwrap_or(Span(full_every_ms)),
        arguments.keep.unwrap_or(Keep(keep_ms.map(Span))),
    ))
}

fn settings_line(is_encrypted: bool, full_every: Span, keep: Keep) -> String {
    format!(
        "It is {}. A full backup is taken every {full_every}, and everything is kept {keep}.",
        encryption(is_encrypted)
    )
}

/// The names of the plan objects in a backup directory, which the nodes write when a backup is started.
/// `None` for a bucket, or if this user may not list the directory.
fn plans_at(url: &str) -> Option<OrdSet<OsString>> {
    match std::fs::read_dir(Path::new(url).join(backup::format::PLANS)) {
        _ if url.starts_with("s3://") => None,
        Ok(entries) => Some(entries.flatten().map(|entry| entry.file_name()).collect()),
        Err(error) => (error.kind() == ErrorKind::NotFound).then(OrdSet::new),
    }
}

/// Whether `address` belongs to this machine. The test is that only a local address can be bound.
fn is_this_machine(address: &str) -> bool {
    address.to_socket_addrs().into_iter().flatten().any(|found| UdpSocket::bind((found.ip(), 0)).is_ok())
}
