mod in_process;
mod io_threads;

use super::{Engine, ExitReason, NodeCore};
use crate::clients::ClientCounts;
use crate::handshake::{Identity, Secret};
use crate::peers::Links;
use crate::ports::Listener;
use crate::tls::tests::TestFiles;
use crate::tls::{Acceptor, NodeTls, Service};
use crate::{clock, inbound};
use base::codec::Encode;
use base::{Core, Duration, NodeId, Outbox, Time};
use bytes::Bytes;
use catalog::acl::password::PasswordDigest;
use node::api::{ClientId, Effect, Input, PeerAddress};
use node::wire::PeerMessage;
use status::Status;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

thread_local! {
/// The number of I/O threads that the fixtures of this test get.
static IO_THREADS: Cell<usize> = const { Cell::new(0) };
}

/// The deadline of every wait; it only catches hangs.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// The inputs that the core has received, and the effects to emit at its next flush.
#[derive(Default)]
struct Recording {
    inputs: Vec<String>,
    flushes: usize,
    /// The total bytes received from peers.
    peer_bytes: usize,
    next: Vec<Effect>,
    deadline: Option<Time>,
}

/// A core that echoes client input at the next flush, and records all inputs.
struct Echo {
    recording: Rc<RefCell<Recording>>,
    replies: Vec<Effect>,
}

impl Core for Echo {
    type Input = Input;
    type Effect = Effect;

    fn step(&mut self, _: Time, input: Input, _: &mut Outbox<Effect>) {
        let mut recording = self.recording.borrow_mut();
        match input {
            Input::Connected { client, loopback, .. } => {
                recording.inputs.push(format!("connected {} {loopback}", client.0))
            }
            Input::Received { client, bytes } => {
                recording.inputs.push(format!("received {} {}", client.0, bytes.len()));
                self.replies.push(Effect::Send { client, bytes });
            }
            Input::Backlog { client, bytes } => {
                recording.inputs.push(format!("backlog {} {bytes}", client.0))
            }
            Input::ReadClosed { client } => {
                recording.inputs.push(format!("finished {}", client.0));
                self.replies.push(Effect::Close { client });
            }
            Input::Closed { client } => recording.inputs.push(format!("closed {}", client.0)),
            Input::PeerUp { node } => recording.inputs.push(format!("up {node}")),
            Input::LinkDrained { node } => recording.inputs.push(format!("drained {node}")),
            Input::PeerDown { node } => recording.inputs.push(format!("down {node}")),
            Input::Peer { from, bytes } => {
                recording.peer_bytes += bytes.len();
                recording.inputs.push(format!("frame {from} {}", bytes.len()));
            }
            other => recording.inputs.push(format!("{other:?}")),
        }
    }

    fn flush(&mut self, now: Time, out: &mut Outbox<Effect>) {
        let mut recording = self.recording.borrow_mut();
        recording.flushes += 1;
        if recording.deadline.is_some_and(|deadline| deadline <= now) {
            recording.deadline = None;
            recording.inputs.push("deadline".into());
        }
        for effect in self.replies.drain(..).chain(recording.next.drain(..)) {
            out.push(effect);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.recording.borrow().deadline
    }

    fn check(&self) {}
}

impl NodeCore for Echo {
    fn status(&self, _: Time) -> Status {
        Status::default()
    }

    fn admits_joiner(&self, _: Option<PasswordDigest>) -> Option<bool> {
        Some(true)
    }
}

/// One engine with its ports.
struct Fixture {
    engine: Rc<Engine<Echo>>,
    recording: Rc<RefCell<Recording>>,
    ended: oneshot::Receiver<ExitReason>,
    client: SocketAddr,
    peer: SocketAddr,
}

impl Fixture {
    async fn new(node: u32, secret: &str, clients_max: usize) -> Self {
        Self::with_peer_tls(node, secret, clients_max, None).await
    }

