use super::super::activity::{IDLE_TIMEOUT, STREAM_TIMEOUT};
use super::{CONNECTIONS_MAX, accept};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::get;
use hyper::body::{Body as HttpBody, Frame};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, Interval, interval, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// An endless stream. Its end, by being dropped, is reported.
struct Events {
    ticks: Interval,
    event: Bytes,
    ended: mpsc::UnboundedSender<()>,
}

impl HttpBody for Events {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        ready!(self.ticks.poll_tick(context));
        Poll::Ready(Some(Ok(Frame::data(self.event.clone()))))
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let _ = self.ended.send(());
    }
}

/// A port with a probe, and a stream at `/events`.
struct Server {
    address: SocketAddr,
    ended: mpsc::UnboundedReceiver<()>,
}

impl Server {
    async fn start(event_bytes: usize, period: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let (sender, ended) = mpsc::unbounded_channel();
        let event = Bytes::from(vec![b'*'; event_bytes]);
        let events =
            move || async move { Body::new(Events { ticks: interval(period), event, ended: sender }) };
        let router = Router::new().route("/events", get(events)).route("/healthz", get(async || "ok"));
        spawn_local(accept(listener.into(), router));
        Self { address, ended }
    }

    /// Sends a request, and reads the beginning of a successful response.
    async fn get(&self, path: &str) -> TcpStream {
        let mut client = std::net::TcpStream::connect(self.address).expect("somebody listens");
        std::io::Write::write_all(&mut client, format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())
            .expect("it is open");
        client.set_nonblocking(true).expect("it is a socket");
        let mut client = TcpStream::from_std(client).expect("there is a runtime");
        let mut status = [0; 12];
        let read = timeout(100 * STREAM_TIMEOUT, client.read_exact(&mut status));
        read.await.expect("it isn't locked out").expect("it is answered");
        assert_eq!(&status, b"HTTP/1.1 200");
        client
    }
}

/// Runs a test on a virtual clock.
fn run(test: impl Future<Output = ()>) {
    let runtime =
        Builder::new_current_thread().enable_all().start_paused(true).build_local(LocalOptions::default());
    runtime.expect("a runtime can be made").block_on(test);
}

#[test]
fn a_connection_that_never_finishes_its_request_is_closed() {
    run(async {
        let server = Server::start(1, SECOND).await;
        let begun = Instant::now();
        let mut client = TcpStream::connect(server.address).await.expect("somebody listens");
        client.write_all(b"GET /healthz HTTP/1.1\r\n").await.expect("it is open");
        let read = client.read(&mut [0]).await;
        assert!(!matches!(read, Ok(1..)), "{read:?}");
        assert!(begun.elapsed() >= IDLE_TIMEOUT, "the clock is virtual: {:?}", begun.elapsed());
    });
}

#[test]
fn a_stream_outlives_the_timeouts_and_ends_when_its_browser_leaves() {
    run(async {
        let mut server = Server::start(1, SECOND).await;
        let mut client = server.get("/events").await;
        let begun = Instant::now();
        while begun.elapsed() < 3 * STREAM_TIMEOUT {
            let read = client.read(&mut [0; 1024]).await;
            assert!(matches!(read, Ok(1..)), "{read:?} after {:?}", begun.elapsed());
        }
        assert!(server.ended.is_empty());
        drop(client);
        timeout(100 * STREAM_TIMEOUT, server.ended.recv()).await.expect("the stream is dropped");
    });
}

#[test]
fn a_stream_that_is_not_read_is_closed() {
    run(async {
        let mut server = Server::start(1 << 20, SECOND).await;
        let _client = server.get("/events").await;
        timeout(100 * STREAM_TIMEOUT, server.ended.recv()).await.expect("the stream is dropped");
    });
}

#[test]
fn busy_streams_do_not_lock_out_a_probe() {
    run(async {
        // More often than the grace of an idle connection.
        let server = Server::start(1, Duration::from_millis(10)).await;
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS_MAX + 10 {
            clients.push(server.get("/events").await);
        }
        let begun = Instant::now();
        server.get("/healthz").await;
        assert!(begun.elapsed() < IDLE_TIMEOUT, "the clock is virtual: {:?}", begun.elapsed());
        yield_now().await;
        assert_eq!(server.ended.len(), 11, "one stream is closed for each connection above the cap");
    });
}

#[test]
fn idle_connections_are_evicted_before_a_stream() {
    run(async {
        let server = Server::start(1, SECOND).await;
        let mut clients = vec![server.get("/events").await];
        for _ in 0..2 * CONNECTIONS_MAX {
            clients.push(server.get("/healthz").await);
        }
        assert!(server.ended.is_empty());
    });
}
