//! Tells transient failures from permanent failures, and repeats an attempt while a node restarts or a shard
//! elects a leader.
//!
//! The caller decides whether its commands are safe to repeat: after a transient failure, they may have been
//! executed.

use resp::ErrorKind;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// How long attempts may fail without progress before [`retry`] gives up.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const BACKOFF: Duration = Duration::from_millis(200);

/// Why an attempt has failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// Whether another attempt may succeed.
    pub is_transient: bool,
    /// The kind of the server's error, if it has replied with one.
    pub kind: Option<ErrorKind>,
    /// A message for the user.
    pub message: String,
}

impl Failure {
    /// A failure after which another attempt may succeed.
    pub fn transient(message: String) -> Self {
        Self { is_transient: true, kind: None, message }
    }

    /// A failure that another attempt would meet too.
    pub fn permanent(message: String) -> Self {
        Self { is_transient: false, kind: None, message }
    }

    /// The transient failure of a broken connection to `address`.
    pub fn broken(address: &str, error: &io::Error) -> Self {
        // A socket's timeout is reported as EAGAIN.
        let is_timeout = error.kind() == io::ErrorKind::WouldBlock;
        let cause = if is_timeout { "it didn't answer in time".into() } else { error.to_string() };
        Self::transient(format!("the connection to {address} broke: {cause}"))
    }

    /// The failure for an `error` reply of the server at `address`. The error's kind decides whether it is
    /// transient.
    pub fn answered(address: &str, error: &str) -> Self {
        let kind = ErrorKind::of(error);
        let message = match kind {
            ErrorKind::NoAuth => {
                format!("{address} wants a password: --password-file FILE, or SIHAI_AUTH in the environment")
            }
            ErrorKind::WrongPassword => format!("{address} doesn't accept the user or the password: {error}"),
            ErrorKind::Loading if let Some((_, why)) = error.split_once(' ') => {
                format!("the node at {address} isn't ready to answer: {why}")
            }
            _ => format!("{address} answers: {error}"),
        };
        Self { is_transient: kind.is_transient(), kind: Some(kind), message }
    }

    /// Like [`Self::answered`], with the caller's message if the failure is permanent.
    pub fn explained(address: &str, error: &str, message: impl FnOnce() -> String) -> Self {
        let failure = Self::answered(address, error);
        if failure.is_transient { failure } else { Self { message: message(), ..failure } }
    }

    /// Whether the server has replied with an error of this kind.
    pub fn is(&self, kind: ErrorKind) -> bool {
        self.kind == Some(kind)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.message
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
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
/// error is the last attempt's.
pub fn retry<T>(attempt: impl FnMut(&mut Deadline) -> Result<T, Failure>) -> Result<T, Failure> {
    retry_within(RETRY_TIMEOUT, attempt)
}

/// Like [`retry`], with another timeout.
pub fn retry_within<T>(
    timeout: Duration,
    mut attempt: impl FnMut(&mut Deadline) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut deadline = Deadline { timeout, progress_at: Instant::now() };
    loop {
        match attempt(&mut deadline) {
            Err(failure) if failure.is_transient && deadline.progress_at.elapsed() < deadline.timeout => {
                std::thread::sleep(BACKOFF);
            }
            result => return result,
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
        (result.map_err(String::from), attempts)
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
