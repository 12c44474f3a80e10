//! The backups that a release took are restored without loss. `recording` describes their contents.

use super::contents::{assert_same_lines, contents, database_contents};
use super::data_directory::{
    ENGINES, PASSWORD, PHASES, assert_producers_are_remembered, assert_settings_and_users, authenticated,
    engine_clients, job_state,
};
use super::{Binary, Release, addr_with_password, succeed};
use crate::common::{Dir, Ports, copy_directory, wait_for};
use std::path::Path;

#[test]
fn a_full_backup_of_0_2_0_is_restored_without_loss() {
    check_restore(Release::V0_2_0, "full");
}

#[test]
fn a_full_backup_of_0_3_0_is_restored_without_loss() {
    check_restore(Release::V0_3_0, "full");
}

#[test]
fn a_full_backup_of_0_4_0_is_restored_without_loss() {
    check_restore(Release::V0_4_0, "full");
}

#[test]
fn a_continuous_backup_of_0_2_0_is_restored_without_loss() {
    check_restore(Release::V0_2_0, "continuous");
}

#[test]
fn a_continuous_backup_of_0_3_0_is_restored_across_a_split() {
    check_restore(Release::V0_3_0, "continuous");
}

#[test]
fn a_continuous_backup_of_0_4_0_is_restored_across_a_split_and_swaps() {
    check_restore(Release::V0_4_0, "continuous");
}

fn check_restore(release: Release, name: &str) {
    let (binary, dir) = (Binary::current(), Dir::new("old-backup"));
    let backup = dir.at(name);
    copy_directory(&release.recorded("backups").join(name), Path::new(&backup));
    binary.succeed(&["backup", "verify", &backup]);

    // The original had four shards or more.
    let flags = ["--dir", "data", "--engines", "2", "--shards", "3", "--segment-bytes", "1mb"];
    let mut node = binary.start_in(&dir, Ports::for_engines(ENGINES), &flags);
    wait_for("both engines are members", || (node.status()?["nodes"].as_array()?.len() == 2).then_some(()));
    node.wait_ready();
    succeed(&mut node.client(), &format!("CONFIG SET requirepass {PASSWORD}"));
    binary.succeed(&["restore", &backup, &addr_with_password(&node)]);

    let mut clients = engine_clients(&node);
    wait_for("the second engine has the available database", || {
        (database_contents(&mut clients[0], "carts") == database_contents(&mut clients[1], "carts"))
            .then_some(())
    });
    assert_same_lines(&contents(&node, release), &release.recorded_text("backups/contents.txt"));
    assert_settings_and_users(&node);
    assert_producers_are_remembered(&node);
    // A cursor means nothing in other shards.
    for phase in PHASES {
        assert_eq!(job_state(&mut authenticated(node.ports.client), &format!("paused-{phase}")), "failed");
    }
}
