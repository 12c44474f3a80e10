use super::lock_retries::LOCK_BACKOFF;
use super::{Forwarder, ID_BITS, RESEND_AFTER, RETRY_BACKOFF, SENT_BYTES_MAX};
use crate::tests::{GROUP, TestNode};
use base::{NodeId, Time};
use bytes::Bytes;
use env::request::{Outcome, Request, Waiter};
use shard::errors::RequestError;

const LEADER: NodeId = NodeId(2);

fn read(node: &mut TestNode, forwarder: &mut Forwarder, client: u32) {
    let waiter = node.command_of(client);
    forwarder.push(waiter, Request::Read(Bytes::from_static(b"GET")), node.env.now());
}

/// The reply to the first of two pipelined reads is lost. If that read were resent, it could see a deletion
/// that happened after the second was answered.
#[test]
fn read_is_not_resent_after_a_later_read_was_answered() {
    let _mark = base::marks::expect("read_overtaken");
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    let (one, other) = (1, 2);
    read(&mut node, &mut forwarder, one);
    read(&mut node, &mut forwarder, other);
    read(&mut node, &mut forwarder, one);
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 3);
    forwarder.handle_reply(&mut node.context(), LEADER, 3, Outcome::Done(Bytes::from_static(b"$1\r\nv\r\n")));
    forwarder.handle_link_down(LEADER);
    let resent: Vec<u64> =
        forwarder.poll_requests(&mut node.context(), Some(LEADER)).iter().map(|request| request.id).collect();
    assert_eq!(resent, [2 | 1 << ID_BITS], "only the other client's read makes another attempt");
}

#[test]
fn a_new_leader_waits_only_for_a_started_read_that_cannot_be_resent() {
    for (second_client, resent) in [(1, 0), (2, 1)] {
        let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
        read(&mut node, &mut forwarder, 1);
        read(&mut node, &mut forwarder, second_client);
        forwarder.poll_requests(&mut node.context(), Some(LEADER));
        forwarder.handle_read_started(LEADER, 1);
        forwarder.handle_reply(&mut node.context(), LEADER, 2, Outcome::Done(Bytes::from_static(b":2\r\n")));
        assert_eq!(forwarder.poll_requests(&mut node.context(), Some(NodeId(3))).len(), resent);
    }
}

#[test]
fn a_started_read_gets_back_only_the_time_that_it_has_queued_at_its_leader() {
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    (1..=2).for_each(|client| read(&mut node, &mut forwarder, client));
    node.env.set_now(Time::from_millis(2_000));
    forwarder.poll_requests(&mut node.context(), Some(LEADER));
    (1..=2).for_each(|id| _ = forwarder.handle_read_started(LEADER, id));
    node.env.set_now(Time::from_millis(3_000));
    forwarder.handle_reply(&mut node.context(), LEADER, 1, Outcome::Done(Bytes::from_static(b":1\r\n")));
    for (millis, has_expired) in [(5_400, false), (5_600, true)] {
        node.env.set_now(Time::from_millis(millis));
        forwarder.expire(&mut node.context(), None);
        assert_eq!(node.output().contains("-TRYAGAIN"), has_expired, "at {millis} ms");
    }
}

#[test]
fn resent_read_is_rejected_if_it_starts_after_a_later_one() {
    for (starts, first_reply) in [([1, 2], ":1"), ([2, 1], "-TRYAGAIN")] {
        let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
        read(&mut node, &mut forwarder, 1);
        read(&mut node, &mut forwarder, 1);
        forwarder.poll_requests(&mut node.context(), Some(LEADER));
        forwarder.handle_link_down(LEADER);
        forwarder.poll_requests(&mut node.context(), Some(LEADER));
        for id in starts {
            forwarder.handle_read_started(LEADER, id | 1 << ID_BITS);
        }
        let reply = Outcome::Done(Bytes::from_static(b":1\r\n"));
        forwarder.handle_reply(&mut node.context(), LEADER, 1 | 1 << ID_BITS, reply);
        assert!(node.output().starts_with(first_reply), "{}", node.output());
    }
}

