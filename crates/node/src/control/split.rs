//! Drives the catalog's open split (`docs/decisions/0046-splits.md`).
//!
//! The parent's leader asks all gateways to hold and drain the commands on the slots that move. The leader
//! waits until no transaction is prepared, and proposes the split. An attempt that takes too long is given
//! up, so that clients are delayed only briefly. The child's first leader reports the split to the catalog,
//! and the catalog's change ends the holds.

use crate::node::Node;
use base::{Duration, NodeId, OrdSet, Time};
use catalog::command::CatalogCommand;
use catalog::state::splits::OpenSplit;
use env::Io;
use env::wire::PeerMessage;
use env::wire::split::{SplitMessage, SplitStep};

/// The time that the first attempt may take. The time doubles with every failure.
const ATTEMPT_TIME: Duration = Duration::from_millis(100);

/// After this many failures, the split goes ahead without the gateways that haven't drained. Their commands
/// then get errors.
const FAILURES_MAX: u32 = 4;

/// The pause after a failed attempt, in multiples of an attempt's time.
const BACKOFF_FACTOR: u32 = 4;

/// The shortest pause between attempts, in which the gateways dispatch the commands that they have held.
/// These commands would otherwise be held through all attempts, until they time out.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The interval at which the child's leader repeats its report to the catalog.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// This node's part in splits.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    /// The split that the next six fields are about.
    open: Option<OpenSplit>,
    attempt: Option<Attempt>,
    failures: u32,
    next_attempt: Time,
    released_at: Time,
    /// Whether the next attempt gets more time than the last.
    has_more_time: bool,
    next_report: Time,
    /// The attempt for which this gateway holds commands.
    held_for: Option<u64>,
    /// The leader that is told when this gateway has drained.
    drains_for: Option<NodeId>,
}

#[derive(Debug)]
struct Attempt {
    id: u64,
    since: Time,
    until: Time,
    /// The gateways that haven't drained.
    awaited: OrdSet<NodeId>,
    is_proposed: bool,
}

impl Node {
    /// Takes the next steps of the open split, as a gateway and as a leader.
    #[inline]
    pub(crate) fn advance_split(&mut self) {
        if self.raft.view().split.is_some() || self.splitter.drains_for.is_some() {
            self.report_drained();
            self.lead_split();
        }
    }

    /// Handles a step of an attempt, which may be this node's own.
    pub(crate) fn handle_split_message(
        &mut self,
        from: NodeId,
        SplitMessage { attempt, step }: SplitMessage,
    ) {
        let own = self.splitter.attempt.as_mut().filter(|own| own.id == attempt && !own.is_proposed);
        match (step, own) {
            (SplitStep::Drained, Some(own)) => _ = own.awaited.remove(&from),
            (SplitStep::Busy, Some(_)) => self.end_attempt(),
            (SplitStep::Drained | SplitStep::Busy, None) => {}
            (SplitStep::Hold(split), _) => match self.frontend().hold_for_split(split) {
                true => (self.splitter.held_for, self.splitter.drains_for) = (Some(attempt), Some(from)),
                false => self.send_split_step(from, attempt, SplitStep::Busy),
            },
            (SplitStep::Release, _) if self.splitter.held_for == Some(attempt) => {
                (self.splitter.held_for, self.splitter.drains_for) = (None, None);
                self.frontend().split_holder().release();
            }
            (SplitStep::Release, _) => {}
        }
    }

    fn report_drained(&mut self) {
        if let Some((attempt, leader)) = self.splitter.held_for.zip(self.splitter.drains_for)
            && self.frontend().split_holder().is_drained()
        {
            self.splitter.drains_for = None;
            self.send_split_step(leader, attempt, SplitStep::Drained);
        }
    }

