//! Catalog commands and their outcomes. Both are logged and sent between nodes: the first byte is the format
//! version, and a variant's tag is never reused.

use crate::acl::rules::Rule;
use crate::backup::BackupChange;
use crate::jobs::JobChange;
use crate::member::{Addresses, JoinRequest};
use crate::rejection::Rejection;
use crate::state::databases::{Holder, Mode, OptionChange};
use crate::state::indexes::IndexChange;
use crate::state::moves::Move;
use crate::state::scripts::{LibraryRecord, RestorePolicy};
use crate::state::swaps::SwapStep;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{
    DatabaseId, DatabaseIndex, GroupId, Index, JobId, MappingEpoch, NodeId, ReplicaId, SessionId, Slot,
};
use bytes::Bytes;

/// The version that is written.
const VERSION: u8 = 1;

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogCommand {
    /// Adds a member. Idempotent by the request's nonce. A node that joins with the peer address of a member
    /// is taken to have lost that member's disk, and replaces it.
    AddNode {
        /// The join request.
        request: JoinRequest,
    },
    /// Removes a member. Its replicas are rebuilt elsewhere.
    RemoveNode {
        /// The member.
        node: NodeId,
        /// Whether to proceed even if fewer than three hosts would remain.
        force: bool,
    },
    /// Changes a member's addresses.
    SetAddresses {
        /// The member.
        node: NodeId,
        /// The new addresses.
        addresses: Addresses,
    },
    /// Replaces an unrepairable replica with a new replica on the same node.
    ReplaceReplica {
        /// The replica's group.
        group: GroupId,
        /// The lost replica.
        replica: ReplicaId,
    },
    /// Sets a cluster-wide setting.
    Set {
        /// The setting's name.
        key: String,
        /// The new value.
        value: String,
    },
    /// Resets a setting to its default.
    Unset {
        /// The setting's name.
        key: String,
    },
    /// Sets or resets several settings atomically.
    SetAll {
        /// The changes.
        settings: Vec<Setting>,
    },
    /// Swaps the databases at two indexes, without a fence. Only logs from before cluster version 26 have
    /// this form of SWAPDB.
    SwapDatabases {
        /// The first index.
        a: DatabaseIndex,
        /// The second index.
        b: DatabaseIndex,
    },
    /// Creates or changes a user, atomically: if a rule fails, nothing changes.
    SetUser {
        /// The user's name.
        name: Bytes,
        /// The rules, in their order.
        rules: Vec<Rule>,
    },
    /// Deletes users. Unknown names are ignored.
    DeleteUsers {
        /// The users' names.
        names: Vec<Bytes>,
    },
    /// Adds function libraries atomically.
    PutLibraries {
        /// The libraries.
        libraries: Vec<LibraryRecord>,
        /// How existing libraries are treated.
        policy: RestorePolicy,
    },
    /// Deletes a library.
    DeleteLibrary {
        /// The library's name.
        name: String,
    },
    /// Deletes all libraries.
    FlushLibraries,
    /// Stores a script, so that all nodes know it by its SHA-1.
    LoadScript {
        /// The script's text.
        text: Bytes,
    },
    /// Deletes all loaded scripts.
    FlushScripts,
    /// Declares a database.
    CreateDatabase {
        /// The database's name.
        name: String,
        /// The database's mode.
        mode: Mode,
        /// The database's index; by default the next free index.
        index: Option<DatabaseIndex>,
    },
    /// Drops a database.
    DropDatabase {
        /// The database's incarnation.
        id: DatabaseId,
        /// Whether to drop the database even if it has keys.
        force: bool,
    },
    /// Declares a local database on a node. Unlike with `CreateDatabase`, other nodes may already have a
    /// local database of the same name.
    AddLocalDatabase {
        /// The database's name.
        name: String,
        /// The node that gets the database.
        node: NodeId,
        /// The database's index, if the client has chosen an index.
        index: Option<DatabaseIndex>,
    },
    /// Changes a database's memory limit or eviction policy.
    SetDatabaseOptions {
        /// The database's incarnation.
        id: DatabaseId,
        /// The changes, in order.
        changes: Vec<OptionChange>,
    },
    /// Gives an empty database another mode.
    ChangeMode {
        /// The database's incarnation.
        id: DatabaseId,
        /// The new mode.
        mode: Mode,
    },
    /// A holder of a closing database acknowledges that it has set or lifted its fence.
    Fenced {
        /// The database's incarnation.
        id: DatabaseId,
        /// The number of the closing that requested the fence.
        number: u64,
        /// The acknowledging holder.
        holder: Holder,
        /// The number of keys that the holder had in the database.
        keys: u64,
    },
    /// Raises the cluster version once all members support the new version. The version takes effect at this
    /// log position.
    RaiseVersion {
        /// The new version.
        version: u32,
    },
    /// Starts, steers or ends a job.
    Job(JobChange),
    /// Sets the zone of a member's host.
    SetZone {
        /// The member.
        node: NodeId,
        /// The zone's name.
        zone: String,
    },
    /// Gives the vote of a replica on a dead host to a spare member. The host stays a member.
    RebuildReplica {
        /// The replica's group.
        group: GroupId,
        /// The replica on the dead host.
        dead: ReplicaId,
        /// The spare member.
        on: NodeId,
    },
    /// Gives a host that has returned its share of the replicas again.
    MarkAlive {
        /// The host.
        host: NodeId,
    },
    /// Steers the continuous backup, or takes a step of a restore.
    Backup(BackupChange),
    /// Allows a node to stop, unless a group needs it for its majority.
    BeginDrain {
        /// The incarnation of the node that wants to stop.
        asker: SessionId,
        /// The members that the asking node sees down or not serving.
        down: Vec<NodeId>,
    },
    /// Ends a node's drain, because a later incarnation of the node serves.
    EndDrain(SessionId),
    /// Makes later placements avoid these hosts, until the hosts return.
    MarkDead {
        /// The hosts.
        hosts: Vec<NodeId>,
    },
    /// Makes a voter its group's preferred leader.
    PreferLeader {
        /// The group.
        group: GroupId,
        /// The voter's node.
        node: NodeId,
    },
    /// Opens a split.
    BeginSplit {
        /// The shard to split.
        parent: GroupId,
        /// The first slot of the new shard; by default, the middle of the range.
        at: Option<Slot>,
    },
    /// Finishes the open split, once its new shard has committed an entry.
    FinishSplit {
        /// The new shard.
        child: GroupId,
        /// The index after which the new shard's log begins.
        origin: Index,
    },
    /// Moves a shard's replica to another member.
    MoveReplica(Move),
    /// Creates, changes or drops a search index or an alias.
    Index(IndexChange),
    /// Opens, commits or cancels a swap of databases.
    Swap(SwapStep),
    /// Applies commands that were checked against a placement, unless the placement has changed since.
    AtEpoch {
        /// The placement's epoch.
        epoch: u64,
        /// The commands, of which none may be an `AtEpoch`. The last command determines the outcome.
        commands: Vec<CatalogCommand>,
    },
}

