//! The user who owns a TCP socket in this network namespace, from Linux's `sock_diag(7)`.
//!
//! The kernel finds one socket by its addresses, and answers within the system call. Reading `/proc/net/tcp`
//! instead takes seconds on a busy machine with many sockets, which is longer than a handshake may take.

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_ERROR: u16 = 2;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The length of a request: `struct nlmsghdr`, and then `struct inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

/// The offsets of fields in a reply: `struct nlmsghdr`, and then `struct inet_diag_msg` or an error's number.
const TYPE_AT: usize = 4;
const ERROR_AT: usize = 16;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;

/// A socket that a process has open.
struct OpenSocket {
    is_listening: bool,
    user: u32,
}

/// The owner of the socket at `local` that is connected to `remote`.
pub(super) fn connection_owner(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
    Ok(find_socket(local, remote)?.filter(|socket| !socket.is_listening).map(|socket| socket.user))
}

/// The owner of the socket that listens at `local`.
pub(super) fn listener_owner(local: SocketAddr) -> io::Result<Option<u32>> {
    // No connection has the remote port 0.
    Ok(find_socket(local, SocketAddr::new(local.ip(), 0))?.map(|socket| socket.user))
}

/// Finds the socket that would receive a packet from `remote` to `local`: a connection, or else a listener.
fn find_socket(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<OpenSocket>> {
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel = net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    net::send(&kernel, &encode_request(local, remote), SendFlags::empty())?;
    let mut reply = [0; INODE_AT + 4];
    net::recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    let word = |at: usize| std::array::from_fn(|index| reply[at + index]);
    if reply[TYPE_AT..].starts_with(&NLMSG_ERROR.to_ne_bytes()) {
        let error = io::Error::from_raw_os_error(-i32::from_ne_bytes(word(ERROR_AT)));
        return if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) };
    }
    // A socket that is closed or not yet accepted has no inode, and the kernel may report root as its owner.
    Ok((word(INODE_AT) != [0; 4]).then(|| OpenSocket {
        is_listening: reply[STATE_AT] == TCP_LISTEN,
        user: u32::from_ne_bytes(word(USER_AT)),
    }))
}

fn encode_request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.ip().to_canonical().is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (sequence_and_sender, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded_octets(local.ip()),
        &padded_octets(remote.ip()),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

fn padded_octets(ip: IpAddr) -> [u8; 16] {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    }
}
