//! The command line: runs one seed (`--seed`), new seeds for a given time (`soak`), or as many as fit, each
//! twice (`ci`). A violation is printed with the command that replays it. Real time is used only to pick
//! seeds and to limit the run, never inside a simulation. `clients` and `compare` drive real nodes.

use clap::{Args, Parser, Subcommand, ValueEnum};
use node::Node;
use simulator::comparison::Comparison;
use simulator::faults::Style;
use simulator::history::History;
use simulator::run::{self, Outcome};
use simulator::seed::Seed;
use simulator::sockets::Clients;
use simulator::workload::WorkloadSet;
use simulator::world::Settings;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The same allocator as the server's. With the system allocator, about a tenth fewer seeds would fit into
/// the same time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// This many consecutive seeds include every fault style.
const STYLES_WITHIN: u64 = 300;

/// The interval between progress lines, so that an interrupted run still shows which seeds were tried.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);

/// Runs Sihai's nodes in a deterministic simulation with injected faults, and checks their guarantees.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// The seed to run: a number or a commit hash.
    #[arg(long)]
    seed: Option<Seed>,
    /// Print faults and node log lines as they happen.
    #[arg(long, short)]
    verbose: bool,
    /// Also print all traffic of the client with this number.
    #[arg(long, requires = "verbose")]
    client: Option<usize>,
    /// The dominant kind of fault, instead of the seed's choice: mixed, falling-leaders, new-leaders,
    /// restarts, paused-leaders, power-losses, replacements, rotten-tails, wrong-clocks, grey-failures,
    /// all-clocks, splits.
    #[arg(long, value_parser = style)]
    style: Option<Style>,
    /// Run only this workload and two base clients, instead of the seed's choice. Such runs are faster.
    #[arg(long, value_enum, global = true)]
    only: Option<Only>,
}

#[derive(Subcommand)]
enum Command {
    /// Runs new seeds for a given time, and lists those that fail.
    Soak(SoakArgs),
    /// Runs as many seeds as fit into the time, each twice to check determinism.
    Ci(SoakArgs),
    /// Runs a large cluster without faults, and prints what its idle nodes send.
    Scale {
        /// The number of nodes.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..))]
        hosts: u8,
        /// The number of shards.
        #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=4096))]
        shards: u32,
    },
    /// Runs the clients against an empty cluster of real nodes, and checks their history.
    Clients {
        /// The nodes' client addresses.
        #[arg(required = true)]
        addresses: Vec<SocketAddr>,
        /// A file that appears when the faults are over.
        #[arg(long)]
        healed: PathBuf,
        /// The nodes are far apart, so wake-ups are timed while the queues run alone.
        #[arg(long)]
        distant: bool,
    },
    /// Sends the same commands to real nodes and to a Redis, both empty, and compares the replies.
    Compare {
        /// The nodes' client addresses.
        #[arg(required = true)]
        addresses: Vec<String>,
        /// The address of Redis.
        #[arg(long)]
        redis: String,
        /// The number of rounds, each with the next seed.
        #[arg(long, default_value_t = 1_000)]
        rounds: u64,
    },
}

#[derive(Args)]
struct SoakArgs {
    /// How long to run.
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// The first seed: a number or a commit hash. Defaults to the current time.
    #[arg(long)]
    from: Option<Seed>,
}

/// The workloads that `--only` can select.
#[derive(Clone, Copy, ValueEnum)]
enum Only {
    /// Reads and writes in available databases.
    #[value(name = "rumours", alias = "available")]
    Available,
    /// A rate limiter, sessions, carts, presence and a bitmap in an available database.
    Patterns,
    /// Cross-shard transactions.
    Transactions,
    /// Queues with blocking pops.
    Queues,
    /// Consoles that poll with SIHAI GATHER.
    Gathers,
    /// Pub/sub, keyspace events and client-side caching.
    Subscribers,
    /// Pipelines across shards.
    Pipelines,
    /// Jobs over a database.
    Jobs,
    /// Backups, with transfers across shards.
    Backups,
    /// Searches, beside transactions across shards.
    Searches,
    /// Flushes of databases with a search index.
    Flushes,
    /// Counters in databases that are swapped.
    Swaps,
    /// Short TTLs, and locks with a TTL.
    Expiry,
    /// All commands, in local databases.
    Local,
    /// All commands, in all forms.
    Commands,
}

