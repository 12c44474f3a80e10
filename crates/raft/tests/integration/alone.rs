//! Tests of a single replica, driven message by message: its replies, its disk writes, and its robustness
//! against random messages.

use crate::harness::{ms, replica};
use base::log::{ConfigStep, Transition};
use base::{
    ConfigChange, Core, Entry, HardState, Index, Membership, Outbox, Payload, ReplicaId, Rng, Term, Time,
};
use bytes::Bytes;
use raft::{AppendResult, Body, Config, Effect, Input, Message, Raft, Recovered, VoteResponse};

const EMBARGO_MS: u64 = 400;

/// A replica with a manual clock and recorded effects.
struct Fixture {
    raft: Raft,
    now: Time,
    sent: Vec<Message>,
    persisted: Vec<(u64, Option<HardState>, Vec<Entry>)>,
}

impl Fixture {
    fn new(recovered: Recovered, adjust: impl Fn(&mut Config)) -> Self {
        let mut config = Config::new(replica(1), 1);
        adjust(&mut config);
        let now = Time::from_millis(1_000);
        Self { raft: Raft::new(config, recovered, now), now, sent: Vec::new(), persisted: Vec::new() }
    }

    /// One of three voters, at the end of its vote embargo.
    fn voter(entries: &[(u64, u64)], hard_state: HardState, adjust: impl Fn(&mut Config)) -> Self {
        let members = Membership::of_voters([1, 2, 3].map(replica));
        let entries = entries.iter().map(|(term, index)| entry(*term, *index)).collect();
        let recovered = Recovered { entries, hard_state, ..Recovered::bootstrap(members) };
        let mut fixture = Self::new(recovered, |config| {
            config.election_timeout = ms(EMBARGO_MS);
            adjust(config);
        });
        fixture.now = fixture.now + ms(EMBARGO_MS - 1);
        fixture.flush();
        fixture.now = fixture.now + ms(1);
        fixture
    }

    fn input(&mut self, input: Input) {
        let mut out = Outbox::new();
        self.raft.step(self.now, input, &mut out);
        self.take(&mut out);
    }

    fn flush(&mut self) {
        let mut out = Outbox::new();
        self.raft.flush(self.now, &mut out);
        self.take(&mut out);
    }

    fn take(&mut self, out: &mut Outbox<Effect>) {
        self.raft.check();
        for effect in out.drain() {
            match effect {
                Effect::Send(message) => self.sent.push(message),
                Effect::Persist { token, hard_state, entries } => {
                    self.persisted.push((token, hard_state, entries));
                }
                _ => {}
            }
        }
    }

    fn receive(&mut self, from: u32, term: u64, body: Body) {
        self.receive_from(replica(from), term, body);
    }

    fn receive_from(&mut self, from: ReplicaId, term: u64, body: Body) {
        self.input(Input::Message(Message { from, to: replica(1), term: Term(term), body }));
        self.flush();
    }

    /// Completes all pending writes, and any writes that they trigger.
    fn all_durable(&mut self) {
        let mut done = 0;
        while let Some(token) = self.persisted.last().map(|(token, ..)| *token).filter(|token| *token > done)
        {
            done = token;
            self.input(Input::Persisted { token });
            self.flush();
        }
    }

    fn take_sent(&mut self) -> Vec<Body> {
        self.sent.drain(..).map(|message| message.body).collect()
    }

    /// Wins the next term's election with the vote of replica 2.
    fn elect(&mut self) -> u64 {
        self.raft.campaign(self.now);
        self.flush();
        self.all_durable();
        let term = self.raft.term().0;
        self.receive(2, term, Body::VoteReply { response: VoteResponse::Granted });
        assert!(self.raft.is_leader());
        self.all_durable();
        self.sent.clear();
        term
    }
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { term: Term(term), index: Index(index), payload: Payload::Empty }
}

fn vote(term: u64, index: u64) -> Body {
    Body::Vote { last_index: Index(index), last_term: Term(term), transfer: false }
}

fn append(prev: (u64, u64), entries: &[(u64, u64)]) -> Body {
    Body::Append {
        prev_index: Index(prev.1),
        prev_term: Term(prev.0),
        commit: Index(1),
        entries: entries.iter().map(|(term, index)| entry(*term, *index)).collect(),
        sent: Time::from_millis(7),
    }
}

