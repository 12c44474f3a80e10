//! Log lines about refused connections, rate-limited so that a flood can't fill the disk.

use crate::clock;
use base::{Duration, Time};
use std::cell::Cell;

/// The number of lines per [`WINDOW`].
const LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct RefusalLog {
    /// The kind of connection, in the singular.
    noun: &'static str,
    /// The start of the window, and the number of refusals in it.
    window: Cell<(Time, u32)>,
}

impl RefusalLog {
    pub(crate) fn new(noun: &'static str) -> Self {
        Self { noun, window: Cell::default() }
    }

    pub(crate) fn warn(&self, line: std::fmt::Arguments<'_>) {
        let now = clock::now();
        let (since, lines) = self.window.get();
        if lines > 0 && now.since(since) < WINDOW {
            self.window.set((since, lines + 1));
            if lines < LINES_MAX {
                tracing::warn!("{line}");
            }
            return;
        }
        if lines > LINES_MAX {
            tracing::warn!("{} more {}s were rejected in the meantime", lines - LINES_MAX, self.noun);
        }
        self.window.set((now, 1));
        tracing::warn!("{line}");
    }
}
