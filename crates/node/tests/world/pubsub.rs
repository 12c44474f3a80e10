//! Pub/sub: a message published on one node reaches subscribers on all nodes, once and in order.

use crate::common::{Connection, World, assert_replies, receive_soon, request};

#[test]
fn messages_reach_subscribers_on_all_nodes_and_are_counted() {
    let mut world = World::cluster(3);
    let subscribers: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
    for subscriber in &subscribers {
        assert_replies(
            &mut world,
            *subscriber,
            &[("SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1")],
        );
    }
    assert_replies(
        &mut world,
        subscribers[0],
        &[("PSUBSCRIBE n*", "*3\r\n$10\r\npsubscribe\r\n$2\r\nn*\r\n:2")],
    );
    let publisher = world.connect(2);
    assert_replies(
        &mut world,
        publisher,
        &[
            ("PUBLISH news hello", ":4"),
            ("PUBLISH nothing hello", ":1"),
            ("PUBLISH other hello", ":0"),
            ("PUBSUB NUMSUB news other", "*4\r\n$4\r\nnews\r\n:3\r\n$5\r\nother\r\n:0"),
            ("PUBSUB NUMPAT", ":1"),
            ("PUBSUB CHANNELS", "*1\r\n$4\r\nnews"),
            ("PUBSUB CHANNELS x*", "*0"),
        ],
    );
    let message = "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n";
    let by_pattern = |channel: &str| {
        format!("*4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n${}\r\n{channel}\r\n$5\r\nhello\r\n", channel.len())
    };
    assert_eq!(
        receive_soon(&mut world, subscribers[0]),
        format!("{message}{}{}", by_pattern("news"), by_pattern("nothing"))
    );
    assert_eq!(receive_soon(&mut world, subscribers[1]), message);
    assert_eq!(receive_soon(&mut world, subscribers[2]), message);
}

/// Regression: Redis's test suite hung here.
#[test]
fn messages_are_delivered_with_replies_off() {
    let mut world = World::single();
    let (subscriber, publisher) = (world.connect(1), world.connect(1));
    world.send(subscriber, &request(&["CLIENT", "REPLY", "OFF"]));
    world.send(subscriber, &request(&["SUBSCRIBE", "c"]));
    assert_eq!(receive_soon(&mut world, subscriber), "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    assert_replies(&mut world, publisher, &[("PUBLISH c x", ":1")]);
    assert_eq!(receive_soon(&mut world, subscriber), "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n");
    world.send(subscriber, &request(&["UNSUBSCRIBE", "c"]));
    assert_eq!(receive_soon(&mut world, subscriber), "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n");
    world.send(subscriber, &request(&["PING"]));
    assert_eq!(receive_soon(&mut world, subscriber), "", "answers are still off");
    world.send(subscriber, &request(&["CLIENT", "REPLY", "ON"]));
    assert_eq!(receive_soon(&mut world, subscriber), "+OK\r\n");
}

#[test]
fn partitioned_subscriber_gets_nothing_and_delays_nobody() {
    let mut world = World::cluster(3);
    let (near, far) = (world.connect(1), world.connect(3));
    for subscriber in [near, far] {
        assert!(world.call(subscriber, "SUBSCRIBE c").starts_with('*'));
    }
    world.isolate(3);
    let publisher = world.connect(1);
    assert!([":1\r\n", ":2\r\n"].contains(&world.call(publisher, "PUBLISH c one").as_str()));
    assert!(receive_soon(&mut world, near).contains("one"));
    assert_eq!(receive_soon(&mut world, far), "");
}

#[test]
fn shard_channels_are_a_separate_namespace() {
    let mut world = World::single();
    let (subscriber, publisher) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, subscriber, &[("SSUBSCRIBE c", "*3\r\n$10\r\nssubscribe\r\n$1\r\nc\r\n:1")]);
    assert_replies(
        &mut world,
        publisher,
        &[
            ("PUBLISH c x", ":0"),
            ("SPUBLISH c x", ":1"),
            ("PUBSUB SHARDCHANNELS", "*1\r\n$1\r\nc"),
            ("PUBSUB CHANNELS", "*0"),
        ],
    );
    assert_eq!(receive_soon(&mut world, subscriber), "*3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\nx\r\n");
}

