//! Restores functions, scripts, jobs, settings and users.
//!
//! A cluster's own backup is usually restored to get keys back. The cluster's users and settings may have
//! been changed on purpose since, so they are restored only on request. The operator's own login is never
//! taken away.

use super::arguments::Arguments;
use super::cluster::Cluster;
use super::databases::Destination;
use crate::query::field;
use base::{DatabaseIndex, OrdMap};
use bytes::Bytes;
use catalog::Catalog;
use catalog::acl::permissions::Access;
use catalog::acl::{DEFAULT, User};
use catalog::backup::BackupChange;
use catalog::state::setting;
use client::connection::Credentials;
use client::human::{self, printable};
use client::{errln, outln};
use resp::Frame;

/// How long a job may take to stop, in seconds.
const JOB_STOP_SECONDS: &[u8] = b"20";

const MAXMEMORY: &str = "maxmemory";

/// The notes and omissions that the operator must be told about after the metadata is restored.
#[derive(Debug, Default)]
pub(super) struct Remarks {
    notes: Vec<String>,
    omissions: Vec<String>,
}

impl Remarks {
    /// Prints the notes and the omissions. Returns true if nothing was left out.
    pub(super) fn print(&self) -> bool {
        self.notes.iter().for_each(|note| outln!("{}", printable(note)));
        self.omissions.iter().for_each(|omission| errln!("NOT restored: {}", printable(omission)));
        self.omissions.is_empty()
    }
}

/// Ends the jobs on the databases that are replaced, whose cursors would skip or repeat keys.
pub(super) fn fail_jobs(destinations: &[Destination], cluster: &mut Cluster) -> Result<(), String> {
    let jobs = cluster.call(&[b"JOB", b"LIST"])?;
    for destination in destinations {
        let is_affected = |job: &&Frame| {
            matches!(
                field(job, "state").and_then(Frame::as_bytes),
                Some(b"running" | b"paused" | b"cancelling")
            ) && field(job, "database") == Some(&Frame::Integer(destination.number().into()))
        };
        let (mut names, mut spares_some) = (Vec::new(), false);
        for job in jobs.elements().unwrap_or_default().iter().filter(is_affected) {
            let name = field(job, "name").and_then(Frame::as_bytes).unwrap_or_default();
            match is_on_other_copy(name, destination, cluster)? {
                true => spares_some = true,
                false => names.push(name),
            }
        }
        for name in names {
            // `FailJobs` would also end the jobs on the other nodes' copies of a local database.
            match !spares_some {
                true => cluster.change(&BackupChange::FailJobs(DatabaseIndex(destination.number())))?,
                false => _ = cluster.call(&[b"JOB", b"CANCEL", name])?,
            }
            let shown = printable(&String::from_utf8_lossy(name)).into_owned();
            let state = cluster.call(&[b"JOB", b"WAIT", name, JOB_STOP_SECONDS])?;
            if matches!(state.as_bytes(), Some(b"running" | b"cancelling")) {
                return Err(format!(
                    "job '{shown}' doesn't stop, so no key was restored: see `sihai job status`"
                ));
            }
            outln!("Job '{shown}' has ended, since the keys of its database are replaced.");
        }
    }
    Ok(())
}