impl Cli {
    /// The seed's settings, with the command line's overrides.
    fn settings(&self, seed: u64) -> Settings {
        let mut settings = Settings {
            verbose: self.verbose,
            traced_client: self.client,
            ..simulator::deployment::draw(seed)
        };
        settings.style = self.style.unwrap_or(settings.style);
        let workloads = match self.only {
            None => return run::for_style(settings),
            Some(Only::Available) => WorkloadSet { available: true, batches: true, ..WorkloadSet::default() },
            Some(Only::Patterns) => WorkloadSet { available: true, patterns: true, ..WorkloadSet::default() },
            Some(Only::Transactions) => {
                WorkloadSet { list_append: true, cross_shard_accounts: true, ..WorkloadSet::default() }
            }
            Some(Only::Expiry) => WorkloadSet { short_ttls: true, leases: true, ..WorkloadSet::default() },
            Some(Only::Local) => {
                settings.config.pipeline_order = node::api::PipelineOrder::Connection;
                WorkloadSet { commands: true, local: true, ..WorkloadSet::default() }
            }
            Some(Only::Swaps) => WorkloadSet { swaps: true, ..WorkloadSet::default() },
            Some(Only::Searches) => WorkloadSet { searches: true, ..WorkloadSet::default() },
            Some(Only::Flushes) => WorkloadSet { flushes: true, ..WorkloadSet::default() },
            Some(Only::Gathers) => WorkloadSet { gathers: true, ..WorkloadSet::default() },
            Some(Only::Subscribers) => WorkloadSet { subscribers: true, ..WorkloadSet::default() },
            Some(Only::Jobs) => WorkloadSet { keyspace_jobs: true, ..WorkloadSet::default() },
            Some(Only::Backups) => {
                WorkloadSet { backups: true, cross_shard_accounts: true, ..WorkloadSet::default() }
            }
            Some(only @ (Only::Pipelines | Only::Commands)) => {
                settings.config.pipeline_order = node::api::PipelineOrder::Connection;
                let commands = matches!(only, Only::Commands);
                WorkloadSet { pipelines: !commands, commands, ..WorkloadSet::default() }
            }
            Some(Only::Queues) => WorkloadSet {
                queues: true,
                cross_shard_queues: settings.workloads.cross_shard_queues,
                jobs: true,
                ..WorkloadSet::default()
            },
        };
        run::for_style(Settings { workloads, clients: 2, ..settings })
    }

