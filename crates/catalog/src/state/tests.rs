//! The guarantees of the catalog, command by command.

use super::swaps::{Pair, SwapStep};
use super::{Catalog, InitialCluster, MemberState, Timing, setting};
use crate::acl::password::PasswordDigest;
use crate::acl::{DEFAULT, NAME_BYTES_MAX, USER_BYTES_MAX, USERS_MAX, User, rules};
use crate::command::{CatalogCommand, CatalogOutcome, Setting};
use crate::member::{Addresses, JoinRequest};
use crate::state::databases::{DATABASES, Mode};
use crate::state::placement::VOTERS;
use crate::state::scripts::{LOADED_BYTES_MAX, LOADED_MAX, LibraryRecord, RestorePolicy, ScriptStore};
use base::codec::{Decode, DecodeError, Encode};
use base::text::hex;
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, NodeId, ReplicaId, Rng};
use bytes::Bytes;
use script::{Flags, Function, Sha};

fn addresses(host: u32) -> Addresses {
    Addresses {
        client: format!("10.0.0.{host}:6379"),
        peer: format!("10.0.0.{host}:16379"),
        http: format!("10.0.0.{host}:8379"),
    }
}

fn bootstrapped(shards: u32) -> Catalog {
    let config =
        InitialCluster { addresses: addresses(1), version: 1, ..InitialCluster::with_shards(shards) };
    let catalog = Catalog::bootstrap(&config, 77, [3, 4]);
    catalog.check();
    catalog
}

fn apply(catalog: &mut Catalog, command: CatalogCommand) -> CatalogOutcome {
    let command = CatalogCommand::from_bytes(command.to_bytes()).expect("what was written is read");
    let outcome = catalog.apply(command);
    catalog.check();
    assert_eq!(CatalogOutcome::from_bytes(outcome.to_bytes()).as_ref(), Ok(&outcome));
    outcome
}

fn join(catalog: &mut Catalog, host: u32, nonce: u128) -> CatalogOutcome {
    apply(
        catalog,
        CatalogCommand::AddNode {
            request: JoinRequest { zone: None, host: None, nonce, addresses: addresses(host) },
        },
    )
}

fn cluster_of(nodes: u32) -> Catalog {
    let mut catalog = bootstrapped(16);
    for host in 2..=nodes {
        assert_eq!(join(&mut catalog, host, u128::from(host)), CatalogOutcome::Joined { node: NodeId(host) });
    }
    catalog
}

fn remove(catalog: &mut Catalog, node: u32, force: bool) -> CatalogOutcome {
    apply(catalog, CatalogCommand::RemoveNode { node: NodeId(node), force })
}

/// Applies a command that must be rejected, and checks that it changes nothing.
fn rejected(catalog: &mut Catalog, command: CatalogCommand) -> String {
    let before = catalog.clone();
    let CatalogOutcome::Rejected(crate::rejection::Rejection::Other(why)) = apply(catalog, command.clone())
    else {
        panic!("{command:?} was done")
    };
    assert_eq!(*catalog, before, "what is refused leaves no trace");
    assert_eq!(catalog.digest(), before.digest());
    why
}

#[test]
fn bootstrap_gives_one_node_and_one_replica_per_group() {
    let catalog = bootstrapped(16);
    assert_eq!(catalog.active().map(|(id, _)| id).collect::<Vec<_>>(), [NodeId(1)]);
    assert_eq!(catalog.placement().len(), 17);
    assert!(catalog.placement().values().all(|placement| placement.replicas.len() == 1));
    assert_eq!(
        (catalog.cluster(), catalog.hash_key(), catalog.epoch(), catalog.replicas_wanted()),
        (77, [3, 4], 1, 1)
    );
    assert_eq!(catalog.replicas_on(NodeId(1)).count(), 17);
    for index in 0..DATABASES {
        let expected = Some((DatabaseId(u64::from(index) + 1), Mode::Consistent));
        assert_eq!(catalog.database(DatabaseIndex(index)), expected);
    }
    assert_eq!(catalog.database(DatabaseIndex(DATABASES)), None);
}

