//! Tests of the catalog changes of backups and restores.

use crate::Catalog;
use crate::acl::password::PasswordDigest;
use crate::acl::{DEFAULT, User};
use crate::backup::{BackupChange, BackupPlan, BackupProgress, Findings, Location, SeriesProgress};
use crate::command::{CatalogCommand, CatalogOutcome};
use crate::state::InitialCluster;
use base::codec::{Decode, Encode};
use base::text::hex;
use base::{Index, UnixMillis};
use bytes::Bytes;

fn catalog() -> Catalog {
    Catalog::bootstrap(&InitialCluster::with_shards(1), 7, [1, 2])
}

fn apply(catalog: &mut Catalog, change: BackupChange) -> bool {
    let command = CatalogCommand::from_bytes(CatalogCommand::Backup(change).to_bytes()).unwrap();
    catalog.apply(command) == CatalogOutcome::Done
}

fn start(id: u64, url: &str, keep_ms: u64) -> BackupChange {
    let location = Location { url: url.into(), options: [("k".into(), "v".into())].into() };
    BackupChange::Start(BackupPlan { id, location, full_every_ms: 2, keep_ms }, UnixMillis(9))
}

fn progress(version: u64) -> BackupProgress {
    let series = SeriesProgress {
        name: "s".into(),
        segments: 1,
        last_segment: "l".into(),
        shipped: vec![Index(2)],
        mark_at: UnixMillis(3),
        full_at: Some(UnixMillis(4)),
        full_bytes: 5,
        log_bytes: 6,
    };
    BackupProgress { version, series: Some(series), error: Some("e".into()), ..BackupProgress::default() }
}

fn findings() -> Findings {
    Findings { loss: Some((UnixMillis(1), "l".into())), retention: None, problems: vec!["p".into()] }
}

#[test]
fn only_the_next_report_of_the_running_plan_counts() {
    let mut catalog = catalog();
    assert!(apply(&mut catalog, start(1, "/a", 3)));
    assert!(apply(&mut catalog, BackupChange::Report(1, progress(1).into())));
    assert!(!apply(&mut catalog, BackupChange::Report(1, progress(1).into())));
    assert!(!apply(&mut catalog, BackupChange::Report(2, progress(2).into())));
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()).unwrap(), catalog);

    assert!(!apply(&mut catalog, start(2, "/b", 3)));
    assert!(apply(&mut catalog, start(2, "/a", 8)));
    let backup = catalog.backup().unwrap();
    assert_eq!((backup.plan.id, backup.plan.keep_ms, &backup.progress), (1, 8, &progress(1)));

    assert!(apply(
        &mut catalog,
        BackupChange::Report(1, BackupProgress { findings: findings(), ..progress(2) }.into())
    ));
    assert_eq!(catalog.backup().unwrap().progress.findings, findings());
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()).unwrap(), catalog);
}

#[test]
fn a_stopped_plan_is_remembered_from_cluster_version_17() {
    for (version, keep_ms) in [(16, None), (17, Some(3))] {
        let initial = InitialCluster { version, ..InitialCluster::with_shards(1) };
        let mut catalog = Catalog::bootstrap(&initial, 7, [1, 2]);
        let before = catalog.to_bytes();
        assert!(apply(&mut catalog, start(1, "/a", 3)) && apply(&mut catalog, BackupChange::Stop));
        assert!(!apply(&mut catalog, BackupChange::Stop));
        assert_eq!(catalog.stopped_backup().map(|stopped| stopped.plan.keep_ms), keep_ms);
        assert_eq!(catalog.to_bytes() == before, version == 16);
        assert_eq!(Catalog::from_bytes(catalog.to_bytes()).unwrap(), catalog);
    }
}

#[test]
fn the_end_of_state_version_7_is_stable() {
    let mut catalog = catalog();
    assert!(apply(&mut catalog, start(1, "/a", 3)) && apply(&mut catalog, BackupChange::Stop));
    catalog.drains.insert(base::NodeId(1), 5);
    let written = hex(&catalog.to_bytes());
    let end = "00 01 0100000000000000 020000002f61 01000000 010000006b 0100000076 0200000000000000 \
               0300000000000000 00 01000000 01000000 0500000000000000";
    assert!(written.starts_with("07") && written.ends_with(&end.replace(' ', "")), "{written}");
}

#[test]
fn a_restore_keeps_the_password_of_its_cluster() {
    let digest = |byte: &str| PasswordDigest::from_hex(byte.repeat(32).as_bytes()).unwrap();
    let (own, restored) = (digest("01"), digest("02"));
    let with_password = User { any_password: false, passwords: vec![restored], ..User::unrestricted() };
    for (user, wanted) in [(User::unrestricted(), vec![own]), (with_password, vec![own, restored])] {
        let mut catalog = catalog();
        catalog.set_password(Some(own));
        assert!(apply(&mut catalog, BackupChange::RestoreNote(Some("half".into()))));
        let users = [(Bytes::from_static(DEFAULT), user)].into();
        assert!(apply(&mut catalog, BackupChange::RestoreAccess([].into(), users)));
        let default = &catalog.users()[DEFAULT];
        assert_eq!(
            (default.any_password, &default.passwords, catalog.restore_note()),
            (false, &wanted, None)
        );
    }
}

#[test]
fn backup_encodings_are_stable() {
    let encoded = |change| hex(&CatalogCommand::Backup(change).to_bytes());
    for (change, wanted) in [
        (
            start(1, "/a", 3),
            "011b01 0100000000000000 020000002f61 01000000 010000006b 0100000076 0200000000000000 \
             0300000000000000 0900000000000000",
        ),
        (BackupChange::Stop, "011b02"),
        (
            BackupChange::Report(7, progress(8).into()),
            "011b03 0700000000000000 0800000000000000 01 0100000073 0100000000000000 010000006c \
             01000000 0200000000000000 0300000000000000 01 0400000000000000 0500000000000000 \
             0600000000000000 00 01 0100000065",
        ),
        (
            BackupChange::Report(
                7,
                BackupProgress { findings: findings(), ..BackupProgress::default() }.into(),
            ),
            "011b07 0700000000000000 0000000000000000 00 00 00 01 0100000000000000 010000006c 00 01000000 \
             0100000070",
        ),
        (BackupChange::FailJobs(base::DatabaseIndex(2)), "011b08 02000000"),
        (BackupChange::RestoreNote(Some("n".into())), "011b04 01 010000006e"),
        (
            BackupChange::RestoreAccess([("k".into(), "v".into())].into(), [].into()),
            "011b06 01000000 010000006b 0100000076 00000000",
        ),
    ] {
        assert_eq!(encoded(change), wanted.replace(' ', ""));
    }
}