/// A change to one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The setting's name.
    pub key: String,
    /// The new value; `None` resets it to its default.
    pub value: Option<String>,
}

/// The result of a catalog command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatalogOutcome {
    /// The command succeeded.
    Done,
    /// The node is a member under this id.
    Joined {
        /// The node's id.
        node: NodeId,
    },
    /// The replica has been replaced.
    Replaced {
        /// The replacement.
        replica: ReplicaId,
    },
    /// The command was rejected, and nothing has changed.
    Rejected(Rejection),
    /// The number of users that were deleted.
    Deleted(u32),
    /// The result of a database command.
    Database {
        /// The database's index.
        index: DatabaseIndex,
        /// The database's incarnation. If the change isn't `complete`, this is the incarnation that is
        /// closing.
        id: DatabaseId,
        /// Whether the change has taken effect. If not, the incarnation must close first, and the catalog
        /// shows the result later.
        complete: bool,
    },
    /// The job stops once all its shards have logged a fence. The catalog shows the job's new phase later.
    JobStopping(JobId),
    /// A split has begun, and will create this shard.
    Splitting(GroupId),
    /// A replica has a new place, where its shard's leader will build it.
    Moving(Move),
    /// A swap is open, and has this fence.
    SwapOpened(MappingEpoch),
    /// Nothing was changed: another swap is open, or the command's swap has ended.
    SwapConflict,
}

