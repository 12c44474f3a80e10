//! The encoding of the catalog, which is the content of the meta group's snapshots.
//!
//! Integers are little-endian; strings and lists are length-prefixed. A decoded catalog that violates an
//! invariant is rejected as corrupt.

use super::{Catalog, Member, MemberState, initial_users, setting};
use crate::acl::changes::UserChanges;
use crate::acl::password::PasswordDigest;
use crate::backup::{ContinuousBackup, Coverage, Findings};
use crate::member::Addresses;
use crate::state::databases::{
    Closing, DatabaseOptions, DatabaseRecord, DatabaseState, Holder, Mode, Successor,
};
use crate::state::jobs::JobTable;
use crate::state::placement::Placement;
use crate::state::scripts::ScriptStore;
use crate::state::swaps::Swaps;
use crate::state::topology::Topology;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, DatabaseIndex, NodeId, OrdMap};
use bytes::Bytes;
use routing::SlotMap;

/// The newest version of the catalog's format.
const FORMAT: u8 = 11;
/// The format without swaps, which is written until the first swap.
const WITHOUT_SWAPS: u8 = 10;
/// The format without search indexes, which is written until the first index is created.
const WITHOUT_INDEXES: u8 = 9;
/// The format without options of databases and without a backup's coverage, written while neither exists.
const WITHOUT_OPTIONS: u8 = 8;
/// The format without splits, which is written until the first split.
const WITHOUT_SPLITS: u8 = 7;

/// The format without drains, a stopped backup, and a running backup's findings, written while none exist.
const WITHOUT_DRAINS: u8 = 6;

/// The format without a continuous backup, which is written while no such backup exists.
const WITHOUT_BACKUP: u8 = 5;

/// The format without zones and dead hosts, which is written while neither exists.
const WITHOUT_TOPOLOGY: u8 = 4;

/// The format without jobs, which is written until the first job.
const WITHOUT_JOBS: u8 = 3;

/// The format without libraries and scripts, which is only read.
const WITHOUT_SCRIPTS: u8 = 2;

/// The format with only the default user, whose password was a setting. This format is only read.
const WITHOUT_USERS: u8 = 1;

impl Encode for Catalog {
    fn encode(&self, to: &mut Encoder<'_>) {
        let findings = self.backup.as_ref().map(|backup| &backup.progress.findings);
        let coverage = self.backup.as_ref().map(|backup| &backup.progress.coverage);
        let options =
            self.databases.iter().filter(|(_, record)| record.options != DatabaseOptions::default());
        let options: OrdMap<_, _> = options.map(|(index, record)| (*index, &record.options)).collect();
        let format = match (self.topology.is_empty(), self.jobs.revision()) {
            _ if self.swaps != Swaps::default() => FORMAT,
            _ if self.indexes.was_used() => WITHOUT_SWAPS,
            _ if !options.is_empty() || coverage.is_some_and(|coverage| !coverage.is_empty()) => {
                WITHOUT_INDEXES
            }
            _ if self.splits.is_some() => WITHOUT_OPTIONS,
            _ if !self.drains.is_empty() || self.stopped_backup.is_some() => WITHOUT_SPLITS,
            _ if findings.is_some_and(|findings| !findings.is_empty()) => WITHOUT_SPLITS,
            _ if self.backup.is_some() => WITHOUT_DRAINS,
            (true, 0) => WITHOUT_JOBS,
            (true, _) => WITHOUT_TOPOLOGY,
            (false, _) => WITHOUT_BACKUP,
        };
        to.u8(format);
        self.cluster.encode(to);
        to.u64(self.hash_key[0]);
        to.u64(self.hash_key[1]);
        self.slots.encode(to);
        to.u64(self.epoch);
        self.nodes.encode(to);
        to.u32(self.next_node);
        to.u32(self.next_generation);
        self.placement.encode(to);
        self.databases.encode(to);
        to.u64(self.next_database);
        self.settings.encode(to);
        to.u32(self.version);
        self.users.encode(to);
        to.u64(self.users_epoch());
        self.scripts.encode(to);
        if format == WITHOUT_TOPOLOGY {
            self.jobs.encode(to);
        } else if format > WITHOUT_TOPOLOGY {
            to.option(Some(&self.jobs).filter(|jobs| jobs.revision() > 0));
            self.topology.encode(to);
        }
        if format == WITHOUT_DRAINS {
            self.backup.iter().for_each(|backup| backup.encode(to));
        } else if format > WITHOUT_DRAINS {
            to.option(self.backup.as_deref());
            findings.iter().for_each(|findings| findings.encode(to));
            to.option(self.stopped_backup.as_deref());
            self.drains.encode(to);
        }
        if format > WITHOUT_OPTIONS {
            options.encode(to);
            coverage.iter().for_each(|coverage| coverage.encode(to));
            to.bool(self.splits.is_some());
        }
        self.splits.iter().for_each(|splits| splits.encode(to));
        if format > WITHOUT_SWAPS {
            self.swaps.encode(to);
            to.bool(self.indexes.was_used());
        }
        if self.indexes.was_used() {
            self.indexes.encode(to);
        }
    }
}

