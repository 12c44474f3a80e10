//! `sihai backup`: takes, lists, verifies and prunes backups, and controls the continuous backup.

/// The command line.
pub(crate) mod arguments;
/// `sihai backup start`, `stop` and `status`.
mod continuous;
/// `sihai backup create`.
mod create;
/// `sihai backup list`.
mod list;
/// Times as operators read and write them.
pub mod moment;
/// `sihai backup prune`.
mod prune;
/// Lengths of time, up to years.
mod span;
/// `sihai backup verify`.
mod verify;

pub(crate) use self::continuous::{describe, start_command};

use self::arguments::Backup;
use crate::Exit;
use backup::inventory::{Inventory, Listed};
use client::human::printable;
use client::outln;
use std::time::Duration;

/// How long a node may take to reply. A node's check of a backup location takes up to 20 s.
const TIMEOUT: Duration = Duration::from_secs(40);

/// Runs the subcommand.
pub(crate) fn run(command: &Backup) -> Result<Exit, String> {
    match command {
        Backup::Create { store, node } => create::run(&store.location()?, node),
        Backup::List { store } => list::run(&store.location()?),
        Backup::Verify { store } => verify::run(&store.location()?),
        Backup::Prune { store, keep, dry_run } => prune::run(&store.location()?, *keep, *dry_run),
        Backup::Start(arguments) => continuous::start(arguments).map(|()| Exit::Success),
        Backup::Stop { node } => continuous::stop(node).map(|()| Exit::Success),
        Backup::Status { node } => continuous::status(node),
    }
}

fn size_of_all<'a>(objects: impl IntoIterator<Item = &'a Listed>) -> u64 {
    objects.into_iter().map(|object| object.bytes).sum()
}

fn encryption(is_encrypted: bool) -> &'static str {
    if is_encrypted { "encrypted" } else { "NOT encrypted" }
}

/// Prints the databases that the full backups have left out. Returns true if no database was left out.
fn print_omissions(inventory: &Inventory) -> bool {
    let fulls = inventory.series.iter().flat_map(|series| &series.fulls);
    let omissions: Vec<String> = fulls
        .flat_map(|full| full.omitted.iter().map(|it| format!("{} leaves out {it}", full.name)))
        .collect();
    omissions.iter().for_each(|omission| outln!("{}", printable(omission)));
    omissions.is_empty()
}
