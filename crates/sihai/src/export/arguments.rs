//! The command line of `sihai export`.

use crate::cli::NodeArgs;
use crate::recover::arguments::Sources;
use clap::Args;
use keyspace::rdb::file::Writer;
use std::path::PathBuf;

const EXPORT_EXAMPLES: &str = "\
Examples:
  sihai export dump.rdb
  sihai export - | gzip > dump.rdb.gz
  sihai export --dir data dump.rdb
  sihai export --addr 10.0.0.1:6379 --password-file secret --rdb-version 10 for-redis-7.0.rdb";

/// Writes all keys of a cluster into an RDB file that Redis reads, while the cluster serves.
///
/// The file is a point-in-time snapshot taken after the export began: a concurrent transaction is in it
/// entirely or not at all. Available and local databases are exported as the connected node has them. The
/// file appears under its name only when it is complete and synced.
///
/// With --dir, it reads the files of a stopped node instead, even damaged files, and connects to no node.
///
/// The exit status is 0 if the file holds everything, and 1 if no file was written. It is 3 if the file lacks
/// local databases of other nodes, or if the cluster reports that replicas differ, so that the file may have
/// the wrong data. With --dir, 3 means that data is missing or unreadable, or that a transaction may be torn.
/// The output names each case.
#[derive(Args, Debug)]
#[command(after_help = EXPORT_EXAMPLES)]
pub struct Export {
    /// The file to write; - is standard output.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
    /// The RDB version: 10 for Redis 7.0, 11 for Redis 7.2 and Valkey, 12 for Redis 7.4, 14 for Redis 8.8, 80
    /// for Valkey 9; later releases and Sihai read them too. Only 12, 14 and 80 hold hash fields that expire,
    /// and only 14 the state of idempotent XADD [default: 11, or 12 if hash fields expire].
    #[arg(long, value_name = "N", value_parser = parse_version)]
    pub rdb_version: Option<u16>,
    /// Replaces the file if it exists.
    #[arg(long)]
    pub overwrite: bool,
    /// Reads this directory of a stopped node, and changes nothing in it. If the node has mirrors, name all.
    // This flag doesn't read SIHAI_DIR. That variable is set where a node runs, and would turn an export of
    // the running node into an offline export, which fails.
    #[arg(long, value_name = "DIR", value_delimiter = ',')]
    pub dir: Vec<PathBuf>,
    /// The other nodes' directories, and the handling of corrupt entries.
    #[command(flatten)]
    pub sources: Sources,
}

fn parse_version(text: &str) -> Result<u16, &'static str> {
    let version = text.parse().ok().filter(|version| Writer::for_version(*version).is_some());
    version.ok_or("the versions are 10, 11, 12, 14 and 80")
}
