//! Which failures may pass, and the one loop that repeats an attempt while a node restarts or a shard elects
//! a leader.
//!
//! The caller decides whether its commands are safe to repeat: a `Failure::Transient` may have been
//! executed.

use std::io;
use std::time::{Duration, Instant};

/// How long attempts may fail without progress before [`retry`] gives up.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const BACKOFF: Duration = Duration::from_millis(200);

/// The outcome of a command that got an error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Not executed; another attempt may succeed.
    NotExecuted,
    /// Possibly executed.
    Unknown,
    /// Not executed; another attempt won't help.
    Rejected,
}

impl ErrorKind {
    /// Classifies the text of an error reply.
    pub fn of(error: &str) -> Self {
        match error_code(error) {
            "NOQUORUM" | "TRYAGAIN" | "LOADING" => Self::NotExecuted,
            "UNKNOWN" => Self::Unknown,
            _ => Self::Rejected,
        }
    }
}

/// The first word of an error reply.
pub fn error_code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// Why an attempt has failed, as a message for the user.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Another attempt may succeed.
    Transient(String),
    /// Another attempt would fail too.
    Permanent(String),
}

impl Failure {
    /// The connection to `address` has broken.
    pub fn broken(address: &str, error: &io::Error) -> Self {
        // A socket's timeout is reported as EAGAIN.
        let is_timeout = error.kind() == io::ErrorKind::WouldBlock;
        let cause = if is_timeout { "it didn't answer in time".into() } else { error.to_string() };
        Self::Transient(format!("the connection to {address} broke: {cause}"))
    }

    /// The server at `address` has replied with `error`.
    pub fn answered(address: &str, error: &str) -> Self {
        Self::explained(address, error, || match error_code(error) {
            "NOAUTH" => {
                format!("{address} wants a password: --password-file FILE, or SIHAI_AUTH in the environment")
            }
            _ => format!("{address} answers: {error}"),
        })
    }

    /// Like [`Self::answered`], with the caller's message if the failure is permanent.
    pub fn explained(address: &str, error: &str, message: impl FnOnce() -> String) -> Self {
        match ErrorKind::of(error) {
            ErrorKind::Rejected => Self::Permanent(message()),
            ErrorKind::NotExecuted | ErrorKind::Unknown => {
                Self::Transient(format!("{address} answers: {error}"))
            }
        }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        let (Failure::Transient(message) | Failure::Permanent(message)) = failure;
        message
    }
}

/// The time that is left to [`retry`].
#[derive(Debug)]
pub struct Deadline {
    timeout: Duration,
    progress_at: Instant,
}

impl Deadline {
    /// Starts the timeout again, because a part of the work is done.
    pub fn renew(&mut self) {
        self.progress_at = Instant::now();
    }
}

/// Repeats `attempt` until it succeeds, fails permanently, or has made no progress for [`RETRY_TIMEOUT`]. The
/// error is that of the last attempt.
pub fn retry<T>(attempt: impl FnMut(&mut Deadline) -> Result<T, Failure>) -> Result<T, String> {
    retry_within(RETRY_TIMEOUT, attempt)
}

/// Like [`retry`], with another timeout.
pub fn retry_within<T>(
    timeout: Duration,
    mut attempt: impl FnMut(&mut Deadline) -> Result<T, Failure>,
) -> Result<T, String> {
    let mut deadline = Deadline { timeout, progress_at: Instant::now() };
    loop {
        match attempt(&mut deadline) {
            Err(Failure::Transient(_)) if deadline.progress_at.elapsed() < deadline.timeout => {
                std::thread::sleep(BACKOFF);
            }
            result => return Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replies with `errors` in turn, then succeeds. Returns the result and the number of attempts.
    fn run(timeout: Duration, errors: &[&str]) -> (Result<(), String>, usize) {
        let mut attempts = 0;
        let result = retry_within(timeout, |_| {
            attempts += 1;
            errors.get(attempts - 1).map_or(Ok(()), |error| Err(Failure::answered("db:1", error)))
        });
        (result, attempts)
    }

    #[test]
    fn only_transient_errors_are_retried() {
        assert_eq!(run(RETRY_TIMEOUT, &["TRYAGAIN no leader", "UNKNOWN perhaps"]), (Ok(()), 3));
        assert_eq!(run(RETRY_TIMEOUT, &["LOADING", "ERR no"]), (Err("db:1 answers: ERR no".into()), 2));
    }

    #[test]
    fn the_last_error_is_reported_at_the_timeout() {
        assert_eq!(run(Duration::ZERO, &["NOQUORUM alone"]), (Err("db:1 answers: NOQUORUM alone".into()), 1));
    }
}
