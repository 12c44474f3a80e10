//! The command line of `sihai`. Doc comments on the clap types are the help texts.

pub mod manual;
mod node_args;

pub use node_args::NodeArgs;

use crate::certs::Certs;
use crate::export::arguments::Export;
use crate::import::arguments::Import;
use crate::job::arguments::Job;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use server::config::{Options, environment};
use std::path::PathBuf;

/// A distributed database that keeps its word, and speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(name = "sihai", version = crate::VERSION, max_term_width = 110, arg_required_else_help = true)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses the command line and the environment. Also returns warnings about environment variables. The
    /// error is a usage error, or the text that `--help` or `--version` asks for.
    pub fn read() -> Result<(Self, Vec<String>), clap::Error> {
        let command = Self::command();
        let warnings = environment::warnings(&command);
        let mut command = environment::ignore_empty(command);
        let matches = command.try_get_matches_from_mut(std::env::args_os())?;
        let cli = Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        Ok((cli, warnings))
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs a node: without flags, one on 127.0.0.1:6379 that keeps its data in ./sihai-data.
    ///
    /// Every flag can also be set in the environment (SIHAI_ and its name: SIHAI_PEER_PORT) or in the TOML
    /// file of --config (peer-port = 16379). Flags override the environment, which overrides the file.
    #[command(after_help = SERVE_EXAMPLES)]
    Serve(Box<Options>),
    /// Runs a cluster of four nodes on this machine, with a console that kills nodes and cuts links.
    ///
    /// The data lies in a temporary folder, which is removed when the demo is stopped with Ctrl-C. SIHAI_
    /// variables are ignored.
    Demo(Demo),
    /// Shows the health of a cluster, as one of its nodes sees it.
    Status(Status),
    /// Lists, drains and removes the nodes of a cluster.
    #[command(subcommand)]
    Node(crate::members::Members),
    /// Creates, lists, describes and drops databases, and sets their consistency modes.
    #[command(after_help = DATABASE_EXAMPLES)]
    Database(Database),
    /// Runs a Lua function on every key of a database, exactly once, and steers such jobs.
    #[command(subcommand)]
    Job(Job),
    /// Verifies the files of a node that isn't running, and changes nothing.
    Check(Check),
    /// Compares the replicas of every shard while the cluster serves. Ctrl-C detaches.
    Verify(NodeArgs),
    // Here and below, a doc comment would replace the help text of the arguments.
    Rebuild(crate::rebuild::Rebuild),
    #[command(subcommand)]
    Shard(crate::shards::Shards),
    Import(Box<Import>),
    Export(Export),
    /// Takes, lists, verifies and prunes backups, and starts and stops the continuous backup.
    #[command(subcommand)]
    Backup(crate::backup::arguments::Backup),
    Restore(Box<crate::restore::arguments::Arguments>),
    Recover(crate::recover::arguments::Recover),
    TrustMirror(crate::trust_mirror::TrustMirror),
    Certs(Certs),
    /// Prints the version and build information.
    Version,
    /// Prints the completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Writes the man pages into a directory.
    #[command(hide = true)]
    Manual {
        /// The directory.
        dir: PathBuf,
    },
}

const SERVE_EXAMPLES: &str = "\
Examples:
  sihai serve
  sihai serve --port 6380 --dir second --join 127.0.0.1:16379
  sihai serve --bind 0.0.0.0 --cluster-secret-file secret --initial-members a:16379,b:16379,c:16379
  sihai serve --bind 10.0.0.1 --bind 127.0.0.1 --cluster-secret-file secret --requirepass-file password
  sihai serve --bind 10.0.0.2 --cluster-secret-file secret --join 10.0.0.1:16379 --dir /disk1 --dir /disk2";

const DATABASE_EXAMPLES: &str = "\
Modes:
  consistent  acknowledged writes are never lost and reads are never stale; needs a majority (the default)
  available   every node accepts reads and writes, even when partitioned, and all converge afterwards
  local       stored on one node only: the one that the command is sent to

Examples:
  sihai database list
  sihai database create carts mode available
  sihai database create cache mode local index 5 --addr 10.0.0.2:6379
  sihai database info carts
  sihai database mode carts consistent
  sihai database drop carts force";

/// The arguments of `sihai demo`.
#[derive(Args, Debug)]
pub struct Demo {
    /// The first node's port for Redis clients; the other nodes take the next three. The console is on this
    /// port + 1999.
    #[arg(long, value_name = "PORT", default_value_t = 7001, value_parser = clap::value_parser!(u16).range(1..=i64::from(crate::demo::PORT_MAX)))]
    pub port: u16,
    /// Don't open the console in a browser.
    #[arg(long)]
    pub no_browser: bool,
}

/// The arguments of `sihai status`.
#[derive(Args, Debug)]
pub struct Status {
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
    /// Print the full report as JSON.
    #[arg(long)]
    pub json: bool,
    /// Report health by the exit status: 0 if healthy, 3 if every shard serves but a node is missing or has a
    /// problem, and 1 if a shard doesn't serve or the node can't be reached.
    #[arg(long)]
    pub check: bool,
    /// With --check, exit with 0 although writes are refused at maxmemory, so that a rollout can go on.
    #[arg(long, env = "SIHAI_ALLOW_FULL", value_parser = clap::builder::BoolishValueParser::new())]
    pub allow_full: bool,
}

/// The arguments of `sihai database`.
#[derive(Args, Debug)]
pub struct Database {
    /// The arguments of the DATABASE command.
    #[arg(value_name = "WORDS", required = true)]
    pub words: Vec<String>,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
}

/// The arguments of `sihai check`.
#[derive(Args, Debug)]
pub struct Check {
    /// The node's directories; all of them, if it keeps mirrors.
    #[arg(long, value_name = "DIR", required = true, env = "SIHAI_DIR", value_delimiter = ',')]
    pub dir: Vec<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Cli::command().debug_assert();
    }
}
