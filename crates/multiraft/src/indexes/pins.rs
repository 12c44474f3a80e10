//! Routes the questions of a search in a transaction to the node that has the search's pinned fork.
//!
//! A search in a transaction can't start again, and the node that has pinned the fork may have lost its
//! leadership since. A fork never changes, so any node that has the fork may answer. The leader is asked
//! first, and then all other nodes.

use super::{Indexer, Indexes};
use crate::groups::MultiRaft;
use base::codec::{Decode, Encode};
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::api::LongWork;
use env::request::{Outcome, Waiter};
use env::wire::PeerMessage;
use env::wire::indexes::{PinAnswer, PinQuestion};
use env::{Env, Io};
use search::wire::{Answer, Question};
use shard::op::Op;

/// A question is repeated after this long, in case its link has broken.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// The questions in progress.
#[derive(Debug, Default)]
pub(super) struct PinQuestions {
    asked: OrdMap<u64, Asked>,
    /// The asking node and the id of each question that another thread is answering.
    running: OrdSet<(NodeId, u64)>,
}

#[derive(Debug)]
struct Asked {
    question: PinQuestion,
    waiter: Waiter,
    sent_at: Time,
    awaited: OrdSet<NodeId>,
    /// The leader's answer, if the leader lacks the pin. The answer gives the reason.
    refusal: Option<Bytes>,
}

impl MultiRaft {
    /// Submits an encoded question about a pinned fork.
    pub fn ask_pin(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, question: Bytes) {
        if group == self.view.local_group {
            return self.read_op(io, group, waiter, &Op::Search(&question));
        }
        let (id, leader) = (io.env.rng().next_u64(), self.leader_of(io.env, group).unwrap_or(io.env.me()));
        let question = PinQuestion { group, id, question };
        let asked =
            Asked { question, waiter, sent_at: io.env.now(), awaited: [leader].into(), refusal: None };
        self.indexing.pins.asked.insert(id, asked);
        self.indexer().send_pin_question(io, id);
    }
}

impl Indexes<'_> {
    /// Whether a search may still need a fork that this node has pinned.
    pub fn has_awaited_pins(&self, env: &Env) -> bool {
        !self.indexing.pins.running.is_empty()
            || self.replicas.iter().any(|replica| replica.machine.indexes().has_recent_pins(env.now()))
    }
}

impl Indexer<'_> {
    /// Repeats the unanswered questions, and gives up on nodes that are gone.
    pub(crate) fn tick_pin_questions(&mut self, io: &mut Io) {
        let due = self.indexing.pins.asked.iter().filter(|(_, it)| io.env.now() >= it.sent_at + RESEND_AFTER);
        for id in Vec::from_iter(due.map(|(id, _)| *id)) {
            self.send_pin_question(io, id);
        }
    }

    pub(crate) fn handle_pin_question(&mut self, io: &mut Io, from: NodeId, asked: PinQuestion) {
        let PinQuestion { group, id, question } = asked;
        if self.indexing.pins.running.contains(&(from, id)) {
            return;
        }
        let answer = match (self.replicas.wake(self.shared, group), Question::from_bytes(question)) {
            (Some(replica), Ok(question)) => replica.machine.answer_search(question, replica.machine.time()),
            _ => Ok(Answer::Retry),
        };
        match answer.map_err(|work| self.shared.try_search(io.env, *work)) {
            Ok(refusal) => {
                self.answer_pin(io, from, PinAnswer { id, has_pin: false, answer: refusal.to_bytes() })
            }
            Err(Ok(answer)) => self.answer_pin(io, from, PinAnswer { id, has_pin: true, answer }),
            Err(Err(task)) => {
                self.indexing.pins.running.insert((from, id));
                io.env.emit(LongWork::Pin(from, id, task).into_effect(group));
            }
        }
    }

    pub(crate) fn answer_pin(&mut self, io: &mut Io, asker: NodeId, answer: PinAnswer) {
        self.indexing.pins.running.remove(&(asker, answer.id));
        match asker == io.env.me() {
            true => self.handle_pin_answer(io, asker, answer),
            false => io.env.send(asker, &PeerMessage::PinAnswer(answer)),
        }
    }

    pub(crate) fn handle_pin_answer(&mut self, io: &mut Io, from: NodeId, answer: PinAnswer) {
        let PinAnswer { id, has_pin, answer } = answer;
        let Some(asked) = self.indexing.pins.asked.get_mut(&id) else { return };
        asked.awaited.remove(&from);
        let answer = match &asked.refusal {
            _ if has_pin || base::bug!(io.env.config().bugs.only_leader_is_asked_for_pin) => answer,
            _ if !asked.awaited.is_empty() => return,
            Some(refusal) => refusal.clone(),
            None => {
                asked.refusal = Some(answer);
                asked.awaited = io.env.peers().keys().copied().chain([io.env.me()]).collect();
                return self.send_pin_question(io, id);
            }
        };
        self.shared.context(io).complete(asked.question.group, asked.waiter, Outcome::Done(answer));
        self.indexing.pins.asked.remove(&id);
    }

    fn send_pin_question(&mut self, io: &mut Io, id: u64) {
        let Some(asked) = self.indexing.pins.asked.get_mut(&id) else { return };
        asked.sent_at = io.env.now();
        let is_late =
            asked.waiter.since().is_none_or(|it| io.env.now() >= it + io.env.config().request_timeout);
        let question = asked.question.clone();
        for node in asked.awaited.clone() {
            if is_late || node != io.env.me() && !io.env.is_in_contact(node) {
                let answer = PinAnswer { id, has_pin: false, answer: Answer::Retry.to_bytes() };
                self.handle_pin_answer(io, node, answer);
            } else if node == io.env.me() {
                self.handle_pin_question(io, node, question.clone());
            } else {
                io.env.send(node, &PeerMessage::PinQuestion(question.clone()));
            }
        }
    }
}
