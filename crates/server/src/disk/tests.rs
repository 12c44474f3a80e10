use super::{RealDisk, in_parallel, is_new, spawn};
use base::log::Payload;
use base::{Entry, GroupId, Index, ReplicaId, Term};
use bytes::Bytes;
use std::io;
use std::sync::mpsc::channel;
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use storage::{DiskCompletion, DiskRequest, Durability, Op, OpenError, Options, Store, Token};

const GROUP: GroupId = GroupId(1);

fn entry(index: u64) -> Entry {
    let payload = Payload::Command(Bytes::from(format!("entry {index}")));
    Entry { term: Term(1), index: Index(index), payload }
}

fn options() -> Options {
    Options { segment_bytes: 64 << 10, ..Options::default() }
}

#[test]
fn acknowledged_writes_survive_a_restart() {
    assert_survives_restart(Durability::Synced, "disk");
    assert_survives_restart(Durability::Written, "disk-written");
}

fn assert_survives_restart(durability: Durability, name: &str) {
    let dir = crate::test_dir(name);
    let nested = dir.join("some").join("where");
    let (store, _) = Store::open(vec![RealDisk::new(&nested)], options()).unwrap();
    let (sender, completions) = channel();
    let disk = spawn(store, Box::new(move |completion| sender.send(completion).unwrap())).unwrap();
    let create = Op::CreateReplica { group: GROUP, replica: ReplicaId::new(1, 1) };
    disk.submit(DiskRequest::Write { token: Token(0), ops: vec![create], durability });
    for index in 1..=1000 {
        let ops = vec![Op::Append { group: GROUP, entries: vec![entry(index)] }];
        disk.submit(DiskRequest::Write { token: Token(index), ops, durability });
    }
    for token in 0..=1000 {
        let completion = completions.recv().unwrap();
        assert!(
            matches!(&completion, DiskCompletion::Written { token: Token(found), .. } if *found == token),
            "{completion:?}"
        );
    }
    let error = Store::open(vec![RealDisk::new(&nested)], options()).unwrap_err();
    assert!(matches!(error, OpenError::Locked { .. }), "{error}");
    disk.close();
    let (_store, recovery) = Store::open(vec![RealDisk::new(&nested)], options()).unwrap();
    assert_eq!(recovery.groups[&GROUP].entries.len(), 1000);
    assert!(recovery.warnings.is_empty(), "{:?}", recovery.warnings);
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn two_real_directories_mirror_each_other_and_a_lost_one_comes_back() {
    let dir = crate::test_dir("mirrors");
    let disks = || vec![RealDisk::new(dir.join("a")), RealDisk::new(dir.join("b"))];
    let (mut store, _) = Store::open(disks(), options()).unwrap();
    let create = Op::CreateReplica { group: GROUP, replica: ReplicaId::new(1, 1) };
    let entries = (1..=100).map(entry).collect();
    store.write(&[create, Op::Append { group: GROUP, entries }]).unwrap();
    drop(store);
    std::fs::remove_dir_all(dir.join("a")).unwrap();
    let trusting = Options { forgets_missing_mirrors: true, ..options() };
    let (store, recovery) = Store::open(disks(), trusting.clone()).unwrap();
    assert_eq!(recovery.groups[&GROUP].entries.len(), 100);
    drop(store);
    let (_store, recovery) = Store::open(vec![RealDisk::new(dir.join("a"))], trusting).unwrap();
    assert_eq!(recovery.groups[&GROUP].entries.len(), 100);
    std::fs::remove_dir_all(dir).unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn only_the_current_segment_keeps_a_second_descriptor() {
    let dir = crate::test_dir("descriptors");
    let (mut store, _) = Store::open(vec![RealDisk::new(&dir)], options()).unwrap();
    store.write(&[Op::CreateReplica { group: GROUP, replica: ReplicaId::new(1, 1) }]).unwrap();
    for index in 1..=20 {
        let large = Entry { payload: Payload::Command(vec![1; 20_000].into()), ..entry(index) };
        store.write(&[Op::Append { group: GROUP, entries: vec![large] }]).unwrap();
    }
    let segments = store.write(&[]).unwrap().segments as usize;
    let is_segment = |path: &std::path::PathBuf| path.starts_with(&dir) && !path.ends_with(super::LOCK);
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let open = descriptors.filter_map(|it| std::fs::read_link(it.path()).ok()).filter(is_segment).count();
    assert!(segments > 5 && (segments..=segments + 1).contains(&open), "{open} for {segments} segments");
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_directory_is_new_until_something_is_in_it() {
    let dir = crate::test_dir("new");
    assert!(is_new(&dir));
    assert!(is_new(&dir.join("missing")));
    std::fs::write(dir.join("lock"), "").expect("it can be written");
    assert!(!is_new(&dir));
    assert!(!is_new(&dir.join("lock")), "a file is no directory");
}

/// A file whose sync returns only once `wanted` files are being synced.
#[derive(Debug)]
struct BarrierFile<'a> {
    syncing: &'a (Mutex<usize>, Condvar),
    wanted: usize,
    fails: bool,
}

impl BarrierFile<'_> {
    fn sync_data(&self) -> io::Result<()> {
        let (count, changed) = self.syncing;
        let mut count = count.lock().unwrap();
        *count += 1;
        changed.notify_all();
        let waited = changed.wait_timeout_while(count, Duration::from_secs(20), |count| *count < self.wanted);
        assert!(!waited.unwrap().1.timed_out(), "the others are synced only when this one is done");
        if self.fails { Err(io::Error::other("it can't be synced")) } else { Ok(()) }
    }
}

#[test]
fn mirrors_sync_in_parallel_and_fail_independently() {
    let syncing = (Mutex::new(0), Condvar::new());
    let files = [false, true, false].map(|fails| BarrierFile { syncing: &syncing, wanted: 3, fails });
    let results = in_parallel(&files.each_ref(), BarrierFile::sync_data);
    let failed: Vec<bool> = results.iter().map(Result::is_err).collect();
    assert_eq!(failed, [false, true, false]);
    assert!(in_parallel(&[], BarrierFile::sync_data).is_empty());
}