impl Decode for Catalog {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let format = from.u8()?;
        if !(WITHOUT_USERS..=FORMAT).contains(&format) {
            return Err(DecodeError::Invalid("the version of meta's state"));
        }
        let mut catalog = Self {
            cluster: u128::decode(from)?,
            hash_key: [from.u64()?, from.u64()?],
            slots: SlotMap::decode(from)?,
            epoch: from.u64()?,
            nodes: decode_map(from)?,
            next_node: from.u32()?,
            next_generation: from.u32()?,
            placement: decode_map(from)?,
            databases: decode_map(from)?,
            next_database: from.u64()?,
            settings: decode_map(from)?,
            version: from.u32()?,
            users: initial_users(),
            user_changes: UserChanges::at(0),
            scripts: ScriptStore::default(),
            jobs: JobTable::default(),
            topology: Topology::default(),
            backup: None,
            stopped_backup: None,
            drains: OrdMap::new(),
            splits: None,
            indexes: Default::default(),
            swaps: Swaps::default(),
        };
        if format > WITHOUT_USERS {
            catalog.users = decode_map(from)?;
            catalog.user_changes = UserChanges::at(from.u64()?);
        } else if let Some(password) = catalog.settings.remove(setting::REQUIREPASS) {
            catalog.set_password(PasswordDigest::parse(&password));
        }
        if format > WITHOUT_SCRIPTS {
            catalog.scripts = ScriptStore::decode(from)?;
        }
        if format == WITHOUT_TOPOLOGY {
            catalog.jobs = JobTable::decode(from)?;
        } else if format > WITHOUT_TOPOLOGY {
            catalog.jobs = from.option()?.unwrap_or_default();
            catalog.topology = Topology::decode(from)?;
        }
        if format == WITHOUT_DRAINS {
            catalog.backup = Some(Box::new(ContinuousBackup::decode(from)?));
        } else if format > WITHOUT_DRAINS {
            catalog.backup = from.option()?.map(Box::new);
            if let Some(backup) = &mut catalog.backup {
                backup.progress.findings = Findings::decode(from)?;
            }
            catalog.stopped_backup = from.option()?.map(Box::new);
            catalog.drains = decode_map(from)?;
        }
        if format > WITHOUT_OPTIONS {
            for (index, options) in decode_map::<DatabaseIndex, DatabaseOptions>(from)? {
                catalog
                    .databases
                    .get_mut(&index)
                    .ok_or(DecodeError::Invalid("the options of no database"))?
                    .options = options;
            }
            if let Some(backup) = &mut catalog.backup {
                backup.progress.coverage = Coverage::decode(from)?;
            }
        }
        if format == WITHOUT_OPTIONS || format > WITHOUT_OPTIONS && from.bool()? {
            catalog.splits = Some(super::splits::Splits::decode(from)?);
        }
        if format == WITHOUT_SWAPS {
            catalog.indexes = super::indexes::IndexTable::decode(from)?;
        } else if format > WITHOUT_SWAPS {
            (catalog.swaps, catalog.indexes) = (Swaps::decode(from)?, from.option()?.unwrap_or_default());
        }
        catalog.verify().map_err(DecodeError::Invalid)?;
        Ok(catalog)
    }
}

