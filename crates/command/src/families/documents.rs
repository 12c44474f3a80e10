//! JSON documents: the `JSON.*` commands of Redis 8.
//!
//! With a `$` path, a command replies with one result for each match, which is null if the match has another
//! type. With a legacy path it replies with a single result, or with an error if there is none.

use crate::Dialect;
use crate::error::Error;
use crate::execute::Context;
use crate::id;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::database::{Database, Document};
use json::BadJson;
use json::path::{Alphabet, BadPath, Path};

/// Commands on arrays.
mod arrays;
/// Collects the edits of a write, and checks the limits.
mod plan;
/// Commands that only read.
mod read;
/// Commands on numbers, booleans and strings.
mod scalars;
/// Commands that set and delete values of any type.
mod write;

const READS: &[F] = &[F::READONLY];
const SHRINKS: &[F] = &[F::WRITE];
const GROWS: &[F] = &[F::WRITE, F::DENYOOM];

const fn document(id: u16, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    let complexity = "O(N) for the N values that the path visits, or that are added, removed or returned";
    Spec::new(id, name, arity, Group::Json, Scope::Keys).docs("8.0.0", complexity, summary)
}

pub(crate) const SPECS: &[Spec] = &[
    document(740, "json.get", -2, "Returns the values at paths, as JSON text.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(read::get),
    document(741, "json.set", -4, "Sets the values at a path, or adds a member there.")
        .flags(GROWS)
        .keys_at(spec::KEY_UPDATED)
        .handler(write::set),
    document(742, "json.mset", -4, "Sets values in several documents, all or none.")
        .flags(GROWS)
        .keys_at(&[spec::at(1, -1, 3, &[K::RW, K::UPDATE])])
        .handler(write::mset),
    document(743, "json.mget", -3, "Returns the values at one path in several documents.")
        .flags(READS)
        .keys_at(&[spec::at(1, -2, 1, &[K::RO, K::ACCESS])])
        .handler(read::mget),
    document(744, "json.merge", -4, "Applies a merge patch (RFC 7396) to the values at a path.")
        .flags(GROWS)
        .keys_at(spec::KEY_UPDATED)
        .handler(write::merge),
    document(745, "json.del", -2, "Deletes the values at a path.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_REMOVED_FROM)
        .handler(write::delete),
    document(746, "json.forget", -2, "Deletes the values at a path, like JSON.DEL.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_REMOVED_FROM)
        .handler(write::delete),
    document(747, "json.clear", -2, "Empties the arrays and objects at a path, and zeroes the numbers.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_REMOVED_FROM)
        .handler(write::clear),
    document(748, "json.type", -2, "Returns the types of the values at a path.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(read::types),
    document(749, "json.numincrby", 4, "Adds to the numbers at a path.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .handler(scalars::increment),
    document(750, "json.nummultby", 4, "Multiplies the numbers at a path.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .handler(scalars::multiply),
    document(751, "json.numpowby", 4, "Raises the numbers at a path to a power.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .handler(scalars::power),
    document(752, "json.toggle", 3, "Negates the booleans at a path.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .handler(scalars::toggle),
    document(753, "json.strappend", -3, "Appends to the strings at a path.")
        .flags(GROWS)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(scalars::append),
    document(754, "json.strlen", -2, "Returns the lengths of the strings at a path, in bytes.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(read::string_lengths),
    document(755, "json.arrappend", -4, "Appends elements to the arrays at a path.")
        .flags(GROWS)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(arrays::append),
    document(756, "json.arrindex", -4, "Finds a value in the arrays at a path.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(arrays::index),
    document(757, "json.arrinsert", -5, "Inserts elements into the arrays at a path.")
        .flags(GROWS)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(arrays::insert),
    document(758, "json.arrlen", -2, "Returns the lengths of the arrays at a path.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(read::array_lengths),
    document(759, "json.arrpop", -2, "Removes and returns an element of each array at a path.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .handler(arrays::pop),
    document(760, "json.arrtrim", 5, "Cuts the arrays at a path down to a range.")
        .flags(SHRINKS)
        .keys_at(spec::KEY_REMOVED_FROM)
        .handler(arrays::trim),
    document(761, "json.objkeys", -2, "Returns the names in the objects at a path.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(read::names),
    document(762, "json.objlen", -2, "Returns the numbers of members of the objects at a path.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(read::object_lengths),
    document(763, "json.resp", -2, "Returns the values at a path, as nested arrays.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(read::resp),
    document(764, "json.debug", -2, "Inspects documents.").at_node().with_subcommands(&[
        document(765, "json.debug|memory", -3, "Returns the memory that the values at a path take.")
            .flags(READS)
            .keys_at(&[spec::at(2, 0, 1, &[K::RO])])
            .handler(read::memory),
        document(766, "json.debug|help", 2, "Lists the subcommands.")
            .flags(&[F::LOADING, F::STALE])
            .at_node(),
    ]),
];

const NO_KEY: Error = Error::Other("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: Error = Error::Other("ERR Path does not exist");

impl From<BadJson> for Error {
    fn from(error: BadJson) -> Self {
        match error {
            BadJson::Overdraft(overdraft) => overdraft.into(),
            error => Error::Formatted(format!("ERR {error}").into()),
        }
    }
}

impl From<BadPath> for Error {
    fn from(error: BadPath) -> Self {
        match error {
            BadPath::Overdraft(overdraft) => overdraft.into(),
            error => Error::Formatted(format!("ERR {error}").into()),
        }
    }
}

/// The error for a legacy path without a match of the right type.
fn no_path_or(what: &str) -> Error {
    Error::Formatted(format!("ERR Path does not exist or {what}").into())
}

/// The error for a value of the wrong type.
fn expected(what: &str) -> Error {
    Error::Formatted(format!("WRONGTYPE wrong type of path value - expected {what}").into())
}

/// Parses the path in argument `index`. Without that argument, the path is the legacy root `.`.
fn path_at(c: &Context<'_>, index: usize) -> Result<Path, Error> {
    parse_path(c, c.args.get(index).copied().unwrap_or(b"."))
}

/// Parses a path. The command's dialect decides whether regular expressions in the path know Unicode.
fn parse_path(c: &Context<'_>, text: &[u8]) -> Result<Path, Error> {
    let alphabet = if c.has(Dialect::UnicodePatterns) { Alphabet::Unicode } else { Alphabet::Ascii };
    Ok(Path::parse(text, alphabet)?)
}

fn existing<'a>(db: &'a dyn Database, key: &[u8]) -> Result<&'a dyn Document, Error> {
    db.document(key)?.ok_or(NO_KEY)
}

/// The arguments that may be paths, in a request for the key at `index`.
fn paths_of<'a>(spec: &Spec, args: &'a [&'a [u8]], index: usize) -> &'a [&'a [u8]] {
    let paths = match spec.id {
        id::JSON_GET => args.get(2..),
        id::JSON_MGET => args.get(args.len() - 1..),
        id::JSON_STRAPPEND if args.len() == 3 => None,
        _ => args.get(index + 1..index + 2),
    };
    paths.filter(|paths| !paths.is_empty()).unwrap_or(&[b"."])
}

/// About how many bytes of documents and arguments a request would visit.
pub(crate) fn walked_bytes(spec: &Spec, args: &[&[u8]], db: &dyn Database) -> u64 {
    /// A document up to this size isn't estimated, because parsing its paths twice would cost too much.
    const SMALL_BYTES_MAX: u64 = 16 << 10;
    let visits_matches = matches!(
        spec.id,
        id::JSON_GET | id::JSON_MGET | id::JSON_RESP | id::JSON_OBJKEYS | id::JSON_ARRINDEX
    );
    let of_path = |document: &dyn Document, path: &[u8]| match Path::parse(path, Alphabet::Unicode) {
        Ok(path) if !path.is_singular() => document.size(),
        Ok(path) if visits_matches => {
            path.select(document).iter().flatten().map(|found| found.node.size()).sum()
        }
        _ => 0,
    };
    let of_key = |index: usize| match db.document(args[index]) {
        Ok(Some(document)) if document.size() > SMALL_BYTES_MAX => {
            paths_of(spec, args, index).iter().map(|path| of_path(document, path)).sum()
        }
        _ => 0,
    };
    let of_args = args.iter().map(|arg| arg.len() as u64).sum::<u64>();
    of_args + spec.key_refs(args).iter().map(|key| of_key(key.index)).sum::<u64>()
}
