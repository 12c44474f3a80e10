//! Prints how many seeds detect each injected bug. Run it after changing fault plans or workloads, and to
//! find a new `first` seed for a case in `tests/integration/bugs/cases.rs`:
//!
//! ```text
//! cargo bench -p simulator --bench detection_rates -- forgotten-vote
//! ```
//!
//! It isn't a subcommand, because only the node that tests and benchmarks build can inject bugs.

#[path = "../tests/integration/bugs/cases.rs"]
#[expect(dead_code, reason = "only the tests read a case's seeds")]
mod cases;

use clap::Parser;
use clap::builder::PossibleValuesParser;
use node::Node;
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
    /// Passed by `cargo bench`.
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

fn main() {
    let Cli { bugs, seeds, .. } = Cli::parse();
    let is_wanted = |name: &str| bugs.is_empty() || bugs.iter().any(|bug| bug == name);
    for (name, case) in cases::ALL.iter().filter(|(name, _)| is_wanted(name)) {
        let detects = |seed: &u64| {
            let (buggy, _) = case.settings_for(*seed);
            cases::safety_violation(run_world::<Node>(buggy)).is_some()
        };
        let detecting: Vec<u64> = (1..=seeds).filter(detects).collect();
        println!("{name}: {} of {seeds} seeds: {detecting:?}", detecting.len());
    }
}