/// Without a limit, a pipeline of 600 values of 1 MiB (as in ioredis's tests) fills the links, heartbeats
/// queue behind it, and a healthy cluster replies NOQUORUM.
#[test]
fn bytes_in_flight_are_limited() {
    let _mark = base::marks::expect("forwarding_limit_reached");
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    let half = Bytes::from(vec![0; SENT_BYTES_MAX / 2]);
    for _ in 0..5 {
        forwarder.push(Waiter::None, Request::Write(half.clone()), node.env.now());
    }
    let due = |forwarder: &mut Forwarder, node: &mut TestNode| -> Vec<u64> {
        forwarder.poll_requests(&mut node.context(), Some(LEADER)).iter().map(|request| request.id).collect()
    };
    assert_eq!(due(&mut forwarder, &mut node), [1, 2]);
    assert!(due(&mut forwarder, &mut node).is_empty(), "there is no room");
    forwarder.handle_reply(&mut node.context(), LEADER, 1, Outcome::Done(Bytes::new()));
    assert_eq!(due(&mut forwarder, &mut node), [3]);
    forwarder.handle_link_down(LEADER);
    assert_eq!(due(&mut forwarder, &mut node), [2, 3], "as much is sent again as was under way");
    forwarder.push(Waiter::None, Request::Write(Bytes::from(vec![0; 3 * SENT_BYTES_MAX])), node.env.now());
    for answered in 2..=5 {
        forwarder.handle_reply(&mut node.context(), LEADER, answered, Outcome::Done(Bytes::new()));
        due(&mut forwarder, &mut node);
    }
    assert_eq!(forwarder.sent, 1, "what is longer than the limit goes alone");
}

/// Of three writes, the second is rejected, so the third is out of order, and the first can't be proposed for
/// the moment. Without a backoff, a node would resend them to its own replica in an endless loop in which no
/// time passes.
#[test]
fn not_leader_reply_is_not_retried_immediately() {
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    for _ in 0..3 {
        forwarder.push(Waiter::None, Request::Write(Bytes::from_static(b"SET")), node.env.now());
    }
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 3);
    forwarder.handle_reply(&mut node.context(), LEADER, 2, Outcome::Rejected(RequestError::OutOfMemory));
    forwarder.handle_reply(&mut node.context(), LEADER, 3, Outcome::OutOfOrder);
    forwarder.handle_reply(&mut node.context(), LEADER, 1, Outcome::NotLeader(None));
    assert!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).is_empty(), "it has to rest");
    // With no other obstacle, an out-of-order write is resent as soon as all replies are in, but only once
    // per instant.
    node.env.set_now(node.env.now() + RETRY_BACKOFF);
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 2);
    forwarder.handle_reply(&mut node.context(), LEADER, 3, Outcome::OutOfOrder);
    forwarder.handle_reply(&mut node.context(), LEADER, 1, Outcome::Done(Bytes::new()));
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 1);
    forwarder.handle_reply(&mut node.context(), LEADER, 3, Outcome::OutOfOrder);
    assert!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).is_empty());
}

/// Two reads of one client, sent to the leader.
fn pipeline() -> (TestNode, Forwarder) {
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    let client = 1;
    (0..2).for_each(|_| read(&mut node, &mut forwarder, client));
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 2);
    (node, forwarder)
}

/// A write and then a read of one client, sent to the leader.
fn write_and_read() -> (TestNode, Forwarder) {
    let (mut node, mut forwarder) = (TestNode::new(), Forwarder::new(GROUP));
    let client = 1;
    let writer = node.command_of(client);
    forwarder.push(writer, Request::Write(Bytes::from_static(b"SET")), node.env.now());
    read(&mut node, &mut forwarder, client);
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 2);
    (node, forwarder)
}

fn done(reply: &'static str) -> Outcome {
    Outcome::Done(Bytes::from_static(reply.as_bytes()))
}

/// The second read of a pipeline is executed first, and the first sees a write that happened in between.
#[test]
fn read_answered_after_a_later_read_is_rejected() {
    let (mut node, mut forwarder) = pipeline();
    forwarder.handle_reply(&mut node.context(), LEADER, 2, done("+old\r\n"));
    forwarder.handle_reply(&mut node.context(), LEADER, 1, done("+new\r\n"));
    let output = node.output();
    assert!(output.starts_with("-TRYAGAIN ") && output.ends_with("+old\r\n"), "{output}");
}

