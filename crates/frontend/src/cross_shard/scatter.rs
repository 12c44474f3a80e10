//! Scatter-gather commands over all shards: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB and FLUSHALL. Each shard's
//! leader runs its part, and the gateway merges the results.
//!
//! SCAN visits the shards in slot order, because its cursor is a position in that order. Each page is an
//! ordinary read of one group, with the usual leader lookup and retries. The other commands read or change
//! all shards atomically, through the coordinator. DBSIZE needs no scatter if this node leads all shards, and
//! neither do SCAN and RANDOMKEY if it leads the only shard.

use crate::catalog_change::{CatalogChanger, CatalogChanges, not_empty_error};
use crate::connection::Connections;
use crate::connection::reply::{CommandResult, Reply};
use crate::databases::{invocation_in, own_invocation};
use crate::diagnostics::slowlog::SlowLog;
use crate::dispatch::read::ShardReader;
use crate::flushes::{Flusher, Flushes};
use crate::indexes::may_have_indexes;
use crate::operation_ids::OperationIds;
use crate::swap::Swaps;
use base::codec::{Decode, DecodeError};
use base::database::ScanPosition;
use base::{DatabaseId, DatabaseIndex, GroupId, MappingEpoch, OrdMap, OrdSet, Slot};
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::settings::failover::ClusterEmulation;
use catalog::state::databases::is_consistent;
use command::scatter::slot_stats::SlotStats;
use command::scatter::slots::{SlotScan, cluster_cursor, has_slots_option};
use command::{Spec, id, scatter};
use coordinator::Coordinator;
use coordinator::commit::CommitOwner;
use coordinator::commit::flush_marks::add_flush_marks;
use coordinator::merge::reply_of_parts;
use coordinator::split::{Merge, next_reply};
use env::request::{ConnectionId, ReplyTicket, Request, Waiter};
use env::trace::TraceKey;
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use shard::errors::RequestError;
use shard::lock_set::CommitCondition;
use shard::op::{Invocation, Op, Transaction, args_of, encode_invocation, encode_op};
use shard::whole_shard::{Part, decode_slot_counts};
use std::ops::RangeInclusive;

/// The scatter-gather commands in progress.
#[derive(Debug, Default)]
pub(crate) struct Scatters {
    active: OrdMap<u64, Scatter>,
}

/// A scatter-gather command in progress.
#[derive(Debug)]
struct Scatter {
    ticket: ReplyTicket,
    protocol: Protocol,
    spec: &'static Spec,
    database: DatabaseId,
    epoch: MappingEpoch,
    args: Vec<Vec<u8>>,
    waiting: usize,
    parts: OrdMap<GroupId, Bytes>,
    /// The first error from any part.
    failed: Option<Bytes>,
    /// How the parts are requested.
    stage: Stage,
}

impl Scatter {
    /// When the command arrived.
    fn since(&self) -> base::Time {
        self.ticket.since()
    }

    /// True if the database orders its keys by slot. The local group's databases don't, so a slot's keys need
    /// a full scan.
    fn has_slots(&self) -> bool {
        is_consistent(self.database)
    }
}

#[derive(Debug)]
enum Stage {
    /// All parts are requested at once.
    All,
    /// SCAN: pages are requested one after the other.
    Scanning(Scanning),
    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT: pages of one slot.
    OfSlot {
        slot: Slot,
        /// The keys found so far. This is a set because a page may repeat keys of the previous page.
        keys: OrdSet<Vec<u8>>,
        /// The number of keys to return; `None` to return only their count.
        wanted: Option<usize>,
    },
    /// CLUSTER SLOT-STATS, over the slots of these shards. The parts aren't read atomically.
    CountingSlots(SlotStats, Vec<GroupId>),
    /// Counting a database's keys before this catalog change ends its incarnation.
    CheckingEmpty(DatabaseIndex, CatalogCommand),
}

