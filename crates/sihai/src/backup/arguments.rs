//! The command line of `sihai backup`. Doc comments on the clap types are the help texts.

use crate::cli::NodeArgs;
use catalog::backup::Location;
use clap::{Args, Subcommand};
use client::human::duration;
use server::archive::store::option;
use server::config::Time;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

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
    /// The nodes write to URL. So a directory must be shared by all of them, and the files that the flags
    /// name are read on each node. Given again with the same URL, it only changes the intervals.
    Start(Start),
    /// Stops the continuous backup.
    Stop {
        /// The node to connect to, and the credentials.
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Lists the moments that can be restored.
    List {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Reads every object, and names those that are missing or damaged.
    ///
    /// It exits with 1 if there are any, and with 3 if all are sound but a backup is incomplete.
    Verify {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Deletes old and interrupted backups. The newest complete one always stays.
    Prune {
        /// The location.
        #[command(flatten)]
        store: StoreArgs,
        /// How far back a restore must remain possible: 36h, 30d, or forever.
        #[arg(long, value_name = "TIME")]
        keep: Keep,
        /// Only say how much would be deleted.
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
    /// The time between two full backups. Available and local databases are only in those.
    #[arg(long, value_name = "TIME", default_value = "6h", value_parser = interval)]
    pub full_every: Time,
    /// How far back a restore must remain possible: 36h, 30d, or forever.
    #[arg(long, value_name = "TIME", default_value = "7d")]
    pub keep: Keep,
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
}

impl StoreArgs {
    /// The location, with absolute paths: a node has another working directory.
    pub(crate) fn location(&self) -> Result<Location, String> {
        let url = self.url.trim();
        let url = match url.split_once("://") {
            Some(("s3", _)) if url.contains('@') => return Err("an s3:// URL holds no credentials".into()),
            Some(("s3", _)) => url.trim_end_matches('/').to_string(),
            Some(("file", path)) => absolute(Path::new(path))?,
            Some((scheme, _)) => {
                return Err(format!("URL is a directory or s3://BUCKET/PREFIX, not {scheme}://"));
            }
            None => absolute(Path::new(url))?,
        };
        if self.endpoint.as_ref().is_some_and(|endpoint| endpoint.contains('@')) {
            return Err("the endpoint holds no credentials: give them with --credentials-file".into());
        }
        let options = [
            (option::KEY_FILE, self.key_file.as_deref().map(absolute).transpose()?),
            (option::CREDENTIALS_FILE, self.credentials_file.as_deref().map(absolute).transpose()?),
            (option::ENDPOINT, self.endpoint.clone()),
            (option::REGION, self.region.clone()),
            (option::IAM_ROLE, self.iam_role.then(|| "yes".into())),
        ];
        let options = options.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?)));
        Ok(Location { url, options: options.collect() })
    }
}

fn absolute(path: &Path) -> Result<String, String> {
    let invalid = |why: &dyn fmt::Display| format!("'{}' is no usable path: {why}", path.display());
    let path: PathBuf = std::path::absolute(path).map_err(|error| invalid(&error))?.components().collect();
    path.into_os_string().into_string().map_err(|_| invalid(&"it isn't UTF-8"))
}

fn interval(text: &str) -> Result<Time, String> {
    let time: Time = text.parse()?;
    if time.0 < Duration::from_secs(1) { Err("it must be at least 1s".into()) } else { Ok(time) }
}

/// How long backups are kept; `None` is forever.
#[derive(Clone, Copy, Debug)]
pub struct Keep(Option<Duration>);

impl Keep {
    pub(super) fn millis(self) -> u64 {
        self.0.map_or(i64::MAX as u64, |time| time.as_millis() as u64)
    }
}

impl FromStr for Keep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self(if text == "forever" { None } else { Some(text.parse::<Time>()?.0) }))
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(time) => write!(f, "for {}", duration(time)),
            None => f.write_str("forever"),
        }
    }
}
