//! The console's connections are clients like any other.

use super::{Fixture, run};
use crate::clients::in_process::InProcessConnector;
use bytes::Bytes;
use console::{Connector, Stream};
use node::api::{ClientId, Effect};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CLIENT: ClientId = ClientId(1);

async fn start(clients_max: usize) -> (Fixture, InProcessConnector) {
    let (fixture, connector) = (Fixture::new(1, "", clients_max).await, InProcessConnector::default());
    tokio::task::spawn_local(connector.accept(fixture.engine.clone()));
    (fixture, connector)
}

/// The address is only reported; nothing is sent to it.
async fn connect(connector: &InProcessConnector, browser: &str) -> Box<dyn Stream> {
    connector.connect(None, browser.parse().expect("an address")).await.expect("it connects")
}

async fn read_all(mut stream: Box<dyn Stream>) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("it ends");
    text
}

#[test]
fn protected_mode_learns_whether_the_browser_is_on_loopback() {
    run(async {
        let (fixture, connector) = start(10).await;
        let mut streams = Vec::new();
        let browsers = [("192.0.2.7:1", false), ("127.0.0.1:1", true), ("[::ffff:192.0.2.7]:1", false)];
        for (browser, is_loopback) in browsers {
            streams.push(connect(&connector, browser).await);
            fixture.wait_input(&format!("connected {} {is_loopback}", streams.len())).await;
        }
        let denied = Effect::Send { client: CLIENT, bytes: Bytes::from_static(b"-DENIED\r\n") };
        fixture.emit(vec![denied, Effect::Close { client: CLIENT }]);
        assert_eq!(read_all(streams.remove(0)).await, "-DENIED\r\n");
        fixture.wait_input("closed 1").await;
    });
}

#[test]
fn before_the_start_the_reply_is_loading() {
    run(async {
        let stream = connect(&InProcessConnector::default(), "127.0.0.1:1").await;
        assert!(read_all(stream).await.starts_with("-LOADING "));
    });
}

#[test]
fn a_connection_counts_against_the_limit_until_it_is_dropped() {
    run(async {
        let (fixture, connector) = start(1).await;
        let first = connect(&connector, "127.0.0.1:1").await;
        let second = connect(&connector, "127.0.0.1:2").await;
        assert_eq!(read_all(second).await, "-ERR max number of clients reached\r\n");
        drop(first);
        fixture.wait_input("closed 1").await;
        assert_eq!(fixture.engine.counts.open(), 0);
    });
}

#[test]
fn unread_replies_are_reported_as_backlog() {
    run(async {
        let (fixture, connector) = start(1).await;
        let mut stream = connect(&connector, "127.0.0.1:1").await;
        fixture.wait_input("connected 1 true").await;
        fixture.emit(vec![Effect::Send { client: CLIENT, bytes: vec![7; 1 << 20].into() }]);
        fixture.wait_input(&format!("backlog 1 {}", 768 << 10)).await;
        stream.read_exact(&mut vec![0; 1 << 20]).await.expect("all of it comes");
        fixture.wait_input("backlog 1 0").await;
    });
}

#[test]
fn input_waits_while_reading_is_off() {
    run(async {
        let (fixture, connector) = start(2).await;
        let mut paused = connect(&connector, "127.0.0.1:1").await;
        let mut other = connect(&connector, "127.0.0.1:2").await;
        fixture.wait_input("connected 2 true").await;
        fixture.emit(vec![Effect::SetReading { client: CLIENT, on: false }]);
        fixture.wait("the flush", |recording| recording.next.is_empty()).await;
        paused.write_all(b"a").await.expect("it is open");
        other.write_all(b"b").await.expect("it is open");
        assert_eq!(other.read_u8().await.expect("it is echoed"), b'b');
        assert!(!fixture.recording.borrow().inputs.contains(&"received 1 1".to_string()));
        fixture.emit(vec![Effect::SetReading { client: CLIENT, on: true }]);
        assert_eq!(paused.read_u8().await.expect("it is echoed"), b'a');
    });
}