#[test]
fn join_is_idempotent() {
    let mut catalog = bootstrapped(16);
    assert_eq!(join(&mut catalog, 2, 20), CatalogOutcome::Joined { node: NodeId(2) });
    let epoch = catalog.epoch();
    assert_eq!(join(&mut catalog, 2, 20), CatalogOutcome::Joined { node: NodeId(2) });
    assert_eq!((catalog.active().count(), catalog.epoch()), (2, epoch));
    // A retry from a new address.
    assert_eq!(join(&mut catalog, 9, 20), CatalogOutcome::Joined { node: NodeId(2) });
    assert_eq!(catalog.active_member(NodeId(2)).map(|member| &member.addresses), Some(&addresses(9)));
    assert_eq!(catalog.epoch(), epoch + 1);
}

#[test]
fn node_that_lost_its_disk_rejoins_under_a_new_id() {
    let mut catalog = cluster_of(3);
    assert_eq!(join(&mut catalog, 2, 99), CatalogOutcome::Joined { node: NodeId(4) });
    assert_eq!(catalog.nodes()[&NodeId(2)].state, MemberState::Removed);
    assert!(catalog.is_removed(NodeId(2)) && catalog.active_member(NodeId(2)).is_none());
    assert_eq!(catalog.replicas_on(NodeId(4)).count(), 17);
    assert_eq!(catalog.replicas_on(NodeId(2)).count(), 0);
    // A request with its old nonce arrives late, or the node returns from a backup of its old disk.
    let request = JoinRequest { zone: None, host: None, nonce: 2, addresses: addresses(2) };
    let why = rejected(&mut catalog, CatalogCommand::AddNode { request });
    assert!(why.contains("has been removed"), "{why}");
}

#[test]
fn sole_voter_is_never_replaced_by_a_join_at_its_address() {
    for nodes in 1..=2 {
        let mut catalog = cluster_of(nodes);
        let request = JoinRequest { zone: None, host: None, nonce: 99, addresses: addresses(1) };
        let why = rejected(&mut catalog, CatalogCommand::AddNode { request });
        assert!(why.contains("the only full copy"), "{why}");
    }
    // The learner of two may be replaced.
    assert_eq!(join(&mut cluster_of(2), 2, 99), CatalogOutcome::Joined { node: NodeId(3) });
}

#[test]
fn a_cluster_shrinks_below_three_only_by_force() {
    let mut catalog = cluster_of(4);
    assert_eq!(remove(&mut catalog, 2, false), CatalogOutcome::Done);
    assert_eq!(remove(&mut catalog, 2, false), CatalogOutcome::Done, "removing twice removes once");
    for (node, replicas) in [(3, 2), (4, 1)] {
        let why = rejected(&mut catalog, CatalogCommand::RemoveNode { node: NodeId(node), force: false });
        assert!(why.contains("on one disk only"), "{why}");
        assert_eq!(remove(&mut catalog, node, true), CatalogOutcome::Done);
        assert_eq!(catalog.replicas_wanted(), replicas);
    }
    let why = rejected(&mut catalog, CatalogCommand::RemoveNode { node: NodeId(1), force: true });
    assert!(why.contains("the last one"), "{why}");
    rejected(&mut catalog, CatalogCommand::RemoveNode { node: NodeId(7), force: true });
}

#[test]
fn lost_replica_is_replaced_under_a_new_generation() {
    let mut catalog = cluster_of(3);
    let group = GroupId(5);
    let lost =
        catalog.placement_of(group).and_then(|placement| placement.on_node(NodeId(2))).expect("a copy");
    let order: Vec<_> = catalog.placement()[&group].replicas.iter().map(|replica| replica.node).collect();
    let CatalogOutcome::Replaced { replica } =
        apply(&mut catalog, CatalogCommand::ReplaceReplica { group, replica: lost })
    else {
        panic!("one of three can be replaced")
    };
    assert_eq!(replica.node, lost.node);
    assert!(replica.generation > lost.generation);
    let now: Vec<_> = catalog.placement()[&group].replicas.iter().map(|replica| replica.node).collect();
    assert_eq!(now, order);
    // A retry gives the same result.
    let again = apply(&mut catalog, CatalogCommand::ReplaceReplica { group, replica: lost });
    assert_eq!(again, CatalogOutcome::Replaced { replica });
    // The placement of other groups is unchanged.
    assert_eq!(catalog.placement()[&GroupId(6)], cluster_of(3).placement()[&GroupId(6)]);
    rejected(&mut catalog, CatalogCommand::ReplaceReplica { group: GroupId(17), replica: lost });
    rejected(&mut catalog, CatalogCommand::ReplaceReplica { group, replica: ReplicaId::new(9, 1) });
}

