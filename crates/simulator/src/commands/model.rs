//! The reference model: one keyspace that executes commands in turn, with no Raft, routing, workspace or Lua.
//! It shares only the commands' handlers with a node. Its clock stands still.

use super::replies::{TIME_STEP_MS, is_out_of_memory, normalize, through_lua};
use super::{Action, Command, Keys, Request};
use crate::world::clock::EPOCH_MS;
use base::database::Database;
use base::{DatabaseId, OrdSet, Revision, UnixMillis};
use catalog::memory::EvictionPolicy;
use command::{Context, Flags, id, scatter};
use keyspace::Keyspace;
use resp::{Frame, Protocol, Writer};
use std::rc::Rc;

/// The number of seeds that are tried to reproduce a random reply. A round's collections are so small that
/// one of these seeds gives each possible reply.
const SEEDS_MAX: u64 = 400;

/// The state of a round's keys.
#[derive(Debug)]
pub struct Model {
    keyspace: Keyspace,
    names: Rc<[String; 3]>,
    indexes: [u32; 2],
    ids: [DatabaseId; 2],
    /// The databases' policy, if their memory is limited.
    policy: Option<EvictionPolicy>,
    /// The seed of random choices whose replies aren't known.
    pub seed: u64,
    /// Whether a blocking command has waited, and so ignores keys of other types.
    pub has_waited: bool,
    /// The keys that expire while the next request runs. KEYS, DBSIZE and RANDOMKEY may see them or not.
    pub expiring: Vec<StoredKey>,
}

/// A key with the id of its database, which a swap leaves unchanged.
pub type StoredKey = (DatabaseId, Box<[u8]>);

impl Model {
    /// Two empty databases.
    pub fn new(keys: &Keys, policy: Option<EvictionPolicy>) -> Self {
        Self {
            keyspace: Keyspace::without_slots([1, 2]),
            names: keys.names().into(),
            indexes: keys.databases,
            ids: [1, 2].map(DatabaseId),
            policy,
            seed: 0,
            has_waited: false,
            expiring: Vec::new(),
        }
    }

    /// Executes a request, and returns its normalized reply. A random choice follows `seen`, if it can.
    pub fn execute(&mut self, request: &Request, seen: Option<&Frame>) -> Frame {
        self.execute_action(&mut { request.database }, &request.action, seen)
    }

    /// A hash of the state, which is equal for equal states.
    pub fn digest(&self) -> u64 {
        self.keyspace.digest() ^ self.ids[0].0
    }

    /// A key's value and deadline, to tell whether it changes.
    pub fn content(&mut self, index: u32, key: &[u8]) -> [Frame; 2] {
        let key = String::from_utf8_lossy(key);
        ["DUMP", "PTTL"].map(|name| self.run(index, &Command::parse(&format!("{name} {key}")), 0, false))
    }

    /// The keys that have only milliseconds to live.
    pub fn short_lived(&self) -> Vec<StoredKey> {
        self.keyspace.expired(UnixMillis(EPOCH_MS + TIME_STEP_MS / 2), usize::MAX)
    }

    /// A deletion for each key that may vanish at any moment: it is short-lived, or the policy may evict it.
    pub fn removals(&mut self) -> Vec<Request> {
        let keys = match self.policy.filter(|policy| policy.strategy.is_some()) {
            None => self.short_lived(),
            Some(policy) if policy.volatile => self.keyspace.expired(UnixMillis(u64::MAX), usize::MAX),
            Some(_) => self.keys().map(|(id, key)| (id, key.into())).collect(),
        };
        let deletion = |(id, key): StoredKey| Request {
            database: self.indexes[usize::from(id == self.ids[1])],
            action: Action::Plain(Command::parse(&format!("DEL {}", key.escape_ascii()))),
        };
        keys.into_iter().map(deletion).collect()
    }

    fn keys(&self) -> impl Iterator<Item = (DatabaseId, &[u8])> {
        self.ids.into_iter().flat_map(|id| self.names.iter().map(move |key| (id, key.as_bytes())))
    }

    /// A value for RESTORE.
    pub(super) fn payload() -> Vec<u8> {
        let mut model = Self::new(&Keys { prefix: String::new(), databases: [0, 1] }, None);
        model.run(0, &Command::parse("RPUSH 1 3 4"), 0, false);
        model.content(0, b"1")[0].as_bytes().unwrap_or_default().to_vec()
    }

