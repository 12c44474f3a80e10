//! Under a memory cap, a node reads only a window of large requests that it can't dispatch yet.

use crate::common::{Connection, World, config, pipeline};
use base::Duration;
use node::Config;

const CAP_BYTES: u64 = 16 << 20;
/// The budget for input under that cap.
const WINDOW_BYTES: usize = 2 << 20;
/// Under this cap, that budget has 4 MiB.
const LARGER_CAP_BYTES: u64 = 144 << 20;
const CHUNK_BYTES: usize = 8 << 10;
const REQUEST_BYTES: usize = 600_000;

/// A client that sends a chunk in each round, while the node reads.
struct Sender {
    client: Connection,
    sent: usize,
}

fn capped() -> World {
    World::with(Config { memory_cap_bytes: Some(CAP_BYTES), ..config() })
}

/// A transaction and a single command. Each overwrites one key.
fn large_requests() -> [Vec<u8>; 2] {
    let set = |bytes| format!("SET k {}", "v".repeat(bytes));
    let sets = vec![set(REQUEST_BYTES / 12); 12].join("; ");
    [pipeline(&format!("MULTI; {sets}; EXEC")), pipeline(&set(REQUEST_BYTES))]
}

fn connect(world: &mut World, count: usize) -> Vec<Sender> {
    (0..count).map(|_| Sender { client: world.connect(1), sent: 0 }).collect()
}

/// Sends for this many milliseconds, a chunk in each.
fn send(world: &mut World, senders: &mut [Sender], request: &[u8], millis: usize) {
    for _ in 0..millis {
        for Sender { client, sent } in senders.iter_mut().filter(|it| it.sent < request.len()) {
            if !world.client(*client).paused {
                let end = request.len().min(*sent + CHUNK_BYTES);
                world.send(*client, &request[std::mem::replace(sent, end)..end]);
            }
        }
        world.run_for(Duration::from_millis(1));
    }
}

fn assert_succeeded(world: &mut World, senders: &[Sender]) {
    for sender in senders {
        let reply = world.take(sender.client);
        assert!(reply.ends_with("+OK\r\n") && !reply.contains('-'), "{reply}");
    }
}

#[test]
fn requests_stay_in_their_sockets_while_writes_wait() {
    for request in large_requests() {
        let mut world = capped();
        let (mut senders, small) = (connect(&mut world, 12), world.connect(1));
        world.member(1).disk_hangs = true;
        send(&mut world, &mut senders, &request, 600);
        let read: usize = senders.iter().map(|it| it.sent).sum();
        assert!(read < WINDOW_BYTES + 3 * REQUEST_BYTES, "{read} bytes were read");
        assert_eq!(world.exchange(small, &pipeline("MULTI; SET a 1; DISCARD")), "+OK\r\n+QUEUED\r\n+OK\r\n");
        world.resume_disk(1);
        send(&mut world, &mut senders, &request, 2000);
        assert_succeeded(&mut world, &senders);
        assert_eq!(world.status(1).counters.admission.waiting, 0);
    }
}

#[test]
fn pipelines_stay_in_their_sockets_while_their_clients_are_suspended() {
    let mut world = capped();
    let sets = format!("; SET k {}", "v".repeat(1000)).repeat(600);
    let (request, mut senders) = (pipeline(&format!("INCR n; WAITAOF 1 0 0{sets}")), connect(&mut world, 12));
    world.member(1).disk_hangs = true;
    send(&mut world, &mut senders, &request, 200);
    let read: usize = senders.iter().map(|it| it.sent).sum();
    assert!(read < 2 * WINDOW_BYTES, "{read} bytes were read");
    world.resume_disk(1);
    send(&mut world, &mut senders, &request, 2000);
    senders.iter().for_each(|it| assert_eq!(world.take(it.client).matches("+OK").count(), 600));
}

#[test]
fn a_pipeline_is_read_no_faster_than_its_writes_get_their_turns() {
    let mut world = capped();
    let write = pipeline(&format!("SET k {}", "v".repeat(70_000)));
    let (clients, chunk) = ([(); 8].map(|_| world.connect(1)), write.repeat(10));
    let (mut sent, mut answered) = (0, 0);
    for _ in 0..200 {
        for client in clients {
            if !world.client(client).paused {
                world.send(client, &chunk);
                sent += 10;
            }
        }
        world.member(1).disk_budget = Some(1);
        world.run_for(Duration::from_millis(1));
        answered += clients.iter().map(|it| world.take(*it).matches("+OK").count()).sum::<usize>();
        let held = (sent - answered) * write.len();
        assert!(held < 2 * WINDOW_BYTES + clients.len() * chunk.len(), "{held} bytes are held");
    }
    assert!(answered >= 60, "{answered}");
}

