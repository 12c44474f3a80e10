use super::{
    ChunkId, ForwardOp, ForwardReply, ForwardRequest, ForwardResult, Heartbeat, Leadership, PeerMessage,
    TxnMessage,
};
use crate::archive::{ArchiveAction, ArchiveError, ArchiveRequest, Extent, Object};
use crate::faults::Fault;
use crate::peer::Health;
use crate::request::Confirmation;
use crate::trace::propagation::SpanId;
use crate::trace::record::{Kind, TraceEvent};
use crate::wire::backup::{
    BackupMessage, EntryRange, HeldGroup, PinnedSnapshot, ReleasedGroup, SnapshotState,
};
use crate::wire::broadcast::{self, BroadcastRequest, BroadcastResponse, BroadcastSerial};
use crate::wire::distance::Distance;
use crate::wire::gather::{GatherRequest, Topic};
use crate::wire::indexes::{BuiltIndexes, IndexProbe, PinAnswer, PinQuestion};
use crate::wire::page::{PageId, PageRequest, PageResult};
use crate::wire::snapshot_lease::{SnapshotLeaseGrant, SnapshotLeaseRequest};
use crate::wire::usage::{DataUsage, MemoryReport, ReplicaUsage};
use base::codec::{Decode, Encode};
use base::text::hex;
use base::{DatabaseId, GroupId, Index, NodeId, ReplicaId, Revision, SessionId, Term, Time, UnixMillis};
use bytes::Bytes;
use catalog::backup::{BackupPlan, Location};
use catalog::member::{Addresses, PeerAddress};
use storage::SnapshotId;

fn chunk_id() -> ChunkId {
    ChunkId { group: GroupId(2), index: Index(9), term: Term(4), number: 1 }
}

fn memory_report() -> MemoryReport {
    let total = DataUsage { bytes: 9, candidates: 8, priority: 6 };
    let databases = [(base::DatabaseId(3), total)].into();
    let replica = ReplicaUsage { leads_in: Some(Term(4)), last_child: Some(GroupId(5)), total, databases };
    MemoryReport {
        capacity_bytes: 7,
        is_capped: true,
        disk_free_bytes: None,
        replicas: [(GroupId(2), replica)].into(),
        cache: Some(super::usage::CacheUsage { fixed_bytes: 1, room_bytes: 2, loaded_bytes_max: 3 }),
    }
}