    /// The command that replays this seed.
    fn replay_command(&self, seed: u64) -> String {
        let style = Style::ALL.iter().find(|(_, known)| Some(*known) == self.style);
        let style = style.map(|(name, _)| format!(" --style {name}")).unwrap_or_default();
        let only = self.only.and_then(|value| value.to_possible_value());
        let only = only.map(|value| format!(" --only {}", value.get_name())).unwrap_or_default();
        format!("cargo run --profile soak -p simulator -- --seed {seed}{style}{only}")
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match (&cli.command, cli.seed) {
        (Some(Command::Soak(args)), _) => run_many(&cli, args, false),
        (Some(Command::Ci(args)), _) => run_many(&cli, args, true),
        (Some(Command::Clients { addresses, healed, distant }), seed) => {
            run_clients(seed.unwrap_or_else(Seed::from_clock).0, addresses, healed, *distant)
        }
        (Some(Command::Compare { addresses, redis, rounds }), seed) => {
            compare(seed.unwrap_or_else(Seed::from_clock).0, *rounds, addresses, redis).unwrap_or_else(
                |error| {
                    eprintln!("{error}");
                    ExitCode::FAILURE
                },
            )
        }
        (Some(Command::Scale { hosts, shards }), _) => run_scale(&cli, usize::from(*hosts), *shards),
        (None, Some(Seed(seed))) => run_one(&cli, seed),
        (None, None) => {
            eprintln!("pass --seed N to run one seed, or use soak or ci to run many; see --help");
            ExitCode::from(2)
        }
    }
}

fn style(name: &str) -> Result<Style, String> {
    let found = Style::ALL.iter().find(|(known, _)| *known == name);
    found.map(|(_, style)| *style).ok_or_else(|| format!("{name} is not a fault style; see --help"))
}

fn run_one(cli: &Cli, seed: u64) -> ExitCode {
    if cli.verbose {
        eprintln!("{}", cli.settings(seed));
    }
    let outcome = run::run_world::<Node>(cli.settings(seed));
    println!("trace {:016x}, {} violations", outcome.trace, outcome.violations.len());
    if cli.verbose {
        eprintln!("{}", outcome.stats);
    }
    report(cli, seed, &outcome)
}

fn run_scale(cli: &Cli, hosts: usize, shards: u32) -> ExitCode {
    let (outcome, traffic) = simulator::scale::run(hosts, shards, cli.verbose);
    println!("{hosts} nodes, {shards} shards: {}", outcome.stats);
    let (messages, bytes): (Vec<u64>, Vec<u64>) = traffic.into_iter().unzip();
    for (unit, counts) in [("messages", messages), ("bytes", bytes)] {
        if let Some(most) = counts.iter().max() {
            let mean = counts.iter().sum::<u64>() / counts.len() as u64;
            println!("an idle node sends {mean} {unit} a second, and at most {most}");
        }
    }
    outcome.violations.iter().for_each(|violation| eprintln!("found by {violation}"));
    if outcome.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_clients(seed: u64, addresses: &[SocketAddr], healed: &Path, is_distant: bool) -> ExitCode {
    let mut clients = Clients::new(seed, addresses.to_vec());
    let violations = clients.run(|| healed.exists(), is_distant);
    let History { commands, answered, rejected, unknown, .. } = clients.workload.history;
    println!("{commands} commands ({answered} answered, {rejected} rejected, {unknown} unknown)");
    violations.iter().for_each(|violation| eprintln!("found by {violation}"));
    if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn compare(first: u64, rounds: u64, addresses: &[String], redis: &str) -> std::io::Result<ExitCode> {
    let (mut comparison, mut differences) = (Comparison::connect(addresses, redis)?, 0);
    for seed in (0..rounds).map(|nth| first.wrapping_add(nth)) {
        if let Some(text) = comparison.run_round(seed)? {
            eprintln!("the round of seed {seed} differs:{text}");
            differences += 1;
        }
    }
    let Comparison { requests, needless_aborts, .. } = comparison;
    println!(
        "{rounds} rounds, {requests} requests: {differences} differences, {needless_aborts} needless aborts"
    );
    Ok(if differences == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the violations, if any, and returns the exit code.
fn report(cli: &Cli, seed: u64, outcome: &Outcome) -> ExitCode {
    if outcome.violations.is_empty() {
        return ExitCode::SUCCESS;
    }
    eprintln!("seed {seed}: {}\n{}", cli.settings(seed), outcome.stats);
    eprintln!("the last faults and log lines:");
    outcome.log.iter().for_each(|line| eprintln!("  {line}"));
    outcome.violations.iter().for_each(|violation| eprintln!("found by {violation}"));
    eprintln!("to replay it: {} --verbose", cli.replay_command(seed));
    ExitCode::FAILURE
}

/// The seeds from `first` on, starting with one of each fault style. Otherwise the time could run out before
/// a rare style comes up.
fn seed_order(first: u64) -> impl Iterator<Item = u64> {
    let all = move |count: u64| (0..count).map(move |nth| first.wrapping_add(nth));
    let mut seen: Vec<Style> = Vec::new();
    let mut early = Vec::new();
    for seed in all(STYLES_WITHIN) {
        let style = run::settings(seed).style;
        if !seen.contains(&style) {
            seen.push(style);
            early.push(seed);
        }
    }
    let skipped = early.clone();
    early.into_iter().chain(all(u64::MAX).filter(move |seed| !skipped.contains(seed)))
}

#[expect(clippy::disallowed_methods, reason = "the time limit is real time, outside the simulation")]
fn run_many(cli: &Cli, args: &SoakArgs, twice: bool) -> ExitCode {
    let started = Instant::now();
    let first = args.from.unwrap_or_else(Seed::from_clock).0;
    let (mut seeds, mut size, mut failed) = (0u64, run::Stats::default(), Vec::new());
    let (mut longest, mut reported) = (Duration::ZERO, started);
    for seed in seed_order(first) {
        let before = Instant::now();
        let outcome = run::run_world::<Node>(cli.settings(seed));
        if report(cli, seed, &outcome) != ExitCode::SUCCESS {
            failed.push(seed);
        } else if twice && run::run_world::<Node>(cli.settings(seed)).trace != outcome.trace {
            eprintln!("seed {seed} ran differently the second time: the simulation is not deterministic");
            eprintln!("to replay it: {}, twice", cli.replay_command(seed));
            failed.push(seed);
        }
        seeds += 1;
        size += outcome.stats;
        longest = longest.max(before.elapsed());
        // Stop unless another seed fits too.
        if started.elapsed() + longest > Duration::from_secs(args.seconds) {
            break;
        }
        if reported.elapsed() >= PROGRESS_EVERY {
            reported = Instant::now();
            eprintln!(
                "{seeds} seeds from {first} in {} of {} s, {} failed so far",
                started.elapsed().as_secs(),
                args.seconds,
                failed.len()
            );
        }
    }
    if !failed.is_empty() {
        println!("of {seeds} seeds from {first}, these failed: {failed:?}");
        return ExitCode::FAILURE;
    }
    let times = if twice { ", each twice with the same trace" } else { "" };
    println!("{seeds} seeds from {first}{times}, nothing found: {size}");
    ExitCode::SUCCESS
}
