//! A script, function or database that this node doesn't know may have been made through another one a moment ago: before a client hears that
//! there is none, this node learns of everything that has been decided.

use crate::api::ClientId;
use crate::hub::Waiter;
use crate::journey::Name;
use crate::node::{Copy, Node};
use crate::op::{Op, encode_op};
use base::{GroupId, Index};
use bytes::Bytes;
use command::{Place, Spec};
use script::Sha;

/// How far a client's node is that has met something unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Learning {
    /// It asks meta's leader how far meta has come.
    Asks,
    /// It waits until it knows meta up to here.
    Follows(Index),
    /// It knows all there was: the client's command comes once more, and is answered.
    Knows,
}

/// Who learns at the beginning of this node's start. No client has this number.
const ITSELF: ClientId = ClientId(0);

impl Node {
    /// Whether this node has come as far as meta was after its start; what it knew before may be old. Asks meta's leader first. If nobody can say
    /// it, that is as far as it gets.
    pub(crate) fn has_caught_up(&mut self) -> bool {
        if !self.learners.contains_key(&ITSELF) {
            self.learn(ITSELF);
        }
        self.learners.get(&ITSELF) == Some(&Learning::Knows)
    }

    /// Asks meta's leader how far meta has come.
    fn learn(&mut self, id: ClientId) {
        self.learners.insert(id, Learning::Asks);
        let mut query = Vec::new();
        encode_op(&mut query, &Op::Meta(b""));
        self.query(GroupId::META, Waiter::Learner(id), query.into(), false);
    }

    /// Whether a command has to wait until this node knows whether there is the script or database that it names; then it is read again.
    pub(crate) fn must_learn(&mut self, slot: u32, spec: &'static Spec, words: &[&[u8]]) -> bool {
        let Some(client) = self.hub.clients.get(slot) else { return false };
        let id = client.id;
        let knows = if spec.name == "select" {
            self.knows_database(words[1])
        } else if spec.place == Place::Script {
            self.knows_program(spec, words[1])
        } else if spec.name == "exec" && client.transaction.holds(|spec| spec.place == Place::Script) {
            let gathered = client.transaction.commands().iter();
            let named = gathered.filter(|(spec, _)| spec.place == Place::Script);
            let named: Vec<(&Spec, Bytes)> = named.map(|(spec, words)| (*spec, words[1].clone())).collect();
            named.iter().all(|(spec, name)| self.knows_program(spec, name))
        } else {
            true
        };
        if knows {
            // What is unknown next may be newer than all that was learnt.
            self.learners.remove(&id);
            return false;
        }
        match self.learners.get(&id) {
            Some(Learning::Knows) => {
                self.learners.remove(&id);
                return false;
            }
            Some(_) => {}
            // Its answer has begun already.
            None if self.hub.journeys.has(Name::Client(id)) => return false,
            None => {
                base::mark!("something_unknown_is_looked_for");
                self.learn(id);
            }
        }
        if let Some(client) = self.hub.clients.get(slot) {
            client.held = true;
        }
        true
    }

    fn knows_database(&self, word: &[u8]) -> bool {
        let known = |index| self.meta().is_some_and(|meta| meta.databases().contains_key(&index));
        self.database_named(word).is_some_and(|index| self.database(index).is_some() || known(index))
    }

    /// Whether this node can tell what the script or function of this name is without asking anybody.
    pub(crate) fn knows_program(&mut self, spec: &Spec, name: &[u8]) -> bool {
        match spec.name {
            "evalsha" | "evalsha_ro" => Sha::parse(name).is_none_or(|sha| self.script(sha).is_some()),
            "fcall" | "fcall_ro" => {
                let name = str::from_utf8(name).unwrap_or_default();
                self.meta().is_some_and(|meta| meta.programs().function(name).is_some())
            }
            _ => true,
        }
    }

    /// Meta's leader has said how far meta has come, or nobody can.
    pub(crate) fn learner_told(&mut self, client: ClientId, reply: Result<Bytes, Bytes>) {
        let Some(learning) = self.learners.get_mut(&client) else { return };
        let index = reply.ok().and_then(|reply| reply[..].try_into().ok()).map(u64::from_le_bytes);
        *learning = Learning::Follows(Index(index.unwrap_or_default()));
    }

    /// Clients whose node knows enough by now go on.
    pub(crate) fn end_learning(&mut self) {
        let known =
            self.replicas.first().and_then(Copy::as_live).map_or(Index::ZERO, |meta| meta.machine.applied);
        for (client, learning) in &mut self.learners {
            if matches!(learning, Learning::Follows(index) if *index <= known) {
                *learning = Learning::Knows;
                if let Some(slot) = self.hub.clients.slot(*client) {
                    self.hub.clients.resume(slot);
                }
            }
        }
    }
}
