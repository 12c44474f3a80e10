//! The command table, built at compile time. `resolve` finds a request's command and checks its arity,
//! `lookup` finds a command by name, and `by_id` by the id stored in the log.

use crate::error::Error;
use crate::families::{FAMILIES, FAMILY_COUNTS};
use crate::spec::{CommandId, Group, Scope, Spec};

/// How many commands there are, subcommands not counted.
pub const COUNT: usize = {
    let mut count = 0;
    let mut family = 0;
    while family < FAMILY_COUNTS.len() {
        count += FAMILY_COUNTS[family];
        family += 1;
    }
    count
};

/// All commands. Subcommands are nested in their containers.
pub static COMMANDS: [Spec; COUNT] = {
    let mut all = [Spec::new(0, "", 0, Group::Server, Scope::Node); COUNT];
    let mut next = 0;
    let mut family = 0;
    while family < FAMILIES.len() {
        let mut at = 0;
        while at < FAMILIES[family].len() {
            all[next] = FAMILIES[family][at];
            next += 1;
            at += 1;
        }
        family += 1;
    }
    all
};

/// A power of two, several times [`COUNT`], so that most probes end at once.
const BUCKETS: usize = 1024;
/// Marks an unused table entry.
const EMPTY: u16 = u16::MAX;
/// The exclusive upper bound of command ids.
pub const IDS: usize = 1024;

/// An open-addressing table, keyed by [`hash`], of indexes into [`COMMANDS`].
static BY_NAME: [u16; BUCKETS] = {
    assert!(COUNT * 2 < BUCKETS, "the name table has become too full");
    let mut buckets = [EMPTY; BUCKETS];
    let mut at = 0;
    while at < COUNT {
        let mut bucket = hash(COMMANDS[at].name.as_bytes());
        while buckets[bucket] != EMPTY {
            bucket = (bucket + 1) % BUCKETS;
        }
        buckets[bucket] = at as u16;
        at += 1;
    }
    buckets
};

/// By id: the index into [`COMMANDS`] and, for a subcommand, the index among its siblings.
static BY_ID: [(u16, u16); IDS] = {
    let mut ids = [(EMPTY, EMPTY); IDS];
    let mut at = 0;
    while at < COUNT {
        let spec = &COMMANDS[at];
        assert!(ids[spec.id.0 as usize].0 == EMPTY, "two commands have one id");
        ids[spec.id.0 as usize] = (at as u16, EMPTY);
        let mut child = 0;
        while child < spec.subcommands.len() {
            let id = spec.subcommands[child].id.0 as usize;
            assert!(ids[id].0 == EMPTY, "two commands have one id");
            ids[id] = (at as u16, child as u16);
            child += 1;
        }
        at += 1;
    }
    ids
};

/// Case-insensitive FNV-1a.
#[inline]
const fn hash(name: &[u8]) -> usize {
    let mut hash: u32 = 0x811c_9dc5;
    let mut at = 0;
    while at < name.len() {
        hash = (hash ^ (name[at] | 0x20) as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    // Mix in the high bits, because the low bits of FNV are its weakest.
    ((hash >> 16) ^ hash) as usize % BUCKETS
}

/// Finds a top-level command by name, ignoring case.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    // No command has a longer name. The check also bounds the work spent on a bogus name.
    if name.len() > 32 {
        return None;
    }
    let mut bucket = hash(name);
    loop {
        let spec = COMMANDS.get(usize::from(BY_NAME[bucket]))?;
        if spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
}

/// Finds a command, or a subcommand named like `client|list`, ignoring case.
pub fn lookup_full(name: &[u8]) -> Option<&'static Spec> {
    let container = name.split(|byte| *byte == b'|').next().unwrap_or(name);
    let spec = lookup(container)?;
    if container.len() == name.len() {
        return Some(spec);
    }
    spec.subcommands.iter().find(|child| child.name.as_bytes().eq_ignore_ascii_case(name))
}

/// Finds a command or subcommand by id.
#[inline]
pub fn by_id(id: CommandId) -> Option<&'static Spec> {
    let (at, child) = *BY_ID.get(usize::from(id.0))?;
    let spec = COMMANDS.get(usize::from(at))?;
    if child == EMPTY { Some(spec) } else { spec.subcommands.get(usize::from(child)) }
}

/// The id of the top-level command that a command of the table is, or belongs to.
#[inline]
pub(crate) fn container_of(id: CommandId) -> CommandId {
    COMMANDS[usize::from(BY_ID[usize::from(id.0)].0)].id
}

/// Finds the command or subcommand of a request, and checks its arity.
#[inline]
pub fn resolve(args: &[&[u8]]) -> Result<&'static Spec, Error> {
    let Some(spec) = args.first().and_then(|name| lookup(name)) else { return Err(unknown(args)) };
    let spec = match args.get(1) {
        Some(name) if !spec.subcommands.is_empty() => subcommand(spec, name)?,
        _ => spec,
    };
    if spec.accepts_argc(args.len()) { Ok(spec) } else { Err(Error::Arity(spec.name)) }
}

fn subcommand(spec: &'static Spec, name: &[u8]) -> Result<&'static Spec, Error> {
    spec.subcommands
        .iter()
        .find(|child| child.short_name().as_bytes().eq_ignore_ascii_case(name))
        .ok_or_else(|| Error::UnknownSubcommand(truncated(name, 128).into(), spec.name))
}

/// The unknown-command error. As in Redis, it quotes the name and up to 128 bytes of arguments.
fn unknown(args: &[&[u8]]) -> Error {
    let name = truncated(args.first().copied().unwrap_or_default(), 128);
    let mut shown = String::new();
    for arg in args.iter().skip(1) {
        if shown.len() >= 128 {
            break;
        }
        let arg = truncated(arg, 128 - shown.len());
        shown.extend(["'", &arg, "' "]);
    }
    Error::UnknownCommand(format!("'{name}', with args beginning with: {shown}").into())
}

fn truncated(arg: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(&arg[..arg.len().min(bytes_max)]).into_owned()
}

#[cfg(test)]
mod tests;
