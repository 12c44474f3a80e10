//! The replies of JOB LIST, STATUS and ERRORS, from the shards' latest reports in the catalog.

use catalog::Catalog;
use catalog::jobs::{Counts, Job, KeyFailure, Phase, Report};
use env::Env;
use multiraft::MultiRaft;
use resp::Frame;

type Fields = Vec<(Frame, Frame)>;

/// The fields that describe a job as a whole, without its progress by shard.
pub(super) fn summary(catalog: &Catalog, job: &Job) -> Fields {
    let (spec, counts) = (&job.definition.spec, job.counts());
    let reports = || job.reports.values().filter(|_| job.phase == Phase::Running);
    let sum = |rate: fn(&Report) -> u64| reports().map(|report| rate(report) as f64).sum::<f64>() / 1000.0;
    let keys_left: u64 = job.reports.values().map(keys_left).sum();
    let has_all_reports = job.reports.len() >= catalog.group_count_of(job);
    let seconds_left = match sum(|report| report.scanned_rate) {
        _ if job.phase == Phase::Done => Some(0),
        rate if rate > 0.0 && has_all_reports => Some((keys_left as f64 / rate).ceil() as u64),
        _ => None,
    };
    // A shard that hasn't reported yet counts as an unscanned shard of average size.
    let reported = job.reports.len() as f64 / catalog.group_count_of(job) as f64;
    let percent = percent(counts.scanned, keys_left) * reported;
    let database = catalog.database_by_id(spec.database).map(|(index, _)| u64::from(index.0));
    let mut fields = vec![
        field("name", text(&job.name)),
        field("state", text(job.phase.name())),
        field("function", text(&spec.function)),
        field("database", database.map_or(Frame::Null, integer)),
        field("user", Frame::Bulk(spec.user.to_vec())),
        field("dry_run", integer(spec.is_dry_run.into())),
        field("percent", integer(if job.phase == Phase::Done { 100 } else { percent.min(99.0) as u64 })),
    ];
    fields.extend(count_fields(counts));
    fields.extend([
        field("rate", integer(sum(|report| report.seen_rate).round() as u64)),
        field("rate_limit", integer(job.rate)),
        field("seconds_left", seconds_left.map_or(Frame::Null, integer)),
        field("error", job.error.as_deref().map_or(Frame::Null, text)),
    ]);
    fields
}

/// The reply to JOB STATUS: a job's summary and its progress by shard.
pub(super) fn status(env: &Env, raft: &MultiRaft, catalog: &Catalog, job: &Job) -> Frame {
    let shard = |group| {
        let report = job.reports.get(&group);
        let percent = report.map_or(0, |report| match report.is_done {
            true => 100,
            false => percent(report.counts.scanned, keys_left(report)).min(99.0) as u64,
        });
        let node = job.node.or_else(|| raft.leader_of(env, group));
        let mut fields = vec![
            field("shard", if job.node.is_some() { Frame::Null } else { integer(group.0.into()) }),
            field("node", node.map_or(Frame::Null, |node| integer(node.0.into()))),
            field("percent", integer(percent)),
        ];
        fields.extend(count_fields(report.map(|report| report.counts).unwrap_or_default()));
        Frame::Map(fields)
    };
    let mut fields = summary(catalog, job);
    let groups = raft.view().groups_of(job.definition.spec.database);
    fields.push(field("shards", Frame::Array(groups.into_iter().map(shard).collect())));
    Frame::Map(fields)
}

/// The reply to JOB ERRORS: the skipped keys, and then the key whose error has paused the job.
pub(super) fn errors(job: &Job) -> Frame {
    let describe = |failure: &KeyFailure, is_skipped: bool| {
        Frame::Map(vec![
            field("key", Frame::Bulk(failure.key.to_vec())),
            field("error", text(&failure.error)),
            field("skipped", integer(is_skipped.into())),
        ])
    };
    let skipped = job.skipped.iter().map(|failure| describe(failure, true));
    Frame::Array(skipped.chain(job.failed_key.iter().map(|failure| describe(failure, false))).collect())
}

fn count_fields(Counts { seen, changed, skipped, emitted, conflicts, .. }: Counts) -> [(Frame, Frame); 5] {
    [
        ("seen", seen),
        ("changed", changed),
        ("skipped", skipped),
        ("emitted", emitted),
        ("conflicts", conflicts),
    ]
    .map(|(name, count)| field(name, integer(count)))
}

/// An estimate of the keys that a shard has yet to scan. Keys come and go while the job runs.
fn keys_left(report: &Report) -> u64 {
    if report.is_done { 0 } else { report.counts.total.saturating_sub(report.counts.scanned) }
}

fn percent(scanned: u64, left: u64) -> f64 {
    100.0 * scanned as f64 / (scanned + left).max(1) as f64
}

fn field(name: &str, value: Frame) -> (Frame, Frame) {
    (text(name), value)
}

fn text(text: &str) -> Frame {
    Frame::Bulk(text.into())
}

fn integer(number: u64) -> Frame {
    Frame::Integer(number.try_into().unwrap_or(i64::MAX))
}