#[test]
fn sole_voter_of_a_group_is_never_replaced() {
    let mut catalog = cluster_of(2);
    let placement = catalog.placement()[&GroupId(1)].clone();
    rejected(
        &mut catalog,
        CatalogCommand::ReplaceReplica { group: GroupId(1), replica: placement.replicas[0] },
    );
    let learner = CatalogCommand::ReplaceReplica { group: GroupId(1), replica: placement.learners[0] };
    assert!(matches!(apply(&mut catalog, learner), CatalogOutcome::Replaced { .. }));
}

#[test]
fn only_members_can_change_their_addresses() {
    let mut catalog = cluster_of(2);
    let (placement, epoch) = (catalog.placement().clone(), catalog.epoch());
    let moved = CatalogCommand::SetAddresses { node: NodeId(2), addresses: addresses(8) };
    assert_eq!(apply(&mut catalog, moved.clone()), CatalogOutcome::Done);
    assert_eq!(apply(&mut catalog, moved), CatalogOutcome::Done);
    assert_eq!((catalog.placement(), catalog.epoch()), (&placement, epoch + 1));
    rejected(&mut catalog, CatalogCommand::SetAddresses { node: NodeId(3), addresses: addresses(3) });
    let endless = Addresses { client: "x".repeat(513), ..addresses(2) };
    rejected(&mut catalog, CatalogCommand::SetAddresses { node: NodeId(2), addresses: endless });
}

#[test]
fn lease_settings_are_fixed_at_bootstrap() {
    let timing = Timing { election_timeout: Duration::from_millis(450), clock_drift_permille: 20 };
    let config = InitialCluster { timing, ..InitialCluster::with_shards(4) };
    let mut catalog = Catalog::bootstrap(&config, 1, [0, 0]);
    let timing = catalog.timing();
    assert_eq!(timing.election_timeout, config.timing.election_timeout);
    assert_eq!(timing.clock_drift_permille, 20);
    for key in setting::IMMUTABLE {
        rejected(&mut catalog, CatalogCommand::Set { key: key.to_string(), value: "1".to_string() });
        rejected(&mut catalog, CatalogCommand::Unset { key: key.to_string() });
    }
}

#[test]
fn settings_are_set_and_unset_and_bounded() {
    let mut catalog = bootstrapped(1);
    let set = |key: &str, value: &str| CatalogCommand::Set { key: key.to_string(), value: value.to_string() };
    let why = rejected(&mut catalog, set(setting::REQUIREPASS, "secret"));
    assert!(!why.contains("secret"), "{why}");
    let digest = PasswordDigest::of(b"secret");
    assert_eq!(apply(&mut catalog, set(setting::REQUIREPASS, &digest.to_string())), CatalogOutcome::Done);
    assert_eq!(catalog.password(), Some(digest));
    let secret = digest.to_string();
    assert!(!format!("{catalog:?}").contains(&secret));
    apply(&mut catalog, CatalogCommand::Unset { key: setting::REQUIREPASS.to_string() });
    assert_eq!(catalog.password(), None);
    rejected(&mut catalog, set(&"k".repeat(129), ""));
    rejected(&mut catalog, set("k", &"v".repeat(4097)));
    for number in catalog.settings().len()..1024 {
        assert_eq!(apply(&mut catalog, set(&number.to_string(), "")), CatalogOutcome::Done);
    }
    rejected(&mut catalog, set("one more", ""));
}

/// The command for ACL SETUSER.
fn set_user(name: &str, rules: &str) -> CatalogCommand {
    let args: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
    CatalogCommand::SetUser {
        name: Bytes::copy_from_slice(name.as_bytes()),
        rules: rules::parse_all(&args).expect(rules),
    }
}

fn delete_users(names: &[&str]) -> CatalogCommand {
    CatalogCommand::DeleteUsers {
        names: names.iter().map(|name| Bytes::copy_from_slice(name.as_bytes())).collect(),
    }
}

