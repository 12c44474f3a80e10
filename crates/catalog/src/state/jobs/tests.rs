use crate::Catalog;
use crate::command::{CatalogCommand, CatalogOutcome};
use crate::jobs::{Control, Counts, JobChange, JobSpec, KeyFailure, Phase, Report, Verdict};
use crate::state::InitialCluster;
use crate::state::scripts::{LibraryRecord, RestorePolicy};
use base::codec::{Decode, Encode};
use base::database::{Kind, ScanPosition};
use base::text::hex;
use base::{DatabaseId, GroupId, JobId, NodeId};

const JOB: JobId = JobId(1);

fn start() -> JobChange {
    let spec = JobSpec {
        database: DatabaseId(1),
        user: "u".into(),
        function: "f".into(),
        combine: Some("f".into()),
        pattern: Some("*".into()),
        kind: Some(Kind::Set),
        rate: 5,
        skip: 1,
        arguments: vec!["a".into()],
        ..JobSpec::default()
    };
    JobChange::Start { name: "j".into(), spec: Box::new(spec), gateway: NodeId(1), library: None }
}

/// Its library has no function, so it is refused.
fn load_and_start() -> JobChange {
    let JobChange::Start { name, spec, gateway, .. } = start() else { unreachable!() };
    let library = Box::new(LibraryRecord { name: "l".into(), code: "d".into(), functions: Vec::new() });
    JobChange::LoadAndStart { name, spec, gateway, library }
}

/// A cluster of two shards with one job.
fn started() -> Catalog {
    let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(2), 1, [1, 2]);
    let function = script::Function { name: "f".into(), description: None, flags: script::Flags::default() };
    let library = LibraryRecord { name: "l".into(), code: "c".into(), functions: vec![function] };
    catalog.apply(CatalogCommand::PutLibraries { libraries: vec![library], policy: RestorePolicy::Add });
    assert_eq!(catalog.to_bytes()[0], 3, "an older release can read it until there is a job");
    assert_eq!(catalog.apply(CatalogCommand::Job(start())), CatalogOutcome::Done);
    catalog
}

/// Applies a change, and returns the job's phase.
fn apply(catalog: &mut Catalog, change: JobChange) -> Phase {
    catalog.apply(CatalogCommand::Job(change));
    catalog.jobs().get(JOB).expect("it is there").phase
}

fn fenced(shard: u32, epoch: u64) -> JobChange {
    let report = Report {
        counts: Counts { pages: 2, ..Counts::default() },
        fenced_epoch: Some(epoch),
        ..Report::default()
    };
    JobChange::Reports(vec![(JOB, GroupId(shard), report)])
}

fn failed(shard: u32) -> JobChange {
    let failure = KeyFailure {
        group: GroupId(shard),
        position: ScanPosition::default(),
        key: "k".into(),
        error: "e".into(),
    };
    JobChange::Verdict { job: JOB, epoch: 1, verdict: Verdict::KeyFailed(failure) }
}

#[test]
fn a_job_stops_only_with_the_fences_of_its_latest_epoch() {
    let mut catalog = started();
    for (change, phase) in [
        (JobChange::Control(JOB, Control::Pause), Phase::Pausing),
        (fenced(1, 2), Phase::Pausing),
        (JobChange::Control(JOB, Control::Resume), Phase::Pausing),
        (fenced(2, 2), Phase::Paused),
        (JobChange::Control(JOB, Control::Resume), Phase::Running),
        (JobChange::Verdict { job: JOB, epoch: 1, verdict: Verdict::Fail("stale".into()) }, Phase::Running),
        (JobChange::Control(JOB, Control::Cancel), Phase::Cancelling),
        (fenced(1, 4), Phase::Cancelling),
        (fenced(1, 2), Phase::Cancelling),
        (fenced(2, 2), Phase::Cancelling),
        (fenced(2, 4), Phase::Cancelled),
    ] {
        assert_eq!(apply(&mut catalog, change.clone()), phase, "{change:?}");
    }
}

#[test]
fn a_failure_that_is_reported_twice_counts_once() {
    let mut catalog = started();
    assert_eq!(
        [1, 1, 2].map(|shard| apply(&mut catalog, failed(shard))),
        [Phase::Running, Phase::Running, Phase::Pausing]
    );
}

#[test]
fn job_encodings_are_stable() {
    let (zero, one) = ("0000000000000000", "0100000000000000");
    let spec = format!(
        "{one} 0100000075 0100000066 01 0100000066 00 01 010000002a 03000000736574 0500000000000000 {one} 00 01000000 0100000061"
    );
    let report = format!("02{} 00 01 {one} 00 {zero} {zero}", "00".repeat(63));
    let failure = format!("01000000 0000 {zero} 010000006b 0100000065");
    let mut catalog = started();
    for (change, golden) in [
        (start(), format!("01 010000006a {spec} 01000000")),
        (load_and_start(), format!("06 010000006a {spec} 01000000 010000006c 0100000064 00000000")),
        (JobChange::Control(JOB, Control::Rate(1)), format!("02 {one} 05 {one}")),
        (fenced(1, 1), format!("03 01000000 {one} 01000000 {report}")),
        (failed(1), format!("04 {one} {one} 01 {failure}")),
        (
            JobChange::Verdict { job: JOB, epoch: 1, verdict: Verdict::Done("r".into()) },
            format!("04 {one} {one} 04 0100000072"),
        ),
    ] {
        let command = CatalogCommand::Job(change);
        assert_eq!(hex(&command.to_bytes()), format!("0116{golden}").replace(' ', ""));
        assert_eq!(CatalogCommand::from_bytes(command.to_bytes()).as_ref(), Ok(&command));
        catalog.apply(command);
    }
    let table = format!(
        "0200000000000000 01000000 {one} 010000006a {spec} 0100000063 00 00 {one} 05 0200000000000000 \
         01000000 01000000 {report} 01000000 01000000 0000 {zero} {one} 01000000 {failure} 00 00 01 0100000072"
    );
    let state = hex(&catalog.to_bytes());
    assert!(state.starts_with("04") && state.ends_with(&table.replace(' ', "")), "{state}");
    assert_eq!(Catalog::from_bytes(catalog.to_bytes()), Ok(catalog));
}
