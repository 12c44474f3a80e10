//! Reads at followers: where they are served, what they cost, and when they are forwarded.

use crate::common::{Connection, World, config, converse, pipeline, receive_line};
use base::{Duration, NodeId};
use node::Config;
use node::wire::PeerMessage;
use node::wire::reads::ReadMessage;

mod counterexamples;

const MS: Duration = Duration::from_millis(1);

/// Node 1 leads and has the writer, and node 3 has the reader. `a` is on the last shard, `b` on the first.
struct Cluster {
    world: World,
    writer: Connection,
    reader: Connection,
}

impl Cluster {
    fn new(shards: u32) -> Self {
        Self::with(Config { shards, ..config() })
    }

    fn with(config: Config) -> Self {
        let mut world = World::cluster_with(3, Config { seeds: Default::default(), ..config });
        world.skips_checks = true;
        let mut this = Self { writer: world.connect(1), reader: world.connect(3), world };
        this.write("MSET a old b old");
        this.world.run_for(MS * 500);
        this
    }

    #[track_caller]
    fn write(&mut self, command: &str) {
        let reply = self.world.call(self.writer, command);
        assert!(!reply.starts_with('-'), "{reply}");
    }

    fn read(&mut self, commands: &str) -> String {
        converse(&mut self.world, self.reader, commands)
    }

    fn begin(&mut self, commands: &str) {
        self.world.send(self.reader, &pipeline(commands));
        self.world.run_until_idle();
    }

    fn finish(&mut self) -> String {
        self.world.release_held();
        receive_line(&mut self.world, self.reader)
    }

    /// The milliseconds that a command takes.
    #[track_caller]
    fn time(&mut self, client: Connection, command: &str) -> u128 {
        let (begun, reply) = (self.world.now, self.world.call(client, command));
        assert!(!reply.starts_with('-'), "{reply}");
        self.world.now.since(begun).as_millis()
    }

    /// Node 3's linearizable reads, fallbacks and stale reads.
    fn counts(&self) -> [u64; 3] {
        let counters = self.world.status(3).counters;
        [counters.follower_reads, counters.follower_read_fallbacks, counters.stale_reads]
    }

    fn move_reader_away(&mut self, round_trip_ms: u32) {
        self.world.far_node = Some((NodeId(3), MS * round_trip_ms / 2));
    }
}

fn is_grant(_: NodeId, message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Read(ReadMessage::Grant(_)))
}

#[test]
fn values_do_not_travel_with_or_without_leases() {
    for lease_reads in [true, false] {
        let mut it = Cluster::with(Config { lease_reads, ..config() });
        it.write(&format!("SET a {}", "v".repeat(100_000)));
        let before = it.world.peer_bytes;
        assert_eq!(it.world.call(it.reader, "GET a").len(), 100_011);
        assert!(it.world.peer_bytes - before < 1_000, "{}", it.world.peer_bytes - before);
        assert_eq!(it.counts(), [1, 0, 0]);
        assert!(it.read("DEBUG JOURNEY STRLEN a").contains("the memory of follower node3"));
        assert!(it.read("INFO stats").contains("keyspace_hits:2 "));
    }
}

#[test]
fn some_settings_leave_all_reads_to_the_leader() {
    for setting in ["follower-reads no", "notify-keyspace-events Em"] {
        let mut it = Cluster::new(2);
        it.write(&format!("CONFIG SET {setting} stale-read-users default"));
        assert_eq!(it.read("GET a; MGET a b"), "$3 old *2 $3 old $3 old");
        assert_eq!(it.counts(), [0; 3]);
    }
}

#[test]
fn every_read_takes_one_round_trip_beside_writes() {
    let mut it = Cluster::new(4);
    it.write("FT.CREATE all SCHEMA body TEXT");
    it.write("SET lasting 1 EX 1000");
    it.move_reader_away(80);
    it.world.run_for(MS * 5_000);
    assert_eq!(it.time(it.reader, "TTL lasting"), 80);
    for (number, read) in
        ["GET a", "MGET a b", "DBSIZE", "FT.SEARCH all tea", "EXISTS a b"].iter().enumerate()
    {
        it.write(&format!("HSET doc{number} body tea"));
        assert_eq!(it.time(it.reader, read), 80, "{read}");
    }
    assert_eq!(it.read("FT.SEARCH all tea LIMIT 0 0; FT.SEARCH all milk; DBSIZE"), "*1 :5 *1 :0 :8");
    assert_eq!(it.counts(), [7, 1, 0]);
    it.time(it.reader, "MSET a new b new");
    assert_eq!(it.time(it.reader, "GET a"), 80);
    // More requests than a burst.
    let readers = Vec::from_iter((0..20).map(|_| it.world.connect(3)));
    for reader in &readers {
        it.world.send(*reader, &pipeline("GET a"));
        it.world.run_for(MS / 4);
    }
    it.world.run_for(MS * 81);
    readers.into_iter().for_each(|reader| assert_eq!(it.world.take(reader), "$3\r\nnew\r\n"));
}

