//! Requests that are drawn from the command table, and the model that says what they must return.
//!
//! A round has a few hot keys of one family in two databases. `generator` draws its requests, with
//! `arguments` from each command's syntax. `model` executes them one at a time, and `replies` removes what
//! may differ.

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

/// Runs the commands in its arguments, each after its number of words, and returns their replies.
const SCRIPT: &str = "local all, at = {}, 1 while ARGV[at] do \
    all[#all + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end return all";

/// The keys of a round, and the indexes of its databases.
#[derive(Clone, Debug)]
pub struct Keys {
    /// The start of all its keys, which no other round's have.
    pub prefix: String,
    /// The indexes.
    pub databases: [u32; 2],
}

/// One command.
#[derive(Clone)]
pub struct Command {
    /// Its row in the table.
    pub spec: &'static Spec,
    /// Its words.
    pub args: Vec<Vec<u8>>,
}

/// Something that takes effect at one moment.
#[derive(Clone, Debug)]
pub enum Action {
    /// A command.
    Plain(Command),
    /// A script that calls these commands.
    Script(Vec<Command>),
    /// MULTI and EXEC around commands and scripts.
    Transaction(Vec<Action>),
}

/// An action, and the index that is selected before it.
#[derive(Clone, Debug)]
pub struct Request {
    /// The index.
    pub database: u32,
    /// The action.
    pub action: Action,
}

impl Keys {
    /// Those of the round with this number. Some have a hash tag, and so are on one shard.
    pub fn draw(rng: &mut base::Rng, round: u64, databases: [u32; 2]) -> Self {
        Self {
            prefix: if rng.chance(1, 4) { format!("{{{round}}}") } else { format!("r{round}:") },
            databases,
        }
    }

    /// The names, which both databases may have.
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

    /// Whether it changes keys that it doesn't name.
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
    /// Whether any of its commands matches.
    pub fn any(&self, matches: &dyn Fn(&Command) -> bool) -> bool {
        match self {
            Self::Plain(command) => matches(command),
            Self::Script(commands) => commands.iter().any(matches),
            Self::Transaction(actions) => actions.iter().any(|action| action.any(matches)),
        }
    }

    /// Whether it may change anything.
    pub fn is_write(&self) -> bool {
        self.any(&|command| command.spec.is_write())
    }

    /// Whether it waits if it finds nothing.
    pub fn blocks(&self) -> bool {
        matches!(self, Self::Plain(it) if command::blocking::timeout_ms(it.spec, &it.words()).is_some())
    }

    /// Its key, if it is a WATCH.
    pub fn watched_key(&self) -> Option<&[u8]> {
        if let Self::Plain(it) = self
            && it.spec.id == id::WATCH
        {
            Some(&it.args[1])
        } else {
            None
        }
    }

    /// Its reply without the parts that may differ between correct servers.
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
                // The others stay undeclared.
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
    /// The commands to send, of which the last gets the action's reply. `selected` is the connection's index,
    /// if that is known: a needless SELECT would keep a pipeline's commands apart.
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