fn examples() -> Vec<(PeerMessage, &'static str)> {
    let session = SessionId { node: NodeId(3), incarnation: 5 };
    let confirmed = |follows, confirmation, body| {
        PeerMessage::Request(ForwardRequest {
            group: GroupId(2),
            session,
            id: 8,
            watermark: 6,
            follows,
            confirmation,
            body,
        })
    };
    let following = |follows, body| confirmed(follows, Confirmation::ByLeader, body);
    let request = |body| following(None, body);
    let follower =
        base::Acknowledgement { replica: base::ReplicaId { node: NodeId(3), generation: 1 }, term: Term(4) };
    let reply = |result| PeerMessage::Reply(ForwardReply { group: GroupId(2), session, id: 8, result });
    let header = "02000000 03000000 0500000000000000 0800000000000000";
    let leak = |text: String| -> &'static str { Box::leak(text.into_boxed_str()) };
    let slot = base::Slot::new(7).expect("it is one");
    let from = base::database::ScanPosition { slot, hash: 9 };
    let page = PageId { session, id: 8, group: GroupId(2), from };
    let of_page = "03000000 0500000000000000 0800000000000000 02000000 0700 0900000000000000";
    let gather = |topic| GatherRequest { incarnation: 5, id: 8, sent_at: Time::from_nanos(7), topic };
    let of_gather = "0500000000000000 0800000000000000 0700000000000000";
    vec![
        (
            PeerMessage::Raft {
                group: GroupId(2),
                message: raft::Message {
                    from: ReplicaId::new(1, 7),
                    to: ReplicaId::new(2, 8),
                    term: Term(4),
                    body: raft::Body::TimeoutNow,
                },
            },
            "01 02000000 01000000 07000000 02000000 08000000 0400000000000000 0b",
        ),
        (
            PeerMessage::Heartbeat(Heartbeat {
                wall_ms: 0x0102,
                version: 3,
                can_lead: true,
                leads: vec![Leadership { group: GroupId(2), term: Term(4) }],
                removed: false,
                active_peers: vec![NodeId(5)],
            }),
            "02 0201000000000000 03000000 01 01000000 02000000 0400000000000000 00 01000000 05000000",
        ),
        (
            confirmed(
                None,
                Confirmation::ByFollower(follower),
                ForwardOp::Read { after: 7, is_retry: false, is_independent: false, query: Bytes::new() },
            ),
            leak(format!(
                "03 {header} 0600000000000000 05 03000000 01000000 0400000000000000 02 0700000000000000 00 00000000"
            )),
        ),
        (
            confirmed(
                None,
                Confirmation::Waived,
                ForwardOp::Read { after: 7, is_retry: false, is_independent: false, query: Bytes::new() },
            ),
            leak(format!("03 {header} 0600000000000000 06 02 0700000000000000 00 00000000")),
        ),
        (
            following(Some(4), ForwardOp::Write { sequence: 7, is_retry: false, op: Bytes::new() }),
            leak(format!("03 {header} 0600000000000000 04 0400000000000000 01 0700000000000000 00 00000000")),
        ),
        (
            request(ForwardOp::Write { sequence: 7, is_retry: false, op: Bytes::from_static(b"w") }),
            leak(format!("03 {header} 0600000000000000 01 0700000000000000 00 01000000 77")),
        ),
        (
            request(ForwardOp::Read {
                after: 7,
                is_retry: true,
                is_independent: false,
                query: Bytes::from_static(b"r"),
            }),
            leak(format!("03 {header} 0600000000000000 02 0700000000000000 01 01000000 72")),
        ),
        (
            request(ForwardOp::Read {
                after: 7,
                is_retry: false,
                is_independent: true,
                query: Bytes::from_static(b"r"),
            }),
            leak(format!("03 {header} 0600000000000000 03 0700000000000000 00 01000000 72")),
        ),
        (reply(ForwardResult::Done(Bytes::from_static(b"+"))), leak(format!("04 {header} 01 01000000 2b"))),
        (reply(ForwardResult::NotLeader(None)), leak(format!("04 {header} 02 00000000"))),
        (reply(ForwardResult::NotLeader(Some(NodeId(1)))), leak(format!("04 {header} 02 01000000"))),
        (reply(ForwardResult::OutOfOrder), leak(format!("04 {header} 03"))),
        (
            reply(ForwardResult::Rejected(Bytes::from_static(b"-"))),
            leak(format!("04 {header} 04 01000000 2d")),
        ),
        (reply(ForwardResult::Unknown), leak(format!("04 {header} 05"))),
        (PeerMessage::ChunkRequest(chunk_id()), "05 02000000 0900000000000000 0400000000000000 01000000"),
        (
            PeerMessage::Chunk { id: chunk_id(), bytes: Some(Bytes::from_static(b"c")) },
            "06 02000000 0900000000000000 0400000000000000 01000000 01 01000000 63",
        ),
        (
            PeerMessage::Chunk { id: chunk_id(), bytes: None },
            "06 02000000 0900000000000000 0400000000000000 01000000 00",
        ),
        (
            PeerMessage::Removed { group: GroupId(2), replica: ReplicaId::new(1, 7) },
            "07 02000000 01000000 07000000",
        ),
        (
            PeerMessage::CheckMembership { group: GroupId(2), replica: ReplicaId::new(1, 7) },
            "08 02000000 01000000 07000000",
        ),
        (
            PeerMessage::CancelWait { group: GroupId(2), session, id: 8 },
            "0a 02000000 03000000 0500000000000000 0800000000000000",
        ),
        (
            PeerMessage::WaitRetried { group: GroupId(2), session, id: 8 },
            "10 02000000 03000000 0500000000000000 0800000000000000",
        ),
        (PeerMessage::WantCommitNotify, "16"),
        (PeerMessage::Majority(2), "18 02000000"),
        (
            PeerMessage::Located(PeerAddress { node: NodeId(2), address: "p".into() }),
            "1c 02000000 01000000 70",
        ),
        (PeerMessage::Health(Health { disk_full: true, memory_free: None }), "1d 01 00"),
        (PeerMessage::Health(Health { disk_full: false, memory_free: Some(5) }), "1d 00 01 0500000000000000"),
        (
            PeerMessage::AddressChanged(Addresses { peer: "p".into(), ..Addresses::default() }),
            "19 00000000 01000000 70 00000000",
        ),
        (
            PeerMessage::LeaseSnapshot(SnapshotLeaseRequest {
                group: GroupId(2),
                export_id: 8,
                barrier: None,
            }),
            "1a 02000000 0800000000000000 00",
        ),
        (
            PeerMessage::SnapshotLeased(
                SnapshotLeaseRequest { group: GroupId(2), export_id: 8, barrier: None },
                SnapshotLeaseGrant {
                    snapshot: storage::SnapshotId { index: Index(9), term: Term(4) },
                    chunks: 3,
                    fields_expire: true,
                },
            ),
            "1b 02000000 0800000000000000 00 0900000000000000 0400000000000000 03000000 01",
        ),
        (
            PeerMessage::Broadcast {
                serial: Some(BroadcastSerial { incarnation: 6, number: 7 }),
                id: 8,
                request: BroadcastRequest::Names { kind: broadcast::Kind::Pattern, pattern: None },
            },
            "17 0600000000000000 0700000000000000 0800000000000000 02 02 00",
        ),
        (PeerMessage::Wakeup { session, id: 8 }, "0b 03000000 0500000000000000 0800000000000000"),
        (
            PeerMessage::Broadcast {
                serial: None,
                id: 8,
                request: BroadcastRequest::Publish {
                    sharded: true,
                    channel: Bytes::from_static(b"c"),
                    message: Bytes::from_static(b"m"),
                },
            },
            "0c 0800000000000000 01 01 01000000 63 01000000 6d",
        ),
        (
            PeerMessage::Broadcast {
                serial: None,
                id: 8,
                request: BroadcastRequest::Names {
                    kind: broadcast::Kind::Pattern,
                    pattern: Some(Bytes::from_static(b"*")),
                },
            },
            "0c 0800000000000000 02 02 01 01000000 2a",
        ),
        (
            PeerMessage::Broadcast {
                serial: None,
                id: 8,
                request: BroadcastRequest::Counts {
                    kind: broadcast::Kind::Channel,
                    names: vec![Bytes::from_static(b"c")],
                },
            },
            "0c 0800000000000000 03 01 01000000 01000000 63",
        ),
        (
            PeerMessage::Broadcast {
                serial: None,
                id: 8,
                request: BroadcastRequest::CatalogApplied(base::Index(9)),
            },
            "0c 0800000000000000 04 0900000000000000",
        ),
        (
            PeerMessage::BroadcastReply {
                id: 8,
                response: BroadcastResponse { names: vec![Bytes::from_static(b"n")], counts: vec![7] },
            },
            "0d 0800000000000000 01000000 01000000 6e 01000000 0700000000000000",
        ),
        (
            PeerMessage::Txn(TxnMessage::Request {
                to: GroupId(2),
                request: twophase::Request {
                    from: twophase::Requester::Coordinator(session),
                    body: twophase::RequestBody::RaiseWatermark { wanted: twophase::Timestamp(6) },
                },
            }),
            "0e 02000000 01 03000000 0500000000000000 05 0600000000000000",
        ),
        (
            PeerMessage::Txn(TxnMessage::Reply {
                to: twophase::Requester::Shard(GroupId(3)),
                reply: twophase::Reply {
                    from: GroupId(2),
                    body: twophase::ReplyBody::Watermark { watermark: twophase::Timestamp(6) },
                },
            }),
            "0f 02 03000000 02000000 04 0600000000000000",
        ),
        (
            PeerMessage::Gossip(gossip::Message::Broadcast(gossip::message::Broadcast::Prune {
                origins: vec![NodeId(3)],
            })),
            "15 01 14 01000000 03000000",
        ),
        (
            PeerMessage::PageRequest(PageRequest {
                page,
                database: DatabaseId(1),
                library: Bytes::from_static(b"l"),
                function: "f".into(),
                arguments: vec![Bytes::from_static(b"a")],
            }),
            leak(format!("13 {of_page} 0100000000000000 01000000 6c 01000000 66 01000000 01000000 61")),
        ),
        (
            PeerMessage::PageReply {
                name: page,
                outcome: PageResult::Done { value: Bytes::from_static(b"v"), next: Some(page.from) },
            },
            leak(format!("14 {of_page} 01 01000000 76 01 0700 0900000000000000")),
        ),
        (
            PeerMessage::PageReply { name: page, outcome: PageResult::Failed(Bytes::from_static(b"-")) },
            leak(format!("14 {of_page} 02 01000000 2d")),
        ),
        (PeerMessage::PageReply { name: page, outcome: PageResult::Retry }, leak(format!("14 {of_page} 03"))),
        (
            PeerMessage::TraceStart { group: GroupId(2), span: SpanId::Request { session, id: 8 } },
            "11 02000000 01 03000000 0500000000000000 0800000000000000",
        ),
        (
            PeerMessage::TraceEvents {
                group: GroupId(2),
                span: SpanId::Read(twophase::ReadId { session, sequence: 8 }),
                events: vec![TraceEvent {
                    after: base::Duration::from_micros(1),
                    node: NodeId::NONE,
                    group: None,
                    kind: Kind::Stored,
                    number: 3,
                }],
            },
            "12 02000000 03 03000000 0500000000000000 0800000000000000 01000000 e803000000000000 06 0300000000000000",
        ),
        (
            PeerMessage::TraceEvents {
                group: GroupId(2),
                span: SpanId::Run { session, sequence: 8 },
                events: vec![TraceEvent {
                    after: base::Duration::from_micros(1),
                    node: NodeId(4),
                    group: Some(GroupId(7)),
                    kind: Kind::Stored,
                    number: 3,
                }],
            },
            "12 02000000 04 03000000 0500000000000000 0800000000000000 01000000 e803000000000000 06 0300000000000000 04000000 07000000",
        ),
        (PeerMessage::Ping(Time::from_nanos(7)), "1e 0700000000000000"),
        (PeerMessage::NotServing, "25"),
        (PeerMessage::MemberRemoved, "31"),
        (
            PeerMessage::IndexProbe(IndexProbe { group: GroupId(2), applied_min: Index(7) }),
            "33 02000000 0700000000000000",
        ),
        (
            PeerMessage::BuiltIndexes(BuiltIndexes { group: GroupId(2), ids: vec![7] }),
            "34 02000000 01000000 0700000000000000",
        ),
        (
            PeerMessage::PinQuestion(PinQuestion { group: GroupId(2), id: 7, question: "q".into() }),
            "35 02000000 0700000000000000 01000000 71",
        ),
        (
            PeerMessage::PinAnswer(PinAnswer { id: 7, has_pin: true, answer: "a".into() }),
            "36 0700000000000000 01 01000000 61",
        ),
        (
            PeerMessage::Distances(vec![Distance { node: NodeId(2), round_trip_us: 7 }]),
            "37 01000000 02000000 07000000",
        ),
        (
            PeerMessage::Memory(Box::new(memory_report())),
            "32 0700000000000000 01 00 01000000 02000000 01 0400000000000000 01 05000000 \
             0900000000000000 0800000000000000 06000000 \
             01000000 0300000000000000 0900000000000000 0800000000000000 06000000 \
             01 0100000000000000 0200000000000000 0300000000000000",
        ),
        (
            PeerMessage::Digests(super::digests::Digests {
                id: 1,
                page: keyspace::DigestPage {
                    keys: vec![keyspace::KeyDigest { at: Default::default(), name: "k".into(), digest: 2 }],
                    next: None,
                },
            }),
            "2b 0100000000000000 00 01000000 0000000000000000 0000 0000000000000000 01000000 6b 0200000000000000",
        ),
        (
            PeerMessage::Faults(vec![Fault::Slow, Fault::Unheard(NodeId(2))]),
            "29 02000000 03 00000000 04 02000000",
        ),
        (
            PeerMessage::ReadStarted {
                group: GroupId(1),
                session: SessionId { node: NodeId(2), incarnation: 3 },
                id: 4,
            },
            "2a 01000000 02000000 0300000000000000 0400000000000000",
        ),
        (PeerMessage::Pong(Time::from_nanos(7)), "1f 0700000000000000"),
        (PeerMessage::Gather(gather(Topic::Status)), leak(format!("20 {of_gather} 01"))),
        (
            PeerMessage::Gather(gather(Topic::History { since_ms: 9 })),
            leak(format!("20 {of_gather} 02 0900000000000000")),
        ),
        (PeerMessage::Gather(gather(Topic::Transactions)), leak(format!("20 {of_gather} 03"))),
        (
            PeerMessage::ClientCommand {
                request: gather(Topic::Clients),
                args: vec![Bytes::from_static(b"id")],
            },
            leak(format!("28 {of_gather} 05 01000000 02000000 6964")),
        ),
        (PeerMessage::Gather(gather(Topic::Keys)), leak(format!("20 {of_gather} 06"))),
        (PeerMessage::Gather(gather(Topic::SlowLog)), leak(format!("20 {of_gather} 04"))),
        (
            PeerMessage::GatherReply { request: gather(Topic::Clients), report: Bytes::from_static(b"[]") },
            leak(format!("21 {of_gather} 05 02000000 5b5d")),
        ),
    ]
}

