//! The leader's side of `remote` and `listing`: evaluates one command of another node's optimistic
//! transaction, and changes nothing. The answer's format is specified in `docs/formats/operations.md`.

use super::needs::Supplies;
use super::read_plan::{NamedKey, named_keys};
use super::read_set::{self, FetchedKey, ReadSet, fetch_key};
use super::write_set::Mutation;
use super::{FieldChecks, Halt, Layout, Workspace};
use crate::errors::RequestError;
use crate::op::{BadBatch, Evaluation, FetchKey, FetchLevel, WriteSet, slice};
use crate::state_machine::ReadInput;
use crate::state_machine::StateMachine;
use crate::whole_shard::{admit_listing, run_part};
use crate::workspace::apply::apply_write_set;
use base::compact::{byte, put_slice, put_varint, varint};
use base::database::EventClasses;
use base::{GroupId, Revision, UnixMillis};
use bytes::Bytes;
use command::Scope;
use keyspace::Encodings;
use routing::SlotMap;

const CONFLICT: u8 = 0;
const DONE: u8 = 1;
const FAILED: u8 = 2;
const DONE_WITH_DEADLINE: u8 = 3;

/// The result of a command that a shard has evaluated.
pub(super) struct Evaluated {
    pub(super) reply: Bytes,
    /// When the first hash field that the command names expires.
    pub(super) deadline: Option<UnixMillis>,
    mutations: Bytes,
    /// The state, after the command, of the keys that the command names.
    pub(super) keys: Vec<FetchedKey>,
}

impl Evaluated {
    /// Decodes the answer for a command that names these keys.
    pub(super) fn decode(answer: &Bytes, named: &[NamedKey<'_>]) -> Result<Self, Halt> {
        match answer.first() {
            Some(&CONFLICT) => Err(Halt::Conflict),
            Some(&FAILED) => Err(Halt::Failed(answer.slice(1..))),
            _ => Self::decode_done(answer, named)
                .map_err(|_| Halt::Failed(RequestError::UnknownReply.to_resp())),
        }
    }

    fn decode_done(answer: &Bytes, named: &[NamedKey<'_>]) -> Result<Self, BadBatch> {
        let mut rest = &answer[..];
        let deadline = match byte(&mut rest)? {
            DONE => None,
            DONE_WITH_DEADLINE => Some(UnixMillis(varint(&mut rest)?)),
            _ => return Err(BadBatch("the outcome of an evaluation")),
        };
        let (reply, mutations) = (answer.slice_ref(slice(&mut rest)?), answer.slice_ref(slice(&mut rest)?));
        let mut unread = &mutations[..];
        while !unread.is_empty() {
            Mutation::decode(&mut unread)?;
        }
        let wanted = |key: &NamedKey<'_>| (key.database, Bytes::copy_from_slice(key.key), FetchLevel::Value);
        let wanted: Vec<_> = named.iter().map(wanted).collect();
        Ok(Self {
            reply,
            deadline,
            mutations,
            keys: read_set::decode(&answer.slice_ref(rest), &wanted)?.keys,
        })
    }

    pub(super) fn mutations(&self) -> impl Iterator<Item = Mutation<'_>> {
        let mut rest = &self.mutations[..];
        std::iter::from_fn(move || Mutation::decode(&mut rest).ok())
    }
}

impl StateMachine {
    /// Answers an `Op::Evaluate` at shard time `now`.
    pub fn evaluate(
        &mut self,
        evaluation: &Evaluation<'_>,
        input @ ReadInput { time: now, allowance, .. }: ReadInput,
        encodings: Encodings,
        event_classes: EventClasses,
    ) -> Vec<u8> {
        let (Some(keyspace), [command]) = (self.keyspace_mut(), &evaluation.transaction.commands[..]) else {
            return vec![CONFLICT];
        };
        if command.spec.scope == Scope::Cluster {
            let mut answer = now.0.to_le_bytes().to_vec();
            let database = keyspace.database(command.database, now);
            let spending = input.spending();
            if admit_listing(command, &database, spending.as_ref(), &mut answer) {
                run_part(command, &database, evaluation.seed, None, &mut answer);
            }
            return answer;
        }
        let layout = Layout {
            hash_key: keyspace.hash_key(),
            slots: SlotMap::all_to(0, GroupId(1)),
            encodings,
            event_classes,
            // The node that runs the transaction checks the real limit.
            write_bytes_max: usize::MAX / 2,
            round_trip_bytes: 0,
            small_bytes_max: 0,
            peeked_bytes_max: None,
            inline_bytes_max: u64::MAX,
            keys_max: usize::MAX,
            allowance,
            reads_ahead: true,
            reads_in_place: false,
            predicts_sequences: false,
            can_ask: false,
            records_bits: false,
            locked_hashes: Default::default(),
            field_checks: if evaluation.wants_deadline { FieldChecks::Named } else { FieldChecks::None },
        };
        match self.evaluate_on(Workspace::new(layout, 0), evaluation, now) {
            Ok(answer) => answer,
            Err(Halt::Failed(error)) => [&[FAILED], &error[..]].concat(),
            Err(Halt::Conflict | Halt::Missing(_) | Halt::TooLong) => vec![CONFLICT],
        }
    }

