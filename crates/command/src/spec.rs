//! Command metadata. A `Spec` has the name, arity, flags and key specs as Redis defines them, plus the
//! `Scope` in which Sihai runs the command. Its methods extract the keys of a request.

use crate::args;
use crate::error::Error;
use crate::execute::Execute;
use crate::families::conditional::Comparison;
use crate::id;
use base::DatabaseIndex;
use base::database::Database;
use smallvec::SmallVec;

/// A command's id in the log. Ids are pinned by a test, and never changed or reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u16);

/// Where a command is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// At the gateway, on the connection's state.
    Connection,
    /// At the shard of its keys.
    Keys,
    /// At every shard, with the results merged: see [`scatter`](crate::scatter).
    Cluster,
    /// At the gateway, on its node and cluster state.
    Node,
    /// As a script in a workspace, usually at the leader of its first key, on values fetched from the shards.
    Script,
}

/// The command groups of COMMAND DOCS and ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Strings.
    String,
    /// Bitmaps.
    Bitmap,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Hashes.
    Hash,
    /// Sorted sets.
    SortedSet,
    /// Streams.
    Stream,
    /// JSON documents.
    Json,
    /// Bloom filters.
    Bloom,
    /// Search.
    Search,
    /// HyperLogLog.
    HyperLogLog,
    /// Geospatial indexes.
    Geo,
    /// Pub/sub.
    PubSub,
    /// Transactions.
    Transactions,
    /// Scripts and functions.
    Scripting,
    /// Keys of any type.
    Generic,
    /// The connection.
    Connection,
    /// The server.
    Server,
    /// The cluster.
    Cluster,
}

impl Group {
    /// The group's name in COMMAND DOCS.
    pub const fn name(self) -> &'static str {
        match self {
            Group::String => "string",
            Group::Bitmap => "bitmap",
            Group::List => "list",
            Group::Set => "set",
            Group::Hash => "hash",
            Group::SortedSet => "sorted-set",
            Group::Stream => "stream",
            Group::Json => "json",
            Group::Bloom => "bf",
            Group::Search => "search",
            Group::HyperLogLog => "hyperloglog",
            Group::Geo => "geo",
            Group::PubSub => "pubsub",
            Group::Transactions => "transactions",
            Group::Scripting => "scripting",
            Group::Generic => "generic",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Cluster => "cluster",
        }
    }
}

