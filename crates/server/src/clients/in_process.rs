//! The console's connections to the engine: in-memory pipes from the HTTP thread.
//!
//! Each pipe is an ordinary client with the browser's address. A connection over the client port would have a
//! loopback address instead, and protected mode would then admit any browser.

use super::accept::TOO_MANY;
use super::writer::Writer;
use crate::engine::{Engine, NodeCore};
use bytes::Bytes;
use console::{BoxFuture, Connector, Stream};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;

/// How many bytes a pipe holds in each direction. Further replies are the client's backlog.
const PIPE_BYTES: usize = 256 << 10;
/// How many connections may wait for the engine.
const ACCEPT_QUEUE_MAX: usize = 256;

const LOADING: &[u8] = b"-LOADING sihai is starting: it isn't a member of a cluster yet\r\n";

/// Connects the console to the engine, once the engine exists. Clones connect to the same engine.
#[derive(Clone, Debug, Default)]
pub struct InProcessConnector {
    engine: Arc<OnceLock<mpsc::Sender<(DuplexStream, SocketAddr)>>>,
}

impl InProcessConnector {
    /// Makes all further connections clients of `engine`. The future accepts them forever.
    pub fn accept<C: NodeCore>(&self, engine: Rc<Engine<C>>) -> impl Future<Output = ()> + use<C> {
        let (sender, mut queue) = mpsc::channel(ACCEPT_QUEUE_MAX);
        self.engine.set(sender).expect("a connector has one engine");
        async move {
            while let Some((pipe, address)) = queue.recv().await {
                if engine.counts.is_full() {
                    reject(pipe, TOO_MANY).await;
                } else {
                    let (read, write) = split(pipe);
                    let arrival = engine.counts.arrival(address, status::sentinel::Port::Client);
                    engine.serve_client((read, Writer::InProcess(write)), arrival, Bytes::new());
                }
            }
        }
    }
}

impl Connector for InProcessConnector {
    fn connect(&self, _: Option<u32>, remote: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let (client, server) = duplex(PIPE_BYTES);
            match self.engine.get() {
                Some(engine) => {
                    engine
                        .try_send((server, remote))
                        .map_err(|_| io::Error::other("its engine doesn't answer"))?;
                }
                None => reject(server, LOADING).await,
            }
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}

/// Closes a new pipe with an error reply. The pipe is empty, so the write never blocks.
async fn reject(mut pipe: DuplexStream, error: &[u8]) {
    // The client may have gone.
    let _ = pipe.write_all(error).await;
}
