//! Listening sockets, and error messages for ports that can't be opened.

use crate::config::Settings;
use crate::stream::Stream;
use crate::tls::{Acceptor, Establishing, Service};
use socket2::{Domain, Protocol, Socket, Type};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::rc::Rc;
use std::task::Poll;
use tokio::net::TcpStream;

/// The length of the accept queue.
const LISTEN_BACKLOG: i32 = 1024;

/// The ports of an engine.
#[derive(Debug)]
pub struct Listeners {
    /// For Redis clients.
    pub client: BoundPort,
    /// For other nodes.
    pub peer: BoundPort,
    /// For the console, probes and metrics.
    pub http: BoundPort,
    /// For clients that need a pure Sentinel.
    pub sentinel: Option<BoundPort>,
}

impl Listeners {
    /// Opens all ports.
    pub fn open(settings: &Settings) -> Result<Self, String> {
        let clients = Purpose { name: "clients", port_flag: "--port", address_flag: "--bind" };
        let peers = Purpose { name: "peers", port_flag: "--peer-port", ..clients };
        let address_flag = if settings.http_bind.is_some() { "--http-bind" } else { "--bind" };
        let http = Purpose { name: "HTTP", port_flag: "--http-port", address_flag };
        let secured = |port, service| BoundPort {
            tls: settings.tls.clone().map(|tls| Acceptor::new(tls, service)),
            ..port
        };
        let sentinel = Purpose { name: "Sentinel clients", port_flag: "--sentinel-port", ..clients };
        let sentinel =
            settings.node.sentinel_port.map(|port| BoundPort::open(&settings.bind, port, sentinel));
        Ok(Self {
            sentinel: sentinel.transpose()?.map(|port| secured(port, Service::Client)),
            client: secured(
                BoundPort::open(&settings.bind, settings.client.port(), clients)?,
                Service::Client,
            ),
            peer: secured(BoundPort::open(&settings.bind, settings.peer.port(), peers)?, Service::Peer),
            http: secured(
                BoundPort::open(settings.http_addresses(), settings.http.port(), http)?,
                Service::Http,
            ),
        })
    }
}

/// What a port is for, and the flags that move it, for error messages.
#[derive(Clone, Copy, Debug)]
pub struct Purpose {
    /// Who connects to the port, as in "clients".
    pub name: &'static str,
    /// The flag that sets the port's number.
    pub port_flag: &'static str,
    /// The flag that sets the port's addresses.
    pub address_flag: &'static str,
}

/// One port, open on all its addresses, and not yet registered with a runtime.
#[derive(Debug)]
pub struct BoundPort {
    sockets: Vec<TcpListener>,
    port: u16,
    tls: Option<Acceptor>,
}

impl BoundPort {
    /// Opens a port on all `addresses`. With port 0, the first address gets any free port, and the other
    /// addresses get that same port.
    pub fn open(addresses: &[IpAddr], mut port: u16, purpose: Purpose) -> Result<Self, String> {
        let mut sockets = Vec::new();
        // By default `::` takes IPv4 too, and would collide with an IPv4 socket.
        let only_v6 = addresses.iter().any(IpAddr::is_ipv4);
        for ip in addresses {
            let address = SocketAddr::new(*ip, port);
            let failed = |error| explain(&error, address, purpose);
            let socket = open(address, only_v6).map_err(failed)?;
            port = socket.local_addr().map_err(failed)?.port();
            sockets.push(socket);
        }
        Ok(Self { sockets, port, tls: None })
    }

    /// The port's number.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Registers the sockets with the current thread's runtime.
    pub fn register(self) -> io::Result<Listener> {
        let sockets = self.sockets.into_iter().map(tokio::net::TcpListener::from_std);
        Ok(Listener::new(sockets.collect::<io::Result<_>>()?, self.tls))
    }
}

/// Accepts the connections to one port, on all its addresses.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<tokio::net::TcpListener>,
    /// The socket that is polled first, so that a busy address doesn't starve the others.
    next: Cell<usize>,
    tls: Option<Rc<Acceptor>>,
}

impl Listener {
    pub(crate) fn new(sockets: Vec<tokio::net::TcpListener>, tls: Option<Acceptor>) -> Self {
        Self { sockets, next: Cell::new(0), tls: tls.map(Rc::new) }
    }

    /// Takes the sockets out of the current thread's runtime. Handshakes that have begun continue on this
    /// thread.
    pub(crate) fn deregister(self) -> io::Result<BoundPort> {
        let sockets: Vec<_> = self.sockets.into_iter().map(|it| it.into_std()).collect::<io::Result<_>>()?;
        let port = sockets[0].local_addr()?.port();
        Ok(BoundPort { sockets, port, tls: self.tls.map(|tls| tls.for_other_thread()) })
    }

    /// Waits for a connection. Cancel safe; only one task at a time may wait.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| {
            let count = self.sockets.len();
            for index in (0..count).map(|offset| (self.next.get() + offset) % count) {
                if let Poll::Ready(accepted) = self.sockets[index].poll_accept(context) {
                    self.next.set(index + 1);
                    return Poll::Ready(accepted);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Configures an accepted socket, and runs its TLS handshake if the port has TLS. That can take seconds,
    /// so the result must be awaited in the connection's own task.
    pub fn establish(&self, socket: TcpStream, address: SocketAddr) -> Establishing {
        crate::clients::configure_socket(&socket);
        match &self.tls {
            Some(tls) => Box::pin(tls.clone().establish(socket, address)),
            None => Box::pin(std::future::ready(Some(Stream::plain(socket)))),
        }
    }
}

impl From<tokio::net::TcpListener> for Listener {
    fn from(socket: tokio::net::TcpListener) -> Self {
        Self::new(vec![socket], None)
    }
}

fn explain(error: &io::Error, address: SocketAddr, purpose: Purpose) -> String {
    let Purpose { name: what, port_flag: flag, address_flag } = purpose;
    let (ip, port) = (address.ip(), address.port());
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "port {port} for {what} is in use on {ip}: stop what uses it, or choose another one with {flag}"
            )
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("{ip} is no address of this machine: choose another one with {address_flag}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("port {port} for {what} may not be opened by this user: choose one with {flag}")
        }
        _ => format!("{address} for {what} can't be listened on: {error}"),
    }
}

fn open(address: SocketAddr, only_v6: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Connections of the previous process in `TIME_WAIT` must not block a restart.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if only_v6 && address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

/// This machine's address as `towards` would see it. Consults the routing table and sends nothing. Without
/// `towards`, uses the default route.
pub fn reachable(towards: Option<SocketAddr>, wildcard: IpAddr) -> IpAddr {
    let anywhere = if wildcard.is_ipv6() { "[2001:db8::1]:9" } else { "192.0.2.1:9" };
    let towards = towards.or_else(|| anywhere.parse().ok());
    let route = || -> io::Result<IpAddr> {
        let towards = towards.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let socket = UdpSocket::bind(SocketAddr::new(
            if towards.is_ipv6() { IpAddr::from([0u16; 8]) } else { IpAddr::from([0u8; 4]) },
            0,
        ))?;
        socket.connect(towards)?;
        Ok(socket.local_addr()?.ip().to_canonical())
    };
    route().unwrap_or(IpAddr::from([127, 0, 0, 1]))
}
