//! Abusive client input gets a clear error or a correct result, and doesn't block other clients.

mod operators;

use crate::common;
use crate::common::timing::Timing;
use crate::common::{Client, Dir, ok, request};
use resp::Frame;
use std::sync::atomic::{AtomicBool, Ordering};

/// The text of an error reply.
fn error(reply: &Frame) -> String {
    match reply {
        Frame::Error(text) => String::from_utf8_lossy(text).into_owned(),
        other => panic!("an error was expected: {other:?}"),
    }
}

/// Sends `MULTI`, `count` commands and `EXEC`, and returns the reply to `EXEC`.
fn transaction(client: &mut Client, count: usize, command: impl Fn(usize) -> Vec<u8>) -> Frame {
    let mut bytes = request(&["MULTI"]);
    (0..count).for_each(|nth| bytes.extend(command(nth)));
    bytes.extend(request(&["EXEC"]));
    let mut writer = client.stream().try_clone().expect("a second handle");
    // Write and read concurrently, or the replies would fill the socket.
    std::thread::scope(|scope| {
        scope.spawn(move || std::io::Write::write_all(&mut writer, &bytes).expect("it is taken"));
        for _ in 0..=count {
            client.reply().expect("it answers").expect("it stays");
        }
        client.reply().expect("it answers").expect("it stays")
    })
}

#[test]
fn a_misbehaving_client_gets_errors_and_does_not_affect_others() {
    let dir = Dir::new("bad-input");
    let nodes = Timing::NoElections.cluster(&dir, 3);
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let others: Vec<_> = nodes
            .iter()
            .map(|node| {
                let (mut client, over) = (node.client(), &over);
                scope.spawn(move || {
                    for calls in (0u64..).take_while(|_| !over.load(Ordering::Relaxed)) {
                        assert_eq!(client.call(&["SET", &format!("other:{calls}"), "v"]), ok());
                    }
                })
            })
            .collect();
        // A failure below must stop the other clients too.
        let outcome =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| misbehave(&mut nodes[0].client())));
        over.store(true, Ordering::Relaxed);
        others.into_iter().for_each(|other| other.join().expect("it was served"));
        if let Err(panic) = outcome {
            std::panic::resume_unwind(panic);
        }
    });
}

#[test]
fn writes_are_answered_while_a_script_runs() {
    let dir = Dir::new("endless");
    let nodes = Timing::NoElections.cluster(&dir, 1);
    let (mut runaway, mut other) = (nodes[0].client(), nodes[0].client());
    // The kill succeeds only while the script still runs. On a slow machine its budget may end it first,
    // which shows nothing.
    common::wait_for("a write and a kill during one script", || {
        runaway.send(&request(&["EVAL", "while true do end", "0"])).expect("it is taken");
        assert_eq!(other.call(&["SET", "other", "v"]), ok());
        let killed = other.call(&["SCRIPT", "KILL"]) == ok();
        error(&runaway.reply().expect("it answers").expect("it stays"));
        killed.then_some(())
    });
}

fn misbehave(client: &mut Client) {
    for script in [
        "redis.call('SET', 'harm', 1) while true do end",
        "redis.call('SET', 'harm', 1) while true do pcall(function() while true do end end) end",
        "redis.call('SET', 'harm', 1) local all = {} while true do all[#all + 1] = string.rep('x', 1e6) .. #all end",
    ] {
        let message = error(&client.call(&["EVAL", script, "0"]));
        assert!(message.contains("nothing that it did took effect"), "{script}: {message}");
    }
    assert_eq!(client.call(&["EXISTS", "harm"]), Frame::Integer(0));

    let increments = |count: usize| move |nth: usize| request(&["INCR", &format!("count:{}", nth % count)]);
    let Frame::Array(replies) = transaction(client, 150_000, increments(100)) else { panic!("it is taken") };
    assert_eq!((replies.len(), replies.last()), (150_000, Some(&Frame::Integer(1500))));
    assert_eq!(client.call(&["GET", "count:0"]), common::bulk("1500"));
    let large = "x".repeat(1 << 20);
    let replies = transaction(client, 40, |nth| request(&["SET", &format!("large:{nth}"), &large]));
    assert_eq!(replies, Frame::Array(vec![ok(); 40]));

    let long = "x".repeat(33 << 20);
    for args in [["SET", "long", &long], ["SET", &long, "v"]] {
        assert_eq!(client.call(&args), ok());
    }
    assert_eq!(client.call(&["SET", &large, "under a long key"]), ok());
    assert_eq!(client.call(&["GET", &large]), common::bulk("under a long key"));
    assert_eq!(client.call(&["STRLEN", "long"]), Frame::Integer(33 << 20));

    let names: Vec<String> = (0..1_000_000).map(|nth| format!("watched:{nth}")).collect();
    let mut watch = vec!["WATCH"];
    watch.extend(names.iter().map(String::as_str));
    let message = error(&client.call(&watch));
    assert!(message.contains("watched-keys-max"), "{message}");
    assert_eq!(client.call(&["PING"]), Frame::Simple(b"PONG".to_vec()));
}
