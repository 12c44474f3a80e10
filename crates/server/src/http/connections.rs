//! The HTTP port's accept loop, with a cap on connections and timeouts.
//!
//! At the cap, an old connection is closed to make room for a new connection. The victim is the connection
//! that has been idle longest, or an event stream if too few connections are idle. Refusing the new
//! connection instead would let other clients lock out the probes, and a failed liveness probe gets a healthy
//! node killed.

use super::activity::{Activity, Tracker};
use crate::ports::Listener;
use crate::tls::Establishing;
use axum::Router;
use client::tls::Session;
use console::{Https, RemoteAddress};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, sleep_until};

/// How many connections an engine's HTTP port keeps open.
pub const CONNECTIONS_MAX: usize = 52;
/// At the cap, streams are closed until this many connections are idle, and so can make room for probes.
const IDLE_MIN: usize = 8;
/// How long a connection is safe from eviction, so that it can send its request or read its response.
const EVICTION_GRACE: Duration = Duration::from_millis(20);
/// How long accepting pauses when the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The longest request head.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// A marker in a request's extensions: the client has presented a valid certificate.
#[derive(Clone, Copy)]
pub(super) struct ClientCertificate;

struct Connection {
    task: JoinHandle<()>,
    tracker: Tracker,
}

/// Serves `router` forever.
pub async fn accept(listener: Listener, router: Router) {
    let mut connections = Vec::new();
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                make_room(&mut connections).await;
                let tracker = Tracker::new();
                let stream = listener.establish(stream, address);
                let task = spawn_local(serve(stream, address, router.clone(), tracker.clone()));
                connections.push(Connection { task, tracker });
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Returns when fewer than [`CONNECTIONS_MAX`] connections are open. Handlers have a timeout, so some
/// connection can be closed soon.
async fn make_room(connections: &mut Vec<Connection>) {
    loop {
        connections.retain(|connection| !connection.task.is_finished());
        if connections.len() < CONNECTIONS_MAX {
            return;
        }
        match next_to_evict(connections) {
            Some((from, index)) if from <= Instant::now() => {
                let evicted = connections.swap_remove(index).task;
                evicted.abort();
                // The connection's descriptor is free only once its task has been dropped.
                let _ = evicted.await;
            }
            Some((from, _)) => sleep_until(from).await,
            None => sleep(EVICTION_GRACE).await,
        }
    }
}

/// Chooses the connection to close next. Returns the earliest time at which it may be closed, and its index.
fn next_to_evict(connections: &[Connection]) -> Option<(Instant, usize)> {
    let (mut idle, mut streams) = (Vec::new(), Vec::new());
    for (index, connection) in connections.iter().enumerate() {
        match connection.tracker.activity() {
            Activity::Idle(since) => idle.push((since + EVICTION_GRACE, index)),
            // A stream gets no grace period, because a busy stream would always be within that period.
            Activity::Streaming(last_event) => streams.push((last_event, index)),
            Activity::Handling => {}
        }
    }
    let candidates = if idle.len() < IDLE_MIN && !streams.is_empty() { streams } else { idle };
    candidates.into_iter().min()
}

async fn serve(stream: Establishing, address: SocketAddr, router: Router, tracker: Tracker) {
    let Some(stream) = stream.await else { return };
    let is_https = stream.tls().is_some();
    let has_certificate = stream.tls().is_some_and(Session::has_remote_certificate);
    // Small events take long to fill the socket's buffer, which would hide a browser that is gone or stalled.
    #[cfg(target_os = "linux")]
    let _ =
        socket2::SockRef::from(stream.socket()).set_tcp_user_timeout(Some(super::activity::STREAM_TIMEOUT));
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(RemoteAddress(address));
        if is_https {
            request.extensions_mut().insert(Https);
        }
        if has_certificate {
            request.extensions_mut().insert(ClientCertificate);
        }
        tracker.clone().track(router.call(request))
    });
    let mut http = http1::Builder::new();
    // A client that shuts down its sending side after the request (`nc`) still wants the response. A browser
    // that has left a stream is noticed when an event can't be written.
    http.max_buf_size(HEAD_BYTES_MAX).half_close(true);
    tokio::select! {
        // A connection that fails concerns only its client.
        _ = http.serve_connection(TokioIo::new(stream), service) => {}
        () = tracker.timed_out() => {}
    }
}

#[cfg(test)]
mod tests;
