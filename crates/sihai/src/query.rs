//! Single commands to a node, and the status reports of a node and its peers.

use crate::endpoint::Endpoint;
use client::connection::{Connection, Credentials};
use client::retry::Failure;
use resp::{ErrorKind, Frame};
use status::gather::Gathered;
use status::health::{MissingReport, PeerReports};
use status::json::{Node, Report};
use std::time::Duration;

/// The timeout for the node named on the command line.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the other nodes. Values that they don't report are shown as unknown.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The report of the node at `address`.
pub(crate) fn fetch_report(address: &str, credentials: &Credentials) -> Result<Report, String> {
    parse(address, &fetch_json(address, credentials)?)
}

/// The report of the node at `address`, as unparsed JSON.
pub(crate) fn fetch_json(address: &str, credentials: &Credentials) -> Result<String, String> {
    Ok(fetch_status(address, credentials, TIMEOUT)?)
}

/// Like [`fetch_report`], with each group as its leader reports it, if the leader answers. A node without a
/// replica of a group knows only the desired placement.
pub(crate) fn fetch_leaders_view(address: &str, credentials: &Credentials) -> Result<Report, String> {
    let report = fetch_report(address, credentials)?;
    let peers = gather_peer_reports(address, &report, credentials);
    Ok(leaders_view(report, &peers))
}

/// Replaces each group of `report` by the account of its newest leader.
pub(crate) fn leaders_view(mut report: Report, peers: &PeerReports) -> Report {
    for led in peers.reports.iter().flat_map(|peer| &peer.groups).filter(|group| group.is_led_here()) {
        if let Some(group) =
            report.groups.iter_mut().find(|group| group.group == led.group && group.term <= led.term)
        {
            *group = led.clone();
        }
    }
    report
}

/// Parses the JSON report that `address` has sent.
pub(crate) fn parse(address: &str, json: &str) -> Result<Report, String> {
    serde_json::from_str(json).map_err(|error| {
        format!(
            "{address} sent a report that this release can't parse: {error}. If that node runs a release before \
             0.4.0, ask it with the sihai of its own release"
        )
    })
}

/// Queries the connected nodes for the data that only they have: their readiness, their followers' lag, and
/// their disks.
pub(crate) fn fetch_peer_reports(report: &Report, credentials: &Credentials) -> PeerReports {
    let fetch = |node: &Node| {
        let other = parse(&node.client, &fetch_status(&node.client, credentials, OTHERS_TIMEOUT)?)
            .map_err(Failure::permanent)?;
        // A node that hasn't contacted its cluster yet can't report the cluster id.
        let is_expected =
            other.node == node.id && (other.cluster == report.cluster || other.nodes.is_empty());
        if is_expected {
            Ok(other)
        } else {
            Err(Failure::permanent(format!("another node answers at {}", node.client)))
        }
    };
    std::thread::scope(|scope| {
        let linked = report.nodes.iter().filter(|node| !node.me && node.linked);
        let threads: Vec<_> = linked.map(|node| (node.id, scope.spawn(move || fetch(node)))).collect();
        let mut peers = PeerReports::default();
        for (node, thread) in threads {
            match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                Ok(report) => peers.reports.push(report),
                Err(why) => peers.failed.push(MissingReport {
                    node,
                    is_starting: why.is(ErrorKind::Loading),
                    why: why.message,
                }),
            }
        }
        peers
    })
}

/// Like [`fetch_peer_reports`], but the node at `address` relays the reports of the nodes that this machine
/// can't reach, if the user may send SIHAI GATHER.
pub(crate) fn gather_peer_reports(address: &str, report: &Report, credentials: &Credentials) -> PeerReports {
    let mut peers = fetch_peer_reports(report, credentials);
    if peers.failed.is_empty() {
        return peers;
    }
    let reply = call(address, credentials, &[b"SIHAI", b"GATHER", b"STATUS"]).ok();
    let gathered = reply.and_then(|reply| serde_json::from_slice::<Gathered<Report>>(reply.as_bytes()?).ok());
    for relayed in gathered.into_iter().flat_map(|gathered| gathered.reports) {
        let position = peers.failed.iter().position(|it| it.node == relayed.node);
        if let Some(at) = position.filter(|_| relayed.age_ms == 0 && relayed.report.cluster == report.cluster)
        {
            peers.failed.remove(at);
            peers.reports.push(relayed.report);
        }
    }
    peers
}

/// The reports of all nodes that answer, directly or through `endpoint`.
pub(crate) fn gather_reports(endpoint: &Endpoint, credentials: &Credentials) -> Vec<Report> {
    let Ok(report) = endpoint.report(credentials) else { return Vec::new() };
    let mut reports = gather_peer_reports(&endpoint.address, &report, credentials).reports;
    reports.push(report);
    reports
}

fn fetch_status(address: &str, credentials: &Credentials, timeout: Duration) -> Result<String, Failure> {
    let reply = call_within(timeout, address, credentials, &[b"SIHAI", b"STATUS"])?;
    let bytes =
        reply.as_bytes().ok_or_else(|| Failure::permanent(format!("{address} doesn't seem to be Sihai")))?;
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

/// Sends one command to a node and returns its reply. An error reply becomes an error message.
pub(crate) fn call(address: &str, credentials: &Credentials, args: &[&[u8]]) -> Result<Frame, String> {
    Ok(call_within(TIMEOUT, address, credentials, args)?)
}

fn call_within(
    timeout: Duration,
    address: &str,
    credentials: &Credentials,
    args: &[&[u8]],
) -> Result<Frame, Failure> {
    call_on(&mut Connection::to_node(address, credentials, timeout)?, address, args)
}

/// Like [`call`], on an open connection.
pub(crate) fn call_on(connection: &mut Connection, address: &str, args: &[&[u8]]) -> Result<Frame, Failure> {
    let reply = connection.call(args).map_err(|error| Failure::broken(address, &error))?;
    let Some(error) = reply.error() else { return Ok(reply) };
    Err(Failure::answered(address, &error))
}

/// A value of a map, which RESP2 sends as a flat list of names and values.
pub(crate) fn field<'a>(map: &'a Frame, name: &str) -> Option<&'a Frame> {
    let (pairs, _) = map.elements()?.as_chunks::<2>();
    pairs.iter().find(|[key, _]| key.as_bytes() == Some(name.as_bytes())).map(|[_, value]| value)
}
