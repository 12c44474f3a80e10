//! A recovery plan as text. [`losses`] is shared with `sihai export --dir`.

use base::{DatabaseId, GroupId, OrdMap, UnixMillis};
use catalog::state::databases::{Mode, is_available};
use client::human::{self, DateStyle, agreeing, grouped, keys, printable, quoted};
use recovery::{Plan, ReplicaReport, TornTransaction, Unchecked};
use std::path::PathBuf;

/// The advice that is printed after a plan that wasn't carried out.
pub const HOW_TO_PROCEED: &str = "\
Nothing was changed. If the missing nodes can come back with their directories, start them instead: then nothing is lost.
Otherwise make sure that no node of this cluster runs, and repeat this command with --accept-data-loss.
A copy that is to become a separate cluster needs the same command, and its original may go on running.";

const FOR_COPIES: &str = "\
If this is a COPY of a cluster that still runs, none of the addresses above is for it. Start it on other addresses, without
--join and --initial-members, let its further nodes join it there, and give its backups a location of their own.";

/// The most keys that are shown of one transaction.
const KEYS_SHOWN_MAX: usize = 100;

/// Formats the whole recovery plan.
pub fn plan(plan: &Plan) -> String {
    let mut lines = vec![format!("Recovery plan for cluster {:032x}", plan.catalog.cluster()), String::new()];
    lines.extend(table(plan));
    let mut lost = losses(plan);
    lost.extend(possible_lag(plan));
    if lost.is_empty() {
        lost.push("Nothing: every shard's only voter is here, and all its data is readable.".into());
    }
    let sections = [
        ("Found on disk", plan.warnings.clone()),
        ("Transactions that may be torn", torn_transactions(plan)),
        ("What is lost", lost),
        ("What changes", changes(plan)),
    ];
    for (title, items) in sections.into_iter().filter(|(_, items)| !items.is_empty()) {
        lines.extend([String::new(), format!("{title}:")]);
        lines.extend(items.iter().map(|item| format!("  - {}", printable(item))));
    }
    lines.join("\n") + "\n"
}

/// The instructions for the operator after a recovery that has moved the old files into `kept`.
pub fn next_steps(kept: &[PathBuf], plan: Option<&Plan>) -> String {
    let kept: Vec<String> = kept.iter().map(|dir| dir.display().to_string()).collect();
    let kept = if kept.is_empty() { "its subdirectory before-recovery".into() } else { kept.join(", ") };
    let mut steps = "Start it as before".to_string();
    let had_others =
        |plan: &Plan| plan.catalog.hosts().engines.len() > 1 || !plan.catalog.former_clusters().is_empty();
    if plan.is_none_or(had_others) {
        let member = plan.and_then(|plan| plan.catalog.nodes().get(&plan.survivor));
        let address = member.map_or("HOST:PEERPORT", |member| &member.addresses.peer);
        steps += &format!(
            ", and wait until it serves.\nThen start the other nodes with empty directories. Unless their \
             --initial-members has this node, give them --join {} instead of that flag, or they may create a second, empty \
             cluster",
            printable(address)
        );
    }
    let running = plan.and_then(|plan| plan.catalog.backup()).map(|backup| &backup.plan);
    let stopped =
        plan.and_then(|plan| plan.catalog.stopped_backup()).filter(|stopped| stopped.is_by_recovery);
    if let Some(backup) = running.or(stopped.map(|stopped| &stopped.plan)) {
        let command = crate::backup::start_command(backup);
        steps += &format!(
            ".\nThe continuous backup is STOPPED. Once all nodes serve, start it again: {}",
            printable(&command)
        );
    } else {
        steps += ".";
    }
    format!(
        "{steps}\n{FOR_COPIES}\nThe old files and this plan are in {kept}; delete them once the data is verified."
    )
}

/// The data that is known to be missing or doubtful, as sentences.
pub fn losses(plan: &Plan) -> Vec<String> {
    let mut lost = Vec::new();
    match &plan.meta {
        None => lost.push(
            "The catalog is unreadable: users, passwords, functions, settings and the names of databases are \
             lost."
                .into(),
        ),
        Some(meta) => lost.extend(damage(plan, "The catalog (users, databases, functions, settings)", meta)),
    }
    for (shard, report) in &plan.shards {
        let name = format!("Shard {}", shard.0);
        match report {
            None => lost.push(format!(
                "{name} has no surviving replica: all keys in slots {} are lost.",
                slots(plan, *shard)
            )),
            Some(report) => lost.extend(damage(plan, &name, report)),
        }
    }
    for own in &plan.local_groups {
        lost.extend(damage(plan, &format!("The available and local databases of node {}", own.node), own));
    }
    for (id, home) in plan.lost_local_databases() {
        let name = database(plan, id);
        lost.push(match plan.catalog.database_by_id(id).and_then(|(_, record)| plan.kept_home(record)) {
            Some(kept) => {
                format!("The keys that node {home} had in {name} are lost: only node {kept}'s copy is taken.")
            }
            None => format!("The keys of {name} are lost: it was local to node {home}."),
        });
    }
    for adopted in &plan.adopted {
        lost.push(match &adopted.declared {
            Some((index, name)) => format!(
                "The name and number of a database that is newer than the catalog are lost: its keys are in \
                 database {} ('{name}').",
                index.0
            ),
            None => "A database that is newer than the catalog is lost: all numbers are taken.".into(),
        });
    }
    if !plan.torn.is_empty() {
        let count = grouped(plan.torn.len() as u64);
        lost.push(format!("Transactions that may be torn: {count}, listed above. Check their keys."));
    }
    lost
}

