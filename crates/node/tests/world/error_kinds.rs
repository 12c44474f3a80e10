//! A node's real errors have the kinds that the subcommands and the console act on. If a rewording fails one
//! of these tests, the subcommands of earlier releases would misread it too.

use crate::common::{World, config, pipeline, receive};
use base::Duration;
use node::Config;
use resp::ErrorKind::{self, *};

/// Sends each case's commands on a new connection to node 1. The last gets the error.
#[track_caller]
fn assert_kinds(world: &mut World, cases: &[(&str, ErrorKind)]) {
    for (commands, kind) in cases {
        let client = world.connect(1);
        let replies = commands.split("; ").map(|command| {
            world.send(client, &pipeline(command));
            receive(world, client)
        });
        let reply = replies.collect::<Vec<_>>().pop().unwrap_or_default();
        assert_eq!(reply.trim().strip_prefix('-').map(ErrorKind::of), Some(*kind), "{commands}: {reply}");
    }
}

#[test]
fn rejected_commands_have_their_kinds() {
    let cases = [
        ("SET k v; LPOP k", WrongType),
        ("RESTORE k 0 payload", KeyExists),
        ("RENAME none other", NoSuchKey),
        ("FUNCTION DELETE none", NoSuchLibrary),
        ("FT.CREATE i SCHEMA n TAG; FT.CREATE i SCHEMA n TAG", IndexExists),
        ("FT.ALIASADD a i; FT.ALIASADD a i", IndexExists),
        ("DATABASE CREATE far MODE available; SELECT far; RENAMENX a b", NeedsConsistency),
        ("SELECT far; INCR n; RENAME n m", NeedsConsistency),
        ("CONFIG SET maxmemory 1; SET k w", OutOfMemory),
        ("CONFIG SET maxmemory 0; NONSENSE", Unsupported),
        ("AUTH nobody secret", WrongPassword),
        ("ACL SETUSER u on >p +get ~mine; AUTH u p; SCAN 0", CommandDenied),
        ("AUTH u p; GET k", AccessDenied),
        ("CONFIG SET requirepass p; RESET; GET k", NoAuth),
    ];
    assert_kinds(&mut World::single(), &cases);
}

#[test]
fn a_request_that_exceeds_a_memory_cap_is_too_large() {
    let mut world = World::with(Config { memory_cap_bytes: Some(144 << 20), ..config() });
    assert_kinds(&mut world, &[("SET one v; SETRANGE one 9000000 v; LCS one one", RequestTooLarge)]);
}

#[test]
fn refusals_during_an_outage_have_their_kinds() {
    let mut world = World::cluster(3);
    world.crash(3);
    world.run_for(Duration::from_secs(5));
    assert_kinds(&mut world, &[("SHUTDOWN SAFE", NodeNeeded)]);
    world.crash(2);
    world.run_for(Duration::from_secs(5));
    let export = "REPLCONF rdb-only 1; SYNC";
    assert_kinds(
        &mut world,
        &[("SET k v", NoQuorum), (export, NoQuorum), ("SENTINEL CKQUORUM sihai", TryAgain)],
    );
}
