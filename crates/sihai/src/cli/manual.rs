//! Shell completions and man pages, generated from the definition of the command line.

use super::Cli;
use clap::CommandFactory;
use clap_complete::Shell;
use client::out;
use std::path::Path;

/// Prints the completion script for a shell.
pub fn print_completions(shell: Shell) {
    // The generator panics if it can't write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "sihai", &mut script);
    out!("{}", String::from_utf8_lossy(&script));
}

/// Writes `sihai.1`, and a page for each subcommand, into `dir`.
pub fn write_pages(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .map_err(|error| format!("the man pages can't be written into {}: {error}", dir.display()))
}
