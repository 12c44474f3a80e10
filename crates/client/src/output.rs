//! The only way to print text for people: [`out!`](crate::out) and [`outln!`](crate::outln) write to standard
//! output, and [`err!`](crate::err) and [`errln!`](crate::errln) to standard error. Clippy bans the standard
//! library's macros, which panic if they can't write.
//!
//! A failure to print never interrupts the work, because a recovery or a restore must not stop halfway when a
//! reader such as `head` leaves. SIGPIPE stays ignored for the same reason. A closed pipe is no error at all.
//! `finish` reports any other failure of standard output, such as a full disk.

use std::fmt::Arguments;
use std::io::{self, Write};
use std::sync::OnceLock;

/// The first failure of standard output. Nothing is written after the failure, so the output has no gaps.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints to standard output, like `print!`, but never panics.
#[macro_export]
macro_rules! out {
    ($($format:tt)+) => { $crate::output::write_stdout(format_args!($($format)+)) };
}

/// Prints a line to standard output, like `println!`, but never panics.
#[macro_export]
macro_rules! outln {
    ($($format:tt)+) => { $crate::out!("{}\n", format_args!($($format)+)) };
}

/// Prints to standard error, like `eprint!`, but never panics.
#[macro_export]
macro_rules! err {
    ($($format:tt)+) => { $crate::output::write_stderr(format_args!($($format)+)) };
}

/// Prints a line to standard error, like `eprintln!`, but never panics.
#[macro_export]
macro_rules! errln {
    ($($format:tt)+) => { $crate::err!("{}\n", format_args!($($format)+)) };
}

/// Writes text to standard output, and remembers a failure for [`finish`].
pub fn write_stdout(text: Arguments<'_>) {
    print_stdout_by(|| io::stdout().write_fmt(text));
}

/// Calls a function that writes to standard output itself, and remembers its failure for [`finish`].
pub fn print_stdout_by(print: impl FnOnce() -> io::Result<()>) {
    let mut stdout = io::stdout().lock();
    if FAILURE.get().is_none()
        && let Err(error) = print().and_then(|()| stdout.flush())
    {
        FAILURE.get_or_init(|| error);
    }
}

/// Writes text to standard error. A failure is ignored, because no stream is left on which to report it.
pub fn write_stderr(text: Arguments<'_>) {
    let _ = io::stderr().write_fmt(text);
}

/// Fails if text for standard output was lost although its reader hadn't left. A process calls this function
/// before it exits.
pub fn finish() -> Result<(), String> {
    match FAILURE.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        Some(error) => Err(format!("the command has run, but its output can't be written: {error}")),
        None => Ok(()),
    }
}
