//! KEYS, SCAN and DBSIZE in a workspace. Each shard's leader runs its part, and the result is adjusted for
//! the keys that the transaction has created or deleted.
//!
//! Versions can't show that a key has appeared. So at the commit each shard runs its part again, under a
//! shared lock on the database, and compares a digest of the result.

use super::needs::{Needs, Question, Replicas};
use super::{Halt, OwnedInvocation, SubTransaction, Workspace, needs_whole_shard};
use crate::errors::RequestError;
use crate::op::{Evaluation, Invocation, Op, Transaction, args_of, encode_op};
use crate::whole_shard::{Part, run_alone};
use base::codec::Decode;
use base::database::{Database, Kind, ScanPosition};
use base::{DatabaseId, GroupId, OrdMap, Revision, Slot, UnixMillis};
use bytes::Bytes;
use command::id;
use command::scatter::{self, Cursor, Scan};
use resp::Writer;

/// After this many SCANs, an execution is assumed to walk the whole database. It then gets larger pages,
/// because each page costs a round trip.
const SMALL_PAGES_MAX: u64 = 8;

/// The minimum COUNT of a SCAN once an execution has run `SMALL_PAGES_MAX` SCANs.
const LARGE_PAGE_KEYS: usize = 1000;

/// One shard's result of a listing, with the command, time and digest that the commit validates.
type Listed = (Part, (Question, (GroupId, (OwnedInvocation, UnixMillis, u64))));

impl Workspace {
    /// The slot map by which the workspace assigns keys to shards.
    pub fn slots(&self) -> &routing::SlotMap {
        &self.layout.slots
    }

    /// Runs a command that concerns all keys of a database.
    pub(super) fn run_listing(
        &mut self,
        invocation: &Invocation<'_>,
        replicas: Option<&dyn Replicas>,
        out: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let Invocation { spec, database, protocol, ref args, .. } = *invocation;
        if spec.is_readonly() && self.execution.writes.has_flushed(database) {
            // All keys that the database has since the flush are in the workspace.
            run_alone(
                invocation,
                &self.execution.keyspace.database(database, self.execution.now),
                self.seed,
                out,
            );
            return Ok(());
        }
        let mut reply = Writer::new(out, protocol);
        match spec.id {
            _ if !self.layout.can_ask => return Err(needs_whole_shard(spec)),
            id::DBSIZE => {
                let stored = self.count_stored(invocation, replicas)?;
                let (created, deleted) = (self.created_keys(database).len(), self.deleted_count(database));
                reply.count((stored + created as u64).saturating_sub(deleted as u64));
            }
            id::KEYS => {
                let parts = self.list_all(invocation, None)?;
                let keys = self.adjust(database, parts, true, |key, _| {
                    command::glob::matches_all(args[1]) || command::glob::matches(args[1], key)
                });
                scatter::reply_keys(&mut reply, &keys);
            }
            id::SCAN => match Scan::parse(args) {
                Ok(scan) => {
                    let (parts, next) = self.scan_shards(invocation, &scan)?;
                    // SCAN may return a key on any page, so the keys that the transaction has created come
                    // last.
                    let keys =
                        self.adjust(database, parts, next.is_none(), |key, kind| scan.matches(key, kind));
                    scatter::reply_page(&mut reply, next, &keys);
                }
                Err(error) => reply.error(error),
            },
            _ => return Err(needs_whole_shard(spec)),
        }
        Ok(())
    }

    /// The number of keys that all shards together have in the database of a DBSIZE.
    fn count_stored(
        &mut self,
        dbsize: &Invocation<'_>,
        replicas: Option<&dyn Replicas>,
    ) -> Result<u64, Halt> {
        if let Some(count) = self.execution.stored_counts.get(&dbsize.database) {
            return Ok(*count);
        }
        let can_count = |replicas: &&dyn Replicas| {
            let mut groups = self.layout.slots.groups().into_iter();
            groups.all(|group| self.count_in_place(*replicas, group, dbsize.database).is_some())
        };
        let count = self.list_all(dbsize, replicas.filter(can_count))?.iter().map(|part| part.count).sum();
        self.execution.stored_counts.insert(dbsize.database, count);
        Ok(count)
    }

    /// Asks every shard for its part of a KEYS or DBSIZE. The leaders among `replicas` may count in place.
    fn list_all(
        &mut self,
        invocation: &Invocation<'_>,
        replicas: Option<&dyn Replicas>,
    ) -> Result<Vec<Part>, Halt> {
        let (mut listed, mut needs) = (Vec::new(), Needs::default());
        for group in self.layout.slots.groups() {
            match self.list(group, invocation, replicas) {
                Ok(part) => listed.push(part),
                Err(Halt::Missing(more)) => needs.merge(more),
                Err(halt) => return Err(halt),
            }
        }
        if needs.is_empty() { Ok(self.record_listings(listed)) } else { Err(Halt::Missing(needs)) }
    }

    /// The parts that make up one page of SCAN, and where the next one starts.
    fn scan_shards(
        &mut self,
        invocation: &Invocation<'_>,
        scan: &Scan<'_>,
    ) -> Result<(Vec<Part>, Option<ScanPosition>), Halt> {
        let count =
            if self.execution.scans < SMALL_PAGES_MAX { scan.count } else { scan.count.max(LARGE_PAGE_KEYS) };
        let (mut listed, mut found, mut at) = (Vec::new(), 0, scan.cursor.position());
        let next = loop {
            let group = self.layout.slots.group_of(at.slot);
            let (cursor, count_text) = (Cursor::of(at).0.to_string(), count.to_string());
            let mut args = args_of(&invocation.args);
            args[1] = cursor.as_bytes();
            args.extend([b"count", count_text.as_bytes()]);
            let (part, check) = self.list(group, &Invocation { args, ..invocation.clone() }, None)?;
            let next_in_shard = part.next;
            found += part.keys.len();
            listed.push((part, check));
            let last_slot = self.layout.slots.ranges_of(group).last().map(|range| range.last.number());
            let next_shard =
                last_slot.and_then(|last| Slot::new(last + 1)).map(|slot| ScanPosition { slot, hash: 0 });
            match (next_in_shard, next_shard) {
                (None, Some(next)) if found < count => at = next,
                _ => break next_in_shard.or(next_shard),
            }
        };
        self.execution.scans += 1;
        Ok((self.record_listings(listed), next))
    }

