//! The same history before a judge that others have written, the crate `adya`: what we have misunderstood of Elle, they need not have.

use crate::history::{Append, Fate, Micro};
use adya::{History, Opts, Valid, Workload};

/// What `adya` has against these transactions being strictly serializable.
pub(super) fn objection(all: &[Append]) -> Option<String> {
    // At one instant calls come first: that claims no order.
    let mut events = Vec::new();
    for (number, append) in all.iter().enumerate() {
        events.push((append.called, false, number));
        events.push((append.returned.unwrap_or(append.called), true, number));
    }
    events.sort_unstable();
    let lines: Vec<String> =
        events.iter().map(|&(_, is_end, number)| line(number, &all[number], is_end)).collect();
    let history = History::from_json(&lines.join("\n")).expect("the history was written here");
    let report = adya::check(&history, Workload::ListAppend, &Opts::default());
    // Where nobody depends on anybody, it has no opinion.
    if report.valid == Valid::True || report.anomaly_types == ["empty-transaction-graph"] {
        return None;
    }
    let first = report.anomalies.values().flatten().next().map_or("", |anomaly| &anomaly.explanation);
    Some(format!("adya finds {}: {first}", report.anomaly_types.join(", ")))
}

/// A transaction's call or its end, as Jepsen writes them; each is a process of its own.
fn line(number: usize, append: &Append, is_end: bool) -> String {
    let kind = match append.fate {
        _ if !is_end => "invoke",
        Fate::Done => "ok",
        Fate::Refused => "fail",
        Fate::Unknown => "info",
    };
    let micro = |micro: &Micro| match micro {
        Micro::Append { key, element } => format!(r#"["append",{key},{element}]"#),
        Micro::Read { key, seen } if kind == "ok" => format!(r#"["r",{key},{seen:?}]"#),
        Micro::Read { key, .. } => format!(r#"["r",{key},null]"#),
    };
    let ops: Vec<String> = append.ops.iter().map(micro).collect();
    format!(r#"{{"type":"{kind}","process":{number},"value":[{}]}}"#, ops.join(","))
}
