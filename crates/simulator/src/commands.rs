//! Random requests that are drawn from the command table, and the model that says what they must return.
//!
//! Requests come in *rounds*. A round has a few hot keys in two databases, mostly of one *family* (a type of
//! value). `generator` draws the round's requests, with `arguments` from each command's syntax. `model`
//! executes them one at a time, and `replies` removes the parts of a reply that may differ between correct
//! servers.

mod arguments;
mod families;
mod generator;
mod model;
mod replies;

pub use families::{EXCUSED, is_drawn};
pub use generator::{Generator, Program};
pub use model::{Model, StoredKey};
pub use replies::{is_out_of_memory, render};

use base::UnixMillis;
use command::{Scope, Spec, id};
use keyspace::rdb;
use resp::Frame;
use std::fmt;

/// A script that runs several commands and returns their replies. In ARGV, each command follows its number of
/// words.
const SCRIPT: &str = "local all, at = {}, 1 while ARGV[at] do \
    all[#all + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end return all";

/// The keys of a round, and the indexes of its databases.
#[derive(Clone, Debug)]
pub struct Keys {
    /// The prefix of the round's keys, which no other round uses.
    pub prefix: String,
    /// The indexes of the round's two databases.
    pub databases: [u32; 2],
}

/// One command.
#[derive(Clone)]
pub struct Command {
    /// The command's entry in the command table.
    pub spec: &'static Spec,
    /// The command's name and arguments.
    pub args: Vec<Vec<u8>>,
}

/// A command, script or transaction, which must take effect atomically.
#[derive(Clone, Debug)]
pub enum Action {
    /// A command.
    Plain(Command),
    /// A script that calls these commands.
    Script(Vec<Command>),
    /// MULTI and EXEC around commands and scripts.
    Transaction(Vec<Action>),
}

/// An action, and the database in which it runs.
#[derive(Clone, Debug)]
pub struct Request {
    /// The index of the database that is selected before the action.
    pub database: u32,
    /// The action.
    pub action: Action,
}

impl Keys {
    /// Draws the keys of the round with this number. In some rounds they have a hash tag, and so are on one
    /// shard.
    pub fn draw(rng: &mut base::Rng, round: u64, databases: [u32; 2]) -> Self {
        Self {
            prefix: if rng.chance(1, 4) { format!("{{{round}}}") } else { format!("r{round}:") },
            databases,
        }
    }

    /// The names of the round's keys, which both databases may have.
    pub fn names(&self) -> [String; 3] {
        [1, 2, 3].map(|number| format!("{}{number}", self.prefix))
    }
}

impl Command {
    /// A command whose words are separated by spaces.
    pub fn parse(text: &str) -> Self {
        let args: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
        let spec = command::resolve(&args).unwrap_or_else(|error| panic!("{text}: {error}"));
        Self { spec, args: args.into_iter().map(<[u8]>::to_vec).collect() }
    }

    fn words(&self) -> Vec<&[u8]> {
        self.args.iter().map(Vec::as_slice).collect()
    }

    /// Whether the command changes keys that it doesn't name, as FLUSHDB and SWAPDB do.
    pub fn changes_databases(&self) -> bool {
        self.spec.id == id::SWAPDB || self.spec.scope == Scope::Cluster && self.spec.is_write()
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.args.join(&b' ').escape_ascii().try_for_each(|byte| write!(f, "{}", char::from(byte)))
    }
}

impl Action {
    /// Whether any of the action's commands matches.
    pub fn any(&self, matches: &dyn Fn(&Command) -> bool) -> bool {
        match self {
            Self::Plain(command) => matches(command),
            Self::Script(commands) => commands.iter().any(matches),
            Self::Transaction(actions) => actions.iter().any(|action| action.any(matches)),
        }
    }

    /// Whether the action has a write command.
    pub fn is_write(&self) -> bool {
        self.any(&|command| command.spec.is_write())
    }

    /// Whether the action is a blocking command.
    pub fn blocks(&self) -> bool {
        matches!(self, Self::Plain(it) if command::blocking::timeout_ms(it.spec, &it.words()).is_some())
    }

    /// The watched key, if the action is a WATCH.
    pub fn watched_key(&self) -> Option<&[u8]> {
        if let Self::Plain(it) = self
            && it.spec.id == id::WATCH
        {
            Some(&it.args[1])
        } else {
            None
        }
    }

    /// The action's reply, without the parts that may differ between correct servers.
    pub fn normalize(&self, reply: &Frame) -> Frame {
        match (self, reply) {
            (Self::Plain(command), _) => replies::normalize(command.spec, reply),
            (Self::Script(all), Frame::Array(parts)) if all.len() == parts.len() => Frame::Array(
                all.iter().zip(parts).map(|(it, part)| replies::normalize(it.spec, part)).collect(),
            ),
            (Self::Transaction(all), Frame::Array(parts)) if all.len() == parts.len() => {
                Frame::Array(all.iter().zip(parts).map(|(it, part)| it.normalize(part)).collect())
            }
            _ => reply.clone(),
        }
    }

    fn encode(&self, to: &mut Vec<Vec<Vec<u8>>>) {
        match self {
            Self::Plain(command) => to.push(command.args.clone()),
            Self::Script(commands) => {
                let may_write = |it: &Command| !it.spec.is_readonly() || it.spec.name == "pfcount";
                let name = if self.any(&may_write) { "EVAL" } else { "EVAL_RO" };
                // Only the first command's keys are declared. The other keys stay undeclared.
                let keys = commands[0].spec.keys(&commands[0].words());
                let mut args = vec![name.into(), SCRIPT.into(), keys.len().to_string().into()];
                args.extend(keys.iter().map(|key| key.to_vec()));
                for command in commands {
                    args.push(command.args.len().to_string().into());
                    args.extend(command.args.iter().cloned());
                }
                to.push(args);
            }
            Self::Transaction(actions) => {
                to.push(vec!["MULTI".into()]);
                actions.iter().for_each(|action| action.encode(to));
                to.push(vec!["EXEC".into()]);
            }
        }
    }
}

impl Request {
    /// The commands to send, of which the last gets the action's reply. `selected` is the connection's
    /// database, if that is known. A needless SELECT is left out, because it would keep a pipeline's commands
    /// apart.
    pub fn encode(&self, selected: &mut Option<u32>) -> Vec<Vec<Vec<u8>>> {
        let mut commands = Vec::new();
        if selected.replace(self.database) != Some(self.database) {
            commands.push(vec!["SELECT".into(), self.database.to_string().into()]);
        }
        selected.take_if(|_| self.action.any(&|it| it.spec.id == id::SELECT));
        self.action.encode(&mut commands);
        commands
    }
}

/// The arguments of the RESTORE that writes this key.
pub(crate) fn restore_command(
    key: Vec<u8>,
    value: &rdb::Value,
    expires_at: Option<UnixMillis>,
) -> Vec<Vec<u8>> {
    let deadline = expires_at.map_or(0, |at| at.0).to_string();
    vec!["RESTORE".into(), key, deadline.into(), rdb::write_dump(value), "REPLACE".into(), "ABSTTL".into()]
}