/// Declares a bit-flag type with named flags.
macro_rules! bits {
    ($(#[$doc:meta])* $set:ident { $($(#[$bit_doc:meta])* $bit:ident = $number:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $set(u32);

        impl $set {
            /// The empty set.
            pub const NONE: Self = Self(0);
            $($(#[$bit_doc])* pub const $bit: Self = Self(1 << $number);)*
            const NAMES: &[(Self, &str)] = &[$((Self::$bit, $name),)*];

            /// The union of both sets.
            pub const fn with(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            /// True if all flags of `other` are set.
            pub const fn has(self, other: Self) -> bool {
                self.0 & other.0 == other.0
            }

            /// The names of the set flags, as in COMMAND INFO.
            pub fn names(self) -> impl Iterator<Item = &'static str> + Clone {
                Self::NAMES.iter().filter(move |(bit, _)| self.has(*bit)).map(|(_, name)| *name)
            }
        }
    };
}

bits! {
    /// The command flags of COMMAND INFO, in its order.
    Flags {
        /// May change data: logged and replicated.
        WRITE = 0 "write",
        /// Only reads data: served without a log entry.
        READONLY = 1 "readonly",
        /// Rejected while memory is full.
        DENYOOM = 2 "denyoom",
        /// An administrative command.
        ADMIN = 3 "admin",
        /// A pub/sub command.
        PUBSUB = 4 "pubsub",
        /// Not allowed in scripts.
        NOSCRIPT = 5 "noscript",
        /// May block the client.
        BLOCKING = 6 "blocking",
        /// Allowed while loading.
        LOADING = 7 "loading",
        /// Allowed while the data may be stale.
        STALE = 8 "stale",
        /// Not shown to MONITOR.
        SKIP_MONITOR = 9 "skip_monitor",
        /// Not recorded in the slow log.
        SKIP_SLOWLOG = 10 "skip_slowlog",
        /// Implies ASKING for cluster clients.
        ASKING = 11 "asking",
        /// Takes constant or logarithmic time.
        FAST = 12 "fast",
        /// Allowed before authentication.
        NO_AUTH = 13 "no_auth",
        /// May have effects that need replication, though it isn't a write command.
        MAY_REPLICATE = 14 "may_replicate",
        /// Has key specs, but may be called without keys.
        NO_MANDATORY_KEYS = 19 "no_mandatory_keys",
        /// Not allowed during asynchronous loading.
        NO_ASYNC_LOADING = 15 "no_async_loading",
        /// Not allowed inside MULTI.
        NO_MULTI = 16 "no_multi",
        /// The key positions depend on the arguments.
        MOVABLEKEYS = 17 "movablekeys",
        /// Allowed while a long-running script is busy.
        ALLOW_BUSY = 18 "allow_busy",
    }
}

bits! {
    /// The ACL categories that can't be derived from the flags and the group.
    Categories {
        /// Works on all or many keys, or administers them.
        KEYSPACE = 0 "@keyspace",
        /// Should be used with care.
        DANGEROUS = 1 "@dangerous",
        /// About the connection itself.
        CONNECTION = 2 "@connection",
        /// Works on sets, among other types.
        SET = 3 "@set",
        /// Works on sorted sets, among other types.
        SORTED_SET = 4 "@sortedset",
        /// Works on lists, among other types.
        LIST = 5 "@list",
        /// Administrative, though the command lacks the `ADMIN` flag.
        ADMIN = 6 "@admin",
    }
}

bits! {
    /// How a command accesses the keys of one [`KeySpec`].
    KeyFlags {
        /// Reads the key.
        RO = 0 "RO",
        /// Reads and writes the key.
        RW = 1 "RW",
        /// Overwrites the key without reading it.
        OW = 2 "OW",
        /// Removes the key.
        RM = 3 "RM",
        /// The value reaches the client or another key.
        ACCESS = 4 "access",
        /// The value changes.
        UPDATE = 5 "update",
        /// Data is added.
        INSERT = 6 "insert",
        /// Data is removed.
        DELETE = 7 "delete",
        /// The argument is not a key, but is hashed like one.
        NOT_KEY = 8 "not_key",
        /// There may be keys that the specs don't find.
        INCOMPLETE = 9 "incomplete",
        /// The flags depend on the options.
        VARIABLE_FLAGS = 10 "variable_flags",
    }
}

/// Where the search for keys begins (`begin_search` in Redis).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// At this argument index.
    Index(usize),
    /// After a keyword.
    Keyword {
        /// The keyword, in upper case.
        keyword: &'static str,
        /// The argument index at which the search for the keyword starts.
        from: usize,
    },
    /// Not expressible as a key spec: only the command's own code finds the keys, if at all.
    Unknown,
}

/// Which arguments are keys, relative to the `Begin` position (`find_keys` in Redis).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Find {
    /// Every `step`th argument up to `last`.
    Range {
        /// The offset of the last possible key. If negative, it counts from the end of the arguments.
        last: i32,
        /// The distance between keys.
        step: usize,
        /// If above 1, only the first `1/limit` of the remaining arguments are keys.
        limit: usize,
    },
    /// An argument gives the number of keys.
    Count {
        /// The offset of that argument.
        count: usize,
        /// The offset of the first key.
        first: usize,
        /// The distance between keys.
        step: usize,
    },
}

/// A Redis key spec: which arguments are keys, and how they are accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    /// How the keys are accessed.
    pub flags: KeyFlags,
    /// Where the search begins.
    pub begin: Begin,
    /// Which arguments are keys from there.
    pub find: Find,
}

/// A key in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRef {
    /// The key's argument index.
    pub index: usize,
    /// How the key is accessed.
    pub flags: KeyFlags,
}

/// A request's keys. The keys of most commands fit on the stack.
pub type Keys<'a> = SmallVec<&'a [u8], 4>;

