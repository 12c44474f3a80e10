//! The options of a database: a memory limit, an eviction policy, and the further nodes of a local database.

use super::{DatabaseRecord, Mode};
use crate::command::CatalogOutcome;
use crate::memory::EvictionPolicy;
use crate::state::Catalog;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, DatabaseIndex, NodeId, OrdSet};

/// The options of one database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseOptions {
    /// The bytes that the database may take on one node; 0 means no limit of its own.
    pub maxmemory: u64,
    /// The database's eviction policy; `None` if the database follows `maxmemory-policy`.
    pub policy: Option<EvictionPolicy>,
    /// The nodes that have a local database of this name, besides the first node.
    pub other_homes: OrdSet<NodeId>,
}

/// A change of one option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionChange {
    /// Sets [`DatabaseOptions::maxmemory`].
    Maxmemory(u64),
    /// Sets [`DatabaseOptions::policy`].
    Policy(Option<EvictionPolicy>),
}

impl DatabaseRecord {
    /// The nodes of a local database: the first node, then the others by id. Each node has keys of its own.
    pub fn homes(&self) -> impl Iterator<Item = NodeId> + Clone {
        let first = if let Mode::Local(first) = self.mode { Some(first) } else { None };
        first.into_iter().chain(self.options.other_homes.iter().copied())
    }

    /// Whether this is a local database that `node` has.
    pub fn is_local_to(&self, node: NodeId) -> bool {
        self.homes().any(|home| home == node)
    }

    /// Whether the clients of `node` can use the database.
    pub fn is_usable_on(&self, node: NodeId) -> bool {
        !matches!(self.mode, Mode::Local(_)) || self.is_local_to(node)
    }

    /// Whether the database has `mode`. A local mode matches if the database is local to the node that it
    /// names.
    pub fn has_mode(&self, mode: Mode) -> bool {
        if let Mode::Local(node) = mode { self.is_local_to(node) } else { self.mode == mode }
    }
}

impl Catalog {
    /// Creates a local database on `node`. If other nodes have a local database of this name, the new copy
    /// shares their index.
    pub(in crate::state) fn add_local_database(
        &mut self,
        name: String,
        node: NodeId,
        wanted: Option<DatabaseIndex>,
    ) -> Result<CatalogOutcome, String> {
        self.check_mode(Mode::Local(node))?;
        let may_join = |(index, record): &(DatabaseIndex, &DatabaseRecord)| {
            !record.is_usable_on(node) && record.closing().is_none() && wanted.is_none_or(|it| it == *index)
        };
        let found = self.database_by_name(name.as_bytes()).filter(may_join).map(|(index, _)| index);
        let Some((index, record)) = found.and_then(|index| Some((index, self.databases.get_mut(&index)?)))
        else {
            return self.create_database(name, Mode::Local(node), wanted);
        };
        record.options.other_homes.insert(node);
        Ok(CatalogOutcome::Database { index, id: record.id, complete: true })
    }

    pub(in crate::state) fn set_database_options(
        &mut self,
        id: DatabaseId,
        changes: &[OptionChange],
    ) -> Result<CatalogOutcome, String> {
        let index = self.open_database(id)?;
        let options = &mut self.databases.get_mut(&index).ok_or("the database is gone")?.options;
        for change in changes {
            match *change {
                OptionChange::Maxmemory(bytes) => options.maxmemory = bytes,
                OptionChange::Policy(policy) => options.policy = policy,
            }
        }
        Ok(CatalogOutcome::Database { index, id, complete: true })
    }
}

fn encode_policy(to: &mut Encoder<'_>, policy: Option<EvictionPolicy>) {
    to.str(policy.map_or("", |policy| policy.name));
}

fn decode_policy(from: &mut Decoder) -> Result<Option<EvictionPolicy>, DecodeError> {
    let name = from.string()?;
    let known = || EvictionPolicy::from_name(&name).ok_or(DecodeError::Invalid("an eviction policy"));
    (!name.is_empty()).then(known).transpose()
}

impl Encode for DatabaseOptions {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.maxmemory);
        encode_policy(to, self.policy);
        to.list(self.other_homes.iter());
    }
}

impl Decode for DatabaseOptions {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (maxmemory, policy) = (from.u64()?, decode_policy(from)?);
        Ok(Self { maxmemory, policy, other_homes: from.list()?.into_iter().collect() })
    }
}

impl Encode for OptionChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match *self {
            Self::Maxmemory(bytes) => {
                to.u8(1);
                to.u64(bytes);
            }
            Self::Policy(policy) => {
                to.u8(2);
                encode_policy(to, policy);
            }
        }
    }
}

impl Decode for OptionChange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            1 => Ok(Self::Maxmemory(from.u64()?)),
            2 => Ok(Self::Policy(decode_policy(from)?)),
            _ => Err(DecodeError::Invalid("a database's option")),
        }
    }
}