#[test]
fn a_far_read_of_all_shards_holds_up_no_write() {
    for setting in ["leader-placement primary", "leader-placement spread", "follower-reads no"] {
        let mut it = Cluster::new(8);
        it.write("FT.CREATE all SCHEMA body TEXT");
        it.write(&format!("CONFIG SET {setting}"));
        it.move_reader_away(150);
        it.world.run_for(MS * 45_000);
        for read in ["DBSIZE", "FT.SEARCH all tea", "KEYS *", "MGET a b"] {
            it.begin(read);
            for _ in 0..50 {
                it.world.run_for(MS * 10);
                assert!(it.time(it.writer, "SET a new") < 10, "{setting}: {read}");
            }
            assert!(it.world.take(it.reader).starts_with([':', '*']), "{setting}: {read}");
        }
        it.world.holds = Some(|_, message| matches!(message, PeerMessage::Read(_)));
        assert_eq!(it.world.call(it.reader, "DBSIZE"), ":2\r\n", "without an answer from its delegate");
    }
}

#[test]
fn a_lagging_follower_forwards_at_once_until_it_has_caught_up() {
    let mut it = Cluster::new(1);
    it.world.holds = Some(|to, message| to == NodeId(3) && matches!(message, PeerMessage::Raft { .. }));
    it.write("SET a new");
    assert_eq!(it.time(it.reader, "GET a"), 5);
    it.world.run_for(MS * 500);
    assert_eq!(it.time(it.reader, "GET a"), 0);
    it.finish();
    assert_eq!((it.read("GET a"), it.counts()), ("$3 new".into(), [1, 2, 0]));
}

#[test]
fn other_commands_follow_waiting_reads() {
    let mut it = Cluster::new(1);
    it.world.run_for(MS * 5_000);
    assert_eq!(it.read("CONFIG SET pipeline-order shard"), "+OK");
    assert_eq!(it.world.call(it.reader, "GET b"), "$3\r\nold\r\n");
    assert_eq!(it.read("OBJECT IDLETIME b"), ":0");
    it.world.holds = Some(is_grant);
    assert_eq!(it.read("GET a; SET a new; GET a"), "$3 old +OK $3 new");
}

#[test]
fn a_connection_that_never_rests_returns_to_the_fastest_path() {
    for (users, kind) in [("nobody", 0), ("default", 2)] {
        let mut it = Cluster::new(1);
        it.write(&format!("CONFIG SET stale-read-users {users}"));
        it.move_reader_away(10);
        it.begin("TOUCH a");
        for _ in 0..100 {
            it.begin("GET a");
            it.world.run_for(MS * 3);
        }
        assert!(it.counts()[kind] > 80, "{users}: {:?}", it.counts());
    }
}

#[test]
fn a_read_after_an_unknown_outcome_goes_to_the_leader() {
    let mut it = Cluster::new(1);
    it.world.holds = Some(|_, message| matches!(message, PeerMessage::Request(_)));
    assert!(it.world.call(it.reader, "SET a new").starts_with("-UNKNOWN"));
    it.world.holds = None;
    assert_eq!(it.read("GET a"), "$3 old");
    it.finish();
    assert_eq!((it.read("GET a"), it.counts()), ("$3 old".into(), [1, 1, 0]));
}

#[test]
fn only_listed_users_read_without_a_round_trip() {
    let mut it = Cluster::new(1);
    it.write("FT.CREATE all SCHEMA body TEXT");
    it.write("ACL SETUSER catalogue on nopass ~* +@all");
    it.write("CONFIG SET stale-read-users catalogue");
    it.move_reader_away(40);
    let other = it.world.connect(3);
    assert_eq!(it.read("AUTH catalogue none; GET a"), "+OK $3 old");
    for read in ["GET a", "FT.SEARCH all tea", "FT.SEARCH all milk", "MGET a b"] {
        assert_eq!(it.time(it.reader, read), 0, "{read}");
    }
    assert!(it.read("DEBUG JOURNEY GET a").contains(" stale "));
    assert_eq!([it.time(other, "READONLY"), it.time(other, "GET a")], [0, 40]);
    it.time(it.reader, "SET a new PX 500");
    assert_eq!(it.read("GET a"), "$3 new");
    it.world.run_for(MS * 400);
    assert_eq!(it.world.exchange(it.reader, &pipeline("GET a")), "$-1\r\n");
    it.world.isolate(3);
    it.world.run_for(MS * 200);
    assert!(it.world.call(it.reader, "GET b").starts_with("-NOQUORUM"));
}

#[test]
fn a_node_names_its_zone() {
    for zone in [Some("east"), None] {
        let mut world = World::with(Config { zone: zone.map(String::from), ..config() });
        let client = world.connect(1);
        let replies = converse(&mut world, client, "HELLO 3; INFO server");
        assert_eq!(replies.starts_with("%8 "), zone.is_some());
        for field in ["availability_zone $4 east", "availability_zone:east"] {
            assert_eq!(replies.contains(field), zone.is_some(), "{replies}");
        }
    }
}

#[test]
fn debug_delay_lengthens_round_trips() {
    let mut it = Cluster::new(1);
    for wrong in ["DEBUG DELAY", "DEBUG DELAY -1", "DEBUG DELAY 1001", "DEBUG DELAY 1s"] {
        assert!(it.read(wrong).starts_with("-ERR DEBUG DELAY takes"));
    }
    for delay in [150, 0] {
        assert_eq!(it.read(&format!("DEBUG DELAY {delay}")), "+OK");
        assert_eq!([it.time(it.reader, "GET a"), it.time(it.writer, "SET a new")], [delay, 0]);
    }
}
