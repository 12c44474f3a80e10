//! The engine's clients, served by I/O threads.

use super::*;
use crate::io_threads::flow::CONNECTION_WINDOW_BYTES;

#[test]
fn connections_behave_as_on_the_engine() {
    IO_THREADS.set(2);
    each_connection_gets_exactly_one_closed_input();
    a_slow_reader_is_reported_until_it_has_caught_up();
    a_paused_client_may_send_all_before_it_reads();
}

#[test]
fn connections_are_spread_and_their_bytes_stay_in_order() {
    IO_THREADS.set(3);
    run(async {
        let fixture = Fixture::new(1, "", 6).await;
        let mut clients = Vec::new();
        for _ in 0..6 {
            clients.push(fixture.connect().await);
        }
        fixture.wait_input("connected 6 true").await;
        assert!(fixture.engine.io_thread_stats().iter().all(|thread| thread.clients == 2));
        assert!(read(&mut fixture.connect().await, 8).await.starts_with(b"-ERR max"));
        // Several windows of a connection and of a thread.
        let bytes: Vec<u8> = (0..6 << 20).map(|number: u32| (number % 251) as u8).collect();
        let echoes = clients.iter_mut().map(async |client| {
            let ((mut from, mut to), mut echo) = (client.split(), vec![0; bytes.len()]);
            tokio::try_join!(to.write_all(&bytes), from.read_exact(&mut echo)).expect("it stays open");
            assert!(echo == bytes);
        });
        timeout(futures_util::future::join_all(echoes)).await;
    });
}

#[test]
fn a_busy_engine_gets_one_window_of_a_flood() {
    IO_THREADS.set(1);
    run(async {
        let fixture = Fixture::new(1, "", 1).await;
        let client = fixture.connect().await.into_std().expect("it is open");
        fixture.wait_input("connected 1 true").await;
        fixture.emit(Vec::new());
        fixture.engine.flushed().await;
        // The engine doesn't run while this thread is blocked, until the socket's buffers are full.
        client.set_nonblocking(false).expect("it is open");
        client.set_write_timeout(Some(Duration::from_millis(300))).expect("it is open");
        assert!(std::io::Write::write_all(&mut &client, &vec![0; 64 << 20]).is_err());
        fixture.emit(vec![Effect::SetReading { client: ClientId(1), on: false }]);
        fixture.engine.flushed().await;
        let inputs = &fixture.recording.borrow().inputs;
        let lengths =
            inputs.iter().filter_map(|input| input.strip_prefix("received 1 ")?.parse::<usize>().ok());
        assert!(lengths.sum::<usize>() <= CONNECTION_WINDOW_BYTES + (64 << 10));
    });
}

#[test]
fn the_engine_stops_only_after_the_last_replies_are_written() {
    IO_THREADS.set(1);
    run(async {
        let mut fixture = Fixture::new(1, "", 1).await;
        let mut client = fixture.connect().await.into_std().expect("it is open");
        fixture.wait_input("connected 1 true").await;
        fixture.emit(vec![
            Effect::Send { client: ClientId(1), bytes: Bytes::from_static(b"last") },
            Effect::Stopped,
        ]);
        assert_eq!(timeout(&mut fixture.ended).await, Ok(ExitReason::Stopped));
        assert_eq!(std::io::Read::read(&mut client, &mut [0; 8]).ok(), Some(4));
    });
}

#[test]
fn a_socket_takes_output_before_its_thread_has_polled_it() {
    run(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let _client = std::net::TcpStream::connect(listener.local_addr().expect("it is bound"));
        let stream = crate::stream::Stream::plain(listener.accept().await.expect("it has a client").0);
        assert_eq!(stream.write.try_write(&[std::io::IoSlice::new(b"last")]).ok(), Some(4));
    });
}

async fn timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, future).await.expect("it doesn't hang")
}
