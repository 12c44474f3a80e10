//! The command line of `sihai restore`. Doc comments on the clap types are the help texts.

use crate::backup::arguments::StoreArgs;
use crate::backup::moment::Moment;
use crate::cli::NodeArgs;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  sihai restore /backups
  sihai restore s3://bucket/sihai --at 2027-01-31T09:30:00Z --key-file backup.key
  sihai restore /backups --at -10m --db 0 --into before";

/// Restores a backup into an empty cluster of any size, or one database beside live data.
///
/// An interrupted restore is resumed by the same command. It exits with 0 once it has counted all keys in the
/// cluster, and with 3 if it has left something out, which it names.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// The location.
    #[command(flatten)]
    pub store: StoreArgs,
    /// Restore the last moment at or before this time: one with a zone, a Unix time, or one like -1h30m
    /// [default: the newest].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub at: Option<Moment>,
    /// Restore only the keys of this database of the backup, by name or number.
    #[arg(long, value_name = "DATABASE")]
    pub db: Option<String>,
    /// Put the keys of --db into this empty database. The database is created if it doesn't exist.
    #[arg(long, value_name = "DATABASE", requires = "db")]
    pub into: Option<String>,
    /// The node of the backup whose copy to restore, for each local database that several nodes had.
    #[arg(long, value_name = "NODE")]
    pub local_from: Option<u32>,
    /// The cluster whose backup to restore, if URL has those of several: its id, or the beginning of that.
    #[arg(long, value_name = "ID")]
    pub cluster: Option<String>,
    /// Restore users and passwords, although the backup is this cluster's own.
    #[arg(long, conflicts_with = "db")]
    pub access: bool,
    /// Restore settings, functions and jobs, although the backup is this cluster's own.
    #[arg(long, conflicts_with = "db")]
    pub settings: bool,
    /// Restore even if the keys don't fit beside the live ones. Full nodes then evict keys or refuse writes.
    #[arg(long)]
    pub overcommit: bool,
    /// Read and check everything, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub node: NodeArgs,
}