impl Encode for Member {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.addresses.encode(to);
        self.nonce.encode(to);
        to.u8(match (self.state, self.host) {
            (MemberState::Active, None) => 1,
            (MemberState::Removed, None) => 2,
            (MemberState::Active, Some(_)) => 3,
            (MemberState::Removed, Some(_)) => 4,
        });
        self.host.iter().for_each(|host| host.encode(to));
    }
}

impl Decode for Member {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (addresses, nonce) = (Addresses::decode(from)?, u128::decode(from)?);
        let (state, host) = match from.u8()? {
            1 => (MemberState::Active, None),
            2 => (MemberState::Removed, None),
            3 => (MemberState::Active, Some(NodeId::decode(from)?)),
            4 => (MemberState::Removed, Some(NodeId::decode(from)?)),
            _ => return Err(DecodeError::Invalid("the state of a member")),
        };
        Ok(Self { addresses, nonce, state, host })
    }
}

impl Encode for DatabaseRecord {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.id.0);
        self.mode.encode(to);
        self.name.encode(to);
        self.state.encode(to);
    }
}

impl Decode for DatabaseRecord {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            id: DatabaseId(from.u64()?),
            mode: Mode::decode(from)?,
            name: from.option()?,
            state: DatabaseState::decode(from)?,
            options: DatabaseOptions::default(),
        })
    }
}

base::enum_codec!(Mode, "a mode", {
    1 => Consistent,
    2 => Available,
    4 => Local(node),
});

impl Encode for Closing {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.number);
        self.next.encode(to);
        to.bool(self.force);
        to.bool(self.reopens);
        to.list(self.acked.iter());
    }
}

impl Decode for Closing {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (number, next) = (from.u64()?, from.option()?);
        let (force, reopens) = (from.bool()?, from.bool()?);
        let acked: Vec<Holder> = from.list()?;
        if !acked.is_sorted_by(|a, b| a < b) {
            return Err(DecodeError::Invalid("the order of a database's holders"));
        }
        Ok(Self { number, next, force, reopens, acked: acked.into_iter().collect() })
    }
}

base::enum_codec!(Holder, "a database holder's kind", {
    1 => Shard(group),
    2 => Node(node),
});
base::codec!(Successor { mode, name }, Placement { replicas, learners });
base::enum_codec!(DatabaseState, "the state of a database", {
    1 => Open,
    3 => Closing(closing),
});

/// Copies decoded bytes. A slice would keep its whole log entry or snapshot chunk alive.
pub(crate) fn copied(bytes: Bytes) -> Bytes {
    Bytes::copy_from_slice(&bytes)
}

/// Decodes a map. Its keys must be strictly ascending, so that the encoding is canonical.
pub(crate) fn decode_map<K: Decode + Ord, V: Decode>(
    from: &mut Decoder,
) -> Result<OrdMap<K, V>, DecodeError> {
    decode_map_with(from, Decode::decode)
}

/// Decodes a map as [`decode_map`] does, with `each` as the decoder of an entry.
pub(crate) fn decode_map_with<K: Ord, V>(
    from: &mut Decoder,
    each: impl Fn(&mut Decoder) -> Result<(K, V), DecodeError>,
) -> Result<OrdMap<K, V>, DecodeError> {
    let mut map = OrdMap::new();
    for _ in 0..from.u32()? {
        let (key, value) = each(from)?;
        if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err(DecodeError::Invalid("the order of meta's records"));
        }
        map.insert(key, value);
    }
    Ok(map)
}
