//! MULTI, EXEC and WATCH: atomicity, and replies that match Redis.

use crate::common::{World, assert_replies, config};
use base::Duration;
use node::Config;

fn one_shard() -> World {
    World::with(Config { shards: 1, ..config() })
}

#[test]
fn queued_commands_execute_together() {
    let mut world = one_shard();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[
            ("MULTI", "+OK"),
            ("SET a 1", "+QUEUED"),
            ("INCR a", "+QUEUED"),
            ("PING", "+QUEUED"),
            ("SELECT 3", "+QUEUED"),
            ("SET a other", "+QUEUED"),
            ("DBSIZE", "+QUEUED"),
            ("EXEC", "*6\r\n+OK\r\n:2\r\n+PONG\r\n+OK\r\n+OK\r\n:1"),
            ("GET a", "$5\r\nother"),
            ("SELECT 0", "+OK"),
            ("GET a", "$1\r\n2"),
            ("MULTI", "+OK"),
            ("GET a", "+QUEUED"),
            ("KEYS *", "+QUEUED"),
            ("EXEC", "*2\r\n$1\r\n2\r\n*1\r\n$1\r\na"),
            ("MULTI", "+OK"),
            ("EXEC", "*0"),
            ("MULTI", "+OK"),
            ("FLUSHALL", "+QUEUED"),
            ("DBSIZE", "+QUEUED"),
            ("EXEC", "*2\r\n+OK\r\n:0"),
            ("SELECT 3", "+OK"),
            ("DBSIZE", ":0"),
        ],
    );
}

#[test]
fn runtime_errors_do_not_abort_but_queueing_errors_do() {
    let mut world = one_shard();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[
            ("SET s text", "+OK"),
            ("MULTI", "+OK"),
            ("SET a 1", "+QUEUED"),
            ("INCR s", "+QUEUED"),
            ("SET b 2", "+QUEUED"),
            ("EXEC", "*3\r\n+OK\r\n-ERR value is not an integer or out of range\r\n+OK"),
            ("GET b", "$1\r\n2"),
            ("MULTI", "+OK"),
            ("SET a 9", "+QUEUED"),
            ("NOPE", "-ERR unknown command 'NOPE', with args beginning with: "),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("GET a", "$1\r\n1"),
            ("EXEC", "-ERR EXEC without MULTI"),
            ("DISCARD", "-ERR DISCARD without MULTI"),
            ("MULTI", "+OK"),
            ("MULTI", "-ERR MULTI calls can not be nested"),
            ("WATCH a", "-ERR WATCH inside MULTI is not allowed"),
            ("SET a 9", "+QUEUED"),
            ("DISCARD", "+OK"),
            ("GET a", "$1\r\n1"),
        ],
    );
}

#[test]
fn changed_watched_key_aborts_the_transaction() {
    let mut world = one_shard();
    let (one, other) = (world.connect(1), world.connect(1));
    let mut attempt = |before: &str, meanwhile: &str, done: bool| {
        assert_ne!(world.call(other, before), "");
        assert_replies(&mut world, one, &[("WATCH k missing", "+OK")]);
        if !meanwhile.is_empty() {
            assert_ne!(world.call(other, meanwhile), "");
        }
        assert_replies(&mut world, one, &[("MULTI", "+OK"), ("SET seen 1", "+QUEUED")]);
        let reply = world.call(one, "EXEC");
        assert_eq!(reply, if done { "*1\r\n+OK\r\n" } else { "*-1\r\n" }, "{before}; {meanwhile}");
    };
    attempt("SET k 1", "", true);
    attempt("SET k 1", "SET another 1", true);
    attempt("SET k 1", "SET k 1", false);
    attempt("SET k 1", "APPEND k x", false);
    attempt("SET k 1", "DEL k", false);
    attempt("SET k 1", "FLUSHALL", false);
    attempt("SET k 1", "PEXPIRE k 100000", false);
    attempt("SET k 1", "SET missing now", false);
    attempt("DEL missing", "DEL k", false);
    attempt("DEL k", "DEL k", true);
}

/// From Redis's test suite: by the time of EXEC, the watched key is in another database.
#[test]
fn swapdb_aborts_a_transaction_that_watches_a_swapped_database() {
    let mut world = one_shard();
    let client = world.connect(1);
    let swaps = [("SELECT 0", "+OK"), ("SWAPDB 0 1", "+OK")];
    assert_replies(&mut world, client, &[("SELECT 1", "+OK"), ("SET k other", "+OK"), ("SELECT 0", "+OK")]);
    assert_replies(&mut world, client, &[("WATCH k", "+OK")]);
    assert_replies(&mut world, client, &swaps);
    assert_replies(&mut world, client, &[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "*-1")]);
    assert_replies(
        &mut world,
        client,
        &[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "*1\r\n$5\r\nother")],
    );
    // The client may have read the other database between two swaps.
    assert_replies(&mut world, client, &[("WATCH k", "+OK")]);
    assert_replies(&mut world, client, &swaps);
    assert_replies(&mut world, client, &swaps);
    assert_replies(&mut world, client, &[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "*-1")]);
}

