//! Opening a connection to a peer port: the name lookup, TCP, and TLS.

use crate::handshake::Secret;
use crate::local_peers;
use crate::stream::Stream;
use crate::tls::{Mode, NodeTls};
use base::Duration;
use client::tls::errors::is_not_tls;
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a name lookup may take. Resolvers commonly ask their next server after five seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to a peer port. Without a secret, only this user's processes on loopback are allowed.
pub(crate) async fn connect(address: &str, secret: &Secret, tls: Option<&NodeTls>) -> io::Result<Stream> {
    let open = || connect_resolved(resolve(address), secret);
    if let Some(tls) = tls {
        match tls.dial(open().await?).await {
            // Fall back to plain TCP, but never for a bad certificate: that must show before TLS is required.
            Err(error) if tls.settings().mode == Mode::Optional && is_not_tls(&error) => {}
            dialed => return dialed,
        }
    }
    open().await.map(Stream::plain)
}

/// Resolves `host:port`.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(address)).await;
    Ok(found.map_err(|_| timed_out("the name lookup"))??.collect())
}

/// Tries the addresses in order. The time of the name lookup doesn't count against `CONNECT_TIMEOUT`.
async fn connect_resolved(
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    secret: &Secret,
) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no address");
    for resolved in lookup.await? {
        if let Err(error) = local_peers::check_address(secret, resolved) {
            last = error;
            continue;
        }
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(resolved)).await {
            Ok(Ok(stream)) => {
                crate::clients::configure_socket(&stream);
                local_peers::check_acceptor(secret, stream.local_addr()?, resolved)?;
                return Ok(stream);
            }
            Ok(Err(error)) => last = error,
            Err(_) => last = timed_out("connecting"),
        }
    }
    Err(last)
}

fn timed_out(step: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{step} took too long"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_lookup_that_outlasts_the_connect_timeout_still_connects() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let lookup = async {
            tokio::time::sleep(CONNECT_TIMEOUT + Duration::from_millis(200)).await;
            Ok(vec![listener.local_addr()?])
        };
        connect_resolved(lookup, &Secret::none()).await.expect("it connects");
    }
}
