//! The command line of `sihai import`.

use crate::cli::NodeArgs;
use clap::Args;
use std::path::PathBuf;

const IMPORT_EXAMPLES: &str = "\
Examples:
  sihai import dump.rdb
  sihai import dump.rdb --addr 10.0.0.1:6379 --password-file secret --skip-existing
  sihai import /var/lib/redis/appendonlydir
  redis-cli -h 10.0.0.9 --rdb - | sihai import -
  sihai import --from redis://10.0.0.9:6379
  sihai import --from redis://10.0.0.9:6379/3 --into 0 --follow
  sihai import --from redis://10.0.0.9:6379 --verify";

/// Imports the keys of a Redis file, or of a running Redis or Redis Cluster, while the cluster serves.
///
/// Reads Redis 2.8 to 8.10 and Valkey up to 9.2: databases, TTLs, functions, and all value types except
/// arrays, path hashes and those of modules. Each key is an ordinary write: acknowledged keys are on disk on
/// a majority. An interrupted import of a file resumes when the same command is run again.
///
/// The exit status is 0 if everything was imported, 3 if only items that Sihai can't hold were skipped
/// (module values, for example), which are listed, and 1 if the import is incomplete: then it prints the
/// cause and what to do.
#[derive(Args, Debug)]
#[command(after_help = IMPORT_EXAMPLES)]
pub struct Import {
    /// An RDB file (dump.rdb), an append-only file or directory, or - for standard input. Files may be
    /// compressed with gzip.
    #[arg(value_name = "FILE", required_unless_present = "from", conflicts_with = "from")]
    pub file: Option<PathBuf>,
    /// A running Redis: redis://HOST, redis://USER@HOST:PORT/DB or anything between; rediss:// for TLS.
    /// It is asked for a full sync, as by a replica, so the copy is a point-in-time snapshot. For a Redis
    /// Cluster, any node leads to all masters. The password comes from --from-password-file, or from
    /// SIHAI_FROM_AUTH in the environment.
    #[arg(long, value_name = "URL")]
    pub from: Option<String>,
    /// The password for the Redis of --from, in a file.
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_password_file: Option<PathBuf>,
    /// The CA of the certificate of the Redis of --from [default: the system's CAs].
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_tls_ca_file: Option<PathBuf>,
    /// A client certificate for the Redis of --from. By default, a Redis with TLS requires one.
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_tls_cert_file: Option<PathBuf>,
    /// The client certificate's private key, unless the certificate's file has it.
    #[arg(long, value_name = "FILE", requires = "from_tls_cert_file")]
    pub from_tls_key_file: Option<PathBuf>,
    /// Accept a certificate from the CA of --from-tls-ca-file, whichever host it names, as redis-cli does.
    #[arg(long, requires = "from_tls_ca_file")]
    pub from_tls_any_name: bool,
    /// After the copy, apply the origin's changes until Ctrl-C. Meanwhile the origin decides when keys
    /// expire, so a short TTL reads as a few minutes; the true times are set at the end.
    #[arg(long, requires = "from", conflicts_with = "dry_run")]
    pub follow: bool,
    /// Copy nothing, but compare the keys of the origin and the target while both serve. The exit status is 3
    /// if they differ.
    #[arg(long, requires = "from", conflicts_with_all = ["follow", "dry_run", "replace", "skip_existing"])]
    pub verify: bool,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
    /// Replace existing keys. Without this or --skip-existing, the first existing key ends the import with an
    /// error.
    #[arg(long, conflicts_with = "skip_existing")]
    pub replace: bool,
    /// Keep existing keys.
    #[arg(long)]
    pub skip_existing: bool,
    /// Import only this database.
    #[arg(long, value_name = "N")]
    pub db: Option<u64>,
    /// Import all keys into this database instead of their original one.
    #[arg(long, value_name = "N")]
    pub into: Option<u64>,
    /// The file in which progress is saved; by default FILE.sihai-import, next to the input. It is removed
    /// when the import completes.
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    pub state: Option<PathBuf>,
    /// Start over, ignoring the saved progress of an earlier import.
    #[arg(long, conflicts_with = "from")]
    pub restart: bool,
    /// Read and check everything, but send nothing. Estimates the memory on each node of the target, if that
    /// answers. The exit status is 3 if the keys don't fit.
    #[arg(long)]
    pub dry_run: bool,
    /// The number of connections to the target.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub connections: u8,
}