#[test]
fn watching_ends_with_exec_discard_and_unwatch() {
    let mut world = one_shard();
    let (one, other) = (world.connect(1), world.connect(1));
    for end in [&["UNWATCH"][..], &["MULTI", "DISCARD"], &["MULTI", "EXEC"]] {
        assert_replies(&mut world, one, &[("WATCH k", "+OK")]);
        for command in end {
            assert!(!world.call(one, command).starts_with('-'), "{command}");
        }
        assert_replies(&mut world, other, &[("SET k changed", "+OK")]);
        assert_replies(
            &mut world,
            one,
            &[("MULTI", "+OK"), ("GET k", "+QUEUED"), ("EXEC", "*1\r\n$7\r\nchanged")],
        );
    }
}

#[test]
fn expiry_of_a_watched_key_aborts_the_transaction() {
    let mut world = one_shard();
    let one = world.connect(1);
    assert_replies(
        &mut world,
        one,
        &[("SET k 1 PX 300", "+OK"), ("WATCH k", "+OK"), ("MULTI", "+OK"), ("SET a 1", "+QUEUED")],
    );
    world.run_for(Duration::from_secs(2));
    assert_replies(&mut world, one, &[("EXEC", "*-1"), ("EXISTS a", ":0")]);
}

#[test]
fn a_pipelined_transaction_keeps_its_place_among_the_commands_around_it() {
    let mut world = one_shard();
    let client = world.connect(1);
    let reply = world.exchange(
        client,
        b"SET n 1\r\nMULTI\r\nINCR n\r\nINCR n\r\nEXEC\r\nINCR n\r\nWATCH n\r\nMULTI\r\nGET n\r\nEXEC\r\nGET n\r\n",
    );
    assert_eq!(
        reply,
        "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:2\r\n:3\r\n:4\r\n+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n$1\r\n4\r\n$1\r\n4\r\n"
    );
}

#[test]
fn randomkey_with_a_cross_shard_command_aborts_the_transaction() {
    let mut world = World::with(Config { shards: 16, ..config() });
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[
            ("MULTI", "+OK"),
            ("SET a 1", "+QUEUED"),
            ("LMOVE a b LEFT LEFT", "+QUEUED"),
            ("RANDOMKEY", "+QUEUED"),
        ],
    );
    let rejected = world.call(client, "EXEC");
    assert!(
        rejected.starts_with("-EXECABORT ") && rejected.contains("'randomkey' concerns all keys"),
        "{rejected}"
    );
    assert_replies(&mut world, client, &[("EXISTS a b", ":0")]);

    for command in ["MSET a 1 c 2", "MULTI", "RENAME a b", "DBSIZE", "KEYS [ab]"] {
        world.call(client, command);
    }
    assert_eq!(world.call(client, "EXEC"), "*3\r\n+OK\r\n:2\r\n*1\r\n$1\r\nb\r\n");
}

#[test]
fn forwarded_transaction_executes_once_across_failover() {
    let mut world = World::cluster(3);
    world.until_ready();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[("SET {t}n 0", "+OK"), ("WATCH {t}n", "+OK"), ("MULTI", "+OK"), ("INCR {t}n", "+QUEUED")],
    );
    let slot = base::slot_of(b"{t}n").number();
    let of_slot = |group: &status::model::GroupStatus| {
        group.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot))
    };
    let shard = world.status(1).groups.into_iter().find(of_slot);
    let leader = shard.and_then(|group| group.leader).expect("somebody leads the shard").0;
    world.send(client, b"EXEC\r\n");
    if leader != 1 {
        world.crash(leader);
    }
    let mut reply = String::new();
    while reply.is_empty() {
        world.run_for(Duration::from_millis(50));
        reply = world.take(client);
    }
    assert_eq!(reply, "*1\r\n:1\r\n");
    assert_replies(&mut world, client, &[("GET {t}n", "$1\r\n1")]);
}

