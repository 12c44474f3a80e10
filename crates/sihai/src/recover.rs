//! `sihai recover`: makes a new cluster of one node from the directories of stopped nodes. The `recovery`
//! crate decides and writes; this module finds the directories, prints the plan and installs the result.

/// The command line.
pub mod arguments;
/// A data directory that can't be written.
pub(crate) mod read_only;
/// The plan, as text.
pub(crate) mod report;

use self::arguments::{Recover, Sources};
use self::read_only::ReadOnlyDisk;
use base::{GroupId, NodeId};
use catalog::acl::password::PasswordDigest;
use client::{errln, human, outln};
use recovery::{Error, Options, Plan, Survivors};
use server::disk::{self, RealDisk};
use server::{clock, host, install, random};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use storage::{Disk, OpenError, Store, WriteError};

/// How often progress is printed.
const PROGRESS_PERIOD: Duration = Duration::from_secs(2);
/// The length of the new log's segment, which holds only manifests. The node starts its own.
const SEGMENT_BYTES: u64 = 256 << 10;

/// Prints the plan, and with `--accept-data-loss` carries it out.
pub fn run(arguments: &Recover) -> Result<(), String> {
    let Recover { dir: dirs, sources, accept_data_loss } = arguments;
    if *accept_data_loss {
        prepare(dirs)?;
        if install::is_pending(dirs) {
            let _locks = lock(dirs)?;
            outln!("An earlier recovery was interrupted after it had written everything; finishing it.");
            outln!("{}", report::next_steps(&install::finish(dirs)?, None));
            return Ok(());
        }
    }
    let (survivors, mut plan) = read(dirs, sources).map_err(|why| format!("{why}\nNothing was changed."))?;
    // A recovered node that has run since may be an old copy. It is recovered again, to get a new cluster id
    // and higher revisions.
    if sources.survivor.is_empty() && is_recovered(&plan) && !survivors.has_run() {
        outln!("This node was recovered already, and is whole. Nothing was changed.");
        outln!("{}", report::next_steps(&[], Some(&plan)));
        return Ok(());
    }
    let mut text = report::plan(&plan);
    outln!("{text}");
    if !accept_data_loss {
        outln!("{}", report::HOW_TO_PROCEED);
        return Ok(());
    }
    if plan.may_lack_access_rules() {
        let password = format!("{:032x}", random::u128());
        plan.catalog.lock_users(PasswordDigest::of(password.as_bytes()));
        let line = format!("The default user's new password is {password}\n");
        outln!("{line}");
        text += &line;
    }
    let cluster = random::u128();
    let node = build(dirs, &survivors, &plan, cluster).map_err(|why| {
        install::discard(dirs);
        format!("{why}\nThe node's files are as they were.")
    })?;
    let kept = install::commit(dirs, &text).and_then(|()| install::finish(dirs))?;
    let steps = report::next_steps(&kept, Some(&plan));
    outln!("This is node {node} of the new cluster {cluster:032x} now. {steps}");
    Ok(())
}

/// Whether the directory is the intact result of an earlier recovery. A second recovery would hide the losses
/// of the first.
fn is_recovered(plan: &Plan) -> bool {
    !plan.catalog.former_clusters().is_empty()
        && plan.catalog.hosts().engines.len() == 1
        && plan.warnings.is_empty()
        && report::losses(plan).is_empty()
}

/// Locks a node's mirrors and the other survivors, each with all its engines, and makes the plan.
pub(crate) fn read(dirs: &[PathBuf], sources: &Sources) -> Result<(Survivors<ReadOnlyDisk>, Plan), String> {
    let mut nodes = Vec::new();
    for mirrors in [dirs].into_iter().chain(sources.survivor.iter().map(|mirrors| &mirrors.0[..])) {
        install::refuse_if_pending(mirrors)?;
        mirrors.iter().try_for_each(|dir| require_data_directory(dir))?;
        for number in 1..=host::existing_engines(mirrors) {
            let used = host::engine_dirs(mirrors, number).into_iter().filter(|dir| disk::was_used(dir));
            nodes.push(used.map(ReadOnlyDisk::new).collect::<Vec<_>>());
        }
    }
    nodes.retain(|mirrors| !mirrors.is_empty());
    let survivors = Survivors::open(nodes, crate::temporary::value_cache()).map_err(|error| match error {
        Error::Open(OpenError::Identities { one, other }) => format!(
            "{} belongs to {}, but {} to {}; --dir names the mirrors of one node, and --survivor each other \
             node",
            one.0, one.1, other.0, other.1
        ),
        error => error.to_string(),
    })?;
    let options = Options::new(sources.stop_at_corruption);
    let plan = survivors.plan(options, &mut progress("reading")).map_err(|error| error.to_string())?;
    Ok((survivors, plan))
}