    async fn with_peer_tls(node: u32, secret: &str, clients_max: usize, tls: Option<Arc<NodeTls>>) -> Self {
        let recording = Rc::new(RefCell::new(Recording::default()));
        let me = Identity { cluster: 7, node: NodeId(node) };
        let links = Rc::new(Links::new(me, Secret::new(secret.as_bytes().to_vec()), tls.clone()));
        let echo = Echo { recording: recording.clone(), replies: Vec::new() };
        let (engine, ended) =
            Engine::new(echo, links, Box::new(|_| {}), Box::new(|_| {}), ClientCounts::new(clients_max));
        let clients = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let peers = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let client = clients.local_addr().expect("it is bound");
        let peer = peers.local_addr().expect("it is bound");
        if IO_THREADS.get() > 0 {
            engine
                .start_io_threads(IO_THREADS.get(), crate::io_threads::serve_sockets)
                .expect("threads start");
        }
        engine.accept(vec![(clients.into(), status::sentinel::Port::Client)]).expect("it accepts");
        let acceptor: Rc<inbound::PeerAcceptor> = engine.peer_acceptor();
        let peers = Listener::new(vec![peers], tls.map(|tls| Acceptor::new(tls, Service::Peer)));
        tokio::task::spawn_local(acceptor.accept(peers));
        Self { engine, recording, ended, client, peer }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.client).await.expect("somebody listens")
    }

    /// Makes the core emit these effects.
    fn emit(&self, effects: Vec<Effect>) {
        self.recording.borrow_mut().next.extend(effects);
        self.engine.want_flush();
    }

    /// Waits until the recording satisfies `condition`.
    async fn wait(&self, what: &str, condition: impl Fn(&Recording) -> bool) {
        let waiting = async {
            while !condition(&self.recording.borrow()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        if tokio::time::timeout(WAIT_TIMEOUT, waiting).await.is_err() {
            panic!("timed out waiting for: {what}: {:?}", self.recording.borrow().inputs);
        }
    }

    async fn wait_input(&self, input: &str) {
        self.wait(input, |recording| recording.inputs.iter().any(|had| had == input)).await;
    }

    fn peer_address(&self, node: u32) -> PeerAddress {
        PeerAddress { node: NodeId(node), address: self.peer.to_string() }
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(tokio::runtime::LocalOptions::default())
        .expect("a runtime can be made");
    runtime.block_on(test);
}

/// Runs a test of nodes 1 and 2 twice: with plain links, and with TLS.
fn run_with_peers(secret: &str, test: impl AsyncFn(Fixture, Fixture)) {
    for tls in [None, Some(TestFiles::new().load().expect("the files fit"))] {
        let node = |number| Fixture::with_peer_tls(number, secret, 2, tls.clone());
        run(async { test(node(1).await, node(2).await).await });
    }
}

async fn read(stream: &mut TcpStream, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    let reading = stream.read_exact(&mut bytes);
    tokio::time::timeout(WAIT_TIMEOUT, reading).await.expect("it doesn't hang").expect("it comes");
    bytes
}

#[test]
fn ready_clients_share_one_flush() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let mut clients = Vec::new();
        for _ in 0..20 {
            clients.push(fixture.connect().await);
        }
        fixture.wait_input("connected 20 true").await;
        let before = fixture.recording.borrow().flushes;
        // Written without letting the engine run in between, as if it had been busy.
        for client in &clients {
            assert_eq!(client.try_write(b"hello\n").expect("there is room"), 6);
        }
        for client in &mut clients {
            assert_eq!(read(client, 6).await, b"hello\n");
        }
        let flushes = fixture.recording.borrow().flushes - before;
        assert!(flushes <= 3, "{flushes} flushes for 20 clients that were ready together");
    });
}

#[test]
fn each_connection_gets_exactly_one_closed_input() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let gone = fixture.connect().await;
        fixture.wait_input("connected 1 true").await;
        drop(gone);
        fixture.wait_input("closed 1").await;
        let mut closed_by_node = fixture.connect().await;
        fixture.wait_input("connected 2 true").await;
        fixture.emit(vec![
            Effect::Send { client: ClientId(2), bytes: Bytes::from(vec![b'x'; 3 << 20]) },
            Effect::Close { client: ClientId(2) },
            Effect::Send { client: ClientId(2), bytes: Bytes::from_static(b"too late") },
        ]);
        let mut final_bytes = Vec::new();
        closed_by_node.read_to_end(&mut final_bytes).await.expect("it is closed in order");
        assert_eq!(final_bytes.len(), 3 << 20);
        drop(closed_by_node);
        fixture.wait_input("closed 2").await;
        assert_eq!(fixture.engine.counts.open(), 0);
        let closed =
            fixture.recording.borrow().inputs.iter().filter(|input| input.starts_with("closed")).count();
        assert_eq!(closed, 2);
    });
}

