use super::{ID_BITS, LOCK_PAUSE, LOCKED, Lane, PAUSE, REPEAT, WINDOW_BYTES};
use crate::api::ClientId;
use crate::api::Config;
use crate::hub::{Hub, Verdict, Waiter, Work};
use base::{GroupId, NodeId, SessionId, Time, UnixMillis};
use bytes::Bytes;
use resp::{Limits, Reader};

const GROUP: GroupId = GroupId(1);
const LEADER: NodeId = NodeId(2);

fn hub() -> Hub {
    let session = SessionId { node: NodeId(1), start: 1 };
    Hub::new(Config::default(), session, 2, Time::from_millis(1), UnixMillis(1))
}

fn connect(hub: &mut Hub, client: u64) -> u32 {
    let (id, now) = (ClientId(client), hub.now);
    let open = std::sync::Arc::new(crate::users::Access::new(
        bytes::Bytes::new(),
        crate::users::User::unrestricted(),
    ));
    hub.clients.connect(id, "10.0.0.9:1".into(), now, open, Reader::new(Limits::default()))
}

fn read(hub: &mut Hub, lane: &mut Lane, slot: u32) {
    let waiter = Waiter::Client(hub.clients.ticket(slot, Some(GROUP)));
    lane.push(waiter, Work::Read(Bytes::from_static(b"GET")), hub.now);
}

/// Found by the simulator's seed 98: of two reads in one pipeline the first one's answer got lost; it was sent again, and
/// saw what had been deleted since the second had been answered.
#[test]
fn a_read_is_not_sent_again_when_a_read_behind_it_has_been_answered() {
    let _mark = base::marks::expect("read_overtaken");
    let (mut hub, mut lane) = (hub(), Lane::new(GROUP));
    let (one, other) = (connect(&mut hub, 1), connect(&mut hub, 2));
    read(&mut hub, &mut lane, one);
    read(&mut hub, &mut lane, other);
    read(&mut hub, &mut lane, one);
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 3);
    lane.answered(&mut hub, LEADER, 3, Verdict::Done(Bytes::from_static(b"$1\r\nv\r\n")));
    lane.link_lost(LEADER);
    let again: Vec<u64> = lane.due(&mut hub, Some(LEADER)).iter().map(|request| request.id).collect();
    assert_eq!(again, [2 | 1 << ID_BITS], "only the other client's read makes another attempt");
}

/// Found by ioredis's tests: a pipeline of 600 values of 1 MiB filled the links, heartbeats waited behind it, and a healthy cluster
/// answered NOQUORUM.
#[test]
fn what_is_long_does_not_fill_the_link() {
    let _mark = base::marks::expect("a_lane_waits_for_room_on_the_link");
    let (mut hub, mut lane) = (hub(), Lane::new(GROUP));
    let half = Bytes::from(vec![0; WINDOW_BYTES / 2]);
    for _ in 0..5 {
        lane.push(Waiter::Nobody, Work::Write(half.clone()), hub.now);
    }
    let due = |lane: &mut Lane, hub: &mut Hub| -> Vec<u64> {
        lane.due(hub, Some(LEADER)).iter().map(|request| request.id).collect()
    };
    assert_eq!(due(&mut lane, &mut hub), [1, 2]);
    assert!(due(&mut lane, &mut hub).is_empty(), "there is no room");
    lane.answered(&mut hub, LEADER, 1, Verdict::Done(Bytes::new()));
    assert_eq!(due(&mut lane, &mut hub), [3]);
    lane.link_lost(LEADER);
    assert_eq!(due(&mut lane, &mut hub), [2, 3], "as much is sent again as was under way");
    lane.push(Waiter::Nobody, Work::Write(Bytes::from(vec![0; 3 * WINDOW_BYTES])), hub.now);
    for answered in 2..=5 {
        lane.answered(&mut hub, LEADER, answered, Verdict::Done(Bytes::new()));
        due(&mut lane, &mut hub);
    }
    assert_eq!(lane.sent, 1, "what is longer than the window goes alone");
}

/// A seed of the simulator had a node ask its own copy again and again in one moment that never ended: of three writes the second was refused, so
/// that the third found a gap, and the first couldn't be proposed for the time being.
#[test]
fn who_can_not_take_anything_is_not_asked_again_at_once() {
    let (mut hub, mut lane) = (hub(), Lane::new(GROUP));
    for _ in 0..3 {
        lane.push(Waiter::Nobody, Work::Write(Bytes::from_static(b"SET")), hub.now);
    }
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 3);
    lane.answered(&mut hub, LEADER, 2, Verdict::Refused(Bytes::from_static(b"-OOM\r\n")));
    lane.answered(&mut hub, LEADER, 3, Verdict::Gap);
    lane.answered(&mut hub, LEADER, 1, Verdict::Elsewhere(None));
    assert!(lane.due(&mut hub, Some(LEADER)).is_empty(), "it has to rest");
    // Where nothing else is in the way, what found the gap is sent again as soon as all have been answered, but once in a moment.
    hub.set_now(hub.now + PAUSE);
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 2);
    lane.answered(&mut hub, LEADER, 3, Verdict::Gap);
    lane.answered(&mut hub, LEADER, 1, Verdict::Done(Bytes::new()));
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 1);
    lane.answered(&mut hub, LEADER, 3, Verdict::Gap);
    assert!(lane.due(&mut hub, Some(LEADER)).is_empty());
}