    fn lead_split(&mut self) {
        let (Some(open), now) = (self.raft.view().split, self.env.now()) else { return };
        if self.splitter.open.replace(open) != Some(open) {
            let Splitter { held_for, drains_for, .. } = self.splitter;
            self.splitter = Splitter { open: Some(open), held_for, drains_for, ..Splitter::default() };
        }
        // A leader serves once it has committed an entry.
        let child = self.raft.replica(open.child).filter(|child| child.is_serving());
        if let Some(own) =
            child.and_then(|child| child.machine().ownership()).filter(|_| now >= self.splitter.next_report)
        {
            self.splitter.next_report = now + REPORT_INTERVAL;
            self.raft.request_heartbeat(&self.env);
            self.change_catalog(&CatalogCommand::FinishSplit { child: open.child, origin: own.origin });
        }
        let parent = self.raft.replica(open.parent);
        if parent
            .is_some_and(|parent| parent.machine().has_split_off(open.child) || parent.is_split_proposed())
        {
            return;
        }
        let is_ready = parent.is_some_and(|parent| parent.can_split(&self.env));
        // Under load, the parent is often applying for a moment. That delays an attempt, but must not end it.
        let is_applying = parent.is_some_and(|parent| parent.is_applying());
        // A database that is being dropped or replaced stays closed until the split has ended.
        let is_urgent = self.raft.view().has_closing_database && self.splitter.has_more_time;
        let is_due =
            is_urgent && now >= self.splitter.released_at + PAUSE_MIN || now >= self.splitter.next_attempt;
        if self.splitter.attempt.is_none() && is_ready && !is_applying && is_due {
            self.splitter.has_more_time = false;
            self.begin_attempt(open);
        }
        let is_last = self.splitter.failures >= FAILURES_MAX;
        let Some(attempt) = &mut self.splitter.attempt else { return };
        if is_last && now >= attempt.until && !attempt.awaited.is_empty() {
            base::mark!("split_leaves_gateways_behind");
            attempt.awaited.clear();
            attempt.until = now + ATTEMPT_TIME * (1 << FAILURES_MAX);
        }
        if self.raft.view().has_closing_database {
            // The extra `ATTEMPT_TIME` covers the pause before the next attempt.
            self.raft.replicas_mut().prioritize_split(open, attempt.until + ATTEMPT_TIME);
        }
        attempt.awaited.retain(|node| *node == self.env.me() || self.env.is_in_contact(*node));
        // The gateways seldom drain before their transactions have ended, which would hide the bug.
        if base::bug!(self.env.config().bugs.split_ignores_prepared) {
            attempt.awaited.clear();
        }
        // A proposal that has had no effect was void, or lost with the leadership. The next leader may yet
        // commit the proposal, so the gateways go on holding.
        if attempt.is_proposed && !is_ready {
            self.splitter.attempt = None;
        } else if !is_ready {
            // For example, a backup has pinned a snapshot. Shorten the pause: after a full pause, the next
            // backup could come first again.
            let held = now.since(attempt.since).max(ATTEMPT_TIME);
            self.end_attempt();
            self.splitter.next_attempt = now + held * BACKOFF_FACTOR;
        } else if attempt.is_proposed || now >= attempt.until {
            self.splitter.has_more_time = !is_last;
            self.splitter.failures = FAILURES_MAX.min(self.splitter.failures + 1);
            self.end_attempt();
        } else if attempt.awaited.is_empty() {
            let io = &mut Io::new(&mut self.env, &mut self.connections);
            attempt.is_proposed = self.raft.try_split(io, open, attempt.until);
        }
    }

    fn begin_attempt(&mut self, open: OpenSplit) {
        let (id, gateways) = (self.env.rng().next_u64(), self.gateways());
        let until = self.env.now() + self.attempt_time();
        self.splitter.attempt =
            Some(Attempt { id, since: self.env.now(), until, awaited: gateways.clone(), is_proposed: false });
        for node in gateways {
            if self.splitter.attempt.is_some() {
                self.send_split_step(node, id, SplitStep::Hold(open));
            }
        }
        self.report_drained();
    }

    fn end_attempt(&mut self) {
        let Some(Attempt { id, .. }) = self.splitter.attempt.take() else { return };
        base::mark!("split_attempt_given_up");
        self.splitter.released_at = self.env.now();
        self.splitter.next_attempt = self.env.now() + self.attempt_time() * BACKOFF_FACTOR;
        self.gateways().into_iter().for_each(|node| self.send_split_step(node, id, SplitStep::Release));
    }

    fn attempt_time(&self) -> Duration {
        ATTEMPT_TIME * (1 << self.splitter.failures)
    }

    fn gateways(&self) -> OrdSet<NodeId> {
        self.env.peers().keys().copied().chain([self.env.me()]).collect()
    }

    fn send_split_step(&mut self, to: NodeId, attempt: u64, step: SplitStep) {
        match to == self.env.me() {
            true => self.handle_split_message(to, SplitMessage { attempt, step }),
            false => self.env.send(to, &PeerMessage::Split(SplitMessage { attempt, step })),
        }
    }
}
