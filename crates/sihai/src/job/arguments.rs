//! The command line of `sihai job`. Doc comments are the help texts.

use crate::cli::NodeArgs;
use catalog::jobs::looks_like_option;
use clap::{Args, Subcommand};
use std::path::PathBuf;

const RUN_EXAMPLES: &str = "\
Examples:
  sihai job run word_count.lua count_words --type string --combine add_counts --merge top_words -- ARGS 10
  sihai job run migrate.lua split_names --match 'user:*' --rate 5000 --dry-run
  sihai job run migrate.lua split_names MATCH 'user:*' SKIP 10

Exit status: 0 if the job is done, 3 if it has skipped keys, and 1 if it is paused, cancelled or failed.";

/// The subcommands of `sihai job`.
#[derive(Debug, Subcommand)]
pub enum Job {
    /// Loads a library, starts a job in the cluster, and follows it to its result. Ctrl-C detaches.
    ///
    /// The library replaces one of the same name, unless the job is refused or a dry run. Repeating the
    /// command starts and loads nothing.
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<Run>),
    /// Follows a job to its result.
    Follow(Named),
    /// Lists the jobs.
    List(NodeArgs),
    /// Shows a job's progress by shard, and the keys on which it has failed.
    Status(Named),
    /// Stops a job until it is resumed.
    Pause(Named),
    /// Continues a paused job.
    Resume(Named),
    /// Ends a job. What it has written stays.
    Cancel(Named),
    /// Forgets a job that has ended, with its result.
    Delete(Named),
}

/// The arguments of a subcommand about one job.
#[derive(Args, Debug)]
pub struct Named {
    /// The job's name.
    pub name: String,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
}

/// The arguments of `sihai job run`.
#[derive(Args, Debug)]
pub struct Run {
    /// The Lua library, as FUNCTION LOAD takes it.
    pub file: PathBuf,
    /// The function that processes a page of keys.
    pub function: String,
    /// Options as JOB START takes them. The functions' arguments follow the word ARGS.
    #[arg(value_name = "WORDS", allow_negative_numbers = true)]
    words: Vec<String>,
    /// The job's name; by default the function's.
    #[arg(long)]
    name: Option<String>,
    /// The database, by number or name.
    #[arg(long, default_value = "0")]
    pub db: String,
    /// Process only the keys that match this pattern.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Process only the keys of this type.
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// The function that folds partial results into one.
    #[arg(long, value_name = "FUNCTION")]
    combine: Option<String>,
    /// The function that makes the result.
    #[arg(long, value_name = "FUNCTION")]
    merge: Option<String>,
    /// Process this many keys a second. Without it, the job slows down while the cluster has clients.
    #[arg(long, value_name = "KEYS")]
    rate: Option<u64>,
    /// Skip up to this many keys on which the function fails.
    #[arg(long, value_name = "KEYS")]
    skip: Option<u64>,
    /// Run the function and count its changes, but discard them.
    #[arg(long)]
    dry_run: bool,
    /// Pass words such as DRYRUN or MATCH to the function, although they follow ARGS.
    #[arg(long)]
    literal_args: bool,
    /// Return once the job has started.
    #[arg(long)]
    pub detach: bool,
    /// The node to connect to, and the credentials.
    #[command(flatten)]
    pub asked: NodeArgs,
}

impl Run {
    /// Whether the job's changes are discarded.
    pub(super) fn is_dry_run(&self) -> bool {
        let mut options = self.words.iter().take_while(|word| !word.eq_ignore_ascii_case("args"));
        self.dry_run || options.any(|word| word.eq_ignore_ascii_case("dryrun"))
    }

    /// Refuses a flag or an option after ARGS. The cluster refuses options too, but its error names no flag.
    pub(super) fn check_words(&self) -> Result<(), String> {
        let is_option = |word: &&String| {
            // A flag that was copied from a document may begin with a dash instead of two hyphens.
            let flag = ["--", "–", "—"].into_iter().find_map(|dash| word.strip_prefix(dash));
            flag.is_some_and(|flag| flag.starts_with(char::is_alphabetic)) || looks_like_option(word)
        };
        match self.arguments().find(is_option) {
            Some(word) if !self.literal_args => Err(format!(
                "{word} follows ARGS, so it would be an argument of the function, and no option of the job. Nothing was \
                 started: put it before ARGS, or add --literal-args"
            )),
            _ => Ok(()),
        }
    }

    /// The job's name. The default name of a dry run has a suffix, so that the real job's name stays free.
    pub(super) fn name(&self) -> String {
        let suffix = if self.is_dry_run() { "-dry-run" } else { "" };
        self.name.clone().unwrap_or_else(|| format!("{}{suffix}", self.function))
    }

    /// The JOB START command. A dry run uses the library privately. Any other job also loads it into the
    /// cluster.
    pub(super) fn start_command(&self, library: &str) -> Vec<String> {
        let options = [
            ("MATCH", self.pattern.clone()),
            ("TYPE", self.kind.clone()),
            ("COMBINE", self.combine.clone()),
            ("MERGE", self.merge.clone()),
            ("RATE", self.rate.map(|rate| rate.to_string())),
            ("SKIP", self.skip.map(|skip| skip.to_string())),
        ];
        let mut args = vec!["JOB".into(), "START".into(), self.name(), self.function.clone()];
        args.extend(
            options.into_iter().filter_map(|(option, value)| Some([option.into(), value?])).flatten(),
        );
        args.extend([if self.is_dry_run() { "LIBRARY" } else { "LOAD" }, library].map(String::from));
        args.extend(self.dry_run.then(|| "DRYRUN".into()));
        let is_literal = self.literal_args && self.arguments().any(|word| looks_like_option(word));
        args.extend(is_literal.then(|| "LITERAL".into()));
        args.extend(self.words.iter().cloned());
        args
    }

    /// The words after ARGS.
    fn arguments(&self) -> impl Iterator<Item = &String> {
        self.words.iter().skip_while(|word| !word.eq_ignore_ascii_case("args")).skip(1)
    }
}
