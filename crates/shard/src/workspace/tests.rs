//! Compares commands run in workspaces with the same commands on a single shard: replies, state and events
//! must be equal.

use super::needs::{Needs, Question, Supplies};
use super::{Halt, Layout, OwnedInvocation, Workspace};
use crate::op::{
    BatchWriter, FetchKey, FetchLevel, Invocation, Op, Transaction, WriteSet, decode_op, seed_of,
};
use crate::state_machine::{ApplyResult, State, StateMachine};
use crate::workspace::read_set;
use base::database::EventClasses;
use base::{DatabaseId, GroupId, OrdSet, Revision, Rng, UnixMillis, slot_of};
use bytes::Bytes;
use keyspace::{Encodings, Keyspace};
use resp::Protocol;
use routing::SlotMap;

const HASH_KEY: [u64; 2] = [3, 4];

const SELECTED: DatabaseId = DatabaseId(1);

const OTHER: DatabaseId = DatabaseId(2);

/// Shard state machines without a node.
struct Shards {
    slots: SlotMap,
    machines: Vec<StateMachine>,
    now: UnixMillis,
    /// Whether fetched values are serialized, as from other nodes.
    are_remote: bool,
    /// Whether all values count as large, so that commands travel to them.
    are_large: bool,
    /// The number of commands that have, and the size of the largest query.
    evaluations: usize,
    query_bytes_max: usize,
    /// The names of the actions produced so far.
    actions: OrdSet<String>,
}

/// An event as it is compared: database, name and key.
type EventKey = (DatabaseId, String, Vec<u8>);

impl Shards {
    fn new(count: u32) -> Self {
        let machine = |_| {
            let mut machine = StateMachine::new(State::Shard(Keyspace::new(HASH_KEY)));
            machine.keyspace_mut().expect("it is a shard").listen(EventClasses(u32::MAX));
            machine
        };
        let machines = (0..count).map(machine).collect();
        let (slots, now) = (SlotMap::even(1, count), UnixMillis(1_000_000));
        Self {
            slots,
            machines,
            now,
            are_remote: false,
            are_large: false,
            evaluations: 0,
            query_bytes_max: 0,
            actions: OrdSet::new(),
        }
    }

    fn layout(&self) -> Layout {
        Layout {
            hash_key: HASH_KEY,
            slots: self.slots.clone(),
            encodings: Encodings::default(),
            event_classes: EventClasses::EVERY,
            write_bytes_max: 1 << 20,
            round_trip_bytes: 0,
            small_bytes_max: if self.are_large { 0 } else { u32::MAX },
            peeked_bytes_max: None,
            inline_bytes_max: u64::MAX,
            keys_max: usize::MAX,
            allowance: None,
            reads_ahead: true,
            reads_in_place: false,
            predicts_sequences: false,
            can_ask: true,
            records_bits: false,
            locked_hashes: Default::default(),
            field_checks: super::FieldChecks::All,
        }
    }

    /// Applies an operation at a shard and returns its reply.
    fn apply(&mut self, group: GroupId, op: &Op<'_>, seed: u64) -> Vec<u8> {
        let now = self.now;
        let machine = &mut self.machines[group.0 as usize - 1];
        let mut batch = BatchWriter::default();
        batch.push(None, op);
        let mut result = Vec::new();
        let index = machine.applied.next();
        let applied = machine.apply(index, &batch.finish(now, seed), |_, _, _, outcome| match outcome {
            ApplyResult::Done(reply) => result = reply.to_vec(),
            outcome => panic!("{outcome:?}"),
        });
        assert_eq!(applied, Ok(()));
        result
    }

    fn fetch(&mut self, workspace: &mut Workspace, wanted: &[(DatabaseId, Bytes, FetchLevel)]) {
        let now = self.now;
        for wanted_key in wanted {
            let (database, key, level) = wanted_key;
            let machine = &mut self.machines[self.slots.group_of_key(key).0 as usize - 1];
            let result = machine.fetch(&[FetchKey { database: *database, key, level: *level }], now);
            let mut result = result.expect("it is small");
            if self.are_remote {
                let written = Bytes::from(result.encode().expect("it is small"));
                result = read_set::decode(&written, [wanted_key]).expect("it is an answer");
            }
            assert_eq!(workspace.supply(Supplies { keys: result.keys, answers: Vec::new() }), Ok(()));
        }
    }

