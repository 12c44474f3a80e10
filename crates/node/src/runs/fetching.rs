//! The first half of a try: the leaders of the shards are asked what keys hold, and their answers are put on the scratch.

use super::{Asked, Stage, nearby, unknown_answer, wanted};
use crate::hub::Waiter;
use crate::journey::{Kind, Name};
use crate::lanes;
use crate::lanes::is_passing;
use crate::meta::BATCHES_VERSION;
use crate::node::Node;
use crate::op::{Op, Wanted, What, encode_op};
use crate::scratch::fetch::{self, SCRATCH_BYTES_MAX};
use base::{DatabaseId, GroupId};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A question about more keys is split, so that no message becomes too large.
const QUESTION_BYTES_MAX: usize = 1 << 20;
/// The most memory that the values of all runs of a node may take together, about: more wait until others have ended.
const SCRATCHES_BYTES_MAX: u64 = 8 * SCRATCH_BYTES_MAX;

impl Node {
    /// Asks the shards of these keys.
    pub(super) fn ask(&mut self, id: u64, keys: Vec<(DatabaseId, Bytes, What)>) {
        let mut by_group = BTreeMap::<GroupId, Vec<(usize, Vec<_>)>>::new();
        let looks_here = self.hub.cluster_version >= BATCHES_VERSION
            && self.runs.live.get(&id).is_some_and(|run| run.misses < nearby::MISSES_MAX);
        for mut question in keys {
            let group = self.view.group_of(question.0, &question.1);
            let (key, bytes_min) = ((question.0, &question.1[..]), self.hub.config.nearby_bytes_min);
            if looks_here
                && question.2 == What::Value
                && nearby::has_large(&mut self.replicas, group, key, bytes_min)
            {
                question.2 = What::Shape;
                self.hub.want_notices();
            }
            let parts = by_group.entry(group).or_default();
            let bytes = question.1.len();
            match parts.last_mut().filter(|(sum, _)| sum + bytes <= QUESTION_BYTES_MAX) {
                Some((sum, part)) => {
                    *sum += bytes;
                    part.push(question);
                }
                None => parts.push((bytes, vec![question])),
            }
        }
        let flat = by_group
            .into_iter()
            .flat_map(|(group, parts)| parts.into_iter().map(move |part| (group, part.1)));
        let (groups, parts): (Vec<GroupId>, Vec<Vec<_>>) = flat.unzip();
        let Some(run) = self.runs.live.get_mut(&id) else { return };
        run.round += 1;
        run.questions += parts.len();
        if self.hub.journeys.is_on() {
            let keys = parts.iter().map(Vec::len).sum::<usize>() as u64;
            self.hub.journeys.note(self.hub.now, Name::Run(id), None, Kind::Fetches, keys);
        }
        let round = run.round;
        let mut queries = Vec::new();
        for part in &parts {
            let wanted =
                part.iter().map(|(database, key, what)| Wanted { database: *database, key, what: *what });
            let mut query = Vec::new();
            encode_op(&mut query, &Op::Fetch(wanted.collect()));
            queries.push(Bytes::from(query));
        }
        run.stage = Stage::Fetching(Asked { answers: parts.iter().map(|_| None).collect(), parts });
        if queries.is_empty() {
            // Words that say nothing of keys: the command has something to say about them.
            return self.run_has_values(id);
        }
        for (part, (group, query)) in groups.into_iter().zip(queries).enumerate() {
            let waiter = Waiter::Run { run: id, round, part: part as u32 };
            self.query(group, waiter, query, false);
        }
    }

    /// An answer has come from another node, or none will.
    pub(crate) fn run_answered(&mut self, id: u64, round: u32, part: u32, reply: Result<Bytes, Bytes>) {
        let Some(run) = self.runs.live.get_mut(&id).filter(|run| run.round == round) else { return };
        let reply = match reply {
            Ok(reply) => reply,
            // Nothing was done, and it may be asked again.
            Err(error) if is_passing(&error) => return self.run_again(id),
            Err(error) => return self.end_run(id, Err(error)),
        };
        let Stage::Fetching(asked) = &run.stage else { return };
        let Some(questions) = asked.parts.get(part as usize) else { return };
        match fetch::read(&reply, questions) {
            Ok(answer) => self.run_fetched(id, round, part, answer),
            Err(_) => self.end_run(id, Err(unknown_answer())),
        }
    }

    /// A shard has said what keys hold.
    pub(crate) fn run_fetched(&mut self, id: u64, round: u32, part: u32, answer: fetch::Answer) {
        let Some(run) = self.runs.live.get_mut(&id).filter(|run| run.round == round) else { return };
        let Stage::Fetching(asked) = &mut run.stage else { return };
        let Some(place) = asked.answers.get_mut(part as usize) else { return };
        *place = Some(answer);
        if asked.answers.iter().all(Option::is_some) {
            self.run_has_values(id);
        }
    }

    /// All answers to the present questions are here.
    fn run_has_values(&mut self, id: u64) {
        let Some(run) = self.runs.live.get_mut(&id) else { return };
        let Stage::Fetching(asked) = std::mem::replace(&mut run.stage, Stage::Waiting) else { return };
        let Some(scratch) = &mut run.scratch else { return self.end_run(id, Err(lanes::try_again())) };
        let watched = run.plan.watched.iter().cloned().collect();
        for answer in asked.answers.into_iter().flatten() {
            run.latest = run.latest.max(answer.time);
            for mut fetched in answer.keys {
                let name = (fetched.database, fetched.key.clone());
                if wanted::is_fooled(&watched, &fetched) {
                    return self.end_run(id, Ok(Vec::new()));
                }
                let what = run.wanted.get(&name).copied().unwrap_or(What::Version);
                if what == What::Value
                    && fetched.content.as_ref().is_some_and(|content| content.value.is_none())
                {
                    let group = self.view.group_of(name.0, &name.1);
                    let Some(here) = nearby::value_of(&mut self.replicas, group, &fetched, answer.time)
                    else {
                        base::mark!("a_copy_here_has_another_version");
                        run.misses += 1;
                        return self.run_has_lost(id);
                    };
                    fetched = here;
                }
                if what != What::Version && !scratch.insert(fetched) {
                    return self.run_has_lost(id);
                }
            }
        }
        let bytes = scratch.bytes();
        if bytes > SCRATCH_BYTES_MAX {
            return self.end_run(id, Err(fetch::too_large()));
        }
        let others = self.runs.bytes - run.bytes;
        if others > 0 && others + bytes > SCRATCHES_BYTES_MAX {
            base::mark!("a_run_waits_for_memory");
            return self.run_again(id);
        }
        self.runs.bytes = others + bytes;
        run.bytes = bytes;
        self.compute(id);
    }
}
