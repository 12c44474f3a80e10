//! The command line of `sihai backup`. Doc comments on the clap types are the help texts.

use super::span::{Keep, Span};
use crate::cli::NodeArgs;
use catalog::backup::{BackupPlan, Location, option};
use clap::{Args, Subcommand};
use std::fmt;
use std::path::{Path, PathBuf};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Backup {
    /// Stores the whole cluster as of one moment, while it serves.
    ///
    /// This command writes to URL itself. It exits with 3 if a local or an available database couldn't be
    /// reached, and names it.
    Create {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
        /// The node to connect to, and the credentials.
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Starts a continuous backup, from which any moment can be restored.
    ///
    /// The nodes write to URL. So a directory must be shared by all nodes, and the files that the flags name
    /// are read on each node. Repeating this command with the same URL changes only the given intervals.
    Start(Start),
    /// Stops the continuous backup.
    Stop {
        /// The node to connect to, and the credentials.
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Shows the continuous backup's state and settings.
    ///
    /// It exits with 3 if no continuous backup is running, or if the backup is behind or has another fault.
    Status {
        /// The node to connect to, and the credentials.
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Lists the moments that can be restored.
    ///
    /// It exits with 3 if objects are missing, and names them. Only `verify` checks the objects' contents.
    List {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Reads every object, and names the objects that are missing or damaged.
    ///
    /// It exits with 1 if it names an object, and with 3 if all objects are sound but a backup is incomplete.
    Verify {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Deletes old and interrupted backups. The newest sound backup of each cluster always stays.
    ///
    /// It verifies each cluster's newest backup before it deletes anything. It exits with 3 if it has found a
    /// backup that is damaged, or that can't be checked without its key.
    Prune {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
        /// How far back a restore must remain possible: 36h, 30d, 26w, 1y, or forever.
        #[arg(long, value_name = "TIME")]
        keep: Keep,
        /// Only say what would be deleted.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The arguments of `sihai backup start`.
#[derive(Args, Debug)]
pub struct Start {
    /// The location.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The time between two full backups. Local databases are restored as of a full backup [default: as
    /// before at this URL, or 6h].
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub full_every: Option<Span>,
    /// How far back a restore must remain possible: 36h, 30d, 26w, 1y, or forever [default: as before at this
    /// URL, or 7d].
    #[arg(long, value_name = "TIME")]
    pub keep: Option<Keep>,
    /// Accept a directory that a node on this machine sees and this command doesn't, as in a container.
    #[arg(long)]
    pub nodes_only: bool,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub node: NodeArgs,
}

// The location of backups, and the means to open it. A doc comment would replace the help text of the
// subcommands.
#[derive(Args, Debug)]
pub struct StoreArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    #[arg(value_name = "URL")]
    url: String,
    /// Encrypt and decrypt with the key in this file (openssl rand -hex 32).
    #[arg(long, value_name = "FILE", env = "SIHAI_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// The URL of an S3 server other than Amazon's [default: AWS_ENDPOINT_URL].
    #[arg(long, value_name = "URL", help_heading = "S3")]
    endpoint: Option<String>,
    /// The bucket's region [default: AWS_REGION, or us-east-1].
    #[arg(long, value_name = "NAME", help_heading = "S3")]
    region: Option<String>,
    /// A file like ~/.aws/credentials [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY].
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    credentials_file: Option<PathBuf>,
    /// Get credentials from the machine's or the container's IAM role.
    #[arg(long, help_heading = "S3", conflicts_with = "credentials_file")]
    iam_role: bool,
    /// The CAs that sign the server's certificate [default: AWS_CA_BUNDLE, or the system's].
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_ca_file: Option<PathBuf>,
    /// Put the bucket's name into the host name, not the path. This is automatic for Alibaba OSS and Tencent
    /// COS.
    #[arg(long, help_heading = "S3")]
    virtual_hosted: bool,
}

impl StoreArgs {
    /// The backup location. Its paths are made absolute, because a node has another working directory.
    pub(crate) fn location(&self) -> Result<Location, String> {
        let url = parse_url(self.url.trim())?;
        let options = [
            (option::KEY_FILE, self.key_file.as_deref().map(absolute).transpose()?),
            (option::CREDENTIALS_FILE, self.credentials_file.as_deref().map(absolute).transpose()?),
            (option::ENDPOINT, self.endpoint.clone()),
            (option::REGION, self.region.clone()),
            (option::IAM_ROLE, self.iam_role.then(|| "yes".into())),
            (option::CA_FILE, self.s3_ca_file.as_deref().map(absolute).transpose()?),
            (option::VIRTUAL_HOSTED, self.virtual_hosted.then(|| "yes".into())),
        ];
        let options = options.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?)));
        let location = Location { url, options: options.collect() };
        location.check().map(|()| location)
    }
}

/// Normalizes the URL argument. A mistyped URL or remote path is refused, because it would otherwise be taken
/// for a local directory.
fn parse_url(url: &str) -> Result<String, String> {
    let first = url.split('/').next().unwrap_or_default();
    match url.split_once("://").map(|(scheme, rest)| (scheme.to_lowercase(), rest)) {
        Some((scheme, rest)) if scheme == "s3" => Ok(format!("s3://{}", rest.trim_end_matches('/'))),
        Some((scheme, path)) if scheme == "file" => absolute(Path::new(path)),
        Some((scheme, _)) => Err(format!("URL is a directory or s3://BUCKET/PREFIX, not {scheme}://")),
        None if first.contains(':') || first.starts_with('~') || url.to_lowercase().starts_with("s3//") => {
            Err(format!(
                "'{url}' is neither s3://BUCKET/PREFIX nor an ordinary path. For a directory of that name, put ./ before it"
            ))
        }
        None => absolute(Path::new(url)),
    }
}

fn absolute(path: &Path) -> Result<String, String> {
    let invalid = |why: &dyn fmt::Display| format!("'{}' is no usable path: {why}", path.display());
    let path: PathBuf = std::path::absolute(path).map_err(|error| invalid(&error))?.components().collect();
    path.into_os_string().into_string().map_err(|_| invalid(&"it isn't UTF-8"))
}

fn interval(text: &str) -> Result<Span, String> {
    let span: Span = text.parse()?;
    BackupPlan::check_interval(span.0).map(|()| span)
}