#[test]
fn a_slow_reader_is_reported_until_it_has_caught_up() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let mut slow = fixture.connect().await;
        fixture.wait_input("connected 1 true").await;
        let pieces =
            (0..64).map(|_| Effect::Send { client: ClientId(1), bytes: Bytes::from(vec![b'x'; 1 << 20]) });
        fixture.emit(pieces.collect());
        let backlog = |recording: &Recording| {
            recording.inputs.iter().any(|input| input.starts_with("backlog 1 ") && input != "backlog 1 0")
        };
        fixture.wait("a backlog", backlog).await;
        assert_eq!(read(&mut slow, 64 << 20).await.len(), 64 << 20);
        fixture.wait_input("backlog 1 0").await;
    });
}

#[test]
fn a_paused_client_may_send_all_before_it_reads() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let (mut socket, client) = (fixture.connect().await, ClientId(1));
        fixture.wait_input("connected 1 true").await;
        let bytes = Bytes::from(Vec::from_iter(0..251).repeat(100_000));
        fixture.emit(vec![
            Effect::Send { client, bytes: bytes.clone() },
            Effect::SetReading { client, on: false },
        ]);
        fixture.engine.flushed().await;
        let sent = tokio::time::timeout(WAIT_TIMEOUT, socket.write_all(&bytes)).await;
        sent.expect("it doesn't hang").expect("it stays open");
        assert!(read(&mut socket, bytes.len()).await == bytes);
        fixture.emit(vec![Effect::SetReading { client, on: true }]);
        assert!(read(&mut socket, bytes.len()).await == bytes, "the echo is whole and in order");
    });
}

#[test]
fn a_client_that_is_done_may_send_the_rest_before_it_reads() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let (mut socket, client) = (fixture.connect().await, ClientId(1));
        fixture.wait_input("connected 1 true").await;
        let bytes = Bytes::from(vec![7; 32 << 20]);
        fixture.emit(vec![Effect::Send { client, bytes: bytes.clone() }, Effect::Finish { client }]);
        fixture.engine.flushed().await;
        let sent = tokio::time::timeout(WAIT_TIMEOUT, socket.write_all(&bytes)).await;
        sent.expect("it doesn't hang").expect("it stays open");
        assert!(read(&mut socket, bytes.len()).await == bytes);
    });
}

#[test]
fn only_a_client_that_is_done_may_read_its_last_replies_slowly() {
    let client = ClientId(1);
    for (end, pause_s, is_whole) in [
        (Effect::Finish { client }, 30, true),
        (Effect::Finish { client }, 300, false),
        (Effect::Close { client }, 1, true),
        (Effect::Close { client }, 30, false),
        (Effect::Abort { client }, 0, false),
    ] {
        run(async {
            let fixture = Fixture::new(1, "", 100).await;
            let (mut socket, mut received) = (fixture.connect().await, Vec::new());
            fixture.wait_input("connected 1 true").await;
            fixture.emit(vec![Effect::Send { client, bytes: Bytes::from(vec![0; 32 << 20]) }, end]);
            fixture.engine.flushed().await;
            tokio::time::pause();
            tokio::time::sleep(Duration::from_secs(pause_s)).await;
            tokio::time::resume();
            socket.read_to_end(&mut received).await.expect("it is closed in order");
            assert_eq!(received.len() == 32 << 20, is_whole, "{pause_s}");
        });
    }
}

