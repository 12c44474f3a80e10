//! The users who are logged in.
//!
//! A session keeps its password in memory, and presents it on every connection. So the node's ACL alone
//! decides, and a changed password or a deleted user ends the session.

use crate::connection::Connection;
use crate::error::Error;
use resp::ErrorKind;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A session ends after this long without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8 * 3600);
/// A session ends this long after its login. An open page makes requests by itself, so it is never idle.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// How many sessions one user may have. Beyond that, the least recently used one ends.
const SESSIONS_PER_USER_MAX: usize = 100;

/// An ACL user and its password.
pub(crate) struct Credentials {
    pub(crate) user: String,
    password: String,
}

impl Credentials {
    /// Creates credentials. An empty `user` is the default user.
    pub(super) fn new(user: &str, password: &str) -> Self {
        Self { user: if user.is_empty() { "default" } else { user }.into(), password: password.into() }
    }

    /// Authenticates a connection.
    pub(crate) async fn present(&self, connection: &mut Connection) -> Result<(), Error> {
        match connection.call(&["AUTH", &self.user, &self.password]).await {
            Err(error) if error.is(ErrorKind::WrongPassword) => Err(Error::LoginRequired),
            result => result.map(drop),
        }
    }
}

/// All sessions, by their tokens.
#[derive(Default)]
pub(crate) struct Sessions(HashMap<String, Session>);

struct Session {
    credentials: Arc<Credentials>,
    began: Instant,
    used: Instant,
}

impl Session {
    fn is_valid(&self, now: Instant) -> bool {
        now - self.used < IDLE_TIMEOUT && now - self.began < LIFETIME
    }
}

impl Sessions {
    /// Begins a session and returns its token.
    pub(super) fn begin(&mut self, credentials: Credentials) -> String {
        let now = Instant::now();
        self.0.retain(|_, session| session.is_valid(now));
        let own = self.0.iter().filter(|(_, session)| session.credentials.user == credentials.user);
        if own.clone().count() >= SESSIONS_PER_USER_MAX
            && let Some(oldest) = own.min_by_key(|(_, session)| session.used).map(|(token, _)| token.clone())
        {
            self.end(&oldest);
        }
        let token = random_token();
        self.0.insert(token.clone(), Session { credentials: Arc::new(credentials), began: now, used: now });
        token
    }

    /// The credentials of a session that hasn't ended.
    pub(crate) fn resume(&mut self, token: &str) -> Option<Arc<Credentials>> {
        let now = Instant::now();
        let session = self.0.get_mut(token).filter(|session| session.is_valid(now))?;
        session.used = now;
        Some(session.credentials.clone())
    }

    pub(crate) fn end(&mut self, token: &str) {
        self.0.remove(token);
    }
}

/// 128 random bits, in hex.
pub(crate) fn random_token() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has a random number generator");
    format!("{:032x}", u128::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_in_constant_use_ends_too() {
        let began = Instant::now();
        let is_valid = |used: Instant| {
            Session { credentials: Credentials::new("", "").into(), began, used }.is_valid(used)
        };
        assert!(is_valid(began + LIFETIME / 2) && !is_valid(began + LIFETIME));
    }
}