/// Regression, found by Redis's test suite: a rejected command left its client inside MULTI.
#[test]
fn local_and_catalog_commands_work_in_multi() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    assert_replies(
        &mut world,
        client,
        &[
            ("MULTI", "+OK"),
            ("SET a 1", "+QUEUED"),
            ("CONFIG SET maxmemory 1gb", "+QUEUED"),
            ("CONFIG GET maxmemory", "+QUEUED"),
            ("REPLICAOF localhost 1", "+QUEUED"),
            ("ACL SETUSER ann on", "+QUEUED"),
            ("CONFIG SET maxmemory much", "+QUEUED"),
            ("GET a", "+QUEUED"),
        ],
    );
    let reply = world.call(client, "EXEC");
    let mut lines = reply.split("\r\n");
    assert_eq!(lines.next(), Some("*7"), "{reply}");
    assert_eq!(lines.next(), Some("+OK"), "{reply}");
    assert_eq!(lines.next(), Some("+OK"), "{reply}");
    assert!(reply.contains("-ERR a node of Sihai follows no other server"), "{reply}");
    assert!(reply.contains("-ERR CONFIG SET failed (possibly related to argument 'maxmemory')"), "{reply}");
    assert!(reply.ends_with("$1\r\n1\r\n"), "{reply}");
    assert_replies(
        &mut world,
        client,
        &[
            ("CONFIG GET maxmemory", "*2\r\n$9\r\nmaxmemory\r\n$10\r\n1073741824"),
            ("ACL USERS", "*2\r\n$3\r\nann\r\n$7\r\ndefault"),
            ("MULTI", "+OK"),
            ("SAVE", "-ERR Command not allowed inside a transaction"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("PING", "+PONG"),
        ],
    );
}

#[test]
fn pushes_never_interleave_with_a_multipart_reply() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(2), world.connect(3));
    assert!(world.call(client, "HELLO 3").starts_with('%'));
    assert!(world.call(client, "SUBSCRIBE c").starts_with(">3"));
    for command in ["MULTI", "PING first", "PUBLISH c one", "PUBLISH c two", "PING last"] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    // Another client publishes while the transaction waits for the other nodes' subscriber counts.
    world.send(client, &crate::common::request(&["EXEC"]));
    world.send(other, &crate::common::request(&["PUBLISH", "c", "other"]));
    world.run_for(Duration::from_millis(300));
    let received = world.take(client);
    let whole = "*4\r\n$5\r\nfirst\r\n:1\r\n:1\r\n$4\r\nlast\r\n";
    assert!(received.contains(whole), "{received}");
    let message = |text: &str| format!(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n${}\r\n{text}\r\n", text.len());
    let own = format!("{}{}", message("one"), message("two"));
    assert!(
        received.find(&own) > received.find(whole),
        "what one says oneself comes behind the reply: {received}"
    );
    assert_eq!(received.len(), whole.len() + own.len() + message("other").len(), "{received}");
}

/// Redis's test suite uses this setting. With three nodes, an acknowledged write is guaranteed to be on one
/// other node.
#[test]
fn min_replicas_to_write_rejects_writes() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(1), world.connect(2));
    assert_replies(&mut world, client, &[("CONFIG SET min-replicas-to-write 1", "+OK"), ("SET k 1", "+OK")]);
    assert_replies(&mut world, client, &[("MULTI", "+OK"), ("INCR k", "+QUEUED")]);
    assert_replies(&mut world, other, &[("CONFIG SET min-slaves-to-write 2", "+OK")]);
    world.run_for(Duration::from_millis(200));
    assert_replies(
        &mut world,
        client,
        &[
            (
                "EXEC",
                "-EXECABORT Transaction discarded because of: NOREPLICAS Not enough good replicas to write.",
            ),
            ("SET k 2", "-NOREPLICAS Not enough good replicas to write."),
            ("GET k", "$1\r\n1"),
            ("MULTI", "+OK"),
            ("SET k 2", "-NOREPLICAS Not enough good replicas to write."),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
            ("CONFIG SET min-replicas-to-write 0", "+OK"),
            ("INCR k", ":2"),
        ],
    );
}

/// A previous lock holder that resumes after a pause has a smaller token than the current holder, so the
/// protected resource can reject it.
#[test]
fn the_revision_of_a_lock_is_its_fencing_token() {
    let mut world = World::cluster(3);
    let mut last = 0;
    for holder in 1..=3 {
        let client = world.connect(holder);
        assert_replies(
            &mut world,
            client,
            &[("MULTI", "+OK"), ("SET lock me NX PX 1000", "+QUEUED"), ("OBJECT REVISION lock", "+QUEUED")],
        );
        let reply = world.call(client, "EXEC");
        let token = reply.strip_prefix("*2\r\n+OK\r\n:").and_then(|rest| rest.trim_end().parse::<u64>().ok());
        let token = token.unwrap_or_else(|| panic!("{reply}"));
        assert!(token > last, "{token} after {last}");
        let other = world.connect(holder % 3 + 1);
        assert_replies(
            &mut world,
            other,
            &[
                ("SET lock mine NX PX 1000", "$-1"),
                ("OBJECT REVISION lock", &format!(":{token}")),
                ("OBJECT REVISION none", "$-1"),
            ],
        );
        let script = "return redis.call('OBJECT', 'REVISION', KEYS[1])";
        let reply = world.call_args(other, &["EVAL", script, "1", "lock"]);
        assert!(reply.starts_with("-ERR the revision isn't known yet"), "{reply}");
        last = token;
        world.run_for(Duration::from_millis(1100));
    }
}