#[test]
fn a_paused_client_is_not_read() {
    run(async {
        let fixture = Fixture::new(1, "", 100).await;
        let mut client = fixture.connect().await;
        fixture.wait_input("connected 1 true").await;
        let reading = |on| vec![Effect::SetReading { client: ClientId(1), on }];
        fixture.emit(reading(false));
        fixture.engine.flushed().await;
        client.write_all(b"later\n").await.expect("there is room");
        // Let another client complete a round trip.
        let mut other = fixture.connect().await;
        other.write_all(b"now\n").await.expect("there is room");
        assert_eq!(read(&mut other, 4).await, b"now\n");
        assert!(!fixture.recording.borrow().inputs.contains(&"received 1 6".to_string()));
        fixture.emit(reading(true));
        assert_eq!(read(&mut client, 6).await, b"later\n");
    });
}

#[test]
fn clients_above_the_limit_get_an_error() {
    run(async {
        let fixture = Fixture::new(1, "", 2).await;
        let _two = (fixture.connect().await, fixture.connect().await);
        fixture.wait_input("connected 2 true").await;
        let mut third = fixture.connect().await;
        let mut reply = String::new();
        third.read_to_string(&mut reply).await.expect("it is closed in order");
        assert_eq!(reply, "-ERR max number of clients reached\r\n");
    });
}

#[test]
fn the_core_is_flushed_at_its_deadline() {
    run(async {
        let fixture = Fixture::new(1, "", 2).await;
        let begun = clock::now();
        // A later deadline first: the earlier one must not wait for it.
        fixture.recording.borrow_mut().deadline = Some(begun + WAIT_TIMEOUT * 10);
        fixture.emit(Vec::new());
        fixture.engine.flushed().await;
        fixture.recording.borrow_mut().deadline = Some(begun + Duration::from_millis(30));
        fixture.emit(Vec::new());
        fixture.wait_input("deadline").await;
        assert!(clock::now().since(begun) >= Duration::from_millis(30));
    });
}