#[test]
fn users_are_created_changed_and_deleted() {
    let mut catalog = bootstrapped(1);
    assert_eq!(catalog.users()[DEFAULT], User::unrestricted());
    let epoch = catalog.users_epoch();
    assert_eq!(apply(&mut catalog, set_user("alice", "on >pw ~a* +get")), CatalogOutcome::Done);
    assert_eq!(apply(&mut catalog, set_user("alice", "+set")), CatalogOutcome::Done);
    assert_eq!(catalog.users_epoch(), epoch + 2);
    let rules = String::from_utf8(catalog.users()[&b"alice"[..]].describe()).expect("a text");
    assert!(rules.ends_with("~a* resetchannels -@all +get +set"), "{rules}");
    let why = rejected(&mut catalog, set_user("alice", "off <other"));
    assert!(why.starts_with("Error in ACL SETUSER modifier '!"), "{why}");
    rejected(&mut catalog, set_user("nobody", "~* ~a"));
    let why = rejected(&mut catalog, delete_users(&["alice", "default"]));
    assert_eq!(why, "The 'default' user cannot be removed");
    assert_eq!(apply(&mut catalog, delete_users(&["alice", "alice", "bob"])), CatalogOutcome::Deleted(1));
    assert_eq!(catalog.users_epoch(), epoch + 3);
    assert_eq!(apply(&mut catalog, delete_users(&["alice"])), CatalogOutcome::Deleted(0));
    assert_eq!((catalog.users_epoch(), catalog.users().len()), (epoch + 3, 1));
}

#[test]
fn users_are_bounded_in_number_name_and_rules() {
    let mut catalog = bootstrapped(1);
    rejected(&mut catalog, set_user(&"n".repeat(NAME_BYTES_MAX + 1), "on"));
    assert_eq!(apply(&mut catalog, set_user(&"n".repeat(NAME_BYTES_MAX), "on")), CatalogOutcome::Done);
    let why = rejected(&mut catalog, set_user("a", &format!("~{}", "k".repeat(USER_BYTES_MAX))));
    assert!(why.contains("too many rules"), "{why}");
    while catalog.users().len() < USERS_MAX {
        let name = catalog.users().len().to_string();
        assert_eq!(catalog.apply(set_user(&name, "on")), CatalogOutcome::Done);
    }
    let why = rejected(&mut catalog, set_user("one more", "on"));
    assert!(why.contains("no more are kept"), "{why}");
    assert_eq!(apply(&mut catalog, set_user("77", "off")), CatalogOutcome::Done);
}

#[test]
fn requirepass_sets_the_default_users_password() {
    let mut catalog = bootstrapped(1);
    apply(&mut catalog, set_user("default", ">one >two"));
    let digest = PasswordDigest::of(b"secret");
    let key = || setting::REQUIREPASS.to_string();
    apply(&mut catalog, CatalogCommand::Set { key: key(), value: digest.to_string() });
    assert_eq!((catalog.password(), catalog.setting(setting::REQUIREPASS)), (Some(digest), None));
    assert_eq!(catalog.users()[DEFAULT].passwords, [digest]);
    assert!(!catalog.users()[DEFAULT].is_open());
    apply(&mut catalog, CatalogCommand::Unset { key: key() });
    assert_eq!(catalog.users()[DEFAULT], User::unrestricted());
}

#[test]
fn format_1_is_decoded_with_its_password() {
    let hex: String = include_str!("golden/state-1.hex").split_whitespace().collect();
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else { panic!("pairs of digits") };
    let digit = |digit: u8| char::from(digit).to_digit(16).expect("a digit") as u8;
    let bytes: Vec<u8> = pairs.iter().map(|[high, low]| digit(*high) * 16 + digit(*low)).collect();
    let catalog = Catalog::from_bytes(Bytes::from(bytes.clone())).expect("version 1 is read");
    catalog.check();
    assert_eq!(catalog.users().len(), 1);
    assert_eq!(catalog.users()[DEFAULT], User::unrestricted());
    // Append one more setting.
    let digest = PasswordDigest::of(b"secret");
    let first = bytes.windows(11).position(|name| name == b"clock-drift").expect("a setting");
    let (before, after) = bytes.split_at(bytes.len() - 4);
    let mut with = before.to_vec();
    with[first - 8] += 1;
    for text in [setting::REQUIREPASS.as_bytes(), digest.to_string().as_bytes()] {
        with.extend((text.len() as u32).to_le_bytes());
        with.extend(text);
    }
    with.extend(after);
    let catalog = Catalog::from_bytes(Bytes::from(with)).expect("version 1 is read");
    assert_eq!((catalog.password(), catalog.users()[DEFAULT].is_open()), (Some(digest), false));
}