fn matched(index: u64) -> Body {
    Body::AppendReply { result: AppendResult::Matched(Index(index)), sent: Time::from_millis(7) }
}

/// Votes, restarts, and returns the replies to another candidate of the same term.
fn vote_twice(adjust: impl Fn(&mut Config) + Copy) -> Vec<Body> {
    let mut before = Fixture::voter(&[], Recovered::bootstrap(Membership::default()).hard_state, adjust);
    before.receive(2, 5, vote(1, 1));
    let hard_state =
        before.persisted.iter().rev().find_map(|(_, state, _)| *state).expect("the vote is written");
    assert!(before.take_sent().is_empty(), "the vote waits for the disk");
    before.all_durable();
    assert_eq!(before.take_sent(), [Body::VoteReply { response: VoteResponse::Granted }]);
    let mut after = Fixture::voter(&[], hard_state, adjust);
    after.receive(3, 5, vote(1, 1));
    after.all_durable();
    after.take_sent()
}

#[test]
fn vote_survives_restart() {
    assert_eq!(vote_twice(|_| {}), [Body::VoteReply { response: VoteResponse::Rejected }]);
}

#[test]
fn bug_unpersisted_vote_allows_double_voting() {
    let replies = vote_twice(|config| config.bugs.forget_vote_on_restart = true);
    assert_eq!(replies, [Body::VoteReply { response: VoteResponse::Granted }]);
}

/// Raft, figure 8: a leader finds an entry of an earlier term on a majority. Returns its commit index.
fn figure_8(adjust: impl Fn(&mut Config)) -> Index {
    let hard_state = HardState { term: Term(3), vote: None, commit: Index(1) };
    let mut fixture = Fixture::voter(&[(2, 2)], hard_state, |config| {
        config.pre_vote = false;
        adjust(config);
    });
    let term = fixture.elect();
    fixture.receive(2, term, matched(2));
    fixture.raft.commit_index()
}

#[test]
fn earlier_term_entry_commits_only_with_current_term_entry() {
    assert_eq!(figure_8(|_| {}), Index(1));
}

#[test]
fn bug_counting_replicas_commits_earlier_term_entry() {
    assert_eq!(figure_8(|config| config.bugs.commit_earlier_term_by_counting = true), Index(2));
}

/// The replies to a vote request that arrives `wait_ms` after startup.
fn vote_after(wait_ms: u64, adjust: impl Fn(&mut Config)) -> Vec<Body> {
    let members = Membership::of_voters([1, 2, 3].map(replica));
    let mut fixture = Fixture::new(Recovered::bootstrap(members), adjust);
    fixture.now = fixture.now + ms(wait_ms);
    fixture.receive(2, 5, vote(1, 1));
    fixture.all_durable();
    fixture.take_sent()
}

#[test]
fn restarted_voter_observes_vote_embargo() {
    assert_eq!(vote_after(299, |_| {}), []);
    assert_eq!(vote_after(300, |_| {}), [Body::VoteReply { response: VoteResponse::Granted }]);
}

#[test]
fn bug_skipped_embargo_votes_immediately() {
    let replies = vote_after(1, |config| config.bugs.skip_startup_embargo = true);
    assert_eq!(replies, [Body::VoteReply { response: VoteResponse::Granted }]);
}

#[test]
fn lease_bound_follower_votes_only_for_a_transfer() {
    let _mark = base::marks::expect("raft: a promise to the leader keeps a vote back");
    let mut fixture = Fixture::voter(&[], HardState::default(), |_| {});
    fixture.receive(2, 5, append((1, 1), &[(5, 2)]));
    fixture.all_durable();
    fixture.take_sent();
    fixture.now = fixture.now + ms(EMBARGO_MS - 1);
    fixture.receive(3, 6, vote(5, 2));
    assert_eq!(
        (fixture.take_sent().len(), fixture.raft.term()),
        (0, Term(5)),
        "the candidate isn't even answered"
    );
    let asked = Body::Vote { last_index: Index(2), last_term: Term(5), transfer: true };
    fixture.receive(3, 6, asked);
    fixture.all_durable();
    assert_eq!(fixture.take_sent(), [Body::VoteReply { response: VoteResponse::Granted }]);
}

