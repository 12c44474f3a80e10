//! A blocking RESP client connection to a node or a Redis server, for the subcommands and MIGRATE.

mod socket;

use crate::files::read_password;
use crate::retry::Failure;
use crate::tls::Connector;
use crate::uninterrupted::Uninterrupted;
use resp::{Frame, push_command};
use socket::Socket;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

/// The read buffer size.
const CHUNK_BYTES: usize = 64 << 10;

/// The user and password for AUTH, and the certificates for TLS.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The user; `None` is the default user.
    pub user: Option<String>,
    /// The password, if any.
    pub password: Option<Vec<u8>>,
    /// The TLS configuration; `None` for a plain connection.
    pub tls: Option<Connector>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Takes the password from `file`, or else from the environment `variable`.
    pub fn from_file_or_environment(
        user: Option<String>,
        file: Option<&Path>,
        variable: &str,
    ) -> Result<Self, String> {
        let password = match file {
            Some(path) => Some(read_password(path)?),
            None => std::env::var(variable).ok().filter(|value| !value.is_empty()).map(String::into_bytes),
        };
        Ok(Self { user, password, tls: None })
    }
}

/// A blocking client connection.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: Socket,
    input: Vec<u8>,
    /// The offset of the next frame in `input`.
    position: usize,
}

impl Connection {
    /// Connects. `timeout` applies to connecting and to each read and write. A failed TLS handshake is
    /// `InvalidData`.
    pub fn open(address: &str, tls: Option<&Connector>, timeout: Duration) -> io::Result<Self> {
        let mut last = io::Error::other("the name has no address");
        for resolved in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&resolved, timeout) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(timeout))?;
                    stream.set_write_timeout(Some(timeout))?;
                    stream.set_nodelay(true)?;
                    let stream = Socket::establish(stream, tls.map(|tls| tls.session(address)).transpose()?)?;
                    return Ok(Self { address: address.into(), stream, input: Vec::new(), position: 0 });
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Connects to a node and authenticates. Every failure is transient, because even a rejected password may
    /// be a new one that the node hasn't learned yet.
    pub fn to_node(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Self, Failure> {
        let mut connection = Self::open(address, credentials.tls.as_ref(), timeout)
            .map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => {
                    format!("no TLS connection to {address}: {error} (see the --tls- flags)")
                }
                _ => format!(
                    "no node answers at {address}: {error}. Is it running, and is that its client port?"
                ),
            })
            .map_err(Failure::transient)?;
        let rejection =
            connection.authenticate(credentials).map_err(|error| Failure::broken(address, &error))?;
        match rejection {
            None => Ok(connection),
            Some(error) => Err(Failure { is_transient: true, ..Failure::answered(address, &error) }),
        }
    }

    /// Sends AUTH if there are credentials. Returns the server's error, which needn't concern the
    /// credentials: a starting node answers LOADING.
    pub fn authenticate(&mut self, credentials: &Credentials) -> io::Result<Option<String>> {
        let password = credentials.password.as_deref();
        let reply = match (&credentials.user, password) {
            (None, None) => return Ok(None),
            // A `nopass` user accepts any password.
            (Some(user), password) => self.call(&[b"AUTH", user.as_bytes(), password.unwrap_or_default()])?,
            (None, Some(password)) => self.call(&[b"AUTH", password])?,
        };
        Ok(reply.error().map(std::borrow::Cow::into_owned))
    }

    /// Sends a command and waits for its reply.
    pub fn call(&mut self, args: &[&[u8]]) -> io::Result<Frame> {
        let mut request = Vec::new();
        push_command(&mut request, args);
        self.send(&request)?;
        self.receive()
    }

    /// Like [`Self::call`], but an error reply is a failure too. After a transient failure, the connection
    /// may be broken.
    pub fn execute(&mut self, args: &[&[u8]]) -> Result<Frame, Failure> {
        let reply = self.call(args).map_err(|error| Failure::broken(&self.address, &error))?;
        match reply.error() {
            Some(error) => Err(Failure::answered(&self.address, &error)),
            None => Ok(reply),
        }
    }

    /// Sends commands as a pipeline and waits for all their replies.
    pub fn call_all<W: AsRef<[u8]>>(&mut self, commands: &[Vec<W>]) -> io::Result<Vec<Frame>> {
        let mut request = Vec::new();
        commands.iter().for_each(|command| push_command(&mut request, command));
        self.send(&request)?;
        commands.iter().map(|_| self.receive()).collect()
    }

    /// A second handle on the socket, for writing while another thread reads.
    pub fn sender(&self) -> io::Result<impl Write + use<>> {
        self.stream.try_clone()
    }

    /// Sends bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Waits for a reply.
    pub fn receive(&mut self) -> io::Result<Frame> {
        loop {
            match Frame::parse(&self.input[self.position..]) {
                Ok(Some((frame, taken))) => {
                    self.position += taken;
                    return Ok(frame);
                }
                Ok(None) => self.fill()?,
                Err(error) => return Err(io::Error::other(error.to_string())),
            }
        }
    }

    /// Waits for a reply, and appends its raw bytes to `to`.
    pub fn receive_raw(&mut self, to: &mut Vec<u8>) -> io::Result<()> {
        let length = loop {
            match Frame::parse(&self.input[self.position..]) {
                Ok(Some((_, taken))) => break taken,
                Ok(None) => self.fill()?,
                Err(error) => return Err(io::Error::other(error.to_string())),
            }
        };
        to.extend_from_slice(&self.input[self.position..self.position + length]);
        self.position += length;
        Ok(())
    }

    /// Waits for a line, and returns it without its terminator.
    pub fn receive_line(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let rest = &self.input[self.position..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                let line = rest[..length].trim_ascii_end().to_vec();
                self.position += length + 1;
                return Ok(line);
            }
            self.fill()?;
        }
    }

    /// Reads raw bytes, buffered ones first. Like `Read::read`, returns 0 at EOF.
    pub fn receive_some(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let rest = &self.input[self.position..];
        if rest.is_empty() {
            return self.stream.read(to);
        }
        let count = rest.len().min(to.len());
        to[..count].copy_from_slice(&rest[..count]);
        self.position += count;
        Ok(count)
    }

    /// Pushes bytes back, so that they are read next.
    pub fn unread(&mut self, bytes: &[u8]) {
        self.input.splice(..self.position, bytes.iter().copied());
        self.position = 0;
    }

    /// Sets the timeout of later reads.
    pub fn set_read_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.stream.tcp.set_read_timeout(Some(timeout))
    }

    /// Reads more bytes into the buffer. EOF is an error.
    pub fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.position);
        self.position = 0;
        let filled = self.input.len();
        self.input.resize(filled + CHUNK_BYTES, 0);
        let read = Uninterrupted(&mut self.stream).read(&mut self.input[filled..]);
        self.input.truncate(filled + *read.as_ref().unwrap_or(&0));
        match read? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}
