//! Whom a node without a cluster secret trusts on the peer port: only processes of its own user on its own
//! machine, which could also read its data directory. Entry points: `check_dialer` and `check_acceptor`.
//!
//! The rule doesn't depend on the cluster's passwords or users, so no change of those can break a link.
//!
//! Linux names the owner of each socket in `/proc/net/tcp` and `/proc/net/tcp6`. On other systems, only the
//! address is checked.

use crate::handshake::Secret;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, SocketAddr};

/// The tables of the TCP sockets in this network namespace. A sandbox may hide `/proc/net`, which links here.
const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
const REMEDY: &str = "start every node with --cluster-secret-file";

/// Checks that a node with this `secret` may talk to `address` at all.
pub(crate) fn check_address(secret: &Secret, address: SocketAddr) -> io::Result<()> {
    match secret.is_some() || address.ip().to_canonical().is_loopback() {
        true => Ok(()),
        false => Err(io::Error::other(format!("off loopback a cluster secret is required: {REMEDY}"))),
    }
}

/// Checks the process that has connected from `peer` to this node's address `own`. The error is `NotFound` if
/// that process has closed the connection already.
pub(crate) async fn check_dialer(secret: &Secret, own: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    check_address(secret, peer)?;
    check_owner(secret, move || Ok(find_owners(own, peer)?.connection)).await
}

/// Checks the process at `peer`, which this node has connected to from `own`. Another user may have taken the
/// port of a member that is down.
pub(crate) async fn check_acceptor(secret: &Secret, own: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    // Until a connection is accepted, it belongs to the listening socket.
    check_owner(secret, move || find_owners(own, peer).map(|owners| owners.connection.or(owners.listener)))
        .await
}

async fn check_owner(
    secret: &Secret,
    find_owner: impl FnOnce() -> io::Result<Option<u32>> + Send + 'static,
) -> io::Result<()> {
    if secret.is_some() || !cfg!(target_os = "linux") {
        return Ok(());
    }
    let unknown = |kind, why| io::Error::new(kind, format!("its user is unknown, because {why}: {REMEDY}"));
    let own_user = rustix::process::geteuid().as_raw();
    // The tables of a busy machine are long.
    match tokio::task::spawn_blocking(find_owner).await? {
        Ok(Some(user)) if user == own_user => Ok(()),
        Ok(Some(user)) => Err(io::Error::other(format!(
            "it runs as user {user}, and this node as user {own_user}. Nodes of different users need a cluster \
             secret: {REMEDY}"
        ))),
        Ok(None) => Err(unknown(ErrorKind::NotFound, "no process of this machine has its socket".into())),
        Err(error) => Err(unknown(ErrorKind::Other, format!("{} can't be read ({error})", TABLES[0]))),
    }
}

/// The users of the sockets at the other end of a connection.
#[derive(Default)]
struct Owners {
    connection: Option<u32>,
    listener: Option<u32>,
}

fn find_owners(own: SocketAddr, peer: SocketAddr) -> io::Result<Owners> {
    let (own, peer) = (canonical(own), canonical(peer));
    let mut owners = Owners::default();
    for table in TABLES {
        let file = match File::open(table) {
            // The machine has no IPv6.
            Err(error) if error.kind() == ErrorKind::NotFound && table != TABLES[0] => break,
            file => file?,
        };
        for line in BufReader::new(file).lines() {
            let Some(socket) = OpenSocket::parse(&line?).filter(|socket| socket.local == peer) else {
                continue;
            };
            if socket.remote == own {
                return Ok(Owners { connection: Some(socket.user), ..owners });
            }
            if socket.is_listening {
                owners.listener = Some(socket.user);
            }
        }
    }
    Ok(owners)
}

/// A socket that a process has open.
#[derive(Debug, PartialEq, Eq)]
struct OpenSocket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
    user: u32,
}

impl OpenSocket {
    /// Reads a line of a table. A socket that is closed or not yet accepted has no inode, and may be listed
    /// as root's whoever has made it, so it gives `None`.
    fn parse(line: &str) -> Option<Self> {
        let columns: Vec<&str> = line.split_ascii_whitespace().collect();
        let [_, local, remote, state, _, _, _, user, _, inode, ..] = columns[..] else { return None };
        let (local, remote) = (parse_address(local)?, parse_address(remote)?);
        (inode != "0").then_some(Self {
            local,
            remote,
            is_listening: state == "0A",
            user: user.parse().ok()?,
        })
    }
}

/// Reads `ADDRESS:PORT` in hex. The address consists of 32-bit words in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |at| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let ip = match address.len() {
        8 => IpAddr::from(word(0)?),
        _ => IpAddr::from(
            <[u8; 16]>::try_from([word(0)?, word(8)?, word(16)?, word(24)?].as_flattened()).ok()?,
        ),
    };
    Some(canonical(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?)))
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn a_connection_has_an_owner_only_while_a_process_has_it_open() {
        let (none, listener) = (Secret::none(), TcpListener::bind("127.0.0.1:0").expect("a port is free"));
        let acceptor = listener.local_addr().expect("it is bound");
        let near = TcpStream::connect(acceptor).expect("it listens");
        let dialer = near.local_addr().expect("it is bound");
        check_acceptor(&none, dialer, acceptor).await.expect("the listener is ours");

        let _far = listener.accept().expect("it was dialed");
        drop(listener);
        check_acceptor(&none, dialer, acceptor).await.expect("the accepted socket is ours");
        check_dialer(&none, acceptor, dialer).await.expect("the dialing socket is ours");

        drop(near);
        let closed = check_dialer(&none, acceptor, dialer).await;
        assert_eq!(closed.map_err(|error| error.kind()), Err(ErrorKind::NotFound));
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn sockets_of_ipv6_are_read() {
        let line = "3: 00000000000000000000000001000000:3FFB 0000000000000000FFFF00000100007F:9C40 01 \
                    00000000:00000000 00:00000000 00000000 1000 0 15671 1 00000000fc02ad30 20 4 1 36 -1";
        let [local, remote] = ["[::1]:16379", "127.0.0.1:40000"].map(|it| it.parse().expect("it is valid"));
        assert_eq!(
            OpenSocket::parse(line),
            Some(OpenSocket { local, remote, is_listening: false, user: 1000 })
        );
    }
}
