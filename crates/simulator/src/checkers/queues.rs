//! Each queue element is popped exactly once: blocking commands never lose, duplicate or invent one, whatever
//! happens to nodes and clients. Waiters are queued in memory only, but every pop attempt is a deduplicated
//! log operation.
//!
//! A pop with an unknown outcome may have consumed an element, so each such pop excuses the loss of one
//! element pushed before the pop's latest possible effect. BLMOVE excuses nothing, because its pop and push
//! are atomic. Nor does a disconnect in a healthy cluster, where the element is requeued. A reply that a node
//! sent before it could see the disconnect counts as a pop.
//!
//! In a healthy cluster, no element stays in its queue while a client waits for it. In any cluster, a pop
//! times out only if its queues were empty at some moment, or if it has waited long behind other consumers.

use super::Violation;
use crate::history::{History, ORDERED, Operation, Outcome, QUEUES, QueueAction, QueueIndex, Reply};
use crate::workload::{codec, queues::remaining};
use base::OrdMap;

/// How long after its client gave up a pop may still take effect, while faults are active.
const UNKNOWN_WINDOW: u64 = 12_000_000_000;

/// The longest that a requeue takes in a healthy cluster.
const REQUEUE_MAX: u64 = 1_000_000_000;

/// The longest that a healthy cluster may take to wake a waiting client and serve it.
const WAKEUP_MAX: u64 = 1_500_000_000;

/// A pop that replies nil within this time hasn't given up behind other consumers, which takes the request
/// timeout.
const PROMPT_NIL_MAX: u64 = 2_500_000_000;

type Call = Operation<QueueAction>;

/// Checks the queues.
pub fn check(history: &History) -> Vec<Violation> {
    let checker = Checker { history, calls: &history.queues.calls, exits: OrdMap::new() };
    let checked = checker.check();
    checked.err().into_iter().map(|text| Violation::new("queues", text)).collect()
}

struct Checker<'a> {
    history: &'a History,
    calls: &'a [Call],
    /// For each element, a description of how it left its queue.
    exits: OrdMap<usize, String>,
}