#[test]
fn a_swap_before_version_26_exchanges_two_databases_at_once() {
    let mut catalog = Catalog { version: 25, ..bootstrapped(1) };
    let swap = |a, b| CatalogCommand::SwapDatabases { a: DatabaseIndex(a), b: DatabaseIndex(b) };
    assert_eq!(apply(&mut catalog, swap(0, 3)), CatalogOutcome::Done);
    assert_eq!(catalog.database(DatabaseIndex(0)).map(|(id, _)| id), Some(DatabaseId(4)));
    assert_eq!(catalog.database(DatabaseIndex(3)).map(|(id, _)| id), Some(DatabaseId(1)));
    assert_eq!(catalog.database_by_id(DatabaseId(1)).map(|(index, _)| index), Some(DatabaseIndex(3)));
    assert_eq!(apply(&mut catalog, swap(2, 2)), CatalogOutcome::Done);
    rejected(&mut catalog, swap(0, 16));
    catalog.version = 26;
    assert_eq!(apply(&mut catalog, swap(0, 3)), CatalogOutcome::SwapConflict);
}

#[test]
fn apply_is_deterministic_and_snapshots_are_complete() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let (mut one, mut other) = (bootstrapped(8), bootstrapped(8));
        for step in 0..40 {
            let command = any_command(&mut rng, &one);
            assert_eq!(apply(&mut one, command.clone()), apply(&mut other, command));
            assert_eq!(one.digest(), other.digest());
            if step % 10 == 0 {
                other = Catalog::from_bytes(other.to_bytes()).expect("what was written is read");
            }
            let replicas = one.placement()[&GroupId(1)].replicas.len();
            assert_eq!(replicas, if one.hosts().engines.len() >= VOTERS { VOTERS } else { 1 });
        }
        assert_eq!(one, other);
    }
}

fn any_command(rng: &mut Rng, catalog: &Catalog) -> CatalogCommand {
    let host = 1 + rng.below(8) as u32;
    let node = NodeId(1 + rng.below(10) as u32);
    match rng.below(10) {
        8 => {
            let rule =
                *rng.pick(&["on", ">pw", "~a*", "+@read", "reset", "(+get)", "resetkeys"]).expect("a rule");
            set_user(&rng.below(3).to_string(), rule)
        }
        9 => delete_users(&[&rng.below(3).to_string()]),
        0..=2 => {
            let request = JoinRequest {
                zone: None,
                host: rng.chance(1, 3).then_some(node),
                nonce: u128::from(rng.below(30)),
                addresses: addresses(host),
            };
            CatalogCommand::AddNode { request }
        }
        3 => CatalogCommand::RemoveNode { node, force: rng.chance(1, 2) },
        4 => CatalogCommand::SetAddresses { node, addresses: addresses(host) },
        5 => {
            let group = GroupId(rng.below(9) as u32);
            let replicas: Vec<_> = catalog.placement()[&group].all().collect();
            CatalogCommand::ReplaceReplica { group, replica: *rng.pick(&replicas).expect("a copy") }
        }
        6 => CatalogCommand::Set { key: rng.below(5).to_string(), value: rng.next_u64().to_string() },
        _ => {
            let [a, b] = [(); 2].map(|()| DatabaseIndex(rng.below(16) as u32));
            CatalogCommand::Swap(
                catalog
                    .swaps()
                    .fence()
                    .map_or(SwapStep::Open(NodeId(1), vec![Pair(a, b)]), |fence| SwapStep::Commit(fence, 1)),
            )
        }
    }
}

