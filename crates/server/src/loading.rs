//! Serves the client port during bootstrap. Most commands get LOADING at once. A command that sets up its
//! connection is held for the engine instead. The commands that arrived with it are held too, since the
//! engine must know of any error in a pipeline. Connections are handed to the engine when the node has
//! started.

use crate::ports::Listener;
use crate::tls::Establishing;
use bytes::{Buf, Bytes, BytesMut};
use resp::{Progress, Reader};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The longest command that is buffered. A longer command closes the connection.
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// The size of a read. A pipeline should arrive whole, so that an error stops all of it.
const READ_BYTES: usize = 64 << 10;
/// How long accepting pauses when the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a refused client gets to read its reply.
const LINGER: Duration = Duration::from_millis(100);

/// A client that connected before the node started.
pub struct EarlyClient {
    /// The client's connection.
    pub stream: Establishing,
    /// The client's address.
    pub address: SocketAddr,
    /// The bytes of the client's unanswered commands.
    pub bytes: Bytes,
}

/// Replies LOADING until `started` is set or its sender is dropped. Returns the clients that are still
/// connected.
pub async fn reply_loading(
    listener: &Listener,
    clients_max: usize,
    why: &str,
    mut started: watch::Receiver<bool>,
) -> Vec<EarlyClient> {
    let line = Bytes::from(format!("-LOADING {why}\r\n"));
    let mut clients: JoinSet<Option<EarlyClient>> = JoinSet::new();
    let mut early = Vec::new();
    loop {
        tokio::select! {
            () = wait_started(&mut started) => break,
            // The client has disconnected, or its task saw the start first.
            Some(client) = clients.join_next() => early.extend(client.ok().flatten()),
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) if clients.len() < clients_max => {
                    let stream = listener.establish(stream, address);
                    clients.spawn_local(serve_client(stream, address, line.clone(), started.clone()));
                }
                Ok((stream, _)) => crate::clients::reject(stream),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
        }
    }
    while let Some(client) = clients.join_next().await {
        early.extend(client.ok().flatten());
    }
    early
}

async fn wait_started(started: &mut watch::Receiver<bool>) {
    // A dropped sender ends the wait too.
    let _ = started.wait_for(|started| *started).await;
}

/// Serves one client until the node has started. Then returns the client, unless it has disconnected.
async fn serve_client(
    mut establishing: Establishing,
    address: SocketAddr,
    line: Bytes,
    mut started: watch::Receiver<bool>,
) -> Option<EarlyClient> {
    let mut stream = tokio::select! {
        stream = &mut establishing => stream?,
        // A slow handshake must not delay the node's start, and the start must not abort the handshake.
        () = wait_started(&mut started) => {
            return Some(EarlyClient { stream: establishing, address, bytes: Bytes::new() });
        }
    };
    let mut reader = Reader::default();
    let (mut input, mut is_held) = (BytesMut::new(), false);
    let (mut hold_ends, mut is_open) = (Instant::now(), true);
    loop {
        input.reserve(READ_BYTES);
        tokio::select! {
            () = wait_started(&mut started) => {
                let stream = Box::pin(std::future::ready(Some(stream)));
                return Some(EarlyClient { stream, address, bytes: Bytes::copy_from_slice(&input) });
            }
            () = tokio::time::sleep_until(hold_ends), if is_held => {
                // Closing a socket with unread input sends a reset, which would discard the reply.
                let close = async {
                    stream.write_all(&line).await?;
                    stream.shutdown().await?;
                    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
                };
                let _ = tokio::time::timeout(LINGER, close).await;
                return None;
            }
            read = stream.read_buf(&mut input), if is_open && input.len() <= COMMAND_BYTES_MAX => {
                is_open = read.ok()? > 0;
            }
        }
        if is_held {
            continue;
        } else if !is_open {
            return None;
        }
        hold_ends = Instant::now() + node::HOLD_TIMEOUT;
        let (mut commands, mut rest) = (0, &input[..]);
        while !is_held {
            match reader.next(rest) {
                Ok(Progress::Command { consumed }) => {
                    is_held = node::sets_up_connection(&reader.args(rest).collect::<Vec<_>>());
                    commands += 1;
                    rest.advance(consumed);
                }
                Ok(Progress::Empty { consumed }) => rest.advance(consumed),
                Ok(Progress::Incomplete { .. }) if rest.len() > COMMAND_BYTES_MAX => return None,
                Ok(Progress::Incomplete { .. }) => break,
                Err(error) => {
                    let _ = stream.write_all(format!("-ERR {error}\r\n").as_bytes()).await;
                    return None;
                }
            }
        }
        if !is_held {
            input.advance(input.len() - rest.len());
            let lines = line.repeat(commands);
            tokio::select! {
                written = stream.write_all(&lines) => written.ok()?,
                // A client that doesn't read must not delay the start.
                () = wait_started(&mut started) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::runtime::{Builder, LocalOptions};

    #[test]
    fn replies_loading_and_hands_over_a_pipeline_with_a_held_command() {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())
            .expect("a runtime can be made");
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let address = listener.local_addr().expect("it is bound");
            let (begin, started) = watch::channel(false);
            let answering = tokio::task::spawn_local(async move {
                reply_loading(&listener.into(), 10, "sihai is starting", started).await
            });
            let mut client = TcpStream::connect(address).await.expect("somebody listens");
            client.write_all(b"PING\r\n*1\r\n$4\r\nPING\r\n").await.expect("it is open");
            let mut replies = vec![0; 2 * b"-LOADING sihai is starting\r\n".len()];
            client.read_exact(&mut replies).await.expect("both are answered");
            assert_eq!(replies, b"-LOADING sihai is starting\r\n".repeat(2));
            let parts = ["SWAPDB 0 3\r\n".repeat(101) + "SELECT 3\r\n", "FLUSHDB\r\n".into()];
            for part in &parts {
                client.write_all(part.as_bytes()).await.expect("it is open");
                let read = tokio::time::timeout(Duration::from_millis(300), client.read(&mut replies)).await;
                assert!(read.is_err(), "nothing of it is answered");
            }
            begin.send(true).expect("somebody waits for it");
            let early = answering.await.expect("it ends");
            assert_eq!(early.len(), 1);
            assert_eq!(early[0].bytes, parts.concat());
        });
    }
}
