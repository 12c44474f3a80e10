use super::{REMOTE_TRACES_MAX, TraceKey, Tracer};
use crate::api::ClientId;
use crate::request::Waiter;
use crate::trace::propagation::SpanId;
use crate::trace::record::{Kind, Trace, TraceEvent};
use base::{Duration, GroupId, Index, NodeId, OrdSet, SessionId, Time};

const ME: NodeId = NodeId(1);

const SHARD: GroupId = GroupId(2);

const CLIENT: TraceKey = TraceKey::Client(ClientId(7));

fn at(micros: u64) -> Time {
    Time::ZERO + Duration::from_micros(micros)
}

fn span(id: u64) -> SpanId {
    SpanId::Request { session: SessionId { node: ME, incarnation: 1 }, id }
}

fn kind_names(events: &[TraceEvent]) -> Vec<&'static str> {
    events.iter().map(|event| event.kind.word()).collect()
}

#[test]
fn aliased_keys_record_into_the_same_trace() {
    let mut tracer = Tracer::new(ME);
    assert!(!tracer.is_on());
    tracer.begin(at(10), CLIENT);
    tracer.alias(CLIENT, TraceKey::Commit(3));
    tracer.record(at(15), TraceKey::Commit(3), SHARD, Kind::Waits, 0);
    tracer.record(at(16), TraceKey::Commit(3), SHARD, Kind::Waits, 0);
    tracer.record(at(17), TraceKey::Commit(4), SHARD, Kind::Waits, 0);
    let events = tracer.end(CLIENT).expect("somebody looks");
    assert_eq!(
        events,
        [TraceEvent {
            after: Duration::from_micros(5),
            node: ME,
            group: Some(SHARD),
            kind: Kind::Waits,
            number: 0
        }]
    );
    assert!(!tracer.is_on() && !tracer.has(TraceKey::Commit(3)), "nothing is left of it");
}

#[test]
fn entry_is_traced_to_each_disk_until_committed() {
    let mut tracer = Tracer::new(ME);
    tracer.begin(at(0), TraceKey::Proposal(SHARD, 9));
    tracer.record_proposed(at(1), SHARD, Index(5), &[Waiter::None, Waiter::Participant(9)]);
    tracer.record_proposed(at(1), SHARD, Index(6), &[Waiter::None]);
    tracer.record_stored(at(2), SHARD, NodeId(3), Index(4));
    tracer.record_stored(at(3), SHARD, NodeId(3), Index(6));
    tracer.record_stored(at(4), SHARD, NodeId(3), Index(6));
    tracer.record_stored(at(4), GroupId(3), ME, Index(6));
    tracer.record_committed(at(5), SHARD, Index(5));
    tracer.record_stored(at(6), SHARD, ME, Index(6));
    let events = tracer.end(TraceKey::Proposal(SHARD, 9)).expect("somebody looks");
    assert_eq!(kind_names(&events), ["proposed", "stored", "committed"]);
    assert_eq!((events[1].number, events[1].after), (3, Duration::from_micros(3)));
}

#[test]
fn remote_traces_are_bounded_and_expire() {
    let mut tracer = Tracer::new(ME);
    assert!(tracer.begin_remote(at(0), SHARD, span(1)));
    assert!(tracer.begin_remote(at(3), SHARD, span(1)), "asked twice, it begins anew");
    tracer.begin(at(0), CLIENT);
    for id in 2..=REMOTE_TRACES_MAX as u64 {
        assert!(tracer.begin_remote(at(9), SHARD, span(id)));
    }
    assert!(!tracer.begin_remote(at(9), SHARD, span(1000)), "there is an end to it");
    tracer.expire_remote(at(10), Duration::from_micros(5));
    assert!(!tracer.has(TraceKey::Span(SHARD, span(1))) && tracer.has(TraceKey::Span(SHARD, span(2))));
    tracer.expire_remote(at(1000), Duration::from_micros(5));
    assert_eq!(tracer.clients(), [ClientId(7)], "a client of this node waits for the end of its command");
}

#[test]
fn kind_codes_and_names_are_unique() {
    let codes: OrdSet<u8> = Kind::ALL.iter().map(|kind| *kind as u8).collect();
    let names: OrdSet<&str> = Kind::ALL.iter().map(|kind| kind.word()).collect();
    assert_eq!([codes.len(), names.len()], [Kind::ALL.len(); 2]);
}

#[test]
fn lines_are_aligned_and_space_separated() {
    let event = |micros, node, group, kind, number| TraceEvent {
        after: Duration::from_micros(micros),
        node: NodeId(node),
        group,
        kind,
        number,
    };
    let events = [
        event(0, 1, None, Kind::Arrived, 0),
        event(12, 1, Some(SHARD), Kind::Asked, 3),
        event(104, 3, Some(SHARD), Kind::Stored, 3),
    ];
    assert_eq!(
        Trace::lines(&events, ME),
        [
            "   0us  node1  -       arrived  from its client",
            "  12us  node1  shard2  asked    node3, which leads it",
            "+104us  node3  shard2  stored   on the disk of node3",
        ]
    );
    let trace = Trace {
        took_us: 120,
        args: vec!["get".into(), "k\n".into()],
        address: "1.2.3.4:5".into(),
        events: events[1..2].to_vec(),
        ..Trace::default()
    };
    assert_eq!(trace.title(), "get k\\n of 1.2.3.4:5 took 120us");
    assert_eq!(trace.to_string(), "get of 1.2.3.4:5 took 120us: asked shard 2 node 3 at 12us");
}