#[test]
fn unreachable_states_fail_to_decode() {
    let bytes = cluster_of(3).to_bytes();
    for end in 0..bytes.len() {
        assert!(Catalog::from_bytes(bytes.slice(..end)).is_err());
    }
    let mut newer = bytes.to_vec();
    newer[0] = 12;
    let error = Catalog::from_bytes(Bytes::from(newer)).unwrap_err();
    assert_eq!(error, DecodeError::Invalid("the version of meta's state"));
    let mut rng = Rng::new(1);
    for _ in 0..2000 {
        let mut corrupt = bytes.to_vec();
        corrupt[rng.below(bytes.len() as u64) as usize] ^= 1 << rng.below(8);
        if let Ok(catalog) = Catalog::from_bytes(Bytes::from(corrupt)) {
            catalog.check();
        }
    }
}

#[test]
fn command_and_outcome_encodings_are_stable() {
    let request = JoinRequest {
        zone: None,
        host: None,
        nonce: 0x0102,
        addresses: Addresses { client: "a".to_string(), peer: "b".to_string(), http: String::new() },
    };
    let encoded_addresses = "0100000061010000006200000000";
    let commands = [
        (
            CatalogCommand::AddNode { request: request.clone() },
            format!("0101{}{encoded_addresses}", "02010000000000000000000000000000"),
        ),
        (
            CatalogCommand::AddNode { request: JoinRequest { host: Some(NodeId(5)), ..request.clone() } },
            format!("0115{}{encoded_addresses}05000000", "02010000000000000000000000000000"),
        ),
        (CatalogCommand::RemoveNode { node: NodeId(5), force: true }, "01020500000001".to_string()),
        (
            CatalogCommand::SetAddresses { node: NodeId(5), addresses: request.addresses },
            format!("010305000000{encoded_addresses}"),
        ),
        (
            CatalogCommand::ReplaceReplica { group: GroupId(6), replica: ReplicaId::new(7, 8) },
            "0104060000000700000008000000".to_string(),
        ),
        (
            CatalogCommand::Set { key: "k".to_string(), value: "v".to_string() },
            "0105010000006b0100000076".to_string(),
        ),
        (CatalogCommand::Unset { key: "k".to_string() }, "0106010000006b".to_string()),
        (
            CatalogCommand::SwapDatabases { a: DatabaseIndex(1), b: DatabaseIndex(2) },
            "01070100000002000000".to_string(),
        ),
        (set_user("a", "on -get"), "01080100000061020000000 10d0003000000676574".replace(' ', "")),
        (
            CatalogCommand::SetAll {
                settings: vec![
                    Setting { key: "k".to_string(), value: Some("v".to_string()) },
                    Setting { key: "l".to_string(), value: None },
                ],
            },
            "010a020000000100000 06b010100000076010000006c0000000000".replace(' ', ""),
        ),
        (delete_users(&["a", "b"]), "0109020000000100000061 0100000062".replace(' ', "")),
        (
            CatalogCommand::PutLibraries {
                libraries: vec![library("l", &["f"])],
                policy: RestorePolicy::Replace,
            },
            "010b01000000 010000006c 0100000063 01000000 0100000066 00 00000000 01 02".replace(' ', ""),
        ),
        (CatalogCommand::DeleteLibrary { name: "l".to_string() }, "010c010000006c".to_string()),
        (CatalogCommand::FlushLibraries, "010d".to_string()),
        (CatalogCommand::LoadScript { text: Bytes::from_static(b"s") }, "010e0100000073".to_string()),
        (CatalogCommand::FlushScripts, "010f".to_string()),
    ];
    for (command, expected) in commands {
        assert_eq!(hex(&command.to_bytes()), expected, "{command:?}");
        assert_eq!(CatalogCommand::from_bytes(command.to_bytes()), Ok(command));
    }
    let outcomes = [
        (CatalogOutcome::Done, "0101"),
        (CatalogOutcome::Joined { node: NodeId(3) }, "010203000000"),
        (CatalogOutcome::Replaced { replica: ReplicaId::new(7, 8) }, "01030700000008000000"),
        (CatalogOutcome::Rejected("no".into()), "0104020000006e6f"),
        (CatalogOutcome::Deleted(2), "010502000000"),
    ];
    for (outcome, expected) in outcomes {
        assert_eq!(hex(&outcome.to_bytes()), expected, "{outcome:?}");
    }
    assert!(CatalogCommand::from_bytes(Bytes::from_static(&[1, 99])).is_err());
    assert!(CatalogCommand::from_bytes(Bytes::from_static(&[9, 6, 0, 0, 0, 0])).is_err());
}

