//! The replication handshake: requests a full sync from a running Redis as a new replica does, or the rest of
//! its stream after an interruption.

use base::OrdMap;
use client::connection::{Connection, Credentials};
use client::retry::Failure;
use client::tls::{Connector, ConnectorOptions};
use client::url::Url;
use resp::ErrorKind;
use std::io::{self, Read};
use std::time::Duration;

/// The read timeout. While a Redis prepares its data it sends a keepalive every second.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for querying the replication offset.
const OFFSET_TIMEOUT: Duration = Duration::from_secs(5);
/// The newest Valkey whose format is read.
const VALKEY_VERSION: &[u8] = b"9.2.0";
/// The length of the end mark of a transfer whose length isn't announced.
pub(crate) const END_MARK_BYTES: usize = 40;
/// The read size while searching for that mark.
const MARKED_CHUNK_BYTES: usize = 64 << 10;

/// A Redis to copy from: `redis://[user:password@]host[:port][/database]`.
#[derive(Clone, Debug)]
pub struct Origin {
    /// HOST:PORT.
    pub address: String,
    /// The credentials for the origin.
    pub credentials: Credentials,
    /// The database to copy; otherwise all.
    pub database: Option<u64>,
    /// The RDB version to request; only Sihai supports this.
    pub version: Option<u16>,
}

impl Origin {
    /// Parses a `redis://` URL. For `rediss://`, it reads the files of `tls`.
    pub fn parse(url: &str, tls: &ConnectorOptions) -> Result<Self, String> {
        let Url { address, mut credentials, database, is_tls } =
            Url::parse(url).map_err(|why| format!("invalid value for '--from': {why}"))?;
        if is_tls {
            credentials.tls = Some(Connector::new(tls)?);
        } else if *tls != ConnectorOptions::default() {
            return Err("the --from-tls- flags need a rediss:// URL; redis:// isn't encrypted".into());
        }
        Ok(Self { address, credentials, database, version: None })
    }

    /// The error message for a broken connection.
    pub fn connection_error(&self, error: &io::Error) -> String {
        Failure::broken(&self.address, error).into()
    }

    /// An authenticated connection.
    pub fn connect(&self) -> Result<Connection, Failure> {
        let address = &self.address;
        // A version is only requested from a Sihai node.
        let (kind, flag) = match self.version {
            Some(_) => ("node", "--password-file FILE, or SIHAI_AUTH"),
            None => ("Redis", "--from-password-file FILE, or SIHAI_FROM_AUTH"),
        };
        let broke = |error: io::Error| Failure::broken(address, &error);
        let mut connection =
            Connection::open(address, self.credentials.tls.as_ref(), TIMEOUT).map_err(|error| match error
                .kind()
            {
                io::ErrorKind::InvalidData => Failure::permanent(format!(
                    "no TLS connection to {address}: {error} (see the --from-tls- flags)"
                )),
                _ => Failure::transient(format!("no {kind} answers at {address}: {error}")),
            })?;
        if let Some(error) = connection.authenticate(&self.credentials).map_err(broke)? {
            return Err(match ErrorKind::of(&error) {
                // A Redis that has no password, or is older than 6, rejects AUTH with a plain ERR.
                ErrorKind::WrongPassword | ErrorKind::Other => Failure::permanent(format!(
                    "{address} doesn't accept the password, which comes from {flag} in the environment: {error}"
                )),
                _ => refusal(&format!("{address} answers"), &error),
            });
        }
        let pong = connection.call(&[b"PING"]).map_err(broke)?;
        if let Some(error) = pong.error() {
            return Err(match ErrorKind::of(&error) == ErrorKind::NoAuth {
                true => Failure::permanent(format!("{address} wants a password: {flag} in the environment")),
                false => refusal(&format!("{address} answers"), &error),
            });
        }
        Ok(connection)
    }

    /// Introduces itself as a replica, and returns the reply to `PSYNC replid next`.
    fn psync(
        &self,
        connection: &mut Connection,
        follow: bool,
        replid: &str,
        next: &str,
    ) -> Result<String, Failure> {
        let address = &self.address;
        let broke = |error: io::Error| Failure::broken(address, &error);
        // An older Redis may reject some of these, which is harmless.
        connection.call(&[b"REPLCONF", b"listening-port", b"0"]).map_err(broke)?;
        connection.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"]).map_err(broke)?;
        // Valkey sends the RDB format that the replica's version reads. If hash fields expire, it drops a
        // replica that names no version.
        if self.version.is_none() {
            connection.call(&[b"REPLCONF", b"version", VALKEY_VERSION]).map_err(broke)?;
        }
        if !follow {
            connection.call(&[b"REPLCONF", b"rdb-only", b"1"]).map_err(broke)?;
        }
        if let Some(version) = self.version {
            let version = version.to_string();
            let reply = connection.call(&[b"REPLCONF", b"rdb-version", version.as_bytes()]).map_err(broke)?;
            if let Some(error) = reply.error() {
                return Err(Failure::answered(address, &error));
            }
        }
        let mut request = Vec::new();
        resp::push_command(&mut request, &["PSYNC", replid, next]);
        connection.send(&request).map_err(broke)?;
        let line = first_line(connection).map_err(broke)?;
        match line.strip_prefix('-') {
            Some(error) => Err(refusal(&format!("{address} gives no copy of its data"), error)),
            None => Ok(line),
        }
    }