/// Decodes the meta group's reply: the outcome and its log index.
pub fn outcome_of(reply: Bytes) -> Result<(CatalogOutcome, Index), DecodeError> {
    let mut from = Decoder::new(reply);
    let outcome = CatalogOutcome::decode(&mut from)?;
    Ok((outcome, Index(from.u64()?)))
}

impl Encode for CatalogCommand {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(VERSION);
        match self {
            CatalogCommand::AddNode { request } if request.host.is_some() => to.tagged(21, request),
            CatalogCommand::AddNode { request } if request.zone.is_some() => to.tagged(23, request),
            CatalogCommand::AddNode { request } => to.tagged(1, request),
            CatalogCommand::RemoveNode { node, force } => to.tagged(2, (node, force)),
            CatalogCommand::SetAddresses { node, addresses } => to.tagged(3, (node, addresses)),
            CatalogCommand::ReplaceReplica { group, replica } => to.tagged(4, (group, replica)),
            CatalogCommand::Set { key, value } => to.tagged(5, (key, value)),
            CatalogCommand::Unset { key } => to.tagged(6, key),
            CatalogCommand::SwapDatabases { a, b } => to.tagged(7, (a, b)),
            CatalogCommand::SetUser { name, rules } => to.tagged(8, (name, rules)),
            CatalogCommand::DeleteUsers { names } => to.tagged(9, names),
            CatalogCommand::SetAll { settings } => to.tagged(10, settings),
            CatalogCommand::PutLibraries { libraries, policy } => to.tagged(11, (libraries, policy)),
            CatalogCommand::DeleteLibrary { name } => to.tagged(12, name),
            CatalogCommand::FlushLibraries => to.u8(13),
            CatalogCommand::LoadScript { text } => to.tagged(14, text),
            CatalogCommand::FlushScripts => to.u8(15),
            CatalogCommand::CreateDatabase { name, mode, index } => {
                to.tagged(16, (name, mode, index.is_some(), index.map_or(0, |index| index.0)))
            }
            CatalogCommand::DropDatabase { id, force } => to.tagged(17, (id, force)),
            CatalogCommand::ChangeMode { id, mode } => to.tagged(18, (id, mode)),
            CatalogCommand::Fenced { id, number, holder, keys } => to.tagged(19, (id, number, holder, keys)),
            CatalogCommand::RaiseVersion { version } => to.tagged(20, version),
            CatalogCommand::Job(change) => to.tagged(22, change),
            CatalogCommand::SetZone { node, zone } => to.tagged(24, (node, zone)),
            CatalogCommand::RebuildReplica { group, dead, on } => to.tagged(25, (group, dead, on)),
            CatalogCommand::MarkAlive { host } => to.tagged(26, host),
            CatalogCommand::Backup(change) => to.tagged(27, change),
            CatalogCommand::BeginDrain { asker, down } => to.tagged(28, (asker, down)),
            CatalogCommand::EndDrain(returned) => to.tagged(29, returned),
            CatalogCommand::PreferLeader { group, node } => to.tagged(30, (group, node)),
            CatalogCommand::MarkDead { hosts } => to.tagged(31, hosts),
            CatalogCommand::BeginSplit { parent, at } => to.tagged(32, (parent, at)),
            CatalogCommand::FinishSplit { child, origin } => to.tagged(33, (child, origin)),
            CatalogCommand::MoveReplica(step) => to.tagged(34, step),
            CatalogCommand::AddLocalDatabase { name, node, index } => {
                to.tagged(35, (name, node, index.map(|index| u64::from(index.0))))
            }
            CatalogCommand::SetDatabaseOptions { id, changes } => to.tagged(36, (id, changes)),
            CatalogCommand::Index(change) => to.tagged(37, change),
            CatalogCommand::Swap(step) => to.tagged(38, step),
            CatalogCommand::AtEpoch { epoch, commands } => {
                to.tagged(39, (epoch, Vec::from_iter(commands.iter().map(Encode::to_bytes))))
            }
        }
    }
}

