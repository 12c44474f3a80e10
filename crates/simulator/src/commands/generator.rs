//! Draws the requests of one round: its setup, what each client sends in the burst, and the final read.

use super::arguments::Arguments;
use super::families::{FAMILIES, Family, commands_of};
use super::{Action, Command, Keys, Request};
use base::Rng;
use command::{Flags, Scope, Spec, id};
use std::collections::VecDeque;

/// The pipelines that one client sends. Each is sent after the replies to the previous pipeline.
pub type Program = VecDeque<Vec<Request>>;

/// The generator of one round.
#[derive(Debug)]
pub struct Generator {
    arguments: Arguments,
    family: &'static Family,
    /// The commands that read the whole value of the key `@`.
    reads: Vec<&'static str>,
    /// The commands that this round uses. They are few, so that the same commands meet in several forms.
    specs: Vec<&'static Spec>,
    /// A key of the first database that lives only for milliseconds, if the clients treat it as a lease.
    lease: Option<String>,
}

impl Generator {
    /// A round on `keys`, with commands that `is_allowed` accepts.
    pub fn new(mut rng: Rng, keys: Keys, is_allowed: impl Fn(&Spec) -> bool) -> Self {
        let allows = |text: &str| is_allowed(Command::parse(text).spec);
        let families = Vec::from_iter(FAMILIES.iter().filter(|it| allows(it.fill[0])));
        let family = *rng.pick(&families).expect("strings are allowed");
        let reads = ["PTTL @", "GET @", "LRANGE @ 0 -1"]
            .iter()
            .chain(family.read)
            .copied()
            .filter(|it| allows(it))
            .collect();
        let (own, generic) = (commands_of(Some(family.group)), commands_of(None));
        let writes: Vec<_> = own.iter().copied().filter(|spec| spec.is_write()).collect();
        let sources = [&writes, &writes, &writes, &own, &own, &generic, &generic];
        let specs = sources
            .into_iter()
            .filter_map(|all| rng.pick(all).copied())
            .filter(|it| is_allowed(it))
            .collect();
        Self { arguments: Arguments::new(rng, keys), family, reads, specs, lease: None }
    }

    /// The round's first request: it deletes the keys of the round `before`, and fills most of this round's
    /// keys. With `may_expire`, some keys live only for milliseconds.
    pub fn setup(&mut self, before: Option<&Keys>, may_expire: bool) -> Request {
        self.on_both_databases(|this, commands| {
            let is_first = commands.is_empty();
            commands.extend(before.map(|keys| format!("UNLINK {}", keys.names().join(" "))));
            for key in this.arguments.keys.names() {
                let rng = &mut this.arguments.rng;
                let fill = match rng.below(10) {
                    0..3 => continue,
                    3 => FAMILIES[0].fill,
                    _ => this.family.fill,
                };
                let digit = rng.between(2, 5).to_string();
                commands.extend(fill.iter().map(|text| text.replace('#', &digit).replace('@', &key)));
                match rng.below(12) {
                    0 if may_expire => {
                        commands.push(format!("PEXPIRE {key} {}", rng.between(1, 80)));
                        this.lease = this.lease.take().or((is_first && rng.chance(1, 2)).then_some(key));
                    }
                    1..3 => commands.push(format!("PEXPIRE {key} {}", this.arguments.lifetime_ms())),
                    _ => {}
                }
            }
        })
    }

    /// Reads all keys.
    pub fn final_read(&mut self) -> Request {
        self.on_both_databases(|this, commands| {
            for key in this.arguments.keys.names() {
                commands.extend(this.reads.iter().map(|text| text.replace('@', &key)));
            }
        })
    }