#[test]
fn set_all_is_atomic() {
    let mut catalog = bootstrapped(1);
    let all = |pairs: &[(&str, Option<&str>)]| CatalogCommand::SetAll {
        settings: pairs
            .iter()
            .map(|(key, value)| Setting { key: key.to_string(), value: value.map(str::to_string) })
            .collect(),
    };
    apply(&mut catalog, all(&[("a", Some("1")), ("b", Some("2"))]));
    assert_eq!((catalog.setting("a"), catalog.setting("b")), (Some("1"), Some("2")));
    rejected(&mut catalog, all(&[("a", Some("3")), (setting::CLOCK_DRIFT, Some("1"))]));
    rejected(&mut catalog, all(&[("b", None), (setting::REQUIREPASS, Some("clear"))]));
    assert_eq!((catalog.setting("a"), catalog.setting("b")), (Some("1"), Some("2")));
    apply(&mut catalog, all(&[("a", None), ("b", Some("4"))]));
    assert_eq!((catalog.setting("a"), catalog.setting("b")), (None, Some("4")));
}

#[test]
fn state_encoding_is_stable() {
    let mut catalog = bootstrapped(2);
    join(&mut catalog, 2, 20);
    join(&mut catalog, 2, 21);
    apply(&mut catalog, CatalogCommand::Set { key: "k".to_string(), value: "v".to_string() });
    apply(&mut catalog, set_user("a", "on >abc %R~x &y +@read -get (+set ~z)"));
    // Version 2 ended here.
    let before = bytes_of(include_str!("golden/state-2.hex"));
    assert_eq!(Catalog::from_bytes(before.into()).as_ref(), Ok(&catalog), "version 2 is still read");
    let library = library("l", &["f", "g"]);
    apply(
        &mut catalog,
        CatalogCommand::PutLibraries { libraries: vec![library], policy: RestorePolicy::Add },
    );
    apply(&mut catalog, CatalogCommand::LoadScript { text: Bytes::from_static(b"forgotten") });
    apply(&mut catalog, CatalogCommand::FlushScripts);
    apply(&mut catalog, CatalogCommand::LoadScript { text: Bytes::from_static(b"return 1") });
    let written = hex(&catalog.to_bytes());
    let golden: String = include_str!("golden/state-3.hex").split_whitespace().collect();
    assert_eq!(written, golden, "the state is written otherwise than version 3 says");
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()).as_ref(), Ok(&catalog));
}

fn bytes_of(hex: &str) -> Vec<u8> {
    let hex: String = hex.split_whitespace().collect();
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else { panic!("pairs of digits") };
    let byte =
        |pair: &[u8; 2]| u8::from_str_radix(str::from_utf8(pair).expect("digits"), 16).expect("digits");
    pairs.iter().map(byte).collect()
}

fn library(name: &str, functions: &[&str]) -> LibraryRecord {
    let function =
        |name: &&str| Function { name: name.to_string(), description: None, flags: Flags::NO_WRITES };
    let functions = functions.iter().map(function).collect();
    LibraryRecord { name: name.to_string(), code: Bytes::from_static(b"c"), functions }
}