    /// Replaces the connection of `sync` by one on which the stream continues from `offset`.
    pub fn resume(&self, sync: &mut FullSync, offset: u64) -> Result<(), Failure> {
        let mut connection = self.connect()?;
        let line = self.psync(&mut connection, true, &sync.replid, &(offset + 1).to_string())?;
        let Some(replid) = line.strip_prefix("+CONTINUE") else {
            return Err(Failure::permanent(format!(
                "{} no longer has the changes since then. Unless it has restarted, raise its repl-backlog-size, and the \
                 replica class of its client-output-buffer-limit",
                self.address
            )));
        };
        // The id changes when the origin has restarted, or has become a master.
        if !replid.is_empty() {
            sync.replid = replid.trim().into();
        }
        (sync.connection, sync.offset) = (connection, offset);
        Ok(())
    }

    /// Requests a full sync on a connection from [`Origin::connect`]. With `follow`, the replication stream
    /// comes after the RDB data.
    pub fn sync(&self, mut connection: Connection, follow: bool) -> Result<FullSync, Failure> {
        let address = &self.address;
        let broke = |error: io::Error| Failure::broken(address, &error);
        let line = self.psync(&mut connection, follow, "?", "-1")?;
        let Some(position) = line.strip_prefix("+FULLRESYNC ") else {
            return Err(Failure::permanent(format!(
                "{address} answers PSYNC in a way that isn't known: {line}"
            )));
        };
        let (replid, offset) = position.split_once(' ').unwrap_or((position, ""));
        let (replid, offset) = (replid.to_string(), offset.parse().unwrap_or(0));
        let line = first_line(&mut connection).map_err(broke)?;
        let extent = match line.strip_prefix('$') {
            Some(mark) if mark.starts_with("EOF:") && mark.len() == 4 + END_MARK_BYTES => {
                Extent::UntilMark(mark.as_bytes()[4..].to_vec())
            }
            Some(count) if count.parse::<u64>().is_ok() => Extent::Bytes(count.parse().unwrap_or(0)),
            _ => {
                return Err(Failure::permanent(format!(
                    "{address} announces its data in a way that isn't known: {line}"
                )));
            }
        };
        Ok(FullSync { connection, extent, replid, offset, taken: 0, lookahead: Vec::new(), ended: false })
    }

    /// The origin's current offset in the replication stream `replid`. `None` for a Sihai node, which has no
    /// such offset, or if the user may not ask.
    pub fn offset(&self, replid: &str) -> Option<u64> {
        offset_in(&self.info(b"replication")?, replid)
    }

