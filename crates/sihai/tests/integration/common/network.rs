//! A proxy between nodes that can partition them. Nodes listen on 127.0.0.1 and advertise `HOST`, where the
//! proxy listens on the same ports and forwards the traffic. It learns both ends of a connection from the
//! hello (docs/formats/handshake.md).
//!
//! A partition is silent, like a pulled cable: connections stay open, and new ones are accepted but get no
//! response. Data in flight arrives after the heal, if both ends are still connected.

use base::OrdSet;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// A second loopback address. Linux has all of 127.0.0.0/8.
pub const HOST: &str = "127.0.0.2";

const HELLO_BYTES: usize = 64;
const FROM_AT: usize = 24;
const TO_AT: usize = 28;

/// A handle on the proxy.
#[derive(Clone, Default)]
pub struct Network(Arc<Switch>);

#[derive(Default)]
struct Switch {
    partitions: Mutex<Partitions>,
    changed: Condvar,
    bytes_per_second: OnceLock<u32>,
}

/// The current partitions.
#[derive(Default)]
struct Partitions {
    /// Nodes that reach no other node.
    isolated: OrdSet<u32>,
    /// Nodes that reach only each other.
    half: OrdSet<u32>,
    /// Nodes whose messages are held back, while those to them arrive.
    muted: OrdSet<u32>,
    /// The senders and receivers between which messages are held back.
    held_links: OrdSet<(u32, u32)>,
}

impl Partitions {
    /// Whether the connection that node `a` has dialed to node `b` is blocked. A node sends only on
    /// connections it has dialed.
    fn blocks(&self, a: u32, b: u32) -> bool {
        self.isolated.contains(&a)
            || self.isolated.contains(&b)
            || self.half.contains(&a) != self.half.contains(&b)
            || self.muted.contains(&a)
            || self.held_links.contains(&(a, b))
    }
}

impl Network {
    /// Starts proxying this peer port.
    pub fn serve(&self, peer_port: u16) {
        let listener = TcpListener::bind((HOST, peer_port))
            .expect("the machine has this address, and the port is free there");
        let switch = self.0.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let switch = switch.clone();
                std::thread::spawn(move || switch.connect(stream, peer_port));
            }
        });
    }

    /// Blocks all traffic to and from this node.
    pub fn isolate(&self, node: u32) {
        self.0.partitions.lock().unwrap_or_else(PoisonError::into_inner).isolated.insert(node);
    }

    /// Splits the cluster into these nodes and the rest.
    pub fn split(&self, half: &[u32]) {
        self.0.partitions.lock().unwrap_or_else(PoisonError::into_inner).half =
            half.iter().copied().collect();
    }

    /// Blocks this node's outgoing messages only.
    pub fn mute(&self, node: u32) {
        self.0.partitions.lock().unwrap_or_else(PoisonError::into_inner).muted.insert(node);
    }

    /// Blocks the messages from one node to one other.
    pub fn hold_link(&self, from: u32, to: u32) {
        self.0.partitions.lock().unwrap_or_else(PoisonError::into_inner).held_links.insert((from, to));
    }

    /// Limits the bandwidth of each connection from now on.
    pub fn throttle(&self, bytes_per_second: u32) {
        self.0.bytes_per_second.set(bytes_per_second).expect("it is set once");
    }

    /// Removes all partitions.
    pub fn heal(&self) {
        *self.0.partitions.lock().unwrap_or_else(PoisonError::into_inner) = Partitions::default();
        self.0.changed.notify_all();
    }
}

impl Switch {
    /// Blocks while these two are partitioned.
    fn wait(&self, from: u32, to: u32) {
        let mut partitions = self.partitions.lock().unwrap_or_else(PoisonError::into_inner);
        while partitions.blocks(from, to) {
            partitions = self.changed.wait(partitions).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn connect(self: Arc<Self>, mut dialer: TcpStream, peer_port: u16) {
        let mut hello = [0; HELLO_BYTES];
        // If either side disconnects, the other is simply dropped.
        if dialer.read_exact(&mut hello).is_err() {
            return;
        }
        let number = |at: usize| u32::from_le_bytes(hello[at..at + 4].try_into().expect("4 bytes"));
        let (from, to) = (number(FROM_AT), number(TO_AT));
        self.wait(from, to);
        let Ok(mut acceptor) = TcpStream::connect(("127.0.0.1", peer_port)) else { return };
        if acceptor.write_all(&hello).is_err() {
            return;
        }
        let (Ok(dialer_reads), Ok(acceptor_reads)) = (dialer.try_clone(), acceptor.try_clone()) else {
            return;
        };
        let back = self.clone();
        std::thread::spawn(move || back.pump(acceptor_reads, dialer, from, to));
        self.pump(dialer_reads, acceptor, from, to);
    }

    fn pump(&self, mut from_stream: TcpStream, mut to_stream: TcpStream, from: u32, to: u32) {
        let _ = to_stream.set_nodelay(true);
        let mut chunk = [0; 64 * 1024];
        loop {
            let count = from_stream.read(&mut chunk).unwrap_or(0);
            if let Some(rate) = self.bytes_per_second.get() {
                std::thread::sleep(Duration::from_secs(count as u64) / *rate);
            }
            self.wait(from, to);
            if count == 0 || to_stream.write_all(&chunk[..count]).is_err() {
                let _ = to_stream.shutdown(Shutdown::Both);
                let _ = from_stream.shutdown(Shutdown::Both);
                return;
            }
        }
    }
}
