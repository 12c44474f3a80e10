//! Runs the subcommand that the command line names, and prints its error.

use crate::cli::{Cli, Command, manual};
use crate::{
    Exit, backup, certs, check, database, demo, export, import, job, members, rebuild, recover, restore,
    status, verify,
};
use client::{errln, human, outln, output};
use server::config::{Options, Settings};
use server::{host, logging};

/// Parses the command line and the environment, and runs the subcommand.
pub fn run() -> Exit {
    let result = match Cli::read() {
        Ok((cli, warnings)) => run_subcommand(cli, &warnings),
        Err(usage) if usage.use_stderr() => usage.exit(),
        Err(help) => {
            output::print_stdout_by(|| help.print());
            Ok(Exit::Success)
        }
    };
    result.and_then(|exit| output::finish().map(|()| exit)).unwrap_or_else(|message| {
        print_error(&message);
        Exit::Failure
    })
}

fn run_subcommand(cli: Cli, warnings: &[String]) -> Result<Exit, String> {
    if !matches!(cli.command, Command::Serve(_) | Command::Demo(_)) {
        print_warnings(warnings);
        crate::buffers::protect_container(|reason| {
            print_error(reason);
            std::process::exit(Exit::Failure as i32)
        });
    }
    // Data directories, exports and backups are private. Certificates and man pages are for other users too.
    if !matches!(cli.command, Command::Certs(_) | Command::Manual { .. }) {
        host::restrict_new_files();
    }
    let success = |()| Exit::Success;
    match cli.command {
        Command::Serve(options) => serve(*options, warnings),
        Command::Demo(arguments) => demo::run(&arguments).map(success),
        Command::Status(arguments) => status::run(&arguments),
        Command::Completions { shell } => {
            manual::print_completions(shell);
            Ok(Exit::Success)
        }
        Command::Manual { dir } => manual::write_pages(&dir).map(success),
        Command::Node(command) => members::run(&command).map(success),
        Command::Database(arguments) => database::run(&arguments).map(success),
        Command::Import(arguments) => import::run(&arguments),
        Command::Export(arguments) => export::run(&arguments),
        Command::Backup(command) => backup::run(&command),
        Command::Restore(arguments) => restore::run(&arguments),
        Command::Job(command) => job::run(&command),
        Command::Recover(arguments) => recover::run(&arguments).map(success),
        Command::TrustMirror(arguments) => crate::trust_mirror::run(&arguments).map(success),
        Command::Certs(arguments) => certs::run(&arguments).map(success),
        Command::Check(arguments) => check::run(&arguments.dir),
        Command::Verify(node) => verify::run(&node),
        Command::Rebuild(arguments) => rebuild::run(&arguments).map(success),
        Command::Shard(command) => crate::shards::run(&command).map(success),
        Command::Version => {
            print_version();
            Ok(Exit::Success)
        }
    }
}

fn serve(options: Options, warnings: &[String]) -> Result<Exit, String> {
    server::allocator::restart_if_mappings_are_limited().map_err(|error| {
        format!("the node can't start again with an allocator that fits its ulimit: {error}")
    })?;
    let with_log =
        |settings: Settings| logging::init(&settings.log_level, settings.log_format).map(|()| settings);
    match options.resolve().and_then(with_log) {
        Ok(mut settings) => {
            settings.node.version = crate::VERSION;
            logging::stop_on_panic();
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            let result = host::run(&settings);
            match (logging::flush(), result) {
                // The log couldn't be flushed, so printing the error would block too.
                (false, Err(_)) => Ok(Exit::Failure),
                (_, result) => result.map(|()| Exit::Success),
            }
        }
        Err(error) => {
            // A misspelled variable may be the cause.
            print_warnings(warnings);
            print_error(&error.to_string());
            Ok(Exit::Usage)
        }
    }
}

fn print_version() {
    outln!("sihai {} ({}, {})", crate::VERSION, std::env::consts::ARCH, std::env::consts::OS);
    outln!("protocol between nodes: version {}", server::handshake::VERSION);
    if base::bugs::IS_TEST_BUILD || cfg!(debug_assertions) {
        outln!("test build: it has test counters or debug assertions, so don't measure its speed");
    }
    outln!("built with debug assertions: {}", if cfg!(debug_assertions) { "yes" } else { "no" });
}

fn print_warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| print_error(&format!("warning: {warning}")));
}

/// Writes a message to stderr. It may quote a file's name or a server's reply, which must not control the
/// terminal.
fn print_error(message: &str) {
    let lines: Vec<_> = message.lines().map(human::printable).collect();
    errln!("sihai: {}", lines.join("\n"));
}
