//! The most unpipelined GETs that one engine can answer: a feeder takes the place of an I/O thread, and fills
//! the real queues without a socket call. `bench/run --only threads` runs it, with the flags of `sihai
//! serve`, on a directory that it has filled. Every connection to the node becomes one client of the feeder.

use bytes::Bytes;
use clap::{Args, FromArgMatches};
use server::clients::Output;
use server::config::Options;
use server::io_threads::{Endpoint, ToEngine, ToThread};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// As in `bench/run`.
const KEYS: u64 = 1_000_000;

fn main() -> Result<(), String> {
    let matches = Options::augment_args(clap::Command::new("engine_ceiling")).get_matches();
    let options = Options::from_arg_matches(&matches).map_err(|error| error.to_string())?;
    let mut settings = options.resolve().map_err(|error| error.to_string())?;
    (settings.node.io_threads, settings.io_thread) = (1, feed);
    server::host::run(&settings)
}

/// Answers each reply with the next request. It spins, so that the engine never waits for it to wake.
fn feed(endpoint: Endpoint) {
    let (mut messages, mut requests, mut connections) = (Vec::new(), Vec::new(), Vec::new());
    let mut rng = base::Rng::new(1);
    loop {
        messages = endpoint.inbox.take(messages);
        for message in messages.drain(..) {
            let client = match message {
                ToThread::Serve(client, stream, permit) => {
                    connections.push((stream, permit));
                    client
                }
                ToThread::Output(client, Output::Send(_)) => client,
                ToThread::Exit => return,
                _ => continue,
            };
            let request = format!("*2\r\n$3\r\nGET\r\n$16\r\nkey:{:012}\r\n", rng.below(KEYS));
            requests.push(ToEngine::Received(client, Bytes::from(request)));
        }
        endpoint.engine.send(&mut requests);
        (0..100).for_each(|_| std::hint::spin_loop());
    }
}