fn backup_examples() -> impl Iterator<Item = (PeerMessage, &'static str)> {
    let (barrier, group, id) = (7, GroupId(2), SnapshotId { index: Index(9), term: Term(4) });
    let of_snapshot = "02000000 0900000000000000 0400000000000000";
    let held = HeldGroup {
        group,
        applied: id,
        revision: Revision(10),
        bytes: 11,
        can_snapshot: true,
        prepared: vec![],
    };
    let released = ReleasedGroup { group, applied: Index(9), committed: vec![] };
    let pinned = |state| PinnedSnapshot { group, id, state };
    let states = [SnapshotState::Complete { chunks: 1, bytes: 3 }, SnapshotState::Gone];
    let range = |entries| vec![EntryRange { group, first: Index(9), entries }];
    let location = Location { url: "/b".into(), options: [("k".into(), "v".into())].into() };
    let plan = BackupPlan { id: 7, location: location.clone(), full_every_ms: 1, keep_ms: 2 };
    let seven = "0700000000000000";
    let relay = |action, golden: &str| {
        let request = ArchiveRequest { id: 7, location: location.clone(), action };
        (
            BackupMessage::Relay(request),
            format!("0c {seven} 02000000 2f62 01000000 010000006b 0100000076 {golden}"),
        )
    };
    let object = Some(Object { name: "o".into(), pieces: vec!["p".into()] });
    let extent = Extent { series: "s".into(), full_at: None, segments: 7 };
    [
        (BackupMessage::Hold { barrier, snapshots: true, local: false }, format!("01 {seven} 01 00")),
        (
            BackupMessage::Held { barrier, groups: vec![held] },
            format!("02 {seven} 01000000 {of_snapshot} 0a00000000000000 0b00000000000000 01 00000000"),
        ),
        (BackupMessage::Release { barrier, in_doubt: vec![] }, format!("03 {seven} 00000000")),
        (
            BackupMessage::Released { barrier, groups: vec![released] },
            format!("04 {seven} 01000000 02000000 0900000000000000 00000000"),
        ),
        (BackupMessage::Abort(barrier), format!("05 {seven}")),
        (BackupMessage::Pin(vec![pinned(SnapshotState::Writing)]), format!("06 01000000 {of_snapshot} 01")),
        (
            BackupMessage::Pinned(states.map(pinned).into()),
            format!("07 02000000 {of_snapshot} 02 01000000 0300000000000000 {of_snapshot} 03"),
        ),
        (BackupMessage::Fetch(range(None)), "08 01000000 02000000 0900000000000000 00".into()),
        (
            BackupMessage::Fetched(range(Some(vec![]))),
            "09 01000000 02000000 0900000000000000 01 00000000".into(),
        ),
        (
            BackupMessage::Check(plan),
            format!(
                "0a {seven} 02000000 2f62 01000000 010000006b 0100000076 0100000000000000 0200000000000000"
            ),
        ),
        (BackupMessage::Checked(7, Some("e".into())), format!("0b {seven} 01 0100000065")),
        relay(ArchiveAction::Create("n".into()), "01 010000006e"),
        relay(ArchiveAction::Expect("n".into()), "02 010000006e"),
        relay(
            ArchiveAction::Append { after: "n".into(), object },
            "03 010000006e 01 010000006f 01000000 0100000070",
        ),
        relay(ArchiveAction::Audit(extent), &format!("04 0100000073 00 {seven}")),
        relay(
            ArchiveAction::Prune { cluster: 7, cutoff: UnixMillis(7) },
            &format!("05 {seven} 0000000000000000 {seven}"),
        ),
        (
            BackupMessage::Relayed(7, Some(ArchiveError::Missing("e".into()))),
            format!("0d {seven} 01 01 0100000065"),
        ),
    ]
    .into_iter()
    .map(|(message, golden)| (PeerMessage::Backup(Box::new(message)), &*format!("27 {golden}").leak()))
}

