//! Periodic work for blocking commands: timeouts, retries, and attempts whose shard has no
//! quorum.

use super::{BlockedCommand, Blocking};
use base::{Duration, OrdSet, Time};
use bytes::Bytes;
use env::Io;
use env::api::ClientId;
use shard::errors::RequestError;
use shard::op::args_of;
use shard::wait::awaited_keys;

/// The number of timed-out commands that are remembered.
const TIMED_OUT_MAX: usize = 4096;

impl BlockedCommand {
    /// Whether the command should end without data. A command that has never seen its keys empty gets
    /// another `request_timeout` to find out.
    pub(super) fn has_timed_out(&self, now: Time, request_timeout: Duration) -> bool {
        let grace = if self.has_seen_empty { Duration::ZERO } else { request_timeout };
        self.deadline.is_some_and(|at| at + grace <= now)
    }

    fn is_overdue(&self, now: Time) -> bool {
        self.has_timed_out(now, Duration::ZERO)
    }

    /// True if, judging by the arguments, this command can use a wake-up that was meant for `other`.
    fn can_replace(&self, other: &BlockedCommand) -> bool {
        self.waited
            && self.attempt_since.is_none()
            && (self.database, self.spec.id) == (other.database, other.spec.id)
            && {
                let theirs = awaited_keys(other.spec, &args_of(&other.args));
                awaited_keys(self.spec, &args_of(&self.args)).iter().any(|key| theirs.contains(key))
            }
    }
}

impl Blocking<'_> {
    /// Times out, retries and re-registers blocked commands, and resends requeues.
    pub(crate) fn tick(&mut self) {
        self.send_requeues();
        self.tick_registrations();
        if self.blocked.commands.is_empty() {
            return self.blocked.timed_out.clear();
        }
        let (now, limit) = (self.env.now(), self.env.config().request_timeout);
        let busy = self.blocked.busy.iter().copied();
        for id in busy.chain(self.blocked.waiting.overdue(now)).collect::<OrdSet<u64>>() {
            let Some(command) = self.blocked.commands.get(&id) else { continue };
            if command.attempt_since.is_some() {
                self.tick_attempt(id, limit);
            } else if command.has_timed_out(now, limit) {
                self.time_out(id);
            } else if command.waited && !command.is_overdue(now) {
                self.register(id);
            } else if command.waited && !command.cross_shard {
                // The pop keeps its place until it is woken, or the consumers ahead have taken everything.
                base::mark!("queued_pop_probes_at_timeout");
                self.probe(id);
            } else {
                self.attempt(id, false);
            }
        }
        self.retry_periodic(now);
    }

    fn retry_periodic(&mut self, now: Time) {
        let blocked = &mut *self.blocked;
        let mut due = Vec::new();
        for (id, (at, interval)) in blocked.periodic.iter_mut().filter(|(_, (at, _))| now >= *at) {
            *at = now + *interval;
            due.extend(
                blocked.commands.get(id).filter(|it| it.waited && it.attempt_since.is_none()).map(|_| *id),
            );
        }
        due.into_iter().for_each(|id| self.attempt(id, true));
    }

    /// Ends a client's blocked command, if it has one, with the error of an outage. A pop in flight is
    /// abandoned instead.
    pub(crate) fn refuse_client(&mut self, client: ClientId, error: Bytes) {
        if let Some(id) = self.blocked.by_client.get(&client).copied() {
            self.finish_after_attempt(id, error);
            self.tick_attempt(id, Duration::ZERO);
        }
    }

    /// Gives up an attempt that is no longer wanted, or that has no quorum after `attempt_timeout`.
    fn tick_attempt(&mut self, id: u64, attempt_timeout: Duration) {
        let (now, limit) = (self.env.now(), self.env.config().request_timeout);
        let command = self.blocked.commands.get(&id);
        // A probe changes nothing, and times out like any read.
        let Some(command) = command.filter(|command| !command.abandoned && !command.probing) else { return };
        let is_unwanted = command.has_timed_out(now, limit)
            || command.final_reply.as_ref().is_some_and(|reply| !reply.is_empty())
            || command.client_is_gone(self.connections);
        let (attempt_id, is_late) = (
            command.attempt_id,
            command.attempt_since.is_some_and(|since| now.since(since) >= attempt_timeout),
        );
        let lacks_majority = |group| self.raft.leaders().lacks_majority(self.env, group);
        let lacks_quorum = is_late
            && command.spec.is_write()
            && self.blocked.attempt_groups(self.raft, id).into_iter().any(lacks_majority);
        let io = &mut Io::new(self.env, self.connections);
        if lacks_quorum && attempt_id.is_none_or(|it| self.coordinator.detach_occ_commit(io, self.raft, it)) {
            self.abandon_attempt(id);
        } else if let Some(attempt_id) = attempt_id.filter(|_| lacks_quorum || is_unwanted) {
            self.coordinator.withdraw_occ_attempt(io, self.raft, attempt_id);
        }
    }

    /// Replies `UNKNOWN`, and keeps waiting for the attempt's outcome.
    fn abandon_attempt(&mut self, id: u64) {
        base::mark!("blocking_attempt_abandoned");
        self.reply_to_client(id, &RequestError::Unknown.to_resp());
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        (command.abandoned, command.final_reply) = (true, Some(Bytes::new()));
        for group in &command.groups {
            self.raft.cancel_attempt(*group, id);
        }
    }

    /// Ends a command at its timeout. A nil reply says that the keys were empty, so a command that has no
    /// proof of that gets an error.
    pub(super) fn time_out(&mut self, id: u64) {
        let Some(command) = self.blocked.commands.get(&id) else { return };
        let reply = match command.has_seen_empty {
            true => command.timeout_reply(),
            false => RequestError::TimedOut.to_resp(),
        };
        self.reply_to_client(id, &reply);
        if let Some(command) = self.blocked.remove(id).filter(|command| command.spec.is_write()) {
            if self.blocked.timed_out.len() == TIMED_OUT_MAX {
                self.blocked.timed_out.pop_front();
            }
            self.blocked.timed_out.push_back((id, command));
        }
    }

    /// Passes a wake-up for a timed-out command to the next matching command on this node. A leader wakes its
    /// oldest waiter, and among many workers the oldest is always about to time out. Over a slow link, no
    /// wake-up would otherwise arrive in time.
    pub(super) fn pass_wakeup_on(&mut self, id: u64) {
        let place = self.blocked.timed_out.iter().rposition(|(late, _)| *late == id);
        let Some((_, late)) = place.and_then(|place| self.blocked.timed_out.remove(place)) else {
            return;
        };
        if let Some((next, _)) = self.blocked.commands.iter().find(|(_, command)| command.can_replace(&late))
        {
            base::mark!("late_wakeup_passed_on");
            self.attempt(*next, true);
        }
    }
}