/// Restores the metadata that the arguments ask for, except in a dry run. `is_own` is true if the backup was
/// taken from this cluster.
pub(super) fn restore(
    arguments: &Arguments,
    catalog: &Catalog,
    is_own: bool,
    cluster: &mut Cluster,
) -> Result<Remarks, String> {
    let mut remarks = Remarks::default();
    let is_wanted = |is_asked| arguments.db.is_none() && (!is_own || is_asked);
    let (has_settings, has_users) = (is_wanted(arguments.settings), is_wanted(arguments.access));
    let (restored, kept) = match arguments.dry_run {
        true => ("would be restored, too", "would stay as they are"),
        false => ("are restored, too", "stay as they are"),
    };
    let parts = [
        ("Functions, scripts, jobs and settings", has_settings, "--settings"),
        ("Users", has_users, "--access"),
    ];
    remarks.notes.extend(parts.iter().filter(|_| arguments.db.is_none()).map(|(what, is_wanted, flag)| {
        match is_wanted {
            true => format!("{what} {restored}."),
            false => format!("{what} {kept}, since the backup is this cluster's own; {flag} restores them."),
        }
    }));
    let chosen =
        catalog::backup::PLACEMENT_SETTINGS.into_iter().filter_map(|key| Some((key, catalog.setting(key)?)));
    // The value `yes` isn't worth a remark: most clusters have `auto-split yes` from their start.
    let chosen: Vec<String> = chosen
        .chain(catalog.setting(setting::CHANGED_ELECTION_TIMEOUT).map(|it| (setting::ELECTION_TIMEOUT, it)))
        .filter(|(_, value)| !["yes", ""].contains(value))
        .map(|(key, value)| format!("{key} {value}"))
        .collect();
    if has_settings && !chosen.is_empty() {
        remarks.notes.push(format!(
            "The settings of placement aren't restored. The backup's cluster had: {}.",
            chosen.join(", ")
        ));
    }
    for job in catalog.jobs().active().filter(|_| !has_settings) {
        remarks.notes.push(format!(
            "Job '{}' was unfinished at that moment, so it has processed only part of the keys as of then, whatever its \
             status says now.",
            job.name
        ));
    }
    let users =
        if has_users { users_of(catalog, cluster.credentials(), &mut remarks) } else { OrdMap::new() };
    if arguments.dry_run {
        return Ok(remarks);
    }
    if has_settings {
        restore_programs(catalog, cluster)?;
    }
    let mut settings = if has_settings { catalog.portable_settings() } else { OrdMap::new() };
    // A cluster with fewer nodes than the original has more data on each node, so `maxmemory` may be too low.
    let limit =
        settings.get(MAXMEMORY).and_then(|bytes| bytes.parse::<u64>().ok()).filter(|bytes| *bytes > 0);
    if let Some((limit, used)) =
        limit.map(|it| (it, cluster.largest_node_bytes())).filter(|(it, used)| used > it)
    {
        settings.remove(MAXMEMORY);
        remarks.omissions.push(format!(
            "maxmemory, which was {}: a node holds {} here, and would evict keys or refuse writes",
            human::bytes(limit),
            human::bytes(used)
        ));
    }
    // Both changes clear the note that an interrupted restore by release 0.2.0 may have left in the catalog.
    match has_settings || has_users {
        true => cluster.change(&BackupChange::RestoreAccess(settings, users))?,
        false => cluster.change(&BackupChange::RestoreNote(None))?,
    }
    Ok(remarks)
}

/// Whether a job runs on a copy of a local database other than the copy that is being restored.
fn is_on_other_copy(job: &[u8], destination: &Destination, cluster: &mut Cluster) -> Result<bool, String> {
    let Some(home) = destination.home else { return Ok(false) };
    let status = cluster.call(&[b"JOB", b"STATUS", job])?;
    let node = field(&status, "shards").and_then(|shards| field(shards.elements()?.first()?, "node"));
    Ok(node.is_some_and(|node| *node != Frame::Integer(home.into())))
}

fn restore_programs(catalog: &Catalog, cluster: &mut Cluster) -> Result<(), String> {
    for library in catalog.scripts().libraries() {
        cluster.call(&[b"FUNCTION", b"LOAD", b"REPLACE", &library.code])?;
    }
    for text in catalog.scripts().texts() {
        cluster.call(&[b"SCRIPT", b"LOAD", text])?;
    }
    for job in catalog.jobs().all() {
        let database = catalog.database_by_id(job.definition.spec.database);
        let index = database.map_or(DatabaseIndex(u32::MAX), |(index, _)| index);
        cluster.change(&BackupChange::RestoreJob(index, Box::new(job.clone())))?;
    }
    Ok(())
}

/// The backup's users. The operator's user is left out if restoring it would lock the operator out.
fn users_of(catalog: &Catalog, operator: &Credentials, remarks: &mut Remarks) -> OrdMap<Bytes, User> {
    let mut users = catalog.users().clone();
    let name = Bytes::copy_from_slice(operator.user.as_deref().map_or(DEFAULT, str::as_bytes));
    let Some(user) = users.get(&name) else { return users };
    let shown = String::from_utf8_lossy(&name).into_owned();
    let accepts = user.accepts(operator.password.as_deref().unwrap_or_default());
    let why = match Access::new(name.clone(), user.clone()).can_administer() {
        // The catalog adds the cluster's own passwords to the default user's.
        true if name == DEFAULT && operator.password.is_some() => {
            remarks.notes.push("The password that this command has used stays valid.".into());
            return users;
        }
        true if name == DEFAULT && !accepts => {
            remarks
                .notes
                .push("The cluster requires the password of the backup's default user from now on.".into());
            return users;
        }
        true if accepts => return users,
        true => "has another password",
        false if user.enabled => "can't change users",
        false => "is off",
    };
    remarks.omissions.push(format!(
        "the user '{shown}', who {why} in the backup: that would lock you out. It keeps its present password and rights, \
         so restrict it with ACL SETUSER once you have logged in as another user"
    ));
    users.remove(&name);
    users
}
