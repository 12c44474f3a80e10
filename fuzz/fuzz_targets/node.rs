//! A whole node under arbitrary input from a client and a peer: it never panics, keeps its invariants, and
//! still serves a well-behaved client.
#![no_main]

#[path = "../../crates/node/tests/world/common/mod.rs"]
mod common;

use base::codec::Encode;
use base::{Duration, NodeId};
use bytes::Bytes;
use common::{World, config, request_of};
use fuzz::commands::Command;
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use node::Input;
use node::api::{Addresses, JoinRequest};
use node::wire::PeerMessage;

#[derive(Arbitrary, Debug)]
enum Step<'a> {
    Raw(&'a [u8]),
    Command(Command<'a>),
    Peer(&'a [u8]),
    Wait(u16),
}

fuzz_target!(|steps: Vec<Step<'_>>| {
    let mut world = World::with(node::Config { shards: 1, ..config() });
    let addresses = Addresses { client: "b:1".into(), peer: "b:2".into(), http: "b:3".into() };
    world.inject(
        1,
        Input::Join { ticket: 1, request: JoinRequest { zone: None, nonce: 2, addresses, host: None } },
    );
    world.run_until_idle();
    world.inject(1, Input::PeerUp { node: NodeId(2) });
    let fuzzed = world.connect(1);
    world.exchange(fuzzed, &Vec::from_iter(Command::setup().flat_map(|command| request_of(&command.args))));
    for step in steps.iter().take(64) {
        match step {
            Step::Raw(bytes) => drop(world.exchange(fuzzed, bytes)),
            // These are meant to stop the service.
            Step::Command(command) if matches!(command.spec.name, "shutdown" | "client|pause") => {}
            Step::Peer(bytes) if bytes.starts_with(&PeerMessage::MemberRemoved.to_bytes()) => {}
            Step::Command(command) => drop(world.exchange(fuzzed, &request_of(&command.args))),
            Step::Peer(bytes) => {
                world.inject(1, Input::Peer { from: NodeId(2), bytes: Bytes::copy_from_slice(bytes) });
                world.run_until_idle();
            }
            Step::Wait(ms) => world.run_for(Duration::from_millis(u64::from(ms % 1_000))),
        }
    }
    let well_behaved = world.connect(1);
    assert!(!world.exchange(well_behaved, b"PING\r\n").is_empty());
});
