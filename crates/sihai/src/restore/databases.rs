//! Maps the databases of a backup to the databases of the cluster, and creates the missing ones. Conflicts
//! are found before anything is changed.

use super::arguments::Arguments;
use super::cluster::Cluster;
use super::record::{Record, Source};
use crate::backup::moment;
use crate::gateways::Gateways;
use base::{DatabaseId, NodeId, UnixMillis};
use catalog::Catalog;
use catalog::backup::RESTORE_KEY;
use catalog::state::databases::{DATABASES, DatabaseRecord, Mode};
use client::{human, outln};
use resp::Frame;
use status::json::Database;

const OTHER_COPIES: &str = "The others can be restored one at a time, with --db";

/// A database of the backup, and where its keys go.
#[derive(Debug)]
pub(super) struct Destination {
    /// The database's id and mode in the backup. `Mode::Local` names the node whose keys are restored.
    pub(super) id: DatabaseId,
    pub(super) mode: Mode,
    /// The database's name and number in the cluster. [`declare`] assigns a number if there is none.
    pub(super) name: String,
    pub(super) index: Option<u32>,
    /// Whether the database is consistent in the cluster.
    pub(super) is_consistent: bool,
    /// Whether the database is available in the cluster.
    pub(super) is_available: bool,
    /// The node whose copy gets the keys, if the cluster already has this database as a local database.
    pub(super) home: Option<u32>,
    /// The nodes through which the database is written.
    pub(super) gateways: Gateways,
    is_new: bool,
}

/// A database of the cluster that isn't empty.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) index: u32,
    pub(super) gateways: Gateways,
    pub(super) record: Option<Record>,
    /// The number of keys, without the key of the restore's record.
    pub(super) keys: u64,
    is_consistent: bool,
}

impl Destination {
    /// The database's number in the cluster. Panics if `declare` hasn't assigned it yet.
    pub(super) fn number(&self) -> u32 {
        self.index.expect("keys are written only after the databases are declared")
    }
}

impl Contents {
    /// The interrupted restore that the database's keys come from, if there is one.
    pub(super) fn source(&self) -> Option<&Source> {
        self.record.as_ref().filter(|_| self.keys > 0).map(|record| &record.source)
    }
}

/// Finds the non-empty databases among those that the restore may write to.
pub(super) fn survey(arguments: &Arguments, cluster: &mut Cluster) -> Result<Vec<Contents>, String> {
    let beyond =
        cluster.databases().iter().map(|database| database.index).filter(|index| *index >= DATABASES);
    let indexes: Vec<u32> = match arguments.into.as_ref().or(arguments.db.as_ref()) {
        Some(target) => find(cluster, target).into_iter().collect(),
        None => (0..DATABASES).chain(beyond).collect(),
    };
    let mut all = Vec::new();
    for index in indexes {
        let database = declared(cluster, index);
        let is_consistent = database.is_none_or(|database| database.mode == Mode::Consistent.name());
        let gateways = cluster.gateways_of(is_consistent, database.and_then(|database| database.node));
        let keys = cluster.count_keys(&gateways, index, is_consistent)?;
        if keys > 0 {
            let stored = cluster.call_in(&gateways, index, &[&[b"GET", RESTORE_KEY]])?;
            let record: Option<Record> = stored.as_bytes().and_then(|text| serde_json::from_slice(text).ok());
            all.push(Contents {
                index,
                gateways,
                keys: keys - u64::from(record.is_some()),
                record,
                is_consistent,
            });
        }
    }
    Ok(all)
}

/// Fails if the restore would mix its keys with other keys. In the backup's own cluster (`is_own`), available
/// and local databases that have keys are skipped instead, because a FLUSHALL of the consistent databases
/// doesn't empty them. Returns the numbers of the skipped databases.
pub(super) fn check_empty(
    arguments: &Arguments,
    contents: &[Contents],
    source: &Source,
    is_own: bool,
) -> Result<Vec<u32>, String> {
    let mut spared = Vec::new();
    for database in contents.iter().filter(|it| it.keys > 0 && it.source() != Some(source)) {
        let (index, keys) = (database.index, human::keys(database.keys));
        return Err(match (database.source(), &arguments.db) {
            (Some(Source { series, time_ms, .. }), _) => format!(
                "the keys in database {index} come from an interrupted restore of the moment {} of {series}: resume that \
                 with its command, or flush them",
                moment::format(UnixMillis(*time_ms))
            ),
            (None, None) if is_own && !database.is_consistent => {
                spared.push(index);
                continue;
            }
            (None, None) => format!(
                "the cluster isn't empty (database {index} has {keys}): restore into a new one, or one database beside the \
                 others with --db and --into"
            ),
            (None, Some(_)) => {
                let place = if database.is_consistent {
                    String::new()
                } else {
                    format!(" at {}", database.gateways.current().address)
                };
                format!(
                    "the database isn't empty (database {index} has {keys}{place}): name an empty or a new one with --into"
                )
            }
        });
    }
    Ok(spared)
}

