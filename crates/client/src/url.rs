//! `redis://` and `rediss://` URLs, as `--addr` and `--from` take them.
//!
//! A URL may hold a password, and in a malformed URL the password may be anywhere. So errors are static
//! strings, which can't quote the URL.

use crate::connection::Credentials;
use std::path::Path;

/// A parsed `redis://[[USER][:PASSWORD]@]HOST[:PORT][/DB]`.
#[derive(Debug)]
pub struct Url {
    /// HOST:PORT.
    pub address: String,
    /// The user and the password; empty ones are `None`.
    pub credentials: Credentials,
    /// The database number, if any.
    pub database: Option<u64>,
    /// Whether the scheme asks for TLS.
    pub is_tls: bool,
}

impl Url {
    /// Parses a URL. The schemes `valkey` and `tcp` are synonyms of `redis`, and `valkeys` of `rediss`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" | "tcp" => false,
            "rediss" | "valkeys" => true,
            _ => {
                return Err(
                    "a URL has the form redis://[USER:PASSWORD@]HOST[:PORT], with the port for Redis clients",
                );
            }
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // Some clients take `?password=`, which would otherwise be printed as a part of the host's name.
        if rest.contains(['?', '#']) {
            return Err("the URL can't have options: leave out what follows the ? or #");
        }
        let (host, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = match database.trim_end_matches('/') {
            "" => None,
            number => Some(number.parse().map_err(|_| "the URL's path must be the number of a database")?),
        };
        let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "6379"));
        if host.is_empty() {
            return Err("the URL names no host");
        }
        let port: u16 = port.parse().map_err(|_| "the URL's port must be a number up to 65535")?;
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let user = String::from_utf8(percent_decode(user)?).map_err(|_| "the URL's user name isn't UTF-8")?;
        let credentials = Credentials {
            user: Some(user).filter(|user| !user.is_empty()),
            password: Some(percent_decode(password)?).filter(|password| !password.is_empty()),
            tls: None,
        };
        Ok(Self { address: format!("{host}:{port}"), credentials, database, is_tls })
    }
}

/// Whether a FILE argument is a URL, which errors about the file must not print.
pub fn is_url(path: &Path) -> bool {
    // `a://b` is also a valid path, if there is a directory `a:`.
    path.to_string_lossy()
        .split_once("://")
        .is_some_and(|(scheme, _)| !Path::new(&format!("{scheme}:")).is_dir())
}

/// Decodes percent escapes: `%41` is `A`.
fn percent_decode(text: &str) -> Result<Vec<u8>, &'static str> {
    let bytes: Vec<u8> = percent_encoding::percent_decode_str(text).collect();
    // The library keeps a malformed escape, which would silently be a wrong password.
    let is_valid = bytes.len() + 2 * text.matches('%').count() == text.len();
    if is_valid { Ok(bytes) } else { Err("in a URL, a % is written %25") }
}