#[test]
fn old_leader_replies_are_ignored_after_a_new_leader_reply() {
    let _mark = base::marks::expect("stale_attempt_reply_ignored");
    let (mut node, mut forwarder) = pipeline();
    let next = NodeId(3);
    let resent = forwarder.poll_requests(&mut node.context(), Some(next));
    forwarder.handle_reply(&mut node.context(), next, resent[0].id, done("+new\r\n"));
    (1..=2).for_each(|id| forwarder.handle_reply(&mut node.context(), LEADER, id, done("+old\r\n")));
    forwarder.handle_reply(&mut node.context(), next, resent[1].id, done("+new\r\n"));
    assert_eq!(node.output(), "+new\r\n+new\r\n");
}

#[test]
fn slow_leader_replies_are_accepted_after_a_resend() {
    let (mut node, mut forwarder) = pipeline();
    node.env.set_now(node.env.now() + RESEND_AFTER * 2);
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(LEADER)).len(), 2);
    (1..=2).for_each(|id| forwarder.handle_reply(&mut node.context(), LEADER, id, done("+late\r\n")));
    assert_eq!(node.output(), "+late\r\n+late\r\n");
}

#[test]
fn old_leader_cannot_complete_requests_resent_to_the_new_one() {
    let _marks = ["old_leader_read_misses_write", "old_leader_rejection_ignored"].map(base::marks::expect);
    let (mut node, mut forwarder) = write_and_read();
    assert_eq!(forwarder.poll_requests(&mut node.context(), Some(NodeId(3))).len(), 2);
    forwarder.handle_reply(
        &mut node.context(),
        LEADER,
        2,
        Outcome::Done(Bytes::from_static(b"$3\r\nold\r\n")),
    );
    forwarder.handle_reply(&mut node.context(), LEADER, 1, Outcome::Rejected(RequestError::OutOfMemory));
    assert_eq!(forwarder.len(), 2, "the read must see the write, which is not refused for certain");
}

/// A lock blocks a write, and the reply to the read behind it arrives before that rejection. If the write
/// were retried, its client would see it succeed and then read the value from before it.
#[test]
fn locked_write_is_not_retried_after_a_later_command() {
    let locked = || Outcome::Rejected(RequestError::Locked);
    for (later, retried) in [(done("+old\r\n"), &[][..]), (locked(), &[true, false])] {
        for order in [[1, 2], [2, 1]] {
            let (mut node, mut forwarder) = write_and_read();
            let mut sent = Vec::new();
            for id in order {
                let outcome = if id == 1 { locked() } else { later.clone() };
                forwarder.handle_reply(&mut node.context(), LEADER, id, outcome);
                node.env.set_now(node.env.now() + LOCK_BACKOFF);
                sent.extend(forwarder.poll_requests(&mut node.context(), Some(LEADER)));
            }
            let are_writes = sent.iter().map(|it| matches!(it.body, env::wire::ForwardOp::Write { .. }));
            assert_eq!(Vec::from_iter(are_writes), retried);
            assert_eq!(node.output().starts_with("-TRYAGAIN "), retried.is_empty());
        }
    }
}

/// The old leader rejects the write and answers the read, but its reply arrives only after the new leader has
/// executed the write.
#[test]
fn read_after_a_completed_write_ignores_older_replies() {
    let (mut node, mut forwarder) = write_and_read();
    let next = NodeId(3);
    let resent = forwarder.poll_requests(&mut node.context(), Some(next));
    forwarder.handle_reply(&mut node.context(), next, resent[0].id, done("+OK\r\n"));
    forwarder.handle_reply(&mut node.context(), LEADER, 2, done("+old\r\n"));
    forwarder.handle_reply(&mut node.context(), next, resent[1].id, done("+new\r\n"));
    assert_eq!(node.output(), "+OK\r\n+new\r\n");
}

#[test]
fn long_read_of_the_local_replica_may_end_after_a_later_one() {
    let (mut node, mut forwarder, me) = (TestNode::new(), Forwarder::new(GROUP), NodeId(1));
    (0..2).for_each(|_| read(&mut node, &mut forwarder, 1));
    forwarder.poll_requests(&mut node.context(), Some(me));
    forwarder.handle_reply(&mut node.context(), me, 2, done("+short\r\n"));
    forwarder.handle_reply(&mut node.context(), me, 1, done("+long\r\n"));
    assert_eq!(node.output(), "+long\r\n+short\r\n");
}
