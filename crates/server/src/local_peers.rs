//! Decides which processes a node without a cluster secret trusts on the peer port. The node trusts only
//! processes of its own user on its own machine, because those could also read its data directory. The entry
//! points are `check_dialer` and `check_acceptor`.
//!
//! The rule doesn't depend on the cluster's passwords or users, so changing a password or user never breaks a
//! link.
//!
//! Only Linux tells the owner of a TCP socket. On other systems, only the address is checked.

/// Asks the kernel which user owns a socket.
#[cfg(target_os = "linux")]
mod socket_owner;

use crate::handshake::Secret;
use std::io;
use std::net::SocketAddr;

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
pub(crate) fn check_dialer(secret: &Secret, own: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    check_address(secret, peer)?;
    check_owner(secret, own, peer, Role::Dialer)
}

/// Checks the process at `peer`, which this node has connected to from `own`. Another user may have taken the
/// port of a member that is down.
pub(crate) fn check_acceptor(secret: &Secret, own: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    check_owner(secret, own, peer, Role::Acceptor)
}

/// The role of the process at the other end of a connection.
#[derive(PartialEq)]
enum Role {
    Dialer,
    Acceptor,
}

#[cfg(not(target_os = "linux"))]
fn check_owner(_: &Secret, _: SocketAddr, _: SocketAddr, _: Role) -> io::Result<()> {
    Ok(())
}

#[cfg(target_os = "linux")]
fn check_owner(secret: &Secret, own: SocketAddr, peer: SocketAddr, role: Role) -> io::Result<()> {
    use io::ErrorKind;

    if secret.is_some() {
        return Ok(());
    }
    let unknown = |kind, why| io::Error::new(kind, format!("its user is unknown, because {why}: {REMEDY}"));
    let own_user = rustix::process::geteuid().as_raw();
    let owner = match socket_owner::connection_owner(peer, own) {
        // Until a connection is accepted, it belongs to the listening socket.
        Ok(None) if role == Role::Acceptor => socket_owner::listener_owner(peer),
        owner => owner,
    };
    match owner {
        Ok(Some(user)) if user == own_user => Ok(()),
        Ok(Some(user)) => Err(io::Error::other(format!(
            "it runs as user {user}, and this node as user {own_user}. Nodes of different users need a cluster \
             secret: {REMEDY}"
        ))),
        Ok(None) => Err(unknown(ErrorKind::NotFound, "no process of this machine has its socket".into())),
        Err(error) => Err(unknown(ErrorKind::Other, format!("the kernel's sock_diag fails ({error})"))),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_connection_has_an_owner_only_while_a_process_has_it_open() {
        // A machine may have no IPv6.
        let listeners = [TcpListener::bind("127.0.0.1:0").expect("a port is free")];
        for listener in listeners.into_iter().chain(TcpListener::bind("[::1]:0")) {
            let (none, acceptor) = (Secret::none(), listener.local_addr().expect("it is bound"));
            let near = TcpStream::connect(acceptor).expect("it listens");
            let dialer = near.local_addr().expect("it is bound");
            check_acceptor(&none, dialer, acceptor).expect("the listener is ours");

            let _far = listener.accept().expect("it was dialed");
            drop(listener);
            check_acceptor(&none, dialer, acceptor).expect("the accepted socket is ours");
            check_dialer(&none, acceptor, dialer).expect("the dialing socket is ours");

            drop(near);
            let closed = check_dialer(&none, acceptor, dialer);
            assert_eq!(closed.map_err(|error| error.kind()), Err(ErrorKind::NotFound));
        }
    }

    #[test]
    fn a_listener_on_the_port_of_a_closed_connection_does_not_vouch_for_its_dialer() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let own = "127.0.0.1:1".parse().expect("it is valid");
        let refused = check_dialer(&Secret::none(), own, listener.local_addr().expect("it is bound"));
        assert_eq!(refused.map_err(|error| error.kind()), Err(ErrorKind::NotFound));
    }
}
