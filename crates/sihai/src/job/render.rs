//! The output of `sihai job`: tables, the progress bar, and results.

use client::err;
use client::human::table;
use client::human::{duration, grouped, printable};
use resp::Frame;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

const BAR_WIDTH: usize = 24;
/// How often the progress is printed where no terminal can redraw it.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A RESP3 map that describes a job, a shard, a failed key or a library.
pub(super) struct Status(pub(super) Frame);

impl Status {
    pub(super) fn get(&self, name: &str) -> Option<&Frame> {
        let Frame::Map(fields) = &self.0 else { return None };
        fields.iter().find(|(key, _)| key.as_bytes() == Some(name.as_bytes())).map(|(_, value)| value)
    }

    pub(super) fn text(&self, name: &str) -> String {
        self.get(name).map(inline).unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    fn count(&self, name: &str) -> String {
        grouped(self.number(name))
    }

    /// The counts that aren't zero, and the pace.
    fn summary(&self) -> String {
        let mut parts = vec![format!("{} seen", self.count("seen"))];
        let others =
            ["changed", "emitted", "skipped", "conflicts"].into_iter().filter(|name| self.number(name) > 0);
        parts.extend(others.map(|name| format!("{} {name}", self.count(name))));
        if self.number("rate") > 0 {
            parts.push(format!("{}/s", self.count("rate")));
        }
        if self.number("seconds_left") > 0 {
            parts.push(format!("{} left", duration(Duration::from_secs(self.number("seconds_left")))));
        }
        parts.join(", ") + if self.number("dry_run") > 0 { " (dry run)" } else { "" }
    }

    /// Formats the job's status, with a table of its shards.
    pub(super) fn render(&self) -> String {
        let error = Some(self.text("error")).filter(|error| !error.is_empty()).map(|error| error + "\n");
        let rows = each(self.get("shards").unwrap_or(&Frame::Null)).map(|shard| {
            let [seen, changed, conflicts] = ["seen", "changed", "conflicts"].map(|name| shard.count(name));
            [shard.text("shard"), shard.text("node"), shard.text("percent") + " %", seen, changed, conflicts]
        });
        format!(
            "Job '{}' is {} at {} %: {}\n{}\n{}",
            self.text("name"),
            self.text("state"),
            self.text("percent"),
            self.summary(),
            error.unwrap_or_default(),
            table(["SHARD", "NODE", "PROGRESS", "SEEN", "CHANGED", "CONFLICTS"], rows)
        )
    }
}

/// The progress of a job, on stderr.
pub(super) struct ProgressBar {
    is_terminal: bool,
    shown: Instant,
}

impl ProgressBar {
    pub(super) fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), shown: Instant::now() }
    }

    pub(super) fn show(&mut self, status: &Status) {
        if self.is_terminal || self.shown.elapsed() >= LOG_INTERVAL {
            self.shown = Instant::now();
            self.draw(status, if self.is_terminal { "" } else { "\n" });
        }
    }

    pub(super) fn end(self, status: &Status) {
        self.draw(status, "\n");
    }

    fn draw(&self, status: &Status, end: &str) {
        let percent = status.number("percent").min(100);
        let bar = client::human::bar(percent, 100, BAR_WIDTH);
        // Autowrap is off while the line is written, so that a long one can still be redrawn.
        let (before, after) = if self.is_terminal { ("\r\x1b[?7l", "\x1b[K\x1b[?7h") } else { ("", "") };
        err!("{before}{bar} {percent:>3} %  {}{after}{end}", status.summary());
    }
}

/// Formats the reply of JOB LIST as a table.
pub(super) fn list(jobs: &Frame) -> String {
    let rows = each(jobs).map(|job| {
        let [name, state, function, database] =
            ["name", "state", "function", "database"].map(|name| job.text(name));
        let state = state + if job.number("dry_run") > 0 { " (dry run)" } else { "" };
        [name, state, function, database, job.text("percent") + " %", job.count("seen"), job.count("changed")]
    });
    table(["NAME", "STATE", "FUNCTION", "DATABASE", "PROGRESS", "SEEN", "CHANGED"], rows)
}

/// Formats the reply of JOB ERRORS, with a line for each key.
pub(super) fn errors(failures: &Frame) -> String {
    let line = |failure: Status| {
        let action = if failure.number("skipped") > 0 { "skipped" } else { "paused at" };
        format!("{action} '{}': {}\n", failure.text("key"), failure.text("error"))
    };
    each(failures).map(line).collect()
}

/// A job's result: a line for each element or pair, with a tab after a key.
pub(super) fn result(result: &Frame) -> String {
    match result {
        Frame::Map(pairs) => {
            pairs.iter().map(|(key, value)| format!("{}\t{}\n", inline(key), inline(value))).collect()
        }
        Frame::Array(all) | Frame::Set(all) => all.iter().map(|element| inline(element) + "\n").collect(),
        Frame::Null => String::new(),
        other => inline(other) + "\n",
    }
}

fn each(list: &Frame) -> impl Iterator<Item = Status> {
    list.elements().unwrap_or_default().iter().cloned().map(Status)
}

fn inline(value: &Frame) -> String {
    match value {
        Frame::Integer(number) => number.to_string(),
        Frame::Double(number) => number.to_string(),
        Frame::Bool(value) => value.to_string(),
        Frame::Map(pairs) => {
            let pairs = pairs.iter().map(|(key, value)| format!("{}: {}", inline(key), inline(value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        Frame::Array(all) | Frame::Set(all) => {
            format!("[{}]", all.iter().map(inline).collect::<Vec<_>>().join(", "))
        }
        other => printable(&String::from_utf8_lossy(other.as_bytes().unwrap_or_default())).into_owned(),
    }
}