#[test]
fn an_always_due_deadline_does_not_starve_clients() {
    run(async {
        let fixture = Fixture::new(1, "", 2).await;
        let recording = fixture.recording.clone();
        let mut client = fixture.connect().await;
        fixture.wait_input("connected 1 true").await;
        let always = tokio::task::spawn_local(poll_fn(move |context| {
            recording.borrow_mut().deadline = Some(Time::ZERO);
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        client.write_all(b"still there?\n").await.expect("there is room");
        assert_eq!(read(&mut client, 13).await, b"still there?\n");
        always.abort();
    });
}

#[test]
fn the_first_exit_reason_is_reported() {
    run(async {
        let fixture = Fixture::new(1, "", 2).await;
        fixture.emit(vec![Effect::Fatal("the disk is gone".to_string().into()), Effect::Stopped]);
        assert_eq!(fixture.ended.await, Ok(ExitReason::Fatal("the disk is gone".to_string().into())));
    });
}

#[test]
fn peer_frames_arrive_complete_and_in_order() {
    run_with_peers("a secret", async |one, two| {
        one.emit(vec![Effect::SetPeers(vec![two.peer_address(2)])]);
        one.wait_input("up 2").await;
        let sizes = [1, 70_000, 3, 20 << 20, 5];
        let frames = sizes.map(|size| Effect::Peer { to: NodeId(2), bytes: Bytes::from(vec![7; size]) });
        one.emit(frames.into());
        two.wait("all frames", |recording| recording.peer_bytes == sizes.iter().sum::<usize>()).await;
        let wanted: Vec<String> = sizes.iter().map(|size| format!("frame 1 {size}")).collect();
        // An empty frame signals that a large one is in progress.
        let is_sign = |input: &String| input == "frame 1 0";
        two.wait("all frames, in order", |recording| {
            let whole: Vec<String> =
                recording.inputs.iter().filter(|input| !is_sign(input)).cloned().collect();
            whole.ends_with(&wanted)
        })
        .await;
        assert!(two.recording.borrow().inputs.iter().any(is_sign), "who sends 20 MiB isn't silent");
        // Node 2 has no outbound link, so node 1 receives nothing.
        two.emit(vec![Effect::Peer { to: NodeId(1), bytes: Bytes::from_static(b"lost") }]);
        two.engine.flushed().await;
        assert_eq!(one.recording.borrow().peer_bytes, 0);
    });
}

#[test]
fn a_link_reports_when_it_is_drained() {
    for size in [1, 20 << 20] {
        run_with_peers("", async move |one, two| {
            one.emit(vec![Effect::SetPeers(vec![two.peer_address(2)])]);
            one.wait_input("up 2").await;
            let node = NodeId(2);
            one.emit(vec![
                Effect::Peer { to: node, bytes: vec![7; size].into() },
                Effect::DrainLink { node },
            ]);
            one.wait_input("drained 2").await;
            two.wait("the frame", |recording| recording.peer_bytes == size).await;
        });
    }
}

#[test]
fn a_stalled_engine_is_kept_alive_but_a_hung_one_is_not() {
    run_with_peers("", async |one, two| {
        one.emit(vec![Effect::SetPeers(vec![two.peer_address(2)])]);
        one.wait_input("up 2").await;
        one.emit(vec![Effect::Peer { to: NodeId(2), bytes: Bytes::from_static(b"hello") }]);
        two.wait_input("frame 1 5").await;
        assert_eq!(two.recording.borrow().inputs, ["frame 1 5"], "the offer of fragments isn't an input");
        let (keepalive, flushed) = (&one.engine.links().keepalive, clock::now());
        keepalive.record_flush(flushed);
        let is_due =
            [25, 1_000, 10_000].map(|ms| keepalive.send_if_stalled(flushed + Duration::from_millis(ms)));
        assert_eq!(is_due, [false, true, false]);
        two.wait_input("frame 1 0").await;
    });
}

#[test]
fn a_heartbeat_overtakes_a_large_frame_whose_receiver_sends_keepalives() {
    run_with_peers("", async |one, two| {
        one.emit(vec![Effect::SetPeers(vec![two.peer_address(2)])]);
        two.emit(vec![Effect::SetPeers(vec![one.peer_address(1)])]);
        one.wait_input("up 2").await;
        two.wait_input("up 1").await;
        let send = |bytes| one.emit(vec![Effect::Peer { to: NodeId(2), bytes }]);
        send(Bytes::from_static(b"hello"));
        two.wait_input("frame 1 5").await;
        // Node 2 has accepted fragments before it sends this.
        two.emit(vec![Effect::Peer { to: NodeId(1), bytes: Bytes::from_static(b"hello") }]);
        one.wait_input("frame 2 5").await;
        send(vec![0; 32 << 20].into());
        one.engine.flushed().await;
        send(PeerMessage::Ping(Time::ZERO).to_bytes());
        two.wait("both", |recording| recording.peer_bytes == 5 + (32 << 20) + 9).await;
        let position = |input| two.recording.borrow().inputs.iter().position(|had| had == input);
        assert!(position("frame 1 9") < position("frame 1 33554432"));
        one.wait_input("frame 2 0").await;
    });
}

#[test]
fn links_reconnect_until_the_peer_is_removed() {
    run_with_peers("", async |one, two| {
        one.emit(vec![Effect::SetPeers(vec![two.peer_address(2)])]);
        one.wait_input("up 2").await;
        one.emit(vec![Effect::Reconnect { node: NodeId(2) }]);
        one.wait_input("down 2").await;
        let ups = |wanted: usize| {
            move |recording: &Recording| {
                recording.inputs.iter().filter(|had| *had == "up 2").count() == wanted
            }
        };
        one.wait("a new link", ups(2)).await;
        // The other side breaks it.
        two.emit(vec![Effect::Reconnect { node: NodeId(1) }]);
        one.wait("a third link", ups(3)).await;
        one.emit(vec![Effect::SetPeers(Vec::new())]);
        one.wait("its end", |recording| recording.inputs.iter().filter(|had| *had == "down 2").count() == 3)
            .await;
    });
}

/// A proxy between two nodes that can blackhole connections without closing them, as a firewall does.
struct Relay {
    address: SocketAddr,
    /// The numbers of opened and of ended connections.
    made: Rc<Cell<usize>>,
    ended: Rc<Cell<usize>>,
    /// Connections up to this number are blackholed.
    blackholed: Rc<Cell<usize>>,
}

impl Relay {
    async fn to(peer: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let (made, ended, blackholed) =
            (Rc::<Cell<usize>>::default(), Rc::<Cell<usize>>::default(), Rc::default());
        let relay =
            Self { address, made: made.clone(), ended: ended.clone(), blackholed: Rc::clone(&blackholed) };
        tokio::task::spawn_local(async move {
            while let Ok((near, _)) = listener.accept().await {
                made.set(made.get() + 1);
                let far = TcpStream::connect(peer).await.expect("the node listens");
                let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
                let name = made.get();
                tokio::task::spawn_local(pump(near_read, far_write, name, blackholed.clone(), ended.clone()));
                tokio::task::spawn_local(pump(far_read, near_write, name, blackholed.clone(), Rc::default()));
            }
        });
        relay
    }
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    name: usize,
    blackholed: Rc<Cell<usize>>,
    ended: Rc<Cell<usize>>,
) {
    let mut bytes = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        if name > blackholed.get() && to.write_all(&bytes[..count]).await.is_err() {
            break;
        }
    }
    ended.set(ended.get() + 1);
}

#[test]
fn a_blackholed_link_is_replaced_but_a_busy_one_is_kept() {
    run_with_peers("a secret", async |one, two| {
        let (to_one, to_two) = (Relay::to(one.peer).await, Relay::to(two.peer).await);
        let address =
            |node, relay: &Relay| PeerAddress { node: NodeId(node), address: relay.address.to_string() };
        one.emit(vec![Effect::SetPeers(vec![address(2, &to_two)])]);
        two.emit(vec![Effect::SetPeers(vec![address(1, &to_one)])]);
        one.wait_input("up 2").await;
        two.wait_input("up 1").await;
        let frame = |to| Effect::Peer { to: NodeId(to), bytes: Bytes::from_static(b"hello") };
        let count = |wanted: &'static str| {
            move |recording: &Recording| recording.inputs.iter().filter(|had| *had == wanted).count()
        };

        // Node 2 was only busy: it keeps sending while the second connection is being made.
        let mut sent = 0;
        let sending = async {
            loop {
                two.emit(vec![frame(1)]);
                sent += 1;
                tokio::task::yield_now().await;
            }
        };
        one.emit(vec![Effect::SecondLink { node: NodeId(2) }]);
        let given_up = async {
            while to_two.ended.get() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            () = sending => {}
            given_up = tokio::time::timeout(WAIT_TIMEOUT, given_up) => given_up.expect("the second is given up"),
        }
        assert_eq!((to_two.made.get(), to_one.made.get()), (2, 1));
        assert_eq!(count("down 2")(&one.recording.borrow()), 0, "the first is still there");
        // A late frame would count as a sign of life below.
        one.wait("all that two has said", |recording| count("frame 2 5")(recording) == sent).await;

        // Node 2's messages are blackholed. Node 1 detects it, and both links are replaced.
        to_one.blackholed.set(to_one.made.get());
        one.emit(vec![Effect::SecondLink { node: NodeId(2) }]);
        one.wait("a new link", |recording| count("up 2")(recording) == 2).await;
        one.emit(vec![frame(2)]);
        two.wait("a new link, too", |recording| count("up 1")(recording) == 2).await;
        let before = count("frame 2 5")(&one.recording.borrow());
        two.emit(vec![frame(1)]);
        one.wait("what two says", |recording| count("frame 2 5")(recording) == before + 1).await;
        two.wait("what one said", |recording| count("frame 1 5")(recording) == 1).await;
    });
}

#[test]
fn nodes_with_different_secrets_never_link_up() {
    run(async {
        let (one, two) = (Fixture::new(1, "a secret", 2).await, Fixture::new(2, "another", 2).await);
        let relay = Relay::to(two.peer).await;
        one.emit(vec![Effect::SetPeers(vec![PeerAddress {
            node: NodeId(2),
            address: relay.address.to_string(),
        }])]);
        one.wait("two tries that fail", |_| relay.ended.get() >= 2).await;
        assert!(one.recording.borrow().inputs.is_empty(), "{:?}", one.recording.borrow().inputs);
        assert!(two.recording.borrow().inputs.is_empty(), "{:?}", two.recording.borrow().inputs);
    });
}