#[test]
fn load_encoding_is_stable() {
    use super::load::{LedShard, Load};
    let shards =
        vec![LedShard { shard: GroupId(6), bytes: 7, rate: 8, is_settled: true, cut: base::Slot::new(9) }];
    let load =
        Load { epoch: 1, capacity_bytes: 2, used_bytes: 3, cpu_permille: 4, accesses: vec![5], shards };
    let message = PeerMessage::Load(Box::new(load));
    let golden = "2d 0100000000000000 0200000000000000 0300000000000000 04000000 01000000 05000000 \
        01000000 06000000 0700000000000000 08000000 01 01 0900";
    assert_eq!(hex(&message.to_bytes()), golden.replace(' ', ""));
    assert_eq!(PeerMessage::from_bytes(message.to_bytes()), Ok(message));
}

#[test]
fn relay_encodings_are_stable() {
    use super::relay::{Batch, Fetch, Position, RelayMessage};
    let ms = base::Duration::from_millis;
    let position = Position {
        id: 1,
        incarnation: 2,
        age: ms(3),
        last: 4,
        newest: [(5, ms(6)), (7, ms(8))],
        has_ended: true,
        silent_since: None,
    };
    let of_position: String =
        (1..=8).map(|number| format!("0{number}00000000000000")).chain(["01".into()]).collect();
    let fetch = Fetch { origin: NodeId(2), id: Some(1), after: 3, asked_at: base::Time::from_nanos(4) };
    let of_fetch = "02000000 01 0100000000000000 0300000000000000 0400000000000000";
    let messages =
        [BroadcastRequest::EventsLost, BroadcastRequest::End].map(|message| message.to_bytes()).into();
    let batch = Batch { fetch, position, confirmed_ago: ms(9), messages };
    let relay = |message| PeerMessage::Relay(Box::new(message));
    for (message, golden) in [
        (relay(RelayMessage::Position(position)), format!("2f 01 {of_position}")),
        (
            relay(RelayMessage::Position(Position { silent_since: Some(1), ..position })),
            format!("2f 01 {} 03 0100000000000000", &of_position[..128]),
        ),
        (relay(RelayMessage::Fetch(fetch)), format!("2f 02 {of_fetch}")),
        (
            relay(RelayMessage::Batch(batch)),
            format!("2f 03 {of_fetch} {of_position} 0900000000000000 02000000 01000000 06 01000000 07"),
        ),
        (PeerMessage::SentinelPort(26379), "30 0b67".into()),
    ] {
        assert_eq!(hex(&message.to_bytes()), golden.replace(' ', ""));
        assert_eq!(PeerMessage::from_bytes(message.to_bytes()), Ok(message));
    }
}