/// Two reads of one client that were sent to the leader.
fn pipeline() -> (Hub, Lane) {
    let (mut hub, mut lane) = (hub(), Lane::new(GROUP));
    let client = connect(&mut hub, 1);
    (0..2).for_each(|_| read(&mut hub, &mut lane, client));
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 2);
    (hub, lane)
}

/// The same of a write and a read.
fn write_and_read() -> (Hub, Lane) {
    let (mut hub, mut lane) = (hub(), Lane::new(GROUP));
    let client = connect(&mut hub, 1);
    let writer = Waiter::Client(hub.clients.ticket(client, Some(GROUP)));
    lane.push(writer, Work::Write(Bytes::from_static(b"SET")), hub.now);
    read(&mut hub, &mut lane, client);
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 2);
    (hub, lane)
}

fn done(reply: &'static str) -> Verdict {
    Verdict::Done(Bytes::from_static(reply.as_bytes()))
}

fn heard(hub: &mut Hub) -> String {
    let mut out = base::Outbox::new();
    hub.flush(&mut out);
    let sent = out.drain().filter_map(|effect| match effect {
        crate::Effect::Send { bytes, .. } => Some(String::from_utf8_lossy(&bytes).into_owned()),
        _ => None,
    });
    sent.collect()
}

/// Seed 101536: the second read of a pipeline was done first, and the first saw what was written in between.
#[test]
fn a_read_that_is_answered_after_the_next_one_is_not_believed() {
    let (mut hub, mut lane) = pipeline();
    lane.answered(&mut hub, LEADER, 2, done("+old\r\n"));
    lane.answered(&mut hub, LEADER, 1, done("+new\r\n"));
    let heard = heard(&mut hub);
    assert!(heard.starts_with("-TRYAGAIN ") && heard.ends_with("+old\r\n"), "{heard}");
}

#[test]
fn a_pipeline_is_not_answered_first_by_the_new_leader_and_then_by_the_old() {
    let _mark = base::marks::expect("an_answer_to_an_earlier_attempt_is_void");
    let (mut hub, mut lane) = pipeline();
    let next = NodeId(3);
    let again = lane.due(&mut hub, Some(next));
    lane.answered(&mut hub, next, again[0].id, done("+new\r\n"));
    (1..=2).for_each(|id| lane.answered(&mut hub, LEADER, id, done("+old\r\n")));
    lane.answered(&mut hub, next, again[1].id, done("+new\r\n"));
    assert_eq!(heard(&mut hub), "+new\r\n+new\r\n");
}

#[test]
fn a_slow_leaders_answers_count_though_the_pipeline_was_sent_again_meanwhile() {
    let (mut hub, mut lane) = pipeline();
    hub.set_now(hub.now + REPEAT * 2);
    assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), 2);
    (1..=2).for_each(|id| lane.answered(&mut hub, LEADER, id, done("+late\r\n")));
    assert_eq!(heard(&mut hub), "+late\r\n+late\r\n");
}

#[test]
fn an_old_leader_settles_nothing_that_the_new_one_may_have_done() {
    let _marks = ["an_old_leaders_answer_misses_a_write", "an_old_leader_refuses"].map(base::marks::expect);
    let (mut hub, mut lane) = write_and_read();
    assert_eq!(lane.due(&mut hub, Some(NodeId(3))).len(), 2);
    lane.answered(&mut hub, LEADER, 2, Verdict::Done(Bytes::from_static(b"$3\r\nold\r\n")));
    lane.answered(&mut hub, LEADER, 1, Verdict::Refused(Bytes::from_static(b"-OOM\r\n")));
    assert_eq!(lane.len(), 2, "the read must see the write, which is not refused for certain");
}

/// Seed 7300349: a lock kept a write, and the answer to the read behind it came before that refusal. The write was asked again as if nothing were behind
/// it, and its client heard that it was done, and then the value before it.
#[test]
fn what_a_lock_has_kept_is_not_asked_again_behind_what_its_client_sent_later() {
    let locked = || Verdict::Refused(Bytes::from_static(LOCKED));
    for (later, asked_again) in [(done("+old\r\n"), 0), (locked(), 1)] {
        let (mut hub, mut lane) = write_and_read();
        lane.answered(&mut hub, LEADER, 2, later);
        lane.answered(&mut hub, LEADER, 1, locked());
        assert!(heard(&mut hub).starts_with("-TRYAGAIN "));
        hub.set_now(hub.now + LOCK_PAUSE);
        assert_eq!(lane.due(&mut hub, Some(LEADER)).len(), asked_again);
    }
}

/// The old leader had refused the write and answered the read, and is heard only after the new one has done the write.
#[test]
fn a_read_behind_a_write_that_is_done_gets_no_answer_from_before_that() {
    let (mut hub, mut lane) = write_and_read();
    let next = NodeId(3);
    let again = lane.due(&mut hub, Some(next));
    lane.answered(&mut hub, next, again[0].id, done("+OK\r\n"));
    lane.answered(&mut hub, LEADER, 2, done("+old\r\n"));
    lane.answered(&mut hub, next, again[1].id, done("+new\r\n"));
    assert_eq!(heard(&mut hub), "+OK\r\n+new\r\n");
}
