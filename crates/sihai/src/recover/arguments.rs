//! The command line of `sihai recover`, and the part of it that `sihai export --dir` shares.

use clap::Args;
use std::path::PathBuf;

const RECOVER_EXAMPLES: &str = "\
Examples:
  sihai recover --dir data
  sihai recover --dir data --accept-data-loss
  sihai recover --dir data --survivor /mnt/copy-of-node-4 --accept-data-loss";

/// Makes a stopped node a cluster of its own, after a lost majority or a corrupt disk.
///
/// Without --accept-data-loss it prints what would be lost, and changes nothing. With it, the node gets a new
/// cluster id, which empty nodes can join and old members can't. Its old files are kept in a subdirectory.
#[derive(Args, Debug)]
#[command(after_help = RECOVER_EXAMPLES)]
pub struct Recover {
    /// The node's directories; all of them, if it keeps mirrors.
    #[arg(long, value_name = "DIR", required = true, env = "SIHAI_DIR", value_delimiter = ',')]
    pub dir: Vec<PathBuf>,
    /// The other nodes' directories, and the handling of corrupt entries.
    #[command(flatten)]
    pub sources: Sources,
    /// Carries out the plan. Acknowledged writes may be lost.
    #[arg(long)]
    pub accept_data_loss: bool,
}

/// The flags that accompany `--dir`.
#[derive(Args, Debug)]
pub struct Sources {
    /// The directory of another stopped node of the cluster, or a copy of it; its mirrors are separated by
    /// commas. Repeat it for each node. It is only read, and each shard's most advanced replica is used.
    #[arg(long, value_name = "DIR", requires = "dir", value_parser = parse_mirrors)]
    pub survivor: Vec<Mirrors>,
    /// Ends a shard's log at its first corrupt entry. By default, the entries after it are applied too.
    #[arg(long, requires = "dir")]
    pub stop_at_corruption: bool,
}

/// The directories of one node.
#[derive(Clone, Debug)]
pub struct Mirrors(pub Vec<PathBuf>);

fn parse_mirrors(text: &str) -> Result<Mirrors, &'static str> {
    match text.split(',').any(str::is_empty) {
        true => Err("a directory's name is empty"),
        false => Ok(Mirrors(text.split(',').map(PathBuf::from).collect())),
    }
}