impl Decode for CatalogCommand {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        check_version(from)?;
        Ok(match from.u8()? {
            kind @ (1 | 21 | 23) => {
                CatalogCommand::AddNode { request: JoinRequest::read(from, kind == 21, kind == 23)? }
            }
            2 => CatalogCommand::RemoveNode { node: NodeId(from.u32()?), force: from.bool()? },
            3 => CatalogCommand::SetAddresses {
                node: NodeId(from.u32()?),
                addresses: Addresses::decode(from)?,
            },
            4 => CatalogCommand::ReplaceReplica {
                group: GroupId(from.u32()?),
                replica: ReplicaId::decode(from)?,
            },
            5 => CatalogCommand::Set { key: from.string()?, value: from.string()? },
            6 => CatalogCommand::Unset { key: from.string()? },
            7 => {
                CatalogCommand::SwapDatabases { a: DatabaseIndex(from.u32()?), b: DatabaseIndex(from.u32()?) }
            }
            8 => CatalogCommand::SetUser { name: from.bytes()?, rules: from.list()? },
            9 => CatalogCommand::DeleteUsers { names: from.list()? },
            10 => CatalogCommand::SetAll { settings: from.list()? },
            11 => {
                CatalogCommand::PutLibraries { libraries: from.list()?, policy: RestorePolicy::decode(from)? }
            }
            12 => CatalogCommand::DeleteLibrary { name: from.string()? },
            13 => CatalogCommand::FlushLibraries,
            14 => CatalogCommand::LoadScript { text: Bytes::copy_from_slice(&from.bytes()?) },
            15 => CatalogCommand::FlushScripts,
            16 => {
                let (name, mode) = (from.string()?, Mode::decode(from)?);
                let index = from.padded_option(Decoder::u32)?.map(DatabaseIndex);
                CatalogCommand::CreateDatabase { name, mode, index }
            }
            17 => CatalogCommand::DropDatabase { id: DatabaseId(from.u64()?), force: from.bool()? },
            18 => CatalogCommand::ChangeMode { id: DatabaseId(from.u64()?), mode: Mode::decode(from)? },
            19 => CatalogCommand::Fenced {
                id: DatabaseId(from.u64()?),
                number: from.u64()?,
                holder: Holder::decode(from)?,
                keys: from.u64()?,
            },
            20 => CatalogCommand::RaiseVersion { version: from.u32()? },
            22 => CatalogCommand::Job(JobChange::decode(from)?),
            24 => CatalogCommand::SetZone { node: NodeId::decode(from)?, zone: from.string()? },
            25 => CatalogCommand::RebuildReplica {
                group: GroupId(from.u32()?),
                dead: ReplicaId::decode(from)?,
                on: NodeId::decode(from)?,
            },
            26 => CatalogCommand::MarkAlive { host: NodeId::decode(from)? },
            27 => CatalogCommand::Backup(BackupChange::decode(from)?),
            28 => CatalogCommand::BeginDrain { asker: SessionId::decode(from)?, down: from.list()? },
            29 => CatalogCommand::EndDrain(SessionId::decode(from)?),
            30 => CatalogCommand::PreferLeader { group: GroupId(from.u32()?), node: NodeId(from.u32()?) },
            31 => CatalogCommand::MarkDead { hosts: from.list()? },
            32 => CatalogCommand::BeginSplit { parent: GroupId(from.u32()?), at: from.option()? },
            33 => CatalogCommand::FinishSplit { child: GroupId(from.u32()?), origin: Index(from.u64()?) },
            34 => CatalogCommand::MoveReplica(Move::decode(from)?),
            35 => CatalogCommand::AddLocalDatabase {
                name: from.string()?,
                node: NodeId::decode(from)?,
                index: (from
                    .option::<u64>()?
                    .map(|index| u32::try_from(index).map(DatabaseIndex))
                    .transpose())
                .map_err(|_| DecodeError::Invalid("a database's number"))?,
            },
            36 => CatalogCommand::SetDatabaseOptions { id: DatabaseId(from.u64()?), changes: from.list()? },
            37 => CatalogCommand::Index(IndexChange::decode(from)?),
            38 => CatalogCommand::Swap(SwapStep::decode(from)?),
            39 => decode_at_epoch(from)?,
            _ => return Err(DecodeError::Invalid("a catalog command's kind")),
        })
    }
}

