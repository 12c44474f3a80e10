//! Runs etcd's membership change tests and compares the exact output, including the leader's progress.

use crate::etcd::{self, Case};
use base::log::ConfigStep;
use base::{Index, Membership, OrdMap, Time};
use raft::membership::{self, ConfigError};
use raft::progress::{Window, sync_members};

fn steps(case: &Case) -> Vec<ConfigStep> {
    let words = case.input.iter().flat_map(|line| line.split_whitespace());
    words.map(step).collect()
}

fn step(word: &str) -> ConfigStep {
    let id = etcd::id(word[1..].parse().expect("a replica"));
    match &word[..1] {
        "v" => ConfigStep::AddVoter(id),
        "l" => ConfigStep::AddLearner(id),
        "r" => ConfigStep::Remove(id),
        "u" => ConfigStep::Update(id),
        _ => panic!("unknown step {word}"),
    }
}

/// etcd's text for each error.
fn error_text(command: &str, error: ConfigError) -> &'static str {
    match error {
        ConfigError::AlreadyJoint if command == "simple" => {
            "can't apply simple config change in joint config"
        }
        ConfigError::AlreadyJoint => "config is already joint",
        ConfigError::NotJoint => "can't leave a non-joint config",
        ConfigError::NoVoters => "removed all voters",
        ConfigError::NoOutgoingVoters => "can't make a zero-voter config joint",
        ConfigError::TooManyVotersChange => "more than one voter changed without entering joint config",
    }
}

#[test]
#[ignore = "needs etcd's tables in SIHAI_ETCD_RAFT"]
fn config_changes_match_etcd() {
    let tables = etcd::tables("confchange");
    assert_eq!(tables.len(), 9);
    for (name, cases) in tables {
        let mut members = Membership::default();
        let mut progress = OrdMap::new();
        let window = Window { messages_max: 10, bytes_max: 1000 };
        for (last, case) in cases.iter().enumerate() {
            let changed = match case.command.as_str() {
                "simple" => membership::simple(&members, &steps(case)),
                "enter-joint" => membership::enter_joint(&members, &steps(case), case.is_on("autoleave")),
                "leave-joint" => membership::leave_joint(&members),
                other => panic!("unknown command {other}"),
            };
            let actual = match changed {
                Err(error) => vec![error_text(&case.command, error).to_owned()],
                Ok(changed) => {
                    members = changed;
                    sync_members(&mut progress, &members, Index(last as u64), window, Time::ZERO);
                    let lines = progress
                        .iter()
                        .map(|(id, progress)| etcd::describe_progress(*id, progress, &members, true));
                    [etcd::describe_members(&members)].into_iter().chain(lines).collect()
                }
            };
            assert_eq!(actual, case.expected, "{name}.txt line {}", case.line);
        }
    }
}
