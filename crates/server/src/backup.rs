//! `sihai backup`: takes, lists, verifies and prunes backups, and starts and stops the continuous one.
//!
//! The node decides what a backup holds (the crate `backup`). This side only stores objects: `envelope`
//! compresses and encrypts them, and `store` puts them into a directory or a bucket (`s3`). For `create` that
//! happens in this command, and for a continuous backup in the node's `driver`.

/// The command line.
pub mod arguments;
/// `sihai backup create`.
mod create;
/// Executes a node's requests to the store.
pub(crate) mod driver;
/// Compression, encryption and checksums.
pub mod envelope;
/// `sihai backup list`, `verify` and `prune`.
mod inspect;
/// Times as operators read and write them.
pub mod moment;
/// The connection to a bucket.
mod s3;
/// The objects at a location.
pub(crate) mod store;

use self::arguments::{Backup, Start};
use crate::connection::Connection;
use crate::human::{duration, printable};
use crate::status;
use base::UnixMillis;
use node::status::backup::BackupStatus;
use std::time::Duration;

/// How long a node may take to reply. It checks a location for 20 s at most.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Runs the subcommand. `Ok(false)` means success with exceptions that were reported.
pub fn run(command: &Backup) -> Result<bool, String> {
    match command {
        Backup::Create { store, node } => create::run(&store.location()?, node),
        Backup::List { store } => inspect::list(&store.location()?).map(|()| true),
        Backup::Verify { store } => inspect::verify(&store.location()?),
        Backup::Prune { store, keep, dry_run } => {
            inspect::prune(&store.location()?, *keep, *dry_run).map(|()| true)
        }
        Backup::Start(arguments) => start(arguments).map(|()| true),
        Backup::Stop { node } => {
            status::call(&node.addr, &node.credentials()?, &[b"SIHAI", b"BACKUP", b"STOP"])?;
            println!("The continuous backup is stopped. What it has stored stays, and can be restored.");
            Ok(true)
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
    status::call_on(&mut connection, &node.addr, &args)?;
    println!(
        "The continuous backup to {} is running. It can be restored once its first full backup is complete; \
         'sihai status' shows that.\nA full backup is taken every {}, and everything is kept {keep}.",
        location.url,
        duration(full_every.0)
    );
    let databases = status::fetch_report(&node.addr, &node.credentials()?)?.databases;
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
