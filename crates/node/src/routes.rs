//! Where a command goes: the one place that decides whether its keys lie on one shard or on several. And what was given to a copy that can't
//! do it goes on before what comes behind it.

use crate::clients::Batch;
use crate::hub::Verdict;
use crate::node::{Copy, Node};
use crate::runs::batches::SCRIPTS_MAX;
use crate::split::Split;
use base::{DatabaseIndex, GroupId};
use command::{Place, Spec};

/// Where a command goes.
#[derive(Debug)]
pub(crate) enum Route<'a> {
    /// To one shard, which has all its keys.
    One(GroupId),
    /// To several, each with a part of it.
    Several(Box<Split<'a>>),
    /// To none: it has to see keys of several at once, and runs here.
    Here,
}

impl Node {
    /// Where a command goes: the one place that decides whether its keys lie on several shards.
    #[inline]
    pub(crate) fn route<'a>(&self, index: DatabaseIndex, spec: &Spec, words: &[&'a [u8]]) -> Route<'a> {
        if let Some(group) = self.only_group(index, spec, words) {
            return Route::One(group);
        }
        match Split::of(spec, words, &self.view.slots) {
            Some(split) => Route::Several(Box::new(split)),
            // Its words are out of order: whichever shard it comes to refuses it.
            None if Split::splits(spec) => Route::One(self.view.slots.group_of_key(words[1])),
            None => Route::Here,
        }
    }

    /// Whether a command must wait until all that its connection has asked before is answered: something is under way there.
    #[inline]
    pub(crate) fn waits_its_turn(&mut self, slot: u32, spec: &Spec, words: &[&[u8]]) -> bool {
        let Some(client) = self.hub.clients.get(slot) else { return false };
        let (index, batch, since, pending) =
            (client.database, client.batch, client.arrived, client.pending());
        match spec.place {
            _ if self.hub.config.pipeline_order_strict || self.waits_for_earlier(spec) => true,
            Place::Script if batch == Some(Batch::Scripts) && pending < SCRIPTS_MAX => {
                !(self.knows_program(spec, words[1]) && self.script_batches(slot, spec, words))
            }
            Place::Cluster | Place::Script => true,
            Place::Keys
                if words.len() > 2
                    && spec.may_name_several_keys()
                    && self.only_group(index, spec, words).is_none() =>
            {
                !matches!(batch, Some(Batch::Transactions(batch)) if self.joins_batch(batch, since, spec, words))
            }
            Place::Keys | Place::Connection | Place::Node => batch.is_some(),
        }
    }

    /// The group that has all keys of a command, if one has.
    #[inline]
    fn only_group(&self, index: DatabaseIndex, spec: &Spec, words: &[&[u8]]) -> Option<GroupId> {
        if let Some(own) = self.own_group_at(index) {
            return Some(own);
        }
        if let Some(key) = spec.only_key(words) {
            return Some(self.view.slots.group_of_key(key));
        }
        let mut groups = spec.keys(words).into_iter().map(|key| self.view.slots.group_of_key(key));
        let group = groups.next().unwrap_or(GroupId(1));
        let has_all = groups.all(|other| other == group)
            && spec.key_patterns(words).iter().all(|pattern| self.group_of_pattern(pattern) == Some(group));
        has_all.then_some(group)
    }

    /// The group that has all keys that a pattern with a `*` can stand for, if one is sure to: by a tag before the `*`, or because
    /// there is no other.
    fn group_of_pattern(&self, pattern: &[u8]) -> Option<GroupId> {
        if let [group] = self.view.shards[..] {
            return Some(group);
        }
        let fixed = pattern.split(|byte| *byte == b'*').next()?;
        (base::slot::hash_tag(fixed).len() < fixed.len()).then(|| self.view.slots.group_of_key(fixed))
    }

    /// What the copy here was given and can't do any more takes the lane before what comes now: it may be of the same client.
    #[inline]
    pub(crate) fn keep_order(&mut self, group: GroupId) {
        let replica = self.replicas.get_mut(group.0 as usize).and_then(Copy::live);
        if let Some(replica) = replica.filter(|replica| replica.holds_in_vain()) {
            replica.give_batch_back(&mut self.hub);
        }
        if self.hub.handed_back {
            self.settle_handed_back();
        }
    }

    #[cold]
    fn settle_handed_back(&mut self) {
        base::mark!("what_comes_behind_is_kept_behind");
        self.hub.handed_back = false;
        for (group, waiter, verdict) in std::mem::take(&mut self.hub.verdicts) {
            if matches!(verdict, Verdict::Elsewhere(_)) {
                self.settle(group, waiter, verdict);
            } else {
                self.hub.verdicts.push_back((group, waiter, verdict));
            }
        }
    }
}