    fn list(
        &self,
        group: GroupId,
        command: &Invocation<'_>,
        replicas: Option<&dyn Replicas>,
    ) -> Result<Listed, Halt> {
        let slots = Some(&self.layout.slots).filter(|slots| slots.has_splits());
        let last_slot = slots.and_then(|slots| slots.ranges_of(group).next()).map(|range| range.last);
        let transaction =
            Transaction { commands: vec![command.clone()], last_slot, ..Transaction::default() };
        // The shard uses its own time, so that the question is the same in every execution.
        let evaluation = Evaluation {
            time: UnixMillis(0),
            seed: 0,
            has_waited: false,
            in_script: true,
            wants_deadline: false,
            small_bytes_max: 0,
            transaction,
        };
        let mut query = Vec::new();
        encode_op(&mut query, &Op::Evaluate(Box::new(evaluation)));
        let question = Question::Shard(group, query.into());
        let (time, part) = match replicas.and_then(|it| self.count_in_place(it, group, command.database)) {
            Some((time, count)) => (time, Part { count, keys: Vec::new(), next: None }),
            None => decode_answer(&self.answer(question.clone())?)?,
        };
        let check = (OwnedInvocation::of(command), time, part.digest(command.spec));
        Ok((part, (question, (group, check))))
    }

    fn record_listings(&mut self, listed: Vec<Listed>) -> Vec<Part> {
        let (parts, checks): (Vec<_>, Vec<_>) = listed.into_iter().unzip();
        self.execution.listings.extend(checks);
        parts
    }

    /// The listed keys that still exist and match in the workspace. If `with_created`, the keys that the
    /// transaction has created follow.
    fn adjust(
        &mut self,
        database: DatabaseId,
        parts: Vec<Part>,
        with_created: bool,
        matches: impl Fn(&[u8], Kind) -> bool,
    ) -> Vec<Vec<u8>> {
        let created = if with_created { self.created_keys(database) } else { Vec::new() };
        let db = self.execution.keyspace.database(database, self.execution.now);
        let is_listed = |key: &[u8]| db.kind(key).is_some_and(|kind| matches(key, kind));
        let stored = parts.into_iter().flat_map(|part| part.keys).map(|key| key.to_vec());
        let stored = stored.filter(|key| {
            let loaded = self.keys.get(database, key).filter(|loaded| loaded.is_touched.get());
            loaded.is_none_or(|loaded| loaded.fetched.content.is_some() && is_listed(key))
        });
        stored.chain(created.into_iter().filter(|key| is_listed(key))).collect()
    }

    fn created_keys(&mut self, database: DatabaseId) -> Vec<Vec<u8>> {
        let db = self.execution.keyspace.database(database, self.execution.now);
        let absent =
            self.keys.of(database).map(|loaded| &loaded.fetched).filter(|fetched| fetched.content.is_none());
        absent.filter(|fetched| db.kind(&fetched.key).is_some()).map(|fetched| fetched.key.to_vec()).collect()
    }

    fn deleted_count(&mut self, database: DatabaseId) -> usize {
        let db = self.execution.keyspace.database(database, self.execution.now);
        // Only accessed keys count: the commit validates no other key, which may have expired before DBSIZE.
        let used = self.keys.of(database).filter(|loaded| loaded.is_touched.get());
        let present = used.map(|loaded| &loaded.fetched).filter(|fetched| fetched.content.is_some());
        present.filter(|fetched| db.kind(&fetched.key).is_none()).count()
    }
}

/// Decodes a shard's answer to a listing: the shard's time, and its part.
fn decode_answer(answer: &Bytes) -> Result<(UnixMillis, Part), Halt> {
    if answer.get(8..).is_some_and(RequestError::is_overdraft_reply) {
        return Err(Halt::Failed(answer.slice(8..)));
    }
    let time = answer.first_chunk::<8>().map(|time| UnixMillis(u64::from_le_bytes(*time)));
    let decoded = time.and_then(|time| Some((time, Part::from_bytes(answer.slice(8..)).ok()?)));
    decoded.ok_or_else(|| Halt::Failed(RequestError::UnknownReply.to_resp()))
}

impl SubTransaction {
    /// Adds a check that no DBSIZE has counted a key which the transaction has read as absent. Such a key may
    /// have expired between the DBSIZE and the read.
    pub(super) fn check_absence_at_counts(&mut self) {
        let counts = self.listings.iter().filter(|(command, ..)| command.spec.id == id::DBSIZE);
        let counts =
            OrdMap::from_iter(counts.map(|(command, time, _)| ((command.database, *time), command.clone())));
        for ((database, time), count) in counts {
            let absent = self
                .watched
                .iter()
                .filter(|(of, _, version)| *of == database && version.without_watch() == Revision::NONE);
            let args = Vec::from_iter(
                [Bytes::from_static(b"exists")].into_iter().chain(absent.map(|(_, key, _)| key.clone())),
            );
            let spec = command::by_id(id::EXISTS).expect("it is in the table");
            self.listings.extend((args.len() > 1).then_some((
                OwnedInvocation { spec, args, ..count },
                time,
                0,
            )));
        }
    }
}