/// The writes that may be missing although everything was readable.
pub fn possible_lag(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    if plan.shards.values().flatten().chain(&plan.meta).any(|report| !report.is_sole_voter) {
        lines.push(
            "Writes after each shard's last entry, if the other nodes have acknowledged any. Entries that \
             weren't known to be committed are applied, even if their clients got an error."
                .into(),
        );
    }
    let has_available = plan.catalog.databases().values().any(|record| record.mode == Mode::Available);
    let source = plan.available_from.filter(|_| has_available && plan.catalog.active().count() > 1);
    lines
        .extend(source.map(|node| format!("Writes to available databases that hadn't reached node {node}.")));
    if has_available && plan.available_from.is_none() {
        lines.push(
            "All available databases, in a recovery. `sihai export --dir` saves their readable keys.".into(),
        );
    }
    lines.extend(unchecked(plan));
    lines
}

/// One line for each transaction that may be torn.
pub fn torn_transactions(plan: &Plan) -> Vec<String> {
    let line = |TornTransaction { id, kept, missing, keys, without_keys }: &TornTransaction| {
        let mut names: Vec<String> =
            keys.iter().take(KEYS_SHOWN_MAX).map(|(id, key)| key_name(plan, *id, key.as_deref())).collect();
        names.extend((keys.len() > names.len()).then(|| format!("{} more", keys.len() - names.len())));
        let (at, kept, missing) = (date(id.timestamp.millis()), shard_list(kept), shard_list(missing));
        let mut line = format!("{id} at about {at}: kept on {kept}, may be missing on {missing}");
        if !names.is_empty() {
            line += &format!("; wrote {}", names.join(", "));
        }
        if !without_keys.is_empty() {
            line += &format!("; no log has its keys on {}", shard_list(without_keys));
        }
        line
    };
    plan.torn.iter().map(line).collect()
}

