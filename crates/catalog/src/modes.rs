//! Decides which commands an available database rejects.
//!
//! During a partition, both sides accept writes and converge afterwards. So a command is rejected up front,
//! with a reason, if its guarantee could hold on only one side.

use crate::state::databases::is_available;
use base::DatabaseId;
use command::spec::Group;
use command::{Flags, Spec, id};

/// The error for moving data between modes, whose guarantees differ.
pub const CROSS_MODE: &str = "ERR the other database is of another mode, and nothing moves between modes: their guarantees differ. Read them there and write them here";

/// The error for moving or copying a key to another available database.
pub const CROSS_AVAILABLE: &str = "ERR nothing is copied or moved between available databases: concurrent changes could end up in both or in neither. Read it there and write it here";

/// The error for renaming or copying a counter.
pub const COUNTER_MOVE: &str = "ERR a number that was added to can't be renamed or copied in an available database: concurrent increments would be lost or counted twice. Use a consistent database for it";

/// The reason why an available database rejects a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// SETNX and similar commands, which only one client may win.
    SetIfAbsent,
    /// Compare and set.
    CompareAndSet,
    /// INCREX with a bound.
    Bound,
    /// WATCH.
    Watch,
    /// Lists.
    List,
    /// Streams.
    Stream,
    /// JSON documents.
    Document,
    /// Bloom filters.
    Filter,
    /// A dump of a document or a filter.
    ModuleValue,
    /// Search indexes.
    Search,
    /// SPOP and similar commands, which must hand an element to only one client.
    Pop,
    /// Blocking commands.
    Blocking,
    /// RENAME and COPY in a script.
    MoveInScript,
    /// OBJECT REVISION.
    Revision,
}

impl Reason {
    const fn text(self) -> &'static str {
        match self {
            Reason::SetIfAbsent => {
                "it could succeed on both sides of a network partition, so a lock could be held twice"
            }
            Reason::CompareAndSet => "the compared value may already have changed on another node",
            Reason::Bound => "increments on several nodes could exceed the bound together",
            Reason::Watch => "a watched key may change on another node without being seen here",
            Reason::List => "a list has one order, and partitioned nodes would each make their own",
            Reason::Stream => {
                "a stream has one order and each entry one reader, which partitioned nodes can't agree on"
            }
            Reason::Document => {
                "partitioned nodes could change a value and replace its parent, and one change would be lost"
            }
            Reason::Filter => {
                "partitioned nodes could both call an item new, and their filters would scale differently"
            }
            Reason::ModuleValue => "concurrent changes of a JSON document or a Bloom filter can't be merged",
            Reason::Search => {
                "a search promises every acknowledged write, and another node may have some that this one lacks"
            }
            Reason::Pop => "partitioned nodes could return the same element twice",
            Reason::MoveInScript => "a script can't know whether the key is incremented concurrently",
            Reason::Revision => "every node counts its own changes, so revisions can't be compared",
            Reason::Blocking => {
                "a blocked client could get an element that another node gives to another client"
            }
        }
    }
}