/// The databases to restore.
pub(super) fn plan(
    arguments: &Arguments,
    catalog: &Catalog,
    cluster: &Cluster,
) -> Result<Vec<Destination>, String> {
    let mut destinations = map_databases(arguments, catalog, cluster)?;
    for destination in &mut destinations {
        let Some((_, record)) = catalog.database_by_id(destination.id) else { continue };
        let homes: Vec<NodeId> =
            record.homes().filter(|home| catalog.active_member(*home).is_some()).collect();
        let list = homes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        let name = human::printable(record.name.as_deref().unwrap_or_default());
        match (&homes[..], arguments.local_from.map(NodeId)) {
            ([], _) => {}
            ([home], named) if arguments.db.is_none() || named.is_none() => {
                destination.mode = Mode::Local(*home)
            }
            (_, Some(home)) if homes.contains(&home) => {
                destination.mode = Mode::Local(home);
                if homes.len() > 1 {
                    outln!("'{name}' is node {home}'s copy, of those on the nodes {list}. {OTHER_COPIES}.");
                }
            }
            (_, Some(other)) => {
                return Err(format!(
                    "--local-from: node {other} had no local database '{name}'; it was on node {list}"
                ));
            }
            (_, None) => {
                return Err(format!(
                    "the nodes {list} each had their own local database '{name}': name one of them with --local-from. {OTHER_COPIES}"
                ));
            }
        }
    }
    Ok(destinations)
}

/// Sets the databases' memory limits, once their keys are written. In the backup's own cluster, only newly
/// created databases get their limits.
pub(super) fn restore_limits(
    catalog: &Catalog,
    destinations: &[Destination],
    is_own: bool,
    cluster: &mut Cluster,
) -> Result<(), String> {
    for destination in destinations {
        let Some((_, DatabaseRecord { options, .. })) = catalog.database_by_id(destination.id) else {
            continue;
        };
        let has_limits = options.maxmemory > 0 || options.policy.is_some();
        if has_limits && (destination.is_new || !is_own) {
            let (number, bytes) = (destination.number().to_string(), options.maxmemory.to_string());
            let policy = options.policy.map_or("default", |policy| policy.name);
            cluster.call(
                &["DATABASE", "SET", &number, "MAXMEMORY", &bytes, "MAXMEMORY-POLICY", policy]
                    .map(str::as_bytes),
            )?;
            outln!("Database {number} has its limits again: MAXMEMORY {bytes} MAXMEMORY-POLICY {policy}.");
        }
    }
    Ok(())
}

fn map_databases(
    arguments: &Arguments,
    catalog: &Catalog,
    cluster: &Cluster,
) -> Result<Vec<Destination>, String> {
    let is_dropped = |record: &DatabaseRecord| record.closing().is_some_and(|closing| closing.force);
    let all = || {
        catalog.databases().iter().map(|(index, record)| (index.0, record)).filter(|(_, it)| !is_dropped(it))
    };
    let Some(wanted) = &arguments.db else {
        all().try_for_each(|(index, record)| check(cluster, index, record))?;
        let restore =
            |(index, record)| destination(cluster, record, name_of(index, record).as_deref(), Some(index));
        return Ok(all().map(restore).collect());
    };
    let is_wanted = |(index, record): &(u32, &DatabaseRecord)| {
        record.name.as_ref() == Some(wanted) || wanted.parse() == Ok(*index)
    };
    let (index, record) = all().find(is_wanted).ok_or_else(|| {
        let names: Vec<&str> = all().filter_map(|(_, record)| record.name.as_deref()).collect();
        format!("at that moment there was no database '{wanted}'; there were 0 to 15, and these: {names:?}")
    })?;
    let target = arguments.into.as_ref().unwrap_or(wanted);
    let is_free = |index: &u32| *index >= DATABASES && declared(cluster, *index).is_none();
    let (name, index) = match (find(cluster, target), target.parse().ok()) {
        (Some(existing), _) if record.mode == Mode::Consistent || declared(cluster, existing).is_some() => {
            (None, Some(existing))
        }
        (_, Some(number)) if arguments.into.is_none() => (name_of(index, record), Some(number)),
        (_, Some(number)) => (Some(format!("restored-{number}")), Some(number)),
        (_, None) => (Some(target.clone()), Some(index).filter(is_free)),
    };
    Ok(vec![destination(cluster, record, name.as_deref(), index)])
}

