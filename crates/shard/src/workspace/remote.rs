//! Runs commands on large values of which this node has no replica. The shard withholds such a value, so the
//! command is sent to the shard's leader. The leader evaluates the command, and returns the reply and the
//! mutations. The mutations take effect only when the transaction commits.
//!
//! Pops from several keys, and moves between shards, are first reduced to commands on one key each. Any other
//! command over several shards fetches the value. A value is also fetched once the round trips of the
//! commands on it have cost as much as the fetch would.

use super::evaluate::Evaluated;
use super::keys::LoadedKey;
use super::needs::{Needs, Question};
use super::read_plan::{NamedKey, named_keys};
use super::read_set::{FetchedKey, WORKSPACE_BYTES_MAX};
use super::write_log::SubTransaction;
use super::write_set::Mutation;
use super::{FieldChecks, Halt, Workspace};
use crate::op::{Args, Evaluation, FetchLevel, Invocation, Op, encode_op};
use base::database::{Database, Kind};
use base::{GroupId, OrdSet};
use command::args::is;
use command::id;
use resp::{Frame, Writer};

/// A command whose shard has evaluated it, or which needs no evaluation.
enum Prepared<'a> {
    Local(Invocation<'a>),
    Remote(GroupId, Evaluated),
}

impl Workspace {
    /// Whether a command needs a value that its shard has withheld.
    pub(super) fn is_withheld(&self, key: &NamedKey<'_>) -> bool {
        key.needs_value && self.withheld_bytes(key).is_some()
    }

    fn withheld_bytes(&self, key: &NamedKey<'_>) -> Option<u64> {
        self.keys.get(key.database, key.key).filter(|loaded| loaded.is_placeholder.get())?.withheld_bytes
    }

    /// Runs a command that needs a withheld value.
    pub(super) fn run_remotely(
        &mut self,
        invocation: &Invocation<'_>,
        named: &[NamedKey<'_>],
        has_waited: bool,
        seed: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let is_worth_fetching = |key: &NamedKey<'_>| {
            let spent = self.keys.get(key.database, key.key).map_or(0, |loaded| loaded.evaluation_cost);
            let budget = spent + u64::from(self.layout.small_bytes_max);
            key.needs_value
                && self.withheld_bytes(key).is_some_and(|bytes| bytes <= budget.min(WORKSPACE_BYTES_MAX / 2))
        };
        let mut wanted: Vec<&NamedKey<'_>> = named.iter().filter(|key| is_worth_fetching(key)).collect();
        // A shard's evaluation knows nothing of a flush or a replayed command, and logs a copy without its
        // value.
        let can_evaluate = !self.logs_copied_values && self.execution.writes.replayed().is_empty();
        if wanted.is_empty() && self.layout.can_ask && can_evaluate {
            if self.is_one_shard(named) && invocation.spec.key_patterns(&invocation.args).is_empty() {
                let prepared = self.prepare(invocation.clone(), has_waited, seed)?;
                return self.finish(prepared, has_waited, seed, out);
            }
            match invocation.spec.id {
                id::BLPOP
                | id::BRPOP
                | id::BZPOPMIN
                | id::BZPOPMAX
                | id::LMPOP
                | id::BLMPOP
                | id::ZMPOP
                | id::BZMPOP => {
                    let pop = self.narrow_pop(invocation, named);
                    let prepared = self.prepare(pop, has_waited, seed)?;
                    return self.finish(prepared, has_waited, seed, out);
                }
                id::LMOVE | id::BLMOVE | id::RPOPLPUSH | id::BRPOPLPUSH | id::SMOVE => {
                    return self.run_move(invocation, has_waited, seed, out);
                }
                _ => {}
            }
        }
        if wanted.is_empty() {
            wanted = named.iter().filter(|key| self.is_withheld(key)).collect();
        }
        Err(Halt::Missing(self.needs_for_values(&wanted)))
    }

    /// Halts if a needed value is the result of a command that a shard has evaluated. The shard still has the
    /// old value, so fetching that key alone may not be enough.
    pub(super) fn check_fetchable(&mut self, needs: &Needs) -> Result<(), Halt> {
        let is_evaluated = |loaded: &LoadedKey| loaded.has_diverged && loaded.withheld_bytes.is_some();
        let mut keys = needs.keys.keys();
        let Some((database, key)) =
            keys.find(|(database, key)| self.keys.get(*database, key).is_some_and(is_evaluated))
        else {
            return Ok(());
        };
        let named = NamedKey { database: *database, key, level: FetchLevel::Value, needs_value: true };
        Err(Halt::Missing(self.needs_for_values(&[&named])))
    }