/// The metadata and handler of a command or subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The command's id in the log.
    pub id: CommandId,
    /// The command's lower-case name; `container|name` for a subcommand.
    pub name: &'static str,
    /// The number of arguments, including the name. If negative, the minimum number.
    pub arity: i32,
    /// The command's flags, as in COMMAND INFO.
    pub flags: Flags,
    /// The key specs, which say which arguments are keys.
    pub keys: &'static [KeySpec],
    /// The ACL categories that don't follow from the command's flags and group.
    pub categories: Categories,
    /// The command's group.
    pub group: Group,
    /// The Redis version that introduced the command.
    pub since: &'static str,

    /// The command's time complexity.
    pub complexity: &'static str,
    /// A one-sentence description.
    pub summary: &'static str,
    /// Redis's command tips, for proxies and clients.
    pub tips: &'static [&'static str],
    /// Where the command is executed.
    pub scope: Scope,
    /// The command's handler, if a shard executes the command.
    pub execute: Option<Execute>,
    /// The command's subcommands, if it has any.
    pub subcommands: &'static [Spec],
}

impl Spec {
    /// A spec without flags, keys or handler. The builder methods below add them.
    pub(crate) const fn new(id: u16, name: &'static str, arity: i32, group: Group, scope: Scope) -> Self {
        Self {
            id: CommandId(id),
            name,
            arity,
            flags: Flags::NONE,
            keys: &[],
            categories: Categories::NONE,
            group,
            since: "1.0.0",
            complexity: "O(1)",
            summary: "",
            tips: &[],
            scope,
            execute: None,
            subcommands: &[],
        }
    }

    /// Sets the scope to `Scope::Node`.
    pub(crate) const fn at_node(mut self) -> Self {
        self.scope = Scope::Node;
        self
    }

    pub(crate) const fn flags(mut self, flags: &[Flags]) -> Self {
        let mut at = 0;
        while at < flags.len() {
            self.flags = self.flags.with(flags[at]);
            at += 1;
        }
        self
    }

    pub(crate) const fn category(mut self, category: Categories) -> Self {
        self.categories = self.categories.with(category);
        self
    }

    pub(crate) const fn keys_at(mut self, keys: &'static [KeySpec]) -> Self {
        self.keys = keys;
        self
    }

    pub(crate) const fn docs(
        mut self,
        since: &'static str,
        complexity: &'static str,
        summary: &'static str,
    ) -> Self {
        self.since = since;
        self.complexity = complexity;
        self.summary = summary;
        self
    }

    pub(crate) const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    pub(crate) const fn handler(mut self, execute: Execute) -> Self {
        self.execute = Some(execute);
        self
    }

    pub(crate) const fn with_subcommands(mut self, subcommands: &'static [Spec]) -> Self {
        self.subcommands = subcommands;
        self
    }