#[test]
fn library_changes_are_atomic() {
    let mut catalog = bootstrapped(1);
    let put = |libraries: &[LibraryRecord], policy| CatalogCommand::PutLibraries {
        libraries: libraries.to_vec(),
        policy,
    };
    apply(&mut catalog, put(&[library("a", &["f"])], RestorePolicy::Add));
    assert_eq!(
        rejected(&mut catalog, put(&[library("a", &["g"])], RestorePolicy::Add)),
        "Library a already exists"
    );
    assert_eq!(
        rejected(&mut catalog, put(&[library("b", &["f"])], RestorePolicy::Add)),
        "Function f already exists"
    );
    assert_eq!(
        rejected(&mut catalog, put(&[library("b", &[])], RestorePolicy::Add)),
        "No functions registered"
    );
    // All or nothing.
    rejected(&mut catalog, put(&[library("b", &["g"]), library("c", &["g"])], RestorePolicy::Add));
    apply(&mut catalog, put(&[library("a", &["g", "h"])], RestorePolicy::Replace));
    assert!(catalog.scripts().function("f").is_none());
    assert_eq!(catalog.scripts().function("h").map(|(_, function)| &function.name[..]), Some("h"));
    assert_eq!(catalog.scripts().function_count(), 2);
    assert_eq!(
        rejected(&mut catalog, CatalogCommand::DeleteLibrary { name: "b".to_string() }),
        "Library not found"
    );
    apply(&mut catalog, put(&[library("b", &["f"])], RestorePolicy::Flush));
    assert_eq!(catalog.scripts().libraries().map(|library| &library.name[..]).collect::<Vec<_>>(), ["b"]);
    apply(&mut catalog, CatalogCommand::DeleteLibrary { name: "b".to_string() });
    assert_eq!(catalog.scripts(), &ScriptStore::default());
    apply(&mut catalog, put(&[library("b", &["f"])], RestorePolicy::Add));
    apply(&mut catalog, CatalogCommand::FlushLibraries);
    assert_eq!(catalog.scripts().function_count(), 0);
}

#[test]
fn oldest_loaded_scripts_are_evicted() {
    let mut catalog = bootstrapped(1);
    let text = |number: usize| Bytes::from(format!("return {number}"));
    for number in 0..=LOADED_MAX {
        catalog.apply(CatalogCommand::LoadScript { text: text(number) });
    }
    catalog.check();
    assert_eq!(catalog.scripts().loaded().0, LOADED_MAX);
    assert_eq!(catalog.scripts().script(Sha::of(&text(0))), None);
    assert_eq!(catalog.scripts().script(Sha::of(&text(1))), Some(&text(1)));
    let large = Bytes::from(vec![b' '; LOADED_BYTES_MAX + 1]);
    assert!(
        rejected(&mut catalog, CatalogCommand::LoadScript { text: large })
            .contains("loaded-scripts-bytes-max")
    );
    apply(&mut catalog, CatalogCommand::FlushScripts);
    assert_eq!((catalog.scripts().loaded(), catalog.scripts().flushes()), ((0, 0), 1));
}

#[test]
fn split_encodings_are_stable() {
    let mut catalog = bootstrapped(1);
    catalog.version = 20;
    let begin = CatalogCommand::BeginSplit { parent: GroupId(1), at: base::Slot::new(258) };
    let finish = CatalogCommand::FinishSplit { child: GroupId(3), origin: base::Index(9) };
    assert!(hex(&begin.to_bytes()).ends_with("2001000000010201"));
    assert!(hex(&finish.to_bytes()).ends_with("21030000000900000000000000"));

    let outcome = apply(&mut catalog, begin.clone());
    assert_eq!(hex(&outcome.to_bytes()), "010803000000");
    assert!(
        matches!(apply(&mut catalog, begin), CatalogOutcome::Rejected(why) if why.text().contains("being split"))
    );
    let open = "02000000 01 01000000 03000000 0201 ff3f 00000000";
    let finished = "02000000 00 01000000 03000000 0900000000000000";
    for end in [open, finished, finished] {
        let state = hex(&catalog.to_bytes());
        assert!(state.starts_with("08") && state.ends_with(&end.replace(' ', "")), "{state}");
        assert_eq!(Catalog::from_bytes(catalog.to_bytes()).as_ref(), Ok(&catalog));
        apply(&mut catalog, finish.clone());
    }
}

#[test]
fn a_conditional_command_has_a_stable_encoding_and_is_never_nested() {
    let command = CatalogCommand::AtEpoch { epoch: 7, commands: vec![CatalogCommand::FlushScripts] };
    assert_eq!(command.to_bytes()[..], [1, 39, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 1, 15]);
    assert_eq!(CatalogCommand::from_bytes(command.to_bytes()).as_ref(), Ok(&command));
    let nested = CatalogCommand::AtEpoch { epoch: 7, commands: vec![command] };
    assert!(CatalogCommand::from_bytes(nested.to_bytes()).is_err());
}