    fn supply(&mut self, workspace: &mut Workspace, needs: Needs) {
        let keys: Vec<_> =
            needs.keys.into_iter().map(|((database, key), level)| (database, key, level)).collect();
        self.fetch(workspace, &keys);
        for question in needs.questions {
            let Question::Shard(group, query) = &question else { panic!("{question:?}") };
            let Ok(Op::Evaluate(evaluation)) = decode_op(&mut &query[..]) else { panic!("{question:?}") };
            let machine = &mut self.machines[group.0 as usize - 1];
            let input =
                crate::state_machine::ReadInput { time: self.now, seed: 0, allowance: None, shards: 1 };
            let answer = machine.evaluate(&evaluation, input, Encodings::default(), EventClasses::EVERY);
            self.evaluations += 1;
            self.query_bytes_max = self.query_bytes_max.max(query.len());
            assert_eq!(
                workspace
                    .supply(Supplies { keys: Vec::new(), answers: vec![(question.clone(), answer.into())] }),
                Ok(())
            );
        }
    }

    /// Runs commands in a workspace. When one lacks something, they continue with it if `resumes` and that
    /// is possible, and start again otherwise.
    fn execute(
        &mut self,
        requests: &[OwnedInvocation],
        seed: u64,
        resumes: bool,
    ) -> (Workspace, Vec<Vec<u8>>) {
        let mut workspace = Workspace::new(self.layout(), seed);
        'again: for _ in 0..100 {
            workspace.begin(self.now).expect("all are values");
            let mut replies = Vec::new();
            while let Some(request) = requests.get(replies.len()) {
                match run(&mut workspace, request) {
                    Ok(reply) => replies.push(reply),
                    Err(Halt::Missing(needs)) => {
                        self.supply(&mut workspace, needs);
                        if !resumes || workspace.is_spoiled() {
                            continue 'again;
                        }
                    }
                    Err(halt) => panic!("{request:?}: {halt:?}"),
                }
            }
            return (workspace, replies);
        }
        panic!("{requests:?} keep lacking something");
    }

    /// Executes commands, and applies their write sets.
    fn run(&mut self, requests: &[OwnedInvocation], seed: u64, resumes: bool) -> Vec<Vec<u8>> {
        let (workspace, replies) = self.execute(requests, seed, resumes);
        for (group, part) in workspace.sub_transactions() {
            for mutation in part.transaction().write_set.iter().flat_map(WriteSet::mutations) {
                let action = format!("{:?}", mutation.action);
                self.actions.extend(action.split([' ', '(']).next().map(str::to_owned));
            }
            let outcome = self.apply(group, &Op::Transaction(part.transaction()), 1);
            assert_eq!(outcome, [1], "nothing has changed meanwhile");
        }
        replies
    }

    fn take_events(&mut self) -> Vec<EventKey> {
        let shards = self.machines.iter_mut().filter_map(StateMachine::keyspace_mut);
        let mut events: Vec<EventKey> = shards
            .flat_map(Keyspace::take_events)
            .map(|event| (event.database, event.event.into_owned(), event.key.into_vec()))
            .collect();
        // Events of different shards have no order.
        events.sort();
        events
    }

    /// A key's serialized value and expiry.
    fn value(&mut self, database: DatabaseId, key: &[u8]) -> Option<(Vec<u8>, Option<UnixMillis>)> {
        let now = self.now;
        let machine = &mut self.machines[self.slots.group_of_key(key).0 as usize - 1];
        let view = machine.keyspace_mut().expect("it is a shard").database(database, now);
        use base::database::Database;
        Some((view.value(key)?, view.expires_at(key)?))
    }

    fn check(&self) {
        self.machines.iter().filter_map(StateMachine::keyspace).for_each(Keyspace::check);
    }
}

fn run(workspace: &mut Workspace, request: &OwnedInvocation) -> Result<Vec<u8>, Halt> {
    let mut reply = Vec::new();
    workspace.run(&request.invocation(), false, None, &mut reply).map(|()| reply)
}

fn request(args: &str, protocol: Protocol) -> OwnedInvocation {
    let args: Vec<Bytes> = args.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let all: Vec<&[u8]> = args.iter().map(|word| &word[..]).collect();
    let spec = command::resolve(&all).unwrap_or_else(|error| panic!("{args:?}: {error}"));
    let target = spec.target(&all).ok().flatten().map(|index| if index.0 == 0 { SELECTED } else { OTHER });
    let target = target.filter(|target| *target != SELECTED);
    OwnedInvocation {
        spec,
        database: SELECTED,
        target,
        epoch: base::MappingEpoch::FIRST,
        protocol,
        dialect: command::Dialect::LATEST,
        args,
    }
}