#[test]
fn subscriber_commands_are_restricted_in_resp2_only() {
    let mut world = World::single();
    let two = world.connect(1);
    assert_replies(
        &mut world,
        two,
        &[("SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1"), ("PING", "*2\r\n$4\r\npong\r\n$0\r\n")],
    );
    assert!(world.call(two, "GET k").starts_with("-ERR Can't execute 'get'"));
    assert_replies(
        &mut world,
        two,
        &[
            ("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0"),
            ("UNSUBSCRIBE", "*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0"),
            ("GET k", "$-1"),
        ],
    );
    let three = world.connect(1);
    assert!(world.call(three, "HELLO 3").starts_with('%'));
    assert_replies(
        &mut world,
        three,
        &[
            ("SUBSCRIBE c", ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1"),
            ("SET k v", "+OK"),
            ("PUBLISH c self", ":1\r\n>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$4\r\nself"),
        ],
    );
    assert_replies(&mut world, three, &[("RESET", "+RESET"), ("PUBLISH c x", ":0")]);
}

#[test]
fn publish_in_a_transaction_is_delivered_on_commit() {
    let mut world = World::single();
    let (subscriber, publisher) = (world.connect(1), world.connect(1));
    assert!(world.call(subscriber, "SUBSCRIBE c").starts_with('*'));
    assert_replies(
        &mut world,
        publisher,
        &[("MULTI", "+OK"), ("SET k v", "+QUEUED"), ("PUBLISH c x", "+QUEUED")],
    );
    assert_eq!(receive_soon(&mut world, subscriber), "");
    assert_replies(&mut world, publisher, &[("EXEC", "*2\r\n+OK\r\n:1")]);
    assert!(receive_soon(&mut world, subscriber).ends_with("$1\r\nx\r\n"));
}

#[test]
fn disconnect_removes_subscriptions() {
    let mut world = World::single();
    let (subscriber, publisher) = (world.connect(1), world.connect(1));
    assert!(world.call(subscriber, "SUBSCRIBE c d").starts_with('*'));
    assert_replies(
        &mut world,
        publisher,
        &[("CLIENT KILL TYPE pubsub", ":1"), ("PUBSUB CHANNELS", "*0"), ("PUBLISH c x", ":0")],
    );
}

/// As in Redis 7.2, whose test suite checks it.
#[test]
fn own_message_arrives_after_the_publish_reply() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = world.connect(node);
        assert!(world.call(client, "HELLO 3").starts_with('%'));
        assert!(world.call(client, "SUBSCRIBE c").starts_with(">3"));
        world.send(client, &request(&["PUBLISH", "c", "x"]));
        world.send(client, &request(&["PUBLISH", "c", "y"]));
        let message = |text: &str| format!(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n{text}\r\n");
        let received = receive_soon(&mut world, client);
        assert_eq!(received, format!(":{node}\r\n{}:{node}\r\n{}", message("x"), message("y")));
    }
}

#[test]
fn pipelined_messages_share_a_round_and_follow_earlier_writes() {
    let mut world = World::cluster(3);
    world.run_for(base::Duration::from_secs(2));
    let key = world.key_led_by(1);
    let (publisher, subscriber) = (world.connect(1), world.connect(2));
    world.call(subscriber, "SUBSCRIBE c");
    let message = |text| format!("*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n{text}\r\n");

    // No round can end while node 3 is paused, and no write can commit while node 2's disk hangs too.
    world.member(3).paused = true;
    world.member(2).disk_hangs = true;
    assert_eq!(
        world.exchange(publisher, format!("SET {key} 1\r\nPUBLISH c a\r\nPUBLISH c b\r\n").as_bytes()),
        ""
    );
    assert_eq!(world.take(subscriber), "");
    world.resume_disk(2);
    world.run_for(base::Duration::from_millis(20));
    assert_eq!(world.take(subscriber), message("a") + &message("b"));
    assert_eq!(world.take(publisher), "+OK\r\n");
    world.member(3).paused = false;
    assert_eq!(receive_soon(&mut world, publisher), ":1\r\n:1\r\n");
}