#[test]
fn newer_term_does_not_release_lease_bound_follower() {
    let _mark = base::marks::expect("raft: a promise outlives its term");
    let mut fixture = Fixture::voter(&[], HardState::default(), |_| {});
    fixture.receive(2, 5, append((1, 1), &[]));
    fixture.receive(3, 8, matched(1));
    assert_eq!((fixture.raft.term(), fixture.raft.leader()), (Term(8), None));
    fixture.sent.clear();
    // No vote in that term, where only the lease prevents it, nor in a newer one.
    for term in [8, 9] {
        fixture.receive(3, term, vote(5, 2));
        fixture.all_durable();
        assert_eq!(fixture.take_sent(), [], "{term}");
    }
}

#[test]
fn stale_write_completion_does_not_cover_reappended_entry() {
    let _mark = base::marks::expect("raft: a held message's term is over");
    let mut fixture = Fixture::voter(&[], HardState::default(), |_| {});
    fixture.receive(2, 5, append((1, 1), &[(5, 2)]));
    fixture.receive(3, 6, append((1, 1), &[(6, 2)]));
    // The first leader's entry can only come back under a leader that has it.
    fixture.receive(2, 7, append((1, 1), &[(5, 2), (7, 3)]));
    let tokens: Vec<u64> = fixture.persisted.iter().map(|(token, ..)| *token).collect();
    let [first, second, third] = tokens[..] else { panic!("three writes: {tokens:?}") };
    fixture.take_sent();
    fixture.input(Input::Persisted { token: first });
    assert_eq!((fixture.raft.durable_index(), fixture.take_sent()), (Index(1), vec![]));
    fixture.input(Input::Persisted { token: second });
    assert_eq!((fixture.raft.durable_index(), fixture.take_sent()), (Index(1), vec![]));
    fixture.input(Input::Persisted { token: third });
    assert_eq!((fixture.raft.durable_index(), fixture.take_sent()), (Index(3), vec![matched(3)]));
}

#[test]
fn ack_from_another_generation_is_ignored() {
    let mut fixture = Fixture::voter(&[], HardState::default(), |config| config.pre_vote = false);
    fixture.raft.campaign(fixture.now);
    fixture.flush();
    fixture.all_durable();
    let term = fixture.raft.term().0;
    for generation in [0, 2] {
        let other_generation = ReplicaId::new(2, generation);
        fixture.receive_from(other_generation, term, Body::VoteReply { response: VoteResponse::Granted });
        assert!(!fixture.raft.is_leader());
    }
    fixture.receive(2, term, Body::VoteReply { response: VoteResponse::Granted });
    fixture.all_durable();
    let last = fixture.raft.last_index();
    for generation in [0, 2] {
        fixture.receive_from(ReplicaId::new(2, generation), term, matched(last.0));
        assert!(fixture.raft.commit_index() < last);
    }
    fixture.receive(2, term, matched(last.0));
    assert_eq!(fixture.raft.commit_index(), last);
}

#[test]
fn a_message_for_another_replica_is_dropped() {
    let _mark = base::marks::expect("raft: a message that can't be for us");
    let mut fixture = Fixture::voter(&[], HardState::default(), |_| {});
    let message = Message { from: replica(2), to: ReplicaId::new(1, 0), term: Term(9), body: vote(9, 9) };
    fixture.input(Input::Message(message));
    fixture.flush();
    assert_eq!((fixture.raft.term(), fixture.sent.len(), fixture.persisted.len()), (Term(0), 0, 0));
}

#[test]
fn a_candidates_requests_wait_until_its_term_is_durable() {
    let mut fixture = Fixture::voter(&[], HardState::default(), |config| config.pre_vote = false);
    fixture.raft.campaign(fixture.now);
    fixture.flush();
    assert_eq!(fixture.take_sent(), []);
    fixture.all_durable();
    assert_eq!(fixture.take_sent().len(), 2);
}

#[test]
fn commit_index_is_persisted_only_with_the_next_write() {
    let mut fixture = Fixture::voter(&[], HardState::default(), |_| {});
    fixture.receive(2, 5, append((1, 1), &[(5, 2), (5, 3)]));
    let writes = fixture.persisted.len();
    fixture.receive(2, 5, Body::Heartbeat { commit: Index(2), sent: Time::ZERO, round: 0 });
    assert_eq!((fixture.raft.commit_index(), fixture.persisted.len()), (Index(2), writes));
    fixture.receive(2, 5, append((5, 3), &[(5, 4)]));
    let (_, hard_state, _) = fixture.persisted.last().expect("a write");
    assert_eq!(hard_state.map(|state| state.commit), Some(Index(2)));
}

