//! What a person can ask of `sihai` on the command line.

use crate::config::Options;
use crate::connection::Credentials;
use clap::builder::UnknownArgumentValueParser;
use clap::{Args, Parser, Subcommand};
use std::convert::Infallible;
use std::net::Ipv6Addr;
use std::path::PathBuf;

/// A distributed database that keeps its word, and speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "sihai", version, max_term_width = 110, arg_required_else_help = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs a node: without flags, one on 127.0.0.1:6379 that keeps its data in ./sihai-data.
    ///
    /// Every flag can also be given by environment (SIHAI_ and its name: SIHAI_PEER_PORT) or in the TOML file of
    /// --config (peer-port = 16379). A flag counts more than the environment, the environment more than the file.
    #[command(after_help = SERVE_EXAMPLES)]
    Serve(Box<Options>),
    /// Shows how a cluster is, as one of its nodes sees it.
    Status(Status),
    /// Declares, lists, describes and drops databases, each with what it prefers when nodes can't talk.
    #[command(after_help = DATABASE_EXAMPLES)]
    Database(Database),
    /// Verifies the files of a node that isn't running, and changes nothing.
    Check(Check),
    /// Brings in the keys of a Redis file (dump.rdb), or of a running Redis, while the cluster serves.
    ///
    /// Files of Redis 2.8 to 8.8 are read, with all types of value but those of modules and arrays, times to live and databases. Each key is written like any other
    /// write: acknowledged keys are on disk on a majority. An interrupted import of a file goes on when the same command is given again.
    ///
    /// It ends with 0 if all is in, with 3 if all is in but something that Sihai can't hold (values of modules, for example), which
    /// is named, and with 1 if it isn't complete: then it says why, and what to do.
    #[command(after_help = IMPORT_EXAMPLES)]
    Import(Box<Import>),
    /// Writes all keys of a cluster into a file that Redis reads, while the cluster serves.
    ///
    /// All of it is as of one moment after the export began: a transaction that is carried out meanwhile is in it whole or not at all. Databases
    /// that aren't consistent are in it as the node that is asked knows them. The file appears under its name only when it is whole and on the disk.
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(Export),
    /// Prints the version, and what was built.
    Version,
}

const SERVE_EXAMPLES: &str = "\
Examples:
  sihai serve
  sihai serve --port 6380 --dir second --join 127.0.0.1:16379
  sihai serve --bind 10.0.0.2 --cluster-secret-file secret --join 10.0.0.1:16379 --dir /disk1 --dir /disk2";

const DATABASE_EXAMPLES: &str = "\
Modes:
  consistent  nothing that was acknowledged is ever lost or read stale; without a majority it refuses (the default)
  available   every node takes reads and writes, even alone, and all agree once they can talk again
  local       one node alone: the one that is asked

Examples:
  sihai database list
  sihai database create carts mode available
  sihai database create cache mode local index 5 --addr 10.0.0.2:6379
  sihai database info carts
  sihai database mode carts consistent
  sihai database drop carts force";

const IMPORT_EXAMPLES: &str = "\
Examples:
  sihai import dump.rdb
  sihai import dump.rdb --addr 10.0.0.1:6379 --password-file secret --skip-existing
  sihai import --from redis://10.0.0.9:6379
  sihai import --from redis://10.0.0.9:6379/3 --into 0 --follow";

const EXPORT_EXAMPLES: &str = "\
Examples:
  sihai export dump.rdb
  sihai export --addr 10.0.0.1:6379 --password-file secret --rdb-version 10 for-redis-7.0.rdb";

/// Which node is asked, and as whom.
#[derive(Args, Debug)]
pub struct Asked {
    /// Where clients reach the node: HOST:PORT.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379", env = "SIHAI_ADDR", value_parser = with_port)]
    pub addr: String,
    /// As which user.
    #[arg(long, value_name = "USER", env = "SIHAI_USER")]
    user: Option<String>,
    /// The password, in a file; otherwise SIHAI_AUTH in the environment.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    elsewhere: Elsewhere,
}

impl Asked {
    /// Who the node is told that is asking. The error is a sentence.
    pub fn credentials(&self) -> Result<Credentials, String> {
        Credentials::from_file_or_environment(self.user.clone(), self.password_file.as_deref(), "SIHAI_AUTH")
    }
}

