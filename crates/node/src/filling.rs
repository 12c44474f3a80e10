//! A node that is new to its cluster has nothing of the available databases, and must not answer as if there were nothing: who takes one from a
//! stock of a hundred that hasn't come yet would leave -1, and that one would be lost once the hundred is there. So until it has what every other
//! node had when it was first heard, it says LOADING. It does so once in its life, and no longer than there is something to wait for:
//! available is available.

use crate::api::Level;
use crate::machine::available::{Available, Word};
use crate::meta::Meta;
use crate::meta::databases::is_available;
use crate::node::{Copy, Node};
use base::{Context, DatabaseId, Dots, Duration, NodeId, Time};
use command::{Place, Spec};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// What is said instead of an answer.
const FILLING: &str = "LOADING this node has just started, and hears from the others what available databases hold. Retry in a moment, or ask another node";
/// How often it is looked how much is missing, and those are asked who haven't said what they have.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// If nothing comes for so long though others have more, or may, it isn't waited for any more.
const STALLED: Duration = Duration::from_secs(10);

/// So often fetching may begin anew with nothing, and still count as something that comes.
const TRIES_AGAIN_MAX: u32 = 3;

/// Whoever heard no leader of meta so lately was away when the first available database was made, and may lack what it holds.
const AWAY: Duration = Duration::from_secs(2);

/// How far a start of this node is with that.
#[derive(Debug, Default)]
pub(crate) enum Filling {
    /// What its own group holds, or whom it has beside it, isn't known yet.
    #[default]
    Unknown,
    /// There is no available database, or nobody else. Until when it counts as having been away, if it ever was since it caught up.
    Alone { away_until: Option<Time> },
    /// It may lack what others have.
    Lacks(Lacks),
    /// It had all that others had, and has noted that for ever.
    Done,
}