/// The lines of a table with the last entry of every group.
fn table(plan: &Plan) -> Vec<String> {
    let mut rows =
        vec![["shard", "slots", "from", "last entry", "term", "written at", "keys"].map(String::from)];
    let groups = plan.shards.iter().map(|(shard, report)| (shard.0.to_string(), slots(plan, *shard), report));
    for (name, slots, report) in [("meta".into(), String::new(), &plan.meta)].into_iter().chain(groups) {
        let Some(report) = report else {
            rows.push([&name, &slots, "NO REPLICA", "", "", "", ""].map(String::from));
            continue;
        };
        let stale = report.ancestor.map(|it| format!(", STALE: {it} before the split")).unwrap_or_default();
        let damaged = stale + if report.is_damaged() { ", DAMAGED" } else { "" };
        let from = format!("node {} ({}){damaged}", report.node, printable(&report.dir));
        let keys = if slots.is_empty() { String::new() } else { grouped(report.keys.values().sum()) };
        let (term, index) = report.last;
        rows.push([name, slots, from, grouped(index.0), term.0.to_string(), date(report.time), keys]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let line = |row: &[String; 7]| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_string()
    };
    rows.iter().map(line).collect()
}

/// Describes the unreadable parts of one replica, with a sentence for each loss.
fn damage(plan: &Plan, name: &str, report: &ReplicaReport) -> Vec<String> {
    let (mut lost, snapshot, last) = (Vec::new(), &report.snapshot, report.last.1.0);
    if snapshot.lost.contains(&0) {
        let text = "the header of the snapshot is unreadable. Transactions that were open then are kept here, \
                    even if other shards have rolled them back, and can't be named";
        lost.push(text.to_string());
    }
    let (count, chunks) = (snapshot.lost.iter().filter(|number| **number > 0).count(), snapshot.chunks);
    if count > 0 {
        let (are, them) = (agreeing(count as u64, "is", "are"), agreeing(count as u64, "it", "them"));
        lost.push(format!(
            "{count} of the {chunks} chunks of the snapshot {are} unreadable. The keys in {them} are lost, and \
             can't be named; later writes find them missing"
        ));
    }
    for (id, key) in &snapshot.dropped_keys {
        lost.push(format!("{} is lost, since only a part is readable", key_name(plan, *id, Some(key))));
    }
    for (id, key) in &snapshot.doubtful_keys {
        lost.push(format!("{} may lack elements", key_name(plan, *id, Some(key))));
    }
    for (first, last) in &report.gaps {
        let entries = if first == last {
            format!("entry {} is", first.0)
        } else {
            format!("entries {} to {} are", first.0, last.0)
        };
        lost.push(format!(
            "{entries} unreadable, and those writes are lost. The later entries are applied without them \
             (--stop-at-corruption drops those too)"
        ));
    }
    if report.unapplied > 0 {
        lost.push(format!(
            "all writes after entry {last} are lost; {} of their entries are readable",
            report.unapplied
        ));
    } else if let Some(why) = report.damaged.as_ref().filter(|_| report.gaps.is_empty()) {
        lost.push(format!("{why}. Any writes after entry {last} are lost"));
    } else if report.has_uncertain_tail {
        lost.push(format!("the end of the log is unreadable. Any writes after entry {last} are lost"));
    }
    lost.into_iter().map(|what| format!("{name}: {what}.")).collect()
}

/// Describes the transactions that may be torn but can't be listed one by one, with a line for each cause.
fn unchecked(plan: &Plan) -> Vec<String> {
    let mut by_cause: OrdMap<String, Vec<GroupId>> = OrdMap::new();
    let periods = plan.unchecked.values().filter_map(|cause| match cause {
        Unchecked::Forgotten { from, until } => Some((*from, *until)),
        _ => None,
    });
    let (from, until) = periods.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or_default();
    let since = if from.0 == 0 { String::new() } else { format!(" from {}", date(from)) };
    for (shard, cause) in &plan.unchecked {
        let cause = match cause {
            Unchecked::Lost => "all that had a part there".into(),
            Unchecked::Damaged => "any with a part in the unreadable data".into(),
            Unchecked::OnePhase => "any from the time when the cluster had one node".into(),
            Unchecked::Forgotten { .. } => {
                format!("any{since} until {}, if the replica was behind then and not just idle", date(until))
            }
        };
        by_cause.entry(cause).or_default().push(*shard);
    }
    let line = |(cause, shards): (String, Vec<GroupId>)| {
        format!(
            "Transactions that can't be named one by one may be torn on {}: {cause}.",
            shard_list(&shards)
        )
    };
    by_cause.into_iter().map(line).collect()
}

fn changes(plan: &Plan) -> Vec<String> {
    let mut lines = vec![
        "The node becomes a new cluster of one node with one engine. Old members are refused.".to_string(),
        "Key revisions jump above all that the old cluster can have issued.".to_string(),
    ];
    lines.extend(plan.may_lack_access_rules().then(|| {
        "The lost part of the catalog may have changed who can log in. So the default user gets all rights and a \
         new password, and all other users are turned off."
            .into()
    }));
    let (commits, aborts) = plan.open_transactions();
    if commits + aborts > 0 {
        lines.push(format!("Of the open transactions, {commits} are committed and {aborts} rolled back."));
    }
    for own in &plan.local_groups {
        for (id, count) in own.keys.iter().filter(|(id, _)| !is_available(**id)) {
            if plan.catalog.database_by_id(*id).is_some() && !plan.is_other_copy(*id, own.node) {
                let (name, count) = (database(plan, *id), keys(*count));
                lines.push(format!(
                    "The new node takes {name}, which was local to node {} ({count}).",
                    own.node
                ));
            }
        }
    }
    lines.extend(plan.catalog.backup().map(|backup| {
        let url = &backup.plan.location.url;
        format!("The continuous backup to {url} stops. What it has stored stays, and no later retention of the nodes deletes it.")
    }));
    for job in plan.catalog.jobs().active() {
        lines.push(format!("Job '{}' fails: it can't go on exactly once.", job.name));
    }
    lines
}

fn slots(plan: &Plan, shard: GroupId) -> String {
    let ranges = plan.catalog.slots().ranges_of(shard).map(|range| format!("{}-{}", range.first, range.last));
    ranges.collect::<Vec<_>>().join(",")
}

fn shard_list(shards: &[GroupId]) -> String {
    let numbers: Vec<String> = shards.iter().map(|shard| shard.0.to_string()).collect();
    format!("{} {}", agreeing(shards.len() as u64, "shard", "shards"), numbers.join(", "))
}

fn database(plan: &Plan, id: DatabaseId) -> String {
    match plan.catalog.database_by_id(id).map(|(index, record)| (index.0, &record.name)) {
        Some((index, Some(name))) => format!("database {index} ('{name}')"),
        Some((index, None)) => format!("database {index}"),
        None => "a dropped database".into(),
    }
}

/// Formats a key, with its database unless that is number 0. A `key` of `None` means the whole database.
fn key_name(plan: &Plan, id: DatabaseId, key: Option<&[u8]>) -> String {
    let is_first = plan.catalog.database_by_id(id).is_some_and(|(index, _)| index.0 == 0);
    match key {
        Some(key) if is_first => quoted(key),
        Some(key) => format!("{} in {}", quoted(key), database(plan, id)),
        None => format!("all of {}", database(plan, id)),
    }
}

/// `2030-01-31 12:00:00 UTC`, or a dash for a group that never had a time.
fn date(at: UnixMillis) -> String {
    if at.0 < 1000 { "-".into() } else { human::date(at, DateStyle::Seconds) }
}