    /// Repeats the transaction's earlier mutations on copy-on-write values, and runs the command after them.
    fn evaluate_on(
        &mut self,
        mut workspace: Workspace,
        evaluation: &Evaluation<'_>,
        now: UnixMillis,
    ) -> Result<Vec<u8>, Halt> {
        let Evaluation { time, seed, has_waited, in_script, small_bytes_max, ref transaction, .. } =
            *evaluation;
        let too_large = || Halt::Failed(read_set::too_large());
        let wanted = transaction.watched.iter().map(|key| FetchKey {
            database: key.database,
            key: key.key,
            level: FetchLevel::Value,
        });
        let keys = self.fetch(&wanted.collect::<Vec<_>>(), now).ok_or_else(too_large)?.keys;
        if keys
            .iter()
            .zip(&transaction.watched)
            .any(|(fetched, watched)| !fetched.version.is_unchanged_since(watched.version))
        {
            return Err(Halt::Conflict);
        }
        workspace.supply(Supplies { keys, ..Supplies::default() })?;
        workspace.begin(time)?;
        if workspace.now() != time {
            return Err(Halt::Conflict);
        }
        let (command, mut reply) = (&transaction.commands[0], Vec::new());
        let named = named_keys(command, 0);
        workspace.record_fields(command, &named);
        let earlier = transaction.write_set.iter().flat_map(WriteSet::mutations);
        apply_write_set(&mut workspace.execution.keyspace, None, earlier, time);
        workspace.in_script = in_script;
        workspace.execute(command, has_waited, seed, false, None, &mut reply)?;
        let deadline = workspace.field_deadlines().map(|(_, at)| at).min();
        let mut answer = vec![if deadline.is_some() { DONE_WITH_DEADLINE } else { DONE }];
        deadline.into_iter().for_each(|at| put_varint(&mut answer, at.0));
        put_slice(&mut answer, &reply);
        put_slice(
            &mut answer,
            &workspace.execution.writes.iter().map(|(_, bytes)| bytes).collect::<Vec<_>>().concat(),
        );
        let after = |named: &NamedKey<'_>| {
            let wanted = FetchKey {
                database: named.database,
                key: named.key,
                level: FetchLevel::SmallValue(small_bytes_max),
            };
            let mut db = workspace.execution.keyspace.database(named.database, time);
            FetchedKey { version: Revision::NONE, ..fetch_key(&mut db, &wanted, false) }
        };
        let keys = named.iter().map(after).collect();
        answer.extend(ReadSet { time, keys }.encode().ok_or_else(too_large)?);
        Ok(answer)
    }
}