    /// One client's part of the burst.
    pub fn program(&mut self) -> Program {
        if let Some(lease) = &self.lease {
            return self.lease_program(Action::Plain(Command::parse(&format!("EXISTS {lease}"))));
        }
        let database = self.arguments.database();
        let request = |action| Request { database, action };
        match self.arguments.rng.below(10) {
            0..3 => {
                let watch = Action::Plain(Command::parse(&format!("WATCH {}", self.arguments.key())));
                let (watch, transaction) = (request(watch), request(self.transaction()));
                match self.arguments.rng.chance(1, 4) {
                    true => [vec![watch, transaction]].into(),
                    false => [vec![watch], vec![transaction]].into(),
                }
            }
            3..6 => {
                [self.several(|this| Request { database: this.arguments.database(), action: this.action() })]
                    .into()
            }
            _ => self.several(|this| vec![request(this.action())]).into(),
        }
    }

    /// Writes another key after each `check` of the lease: in the same transaction, or in the next request.
    fn lease_program(&mut self, check: Action) -> Program {
        let (database, is_holder) = (self.arguments.keys.databases[0], self.arguments.rng.chance(1, 2));
        let other = self.arguments.keys.names().into_iter().find(|key| Some(key) != self.lease.as_ref());
        let mut steps = || {
            let (key, value) = (other.as_deref().unwrap_or_default(), self.arguments.rng.below(1_000));
            let steps = vec![check.clone(), Action::Plain(Command::parse(&format!("GETSET {key} {value}")))];
            if is_holder { vec![Action::Transaction(steps)] } else { steps }
        };
        [steps(), steps()].concat().into_iter().map(|action| vec![Request { database, action }]).collect()
    }

    fn action(&mut self) -> Action {
        match self.arguments.rng.below(10) {
            0..2 => self.script(),
            2..4 => self.transaction(),
            _ => Action::Plain(self.command(|_| true)),
        }
    }

    fn script(&mut self) -> Action {
        let is_callable = |spec: &Spec| {
            !spec.flags.has(Flags::NOSCRIPT)
                && (spec.scope == Scope::Keys || matches!(spec.id, id::KEYS | id::DBSIZE | id::FLUSHDB))
        };
        Action::Script(self.several(|this| this.command(is_callable)))
    }

    fn transaction(&mut self) -> Action {
        let mut actions = self.several(|this| match this.arguments.rng.below(12) {
            0..3 => this.script(),
            3 => Action::Plain(Command::parse(&format!("SELECT {}", this.arguments.database()))),
            _ => Action::Plain(this.command(|_| true)),
        });
        // EXEC refuses commands on keys after a SWAPDB.
        let swap = actions.iter().position(|action| action.any(&|it| it.spec.id == id::SWAPDB));
        actions.truncate(swap.map_or(usize::MAX, |at| at + 1));
        // EXEC refuses RANDOMKEY beside a script, or beside a command that combines keys of several shards.
        if actions.iter().any(|action| action.any(&|it| it.spec.id == id::RANDOMKEY)) {
            let keys =
                |it: &Command| it.spec.keys(&it.words()).len() + it.spec.key_patterns(&it.words()).len();
            actions.retain(|action| matches!(action, Action::Plain(it) if keys(it) < 2));
        }
        Action::Transaction(actions)
    }

    fn command(&mut self, fits: impl Fn(&Spec) -> bool) -> Command {
        let specs: Vec<_> = self.specs.iter().copied().filter(|spec| fits(spec)).collect();
        match self.arguments.rng.pick(&specs) {
            Some(spec) => self.arguments.command(spec),
            None => Command::parse(&format!("TYPE {}", self.arguments.key())),
        }
    }

    fn several<T>(&mut self, mut draw: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.arguments.rng.between(1, 4)).map(|_| draw(self)).collect()
    }

    fn on_both_databases(&mut self, mut add: impl FnMut(&mut Self, &mut Vec<String>)) -> Request {
        let ([database, other], mut commands) = (self.arguments.keys.databases, Vec::new());
        add(self, &mut commands);
        commands.push(format!("SELECT {other}"));
        add(self, &mut commands);
        let actions = commands.iter().map(|text| Action::Plain(Command::parse(text)));
        Request { database, action: Action::Transaction(actions.collect()) }
    }
}