fn some_replica(rng: &mut Rng) -> ReplicaId {
    ReplicaId::new(rng.below(5) as u32, rng.below(3) as u32)
}

fn some_entries(rng: &mut Rng, mut index: u64) -> Vec<Entry> {
    let mut term = rng.below(6);
    (0..rng.below(5))
        .map(|_| {
            index += u64::from(!rng.chance(1, 20));
            term += rng.below(2);
            let steps = [ConfigStep::AddVoter(some_replica(rng)), ConfigStep::Remove(some_replica(rng))];
            let payload = match rng.below(4) {
                0 => Payload::Config(ConfigChange {
                    transition: [Transition::Auto, Transition::JointExplicit][rng.below(2) as usize],
                    steps: steps[rng.below(3) as usize..].to_vec(),
                    context: Bytes::new(),
                }),
                1 => Payload::Empty,
                _ => Payload::Command(Bytes::from_static(b"garbage")),
            };
            Entry { term: Term(term), index: Index(index), payload }
        })
        .collect()
}

fn some_index(rng: &mut Rng) -> Index {
    Index(if rng.chance(1, 30) { rng.next_u64() } else { rng.below(20) })
}

fn some_body(rng: &mut Rng) -> Body {
    let (index, term) = (some_index(rng), Term(rng.below(8)));
    let (sent, round) = (Time::from_nanos(rng.below(3_000_000_000)), rng.below(5));
    let response = [VoteResponse::Rejected, VoteResponse::Granted, VoteResponse::GrantedIfUnanimous]
        [rng.below(3) as usize];
    match rng.below(13) {
        0 => Body::PreVote { last_index: index, last_term: term },
        1 => Body::PreVoteReply { response },
        2 => Body::Vote { last_index: index, last_term: term, transfer: rng.chance(1, 2) },
        3 => Body::VoteReply { response },
        4 => Body::Append {
            prev_index: index,
            prev_term: term,
            commit: some_index(rng),
            entries: some_entries(rng, index.0),
            sent,
        },
        5 => matched(index.0),
        6 => {
            let result =
                AppendResult::Rejected { rejected: index, hint_index: some_index(rng), hint_term: term };
            Body::AppendReply { result, sent }
        }
        7 => Body::Heartbeat { commit: index, sent, round },
        8 => Body::HeartbeatReply { sent, round },
        9 => {
            let set = |rng: &mut Rng| (0..rng.below(4)).map(|_| some_replica(rng)).collect();
            let membership = Membership { voters: set(rng), learners: set(rng), ..Membership::default() };
            Body::Snapshot { index, term, membership, manifest: Bytes::new(), sent }
        }
        10 => Body::SnapshotReply { index, installed: rng.chance(1, 2) },
        11 => Body::TimeoutNow,
        _ => Body::TailQuery { nonce: rng.next_u64(), last_index: index },
    }
}

#[test]
fn random_messages_never_panic_or_break_invariants() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut fixture = Fixture::voter(&[(1, 2), (1, 3)], HardState::default(), |config| {
            config.disk_timeout = ms([50, 100_000][(seed % 2) as usize]);
            config.append_bytes_max = 60;
        });
        let mut led = 0;
        for _ in 0..400 {
            fixture.now = fixture.now + ms(rng.below(40));
            match rng.below(12) {
                0 => {
                    let token = fixture.persisted.last().map_or(0, |(token, ..)| *token);
                    fixture.input(Input::Persisted { token: token.saturating_sub(rng.below(3)) });
                }
                1 => {
                    let index = Index(fixture.raft.commit_index().0.saturating_sub(rng.below(2)));
                    fixture.input(Input::Applied { index });
                }
                2 => fixture.input(Input::SnapshotInstalled { index: some_index(&mut rng) }),
                3 => {
                    let index = Index(rng.below(fixture.raft.applied_index().0 + 2));
                    fixture.raft.snapshot_taken(index, Bytes::new(), Index(rng.below(index.0 + 3)));
                    fixture.raft.release_cached(some_index(&mut rng));
                }
                4 => {
                    let first = some_index(&mut rng);
                    fixture.input(Input::EntriesLoaded { first, entries: some_entries(&mut rng, first.0) });
                }
                5 => {
                    let _ = fixture.raft.propose(Bytes::from_static(b"x"));
                    fixture.raft.confirm_read(None);
                    let id = some_replica(&mut rng);
                    let steps = vec![ConfigStep::AddLearner(id)];
                    let _ = fixture.raft.propose_config(ConfigChange { steps, ..ConfigChange::default() });
                    fixture.raft.transfer(fixture.now, id);
                }
                6 => fixture.input(Input::Unreachable { peer: some_replica(&mut rng) }),
                _ => {
                    let from = some_replica(&mut rng);
                    let term = fixture.raft.term().0 + rng.below(3);
                    let body = some_body(&mut rng);
                    let message = Message { from, to: replica(1), term: Term(term.saturating_sub(1)), body };
                    fixture.input(Input::Message(message));
                }
            }
            fixture.flush();
            led += u32::from(fixture.raft.is_leader());
        }
        assert!(led < 400, "garbage doesn't keep a leader in office");
    }
}