fn decode_at_epoch(from: &mut Decoder) -> Result<CatalogCommand, DecodeError> {
    let decode = |bytes: Bytes| match bytes[..] {
        [_, 39, ..] => Err(DecodeError::Invalid("a nested condition")),
        _ => CatalogCommand::from_bytes(bytes),
    };
    let (epoch, commands) = (from.u64()?, from.list::<Bytes>()?);
    Ok(CatalogCommand::AtEpoch {
        epoch,
        commands: commands.into_iter().map(decode).collect::<Result<_, _>>()?,
    })
}

impl Encode for Setting {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.str(&self.key);
        to.bool(self.value.is_some());
        to.str(self.value.as_deref().unwrap_or_default());
    }
}

impl Decode for Setting {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { key: from.string()?, value: from.padded_option(Decoder::string)? })
    }
}

impl Encode for CatalogOutcome {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(VERSION);
        match self {
            CatalogOutcome::Done => to.u8(1),
            CatalogOutcome::Joined { node } => to.tagged(2, node),
            CatalogOutcome::Replaced { replica } => to.tagged(3, replica),
            CatalogOutcome::Rejected(why) => {
                to.u8(4);
                to.str(why.text());
            }
            CatalogOutcome::Deleted(count) => to.tagged(5, count),
            CatalogOutcome::Database { index, id, complete } => to.tagged(6, (index, id, complete)),
            CatalogOutcome::JobStopping(job) => to.tagged(7, job),
            CatalogOutcome::Splitting(child) => to.tagged(8, child),
            CatalogOutcome::Moving(step) => to.tagged(9, step),
            CatalogOutcome::SwapOpened(fence) => to.tagged(10, fence),
            CatalogOutcome::SwapConflict => to.u8(11),
        }
    }
}

impl Decode for CatalogOutcome {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        check_version(from)?;
        Ok(match from.u8()? {
            1 => CatalogOutcome::Done,
            2 => CatalogOutcome::Joined { node: NodeId(from.u32()?) },
            3 => CatalogOutcome::Replaced { replica: ReplicaId::decode(from)? },
            4 => CatalogOutcome::Rejected(Rejection::from_text(from.string()?)),
            5 => CatalogOutcome::Deleted(from.u32()?),
            6 => CatalogOutcome::Database {
                index: DatabaseIndex(from.u32()?),
                id: DatabaseId(from.u64()?),
                complete: from.bool()?,
            },
            7 => CatalogOutcome::JobStopping(JobId(from.u64()?)),
            8 => CatalogOutcome::Splitting(GroupId(from.u32()?)),
            9 => CatalogOutcome::Moving(Move::decode(from)?),
            10 => CatalogOutcome::SwapOpened(MappingEpoch(from.u64()?)),
            11 => CatalogOutcome::SwapConflict,
            _ => return Err(DecodeError::Invalid("a catalog outcome's kind")),
        })
    }
}

fn check_version(from: &mut Decoder) -> Result<(), DecodeError> {
    if from.u8()? == VERSION { Ok(()) } else { Err(DecodeError::Invalid("a catalog message's version")) }
}