#[derive(Debug)]
struct Scanning {
    keys: Vec<Bytes>,
    wanted: usize,
    slots: RangeInclusive<Slot>,
    /// The shards to visit; `None` for all.
    shards: Option<Vec<GroupId>>,
    /// Whether the reply's cursor has the format of CLUSTERSCAN.
    is_cluster_scan: bool,
}

impl Scanning {
    /// Adds those of a page's keys that are in the wanted slots.
    fn add_keys(&mut self, mut keys: Vec<Bytes>) {
        if (self.slots.start().number(), self.slots.end().number()) != (0, Slot::COUNT - 1) {
            keys.retain(|key| self.slots.contains(&base::slot_of(key)));
        }
        self.keys.append(&mut keys);
    }
}

/// A handle that runs the scatter-gather commands.
#[derive(Debug)]
pub struct Scatterer<'a> {
    pub(crate) scatter: &'a mut Scatters,
    pub(crate) swaps: &'a Swaps,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) flushes: &'a mut Flushes,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) operation_ids: &'a mut OperationIds,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
}

impl Scatterer<'_> {
    /// Begins a command over all shards.
    pub(crate) fn scatter(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        if may_be_local_read(spec) && self.read_at_once(connection, spec, args) {
            return;
        }
        let shards = match self.own_shards(connection, spec, args) {
            Ok(shards) => shards,
            Err(error) => return self.reply(connection).with(|reply| reply.raw(&error.to_resp())),
        };
        if spec.id == id::SCAN {
            return match SlotScan::parse(args) {
                Ok(scan) => self.begin_scan(connection, scan, shards, false),
                Err(error) => self.connections.reply_error(connection, error),
            };
        }
        if let Err(error) = check_args(spec, args) {
            self.connections.reply_error(connection, error);
            return;
        }
        if let Some(scatter) = self.begin_scatter(connection, spec, args, Stage::All) {
            self.plan_scatter(scatter, shards);
        }
    }

    /// Answers a command without a scatter, if this node's leaders can do so in one step. Returns whether it
    /// did. The command must pass `may_be_local_read`.
    pub(crate) fn read_at_once(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> bool {
        let Ok(shards) = self.own_shards(connection, spec, args) else { return false };
        let Self { connections, env, raft, .. } = self;
        let Some(client) = connections.at(connection) else { return false };
        let Ok(command) = invocation_in(env, raft, client.database(), client.protocol(), spec, args) else {
            return false;
        };
        let groups = raft.view().groups_of(command.database);
        let mut reader = ShardReader { connections, env, raft };
        match groups[..] {
            _ if spec.id == id::DBSIZE => {
                reader.count_at_local_leaders(connection, &command, shards.as_ref().unwrap_or(&groups))
            }
            [group] if check_args(spec, args).is_ok() => {
                reader.list_at_local_leader(connection, &command, group)
            }
            _ => false,
        }
    }

    /// The shards that this node leads, if the command is limited to them. Under `cluster-emulation yes`,
    /// clients add up the replies of all nodes. A leaderless shard would be in no node's reply, so it causes
    /// an error.
    fn own_shards(
        &self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<Option<Vec<GroupId>>, RequestError> {
        let is_limited = self.raft.view().failover.emulation == ClusterEmulation::Yes
            && matches!(spec.id, id::DBSIZE | id::KEYS | id::SCAN | id::CLUSTER_SLOT_STATS)
            && !has_slots_option(args)
            && self.connections.at(connection).is_some_and(|client| client.needs_quorum(self.raft));
        if !is_limited {
            return Ok(None);
        }
        let mut shards = Vec::new();
        for &shard in &self.raft.view().shards {
            match self.raft.leader_of(self.env, shard) {
                Some(leader) => shards.extend((leader == self.env.me()).then_some(shard)),
                None if self.raft.leaders().lacks_majority(self.env, shard) => {
                    return Err(RequestError::NoQuorum(shard));
                }
                None => return Err(RequestError::NoLeader),
            }
        }
        Ok(Some(shards))
    }

    /// Begins a CLUSTERSCAN.
    pub(crate) fn cluster_scan(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let scan = SlotScan::parse_cluster_scan(args).map_err(|error| error.text().into_owned())?;
        self.begin_scan(connection, scan, None, true);
        Ok(())
    }

    fn begin_scan(
        &mut self,
        connection: ConnectionId,
        SlotScan { args, slots }: SlotScan<'_>,
        shards: Option<Vec<GroupId>>,
        is_cluster_scan: bool,
    ) {
        let scan = scatter::Scan::parse(&args).expect("the arguments were checked");
        let (first, wanted) =
            (ScanPosition { slot: *slots.start(), hash: 0 }, scan.count.min(scatter::SCAN_COUNT_MAX));
        let Some(from) = next_in(self.raft, shards.as_deref(), Some(scan.cursor.position())) else {
            return self.reply(connection).with(|reply| scatter::reply_page(reply, None, &[] as &[Bytes]));
        };
        let stage = Stage::Scanning(Scanning { keys: Vec::new(), wanted, slots, shards, is_cluster_scan });
        let spec = command::lookup(b"scan").expect("SCAN is in the table");
        let Some(scatter) = self.begin_scatter(connection, spec, &args, stage) else { return };
        let has_slots = self.scatter.active.get(&scatter).is_some_and(Scatter::has_slots);
        self.request_scan_page(scatter, if has_slots { from.max(first) } else { from });
    }

    /// Begins a scan of one hash slot in the client's database. `wanted` is the number of keys to return, or
    /// `None` to return their count.
    pub(crate) fn scatter_slot(&mut self, connection: ConnectionId, of: Slot, wanted: Option<usize>) {
        let spec = command::lookup(b"scan").expect("SCAN is in the table");
        let page =
            scatter::SCAN_COUNT_MAX.min(wanted.unwrap_or(usize::MAX).max(scatter::SCAN_COUNT)).to_string();
        let args: [&[u8]; 4] = [b"scan", b"0", b"count", page.as_bytes()];
        let stage = Stage::OfSlot { slot: of, keys: OrdSet::new(), wanted };
        if let Some(scatter) = self.begin_scatter(connection, spec, &args, stage) {
            let slot = if self.scatter.active.get(&scatter).is_some_and(Scatter::has_slots) {
                of
            } else {
                Slot::of_hash(0)
            };
            self.request_scan_page(scatter, ScanPosition { slot, hash: 0 });
        }
    }

    /// Begins a CLUSTER SLOT-STATS of the client's database.
    pub(crate) fn scatter_slot_stats(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let request = SlotStats::parse(args).map_err(|error| error.text().into_owned())?;
        if !self.connections.at(connection).is_some_and(|client| client.needs_quorum(self.raft)) {
            return Err("ERR only a consistent database keeps its keys by slot".into());
        }
        match self.own_shards(connection, spec, args) {
            Err(error) => self.reply(connection).with(|reply| reply.raw(&error.to_resp())),
            Ok(shards) => {
                let shards = shards.unwrap_or_else(|| self.raft.view().shards.clone());
                let stage = Stage::CountingSlots(request, shards.clone());
                if let Some(scatter) = self.begin_scatter(connection, spec, args, stage) {
                    self.plan_scatter(scatter, Some(shards));
                }
            }
        }
        Ok(())
    }

    fn finish_slot_stats(&mut self, scatter: &Scatter) {
        let Stage::CountingSlots(request, shards) = &scatter.stage else { return };
        let counts: Result<Vec<_>, _> = scatter.parts.values().cloned().map(decode_slot_counts).collect();
        let Ok(counts) = counts else {
            return self.finish(scatter, &RequestError::UnknownReply.to_resp());
        };
        let counts: OrdMap<Slot, u64> = counts.into_iter().flatten().collect();
        let slots = (0..Slot::COUNT).filter_map(Slot::new);
        let own = slots.filter(|slot| shards.contains(&self.raft.view().slots.group_of(*slot)));
        let mut reply = Vec::new();
        let all = own.map(|slot| (slot, counts.get(&slot).copied().unwrap_or(0))).collect();
        request.reply(all, &mut Writer::new(&mut reply, scatter.protocol));
        self.finish(scatter, &reply);
    }

    fn begin_scatter(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        stage: Stage,
    ) -> Option<u64> {
        let client = self.connections.get(connection)?;
        let (index, protocol) = (client.database(), client.protocol());
        let Some(database) = self.raft.database(index) else {
            let why = self.raft.replicas().missing_database_error(index);
            self.connections.reply_error(connection, why);
            return None;
        };
        let ticket = self.connections.ticket(connection, None);
        if spec.is_write() {
            self.flushes.begin_flush(ticket, database);
        }
        // Later commands wait for a command over all shards.
        self.connections.suspend(connection);
        let args = args.iter().map(|arg| arg.to_vec()).collect();
        Some(self.add_scatter(ticket, protocol, (spec, args), database, stage))
    }

    fn add_scatter(
        &mut self,
        ticket: ReplyTicket,
        protocol: Protocol,
        (spec, args): (&'static Spec, Vec<Vec<u8>>),
        database: DatabaseId,
        stage: Stage,
    ) -> u64 {
        let id = self.operation_ids.allocate();
        self.env.alias_trace(TraceKey::Client(ticket.client()), TraceKey::Scatter(id));
        let (waiting, parts, failed) = (0, OrdMap::new(), None);
        // FLUSHALL and the check for an empty database don't depend on the mapping of database numbers.
        let epoch = match spec.id == id::FLUSHALL || matches!(stage, Stage::CheckingEmpty(..)) {
            true => base::MappingEpoch::ANY,
            false => self.swaps.client_epoch(self.connections, self.raft, ticket.connection(), database),
        };
        let scatter =
            Scatter { ticket, protocol, spec, database, epoch, args, waiting, parts, failed, stage };
        self.scatter.active.insert(id, scatter);
        id
    }

    /// Proposes a catalog change that ends a database, if no shard has a key in it.
    pub(crate) fn change_if_empty(
        &mut self,
        ticket: ReplyTicket,
        (index, database): (DatabaseIndex, DatabaseId),
        change: CatalogCommand,
    ) {
        let spec = command::lookup(b"dbsize").expect("DBSIZE is in the table");
        let command = (spec, vec![b"dbsize".to_vec()]);
        let scatter =
            self.add_scatter(ticket, Protocol::Resp2, command, database, Stage::CheckingEmpty(index, change));
        self.plan_scatter(scatter, None);
    }

    fn finish_empty_check(&mut self, scatter: Scatter) {
        let Scatter { ticket, parts, failed, stage: Stage::CheckingEmpty(index, change), .. } = scatter
        else {
            return;
        };
        let is_empty = |part: Bytes| Part::from_bytes(part).is_ok_and(|part| part.count == 0);
        match failed {
            Some(error) if error == RequestError::DatabaseGone.to_resp() => {
                let error =
                    format!("-TRYAGAIN not executed: database {} is being dropped or replaced\r\n", index.0);
                self.changer().finish(ticket, error.as_bytes());
            }
            Some(error) => self.changer().finish(ticket, &error),
            None if parts.into_values().all(is_empty) => self.changer().propose_for(ticket, &change, None),
            None => self.changer().finish(ticket, format!("-{}\r\n", not_empty_error(index)).as_bytes()),
        }
    }

    /// Requests the parts from `shards`, or from all groups of the database.
    fn plan_scatter(&mut self, id: u64, shards: Option<Vec<GroupId>>) {
        let Some(scatter) = self.scatter.active.get_mut(&id) else { return };
        let groups = shards.unwrap_or_else(|| self.raft.view().groups_of(scatter.database));
        if groups.is_empty() {
            return self.merge_scatter(id, GroupId::META);
        }
        let databases = if scatter.spec.id == id::FLUSHALL {
            self.raft.view().databases_like(scatter.database).collect()
        } else {
            vec![scatter.database]
        };
        scatter.waiting = groups.len() * databases.len();
        let Scatter { ticket, spec, database, epoch, protocol, .. } = *scatter;
        let args = scatter.args.clone();
        let has_indexes =
            || is_consistent(database) && databases.iter().any(|it| may_have_indexes(self.raft, *it));
        if spec.is_write() && (groups.len() > 1 || has_indexes()) {
            // Only a transaction is atomic across shards, and only a transaction can carry flush marks.
            self.scatter.active.remove(&id);
            let invocation = own_invocation(spec, (database, epoch), protocol, &args);
            return self.commit_on_all_shards(ticket, &invocation, &databases);
        }
        let Some(scatter) = self.scatter.active.get(&id) else { return };
        // A split may have moved keys, and only a transaction can check that a shard still has its slots.
        let may_have_moved = scatter.has_slots() && self.raft.view().slots.has_splits();
        let is_atomic = match scatter.stage {
            Stage::All => groups.len() > 1 || may_have_moved,
            Stage::CheckingEmpty(..) => may_have_moved,
            _ => false,
        };
        if is_atomic {
            // Read separately, two shards could both show a key that is being renamed, or neither.
            let since = scatter.since();
            let commands = vec![own_invocation(spec, (database, epoch), protocol, &args)];
            let part = Transaction { commands, ..Transaction::default() };
            let mut parts = groups.into_iter().map(|group| (group, part.clone())).collect();
            shard::op::expect_ranges(&mut parts, &self.raft.view().slots);
            let owner = CommitOwner::Scatter { id, is_costly: spec.id == id::KEYS };
            let io = &mut Io::new(self.env, self.connections);
            let condition = CommitCondition::Always;
            return self.coordinator.commit_two_phase(io, self.raft, owner, since, condition, parts);
        }
        for group in groups {
            for database in &databases {
                self.request_part(id, group, &own_invocation(spec, (*database, epoch), protocol, &args));
            }
        }
    }

    fn request_part(&mut self, scatter: u64, group: GroupId, invocation: &Invocation<'_>) {
        let since = self.scatter.active.get(&scatter).map_or(self.env.now(), Scatter::since);
        let waiter = Waiter::Scatter { id: scatter, group, since };
        let mut bytes = Vec::new();
        if invocation.spec.is_write() {
            encode_op(&mut bytes, &Op::Command(invocation.clone()));
            self.raft.forward(self.env, group, waiter, Request::Write(bytes.into()));
        } else {
            encode_invocation(&mut bytes, invocation);
            self.raft.forward(self.env, group, waiter, Request::Read(bytes.into()));
        }
    }

    fn request_scan_page(&mut self, id: u64, from: ScanPosition) {
        let Some(scatter) = self.scatter.active.get_mut(&id) else { return };
        let group = self.raft.view().local_group_of(scatter.database);
        let group = group.unwrap_or_else(|| self.raft.view().slots.group_of(from.slot));
        scatter.waiting = 1;
        let cursor = scatter::Cursor::of(from).0.to_string();
        let Scatter { spec, database, epoch, protocol, .. } = *scatter;
        let args = scatter.args.clone();
        let mut args = args_of(&args);
        args[1] = cursor.as_bytes();
        self.request_part(
            id,
            group,
            &Invocation { spec, database, target: None, epoch, protocol, dialect: self.env.dialect(), args },
        );
    }

    /// Handles one shard's result. An error fails the whole command.
    pub fn handle_part(&mut self, id: u64, group: GroupId, part: Result<Bytes, RequestError>) {
        let Some(scatter) = self.scatter.active.get_mut(&id) else { return };
        scatter.waiting = scatter.waiting.saturating_sub(1);
        match part {
            Err(error) => {
                scatter.failed.get_or_insert(error.to_resp());
            }
            // A write returns a RESP reply. A read returns an encoded `Part`, whose first byte may be
            // anything.
            Ok(bytes) if scatter.spec.is_write() && bytes.first() == Some(&b'-') => {
                scatter.failed.get_or_insert(bytes);
            }
            Ok(bytes) => {
                scatter.parts.insert(group, bytes);
            }
        }
        if scatter.waiting == 0 {
            self.merge_scatter(id, group);
        }
    }

    /// Handles the result of an atomic read of all shards.
    pub(super) fn handle_parts(&mut self, id: u64, parts: Result<OrdMap<GroupId, Bytes>, RequestError>) {
        let Some(scatter) = self.scatter.active.get_mut(&id) else { return };
        let reply =
            |(group, replies): (GroupId, Bytes)| (group, Bytes::copy_from_slice(next_reply(&replies).0));
        match parts {
            Ok(parts) => scatter.parts = parts.into_iter().map(reply).collect(),
            Err(error) => scatter.failed = Some(error.to_resp()),
        }
        self.merge_scatter(id, GroupId::META);
    }

    fn merge_scatter(&mut self, id: u64, last: GroupId) {
        let Some(mut scatter) = self.scatter.active.remove(&id) else { return };
        if matches!(scatter.stage, Stage::CheckingEmpty(..)) {
            return self.finish_empty_check(scatter);
        }
        if let Some(error) = scatter.failed.take() {
            return self.finish(&scatter, &error);
        }
        if matches!(scatter.stage, Stage::CountingSlots(..)) {
            return self.finish_slot_stats(&scatter);
        }
        let mut reply = Vec::new();
        let mut writer = Writer::new(&mut reply, scatter.protocol);
        if scatter.spec.is_write() {
            writer.ok();
            return self.finish(&scatter, &reply);
        }
        if let Some((_, error)) =
            scatter.parts.iter().find(|(_, part)| RequestError::is_overdraft_reply(part))
        {
            return self.finish(&scatter, error);
        }
        let parts: Result<Vec<(GroupId, Part)>, DecodeError> = std::mem::take(&mut scatter.parts)
            .into_iter()
            .map(|(group, bytes)| Part::from_bytes(bytes).map(|part| (group, part)))
            .collect();
        let Ok(mut parts) = parts else {
            return self.finish(&scatter, &RequestError::UnknownReply.to_resp());
        };
        let has_slots = scatter.has_slots();
        match &mut scatter.stage {
            Stage::Scanning(scanning) => {
                let Some((_, page)) = parts.pop() else { return };
                scanning.add_keys(page.keys);
                // At the end of this shard, the scan continues at the next slot of another shard.
                let after = self.raft.view().first_slot_after(last);
                let (next, is_shard_done) = (page.next.or(after), page.next.is_none() || page.next == after);
                let next = next_in(self.raft, scanning.shards.as_deref(), next);
                match next.filter(|next| !has_slots || next.slot <= *scanning.slots.end()) {
                    Some(next) if scanning.keys.len() < scanning.wanted && is_shard_done => {
                        self.scatter.active.insert(id, scatter);
                        self.request_scan_page(id, next);
                        return;
                    }
                    next => write_scan_reply(self.raft, scanning, next, &mut writer),
                }
            }
            Stage::OfSlot { slot, keys, wanted } => {
                let Some((_, page)) = parts.pop() else { return };
                let of_slot = page.keys.iter().filter(|key| base::slot_of(key) == *slot);
                keys.extend(of_slot.map(|key| key.to_vec()));
                let is_wanted = wanted.is_none_or(|most| keys.len() < most);
                let more = page.next.filter(|next| is_wanted && (next.slot == *slot || !has_slots));
                if let Some(next) = more {
                    self.scatter.active.insert(id, scatter);
                    self.request_scan_page(id, next);
                    return;
                }
                match wanted {
                    None => writer.count(keys.len() as u64),
                    Some(most) => {
                        let chosen: Vec<Vec<u8>> = std::mem::take(keys).into_iter().take(*most).collect();
                        scatter::reply_keys(&mut writer, &chosen);
                    }
                }
            }
            Stage::All | Stage::CountingSlots(..) | Stage::CheckingEmpty(..) => {
                reply_of_parts(scatter.spec, &mut writer, parts, None, self.env.rng().next_u64());
            }
        }
        self.finish(&scatter, &reply);
    }

    /// Replies to the client. The slow log gets one entry for the command, however many pages it took.
    fn finish(&mut self, scatter: &Scatter, reply: &[u8]) {
        let (&Scatter { ticket, spec, .. }, args) = (scatter, args_of(&scatter.args));
        self.slow_log.record_reply(self.connections, self.env, ticket, ticket.since(), spec, &args);
        self.flusher().reply_after_flush(ticket, spec, reply);
    }

    /// Executes a command atomically on every shard, once for each of `databases`.
    fn commit_on_all_shards(
        &mut self,
        ticket: ReplyTicket,
        invocation: &Invocation<'_>,
        databases: &[base::DatabaseId],
    ) {
        let mut parts: OrdMap<GroupId, Transaction<'_>> = OrdMap::new();
        let mut groups = Vec::new();
        for group in self.raft.view().groups_of(invocation.database) {
            for database in databases {
                let part = Invocation { database: *database, ..invocation.clone() };
                parts.entry(group).or_default().commands.push(part);
                groups.push(group);
            }
        }
        shard::op::expect_ranges(&mut parts, &self.raft.view().slots);
        add_flush_marks(self.env, self.raft, &mut parts);
        let Invocation { spec, protocol, .. } = *invocation;
        let owner = CommitOwner::Command { ticket, spec, protocol, groups, merge: Merge::Same };
        let io = &mut Io::new(self.env, self.connections);
        self.coordinator.commit_parts(io, self.raft, owner, ticket.since(), parts);
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    fn flusher(&mut self) -> Flusher<'_> {
        let Self { flushes, catalog_changes, slow_log, connections, env, raft, .. } = self;
        Flusher { flushes, catalog_changes, slow_log, connections, env, raft }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

/// Whether a command over all shards does so little work that it can be a local read.
pub(crate) fn may_be_local_read(spec: &Spec) -> bool {
    matches!(spec.id, id::DBSIZE | id::SCAN | id::RANDOMKEY)
}

/// The first scan position at or after `from` that lies in one of `shards` (`None` means all).
fn next_in(raft: &MultiRaft, shards: Option<&[GroupId]>, from: Option<ScanPosition>) -> Option<ScanPosition> {
    let view = raft.view();
    let mut positions = std::iter::successors(from, |at| view.first_slot_after(view.slots.group_of(at.slot)));
    positions.find(|at| shards.is_none_or(|shards| shards.contains(&view.slots.group_of(at.slot))))
}

fn write_scan_reply(raft: &MultiRaft, scanning: &Scanning, next: Option<ScanPosition>, to: &mut Writer<'_>) {
    let Some(next) = next.filter(|_| scanning.is_cluster_scan) else {
        return scatter::reply_page(to, next, &scanning.keys);
    };
    let slots = &raft.view().slots;
    to.array(2);
    to.text(&cluster_cursor(scatter::Cursor::for_client(next), |slot| {
        slots.group_of(slot) == slots.group_of(next.slot)
    }));
    scatter::reply_keys(to, &scanning.keys);
}

/// The shard that a SCAN's cursor points into, if its arguments are valid.
pub(crate) fn shard_of_scan(args: &[&[u8]], slots: &routing::SlotMap) -> Option<GroupId> {
    let scan = scatter::Scan::parse(args).ok()?;
    Some(slots.group_of(scan.cursor.position().slot))
}

pub(crate) fn check_args(spec: &Spec, args: &[&[u8]]) -> Result<(), command::Error> {
    match spec.id {
        id::SCAN => scatter::Scan::parse(args).map(|_| ()),
        id::FLUSHDB | id::FLUSHALL => scatter::check_flush(args),
        _ => Ok(()),
    }
}