/// Guards against holding one more reply per heartbeat for as long as the disk is full.
#[test]
fn hung_disk_does_not_accumulate_held_replies() {
    let mut fixture = Fixture::voter(&[(1, 2)], HardState { term: Term(1), ..HardState::default() }, |_| {});
    fixture.receive(2, 1, append((1, 2), &[(1, 3)]));
    for _ in 0..100 {
        fixture.receive(2, 1, append((1, 3), &[]));
    }
    assert!(fixture.take_sent().is_empty(), "nothing is durable yet");
    fixture.all_durable();
    let replies = fixture.take_sent();
    assert!((1..=2).contains(&replies.len()), "{} answers", replies.len());
}

/// A follower that is fetching a snapshot replies to heartbeats but ignores appends. It must not be sent a
/// megabyte of entries after each heartbeat.
#[test]
fn unanswered_probes_stop_carrying_entries() {
    let mut fixture =
        Fixture::voter(&[(1, 2)], HardState { term: Term(1), ..HardState::default() }, |config| {
            config.pre_vote = false;
        });
    let term = fixture.elect();
    let mut sent = (0, 0);
    for _ in 0..50 {
        fixture.now = fixture.now + ms(60);
        fixture.receive(3, term, Body::HeartbeatReply { sent: fixture.now, round: 0 });
        for message in fixture.sent.drain(..).filter(|message| message.to == replica(3)) {
            match message.body {
                Body::Append { entries, .. } if entries.is_empty() => sent.0 += 1,
                Body::Append { .. } => sent.1 += 1,
                _ => {}
            }
        }
    }
    assert!(sent.0 > 10 && (1..5).contains(&sent.1), "{sent:?}");
    // Once the follower replies to an append, it gets entries again.
    let result = AppendResult::Matched(Index(2));
    fixture.receive(3, term, Body::AppendReply { result, sent: fixture.now });
    let is_entry =
        |message: &Message| matches!(&message.body, Body::Append { entries, .. } if !entries.is_empty());
    assert!(fixture.sent.iter().any(|message| message.to == replica(3) && is_entry(message)));
}

/// Two voters have committed the removal of one, and lost power. Only the removed one knows of the commit,
/// and only it has the next entry.
#[test]
fn a_removed_voter_with_the_longer_log_does_not_block_the_election() {
    let start = |node, commit, length| {
        let removal = ConfigChange { steps: vec![ConfigStep::Remove(replica(2))], ..ConfigChange::default() };
        let entries = [Entry { payload: Payload::Config(removal), ..entry(1, 2) }, entry(1, 3)];
        let recovered = Recovered {
            entries: entries[..length].into(),
            hard_state: HardState { term: Term(1), vote: None, commit: Index(commit) },
            ..Recovered::bootstrap(Membership::of_voters([1, 2].map(replica)))
        };
        Fixture::new(recovered, |config| config.id = replica(node))
    };
    let (mut both, mut messages) = ([start(1, 1, 1), start(2, 2, 2)], Vec::new());
    for turn in 0..100 {
        let it = &mut both[turn % 2];
        it.now = it.now + ms(50);
        messages.into_iter().for_each(|message| it.input(Input::Message(message)));
        it.flush();
        it.input(Input::Applied { index: it.raft.commit_index() });
        std::mem::take(&mut it.persisted)
            .into_iter()
            .for_each(|(token, ..)| it.input(Input::Persisted { token }));
        messages = std::mem::take(&mut it.sent);
    }
    assert!(both[0].raft.is_leader());
}