#[test]
fn split_message_encodings_are_stable() {
    use super::split::{SplitMessage, SplitStep};
    let open = Decode::from_bytes(Bytes::from_static(b"\x01\0\0\0\x03\0\0\0\x02\x01\xff\x3f")).unwrap();
    for (step, golden) in [
        (SplitStep::Hold(open), "01 01000000 03000000 0201 ff3f"),
        (SplitStep::Drained, "02"),
        (SplitStep::Busy, "03"),
        (SplitStep::Release, "04"),
    ] {
        let message = PeerMessage::Split(SplitMessage { attempt: 7, step });
        assert_eq!(hex(&message.to_bytes()), format!("2c 0700000000000000 {golden}").replace(' ', ""));
        assert_eq!(PeerMessage::from_bytes(message.to_bytes()), Ok(message));
    }
}

#[test]
fn message_encodings_are_stable() {
    for (message, golden) in examples().into_iter().chain(backup_examples()) {
        assert_eq!(hex(&message.to_bytes()), golden.replace(' ', ""), "{message:?}");
    }
}

#[test]
fn messages_round_trip() {
    for (message, _) in examples() {
        assert_eq!(PeerMessage::from_bytes(message.to_bytes()), Ok(message));
    }
}

#[test]
fn malformed_frames_are_rejected_without_panic() {
    let mut rng = base::Rng::new(2);
    for (message, _) in examples() {
        let bytes = message.to_bytes();
        for end in 0..bytes.len() {
            assert!(PeerMessage::from_bytes(bytes.slice(..end)).is_err(), "{message:?} cut at {end}");
        }
        for _ in 0..2_000 {
            let mut broken = bytes.to_vec();
            let at = rng.below(broken.len() as u64) as usize;
            broken[at] = rng.next_u64() as u8;
            let _ = PeerMessage::from_bytes(broken.into());
        }
    }
}

