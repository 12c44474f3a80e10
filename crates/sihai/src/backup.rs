//! `sihai backup`: takes, lists, verifies and prunes backups, and starts and stops the continuous one.

/// The command line.
pub(crate) mod arguments;
/// `sihai backup create`.
mod create;
/// `sihai backup list`, `verify` and `prune`.
mod inspect;
/// Times as operators read and write them.
pub mod moment;

use self::arguments::{Backup, Start};
use crate::Exit;
use crate::query;
use base::UnixMillis;
use client::connection::Connection;
use client::human::{duration, printable};
use status::backup::BackupStatus;
use std::time::Duration;

/// How long a node may take to reply. It checks a location for 20 s at most.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Runs the subcommand.
pub(crate) fn run(command: &Backup) -> Result<Exit, String> {
    match command {
        Backup::Create { store, node } => create::run(&store.location()?, node),
        Backup::List { store } => inspect::list(&store.location()?).map(|()| Exit::Success),
        Backup::Verify { store } => inspect::verify(&store.location()?),
        Backup::Prune { store, keep, dry_run } => {
            inspect::prune(&store.location()?, *keep, *dry_run).map(|()| Exit::Success)
        }
        Backup::Start(arguments) => start(arguments).map(|()| Exit::Success),
        Backup::Stop { node } => {
            query::call(&node.addr, &node.credentials()?, &[b"SIHAI", b"BACKUP", b"STOP"])?;
            println!("The continuous backup is stopped. What it has stored stays, and can be restored.");
            Ok(Exit::Success)
        }
    }
}

fn start(Start { store, full_every, keep, node }: &Start) -> Result<(), String> {
    let location = store.location()?;
    let (full_every_ms, keep_ms) = (full_every.0.as_millis().to_string(), keep.millis().to_string());
    let mut args = vec!["SIHAI", "BACKUP", "START", &location.url, &full_every_ms, &keep_ms];
    args.extend(location.options.iter().flat_map(|(name, value)| [name.as_str(), value]));
    let args: Vec<&[u8]> = args.into_iter().map(str::as_bytes).collect();
    let mut connection = Connection::to_node(&node.addr, &node.credentials()?, TIMEOUT)?;
    query::call_on(&mut connection, &node.addr, &args)?;
    println!(
        "The continuous backup to {} is running. It can be restored once its first full backup is complete; \
         'sihai status' shows that.\nA full backup is taken every {}, and everything is kept {keep}.",
        location.url,
        duration(full_every.0)
    );
    let databases = query::fetch_report(&node.addr, &node.credentials()?)?.databases;
    for database in databases.iter().filter(|database| database.mode != "consistent") {
        println!("'{}' is {}, so only the full backups have it.", printable(&database.name), database.mode);
    }
    Ok(())
}

/// The continuous backup's line in `sihai status`.
pub(crate) fn describe(backup: &BackupStatus) -> String {
    let state = match backup.restorable_ms {
        Some(at) => {
            let age = duration(Duration::from_millis(backup.lag_ms));
            format!("restorable up to {} ({age} ago)", moment::format(UnixMillis(at)))
        }
        None => "nothing is restorable yet".into(),
    };
    let error = backup.error.as_ref().map_or(String::new(), |error| format!("; {error}"));
    printable(&format!("Backup to {}: {state}{error}", backup.url)).into_owned()
}
