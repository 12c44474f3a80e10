//! The generator covers the command table, and the checker accepts only what a serial order explains.

use base::{OrdSet, Rng};
use catalog::memory::EvictionPolicy;
use command::{Scope, Spec};
use resp::Frame;
use simulator::checkers::commands::check_round;
use simulator::commands::{Action, Command, EXCUSED, Generator, Keys, Model, Request, is_drawn};
use simulator::history::commands::{Call, Outcome, Round};

fn keys() -> Keys {
    Keys { prefix: "k".into(), databases: [1, 2] }
}

fn all_commands() -> impl Iterator<Item = &'static Spec> {
    let all = command::table::COMMANDS.iter().flat_map(|spec| spec.subcommands.iter().chain([spec]));
    all.filter(|spec| spec.subcommands.is_empty())
}

#[test]
fn every_command_on_data_is_drawn_or_excused() {
    let covers = |excuse: &str, spec: &Spec| {
        excuse.strip_suffix('*').map_or(spec.name == excuse, |prefix| spec.name.starts_with(prefix))
    };
    let missing = all_commands()
        .filter(|it| {
            it.is_write() || it.is_readonly() || !matches!(it.scope, Scope::Node | Scope::Connection)
        })
        .filter(|it| !is_drawn(it) && !EXCUSED.iter().any(|(excuse, _)| covers(excuse, it)));
    assert_eq!(Vec::from_iter(missing.map(|it| it.name)), [""; 0]);
    for (excuse, _) in EXCUSED {
        assert!(all_commands().any(|it| covers(excuse, it)), "{excuse} names no command");
    }
}

/// A command whose arguments are always refused would be drawn in vain.
#[test]
fn every_drawn_command_sometimes_succeeds() {
    let drawn = all_commands().filter(|it| is_drawn(it) && it.scope != Scope::Script);
    let mut left: OrdSet<_> = drawn.map(|it| it.name).collect();
    for seed in 0..3_000 {
        let mut generator = Generator::new(Rng::new(seed), keys(), |_| true);
        let mut model = Model::new(&keys(), None);
        model.execute(&generator.setup(None, false), None);
        for request in (0..4).flat_map(|_| generator.program()).flatten() {
            if let (Action::Plain(it), None) = (&request.action, model.execute(&request, None).error()) {
                left.remove(it.spec.name);
            }
        }
    }
    assert_eq!(left, OrdSet::new());
}

/// A call by its own worker, which takes five units of time.
fn call(called: u64, command: &str, reply: i64) -> Call {
    Call {
        worker: called as usize,
        request: Request { database: 1, action: Action::Plain(Command::parse(command)) },
        called,
        watch: None,
        outcome: Outcome::Done(called + 5, Frame::Integer(reply)),
    }
}

/// Before the calls, `k1` is 1.
fn fits(policy: Option<EvictionPolicy>, calls: &[Call]) -> bool {
    check_round(&Round { keys: keys(), policy, calls: [&[call(0, "INCR k1", 1)], calls].concat() }).is_ok()
}

#[test]
fn only_concurrent_requests_of_different_clients_may_swap() {
    let first = || call(10, "INCR k1", 3);
    assert!(fits(None, &[first(), call(11, "INCR k1", 2)]));
    assert!(!fits(None, &[first(), call(20, "INCR k1", 2)]));
    assert!(!fits(None, &[first(), call(10, "INCR k1", 2)]), "a pipeline");
    assert!(!fits(None, &[call(10, "INCR k1", 2), call(11, "INCR k1", 2)]), "a lost update");
}

#[test]
fn unknown_write_takes_effect_at_most_once_and_a_rejected_one_never() {
    let replies = |outcome| {
        let first = Call { outcome, ..call(10, "INCR k1", 0) };
        [2, 3, 4].map(|reply| fits(None, &[first.clone(), call(20, "INCR k1", reply)]))
    };
    assert_eq!(replies(Outcome::Unknown), [true, true, false]);
    assert_eq!(replies(Outcome::Rejected), [true, false, false]);
}

#[test]
fn commit_after_a_watched_key_came_and_went_is_a_violation() {
    let commits = |key| {
        let outcome = Outcome::Done(15, Frame::Simple(b"OK".into()));
        let watch = Call { outcome, ..call(10, &format!("WATCH {key}"), 0) };
        let guarded = Call { watch: Some(1), ..call(40, "INCR k1", 2) };
        fits(None, &[watch, call(20, "INCR k2", 1), call(30, "DEL k2", 1), guarded])
    };
    assert!(commits("k3") && !commits("k2"));
}

#[test]
fn key_without_a_ttl_vanishes_only_under_a_policy_for_all_keys() {
    for policy in EvictionPolicy::ALL {
        assert_eq!(fits(Some(policy), &[call(10, "EXISTS k1", 0)]), policy.name.starts_with("allkeys"));
    }
}

#[test]
fn only_a_listing_that_runs_while_a_key_expires_may_still_count_it() {
    let mut slow = call(15, "DBSIZE", 2);
    slow.outcome = Outcome::Done(50, Frame::Integer(2));
    let counts = |listing| {
        fits(None, &[call(7, "PEXPIRE k1 5", 1), call(20, "EXISTS k1", 0), call(30, "INCR k2", 1), listing])
    };
    assert!(counts(slow) && !counts(call(40, "DBSIZE", 2)));
}

#[test]
fn only_a_flush_may_be_unconfirmed_in_a_transaction_and_its_keys_are_gone() {
    let transaction = |second: &str| {
        let actions = ["INCR k1", second].map(|it| Action::Plain(Command::parse(it))).to_vec();
        let reply = Frame::Array(vec![Frame::Integer(2), Frame::Error("UNKNOWN".into())]);
        let request = Request { database: 1, action: Action::Transaction(actions) };
        Call { request, outcome: Outcome::Done(15, reply), ..call(10, "INCR k1", 0) }
    };
    assert!(fits(None, &[transaction("FLUSHDB"), call(20, "INCR k1", 1)]));
    assert!(!fits(None, &[transaction("FLUSHDB"), call(20, "INCR k1", 3)]));
    assert!(!fits(None, &[transaction("DEL k1"), call(20, "INCR k1", 1)]));
}
