//! A two-phase commit participant and coordinator under arbitrary peer messages: they never panic, and the
//! transaction table keeps its invariants. A table from a snapshot decodes only if it is valid.
#![no_main]

use base::codec::{Decode, Encode};
use base::{Core, DatabaseId, Duration, GroupId, NodeId, OrdMap, Outbox, SessionId, Time, UnixMillis};
use bytes::Bytes;
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use std::collections::VecDeque;
use twophase::participant::{self, Participant};
use twophase::{
    Coordinator, CoordinatorConfig, Lock, Locks, Mode, Operation, Part, ParticipantConfig, Reply, Request,
    Shard, TxId, TxnTable, coordinator,
};

#[derive(Arbitrary, Debug)]
enum Step<'a> {
    Request(&'a [u8]),
    Reply(&'a [u8]),
    /// The local coordinator starts a transaction, and exchanges messages with the local participant.
    Begin {
        key: u8,
        shards: u8,
    },
    Read {
        key: u8,
    },
    Operation(&'a [u8]),
    Table(&'a [u8]),
    Apply(u8),
    NotProposed,
    Pass,
    Lead(bool),
    Wait(u16),
}

/// A trivial shard without data.
struct Counter;

impl Shard for Counter {
    type Undo = u64;

    fn version(&self, _: DatabaseId, key: &[u8]) -> base::Revision {
        base::Revision(u64::from(key.first().copied().unwrap_or(0) % 2))
    }

    fn is_evicted(&self, session: SessionId) -> bool {
        session.incarnation == 7
    }

    fn execute(&mut self, id: TxId, operations: &Bytes) -> Result<(Bytes, u64), Bytes> {
        if operations.first() == Some(&0) { Err(Bytes::new()) } else { Ok((operations.clone(), id.sequence)) }
    }

    fn commit(&mut self, _: u64) {}

    fn revert(&mut self, _: u64) {}
}

struct World {
    now: Time,
    table: TxnTable<u64>,
    participant: Participant,
    coordinator: Coordinator,
    proposed: VecDeque<(u64, Operation)>,
    barriers: VecDeque<u64>,
    ticket: u64,
}

const OWN: GroupId = GroupId(1);

impl World {
    fn shard(&mut self, input: participant::Input) {
        let mut out = Outbox::new();
        self.participant.step(self.now, &self.table, input, &mut out);
        self.participant.flush(self.now, &self.table, &mut out);
        self.participant.check(&self.table);
        for effect in out.drain() {
            match effect {
                participant::Effect::Propose { token, operation } => {
                    self.proposed.push_back((token, operation))
                }
                participant::Effect::Barrier { token } => self.barriers.push_back(token),
                participant::Effect::Reply { reply, .. } => self.client(coordinator::Input::Reply(reply)),
                participant::Effect::Request { .. }
                | participant::Effect::Serve { .. }
                | participant::Effect::Validate { .. }
                | participant::Effect::LocksReleased => {}
            }
        }
    }

    fn client(&mut self, input: coordinator::Input) {
        let mut out = Outbox::new();
        self.coordinator.step(self.now, input, &mut out);
        self.coordinator.flush(self.now, &mut out);
        self.coordinator.check();
        let requests: Vec<Request> = out
            .drain()
            .filter_map(|effect| match effect {
                coordinator::Effect::Request { to, request } if to == OWN => Some(request),
                _ => None,
            })
            .collect();
        for request in requests {
            self.shard(participant::Input::Request(request));
        }
    }

    fn part(key: u8, mode: Mode) -> Part {
        let lock = Lock { database: DatabaseId(1), key: Some(Bytes::copy_from_slice(&[key % 4])), mode };
        Part { locks: Locks::new([lock]), operations: Bytes::copy_from_slice(&[key]), ..Part::default() }
    }

    fn step(&mut self, step: Step<'_>) {
        let deadline = self.now + Duration::from_millis(5_000);
        match step {
            Step::Request(bytes) => {
                if let Ok(request) = Request::from_bytes(Bytes::copy_from_slice(bytes)) {
                    self.shard(participant::Input::Request(request));
                }
            }
            Step::Reply(bytes) => {
                if let Ok(reply) = Reply::from_bytes(Bytes::copy_from_slice(bytes)) {
                    self.shard(participant::Input::Reply(reply.clone()));
                    self.client(coordinator::Input::Reply(reply));
                }
            }
            Step::Begin { key, shards } => {
                self.ticket += 1;
                let groups = (1..=u32::from(shards % 3) + 1).map(GroupId);
                let parts = groups.map(|group| (group, Self::part(key, Mode::Exclusive))).collect();
                self.client(coordinator::Input::Begin {
                    ticket: self.ticket,
                    parts,
                    deadline,
                    persistent: false,
                });
            }
            Step::Read { key } => {
                self.ticket += 1;
                let parts = OrdMap::from([(OWN, Self::part(key, Mode::Shared))]);
                self.client(coordinator::Input::Read {
                    ticket: self.ticket,
                    parts,
                    is_costly: self.ticket % 2 == 0,
                    can_validate: true,
                    deadline,
                });
            }
            Step::Operation(bytes) => {
                if let Ok(operation) = Operation::from_bytes(Bytes::copy_from_slice(bytes)) {
                    let mut table = self.table.clone();
                    table.apply(operation, &mut Counter);
                    table.check();
                }
            }
            Step::Table(bytes) => {
                if let Ok(table) = TxnTable::<u64>::from_bytes(Bytes::copy_from_slice(bytes)) {
                    table.check();
                    let again =
                        TxnTable::<u64>::from_bytes(table.to_bytes()).expect("what was written reads back");
                    assert_eq!(again.to_bytes(), table.to_bytes());
                }
            }
            Step::Apply(count) => {
                for _ in 0..=count % 4 {
                    let Some((token, operation)) = self.proposed.pop_front() else { return };
                    let status = self.table.apply(operation, &mut Counter);
                    self.shard(participant::Input::Applied { token, status });
                }
            }
            Step::NotProposed => {
                if let Some((token, _)) = self.proposed.pop_back() {
                    self.shard(participant::Input::NotProposed { token });
                }
            }
            Step::Pass => {
                if let Some(token) = self.barriers.pop_front() {
                    let lease_until = Some(self.now + Duration::from_millis(50));
                    self.shard(participant::Input::BarrierPassed {
                        token,
                        window: lease_until.map(participant::Window::Leased),
                    });
                }
            }
            Step::Lead(leads) => {
                self.proposed.clear();
                self.barriers.clear();
                self.shard(if leads {
                    participant::Input::BecameLeader
                } else {
                    participant::Input::LostLeadership
                });
            }
            Step::Wait(ms) => {
                self.now = self.now + Duration::from_millis(u64::from(ms % 4_000));
                let wall = UnixMillis(1_000_000 + self.now.as_nanos() / 1_000_000);
                self.shard(participant::Input::WallClock(wall));
                self.client(coordinator::Input::WallClock(wall));
            }
        }
    }
}

fuzz_target!(|steps: Vec<Step<'_>>| {
    let session = SessionId { node: NodeId(1), incarnation: 1 };
    let mut world = World {
        now: Time::from_millis(1),
        table: TxnTable::default(),
        participant: Participant::new(ParticipantConfig::new(OWN)),
        coordinator: Coordinator::new(CoordinatorConfig::new(session)),
        proposed: VecDeque::new(),
        barriers: VecDeque::new(),
        ticket: 0,
    };
    world.step(Step::Wait(1));
    world.step(Step::Lead(true));
    for step in steps {
        world.step(step);
    }
});
