//! Prints how many seeds detect each injected bug. Run it after changing fault plans or workloads:
//!
//! ```text
//! cargo bench -p simulator --bench detection_rates -- forgotten-vote
//! ```
//!
//! It isn't a subcommand, because only the node that tests and benchmarks build can inject bugs.

#[path = "../tests/integration/bugs/cases.rs"]
#[expect(dead_code, reason = "only the tests run a case without its bug")]
mod cases;
#[path = "../tests/integration/bugs/scripts.rs"]
mod scripts;

use clap::Parser;
use clap::builder::PossibleValuesParser;
use node::Node;
use simulator::deployment::draw;
use simulator::run::run_world;

/// Prints how many seeds detect each injected bug.
#[derive(Parser)]
struct Cli {
    /// The bugs to inject, one at a time; all by default.
    #[arg(value_parser = PossibleValuesParser::new(cases::ALL.iter().map(|(name, _)| *name)))]
    bugs: Vec<String>,
    /// How many seeds to try for each, from 1 on.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run the seeds of a soak instead of the bug's own case, and stop at the first that detects it.
    #[arg(long)]
    mixed: bool,
    /// Passed by `cargo bench`.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

fn main() {
    let Cli { bugs, seeds, mixed, .. } = Cli::parse();
    let is_wanted = |name: &str| bugs.is_empty() || bugs.iter().any(|bug| bug == name);
    for (name, case) in cases::ALL.iter().filter(|(name, _)| is_wanted(name)) {
        if mixed {
            match (1..=seeds).find_map(|seed| Some((seed, detect_in_mixed_seed(case, seed)?))) {
                Some((seed, checker)) => println!("{name}: first at seed {seed}, by {checker}"),
                None => println!("{name}: none of {seeds} seeds"),
            }
            continue;
        }
        let detects = |seed: &u64| case.run_with_bug(*seed).violations.iter().any(cases::is_unsafe);
        let detecting: Vec<u64> = (1..=seeds).filter(detects).collect();
        println!("{name}: {} of {seeds} seeds: {detecting:?}", detecting.len());
    }
}

/// The checker that detects the bug, in a seed that passes without it.
fn detect_in_mixed_seed(case: &cases::Case, seed: u64) -> Option<&'static str> {
    let mut settings = draw(seed);
    (case.bug)(&mut settings);
    let violation = run_world::<Node>(settings.clone()).violations.into_iter().find(cases::is_unsafe)?;
    // A bug of the node may come with other settings, which the run without it needs too.
    if std::mem::take(&mut settings.config.bugs) == Default::default() {
        settings = draw(seed);
    }
    run_world::<Node>(settings).violations.is_empty().then_some(violation.checker)
}
