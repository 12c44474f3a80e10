//! Maps the databases of a backup to those of the cluster, and declares the missing ones. Conflicts are found
//! before anything is changed.

use super::arguments::Arguments;
use super::cluster::Cluster;
use base::DatabaseId;
use catalog::Catalog;
use catalog::state::databases::{DATABASES, DatabaseRecord, Mode};
use client::human;
use resp::Frame;
use status::json::Database;

/// A database of the backup, and where its keys go.
#[derive(Debug)]
pub(super) struct Destination {
    /// Its id and mode in the backup.
    pub(super) id: DatabaseId,
    pub(super) mode: Mode,
    /// Its name and number in the cluster.
    pub(super) name: String,
    pub(super) index: u32,
    /// The node through which it is reached.
    pub(super) address: String,
}

/// Says why the restore would mix its keys with others, if it would.
pub(super) fn occupied(arguments: &Arguments, cluster: &mut Cluster) -> Result<Option<String>, String> {
    let target = arguments.into.as_ref().or(arguments.db.as_ref());
    let declared =
        cluster.databases().iter().map(|database| database.index).filter(|index| *index >= DATABASES);
    let indexes: Vec<u32> = match target {
        Some(target) => find(cluster, target).into_iter().collect(),
        None => (0..DATABASES).chain(declared).collect(),
    };
    for index in indexes {
        let keys = cluster.count_keys(index)?;
        if keys > 0 {
            let (what, advice) = match target {
                Some(_) => ("the database", "name an empty or a new one with --into"),
                None => (
                    "the cluster",
                    "restore into a new one, or one database beside the others with --db and --into",
                ),
            };
            return Ok(Some(format!(
                "{what} isn't empty (database {index} has {}): {advice}",
                human::keys(keys)
            )));
        }
    }
    Ok(None)
}

/// The databases to restore, which all exist afterwards.
pub(super) fn prepare(
    arguments: &Arguments,
    catalog: &Catalog,
    cluster: &mut Cluster,
) -> Result<Vec<Destination>, String> {
    let is_dropped = |record: &DatabaseRecord| record.closing().is_some_and(|closing| closing.force);
    let all = || {
        catalog.databases().iter().map(|(index, record)| (index.0, record)).filter(|(_, it)| !is_dropped(it))
    };
    let Some(wanted) = &arguments.db else {
        all().try_for_each(|(index, record)| check(cluster, index, record))?;
        let restore =
            |(index, record)| destination(cluster, record, name_of(index, record).as_deref(), Some(index));
        return all().map(restore).collect();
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
    Ok(vec![destination(cluster, record, name.as_deref(), index)?])
}

/// The name under which a database must be declared. SWAPDB can move an unnamed one beyond number 15.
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

/// Fails if the cluster has a database that stands in the way of one of the backup.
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

/// The destination at `index`, or at a free number. With a `name`, it is declared unless it is already.
fn destination(
    cluster: &mut Cluster,
    record: &DatabaseRecord,
    name: Option<&str>,
    mut index: Option<u32>,
) -> Result<Destination, String> {
    let existing = index.and_then(|index| declared(cluster, index));
    let (address, old_name) = (cluster.address_of(existing), existing.map(|existing| existing.name.clone()));
    if let Some(name) = name.filter(|_| old_name.is_none()) {
        let number = index.map(|index| index.to_string());
        let mut args = vec!["DATABASE", "CREATE", name, "MODE", record.mode.name()];
        args.extend(number.iter().flat_map(|number| ["INDEX", number]));
        if let Frame::Integer(created) =
            cluster.call(&args.into_iter().map(str::as_bytes).collect::<Vec<_>>())?
        {
            println!("Created database {created}: '{}', {}.", human::printable(name), record.mode.name());
            index = u32::try_from(created).ok();
        }
    }
    let index = index.ok_or("the cluster didn't tell the number of a new database")?;
    let name = old_name.or(name.map(String::from)).unwrap_or_else(|| index.to_string());
    Ok(Destination { id: record.id, mode: record.mode, name, index, address })
}