#[test]
fn read_value_and_heartbeat_encodings_are_stable() {
    use super::heartbeats::RaftHeartbeats;
    use super::reads::{Delegation, Grant, Point, ReadMessage, RequestId};
    use super::values::{ValueMessage, ValueRequest};
    let (id, group, part) = (RequestId { incarnation: 1, number: 2 }, GroupId(3), Bytes::from("a"));
    let point = Point {
        index: Index(5),
        term: Term(6),
        time: base::UnixMillis(7),
        is_time_current: true,
        has_woken: false,
    };
    let access = keyspace::usage::Access { database: base::DatabaseId(4), key: part.clone(), frequency: 5 };
    let heartbeat = |group, body| {
        let [from, to] = [1, 2].map(|node| ReplicaId { node: NodeId(node), generation: 9 });
        (GroupId(group), raft::Message { from, to, term: Term(6), body })
    };
    let sent = base::Time::from_nanos(7);
    let batch = RaftHeartbeats(vec![
        heartbeat(0, raft::Body::Heartbeat { commit: Index(5), sent, round: 0 }),
        heartbeat(1, raft::Body::Heartbeat { commit: Index(5), sent, round: 0 }),
        heartbeat(3, raft::Body::HeartbeatReply { sent, round: 4 }),
        heartbeat(3, raft::Body::Promise { sent, duration: base::Duration::from_nanos(8) }),
    ]);
    for (message, golden) in [
        (
            PeerMessage::RaftHeartbeats(batch),
            "39 14000000 e607 05 06 09 09 07 01 02  00  1b 03 00 04 01  1b 03 08 00 02",
        ),
        (
            PeerMessage::Value(ValueMessage::Request(ValueRequest {
                id: 1,
                group,
                database: access.database,
                key: part.clone(),
                checksum: 5,
            })),
            "3a 01 0100000000000000 03000000 0400000000000000 01000000 61 0500000000000000",
        ),
        (
            PeerMessage::Value(ValueMessage::Reply(1, Some(part.clone()))),
            "3a 02 0100000000000000 01 01000000 61",
        ),
        (
            PeerMessage::Value(ValueMessage::SnapshotRequest(group, Index(5))),
            "3a 03 03000000 0500000000000000",
        ),
        (ReadMessage::GrantRequest(id, vec![group]).into(), "38 01 ID 01000000 03000000"),
        (ReadMessage::AcknowledgingRequest(id, vec![(group, None)]).into(), "38 06 ID 01000000 03000000 00"),
        (
            ReadMessage::Grant(Grant { id, catalog: Index(4), points: vec![(group, Some(point))] }).into(),
            "38 02 ID 0400000000000000 01000000 03000000 01 0500000000000000 0600000000000000 0700000000000000 01 00",
        ),
        (
            ReadMessage::Accesses(group, vec![access]).into(),
            "38 03 03000000 01000000 0400000000000000 01000000 61 05",
        ),
        (
            ReadMessage::Delegation(Delegation { id, is_costly: true, parts: vec![(group, part.clone())] })
                .into(),
            "38 04 ID 01 01000000 03000000 01000000 61",
        ),
        (
            ReadMessage::DelegationReply(id, Some(vec![(group, part)])).into(),
            "38 05 ID 01 01000000 03000000 01000000 61",
        ),
    ] {
        let encoded = hex(&message.to_bytes());
        assert_eq!(encoded, golden.replace("ID", "0100000000000000 0200000000000000").replace(' ', ""));
        assert_eq!(PeerMessage::from_bytes(message.to_bytes()), Ok(message));
    }
}