#[test]
fn clients_that_stop_within_their_requests_delay_others_only_briefly() {
    for request in large_requests() {
        let mut world = capped();
        let (mut stopped, mut others) = (connect(&mut world, 4), connect(&mut world, 2));
        let _mark = base::marks::expect("input_turn_expired");
        send(&mut world, &mut stopped, &request[..request.len() - 1], 600);
        send(&mut world, &mut others, &request, 500);
        assert_succeeded(&mut world, &others);
        send(&mut world, &mut stopped, &request, 500);
        assert_succeeded(&mut world, &stopped);
    }
}

#[test]
fn a_blocked_client_is_read_to_its_disconnection_or_stops_waiting() {
    let request = pipeline(&format!("BLPOP queue 0; SET k {}", "v".repeat(3 << 20)));
    for (memory_cap_bytes, waits) in [(None, true), (Some(LARGER_CAP_BYTES), true), (Some(CAP_BYTES), false)]
    {
        let mut world = World::with(Config { memory_cap_bytes, ..config() });
        let mut senders = connect(&mut world, 1);
        send(&mut world, &mut senders, &request, 500);
        assert_eq!(senders[0].sent, request.len(), "{memory_cap_bytes:?}");
        assert_eq!(world.take(senders[0].client).starts_with("-OOM the blocking command was ended"), !waits);
        let pusher = world.connect(1);
        world.call(pusher, "RPUSH queue job");
        world.run_for(Duration::from_millis(100));
        assert_eq!(world.call(pusher, "LLEN queue"), if waits { ":0\r\n" } else { ":1\r\n" });
    }
}

#[test]
fn blocked_clients_are_read_only_to_a_limit_for_all() {
    let mut world = World::with(Config { memory_cap_bytes: Some(LARGER_CAP_BYTES), ..config() });
    let request = pipeline(&format!("BLPOP queue 0; SET k {}", "v".repeat(3 << 20)));
    let mut senders = connect(&mut world, 10);
    send(&mut world, &mut senders, &request, 500);
    let waiting = senders.iter().filter(|it| world.take(it.client).is_empty());
    let held: usize = waiting.map(|it| it.sent).sum();
    assert!(held < 17 << 20, "{held} bytes are held");
}

#[test]
fn a_client_that_disconnects_while_it_is_not_read_pops_nothing() {
    let (mut world, [_, request]) = (capped(), large_requests());
    let (mut others, mut gone, pusher) = (connect(&mut world, 4), connect(&mut world, 1), world.connect(1));
    send(&mut world, &mut others, &request[..request.len() - 1], 600);
    others.extend(connect(&mut world, 1));
    send(&mut world, &mut others[4..], &request[..request.len() - 1], 10);
    let request = pipeline(&format!("SET a {}; BLPOP queue 0", "v".repeat(100_000)));
    send(&mut world, &mut gone, &request, 20);
    assert!(world.client(gone[0].client).paused);
    assert_eq!(world.call(pusher, "RPUSH queue job"), ":1\r\n");
    while world.client(gone[0].client).paused {
        world.run_for(Duration::from_millis(1));
    }
    world.send(gone[0].client, &request[gone[0].sent..]);
    world.half_close(gone[0].client);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.exchange(pusher, &pipeline("STRLEN a; LLEN queue")), ":100000\r\n:1\r\n");
}

#[test]
fn a_drained_buffer_is_freed() {
    let (mut world, [_, request]) = (capped(), large_requests());
    let (mut senders, admin) = (connect(&mut world, 1), world.connect(1));
    send(&mut world, &mut senders, &[&request[..], b"*2\r\n"].concat(), 100);
    assert_succeeded(&mut world, &senders);
    let list = world.call(admin, "CLIENT LIST");
    let sizes = list.split(' ').filter_map(|field| field.strip_prefix("tot-mem=")?.parse::<usize>().ok());
    assert!(sizes.max().is_some_and(|bytes| bytes < REQUEST_BYTES / 10), "{list}");
}

#[test]
fn a_closed_connection_leaves_the_window() {
    let (mut world, [request, _]) = (capped(), large_requests());
    let (mut gone, mut others) = (connect(&mut world, 4), connect(&mut world, 3));
    send(&mut world, &mut gone, &request[..request.len() - 1], 600);
    gone.iter().for_each(|it| world.inject(1, node::Input::Closed { client: it.client.id() }));
    send(&mut world, &mut others, &request, 40);
    assert!(others.iter().all(|it| it.sent == 40 * CHUNK_BYTES));
}