/// Request templates: K stands for a key, V for a value, N for a number, F for a field or a member, T for a
/// stream id.
const WRITES: &str = "SET K V;SET K V EX 5;SET K V KEEPTTL;SET K V GET;SET K N;SETNX K V;MSET K V K V;MSETNX K V K V;GETSET K V;GETDEL K;\
GETEX K PX 700;APPEND K V;SETRANGE K N V;INCR K;INCRBYFLOAT K 1.5;SETBIT K N 1;BITOP XOR K K K;BITFIELD K SET u8 N N;\
PFADD K F F;PFMERGE K K K;DEL K K;UNLINK K;EXPIRE K 3;PEXPIRE K 900;PERSIST K;RENAME K K;RENAMENX K K;COPY K K;COPY K K REPLACE;\
COPY K K DB 1 REPLACE;MOVE K 1;LPUSH K V V;RPUSH K V V;LPUSHX K V;LINSERT K BEFORE V V;LSET K N V;LREM K 0 V;LTRIM K 0 N;LPOP K;\
RPOP K 2;LMOVE K K LEFT RIGHT;RPOPLPUSH K K;LMPOP 2 K K LEFT COUNT 2;LMOVE K K RIGHT UP;SADD K F F F;SREM K F;SPOP K;SPOP K 2;SMOVE K K F;\
SINTERSTORE K K K;SUNIONSTORE K K K;SDIFFSTORE K K K;HSET K F V F V;HSETNX K F V;HDEL K F;HINCRBY K F 3;HINCRBYFLOAT K F 1.5;\
HPEXPIRE K 800 FIELDS 1 F;HPERSIST K FIELDS 1 F;ZADD K N F N F;ZADD K GT N F;ZINCRBY K 2.5 F;ZREM K F;ZPOPMIN K;ZPOPMAX K 2;\
ZMPOP 2 K K MIN;ZREMRANGEBYRANK K 0 0;ZREMRANGEBYSCORE K 0 N;ZUNIONSTORE K 2 K K WEIGHTS 2 3;ZINTERSTORE K 2 K K;ZDIFFSTORE K 2 K K;\
ZRANGESTORE K K 0 -1;GEOADD K 13.3 38.1 F;GEOSEARCHSTORE K K FROMLONLAT 13 38 BYRADIUS 500 km;XADD K * F V;XADD K MAXLEN 2 * F V;\
XTRIM K MAXLEN 1;XDEL K T;XGROUP CREATE K g 0 MKSTREAM;XGROUP DESTROY K g;XGROUP SETID K g 0;XREADGROUP GROUP g c COUNT 2 STREAMS K K > >;\
XREADGROUP GROUP g d STREAMS K 0;XACK K g T;XCLAIM K g d 0 T;XAUTOCLAIM K g d 0 0;XGROUP DELCONSUMER K g c;XSETID K 9999999-1;\
SORT K ALPHA STORE K;SORT K BY w_* GET # GET K STORE K;SORT K BY k* ALPHA STORE K;EXPIREAT K 900;\
SET K V IFEQ V;SET K V IFNE V;DELEX K IFEQ V;DELEX K IFNE V;DELIFEQ K V;INCREX K UBOUND 5 PX 700 ENX;XDELEX K DELREF IDS 1 T;\
XACKDEL K g ACKED IDS 1 T;XTRIM K MAXLEN 1 ACKED;XREADGROUP GROUP g d CLAIM 0 STREAMS K >";

const READS: &str = "GET K;MGET K K K;STRLEN K;GETRANGE K 0 2;BITCOUNT K;PFCOUNT K K;EXISTS K K;TYPE K;TTL K;PTTL K;DUMP K;OBJECT ENCODING K;\
LRANGE K 0 -1;LLEN K;LPOS K V;SMEMBERS K;SINTER K K;SUNION K K;SDIFF K K;SINTERCARD 2 K K;SRANDMEMBER K 2;SMISMEMBER K F F;\
HGETALL K;HPTTL K FIELDS 1 F;HRANDFIELD K -3;ZRANGE K 0 -1 WITHSCORES;ZUNION 2 K K;ZINTER 2 K K WITHSCORES;ZDIFF 2 K K;ZINTERCARD 2 K K;\
ZRANDMEMBER K 2;XRANGE K - +;XLEN K;XINFO GROUPS K;XPENDING K g;XREAD COUNT 1 STREAMS K K 0 0;LCS K K;SORT K ALPHA;SORT_RO K BY k* GET k*;\
GEOSEARCH K FROMLONLAT 13 38 BYRADIUS 500 km;TOUCH K K";

/// Within a multi-command transaction, these get different seeds in a workspace and on a single shard.
const RANDOMIZED: [&str; 4] = ["SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER"];

const KEYS: u64 = 7;

