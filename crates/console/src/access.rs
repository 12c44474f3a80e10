//! Access control: decides which requests the console serves, and as which ACL user.
//!
//! - [`guard`] refuses requests that another site has caused, and sets the security headers.
//! - [`login`] is the form, and [`basic`] the login of programs. Both ask the node's ACL, under the
//!   [`rate_limit`].
//! - [`sessions`] remembers who has logged in.

pub(crate) mod basic;
pub(crate) mod guard;
pub(crate) mod login;
mod rate_limit;
pub(crate) mod sessions;

use crate::connection::Connection;
use crate::error::Error;
use crate::viewer::Viewer;
use rate_limit::RateLimit;
use sessions::{Credentials, Sessions};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The most characters of a user's name in the log.
const LOGGED_CHARS_MAX: usize = 64;

/// The state of access control.
pub(crate) struct Access {
    hosts: Vec<String>,
    cookie_name: String,
    sessions: Mutex<Sessions>,
    failures: Mutex<RateLimit>,
}

/// Why credentials weren't accepted.
enum Rejection {
    /// There is no such user, or the password is wrong.
    WrongPassword,
    /// The address has failed too often, and may retry after this time.
    TooManyFailures(Duration),
    /// The node couldn't be asked.
    Failed(Error),
}

impl Access {
    pub(crate) fn new(hosts: Vec<String>, port: u16) -> Self {
        let cookie_name = format!("sihai_session_{port}");
        Self { hosts, cookie_name, sessions: Mutex::default(), failures: Mutex::default() }
    }

    /// The name of the session cookie. Under HTTPS, the prefix `__Host-` keeps a plain HTTP page from setting
    /// it.
    pub(crate) fn cookie_name(&self, is_https: bool) -> String {
        format!("{}{}", if is_https { "__Host-" } else { "" }, self.cookie_name)
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions> {
        lock(&self.sessions)
    }

    /// Returns a connection that is authenticated with `credentials`.
    async fn authenticate(
        &self,
        viewer: &Viewer,
        credentials: &Credentials,
    ) -> Result<Connection, Rejection> {
        let address = viewer.remote.ip();
        // The attempt counts as a failure in advance, so that concurrent guesses count too.
        lock(&self.failures).charge(address, Instant::now()).map_err(Rejection::TooManyFailures)?;
        let result = async {
            let mut connection = viewer.open(viewer.node).await?;
            credentials.present(&mut connection).await?;
            Ok(connection)
        };
        match result.await {
            Err(Error::LoginRequired) => {
                // The rate limit bounds the number of these log lines.
                let user: String = credentials.user.chars().take(LOGGED_CHARS_MAX).collect();
                tracing::warn!("a login as {user:?} from {address} on the HTTP port has failed");
                Err(Rejection::WrongPassword)
            }
            other => {
                lock(&self.failures).refund(address);
                other.map_err(Rejection::Failed)
            }
        }
    }
}

/// Locks a mutex. A panic ends the process, so poisoning means nothing.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}
