//! The objects of a backup: their names, their envelope, and a restore from arbitrary contents.
#![no_main]

use backup::inventory::{Browse, Content, Inventory, Listed, Probe, Scope};
use backup::restore::{Archive, Restore, Spool, Visit};
use base::{GroupId, UnixMillis};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use server::archive::envelope;
use std::collections::BTreeMap;

const BACKUP: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/sihai/tests/integration/trouble/backup-1");

/// A recorded backup, so that the changes reach the decoders behind the manifest.
static RECORDED: std::sync::LazyLock<Objects> = std::sync::LazyLock::new(|| {
    let key = envelope::Key::read(format!("{BACKUP}/key").as_ref()).expect("it is checked in");
    let root = format!("{BACKUP}/continuous");
    let (mut paths, mut objects) = (vec![std::path::PathBuf::from(&root)], BTreeMap::new());
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|entry| entry.expect("it is readable").path()));
            continue;
        }
        let name = path.to_string_lossy()[root.len() + 1..].to_string();
        let content = envelope::open(&name, &std::fs::read(path).expect("it is readable"), Some(&key));
        objects.insert(name, content.expect("it is sound").to_vec());
    }
    Objects(objects)
});

#[derive(Clone)]
struct Objects(BTreeMap<String, Vec<u8>>);

impl Archive for Objects {
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        names.iter().try_for_each(|name| visit(name, self.0.get(name).ok_or("missing")?.clone().into()))
    }
}

impl Browse for Objects {
    fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, String> {
        let names = self.0.keys().filter(|name| name.starts_with(prefix) && name.as_str() > after);
        Ok(names.map(|name| Listed { name: name.clone(), bytes: 1, stored_at: UnixMillis(0) }).collect())
    }

    fn probe(&self, names: &[String]) -> Result<Vec<Probe>, String> {
        let content = |name| match self.0.get(name) {
            Some(bytes) => Content::Readable(bytes.clone().into()),
            None => Content::Faulty("missing".into()),
        };
        Ok(names.iter().map(|name| Probe { is_encrypted: Some(false), content: content(name) }).collect())
    }
}

#[derive(Default)]
struct Runs(Vec<(GroupId, Bytes)>);

impl Spool for Runs {
    fn push(&mut self, group: GroupId, run: &[u8]) -> Result<(), String> {
        self.0.push((group, Bytes::copy_from_slice(run)));
        Ok(())
    }

    fn read(&self, group: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String> {
        self.0.iter().filter(|(of, _)| *of == group).try_for_each(|(_, run)| visit(run.clone()))
    }
}

fuzz_target!(|input: (Vec<(u8, u16, u8)>, &str, &[u8])| {
    let (changes, name, body) = input;
    let mut sealed = [b"SIHAIBAK", body].concat();
    sealed.extend(storage::crc32c(&sealed).to_le_bytes());
    let _ = envelope::open("", &sealed, None);

    let mut objects = RECORDED.clone();
    for (object, at, byte) in changes {
        let nth = usize::from(object) % objects.0.len();
        let content = objects.0.values_mut().nth(nth).expect("it is in range");
        let at = usize::from(at) % content.len();
        content[at] = byte;
    }
    objects.0.entry(name.into()).or_default();
    let inventory = Inventory::read(&objects).expect("the store answers");
    inventory.expired(Scope::All, UnixMillis(u64::MAX), UnixMillis(u64::MAX));
    let Some(point) = inventory.point(UnixMillis(u64::MAX)) else { return };
    let mut spool = Runs::default();
    let Ok(restore) = Restore::open(&objects, &mut spool, point) else { return };
    let _ = restore.catalog();
    for part in &restore.manifest().parts {
        let _ = restore.read_keys(part, &mut |_| Ok(()));
    }
});