/// A random request. `ids` are times that stream ids may have.
fn random_request(rng: &mut Rng, ids: &[UnixMillis]) -> String {
    let table = if rng.chance(3, 4) { WRITES } else { READS };
    let requests: Vec<&str> = table.split(';').collect();
    let request = requests[rng.below(requests.len() as u64) as usize];
    // Streams build up state only if other commands leave their keys alone for a while.
    let of_streams = request.starts_with('X');
    let args = request.split(' ').map(|word| match word {
        "K" if rng.chance(1, 20) => format!("k{}", rng.below(KEYS)),
        "K" if of_streams => format!("k{}", KEYS - 1 - rng.below(2)),
        "K" => format!("k{}", rng.below(KEYS - 2)),
        "V" => format!("{}", rng.below(KEYS)),
        "N" => format!("{}", rng.below(9)),
        "F" => format!("{}", rng.below(5)),
        "T" => format!("{}-0", ids[rng.below(ids.len() as u64) as usize].0),
        word => word.to_owned(),
    });
    args.collect::<Vec<_>>().join(" ")
}

/// Runs the requests atomically on a single shard and returns the replies.
fn run_on_one(one: &mut Shards, requests: &[OwnedInvocation], seed: u64) -> Vec<Vec<u8>> {
    let invocations: Vec<Invocation<'_>> = requests.iter().map(OwnedInvocation::invocation).collect();
    if let [invocation] = &invocations[..] {
        return vec![one.apply(GroupId(1), &Op::Command(invocation.clone()), seed_of(seed, 1))];
    }
    let transaction = Transaction { commands: invocations, ..Transaction::default() };
    let outcome = one.apply(GroupId(1), &Op::Transaction(transaction), seed);
    let mut rest = &outcome[1..];
    let mut replies = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk::<4>() {
        let (reply, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        replies.push(reply.to_vec());
        rest = tail;
    }
    replies
}

#[test]
fn workspace_over_many_shards_matches_a_single_shard() {
    let mut actions = OrdSet::new();
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let (mut one, mut many) = (Shards::new(1), Shards::new(1 + rng.below(16) as u32));
        (many.are_remote, many.are_large) = (seed % 3 > 0, seed % 3 > 1);
        let mut ids = vec![one.now];
        for step in 0..400 {
            let count = if rng.chance(1, 6) { 2 + rng.below(3) } else { 1 };
            let protocol = if rng.chance(1, 2) { Protocol::Resp2 } else { Protocol::Resp3 };
            let mut chosen: Vec<String> = (0..count).map(|_| random_request(&mut rng, &ids)).collect();
            if count > 1 {
                chosen.retain(|args| !RANDOMIZED.iter().any(|name| args.starts_with(name)));
            }
            if chosen.is_empty() {
                continue;
            }
            let requests: Vec<OwnedInvocation> = chosen.iter().map(|args| request(args, protocol)).collect();
            let command_seed = rng.next_u64();
            let expected = run_on_one(&mut one, &requests, command_seed);
            let found = many.run(&requests, command_seed, rng.chance(2, 3));
            let text = |replies: &[Vec<u8>]| {
                replies.iter().map(|reply| String::from_utf8_lossy(reply).into_owned()).collect::<Vec<_>>()
            };
            assert_eq!(text(&found), text(&expected), "{seed} {step}: {chosen:?}");
            // The `expired` event is emitted whenever the key happens to be removed.
            let events = |shards: &mut Shards| {
                let mut events = shards.take_events();
                events.retain(|(_, event, _)| *event != "expired");
                events
            };
            assert_eq!(events(&mut many), events(&mut one), "{seed} {step}: {chosen:?}");
            for (database, key) in (0..KEYS).flat_map(|key| [(SELECTED, key), (OTHER, key)]) {
                let key = format!("k{key}");
                let (found, expected) =
                    (many.value(database, key.as_bytes()), one.value(database, key.as_bytes()));
                assert_eq!(found, expected, "{seed} {step}: {chosen:?}: {key}");
            }
            let later = one.now.plus(if rng.chance(1, 5) { rng.below(2_000) } else { 0 });
            (one.now, many.now) = (later, later);
            if ids.last() != Some(&later) {
                ids.push(later);
                ids.drain(..ids.len().saturating_sub(4));
            }
        }
        many.check();
        assert_eq!(many.evaluations > 0, many.are_large);
        actions.extend(many.actions);
    }
    let all = "AddToString ConsumerPut ConsumerRemove Copy GroupPut GroupRemove HashAdd HashRemove HashSet HashSetExpiry ListInsert ListRemove ListReplace Notify \
               PendingPut PendingRemove Put PutString Remove Rename SetAdd SetExpiry SetRemove SortedSetAdd SortedSetPut SortedSetRemove Splice \
               StreamAppend StreamCreate StreamRemove StreamSetInfo StreamTrim";
    assert_eq!(actions.into_iter().collect::<Vec<_>>().join(" "), all, "what chance has brought about");
}