    /// The name of a subcommand without its container's name, such as `list` for `client|list`.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, name)| name)
    }

    /// The id of the top-level command: a subcommand's container, and otherwise the command itself.
    #[inline]
    pub fn container(&self) -> CommandId {
        crate::table::container_of(self.id)
    }

    /// True for PUBLISH and SPUBLISH.
    #[inline]
    pub fn is_publish(&self) -> bool {
        matches!(self.id, id::PUBLISH | id::SPUBLISH)
    }

    /// True for RESTORE and RESTORE-ASKING.
    #[inline]
    pub fn is_restore(&self) -> bool {
        matches!(self.id, id::RESTORE | id::RESTORE_ASKING)
    }

    /// Whether the command may change data, and so is logged and replicated.
    #[inline]
    pub const fn is_write(&self) -> bool {
        self.flags.has(Flags::WRITE)
    }

    /// Whether the command reads data and changes nothing.
    #[inline]
    pub const fn is_readonly(&self) -> bool {
        self.flags.has(Flags::READONLY)
    }

    /// True if the command's reads count as key accesses for LRU and LFU. Reads of metadata don't.
    pub fn touches_on_read(&self) -> bool {
        self.is_readonly()
            && !matches!(
                self.id,
                id::EXISTS
                    | id::TYPE
                    | id::TTL
                    | id::PTTL
                    | id::EXPIRETIME
                    | id::PEXPIRETIME
                    | id::OBJECT_ENCODING
                    | id::OBJECT_FREQ
                    | id::OBJECT_IDLETIME
                    | id::OBJECT_REFCOUNT
                    | id::OBJECT_REVISION
                    | id::MEMORY_USAGE
                    | id::WATCH
                    | id::TOUCH
            )
    }

    /// True if `argc` arguments, including the name, satisfy the arity.
    #[inline]
    pub const fn accepts_argc(&self, argc: usize) -> bool {
        if self.arity >= 0 { argc == self.arity as usize } else { argc >= self.arity.unsigned_abs() as usize }
    }

    /// Whether a request may have more than one key.
    #[inline]
    pub const fn may_name_several_keys(&self) -> bool {
        match self.keys {
            [] => false,
            [only] => !matches!(only.find, Find::Range { last: 0, .. }),
            _ => true,
        }
    }

    /// The keys in `args`, which start with the command's name. A malformed request (such as a non-numeric
    /// numkeys) yields no keys, and its handler rejects it.
    #[inline]
    pub fn keys<'a>(&self, args: &[&'a [u8]]) -> Keys<'a> {
        let mut keys = Keys::new();
        self.visit_keys(args, |key| keys.push(args[key.index]));
        keys
    }

    /// Fast path for the common case: the key of a command whose only key is always its first argument.
    /// `None` for other commands.
    #[inline]
    pub fn only_key<'a>(&self, args: &[&'a [u8]]) -> Option<&'a [u8]> {
        let [KeySpec { begin: Begin::Index(1), find: Find::Range { last: 0, .. }, flags, .. }] = self.keys
        else {
            return None;
        };
        args.get(1).copied().filter(|_| !flags.has(KeyFlags::NOT_KEY) && !self.flags.has(Flags::MOVABLEKEYS))
    }

    /// The key positions in `args`, each with its access flags. Variable flags are resolved from this
    /// request's options.
    pub fn key_refs(&self, args: &[&[u8]]) -> SmallVec<KeyRef, 4> {
        let mut refs = SmallVec::new();
        self.visit_keys(args, |key| {
            let flags = if key.flags.has(KeyFlags::VARIABLE_FLAGS) {
                self.variable_flags(args, key.flags)
            } else {
                key.flags
            };
            refs.push(KeyRef { flags, ..key });
        });
        refs
    }

    fn variable_flags(&self, args: &[&[u8]], flags: KeyFlags) -> KeyFlags {
        let changed = KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE);
        match self.id {
            id::SET if args.iter().skip(3).any(|arg| args::is(arg, "get") || Comparison::is_named(arg)) => {
                changed
            }
            id::SET => KeyFlags::OW.with(KeyFlags::UPDATE),
            id::BITFIELD if crate::families::bitfields::is_read_only(args) => {
                KeyFlags::RO.with(KeyFlags::ACCESS)
            }
            id::BITFIELD => changed,
            _ => flags,
        }
    }

    /// The destination database of COPY … DB or MOVE, which the gateway resolves into
    /// [`Context::target`](crate::Context::target).
    pub fn target(&self, args: &[&[u8]]) -> Result<Option<DatabaseIndex>, Error> {
        match self.id {
            id::MOVE => args::database_index(args[2]).map(Some),
            id::COPY => crate::families::generic::copy_options(args).map(|options| options.database),
            _ => Ok(None),
        }
    }

    /// The arguments with which to retry a command that has just blocked on `db`, or `None` to retry with
    /// `args` unchanged.
    ///
    /// They differ if `args` refer to the current state (`$` in XREAD), which must keep the meaning that it
    /// had when the wait began.
    pub fn blocking_args(&self, db: &dyn Database, args: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
        match self.id {
            id::XREAD => crate::families::streams::blocking_args(db, args),
            _ => None,
        }
    }

    /// The patterns by which SORT reads external keys. The command substitutes each element for their `*`.
    pub fn key_patterns<'a>(&self, args: &[&'a [u8]]) -> Keys<'a> {
        if self.flags.has(Flags::MOVABLEKEYS) && matches!(self.id, id::SORT | id::SORT_RO) {
            return crate::families::sort::patterns(args);
        }
        Keys::new()
    }

    /// The option by which this request reads keys that it doesn't name. Only a user who may read all keys
    /// may use such an option.
    pub fn external_key_option(&self, args: &[&[u8]]) -> Option<&'static str> {
        if matches!(self.id, id::SORT | id::SORT_RO) {
            return crate::families::sort::external_key_option(args);
        }
        None
    }

    fn visit_keys(&self, args: &[&[u8]], mut visit: impl FnMut(KeyRef)) {
        if self.flags.has(Flags::MOVABLEKEYS)
            && self.id == id::MIGRATE
            && let Some(first) = self.keys.first()
        {
            return crate::families::migrate::keys(args)
                .for_each(|index| visit(KeyRef { index, flags: first.flags }));
        }
        for spec in self.keys {
            if spec.flags.has(KeyFlags::NOT_KEY) {
                continue;
            }
            spec.visit(args, &mut visit);
        }
        if self.flags.has(Flags::MOVABLEKEYS)
            && self.id == id::SORT
            && let (Some(index), Some(stored)) =
                (crate::families::sort::store_key_index(args), self.keys.last())
        {
            visit(KeyRef { index, flags: stored.flags });
        }
    }
}