/// What people try who know other clients: they are told the right flag.
#[derive(Args, Clone, Debug)]
struct Elsewhere {
    #[arg(long, short = 'p', alias = "host", hide = true, value_parser = UnknownArgumentValueParser::suggest_arg("--addr HOST:PORT"))]
    port: Option<Infallible>,
    /// Whoever is on this machine sees the arguments of all.
    #[arg(long, short = 'a', alias = "password", hide = true, value_parser = UnknownArgumentValueParser::suggest_arg("--password-file FILE"))]
    auth: Option<Infallible>,
}

fn with_port(address: &str) -> Result<String, &'static str> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    // An IPv6 address has colons of its own.
    if address.parse::<Ipv6Addr>().is_ok() || port.is_none_or(|port| port.parse::<u16>().is_err()) {
        return Err("it must end with the port where clients reach the node, as in 10.0.0.1:6379");
    }
    Ok(address.to_string())
}

/// What `sihai status` needs to know.
#[derive(Args, Debug)]
pub struct Status {
    /// Which node, and as whom.
    #[command(flatten)]
    pub asked: Asked,
    /// Everything, as JSON.
    #[arg(long)]
    pub json: bool,
}

/// What `sihai database` needs to know.
#[derive(Args, Debug)]
pub struct Database {
    /// What to do, in the words of the command DATABASE.
    #[arg(value_name = "WORDS", required = true)]
    pub words: Vec<String>,
    /// Which node, and as whom.
    #[command(flatten)]
    pub asked: Asked,
}

/// What `sihai check` needs to know.
#[derive(Args, Debug)]
pub struct Check {
    /// The node's directories; all of them, if it keeps mirrors.
    #[arg(long, value_name = "DIR", required = true, env = "SIHAI_DIR", value_delimiter = ',')]
    pub dir: Vec<PathBuf>,
}

/// What `sihai import` needs to know.
#[derive(Args, Debug)]
pub struct Import {
    /// The file.
    #[arg(value_name = "FILE", required_unless_present = "from", conflicts_with = "from")]
    pub file: Option<PathBuf>,
    /// A running Redis: redis://HOST, redis://USER@HOST:PORT/DB or anything between. It is asked for everything it has, as a replica
    /// asks, so the copy is of one moment. Its password comes from --from-password-file, or from SIHAI_FROM_AUTH in the environment.
    #[arg(long, value_name = "URL")]
    pub from: Option<String>,
    /// The password for the Redis of --from, in a file.
    #[arg(long, value_name = "FILE", requires = "from")]
    pub from_password_file: Option<PathBuf>,
    /// Then carries over what changes there, until Ctrl-C.
    #[arg(long, requires = "from", conflicts_with = "dry_run")]
    pub follow: bool,
    /// Which node, and as whom.
    #[command(flatten)]
    pub asked: Asked,
    /// Keys that exist are replaced. Unless this or --skip-existing is given, the first of them ends the import, and is named.
    #[arg(long, conflicts_with = "skip_existing")]
    pub replace: bool,
    /// Keys that exist are kept.
    #[arg(long)]
    pub skip_existing: bool,
    /// Only the keys of this database.
    #[arg(long, value_name = "N")]
    pub db: Option<u64>,
    /// All keys go into this database, instead of the one that they come from.
    #[arg(long, value_name = "N")]
    pub into: Option<u64>,
    /// Where it is noted how far the import is; otherwise beside the file, as FILE.sihai-import. It is gone when all is in.
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    pub state: Option<PathBuf>,
    /// Begins anew, whatever is noted of an earlier import.
    #[arg(long, conflicts_with = "from")]
    pub restart: bool,
    /// Reads and checks everything, and sends nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// How many connections carry keys.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub connections: u8,
}

/// What `sihai export` needs to know.
#[derive(Args, Debug)]
pub struct Export {
    /// The file to write.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Which node, and as whom.
    #[command(flatten)]
    pub asked: Asked,
    /// Who shall read it: 10, Redis 7.0 and later, without when consumers of streams last got something; 11, Redis 7.2 and later; 12,
    /// Redis 7.4 and later, needed where fields of hashes expire. Sihai reads all of them.
    #[arg(long, value_name = "N", default_value_t = 11, value_parser = clap::value_parser!(u16).range(10..=12))]
    pub rdb_version: u16,
    /// Replaces the file if it exists.
    #[arg(long)]
    pub overwrite: bool,
}