/// Large values are persistent trees, which a workspace shares with the shard.
#[test]
fn shared_values_change_only_when_the_write_set_is_applied() {
    let numbers = (0..600).map(|number| format!(" {number}")).collect::<String>();
    let pairs = (0..600).map(|number| format!(" {number} {number}")).collect::<String>();
    let mut script = vec![
        format!("RPUSH k1{numbers}"),
        format!("SADD k2{numbers}"),
        format!("HSET k3{pairs}"),
        format!("ZADD k4{pairs}"),
    ];
    script.extend((1..300).map(|number| format!("XADD k5 {number}-0 f v")));
    let changes = "XGROUP CREATE k5 g 0;RPOPLPUSH k1 k1;LREM k1 0 7;LINSERT k1 BEFORE 300 x;LSET k1 400 y;RPOPLPUSH k1 k6;LTRIM k1 5 400;\
                   SADD k2 x;SREM k2 7 8;SMOVE k2 k7 9;HSET k3 7 x new y;HPEXPIRE k3 900 FIELDS 1 8;HINCRBY k3 9 1;HDEL k3 10;ZADD k4 0.5 7;\
                   ZINCRBY k4 3 8;ZREMRANGEBYRANK k4 0 99;XADD k5 * f v;XREADGROUP GROUP g c COUNT 200 STREAMS k5 >;XACK k5 g 7-0;\
                   XTRIM k5 MAXLEN 150;COPY k1 k8;RENAME k2 k9;DEL k3";
    script.extend(changes.split(';').map(str::to_owned));
    let (mut one, mut many) = (Shards::new(1), Shards::new(4));
    let keys =
        (1..10).map(|key| (SELECTED, Bytes::from(format!("k{key}")), FetchLevel::Value)).collect::<Vec<_>>();
    for args in script {
        let requests = [request(&args, Protocol::Resp2)];
        let all = |shards: &mut Shards| {
            keys.iter().map(|(_, key, _)| shards.value(SELECTED, key)).collect::<Vec<_>>()
        };
        let before = all(&mut many);
        let mut workspace = Workspace::new(many.layout(), 1);
        many.fetch(&mut workspace, &keys);
        workspace.begin(many.now).expect("all are values");
        assert!(run(&mut workspace, &requests[0]).is_ok() && workspace.write_count() > 0, "{args}");
        assert!(all(&mut many) == before, "{args} has changed what a shard holds");
        assert_eq!(many.run(&requests, 1, true), run_on_one(&mut one, &requests, 1), "{args}");
        assert!(all(&mut many) == all(&mut one), "{args}");
    }
    many.check();
}