/// Prints the group and the bytes so far to stderr, at a limited rate.
pub(crate) fn progress(doing: &'static str) -> impl FnMut(GroupId, u64) {
    let (mut shown, mut total) = (Instant::now(), 0);
    move |group, bytes| {
        total += bytes;
        if shown.elapsed() >= PROGRESS_PERIOD {
            shown = Instant::now();
            errln!("{doing} {group}: {} so far", human::bytes(total));
        }
    }
}

fn require_data_directory(dir: &Path) -> Result<(), String> {
    match std::fs::read_dir(dir) {
        Err(error) => Err(format!("{} can't be read: {error}", dir.display())),
        Ok(_) if disk::was_used(dir) => Ok(()),
        Ok(_) => {
            Err(format!("{} holds nothing of Sihai's: is another disk to be mounted there?", dir.display()))
        }
    }
}

/// Makes sure that the node will be able to use the new files, and can't start while they are written.
pub(crate) fn prepare(dirs: &[PathBuf]) -> Result<(), String> {
    for dir in dirs {
        require_data_directory(dir)?;
        let owner = std::fs::metadata(dir.join("sihai")).map(|format| format.uid());
        if let Some(owner) = owner.ok().filter(|owner| *owner != rustix::process::geteuid().as_raw()) {
            return Err(format!(
                "the files in {} belong to user {owner}, who couldn't open the new ones; run this as that user",
                dir.display()
            ));
        }
    }
    // A copy may lack the lock file, and a read-only disk doesn't create one.
    lock(dirs).map(drop)
}

fn lock(dirs: &[PathBuf]) -> Result<Vec<RealDisk>, String> {
    let lock = |dir: &PathBuf| {
        let mut disk = RealDisk::new(dir);
        match disk.lock() {
            Ok(()) => Ok(disk),
            Err(storage::LockError::Held) => {
                Err(Error::Open(OpenError::Locked { disk: disk.name() }).to_string())
            }
            Err(storage::LockError::Io(error)) => Err(format!("{} can't be locked: {error}", dir.display())),
        }
    };
    dirs.iter().map(lock).collect()
}

/// The options for writing to the directories of a stopped node.
pub(crate) fn store_options() -> storage::Options {
    storage::Options { segment_bytes: SEGMENT_BYTES, salt: random::u64() as u32, ..Default::default() }
}

/// Writes the new node beside the old files.
fn build(
    dirs: &[PathBuf],
    survivors: &Survivors<ReadOnlyDisk>,
    plan: &Plan,
    cluster: u128,
) -> Result<NodeId, String> {
    let full = || {
        let text = "there is no room for the recovered data beside the old files; free some space, or copy the \
                    directory to a larger disk and recover it there";
        text.to_string()
    };
    let disks = install::begin(dirs)?.into_iter().map(RealDisk::new).collect();
    let (mut store, _) = Store::open(disks, store_options()).map_err(|error| match error {
        OpenError::Full { .. } => full(),
        OpenError::Io { error, .. } if error.kind() == std::io::ErrorKind::StorageFull => full(),
        error => error.to_string(),
    })?;
    let node =
        match survivors.rebuild(plan, &mut store, (cluster, clock::wall()), &mut progress("rebuilding")) {
            Err(Error::Write(WriteError::Full(_))) => return Err(full()),
            result => result.map_err(|error| error.to_string())?,
        };
    // The store continues silently without a mirror that fails, so check for a degraded mirror here.
    match store.write(&[]).map_err(|error| error.to_string())?.degraded.first() {
        Some(mirror) => Err(format!("{mirror} can't be written; repair that disk, or leave its --dir out")),
        None => Ok(node),
    }
}