/// Creates the databases that don't exist yet.
pub(super) fn declare(destinations: &mut [Destination], cluster: &mut Cluster) -> Result<(), String> {
    for Destination { name, mode, index, gateways, .. } in destinations.iter_mut().filter(|it| it.is_new) {
        let number = index.map(|index| index.to_string());
        let mut args = vec!["DATABASE", "CREATE", name, "MODE", mode.name()];
        args.extend(number.iter().flat_map(|number| ["INDEX", number]));
        let reply =
            cluster.call_via(gateways, &[&args.into_iter().map(str::as_bytes).collect::<Vec<_>>()])?;
        let Frame::Integer(created) = reply else {
            return Err("the cluster didn't tell the number of a new database".into());
        };
        outln!("Created database {created}: '{}', {}.", human::printable(name), mode.name());
        *index = Some(created as u32);
    }
    Ok(())
}

/// The name under which a database must be created. An unnamed database needs a name if SWAPDB has moved it
/// beyond number 15.
fn name_of(index: u32, record: &DatabaseRecord) -> Option<String> {
    record.name.clone().or_else(|| (index >= DATABASES).then(|| format!("restored-{index}")))
}

/// The number of an existing database.
fn find(cluster: &Cluster, name_or_number: &str) -> Option<u32> {
    match name_or_number.parse() {
        Ok(index) => Some(index)
            .filter(|index| *index < DATABASES || cluster.databases().iter().any(|it| it.index == *index)),
        Err(_) => cluster.databases().iter().find(|it| it.name == name_or_number).map(|it| it.index),
    }
}

fn declared(cluster: &Cluster, index: u32) -> Option<&Database> {
    cluster.databases().iter().find(|database| database.index == index && !database.name.is_empty())
}

/// Fails if a database of the cluster conflicts with this database of the backup by number, name or mode.
fn check(cluster: &Cluster, index: u32, record: &DatabaseRecord) -> Result<(), String> {
    let is_in_the_way = |other: &&Database| match (other.index == index, &record.name) {
        (true, name) => {
            other.mode != record.mode.name() || name.as_ref().is_some_and(|name| *name != other.name)
        }
        (false, name) => name.as_ref() == Some(&other.name),
    };
    match cluster.databases().iter().filter(|other| !other.name.is_empty()).find(is_in_the_way) {
        Some(other) => Err(format!(
            "the cluster's database {} ('{}', {}) conflicts with the backup's database {index} ('{}', {}): drop it first",
            other.index,
            other.name,
            other.mode,
            record.name.as_deref().unwrap_or_default(),
            record.mode.name()
        )),
        None => Ok(()),
    }
}

/// The destination at `index`, or at a free number. With a `name`, the database will be created unless it
/// exists.
fn destination(
    cluster: &Cluster,
    record: &DatabaseRecord,
    name: Option<&str>,
    index: Option<u32>,
) -> Destination {
    let existing = index.and_then(|index| declared(cluster, index));
    let mode = existing.map_or(record.mode.name(), |existing| &existing.mode);
    let (is_consistent, home) =
        (mode == Mode::Consistent.name(), existing.and_then(|existing| existing.node));
    let known_name = existing.map(|existing| existing.name.as_str()).or(name);
    Destination {
        id: record.id,
        mode: record.mode,
        name: known_name.map_or_else(|| index.unwrap_or_default().to_string(), String::from),
        index,
        is_consistent,
        is_available: mode == Mode::Available.name(),
        home,
        gateways: cluster.gateways_of(is_consistent, home),
        is_new: existing.is_none() && name.is_some(),
    }
}