#[test]
fn unfetched_key_is_reported_missing_not_absent() {
    let mut shards = Shards::new(16);
    shards.run(&[request("MSET k1 1 k2 2", Protocol::Resp2)], 1, true);
    let mut workspace = Workspace::new(shards.layout(), 1);
    workspace.begin(shards.now).expect("all are values");
    let rename = request("RENAMENX k1 k2", Protocol::Resp2);
    let missing = |keys: &[(&'static str, FetchLevel)]| {
        let keys = keys.iter().map(|(key, level)| ((SELECTED, Bytes::from_static(key.as_bytes())), *level));
        Err(Halt::Missing(Needs { keys: keys.collect(), ..Needs::default() }))
    };
    assert_eq!(
        run(&mut workspace, &rename),
        missing(&[("k1", FetchLevel::SmallValue(u32::MAX)), ("k2", FetchLevel::Metadata)])
    );
    shards.fetch(&mut workspace, &[(SELECTED, Bytes::from_static(b"k1"), FetchLevel::Value)]);
    assert_eq!(run(&mut workspace, &rename), missing(&[("k2", FetchLevel::Metadata)]));
    shards.fetch(&mut workspace, &[(SELECTED, Bytes::from_static(b"k2"), FetchLevel::Metadata)]);
    assert_eq!(run(&mut workspace, &rename), Ok(b":0\r\n".to_vec()));
    assert_eq!(workspace.write_count(), 0, "k2 is there");
    // Metadata isn't enough to read the value.
    assert_eq!(
        run(&mut workspace, &request("GET k2", Protocol::Resp2)),
        missing(&[("k2", FetchLevel::SmallValue(u32::MAX))])
    );
}

#[test]
fn key_keeps_its_value_after_an_overwrite_that_does_not_happen() {
    for command in
        ["COPY none k REPLACE", "RENAME none k", "RESTORE k 0 bad REPLACE", "SET k 2 NX", "DELIFEQ k 2"]
    {
        let mut shards = Shards::new(16);
        shards.run(&[request("SET k 1", Protocol::Resp2)], 1, true);
        let replies = shards.run(&[command, "INCR k"].map(|args| request(args, Protocol::Resp2)), 1, true);
        assert_eq!(replies[1], b":2\r\n", "{command}");
    }
}

#[test]
fn conditional_deletions_fetch_the_value_that_they_compare() {
    for (command, compares) in
        [("DELEX k IFEQ v", true), ("DELIFEQ k v", true), ("SET k w IFEQ v", true), ("DELEX k", false)]
    {
        let request = request(command, Protocol::Resp2);
        assert_eq!(
            super::read_plan::named_keys(&request.invocation(), 0)[0].needs_value,
            compares,
            "{command}"
        );
    }
}

fn parse(commands: &str) -> Vec<OwnedInvocation> {
    commands.split(';').map(|args| request(args, Protocol::Resp2)).collect()
}

/// The arguments for a collection of 120 KB.
fn large_elements() -> String {
    (0..3000).map(|number| format!(" {number:040}")).collect()
}

#[test]
fn moves_and_pops_fetch_no_large_value() {
    let numbers = large_elements();
    let fill = parse(&format!("RPUSH k1{numbers};RPUSH k2{numbers};SADD k3{numbers};SADD k4{numbers} x"));
    let (mut one, mut many) = (Shards::new(1), Shards::new(16));
    (many.are_remote, many.are_large) = (true, true);
    assert_eq!(many.run(&fill, 1, true), run_on_one(&mut one, &fill, 1));
    let requests = parse(
        "RPOP k1;LPUSH k1 a;LMOVE k1 k2 LEFT RIGHT;RPOPLPUSH k2 k5;BRPOP k6 k2 k1 1;SMOVE k4 k3 x;LMOVE k1 k3 LEFT LEFT;LLEN k2",
    );
    let (workspace, replies) = many.execute(&requests, 1, true);
    assert!(workspace.bytes() < 100, "{} bytes were fetched", workspace.bytes());
    assert_eq!(replies, run_on_one(&mut one, &requests, 1));
    many.run(&requests, 1, false);
    for key in ["k1", "k2", "k3", "k4", "k5"] {
        assert!(many.value(SELECTED, key.as_bytes()) == one.value(SELECTED, key.as_bytes()), "{key}");
    }
}

#[test]
fn a_command_travels_with_only_the_mutations_that_it_depends_on() {
    let (mut many, long) = (Shards::new(16), "v".repeat(5_000));
    (many.are_remote, many.are_large) = (true, true);
    let numbers = large_elements();
    many.run(&parse(&format!("RPUSH {{k}}1{numbers}")), 1, true);
    let moves = "RPUSH {k}1 a;COPY {k}1 {k}2;RPUSH {k}1 b;RENAME {k}2 {k}3;RPOP {k}3";
    let replies = many.run(&parse(&format!("SET {{k}}other {long};{moves}")), 1, true);
    assert_eq!(replies[5], b"$1\r\na\r\n");
    assert!((1..1_000).contains(&many.query_bytes_max), "{}", many.query_bytes_max);
}

#[test]
fn listing_shows_own_writes_and_conflicts_with_a_new_key() {
    for (listing, expected, conflicts) in [
        ("DBSIZE", ":3\r\n", [true, true]),
        ("KEYS a*", "*2\r\n$2\r\na2\r\n$2\r\na3\r\n", [false, true]),
        ("SCAN 0 MATCH a* COUNT 100", "*2\r\n$1\r\n0\r\n*2\r\n$2\r\na2\r\n$2\r\na3\r\n", [false, true]),
    ] {
        for (new_key, conflicts) in ["SET b2 v", "SET a4 v"].into_iter().zip(conflicts) {
            let mut shards = Shards::new(4);
            shards.run(&parse("MSET a1 v a2 v b1 v"), 1, true);
            let (workspace, replies) = shards.execute(&parse(&format!("DEL a1;SET a3 v;{listing}")), 1, true);
            assert_eq!(String::from_utf8_lossy(&replies[2]), expected);
            shards.run(&parse(new_key), 1, true);
            let parts = workspace.sub_transactions();
            let mut outcomes = parts
                .iter()
                .map(|(group, part)| shards.apply(*group, &Op::Transaction(part.transaction()), 1));
            assert_eq!(outcomes.any(|outcome| outcome == [0]), conflicts, "{listing}, {new_key}");
        }
    }
}

#[test]
fn concurrent_write_fails_validation() {
    let mut shards = Shards::new(16);
    shards.run(&[request("RPUSH k1 a b", Protocol::Resp2)], 1, true);
    let keys = ["k1", "k2"].map(|key| (SELECTED, Bytes::from(key), FetchLevel::Value));
    let mut workspace = Workspace::new(shards.layout(), 1);
    shards.fetch(&mut workspace, &keys);
    workspace.begin(shards.now).expect("all are values");
    let request = request("LMOVE k1 k2 LEFT LEFT", Protocol::Resp2);
    assert_eq!(run(&mut workspace, &request), Ok(b"$1\r\na\r\n".to_vec()));
    let parts = workspace.sub_transactions();
    assert_eq!(parts.len(), 2, "two shards have a share each");
    let of = |key: &[u8], shards: &Shards| shards.slots.group_of_key(key);
    let (first, second) = (of(b"k1", &shards), of(b"k2", &shards));
    assert_ne!(first, second);
    // A change to another key of the same shard is no conflict.
    shards.run(&[self::request("SET other{k1} 1", Protocol::Resp2)], 1, true);
    assert_eq!(slot_of(b"other{k1}"), slot_of(b"k1"));
    shards.run(&[self::request("RPUSH k2 x", Protocol::Resp2)], 1, true);
    let before = shards.value(SELECTED, b"k2");
    assert_eq!(shards.apply(second, &Op::Transaction(parts[&second].transaction()), 1), [0]);
    assert_eq!(shards.value(SELECTED, b"k2"), before);
    assert_eq!(shards.apply(first, &Op::Transaction(parts[&first].transaction()), 1), [1]);
}

/// A typical rate limiter whose commit takes longer than its window must not leave a counter without a TTL.
#[test]
fn key_expiring_before_apply_keeps_its_ttl() {
    for requests in [
        "SET k1 0 PX 50;INCR k1",
        "SADD k1 a;PEXPIRE k1 50;SADD k1 b",
        "HSET k1 f 1;PEXPIRE k1 50;HINCRBY k1 f 1",
        "SET {k1}x v PX 50;RENAME {k1}x k1",
        "HSET k1 f 1;HPEXPIRE k1 50 FIELDS 1 f;HINCRBY k1 f 1",
    ] {
        let mut shards = Shards::new(4);
        let mut workspace = Workspace::new(shards.layout(), 1);
        let keys = ["k1", "{k1}x"].map(|key| (SELECTED, Bytes::from(key), FetchLevel::Value));
        shards.fetch(&mut workspace, &keys);
        workspace.begin(shards.now).expect("all are values");
        for args in requests.split(';') {
            let request = request(args, Protocol::Resp2);
            assert!(run(&mut workspace, &request).is_ok(), "{args}");
        }
        shards.now = shards.now.plus(80);
        for (group, part) in workspace.sub_transactions() {
            assert_eq!(shards.apply(group, &Op::Transaction(part.transaction()), 1), [1]);
        }
        assert!(shards.value(SELECTED, b"k1").is_some(), "{requests}: whole first");
        shards.now = shards.now.plus(2);
        assert_eq!(shards.value(SELECTED, b"k1"), None, "{requests}");
        shards.check();
    }
}

/// Below cluster version 26, a write set is applied although a field that its script has read has expired.
/// That must neither come back without a TTL, nor vanish if the script extended its TTL.
#[test]
fn hash_field_ttl_survives_a_late_apply() {
    for (command, left) in [
        ("HINCRBY k1 f 1", "$-1\r\n"),
        ("HPEXPIRE k1 900 FIELDS 1 f", "$1\r\n1\r\n"),
        ("HPERSIST k1 FIELDS 1 f", "$1\r\n1\r\n"),
    ] {
        let mut shards = Shards::new(4);
        let parse = |args| request(args, Protocol::Resp2);
        shards.run(&[parse("HSET k1 f 1 g 1"), parse("HPEXPIRE k1 50 FIELDS 1 f")], 1, true);
        let mut workspace =
            Workspace::new(Layout { field_checks: super::FieldChecks::None, ..shards.layout() }, 1);
        shards.fetch(&mut workspace, &[(SELECTED, Bytes::from("k1"), FetchLevel::Value)]);
        workspace.begin(shards.now).expect("all are values");
        assert!(run(&mut workspace, &parse(command)).is_ok(), "{command}");
        shards.now = shards.now.plus(80);
        for (group, part) in workspace.sub_transactions() {
            assert_eq!(shards.apply(group, &Op::Transaction(part.transaction()), 1), [1]);
        }
        shards.now = shards.now.plus(2);
        assert_eq!(shards.run(&[parse("HGET k1 f")], 1, true), [left.as_bytes()], "{command}");
        shards.check();
    }
}

#[test]
fn copied_values_are_limited() {
    let mut workspace = Workspace::new(Shards::new(1).layout(), 1);
    let value = Bytes::from(vec![0; 1 << 20]);
    let mut supply = |nth: u64| {
        let value = Some(read_set::Value::Serialized(value.clone()));
        let (kind, key) = (base::database::Kind::String, nth.to_string().into());
        let content =
            read_set::Content { kind, expires_at: None, first_expiry: None, value, withheld_bytes: None };
        let keys = vec![read_set::FetchedKey {
            database: SELECTED,
            key,
            version: Revision(1),
            content: Some(content),
        }];
        workspace.supply(Supplies { keys, answers: Vec::new() })
    };
    let fitting = (read_set::WORKSPACE_BYTES_MAX >> 20) - 1;
    assert_eq!((0..fitting).try_for_each(&mut supply), Ok(()));
    assert_eq!(supply(fitting), Err(Halt::Failed(read_set::too_large())));
}

#[test]
fn a_command_can_read_an_evaluated_value_that_it_does_not_name() {
    let mut shards = Shards { are_remote: true, are_large: true, ..Shards::new(4) };
    let requests = |lines: [&str; 2]| lines.map(|line| request(line, Protocol::Resp2));
    shards.run(&requests(["SET {a}x 1", "RPUSH list z"]), 0, false);
    let replies = shards.run(&requests(["BITOP OR {a}z {a}x", "SORT list BY nosort GET {a}*"]), 0, false);
    assert_eq!((&replies[1][..], shards.evaluations), (&b"*1\r\n$1\r\n1\r\n"[..], 1));
}

#[test]
fn pending_values_are_those_that_apply_produces() {
    let (mut rng, mut shard, mut compared) = (Rng::new(7), Shards::new(1), 0);
    for _ in 0..3000 {
        let mut entry = || {
            shard.now = shard.now.plus(rng.below(200));
            let mut batch = BatchWriter::default();
            for _ in 0..3 {
                let requests =
                    [0; 2].map(|_| request(&random_request(&mut rng, &[shard.now]), Protocol::Resp2));
                let commands = requests.iter().map(OwnedInvocation::invocation).collect();
                match rng.chance(1, 2) {
                    true => batch.push(None, &Op::Command(requests[0].invocation())),
                    false => {
                        batch.push(None, &Op::Transaction(Transaction { commands, ..Transaction::default() }))
                    }
                };
            }
            batch.finish(shard.now, rng.next_u64())
        };
        let (entries, key) = ([entry(), entry()], format!("k{}", rng.below(KEYS)));
        let (machine, now) = (&mut shard.machines[0], shard.now);
        let wanted = [FetchKey { database: SELECTED, key: key.as_bytes(), level: FetchLevel::Value }];
        let before = machine.fetch(&wanted, now).unwrap().keys;
        let pending = machine.peek_pending(
            &[&entries[0], &entries[1]],
            &[(SELECTED, key.as_bytes())].into(),
            now,
            u64::MAX,
        );
        entries
            .iter()
            .for_each(|entry| machine.apply(machine.applied.next(), entry, |_, _, _, _| {}).unwrap());
        if let Some(keys) = pending {
            compared += keys.len();
            let expected = read_set::ReadSet { time: now, keys: if keys.is_empty() { before } else { keys } };
            assert_eq!(expected.encode(), machine.fetch(&wanted, now).unwrap().encode(), "{entries:?}");
        }
    }
    assert!(compared > 1000, "{compared}");
}

#[test]
fn a_count_fails_its_validation_if_it_has_a_key_that_was_read_as_expired() {
    for (elapsed_ms, count, is_valid) in [(5, 1, 1), (20, 2, 0)] {
        let mut shards = Shards::new(1);
        shards.run(&[request("SET key 0 PX 10", Protocol::Resp2)], 1, false);
        let mut workspace = Workspace::new(shards.layout(), 1);
        let (dbsize, set) = (request("DBSIZE", Protocol::Resp2), request("SET key 1", Protocol::Resp2));
        for (request, pause_ms) in [(&dbsize, 0), (&set, elapsed_ms)] {
            shards.now = shards.now.plus(pause_ms);
            workspace.begin(shards.now).unwrap();
            let Err(Halt::Missing(needs)) = run(&mut workspace, request) else { panic!("{request:?}") };
            shards.supply(&mut workspace, needs);
        }
        workspace.begin(shards.now).unwrap();
        run(&mut workspace, &set).unwrap();
        assert_eq!(run(&mut workspace, &dbsize).unwrap(), format!(":{count}\r\n").as_bytes());
        let part = &workspace.sub_transactions()[&GroupId(1)];
        assert_eq!(shards.apply(GroupId(1), &Op::Transaction(part.transaction()), 1), [is_valid]);
    }
}
