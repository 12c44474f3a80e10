//! Checks SIHAI GATHER. It must reply in time, with valid JSON. The reply must have the gathering node's own
//! report, and at most one report of any other node. A status report must be from the node that it is listed
//! under, and no older than it claims.
//!
//! Wall clocks may be wrong, so ages are checked by uptimes: between two reports of a node, its uptime grows
//! by the time that has passed, unless it has restarted in that time. Neither an uptime nor an age counts the
//! time in which its node's clock stood still.

use super::Violation;
use crate::history::History;
use crate::history::gathers::{Gather, Topic};
use crate::world::MILLI;
use base::OrdMap;
use serde::de::DeserializeOwned;
use status::gather::{self, Clients, Gathered, SlowCommand, Transaction};
use status::json::Report;
use std::ops::Range;

/// The longest wait in a healthy cluster: the 300 ms for a peer's lost reply, a tick, and the round trip.
const HEALTHY_REPLY_MAX: u64 = 500 * MILLI;

/// Allows for the rounding of uptimes and ages to milliseconds.
const ROUNDING_MS: f64 = 3.0;

/// How much faster or slower than true time a node's clock may run, rounded up.
const DRIFT: f64 = 1.03;

/// A node's uptime, which was read at some true time between `from_ms` and `to_ms`.
#[derive(Clone, Copy, Debug)]
struct Reading {
    uptime_ms: f64,
    from_ms: f64,
    to_ms: f64,
}

/// Checks all replies.
pub fn check(history: &History) -> Vec<Violation> {
    let mut newest = OrdMap::new();
    let violation = |gather: &Gather| {
        let Gather { topic, called, returned, .. } = *gather;
        let is_prompt =
            !history.has_tiny_windows && history.healthy_since.is_some_and(|since| since <= called);
        let result = match topic {
            _ if is_prompt && returned - called > HEALTHY_REPLY_MAX => Err("the reply is late".into()),
            Topic::Status => check_status(gather, &history.still_clocks, &mut newest),
            Topic::History => parse::<gather::History>(gather).and_then(|all| check_order(&all)),
            Topic::Transactions => parse::<Vec<Transaction>>(gather).map(drop),
            Topic::SlowLog => parse::<Vec<SlowCommand>>(gather).map(drop),
            Topic::Clients => parse::<Clients>(gather).map(drop),
        };
        let (called, returned) = (called / MILLI, returned / MILLI);
        let text = format!("GATHER {topic:?} from {called} to {returned} ms: {}", result.err()?);
        Some(Violation::new("gathers", text))
    };
    history.gathers.iter().filter_map(violation).collect()
}

/// Parses a reply, and checks what all topics have in common.
fn parse<T: DeserializeOwned>(gather: &Gather) -> Result<Gathered<T>, String> {
    let all: Gathered<T> = serde_json::from_slice(&gather.json).map_err(|error| error.to_string())?;
    if !all.reports.is_sorted_by(|one, next| one.node < next.node) {
        return Err("the nodes are repeated or out of order".into());
    }
    if !all.reports.iter().any(|report| report.node == all.node && report.age_ms == 0) {
        return Err(format!("node {} gave no fresh report of its own", all.node));
    }
    if gather.topic != Topic::Status && all.reports.iter().any(|report| report.age_ms > 0) {
        return Err("it has an old report".into());
    }
    Ok(all)
}

/// Checks a reply to SIHAI GATHER STATUS. `newest` has the uptime in each node's last fresh report.
fn check_status(
    gather: &Gather,
    pauses: &[Range<u64>],
    newest: &mut OrdMap<u32, Reading>,
) -> Result<(), String> {
    for gather::NodeReport { node, age_ms, report } in parse::<Report>(gather)?.reports {
        if report.node != node {
            return Err(format!("the report of node {} is listed under node {node}", report.node));
        }
        let mut reading = Reading {
            uptime_ms: report.uptime_ms as f64,
            from_ms: milliseconds(gather.called) - age_ms as f64 * DRIFT,
            to_ms: milliseconds(gather.returned),
        };
        if age_ms > 0 {
            reading.allow_for_pauses_of_its_holder(pauses);
        }
        if let Some(earlier) = newest.get(&node).filter(|earlier| !reading.can_follow(earlier, pauses)) {
            return Err(format!("node {node}'s report is older than {age_ms} ms: {reading:?}, {earlier:?}"));
        }
        if age_ms == 0 {
            newest.insert(node, reading);
        }
    }
    Ok(())
}

fn milliseconds(time: u64) -> f64 {
    time as f64 / MILLI as f64
}

impl Reading {
    /// Moves `from_ms` back by the pauses of clocks, which the age of a cached report may not include.
    fn allow_for_pauses_of_its_holder(&mut self, pauses: &[Range<u64>]) {
        for pause in pauses.iter().rev() {
            if milliseconds(pause.start) < self.to_ms && milliseconds(pause.end) > self.from_ms {
                self.from_ms -= milliseconds(pause.end - pause.start);
            }
        }
    }

    fn can_follow(&self, earlier: &Self, pauses: &[Range<u64>]) -> bool {
        let overlap_ms = |pause: &Range<u64>| {
            (milliseconds(pause.end).min(self.to_ms) - milliseconds(pause.start).max(earlier.from_ms))
                .max(0.0)
        };
        // The least time between the readings. It is negative if this reading may have been the earlier one.
        let passed_ms_min = self.from_ms - earlier.to_ms - pauses.iter().map(overlap_ms).sum::<f64>();
        let growth_ms_min = (passed_ms_min / DRIFT).min(passed_ms_min * DRIFT) - ROUNDING_MS;
        let may_have_restarted = self.uptime_ms <= (self.to_ms - earlier.from_ms) * DRIFT + ROUNDING_MS;
        self.uptime_ms >= earlier.uptime_ms + growth_ms_min || may_have_restarted
    }
}

/// Checks that the samples and events of each node stay in order, however its wall clock jumps.
fn check_order(all: &Gathered<gather::History>) -> Result<(), String> {
    for gather::NodeReport { node, report, .. } in &all.reports {
        let samples = &report.samples;
        if !samples.is_sorted_by(|one, next| one.at_ms < next.at_ms)
            || samples.iter().any(|sample| sample.at_ms % gather::SAMPLE_INTERVAL_MS != 0)
            || !report.events.is_sorted_by_key(|event| event.at_ms)
        {
            return Err(format!("the times in node {node}'s history are wrong: {report:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Gather, History, MILLI, Topic, check};

    #[test]
    fn wrong_replies_are_detected() {
        let violations = |nodes: &[(u32, u64)], took_ms: u64| {
            let report = |(node, age)| format!(r#"{{"node":{node},"age_ms":{age},"report":[]}}"#);
            let reports: Vec<String> = nodes.iter().copied().map(report).collect();
            let json = format!(r#"{{"node":1,"reports":[{}]}}"#, reports.join(",")).into_bytes();
            let gathers = vec![Gather { topic: Topic::SlowLog, called: 0, returned: took_ms * MILLI, json }];
            check(&History { gathers, healthy_since: Some(0), ..History::default() }).len()
        };
        assert_eq!(violations(&[(1, 0), (2, 0)], 330), 0);
        assert_eq!(violations(&[(1, 0), (2, 0)], 600), 1, "late");
        assert_eq!(violations(&[(1, 0), (2, 0), (2, 0)], 1), 1, "twice");
        assert_eq!(violations(&[(2, 0)], 1), 1, "without its own");
        assert_eq!(violations(&[(1, 0), (2, 7)], 1), 1, "old");
    }
}