impl Filling {
    /// Whether this node may answer.
    fn answers(&self) -> bool {
        match self {
            Filling::Unknown => false,
            Filling::Lacks(lacks) => lacks.answers,
            Filling::Alone { .. } | Filling::Done => true,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Lacks {
    /// It answers all the same: it was there from the beginning, or has waited long enough.
    answers: bool,
    /// Who has said what it had.
    heard: BTreeSet<NodeId>,
    /// All of that, as of when each was first heard. It is still to come when its node can't be reached any more, or is no member.
    target: Context,
    /// How much was missing of that at the last look, and the most that was fetched at a time; and since when it is no better.
    missing: u64,
    fetched: u64,
    since: Time,
    /// How often fetching has begun anew.
    tries_again: u32,
    look_at: Time,
}

impl Lacks {
    /// Notes how much is missing, and how much the present repair has fetched; whether that is progress.
    fn goes_on(&mut self, missing: u64, fetched: u64) -> bool {
        if (1..self.fetched).contains(&fetched) && self.tries_again < TRIES_AGAIN_MAX {
            (self.fetched, self.tries_again) = (0, self.tries_again + 1);
        }
        let goes_on = missing < self.missing || fetched > self.fetched;
        (self.missing, self.fetched) = (missing, fetched.max(self.fetched));
        goes_on
    }
}

impl Node {
    fn own_available(&self) -> Option<&Available> {
        self.replicas.get(self.view.own.0 as usize).and_then(Copy::as_live)?.machine.available.as_deref()
    }

    /// Whether it has what it must have to answer, and its name.
    pub(crate) fn answers_for_available(&self) -> bool {
        self.spreading.filling.answers() && !self.awaits_number()
    }

    /// Whether what is logged now is done under the name that this start keeps.
    pub(crate) fn has_its_name(&self) -> bool {
        self.own_available().is_some_and(Available::has_begun) && !self.awaits_number()
    }

    /// Looks whether this node may answer for available databases.
    pub(crate) fn tend_filling(&mut self) {
        let (me, now) = (self.hub.me, self.hub.now);
        let Some(is_filled) = self.own_available().map(Available::is_filled) else { return };
        if is_filled {
            self.spreading.filling = Filling::Done;
            return;
        }
        if let Filling::Lacks(lacks) = &self.spreading.filling
            && now < lacks.look_at
        {
            return;
        }
        // What it knew of the cluster at its start may be old.
        if matches!(self.spreading.filling, Filling::Unknown) && !self.has_caught_up() {
            return;
        }
        let others: Vec<NodeId> = self.view.gossipers.iter().copied().filter(|node| *node != me).collect();
        let hears =
            self.replicas.first().and_then(Copy::as_live).is_some_and(|meta| meta.raft.leader().is_some());
        if others.is_empty() {
            let away_until = match self.spreading.filling {
                _ if !hears => Some(now + AWAY),
                Filling::Alone { away_until } => away_until,
                // It has just caught up.
                _ => None,
            };
            self.spreading.filling = Filling::Alone { away_until };
            return;
        }
        let begin = |answers| Lacks { answers, since: now, look_at: now, ..Lacks::default() };
        let lacks = match std::mem::take(&mut self.spreading.filling) {
            Filling::Lacks(lacks) => lacks,
            Filling::Alone { away_until } => begin(away_until.is_none_or(|until| until < now)),
            Filling::Unknown | Filling::Done => begin(false),
        };
        self.fill(lacks, &others);
    }

    /// Looks how much is missing.
    fn fill(&mut self, mut lacks: Lacks, others: &[NodeId]) {
        let now = self.hub.now;
        for node in others {
            if let Some(known) = self.spreading.known(*node)
                && lacks.heard.insert(*node)
            {
                lacks.target.merge(&known.seen);
            }
        }
        let Some(available) = self.own_available() else { return };
        let missing =
            available.store.context().missing(&lacks.target).into_iter().map(Dots::count).sum::<u64>();
        if lacks.goes_on(missing, self.spreading.fetched()) || self.is_concluding() {
            lacks.since = now;
        }
        let mut unheard = others.iter().filter(|node| !lacks.heard.contains(*node)).peekable();
        if missing == 0 && unheard.peek().is_none() {
            self.spreading.filling = Filling::Done;
            return self.log_word(&Word::Filled);
        }
        let asks = unheard.any(|node| self.hub.reaches(*node));
        // Who can't be reached and was never heard may have nothing.
        let patience = if missing > 0 || asks { STALLED } else { self.hub.patience() };
        if !lacks.answers && now.since(lacks.since) > patience {
            base::mark!("a_new_node_answers_with_less_than_others_have");
            lacks.answers = true;
            let text = "available databases: this node answers though it may lack what others have, for nothing of it comes";
            self.hub.note(Level::Warn, text);
        }
        lacks.look_at = now + if lacks.answers { LOOK_AGAIN * 20 } else { LOOK_AGAIN };
        self.spreading.filling = Filling::Lacks(lacks);
        if asks {
            self.ask_what_others_have();
        }
    }

    /// Why a command on an available database can't be answered here, if it can't.
    #[inline]
    pub(crate) fn refusal_for_available(&mut self, slot: u32, spec: &Spec) -> Option<Cow<'static, str>> {
        let answers = self.answers_for_available() && (spec.is_readonly() || !self.view.removed);
        if answers || !matches!(spec.place, Place::Keys | Place::Script | Place::Cluster) {
            return None;
        }
        let index = self.hub.clients.get(slot)?.database;
        let database = self.database(index).filter(|database| is_available(*database))?;
        Some(self.filling_refusal(database).map_or_else(|| self.go_elsewhere(), Cow::Borrowed))
    }

    /// What a node says that was removed: it ends as soon as others have what it has, and takes nothing more until then.
    fn go_elsewhere(&self) -> Cow<'static, str> {
        let members =
            || self.meta().into_iter().flat_map(Meta::active).filter(|(node, _)| *node != self.hub.me);
        let stays = |node| self.hub.peers.get(&node).is_some_and(|peer| peer.up && !peer.removed);
        let near = members().find(|(node, _)| stays(*node)).or_else(|| members().next());
        let address = near.map_or("another node", |(_, member)| &member.addresses.client);
        let why = "this node was removed from its cluster, and changes available databases no more";
        Cow::Owned(format!("READONLY {why}: go on at {address}"))
    }

    /// Why this database can't be used yet, if it can't.
    pub(crate) fn filling_refusal(&self, database: DatabaseId) -> Option<&'static str> {
        (!self.answers_for_available() && is_available(database)).then_some(FILLING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a repair has fetched is forgotten if it fails: a node that answered then would have nothing.
    #[test]
    fn a_repair_that_begins_anew_is_waited_for_but_not_for_ever() {
        let mut lacks = Lacks { missing: 100, ..Lacks::default() };
        for _ in 0..=TRIES_AGAIN_MAX {
            assert_eq!(
                [0, 10, 90, 90].map(|fetched| lacks.goes_on(100, fetched)),
                [false, true, true, false]
            );
        }
        assert_eq!([0, 10, 90, 91].map(|fetched| lacks.goes_on(100, fetched)), [false, false, false, true]);
    }
}