    /// The origin's offset as [`Origin::offset`] gives it, and the number of keys in each database at that
    /// offset.
    pub fn key_counts(&self, replid: &str) -> Option<(u64, OrdMap<u64, u64>)> {
        let info = self.info(b"default")?;
        let count = |line: &str| {
            let (database, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((database.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        };
        Some((offset_in(&info, replid)?, info.lines().filter_map(count).collect()))
    }

    /// Whether the origin reports that it is a replica whose link is down.
    pub fn has_lost_its_master(&self) -> bool {
        self.info(b"replication").is_some_and(|info| field(&info, "master_link_status") == Some("down"))
    }

    fn info(&self, section: &[u8]) -> Option<String> {
        let mut connection =
            Connection::open(&self.address, self.credentials.tls.as_ref(), OFFSET_TIMEOUT).ok()?;
        connection.authenticate(&self.credentials).ok()?;
        let reply = connection.call(&[b"INFO", section]).ok()?;
        Some(String::from_utf8_lossy(reply.as_bytes()?).into_owned())
    }
}

/// The failure for an error reply of the origin, with its remedy. `what` says what the origin has refused.
fn refusal(what: &str, error: &str) -> Failure {
    let kind = ErrorKind::of(error);
    let (will_pass, remedy) = match error.split(' ').next().unwrap_or_default() {
        "LOADING" => (true, ". Wait until it has loaded its data"),
        "BUSY" => (true, ". Wait until its script has ended"),
        "NOMASTERLINK" | "MASTERDOWN" => {
            (true, ". It is a replica without a link: name its master, or wait for the link")
        }
        "MISCONF" => (false, ". Repair its disk, or send it CONFIG SET stop-writes-on-bgsave-error no"),
        "DENIED" => (false, ". Give it a password, or import from its own machine"),
        _ if kind.is_denied() || kind == ErrorKind::Unsupported => (
            false,
            ". The user needs the right to PING, PSYNC and REPLCONF. A Sentinel or a proxy has no PSYNC: name the server \
             itself. Managed services often forbid PSYNC: import a file from there",
        ),
        _ => (kind.is_transient(), ""),
    };
    Failure {
        is_transient: will_pass,
        kind: Some(kind),
        message: format!("{what}: {}{remedy}", error.trim_end_matches('.')),
    }
}

/// Whether the server at the other end has a replica that announces no port, as an import does.
pub fn is_followed(connection: &mut Connection) -> Result<bool, Failure> {
    let reply = connection.execute(&[b"INFO", b"replication"])?;
    let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
    Ok(text.lines().any(|line| line.starts_with("slave") && line.contains(",port=0,")))
}

/// The offset in the replication stream `replid`, from INFO output.
fn offset_in(info: &str, replid: &str) -> Option<u64> {
    field(info, "master_repl_offset")?.parse().ok().filter(|_| field(info, "master_replid") == Some(replid))
}

/// The value of a field in INFO output.
pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The next non-empty line. Empty lines are keepalives.
fn first_line(connection: &mut Connection) -> io::Result<String> {
    loop {
        let line = connection.receive_line()?;
        if !line.is_empty() {
            return Ok(String::from_utf8_lossy(&line).into_owned());
        }
    }
}

/// How the end of the RDB data is delimited.
#[derive(Debug)]
enum Extent {
    Bytes(u64),
    UntilMark(Vec<u8>),
}

/// A full sync in progress: the RDB data, followed by the replication stream.
#[derive(Debug)]
pub struct FullSync {
    /// The connection to the origin.
    pub connection: Connection,
    extent: Extent,
    /// The replication id.
    pub replid: String,
    /// The replication offset that the RDB data correspond to.
    pub offset: u64,
    taken: u64,
    /// Received bytes that may be the start of the end mark.
    lookahead: Vec<u8>,
    /// The end mark was received.
    ended: bool,
}

impl FullSync {
    /// The length of the RDB data, if it was announced.
    pub fn total_bytes(&self) -> Option<u64> {
        match self.extent {
            Extent::Bytes(bytes) => Some(bytes),
            Extent::UntilMark(_) => None,
        }
    }
}

impl Read for FullSync {
    /// Reads the RDB data, then returns EOF. The replication stream that follows stays in the connection.
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let Extent::UntilMark(mark) = &self.extent else {
            let Extent::Bytes(bytes) = self.extent else { return Ok(0) };
            let wanted = to.len().min(usize::try_from(bytes - self.taken).unwrap_or(usize::MAX));
            if wanted == 0 {
                return Ok(0);
            }
            let count = self.connection.receive_some(&mut to[..wanted])?;
            self.taken += count as u64;
            return Ok(count);
        };
        let mut chunk = [0; MARKED_CHUNK_BYTES];
        // Bytes that might be the start of the mark are held back.
        while !self.ended && self.lookahead.len() < mark.len() {
            let count = self.connection.receive_some(&mut chunk)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.lookahead.extend_from_slice(&chunk[..count]);
            if let Some(at) = memchr::memmem::find(&self.lookahead, mark) {
                self.connection.unread(&self.lookahead[at + mark.len()..]);
                self.lookahead.truncate(at);
                self.ended = true;
            }
        }
        let ready = if self.ended { self.lookahead.len() } else { self.lookahead.len() - (mark.len() - 1) };
        let count = ready.min(to.len());
        to[..count].copy_from_slice(&self.lookahead[..count]);
        self.lookahead.drain(..count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read() {
        let parse = |url| Origin::parse(url, &ConnectorOptions::default());
        let origin = parse("redis://me:p%40ss@host:7000/3").expect("it is one");
        assert_eq!(origin.address, "host:7000");
        assert_eq!(origin.database, Some(3));
        assert_eq!(origin.credentials.user.as_deref(), Some("me"));
        assert_eq!(origin.credentials.password.as_deref(), Some(&b"p@ss"[..]));
        let plain = parse("redis://host").expect("it is one");
        assert_eq!(
            (plain.address.as_str(), plain.database, plain.credentials.password),
            ("host:6379", None, None)
        );
        let only_password = parse("redis://:x@[::1]:1").expect("it is one");
        assert_eq!(only_password.address, "[::1]:1");
        assert_eq!(
            (only_password.credentials.user, only_password.credentials.password),
            (None, Some(b"x".to_vec()))
        );
        assert_eq!(parse("redis://[::1]").expect("it is one").address, "[::1]:6379");
        for url in ["host:1", "https://host", "redis://", "redis://h/x", "redis://a%zz@h"] {
            assert!(parse(url).is_err(), "{url}");
        }
    }
}
