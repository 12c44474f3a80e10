//! Draws a command's arguments from its syntax. Values come from small sets, so that commands often touch the
//! same data.

use super::replies::TIME_STEP_MS;
use super::{Command, Keys, Model};
use crate::world::clock::EPOCH_MS;
use base::Rng;
use command::Spec;
use command::spec::Group;
use command::syntax::{self, Argument};

/// The keywords whose effect depends on the clock.
const CLOCK_KEYWORDS: [&str; 6] = ["*", "IDMP", "IDMPAUTO", "ABSTTL", "TIME", "CLAIM"];

/// The number of distinct TTLs: a prime above the number of TTLs that one round draws.
const TIME_STEPS: u64 = 211;

/// The source of a round's arguments.
#[derive(Debug)]
pub(super) struct Arguments {
    pub(super) rng: Rng,
    pub(super) keys: Keys,
    /// The number of TTLs that have been drawn.
    times: u64,
}

/// A command whose arguments are being drawn.
struct Draft {
    spec: &'static Spec,
    args: Vec<Vec<u8>>,
    /// The length of every repeated argument in the command. Lists such as keys and weights must often agree.
    count: u64,
}

impl Arguments {
    pub(super) fn new(rng: Rng, keys: Keys) -> Self {
        Self { rng, keys, times: 0 }
    }

    /// Draws arguments that fit the command's arity. Some combinations are errors, as they are for users.
    pub(super) fn command(&mut self, spec: &'static Spec) -> Command {
        let args = spec.name.split('|').map(Vec::from).collect();
        let mut draft = Draft { spec, args, count: self.rng.between(1, 4) };
        syntax::arguments(spec).iter().for_each(|argument| self.add(argument, &mut draft));
        // With BY and ALPHA, SORT would return a set's members of equal weight in the order of their hashes.
        if draft.args.iter().any(|arg| arg == b"BY") {
            draft.args.retain(|arg| arg != b"ALPHA");
        }
        Command { spec, args: draft.args }
    }

    /// Draws one of the round's keys. The first key is the most frequent.
    pub(super) fn key(&mut self) -> String {
        self.keys.prefix.clone() + &self.pick("1 1 2 3")
    }

    pub(super) fn database(&mut self) -> u32 {
        self.keys.databases[usize::from(self.rng.chance(1, 5))]
    }

    /// Draws a TTL in milliseconds. No two are equal, because the order of their deadlines would then depend
    /// on the clock.
    pub(super) fn lifetime_ms(&mut self) -> u64 {
        self.times += 1;
        (1 + self.times * 89 % TIME_STEPS) * TIME_STEP_MS
    }

    fn add(&mut self, argument: &Argument, draft: &mut Draft) {
        if argument.is_optional && self.rng.chance(2, 3) || needs_clock(argument) {
            return;
        }
        for nth in 0..if argument.is_multiple { draft.count } else { 1 } {
            draft.args.extend(argument.token.filter(|_| nth == 0 || argument.repeats_token).map(Vec::from));
            match argument.kind {
                "pure-token" => {}
                "block" => argument.parts.iter().for_each(|part| self.add(part, draft)),
                "oneof" => {
                    let parts: Vec<_> = argument.parts.iter().filter(|part| !needs_clock(part)).collect();
                    self.rng.pick(&parts).into_iter().for_each(|part| self.add(part, draft));
                }
                _ if argument.name == "serialized-value" => draft.args.push(Model::payload()),
                _ => draft.args.push(self.value(argument, draft).into()),
            }
        }
    }

    fn value(&mut self, argument: &Argument, Draft { spec, count, .. }: &Draft) -> String {
        let is_stream = spec.group == Group::Stream;
        let choices = match (argument.kind, argument.name) {
            ("key", _) => return self.key(),
            ("pattern", _) if spec.group == Group::Generic => return format!("{}*", self.keys.prefix),
            (_, "numkeys" | "numfields" | "numids") => return count.to_string(),
            (_, "num-vertices") => return (count + 1).to_string(),
            (_, "index1") => return self.keys.databases[0].to_string(),
            (_, "index2" | "db") => return self.keys.databases[1].to_string(),
            (_, "destination-db") => return self.database().to_string(),
            (_, "seconds") if is_stream => "86400",
            (_, "milliseconds") if is_stream => "20",
            // A time of 0 deletes the key, or is an error.
            (_, "seconds" | "milliseconds" | "ttl") if self.rng.chance(1, 6) => "0",
            ("unix-time", _) if self.rng.chance(1, 6) => "1",
            (_, "seconds") => return (self.lifetime_ms() / 1000).to_string(),
            (_, "milliseconds" | "ttl") => return self.lifetime_ms().to_string(),
            (_, "unix-time-seconds") => return ((EPOCH_MS + self.lifetime_ms()) / 1000).to_string(),
            ("unix-time", _) => return (EPOCH_MS + self.lifetime_ms()).to_string(),
            (_, "timeout") => "0.02",
            (_, "cursor" | "min-idle-time") => "0",
            (_, "id") if spec.name == "xreadgroup" => "> > 0",
            (_, "id") if spec.name == "xadd" => "2-* 3-* 3-* 4-0",
            (_, "start") if is_stream => "- 2",
            (_, "end") if is_stream => "+ 2",
            (_, "group") => "g g g h",
            (_, "min") if spec.name.contains("lex") => "- [2",
            (_, "max") if spec.name.contains("lex") => "+ (3",
            (_, "start" | "min" | "index") => "0 0 1 -1",
            (_, "stop" | "end") => "-1 -1 0 1",
            (_, "bit") => "0 1",
            (_, "value") if spec.name == "setbit" => "0 1",
            // A smaller page would depend on the order of the hashes.
            (_, "count") if spec.name.ends_with("scan") => "100",
            (_, "count") => "1 1 2 2 0 -1",
            (_, "ifdeq-digest" | "ifdne-digest") => "0000000000000000",
            (_, "encoding") => "u4 i8",
            (_, "radius" | "width" | "height") => "1 200",
            (_, "path") => "$ $.a $.n $.s $.b $..* .a .n $.new",
            (_, "json") => r#"1 "y" [3] {"n":5} null"#,
            (_, "error-rate") => "0.01",
            (_, "subcommand") => "ENCODING DECODE",
            ("pattern", _) => "* 1*",
            ("double", _) => "1 2 3 0.5",
            _ => "1 2 3 4",
        };
        self.pick(choices)
    }

    fn pick(&mut self, choices: &str) -> String {
        self.rng.pick(&Vec::from_iter(choices.split(' '))).unwrap_or(&"").to_string()
    }
}

fn needs_clock(argument: &Argument) -> bool {
    let first = argument.parts.first().filter(|_| argument.kind == "block").unwrap_or(argument);
    argument.token.or(first.token).is_some_and(|token| CLOCK_KEYWORDS.contains(&token))
}