    /// Lists the keys that must be fetched to get the values of `wanted`. A value that evaluations have
    /// changed must be computed again, which needs every value that those evaluations have read.
    fn needs_for_values(&mut self, wanted: &[&NamedKey<'_>]) -> Needs {
        let mut needs = Needs::default();
        let has_diverged = wanted
            .iter()
            .any(|key| self.keys.get(key.database, key.key).is_some_and(|loaded| loaded.has_diverged));
        let is_wanted = |loaded: &&LoadedKey| {
            let FetchedKey { database, key, content, .. } = &loaded.fetched;
            let is_named = wanted.iter().any(|named| named.database == *database && named.key == key);
            content.as_ref().is_some_and(|content| content.withheld_bytes.is_some())
                && (is_named || has_diverged && loaded.has_diverged)
        };
        for loaded in self.keys.iter().filter(is_wanted) {
            needs.add_key((loaded.fetched.database, loaded.fetched.key.clone()), FetchLevel::Value);
        }
        self.execution.is_spoiled |= has_diverged;
        needs
    }

    /// Reduces a pop from several keys to a pop from the first key that exists.
    fn narrow_pop<'a>(&mut self, invocation: &Invocation<'a>, named: &[NamedKey<'_>]) -> Invocation<'a> {
        let db = self.execution.keyspace.database(invocation.database, self.execution.now);
        let nth = named.iter().position(|key| db.kind(key.key).is_some()).unwrap_or(0);
        let first = invocation.spec.key_refs(&invocation.args)[0].index;
        let mut args = Args::from(&invocation.args[..first]);
        if matches!(invocation.spec.id, id::LMPOP | id::BLMPOP | id::ZMPOP | id::BZMPOP) {
            args[first - 1] = b"1";
        }
        args.push(invocation.args[first + nth]);
        args.extend(&invocation.args[first + named.len()..]);
        Invocation { args, ..invocation.clone() }
    }

    /// Runs LMOVE, SMOVE or a similar command as a read, a removal and an insertion.
    fn run_move(
        &mut self,
        invocation: &Invocation<'_>,
        has_waited: bool,
        seed: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let Invocation { spec, database, protocol, ref args, .. } = *invocation;
        let (source, destination) = (args[1], args[2]);
        // On an empty keyspace, the command checks its arguments and gives the reply for an absent source.
        let (mut unmoved, mut empty) = (Vec::new(), keyspace::Keyspace::new(self.layout.hash_key));
        let mut db = empty.database(database, self.execution.now);
        let context = invocation.context(&mut db, seed, &mut unmoved);
        let in_script = self.in_script;
        let _ = command::run(spec, &mut command::Context { target: None, has_waited, in_script, ..context });
        let db = self.execution.keyspace.database(database, self.execution.now);
        let kind = if spec.id == id::SMOVE { Kind::Set } else { Kind::List };
        if unmoved.first() == Some(&b'-') || db.kind(source).is_none() {
            out.extend_from_slice(&unmoved);
            return Ok(());
        }
        if [source, destination].iter().any(|key| db.kind(key).is_some_and(|found| found != kind)) {
            Writer::new(out, protocol).error(command::Error::WrongType);
            return Ok(());
        }
        let pick = |at: usize, left: &'static [u8], right: &'static [u8], default_is_left: bool| {
            let is_left = if matches!(spec.id, id::LMOVE | id::BLMOVE) {
                is(args[at], "left")
            } else {
                default_is_left
            };
            if is_left { left } else { right }
        };
        let read: [&[u8]; 3] = match kind {
            Kind::Set => [b"sismember", source, args[3]],
            _ => [b"lindex", source, pick(3, b"0", b"-1", false)],
        };
        let mut reply = Vec::new();
        let read = self.prepare(part_of(invocation, &read), false, seed)?;
        self.finish(read, false, seed, &mut reply)?;
        let (removal, push, element): (Vec<&[u8]>, &[u8], _) = match Frame::parse(&reply) {
            Ok(Some((Frame::Integer(1), _))) => (vec![b"srem", source, args[3]], b"sadd", args[3].to_vec()),
            Ok(Some((Frame::Bulk(element), _))) => (
                vec![pick(3, b"lpop", b"rpop", false), source],
                pick(4, b"lpush", b"rpush", true),
                element.to_vec(),
            ),
            _ => {
                out.extend_from_slice(&reply);
                return Ok(());
            }
        };
        // Neither the insertion nor the removal may take effect before the results of both are known.
        let insertion = self.prepare(part_of(invocation, &[push, destination, &element]), false, seed);
        let halves = match (insertion, self.prepare(part_of(invocation, &removal), false, seed)) {
            (Err(Halt::Missing(mut needs)), Err(Halt::Missing(more))) => {
                needs.merge(more);
                return Err(Halt::Missing(needs));
            }
            (insertion, removal) => [insertion?, removal?],
        };
        halves.into_iter().try_for_each(|half| self.finish(half, false, seed, &mut Vec::new()))?;
        out.extend_from_slice(&reply);
        Ok(())
    }

    /// Asks a command's shard to evaluate the command, if it needs a withheld value. Changes no key.
    fn prepare<'a>(
        &mut self,
        invocation: Invocation<'a>,
        has_waited: bool,
        seed: u64,
    ) -> Result<Prepared<'a>, Halt> {
        let named = named_keys(&invocation, 0);
        if !named.iter().any(|key| self.is_withheld(key)) {
            return Ok(Prepared::Local(invocation));
        }
        let group = self.layout.slots.group_of_key(named[0].key);
        let context = self.context_of(group, &named);
        let mut transaction = context.transaction();
        let Invocation { spec, database, target, epoch, protocol, dialect, .. } = invocation;
        transaction.commands.push(Invocation {
            spec,
            database,
            target,
            epoch,
            protocol,
            dialect,
            args: invocation.args.clone(),
        });
        let evaluation = Evaluation {
            time: self.execution.now,
            seed,
            has_waited,
            in_script: self.in_script,
            wants_deadline: self.layout.field_checks != FieldChecks::None,
            small_bytes_max: self.layout.small_bytes_max,
            transaction,
        };
        let mut query = Vec::new();
        encode_op(&mut query, &Op::Evaluate(Box::new(evaluation)));
        let cost = query.len() as u64 + u64::from(self.layout.round_trip_bytes);
        let evaluated = Evaluated::decode(&self.answer(Question::Shard(group, query.into()))?, &named)?;
        for key in &named {
            if let Some(loaded) = self.keys.get_mut(key.database, key.key) {
                loaded.evaluation_cost += cost;
                evaluated.deadline.into_iter().for_each(|at| loaded.record_deadline(at));
            }
        }
        Ok(Prepared::Remote(group, evaluated))
    }

