//! The clients of one thread, and the buffers that they share.

use super::{Client, read_ahead};
use bytes::{Bytes, BytesMut};
use node::api::ClientId;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;

/// The size of the shared read chunk.
const CHUNK_BYTES: usize = 64 * 1024;
/// A chunk with less free space than this is replaced.
const CHUNK_ROOM_MIN: usize = 16 * 1024;

/// One read may always take this much, however many clients are paused.
const READ_BYTES_MIN: usize = 2 * 1024;
/// Under a memory cap, the reads of one round take at most `read_ahead::window_bytes` divided by this number.
const READS_PER_WINDOW: usize = 4;

/// A map by connection id.
pub(crate) type ById<T> = HashMap<u64, T, BuildHasherDefault<IdHasher>>;

/// The node's effect on a client's connection.
#[derive(Debug)]
pub enum Output {
    /// Send these bytes.
    Send(Bytes),
    /// Close the connection once its output is written.
    Finish,
    /// Like `Finish`, but don't wait long for a slow reader.
    Close,
    /// Close the connection and discard its output.
    Abort,
    /// Pause or resume reading.
    SetReading(bool),
}

/// The clients of one thread.
#[derive(Default)]
pub(crate) struct Sockets {
    clients: RefCell<ById<Rc<Client>>>,
    /// Clients with output queued in this round.
    dirty: RefCell<Vec<Rc<Client>>>,
    chunk: RefCell<BytesMut>,
    scratch: RefCell<Vec<u8>>,
    /// The number of clients whose reading the node has paused.
    paused: Cell<usize>,
    /// The bytes that were read in this round.
    round_bytes: Cell<usize>,
}

impl Sockets {
    /// The most bytes that one read may take. The node can pause a client only at the end of the round in
    /// which the client was read, and holds the client's bytes meanwhile. So under a memory cap, reads get
    /// short once a round has read a lot, and shorter as more clients are paused.
    pub(crate) fn read_bytes_max(&self) -> usize {
        let window = read_ahead::window_bytes() / READS_PER_WINDOW;
        let own = match self.paused.get() {
            0 => window,
            paused => window / paused,
        };
        own.min(window.saturating_sub(self.round_bytes.get())).max(READ_BYTES_MIN)
    }

    /// Counts the bytes that a read has taken.
    pub(crate) fn count_read(&self, bytes: usize) {
        self.round_bytes.update(|before| before + bytes);
    }

    /// Runs `read` on the shared chunk, which has at least `CHUNK_ROOM_MIN` free bytes.
    pub(crate) fn with_chunk<T>(&self, read: impl FnOnce(&mut BytesMut) -> T) -> T {
        let mut chunk = self.chunk.borrow_mut();
        if chunk.len() < CHUNK_ROOM_MIN {
            // The old allocation is reused unless a slice of it is still referenced.
            chunk.clear();
            if chunk.try_reclaim(CHUNK_BYTES) {
                chunk.resize(CHUNK_BYTES, 0);
            } else {
                *chunk = BytesMut::zeroed(CHUNK_BYTES);
            }
        }
        read(&mut chunk)
    }

    /// Runs `write` with the shared buffer in which small writes are coalesced.
    pub(crate) fn with_scratch<T>(&self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        write(&mut self.scratch.borrow_mut())
    }

    /// Registers a client.
    pub(crate) fn insert(&self, client: Rc<Client>) {
        self.clients.borrow_mut().insert(client.id.0, client);
    }

    /// Unregisters a client whose socket is closed.
    pub(crate) fn remove(&self, client: ClientId) {
        let client = self.clients.borrow_mut().remove(&client.0);
        self.paused.update(|paused| paused - usize::from(client.is_some_and(|it| !it.reading.get())));
    }

    /// A client, unless it has disconnected meanwhile.
    pub(crate) fn get(&self, id: ClientId) -> Option<Rc<Client>> {
        self.clients.borrow().get(&id.0).cloned()
    }

    /// Applies the node's effect to a client, unless the client has disconnected meanwhile. Output is only
    /// queued here, and is sent by [`Sockets::write`].
    pub(crate) fn apply(&self, id: ClientId, output: Output) {
        let Some(client) = self.get(id) else { return };
        match output {
            Output::Send(bytes) => client.send(bytes),
            Output::Finish => client.finish(),
            Output::Close => client.close(),
            Output::Abort => client.abort(),
            Output::SetReading(on) => {
                self.paused.update(|paused| paused + usize::from(client.reading.get()) - usize::from(on));
                client.set_reading(on)
            }
        }
        if !client.dirty.replace(true) {
            self.dirty.borrow_mut().push(client);
        }
    }

    /// Gives each socket the output of this round in one write, and then passes its client to `report`.
    pub(crate) fn write(&self, mut report: impl FnMut(&Client)) {
        self.round_bytes.set(0);
        let mut dirty = self.dirty.take();
        for client in dirty.drain(..) {
            client.dirty.set(false);
            self.with_scratch(|scratch| client.write_now(scratch));
            report(&client);
        }
        self.dirty.replace(dirty);
    }
}

/// Hashes connection ids. They are sequential and assigned by the server, so one multiplication is enough.
#[derive(Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only numbers of connections are hashed");
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}