/// The error for the client if the database rejects this command.
#[inline]
pub fn rejection(database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<String> {
    if !is_available(database) {
        return None;
    }
    reason(spec, args).map(|reason| error_text(spec, reason))
}

/// The error for the client if the database rejects a command that runs in a workspace: in a script or across
/// groups. This is `rejection`, extended by RENAME, COPY and MOVE.
pub fn workspace_rejection(database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<String> {
    if is_available(database) && matches!(spec.id, id::RENAME | id::COPY | id::MOVE) {
        return Some(error_text(spec, Reason::MoveInScript));
    }
    rejection(database, spec, args)
}

fn error_text(spec: &Spec, reason: Reason) -> String {
    let name = spec.name.to_ascii_uppercase().replace('|', " ");
    format!(
        "ERR {name} isn't possible in an available database like this: {}. Use a consistent database for it",
        reason.text()
    )
}

/// The reason why available databases reject a command, if they do.
pub(crate) fn reason(spec: &Spec, args: &[&[u8]]) -> Option<Reason> {
    let is = |arg: &[u8], option: &str| arg.eq_ignore_ascii_case(option.as_bytes());
    // Search only the option positions: data arguments may spell an option too.
    let options = match spec.id {
        id::SET => args.get(3..),
        id::DELEX | id::INCREX | id::SORT => args.get(2..),
        id::HSETEX => args.get(2..).map(|rest| {
            let end = rest.iter().position(|arg| is(arg, "fields")).unwrap_or(rest.len());
            &rest[..end]
        }),
        id::MSETEX => {
            let pairs = args.get(1).and_then(|count| std::str::from_utf8(count).ok()?.parse::<usize>().ok());
            pairs.and_then(|pairs| args.get(pairs.saturating_mul(2).saturating_add(2)..))
        }
        _ => None,
    };
    let has = |wanted: &[&str]| {
        options.unwrap_or_default().iter().any(|arg| wanted.iter().any(|option| is(arg, option)))
    };
    match spec.id {
        id::SETNX | id::MSETNX | id::HSETNX | id::RENAMENX => Some(Reason::SetIfAbsent),
        id::SET | id::MSETEX if has(&["nx"]) => Some(Reason::SetIfAbsent),
        id::HSETEX if has(&["fnx"]) => Some(Reason::SetIfAbsent),
        id::SET | id::DELEX if has(&["ifeq", "ifne", "ifdeq", "ifdne"]) => Some(Reason::CompareAndSet),
        id::DELIFEQ => Some(Reason::CompareAndSet),
        id::INCREX if has(&["lbound", "ubound"]) => Some(Reason::Bound),
        id::WATCH => Some(Reason::Watch),
        id::OBJECT_REVISION => Some(Reason::Revision),
        id::RESTORE => args.get(3).and_then(|dump| dump_reason(dump)),
        // SORT stores a list.
        id::SORT if has(&["store"]) => Some(Reason::List),
        id::SPOP | id::ZPOPMIN | id::ZPOPMAX | id::ZMPOP | id::GETDEL | id::HGETDEL => Some(Reason::Pop),
        _ if spec.flags.has(Flags::BLOCKING) && spec.group != Group::Stream => Some(Reason::Blocking),
        _ if spec.group == Group::List => Some(Reason::List),
        _ if spec.group == Group::Stream => Some(Reason::Stream),
        _ if spec.group == Group::Json => Some(Reason::Document),
        _ if spec.group == Group::Bloom => Some(Reason::Filter),
        _ if spec.group == Group::Search => Some(Reason::Search),
        _ => None,
    }
}

/// The reason why available databases reject a payload of DUMP, whose first byte is its RDB type.
fn dump_reason(dump: &[u8]) -> Option<Reason> {
    const LIST_TYPES: [u8; 4] = [1, 10, 14, 18];
    const STREAM_TYPES: [u8; 5] = [15, 19, 21, 26, 27];
    const MODULE_TYPE: u8 = 7;
    match *dump.first()? {
        kind if LIST_TYPES.contains(&kind) => Some(Reason::List),
        kind if STREAM_TYPES.contains(&kind) => Some(Reason::Stream),
        MODULE_TYPE => Some(Reason::ModuleValue),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Reason, reason};

    fn reason_of(request: &str) -> Option<Reason> {
        let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        reason(command::resolve(&args).expect(request), &args)
    }

    #[test]
    fn unsafe_commands_are_rejected_with_a_reason() {
        for (request, expected) in [
            ("SETNX k v", Reason::SetIfAbsent),
            ("SET k v nx", Reason::SetIfAbsent),
            ("SET k v PX 100 NX", Reason::SetIfAbsent),
            ("MSETNX a 1", Reason::SetIfAbsent),
            ("MSETEX 1 a 1 EX 5 NX", Reason::SetIfAbsent),
            ("HSETEX h FNX FIELDS 1 f v", Reason::SetIfAbsent),
            ("SET k v IFEQ w", Reason::CompareAndSet),
            ("DELEX k IFEQ w", Reason::CompareAndSet),
            ("WATCH k", Reason::Watch),
            ("OBJECT REVISION k", Reason::Revision),
            ("LPUSH l a", Reason::List),
            ("LLEN l", Reason::List),
            ("SORT s STORE l", Reason::List),
            ("BLPOP l 0", Reason::Blocking),
            ("BZPOPMIN z 0", Reason::Blocking),
            ("XADD s * f v", Reason::Stream),
            ("XREAD BLOCK 0 STREAMS s 0", Reason::Stream),
            ("JSON.SET d $ 1", Reason::Document),
            ("BF.ADD f a", Reason::Filter),
            ("SPOP s", Reason::Pop),
            ("ZPOPMIN z", Reason::Pop),
            ("GETDEL k", Reason::Pop),
        ] {
            assert_eq!(reason_of(request), Some(expected), "{request}");
        }
    }

    #[test]
    fn safe_commands_are_allowed() {
        for request in [
            "SET nx nx",
            "MSETEX 1 nx nx",
            "HSETEX h EX 5 FIELDS 1 fnx fnx",
            "SET k v XX",
            "INCR k",
            "APPEND k v",
            "HSET h f v",
            "HINCRBY h f 1",
            "SADD s a",
            "SREM s a",
            "ZADD z 1 a",
            "ZINCRBY z 1 a",
            "PFADD h a",
            "DEL k",
            "EXPIRE k 10",
            "SCAN 0",
            "FLUSHDB",
            "SORT s",
        ] {
            assert_eq!(reason_of(request), None, "{request}");
        }
    }
}