    /// The earlier mutations that a command depends on, and the versions of the keys involved.
    fn context_of(&self, group: GroupId, named: &[NamedKey<'_>]) -> SubTransaction {
        let of_shard = self.execution.writes.iter().filter(|(of, _)| *of == group);
        let mutations: Vec<_> = of_shard
            .filter_map(|(_, bytes)| Some((Mutation::decode(&mut &bytes[..]).ok()?, bytes)))
            .collect();
        let mut keys: OrdSet<_> = named.iter().map(|key| (key.database, key.key)).collect();
        let mut needed = Vec::new();
        for (mutation, bytes) in mutations.iter().rev() {
            if mutation.written_keys().any(|key| keys.contains(&key)) {
                needed.push(bytes);
                // A value may have come from another key, whose earlier mutations then count too.
                keys.extend(mutation.written_keys().chain([(mutation.database, mutation.key)]));
            }
        }
        let mut context = SubTransaction::default();
        needed.into_iter().rev().for_each(|bytes| context.push(bytes));
        let fetched =
            keys.into_iter().filter_map(|(database, key)| Some(&self.keys.get(database, key)?.fetched));
        context.watched =
            fetched.map(|fetched| (fetched.database, fetched.key.clone(), fetched.version)).collect();
        context
    }

    /// Lets a prepared command take effect in the workspace, and appends its reply.
    fn finish(
        &mut self,
        prepared: Prepared<'_>,
        has_waited: bool,
        seed: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let (group, evaluated) = match prepared {
            Prepared::Local(invocation) => {
                return self.execute(&invocation, has_waited, seed, false, None, out).map(drop);
            }
            Prepared::Remote(group, evaluated) => (group, evaluated),
        };
        out.extend_from_slice(&evaluated.reply);
        let writes_before = self.execution.writes.count();
        evaluated.mutations().for_each(|mutation| self.execution.writes.push(group, &mutation));
        if self.execution.writes.count() == writes_before {
            return Ok(());
        }
        for after in &evaluated.keys {
            self.execution.keyspace.database(after.database, self.execution.now).remove(&after.key);
            self.store(after)?;
            let Some(loaded) = self.keys.get_mut(after.database, &after.key) else { continue };
            loaded.is_placeholder.set(after.content.as_ref().is_some_and(|content| content.value.is_none()));
            loaded.withheld_bytes = after.content.as_ref().and_then(|content| content.withheld_bytes);
            loaded.has_diverged = true;
        }
        Ok(())
    }
}

/// Builds an invocation of `args` with the database, protocol and dialect of `whole`.
fn part_of<'a>(whole: &Invocation<'_>, args: &[&'a [u8]]) -> Invocation<'a> {
    let spec = command::lookup(args[0]).expect("the command is in the table");
    Invocation {
        spec,
        database: whole.database,
        target: None,
        epoch: whole.epoch,
        protocol: whole.protocol,
        dialect: whole.dialect,
        args: Args::from(args),
    }
}