impl Checker<'_> {
    fn check(mut self) -> Result<(), String> {
        for (number, call) in self.calls.iter().enumerate() {
            match (&call.action, &call.outcome) {
                (QueueAction::Pop { queues, .. }, Outcome::Done(Reply::Values(values))) => {
                    let [Some(key), Some(element)] = &values[..] else {
                        return Err(format!("{} answered {values:?}", describe(number, call)));
                    };
                    if codec::queue_of(key).is_none_or(|queue| !queues.contains(&queue)) {
                        return Err(format!(
                            "{} popped from a queue that it didn't name",
                            describe(number, call)
                        ));
                    }
                    let element = self.pushed_element(element, call.returned, &describe(number, call))?;
                    self.record_exit(element, describe(number, call))?;
                }
                (QueueAction::Move(..), Outcome::Done(Reply::Value(element))) => {
                    self.pushed_element(element, call.returned, &describe(number, call))?;
                }
                _ => {}
            }
        }
        for reply in &self.history.queues.undelivered {
            if let Reply::Values(values) = reply
                && let [Some(key), Some(element)] = &values[..]
                && codec::queue_of(key).is_some()
            {
                let element = self.pushed_element(element, u64::MAX, "an undelivered reply")?;
                self.record_exit(element, "a reply to a disconnected client".into())?;
            }
        }
        self.check_order()?;
        self.check_wakeups()?;
        self.check_nils()?;
        self.check_no_loss()
    }

    /// Parses an element, and checks that it may have been pushed before `time`.
    fn pushed_element(&self, name: &[u8], time: u64, source: &str) -> Result<usize, String> {
        let number: Option<usize> = std::str::from_utf8(name).ok().and_then(|text| text.parse().ok());
        let push = number.and_then(|number| self.calls.get(number));
        match push {
            Some(Operation { action: QueueAction::Push(_), called, outcome, .. })
                if *called < time && *outcome != Outcome::Rejected =>
            {
                Ok(number.unwrap_or_default())
            }
            _ => Err(format!("{source} gave {:?}, which nobody had pushed", String::from_utf8_lossy(name))),
        }
    }

    fn record_exit(&mut self, element: usize, source: String) -> Result<(), String> {
        match self.exits.insert(element, source.clone()) {
            Some(before) => Err(format!("element {element} came out twice: by {before}, and by {source}")),
            None => Ok(()),
        }
    }

    /// The queue with one producer and one consumer is FIFO. An element may be overtaken only if it could
    /// have been popped and requeued meanwhile.
    fn check_order(&self) -> Result<(), String> {
        let mut highest: Option<usize> = None;
        for (number, call) in self.calls.iter().enumerate() {
            if call.action != (QueueAction::Pop { queues: vec![ORDERED], left: true }) {
                continue;
            }
            let Outcome::Done(Reply::Values(values)) = &call.outcome else { continue };
            let element = values.get(1).and_then(Option::as_deref).unwrap_or_default();
            let element = self.pushed_element(element, u64::MAX, "a pop")?;
            if !matches!(self.calls[element].outcome, Outcome::Done(_)) {
                // A push with an unknown outcome may have taken effect at any time.
                continue;
            }
            if let Some(before) = highest
                && element < before
                && !self.may_have_been_requeued(element, call.called)
            {
                return Err(format!(
                    "{} got element {element} after {before}, though the same client pushed it before",
                    describe(number, call)
                ));
            }
            highest = highest.max(Some(element));
        }
        Ok(())
    }

    /// Checks that no client waits for long on a queue that has an element. Runs with lossy links are
    /// skipped, because the retries after dropped frames have no time bound.
    fn check_wakeups(&self) -> Result<(), String> {
        let is_bounded = !self.history.pubsub.is_lossy;
        let Some(healthy) = self.history.healthy_since.filter(|_| is_bounded) else {
            return Ok(());
        };
        let healthy = healthy.max(self.history.wakeups_timed_since);
        let long_waits = self.calls.iter().enumerate();
        let long_waits = long_waits.filter(|(_, call)| call.returned > call.called.max(healthy) + WAKEUP_MAX);
        let long_waits: Vec<(usize, &Call)> = long_waits.collect();
        for (element, queue, exit) in self.stays() {
            let (push, until) = (&self.calls[element], exit.returned);
            let is_neglected = |call: &Call| {
                // A pipelined pop begins when the pop before it has ended.
                let began = call.after.map_or(call.called, |before| self.calls[before].returned);
                let since = began.max(push.returned).max(healthy);
                takes_from(&call.action, queue) && call.returned.min(until) > self.wakeup_deadline(since)
            };
            if let Some((number, call)) = long_waits.iter().find(|(_, call)| is_neglected(call)) {
                let (command, outcome) = (describe(*number, call), &call.outcome);
                return Err(format!("{command} wasn't woken for element {element}, and got {outcome:?}"));
            }
        }
        Ok(())
    }

    /// Checks that no pop times out promptly although one element was in its queue all the time.
    fn check_nils(&self) -> Result<(), String> {
        let is_prompt_nil = |call: &Call| {
            matches!((&call.action, &call.outcome), (QueueAction::Pop { .. }, Outcome::Done(Reply::Nil)))
                && call.returned - call.called < PROMPT_NIL_MAX
        };
        let nils = Vec::from_iter(self.calls.iter().enumerate().filter(|(_, call)| is_prompt_nil(call)));
        for (element, queue, exit) in self.stays() {
            let has_missed = |call: &Call| {
                self.calls[element].returned < call.called
                    && call.returned < exit.called
                    && takes_from(&call.action, queue)
                    && !self.may_have_been_requeued(element, call.returned)
            };
            if let Some((number, call)) = nils.iter().find(|(_, call)| has_missed(call)) {
                return Err(format!("{} timed out beside element {element}", describe(*number, call)));
            }
        }
        Ok(())
    }

    /// The time by which a pop must be served, if an element is there from `since` on. A shard's split
    /// restarts the pop's attempt.
    fn wakeup_deadline(&self, since: u64) -> u64 {
        let restart = |since, split| if (since..since + WAKEUP_MAX).contains(&split) { split } else { since };
        self.history.split_times.iter().copied().fold(since, restart) + WAKEUP_MAX
    }

    /// Each acknowledged element that a pop or a final read found in the queue that it was pushed to, with
    /// that queue and that command.
    fn stays(&self) -> Vec<(usize, QueueIndex, &Call)> {
        let mut stays = Vec::new();
        for call in self.calls {
            let Outcome::Done(Reply::Values(values)) = &call.outcome else { continue };
            let (queue, names) = match (&call.action, &values[..]) {
                (QueueAction::Remaining(queue), names) => (Some(*queue), names),
                (_, [Some(key), names @ ..]) => (codec::queue_of(key), names),
                _ => continue,
            };
            let elements = names.iter().flatten().map(|name| self.pushed_element(name, u64::MAX, ""));
            stays.extend(elements.filter_map(|element| Some((element.ok()?, queue?, call))));
        }
        stays.retain(|(element, queue, _)| {
            let push = &self.calls[*element];
            push.action == QueueAction::Push(*queue) && matches!(push.outcome, Outcome::Done(_))
        });
        stays
    }

    /// True if a pop with an unknown outcome may have held `element` between its push and `time`.
    fn may_have_been_requeued(&self, element: usize, time: u64) -> bool {
        let QueueAction::Push(queue) = self.calls[element].action else { return false };
        self.calls.iter().any(|call| {
            takes_from(&call.action, queue)
                && call.outcome == Outcome::Unknown
                && call.called <= time
                && self.latest_effect(call) >= self.calls[element].called
        })
    }

    /// Every acknowledged element that wasn't popped must remain queued, exactly once.
    fn check_no_loss(mut self) -> Result<(), String> {
        for queue in 0..QUEUES as QueueIndex {
            let Some(values) = remaining(self.history, queue) else { return Ok(()) };
            for name in values.iter().flatten() {
                let element = self.pushed_element(name, u64::MAX, "the final read of a queue")?;
                self.record_exit(element, format!("the final read of queue {queue}"))?;
            }
        }
        let pops = self.calls.iter().enumerate().filter(|(number, call)| self.excuses_loss(*number, call));
        let mut excuses: Vec<u64> = pops.map(|(_, call)| self.latest_effect(call)).collect();
        excuses.sort_unstable();
        let missing = self.calls.iter().enumerate().rev().filter(|(element, call)| {
            matches!(call.action, QueueAction::Push(_))
                && matches!(call.outcome, Outcome::Done(_))
                && !self.exits.contains_key(element)
        });
        // Match the latest push first: its possible excuses are a subset of those of every earlier push.
        for (element, push) in missing {
            match excuses.pop() {
                Some(end) if end >= push.called => {}
                _ => return Err(format!("{} is lost, and nothing excuses it", describe(element, push))),
            }
        }
        Ok(())
    }

    /// True if the call is a pop with an unknown outcome, unless its client disconnected from a healthy
    /// cluster.
    fn excuses_loss(&self, number: usize, call: &Call) -> bool {
        let healthy = self.history.healthy_since.is_some_and(|healthy| call.returned >= healthy);
        let disconnected = self.history.queues.abandoned.contains(&number);
        matches!(call.action, QueueAction::Pop { .. })
            && call.outcome == Outcome::Unknown
            && !(healthy && disconnected)
    }

    /// The latest time at which a pop with an unknown outcome can take effect.
    fn latest_effect(&self, call: &Call) -> u64 {
        let end = call.returned + UNKNOWN_WINDOW;
        match self.history.healthy_since {
            Some(healthy) if call.returned < healthy => end.min(healthy),
            Some(_) => call.returned + REQUEUE_MAX,
            None => end,
        }
    }
}

fn takes_from(action: &QueueAction, queue: QueueIndex) -> bool {
    match action {
        QueueAction::Pop { queues, .. } => queues.contains(&queue),
        QueueAction::Move(from, _) => *from == queue,
        QueueAction::Push(_) | QueueAction::Remaining(_) => false,
    }
}

fn describe(number: usize, call: &Call) -> String {
    let Operation { client, action, called, returned, .. } = call;
    format!(
        "command {number} of worker {client}, {action:?}, from {} to {} ms,",
        called / 1_000_000,
        returned / 1_000_000
    )
}

#[cfg(test)]
mod tests;