impl KeySpec {
    /// True if the spec has a numkeys argument, and that is invalid, too large or less than `least`.
    pub(crate) fn is_malformed(&self, args: &[&[u8]], least: usize) -> bool {
        let (Begin::Index(begin), Find::Count { count, first, .. }) = (self.begin, self.find) else {
            return false;
        };
        let remaining = args.len().saturating_sub(begin + first);
        let count = args.get(begin + count).and_then(|arg| resp::number::parse_integer(arg));
        !count
            .and_then(|count| usize::try_from(count).ok())
            .is_some_and(|count| (least..=remaining).contains(&count))
    }

    fn visit(&self, args: &[&[u8]], visit: &mut impl FnMut(KeyRef)) {
        let begin = match self.begin {
            Begin::Index(index) => index,
            Begin::Keyword { keyword, from } => {
                let found =
                    args.iter().skip(from).position(|arg| arg.eq_ignore_ascii_case(keyword.as_bytes()));
                let Some(found) = found else { return };
                from + found + 1
            }
            Begin::Unknown => return,
        };
        let (first, end, step) = match self.find {
            Find::Range { last, step, limit } => {
                let end = if last >= 0 {
                    begin + last as usize + 1
                } else if limit > 1 {
                    begin + args.len().saturating_sub(begin) / limit
                } else {
                    (args.len() + 1).saturating_sub(last.unsigned_abs() as usize)
                };
                (begin, end, step)
            }
            Find::Count { count, first, step } => {
                let Some(count) = args.get(begin + count).and_then(|arg| resp::number::parse_integer(arg))
                else {
                    return;
                };
                let remaining = args.len().saturating_sub(begin + first);
                let Some(count) = usize::try_from(count).ok().filter(|count| *count <= remaining) else {
                    return;
                };
                (begin + first, begin + first + count * step, step)
            }
        };
        let mut index = first;
        while index < end.min(args.len()) {
            visit(KeyRef { index, flags: self.flags });
            index += step;
        }
    }
}

/// Declares the key specs of a command whose only key is its first argument.
macro_rules! first_key {
    ($name:ident, $($flag:ident)|+) => {
        pub(crate) const $name: &[KeySpec] = &[at(1, 0, 1, &[$(KeyFlags::$flag),+])];
    };
}

/// Keys starting at argument `index`, with `last` and `step` as in [`Find::Range`].
pub(crate) const fn at(index: usize, last: i32, step: usize, flags: &[KeyFlags]) -> KeySpec {
    let mut all = KeyFlags::NONE;
    let mut next = 0;
    while next < flags.len() {
        all = all.with(flags[next]);
        next += 1;
    }
    KeySpec { flags: all, begin: Begin::Index(index), find: Find::Range { last, step, limit: 0 } }
}

/// The argument at `index` is the number of keys that follow, `step` arguments apart.
pub(crate) const fn counted(index: usize, step: usize, flags: &[KeyFlags]) -> KeySpec {
    let find = Find::Count { count: 0, first: 1, step };
    KeySpec { find, ..at(index, 0, 1, flags) }
}

first_key!(KEY_READ, RO | ACCESS);
first_key!(KEY_INSPECTED, RO);
first_key!(KEY_REPLACED, OW | UPDATE);
first_key!(KEY_CREATED, OW | INSERT);
first_key!(KEY_READ_AND_CHANGED, RW | ACCESS | UPDATE);
first_key!(KEY_READ_AND_REMOVED, RW | ACCESS | DELETE);
first_key!(KEY_UPDATED, RW | UPDATE);
first_key!(KEY_ADDED_TO, RW | INSERT);
first_key!(KEY_REMOVED_FROM, RW | DELETE);
