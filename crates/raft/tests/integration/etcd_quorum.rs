//! Runs etcd's quorum tests and compares the exact results. The diagram above each result only illustrates
//! the input, and isn't compared.

use crate::etcd::{self, Case};
use base::{Index, Membership, OrdMap, ReplicaId};
use raft::quorum::{VoteResult, joint, majority};

fn members(case: &Case) -> Membership {
    let set = |key: &str| {
        let values = case.options.get(key).into_iter().flatten();
        values.filter(|text| *text != "zero").map(|text| etcd::id(text.parse().expect("a voter"))).collect()
    };
    Membership { voters: set("cfg"), outgoing: set("cfgj"), ..Membership::default() }
}

/// Maps the values of `key` to voters. They are listed in voter order, the first set first, without
/// duplicates.
fn per_voter(case: &Case, key: &str) -> OrdMap<ReplicaId, String> {
    let mut order: Vec<u32> = Vec::new();
    for voters in ["cfg", "cfgj"].iter().filter(|key| case.option(key) != Some("zero")) {
        for voter in case.ids(voters) {
            if !order.contains(&voter) {
                order.push(voter);
            }
        }
    }
    let values = case.options.get(key).cloned().unwrap_or_default();
    order.into_iter().map(etcd::id).zip(values).filter(|(_, value)| value != "_").collect()
}

fn committed(case: &Case) -> String {
    let members = members(case);
    let reached: OrdMap<ReplicaId, Index> = per_voter(case, "idx")
        .into_iter()
        .map(|(id, text)| (id, Index(text.parse().expect("an index"))))
        .collect();
    let index = joint::quorum_value(&members, |id| reached.get(&id).copied());
    if members.outgoing.is_empty() {
        assert_eq!(index, majority::quorum_value(&members.voters, |id| reached.get(&id).copied()));
    }
    index.map_or_else(|| "∞".to_owned(), |index| index.0.to_string())
}

fn vote(case: &Case) -> String {
    let members = members(case);
    let votes = per_voter(case, "votes");
    let vote_of = |id: ReplicaId| votes.get(&id).map(|text| text == "y");
    let result = joint::vote_result(&members, vote_of);
    if members.outgoing.is_empty() {
        assert_eq!(result, majority::vote_result(&members.voters, vote_of));
    }
    match result {
        VoteResult::Pending => "VotePending",
        VoteResult::Lost => "VoteLost",
        VoteResult::Won => "VoteWon",
    }
    .to_owned()
}

#[test]
#[ignore = "needs etcd's tables in SIHAI_ETCD_RAFT"]
fn quorum_results_match_etcd() {
    let tables = etcd::tables("quorum");
    assert_eq!(tables.len(), 4);
    let mut count = 0;
    for (name, cases) in tables {
        for case in cases {
            let actual = match case.command.as_str() {
                "committed" => committed(&case),
                "vote" => vote(&case),
                other => panic!("unknown question {other}"),
            };
            let expected =
                case.expected.last().map(|line| line.trim_start_matches("<empty majority quorum>"));
            assert_eq!(Some(actual.as_str()), expected, "{name}.txt line {}", case.line);
            count += 1;
        }
    }
    assert!(count > 100, "only {count} questions were found");
}
