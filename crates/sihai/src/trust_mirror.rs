//! `sihai trust-mirror`: lets a node start again after one of its mirrors was lost while it was stopped.
//!
//! This is a command and not a flag of `sihai serve`, because a flag would stay in the node's configuration,
//! and accept a stale mirror at a later start.

use crate::recover;
use clap::Args;
use client::{errln, outln};
use server::disk::{self, RealDisk};
use server::{host, install};
use std::path::PathBuf;
use storage::{Options, Store};

/// Lets a stopped node start without a mirror that is gone for good.
///
/// A node doesn't start while a mirror is missing that was in use, because that mirror may have newer writes.
/// This command declares that the given mirrors are up to date. If they had failed before the missing one
/// did, the writes since then are lost, unless other nodes have them.
#[derive(Args, Debug)]
pub struct TrustMirror {
    /// The mirrors that are left.
    #[arg(long, value_name = "DIR", required = true, env = "SIHAI_DIR", value_delimiter = ',')]
    dir: Vec<PathBuf>,
}

/// Records in the log of every engine that the given directories are its only mirrors.
pub(crate) fn run(TrustMirror { dir: dirs }: &TrustMirror) -> Result<(), String> {
    install::refuse_if_pending(dirs)?;
    recover::prepare(dirs)?;
    for number in 1..=host::existing_engines(dirs) {
        let used = host::engine_dirs(dirs, number).into_iter().filter(|dir| disk::was_used(dir));
        let options = Options { forgets_missing_mirrors: true, ..recover::store_options() };
        let (_, recovery) =
            Store::open(used.map(RealDisk::new).collect(), options).map_err(|error| error.to_string())?;
        recovery.warnings.iter().for_each(|warning| errln!("{warning}"));
    }
    outln!("The node can start from these mirrors now. An empty directory beside them becomes a new mirror.");
    Ok(())
}
