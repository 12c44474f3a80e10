//! Ports for nodes that no other test takes, not even one in another process.

use socket2::{Domain, Socket, Type};
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the ports that the system gives to outgoing connections, so that a restarted node finds its own
/// free.
const FIRST: u16 = 10_000;
const BLOCKS: u16 = 200;
const BLOCK_PORTS: u16 = 100;

/// The blocks of ports that this process has claimed.
struct Claims {
    /// A block is claimed by binding its first port for UDP, which nodes don't use. The system grants that to
    /// one process at a time and releases it when the process ends.
    sockets: Vec<UdpSocket>,
    /// The ports of the newest block that haven't been handed out.
    unused: Range<u16>,
}

static CLAIMS: Mutex<Claims> = Mutex::new(Claims { sockets: Vec::new(), unused: 0..0 });

/// A node's ports for clients, peers and HTTP.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub client: u16,
    pub peer: u16,
    pub http: u16,
}

impl Ports {
    /// Three ports without a listener. They stay reserved while their node is down.
    pub fn free() -> Self {
        Self::for_engines(1)
    }

    /// The same, each the first of `count` in a row.
    pub fn for_engines(count: u16) -> Self {
        let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
        Self { client: claims.take(count), peer: claims.take(count), http: claims.take(count) }
    }

    /// A `--port` for `sihai demo`, which derives all its ports from it.
    pub fn for_demo() -> u16 {
        const OFFSETS: [u16; 3] = [0, 2_000, 10_000];
        let claim = |first: u16| {
            let blocks = OFFSETS.map(|offset| first + offset);
            let sockets = blocks.iter().map(|block| UdpSocket::bind(("127.0.0.1", *block)).ok());
            let sockets: Vec<UdpSocket> = sockets.collect::<Option<_>>()?;
            // The console's port is one below the first HTTP port.
            blocks.iter().flat_map(|block| *block..block + 5).all(is_free).then_some((first + 1, sockets))
        };
        let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
        let mut firsts = (0..BLOCKS / 2).map(|block| FIRST + block * BLOCK_PORTS);
        let (port, sockets) = firsts.find_map(claim).expect("blocks of ports are unclaimed");
        claims.sockets.extend(sockets);
        port
    }

    pub fn flags(&self) -> Vec<String> {
        let Self { client, peer, http } = self;
        vec![
            "--port".into(),
            client.to_string(),
            "--peer-port".into(),
            peer.to_string(),
            "--http-port".into(),
            http.to_string(),
        ]
    }
}

impl Claims {
    /// The first of `count` free ports in a row.
    fn take(&mut self, count: u16) -> u16 {
        assert!(count <= BLOCK_PORTS, "a block has only {BLOCK_PORTS} ports");
        loop {
            if self.unused.len() < usize::from(count) {
                self.claim_block();
            }
            let first = self.unused.start;
            self.unused.start += count;
            if (first..first + count).all(is_free) {
                return first;
            }
        }
    }

    fn claim_block(&mut self) {
        let start = (std::process::id() % u32::from(BLOCKS)) as u16;
        let (first, socket) = (start..start + BLOCKS)
            .map(|block| FIRST + block % BLOCKS * BLOCK_PORTS)
            .find_map(|first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?)))
            .expect("a block of ports is unclaimed");
        self.sockets.push(socket);
        self.unused = first..first + BLOCK_PORTS;
    }
}

/// Binds without listening. A child that another thread is spawning holds a copy of this socket until its
/// `exec`, and a listening copy would keep the node from opening the port.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket can be made");
    socket.set_reuse_address(true).expect("TCP sockets have this option");
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], port)).into()).is_ok()
}
