//! `sihai verify`: asks the cluster to compare the replicas of all shards, and waits for the result.

use crate::Exit;
use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use crate::progress::Progress;
use crate::query;
use client::connection::{Connection, Credentials};
use client::human::{self, plural, printable};
use client::retry::{Failure, retry};
use client::{errln, outln};
use resp::Frame;
use status::json::Report;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the comparison may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

const ADVICE: &str = "The majority may be the wrong side, so choose the right replica yourself. 'sihai rebuild --shard S \
                      --node WRONG --from RIGHT' copies it, and sets the wrong one's files aside";

/// Runs the comparison. Returns `Exit::WithExceptions` if some replicas couldn't be compared.
pub(crate) fn run(node: &NodeArgs) -> Result<Exit, String> {
    let credentials = node.credentials()?;
    let mut connection = Connection::to_node(&node.addr, &credentials, REPLY_TIMEOUT)?;
    let gateways = Gateways::of_cluster(&Endpoint::unchecked(&node.addr), &credentials);
    let Frame::Integer(request) = query::call_on(&mut connection, &node.addr, &[b"SIHAI", b"VERIFY"])? else {
        return Err(format!("{} sent an unexpected reply", node.addr));
    };
    let (mut progress, mut last, mut changed_at) = (Progress::new(0, None), None, Instant::now());
    let (comparison, report) = loop {
        let mut report = fetch(&gateways, &credentials)?;
        let comparison =
            report.comparison.take().filter(|it| it.request >= request as u64).unwrap_or_default();
        if comparison.finished_ms.is_some() {
            break (comparison, report);
        }
        let (shards, keys) = (comparison.shards, human::keys(comparison.keys));
        progress
            .show_waiting(&format!("compared {shards} of {}, {keys}", plural(report.shards.into(), "shard")));
        if last.replace(comparison.clone()) != Some(comparison) {
            changed_at = Instant::now();
        } else if changed_at.elapsed() > STALL_TIMEOUT {
            progress.end();
            return Err("the comparison makes no progress: see 'sihai status'".into());
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    progress.end();
    comparison.omissions.iter().for_each(|omission| errln!("NOT compared: {}", printable(omission)));
    comparison.differences.iter().for_each(|difference| outln!("{}", printable(difference)));
    let keys = human::keys(comparison.keys);
    match (comparison.differences.is_empty(), comparison.omissions.is_empty()) {
        (false, _) => return Err(format!("replicas differ. {ADVICE}")),
        _ if report.copies_wanted == 1 => {
            outln!("Each shard has one replica, so there is nothing to compare.")
        }
        (true, true) => {
            outln!("All replicas of {} are equal: {keys}.", plural(report.shards.into(), "shard"))
        }
        (true, false) => outln!("The replicas that have answered are equal: {keys}."),
    }
    Ok(Exit::complete_if(comparison.omissions.is_empty()))
}

/// The report of any node that answers.
fn fetch(gateways: &Gateways, credentials: &Credentials) -> Result<Report, Failure> {
    retry(|_| {
        let endpoint = gateways.current();
        endpoint
            .report(credentials)
            .map_err(Failure::transient)
            .inspect_err(|_| gateways.pass_over(&endpoint.address))
    })
}
