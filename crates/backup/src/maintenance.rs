//! Schedules the shipper's work on the stored objects: retention, and audits, which check that the newest
//! moment still has all its objects.

use crate::access::{Access, TIMEOUT};
use crate::context::{Archived, Context};
use base::{Duration, Time, UnixMillis};
use catalog::backup::SeriesProgress;
use env::api::{ArchiveAction, ArchiveError, Extent, Level};

/// The shortest and the longest time between two audits.
const AUDIT_INTERVAL: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// Within `AUDIT_INTERVAL`, the pause after an audit is this many times the audit's duration. A long log
/// takes many requests to list.
const AUDIT_SHARE: u32 = 50;
/// The base and the maximum of the pause after retention has failed. The pause doubles with every failure.
const PRUNE_BACKOFF: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));
/// After this long, a request for retention counts as lost.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(1800);
/// A problem is reported after this many audits have failed in a row.
const AUDIT_FAILURES_MAX: u32 = 3;

/// The state of audits and retention.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// The audit in flight: its id, what it checks, and when it was sent.
    audit: Option<(u64, Extent, Time)>,
    audit_at: Time,
    audit_failures: u32,
    audit_error: String,
    /// The request for retention in flight, and when it was sent.
    prune: Option<(u64, Time)>,
    prune_at: Option<Time>,
    prune_failures: u32,
    prune_error: Option<String>,
}

impl Maintenance {
    /// `prune_error` is the error that the previous leader reported. If there is an error, retention is
    /// repeated.
    pub(crate) fn new(prune_error: Option<String>) -> Self {
        Self { prune_at: prune_error.is_some().then_some(Time::ZERO), prune_error, ..Self::default() }
    }

    /// Why old backups weren't deleted.
    pub(crate) fn prune_error(&self) -> Option<&String> {
        self.prune_error.as_ref()
    }

    /// The problem to report if audits keep failing.
    pub(crate) fn problem(&self) -> Option<String> {
        (self.audit_failures >= AUDIT_FAILURES_MAX)
            .then(|| format!("what is stored can't be checked: {}", self.audit_error))
    }

    /// Makes an audit due, because an object may have gone.
    pub(crate) fn request_audit(&mut self) {
        self.audit_at = Time::ZERO;
    }

    /// Makes retention and an audit of the new full backup due. An audit in flight is dropped, because it
    /// checks the previous full backup, which retention may delete.
    pub(crate) fn handle_full_stored(&mut self) {
        (self.audit, self.audit_at, self.prune_at) = (None, Time::ZERO, Some(Time::ZERO));
    }

    /// Handles a result of the store. If an audit has found an object missing, returns the series' name and a
    /// sentence that names the object.
    pub(crate) fn handle_archived(
        &mut self,
        cx: &mut Context,
        id: u64,
        result: &Archived,
    ) -> Option<(String, String)> {
        let now = cx.io.env.now();
        if self.prune.take_if(|(request, _)| *request == id).is_some() {
            self.prune_error = result.as_ref().err().map(ToString::to_string);
            self.prune_failures = if result.is_ok() { 0 } else { self.prune_failures + 1 };
            if let Some(error) = &self.prune_error {
                cx.io.env.log(Level::Warn, format!("old backups weren't deleted: {error}"));
                let backoff = PRUNE_BACKOFF.0.saturating_mul(1 << self.prune_failures.min(16));
                self.prune_at = Some(now + backoff.min(PRUNE_BACKOFF.1));
            }
        }
        let (_, extent, sent) = self.audit.take_if(|(request, ..)| *request == id)?;
        self.audit_at =
            now + now.since(sent).saturating_mul(AUDIT_SHARE).clamp(AUDIT_INTERVAL.0, AUDIT_INTERVAL.1);
        let failures = std::mem::take(&mut self.audit_failures);
        match result.clone().err()? {
            ArchiveError::Missing(what) => return Some((extent.series, what)),
            ArchiveError::Failed(cause) => (self.audit_failures, self.audit_error) = (failures + 1, cause),
        }
        self.audit_at = now + AUDIT_INTERVAL.0;
        None
    }

    /// Sends the requests that are due for a series, whose moments are kept for `keep_ms`.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        access: &Access,
        series: &SeriesProgress,
        keep_ms: u64,
    ) {
        let now = cx.io.env.now();
        let timeout = TIMEOUT.saturating_mul(1 << self.audit_failures.min(6));
        if self.audit.take_if(|(.., sent)| now.since(*sent) > timeout).is_some() {
            (self.audit_failures, self.audit_error) = (self.audit_failures + 1, "it takes too long".into());
        }
        if self.prune.take_if(|(_, sent)| now.since(*sent) > PRUNE_TIMEOUT).is_some() {
            self.prune_at = Some(now);
        }
        let is_due = self.audit.is_none() && now >= self.audit_at && series.segments > 0;
        let is_due = is_due && !base::bug!(cx.io.env.config().bugs.backup_skips_audits);
        if is_due {
            let extent =
                Extent { series: series.name.clone(), full_at: series.full_at, segments: series.segments };
            self.audit = access.request(cx, ArchiveAction::Audit(extent.clone())).map(|id| (id, extent, now));
        }
        if let Some(full_at) = series.full_at.filter(|_| self.prune.is_none() && access.is_ready())
            && self.prune_at.take_if(|at| now >= *at).is_some()
        {
            let (cluster, cutoff) = (cx.cluster(), UnixMillis(full_at.0.saturating_sub(keep_ms)));
            self.prune = access.request(cx, ArchiveAction::Prune { cluster, cutoff }).map(|id| (id, now));
        }
    }
}
