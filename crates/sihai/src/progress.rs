//! The progress display of an import, an export, a backup or a restore.

use client::human::{bar, bytes, duration, keys};
use client::{err, errln};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// How often the progress line is redrawn on a terminal.
const LINE_EVERY: Duration = Duration::from_millis(200);
/// How often a progress line is printed when stderr isn't a terminal.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The width of the progress bar. It is narrow, so that the line usually fits a terminal of 80 columns.
const BAR_WIDTH: usize = 10;

/// A progress display: one redrawn line on a terminal, a periodic line otherwise.
#[derive(Debug)]
pub struct Progress {
    began: Instant,
    shown: Option<Instant>,
    terminal: bool,
    /// The byte position at which the current pass over the data has started. `pass_began` is its start time.
    first: u64,
    pass_began: Instant,
    total: Option<u64>,
    width: usize,
    /// Precedes each line when several copies run at once.
    prefix: String,
}

impl Progress {
    /// A display for work that starts at the byte position `first`, and ends at `total` if that is known.
    pub fn new(first: u64, total: Option<u64>) -> Self {
        let terminal = std::io::stderr().is_terminal();
        let (began, prefix) = (Instant::now(), String::new());
        Self { began, shown: None, terminal, first, pass_began: began, total, width: 0, prefix }
    }

    /// Measures the rate from this byte position on, because another pass over the data begins there.
    pub fn begin_pass(&mut self, first: u64) {
        (self.first, self.pass_began, self.shown) = (first, Instant::now(), Some(Instant::now()));
    }

    /// Begins lines with `label`, if there is one. Such lines are never overwritten, as others share the
    /// terminal.
    pub fn labelled(self, label: Option<&str>) -> Self {
        match label {
            Some(label) => Self { prefix: format!("{label}: "), terminal: false, ..self },
            None => self,
        }
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Updates the display, at a limited rate.
    pub fn show(&mut self, what: &str, keys_done: u64, bytes_done: u64) {
        self.show_line(what, Some(keys_done), bytes_done);
    }

    /// Like [`Self::show`], for work that counts no keys and whose total may change.
    pub fn show_bytes(&mut self, what: &str, bytes_done: u64, total: u64) {
        self.total = Some(total);
        self.show_line(what, None, bytes_done);
    }

    /// Shows how long the work has waited for its first bytes.
    pub fn show_waiting(&mut self, what: &str) {
        if self.total.is_none() && self.is_due() {
            self.write(&format!("{what}: {}", duration(self.began.elapsed())));
        }
    }

    fn show_line(&mut self, what: &str, keys_done: Option<u64>, bytes_done: u64) {
        if self.is_due() {
            let line = line(what, self.pass_began.elapsed(), keys_done, bytes_done, self.first, self.total);
            let bar =
                self.total.filter(|_| self.terminal).map(|total| bar(bytes_done, total, BAR_WIDTH) + " ");
            self.write(&(bar.unwrap_or_default() + &line));
        }
    }

    fn is_due(&mut self) -> bool {
        let every = if self.terminal { LINE_EVERY } else { LOG_EVERY };
        let is_due = self.shown.unwrap_or(self.began).elapsed() >= every;
        if is_due {
            self.shown = Some(Instant::now());
        }
        is_due
    }

    fn write(&mut self, line: &str) {
        if self.terminal {
            let width = std::mem::replace(&mut self.width, line.chars().count());
            err!("\r{line:<width$}");
        } else {
            errln!("{}{line}", self.prefix);
        }
    }

    /// Prints a permanent line.
    pub fn print_line(&mut self, line: &str) {
        self.end();
        errln!("{line}");
    }

    /// Ends the redrawn line.
    pub fn end(&mut self) {
        if self.terminal && std::mem::take(&mut self.width) > 0 {
            err!("\n");
        }
    }
}

fn line(
    what: &str,
    so_far: Duration,
    keys_done: Option<u64>,
    bytes_done: u64,
    first: u64,
    total: Option<u64>,
) -> String {
    let seconds = so_far.as_secs_f64().max(0.001);
    let bytes_rate = bytes_done.saturating_sub(first) as f64 / seconds;
    let keys_done = keys_done.map_or(String::new(), |count| keys(count) + ", ");
    let mut line = format!("{what}: {keys_done}{}", bytes(bytes_done));
    if let Some(total) = total.filter(|total| *total > 0) {
        let percent = bytes_done as f64 * 100.0 / total as f64;
        line += &format!(" of {} ({percent:.0}%)", bytes(total));
    }
    line += &format!(", {}/s", bytes(bytes_rate as u64));
    if let Some(total) = total
        && bytes_rate > 0.0
        && bytes_done < total
    {
        let left = (total - bytes_done) as f64 / bytes_rate;
        line += &format!(", {} left", duration(Duration::from_secs_f64(left.min(1e9))));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eta_counts_from_the_resume_position() {
        let half = line("importing", Duration::from_secs(10), Some(7), 150 << 20, 100 << 20, Some(200 << 20));
        assert_eq!(half, "importing: 7 keys, 150.0 MiB of 200.0 MiB (75%), 5.0 MiB/s, 10 s left");
        assert_eq!(
            line("copying", Duration::from_secs(1), Some(1), 10, 0, None),
            "copying: 1 key, 10 B, 10 B/s"
        );
    }
}
