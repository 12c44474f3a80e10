//! The `sihai` binary. Exit statuses: 0 success, 1 failure, 2 usage or configuration error, 3 success with
//! reported exceptions.

use server::cli::{Cli, Command, manual};
use server::config::{Options, Settings};
use server::status::Health;
use server::{certs, check, database, demo, export, host, human, import, job, logging, status};
use std::io::Write;
use std::process::ExitCode;

/// The engine allocates for every key and every batch of replies, which takes a tenth of its time with the
/// system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit status of a command that succeeded, with exceptions that it has reported.
const WITH_EXCEPTIONS: u8 = 3;

fn main() -> ExitCode {
    let (cli, warnings) = Cli::read();
    if !matches!(cli.command, Command::Serve(_) | Command::Demo(_)) {
        warnings.iter().for_each(|warning| print_error(&format!("warning: {warning}")));
    }
    match cli.command {
        Command::Serve(options) => serve(*options, &warnings),
        Command::Demo(arguments) => finish(demo::run(&arguments).map(|()| true)),
        Command::Status(arguments) => match status::run(&arguments) {
            Ok(Health::Degraded) if arguments.check => ExitCode::from(WITH_EXCEPTIONS),
            health => finish(health.map(|health| health != Health::Down || !arguments.check)),
        },
        Command::Completions { shell } => finish(manual::print_completions(shell).map(|()| true)),
        Command::Manual { dir } => finish(manual::write_pages(&dir).map(|()| true)),
        Command::Node(command) => finish(server::members::run(&command).map(|()| true)),
        Command::Database(arguments) => finish(database::run(&arguments).map(|()| true)),
        Command::Import(arguments) => match import::run(&arguments) {
            Ok(import::Outcome::Incomplete) => ExitCode::from(WITH_EXCEPTIONS),
            ended => finish(ended.map(|_| true)),
        },
        Command::Export(arguments) => finish_with_exceptions(export::export(&arguments)),
        Command::Backup(command) => finish_with_exceptions(server::backup::run(&command)),
        Command::Restore(arguments) => finish_with_exceptions(server::restore::run(&arguments)),
        Command::Job(command) => finish_with_exceptions(job::run(&command)),
        Command::Recover(arguments) => finish(server::recover::run(&arguments).map(|()| true)),
        Command::Certs(arguments) => finish(certs::run(&arguments).map(|()| true)),
        Command::Check(arguments) => finish(check::run(&arguments.dir)),
        Command::Version => {
            println!(
                "sihai {} ({}, {})",
                env!("CARGO_PKG_VERSION"),
                std::env::consts::ARCH,
                std::env::consts::OS
            );
            println!("protocol between nodes: version {}", server::handshake::VERSION);
            println!("built with debug assertions: {}", if cfg!(debug_assertions) { "yes" } else { "no" });
            ExitCode::SUCCESS
        }
    }
}

fn serve(options: Options, warnings: &[String]) -> ExitCode {
    let with_log =
        |settings: Settings| logging::init(&settings.log_level, settings.log_format).map(|()| settings);
    match options.resolve().and_then(with_log) {
        Ok(settings) => {
            logging::stop_on_panic();
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            finish(host::run(&settings).map(|()| true))
        }
        Err(error) => {
            // A misspelled variable may be the cause.
            warnings.iter().for_each(|warning| print_error(&format!("warning: {warning}")));
            print_error(&error.to_string());
            ExitCode::from(2)
        }
    }
}

fn finish(result: Result<bool, String>) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            print_error(&message);
            ExitCode::FAILURE
        }
    }
}

/// Like [`finish`], but `Ok(false)` is success with exceptions.
fn finish_with_exceptions(result: Result<bool, String>) -> ExitCode {
    if result == Ok(false) { ExitCode::from(WITH_EXCEPTIONS) } else { finish(result) }
}

/// Writes a message to stderr. It may quote a file's name or a server's reply, which must not control the
/// terminal.
fn print_error(message: &str) {
    let lines: Vec<_> = message.lines().map(human::printable).collect();
    // The exit status still reports the failure if stderr is closed.
    let _ = writeln!(std::io::stderr(), "sihai: {}", lines.join("\n"));
}
