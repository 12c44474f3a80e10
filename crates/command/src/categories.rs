//! ACL command categories, derived from a command's flags, its group and the few categories listed in its
//! spec.

use crate::spec::{Categories, Flags, Group, Spec};

/// All category names, in Redis's order.
pub const NAMES: [&str; 24] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
    "json",
    "bloom",
    "search",
];

/// One of [`NAMES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Category(u8);

impl Category {
    /// Looks up a category by name, ignoring case.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let at = NAMES.iter().position(|known| name.eq_ignore_ascii_case(known.as_bytes()))?;
        Some(Self(at as u8))
    }

    /// The name, without the `@`.
    pub const fn name(self) -> &'static str {
        NAMES[self.0 as usize]
    }

    /// True if the command is in this category. A subcommand may be in a category that its container isn't
    /// in.
    pub fn has(self, spec: &Spec) -> bool {
        let flag = |flag| spec.flags.has(flag);
        let category = |category| spec.categories.has(category);
        // Only subcommands are in their group's category, never the container.
        let in_group = |group| spec.group == group && spec.subcommands.is_empty();
        match self.name() {
            "keyspace" => category(Categories::KEYSPACE),
            // The commands that a script calls are checked individually.
            "read" => flag(Flags::READONLY) && !in_group(Group::Scripting),
            "write" => flag(Flags::WRITE),
            "set" => in_group(Group::Set) || category(Categories::SET),
            "sortedset" => in_group(Group::SortedSet) || category(Categories::SORTED_SET),
            "list" => in_group(Group::List) || category(Categories::LIST),
            "hash" => in_group(Group::Hash),
            "string" => in_group(Group::String),
            "bitmap" => in_group(Group::Bitmap),
            "hyperloglog" => in_group(Group::HyperLogLog),
            "geo" => in_group(Group::Geo),
            "stream" => in_group(Group::Stream),
            "pubsub" => flag(Flags::PUBSUB),
            "admin" => flag(Flags::ADMIN) || category(Categories::ADMIN),
            "fast" => flag(Flags::FAST),
            "slow" => !flag(Flags::FAST),
            "blocking" => flag(Flags::BLOCKING),
            "dangerous" => category(Categories::DANGEROUS) || flag(Flags::ADMIN),
            "connection" => category(Categories::CONNECTION),
            "transaction" => in_group(Group::Transactions),
            "scripting" => in_group(Group::Scripting),
            "json" => in_group(Group::Json),
            "bloom" => in_group(Group::Bloom),
            "search" => in_group(Group::Search),
            _ => false,
        }
    }

    /// The categories of a command, in Redis's order.
    pub fn of(spec: &Spec) -> impl Iterator<Item = Self> + Clone {
        (0..NAMES.len() as u8).map(Self).filter(move |category| category.has(spec))
    }
}