    fn execute_action(&mut self, index: &mut u32, action: &Action, seen: Option<&Frame>) -> Frame {
        let part = |at: usize| seen?.elements()?.get(at);
        match action {
            Action::Plain(command) => self.execute_command(index, command, false, seen),
            Action::Script(all) => Frame::Array(
                (0..).zip(all).map(|(at, it)| self.execute_command(index, it, true, part(at))).collect(),
            ),
            Action::Transaction(all) => Frame::Array(
                (0..).zip(all).map(|(at, it)| self.execute_action(index, it, part(at))).collect(),
            ),
        }
    }

    fn execute_command(
        &mut self,
        index: &mut u32,
        command: &Command,
        in_script: bool,
        seen: Option<&Frame>,
    ) -> Frame {
        let may_be_refused = in_script && self.policy.is_some() && command.spec.flags.has(Flags::DENYOOM);
        if let Some(refusal) = seen.filter(|it| may_be_refused && is_out_of_memory(it)) {
            return refusal.clone();
        }
        match command.spec.id {
            id::WATCH => {}
            id::SWAPDB => self.ids.reverse(),
            id::SELECT => *index = command::args::database_index(&command.args[1]).expect("it is drawn").0,
            id::KEYS | id::DBSIZE | id::RANDOMKEY
                if let Some(seen) = seen.filter(|it| self.differs_by_expiry(*index, command, it)) =>
            {
                return seen.clone();
            }
            _ => {
                let run = |model: &mut Self, seed| {
                    normalize(command.spec, &model.run(*index, command, seed, in_script))
                };
                let is_random = command.spec.name.contains("rand") || command.spec.name == "spop";
                let found = seen
                    .filter(|_| is_random)
                    .and_then(|seen| (0..SEEDS_MAX).find(|seed| run(&mut self.clone(), *seed) == *seen));
                self.seed = base::Rng::new(self.seed).next_u64();
                return run(self, found.unwrap_or(self.seed));
            }
        }
        Frame::Simple(b"OK".into())
    }

    /// Whether a listing's reply is the model's, apart from the keys that are expiring.
    fn differs_by_expiry(&mut self, index: u32, command: &Command, seen: &Frame) -> bool {
        let id = self.id_of(index);
        let expiring =
            OrdSet::from_iter(self.expiring.iter().filter(|it| it.0 == id).map(|it| it.1.to_vec()));
        if expiring.is_empty() {
            return false;
        }
        let all = Command::parse("KEYS *");
        let own = self.run(index, if command.spec.id == id::KEYS { command } else { &all }, 0, false);
        let lasting = |keys: &Frame| -> OrdSet<Vec<u8>> {
            let keys = keys.elements().into_iter().flatten().filter_map(Frame::as_bytes).map(Vec::from);
            keys.filter(|key| !expiring.contains(key)).collect()
        };
        let own = lasting(&own);
        match seen {
            Frame::Array(_) => lasting(seen) == own,
            Frame::Integer(count) => (own.len()..=own.len() + expiring.len()).contains(&(*count as usize)),
            Frame::Bulk(key) => expiring.contains(key),
            other => *other == Frame::Null && own.is_empty(),
        }
    }

    fn id_of(&self, index: u32) -> DatabaseId {
        self.ids[usize::from(index == self.indexes[1])]
    }

    fn run(&mut self, index: u32, command: &Command, seed: u64, in_script: bool) -> Frame {
        let (args, mut bytes, seed) = (command.words(), Vec::new(), base::Rng::new(seed).next_u64());
        let (id, target) =
            (self.id_of(index), command.spec.target(&args).ok().flatten().map(|it| self.id_of(it.0)));
        let mut view = self.keyspace.database(id, UnixMillis(EPOCH_MS));
        let mut reply = Writer::new(&mut bytes, Protocol::Resp2);
        match command.spec.id {
            id::DBSIZE => reply.count(view.len()),
            id::RANDOMKEY => reply.bulk_or_null(view.pick(seed).as_deref()),
            id::KEYS => scatter::reply_keys(&mut reply, &scatter::keys_matching(&view, args[1])),
            _ => {
                let (target, has_waited) = (target.filter(|it| *it != id), self.has_waited);
                let context = Context::new(&mut view, id, &args, reply);
                _ = command::run(
                    command.spec,
                    &mut Context { target, seed, in_script, has_waited, ..context },
                );
            }
        }
        let (reply, _) = Frame::parse(&bytes).ok().flatten().expect("a command writes one reply");
        if in_script { through_lua(&reply) } else { reply }
    }
}

impl Clone for Model {
    fn clone(&self) -> Self {
        Self {
            keyspace: self.keyspace.fork(self.keys(), Revision(1)),
            names: Rc::clone(&self.names),
            expiring: self.expiring.clone(),
            ..*self
        }
    }
}
