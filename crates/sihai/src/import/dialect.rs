//! Commands as the versions of Redis and Valkey log and replicate them, rewritten into one form that a node
//! executes.
//!
//! In that form the name is in upper case, every expiry time is absolute and in milliseconds, and options
//! stand before `FIELDS`. A write to a type that Sihai lacks is dropped, and its key is reported. LMOVEM is
//! the exception: it may remain, and the caller must then resolve it with `ListMove`.

use super::list_move::ListMove;
use super::remap::number;
use super::report::CREATE_INDEXES;
use crate::load::plan::{Command, to_command};
use base::{OrdSet, UnixMillis};
use client::errln;
use client::human::quoted;
use keyspace::rdb;
use std::ops::Range;

/// Writes to the arrays and vector sets of Redis 8, and to Valkey's path hashes. The commands of other
/// modules are recognized by the dot in their names.
const FOREIGN_WRITES: [&[u8]; 14] = [
    b"ARDEL",
    b"ARDELRANGE",
    b"ARINSERT",
    b"ARMSET",
    b"ARRING",
    b"ARSEEK",
    b"ARSET",
    b"PHDEL",
    b"PHDELPREFIX",
    b"PHMSET",
    b"PHSET",
    b"VADD",
    b"VREM",
    b"VSETATTR",
];

/// Translates the commands of one source, in order.
#[derive(Debug, Default)]
pub struct Dialect {
    /// Names of keys that were skipped, in any database. A name may hold an ordinary value by now.
    skipped: OrdSet<Vec<u8>>,
    /// The databases and keys of the filters whose changes are skipped.
    named_filters: OrdSet<(u64, Vec<u8>)>,
    /// Whether the user has been told that the target won't deduplicate the origin's IDMPAUTO messages.
    has_warned_of_digests: bool,
}

/// The result of translating one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// The commands to execute.
    pub commands: Vec<Command>,
    /// A line that names a key which is skipped from now on, or a change of a search index.
    pub skipped: Option<String>,
}

impl Dialect {
    /// Records a key of the snapshot that was skipped and has already been reported.
    pub fn mark_skipped(&mut self, key: &[u8]) {
        self.skipped.insert(key.to_vec());
    }

    /// Translates a non-empty command of `database`. Relative times count from `now`.
    pub fn translate(
        &mut self,
        database: u64,
        mut command: Command,
        now: UnixMillis,
    ) -> Result<Translated, String> {
        command[0].make_ascii_uppercase();
        let commands = match (&command[0][..], &command[1..]) {
            (name, [index, ..]) if name.starts_with(b"FT.") || name.starts_with(b"_FT.") => {
                let line = format!(
                    "NOT taken: {} {}, a change of a search index. {CREATE_INDEXES}",
                    quoted(name),
                    quoted(index)
                );
                return Ok(Translated { commands: Vec::new(), skipped: Some(line) });
            }
            (name, [key, ..]) if FOREIGN_WRITES.contains(&name) || is_of_other_module(name) => {
                let reason = format!("written by {}, a command that Sihai lacks", quoted(name));
                return Ok(Translated { commands: Vec::new(), skipped: self.skip(database, key, &reason) });
            }
            // Valkey's Bloom filters hash differently, and Valkey doesn't replicate an item that its filter
            // already seems to have. A copy of the filter would lack those items.
            (name, [key, options @ ..])
                if name.starts_with(b"BF.")
                    && (self.skipped.contains(key) || is_seeded_insert(name, options)) =>
            {
                self.skipped.insert(key.clone());
                let skipped = self.named_filters.insert((database, key.clone())).then(|| {
                    format!(
                        "NOT taken: {} of database {database}, a Bloom filter that can't be copied",
                        quoted(key)
                    )
                });
                return Ok(Translated { commands: Vec::new(), skipped });
            }
            // Only Valkey has this option.
            (b"MOVE", [key, into, replace]) if replace.eq_ignore_ascii_case(b"replace") => {
                vec![to_command(&[b"COPY", key, key, b"DB", into, b"REPLACE"]), to_command(&[b"DEL", key])]
            }
            (b"RESTORE" | b"RESTORE-ASKING", [key, _, dump, ..])
                if let Some(reason) = rdb::unsupported_value(dump) =>
            {
                let skipped = self.skip(database, key, reason);
                return Ok(Translated { commands: vec![to_command(&[b"DEL", key])], skipped });
            }
            // The source key was skipped, so it may be missing in the copy. RENAME would then fail, and COPY
            // would leave the old value in place.
            (name @ (b"RENAME" | b"RENAMENX" | b"COPY"), [from, to] | [from, to, _])
                if self.skipped.contains(from) =>
            {
                self.skipped.insert(to.clone());
                let mut commands = vec![to_command(&[b"DEL", to]), to_command(&[b"COPY", from, to])];
                commands.extend((name != b"COPY").then(|| to_command(&[b"DEL", from])));
                if from == to { Vec::new() } else { commands }
            }
            (b"LMOVEM", _)
                if let Some(moves) = ListMove::parse(&command).and_then(|it| it.single_moves()) =>
            {
                moves
            }
            // Only Valkey has these conditions. They held, or the command wouldn't have been sent.
            (b"INCREX", [_, options @ ..]) => {
                let is_kept = |arg: &&Vec<u8>| !matches!(&arg.to_ascii_uppercase()[..], b"NX" | b"XX");
                vec![command[..2].iter().chain(options.iter().filter(is_kept)).cloned().collect()]
            }
            (b"FUNCTION", [_, ..]) => function(command)?,
            (b"XADD" | b"XTRIM", _) => {
                let (commands, drops_producer) = stream_write(command);
                if drops_producer && !std::mem::replace(&mut self.has_warned_of_digests, true) {
                    errln!(
                        "The producers of XADD … IDMPAUTO are NOT taken, because its digests differ here: a message \
                         that is repeated after the switch is added again. Those of IDMP are taken"
                    );
                }
                commands
            }
            _ => vec![with_absolute_time(command, now)],
        };
        Ok(Translated { commands, skipped: None })
    }

    fn skip(&mut self, database: u64, key: &[u8], reason: &str) -> Option<String> {
        let is_new = self.skipped.insert(key.to_vec());
        is_new.then(|| format!("NOT taken: {} of database {database}, {reason}", quoted(key)))
    }
}

/// The index of the expiry time in a translated command.
pub fn time_index(command: &[Vec<u8>]) -> Option<usize> {
    match &command[0][..] {
        b"PEXPIREAT" | b"HPEXPIREAT" => Some(2).filter(|index| *index < command.len()),
        _ => time_option(command).map(|index| index + 1),
    }
}

/// The arguments that are fields, or fields and values, in a translated hash command.
pub fn field_args(command: &[Vec<u8>]) -> Option<Range<usize>> {
    let start = (2..command.len()).find(|index| command[*index].eq_ignore_ascii_case(b"fields"))? + 2;
    let count = usize::try_from(number(command.get(start - 1)?)?).ok()?;
    let end = count.checked_mul(if command[0] == b"HSETEX" { 2 } else { 1 })?.checked_add(start)?;
    (end <= command.len()).then_some(start..end)
}

/// The arguments that are keys and values in MSETEX.
pub fn pair_args(command: &[Vec<u8>]) -> Option<Range<usize>> {
    let end = usize::try_from(number(command.get(1)?)?).ok()?.checked_mul(2)?.checked_add(2)?;
    (end <= command.len()).then_some(2..end)
}

/// The index of the option EX, PX, EXAT or PXAT, if a value follows it.
fn time_option(command: &[Vec<u8>]) -> Option<usize> {
    let options = match &command[0][..] {
        b"SET" => 3..command.len(),
        b"GETEX" => 2..command.len(),
        b"MSETEX" => pair_args(command)?.end..command.len(),
        b"HSETEX" | b"HGETEX" => 2..field_args(command)?.start - 2,
        _ => return None,
    };
    let mut index = options.start;
    while index + 1 < options.end {
        match &command[index].to_ascii_uppercase()[..] {
            b"EX" | b"PX" | b"EXAT" | b"PXAT" => return Some(index),
            b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE" => index += 2,
            _ => index += 1,
        }
    }
    None
}

/// Converts any form of expiry time to an absolute one. A non-numeric time is left as it is, and rejected on
/// execution.
fn with_absolute_time(mut command: Command, now: UnixMillis) -> Command {
    let name = command[0].clone();
    let is_on_fields =
        name.starts_with(b"H") && (name.ends_with(b"EX") || name.windows(6).any(|part| part == b"EXPIRE"));
    if is_on_fields && let Some(fields) = field_args(&command) {
        // Redis 8 takes options after the fields too, and passes them on there.
        let trailing = command.len() - fields.end;
        command[fields.start - 2..].rotate_right(trailing);
    }
    let (index, unit): (usize, &[u8]) = match (&name[..], command.len()) {
        (b"EXPIRE" | b"HEXPIRE", 3..) => (2, b"EX"),
        (b"PEXPIRE" | b"HPEXPIRE", 3..) => (2, b"PX"),
        (b"EXPIREAT" | b"HEXPIREAT", 3..) => (2, b"EXAT"),
        (b"PEXPIREAT" | b"HPEXPIREAT", 3..) => (2, b"PXAT"),
        (b"SETEX" | b"PSETEX", 4) => {
            let unit: &[u8] = if name == b"SETEX" { b"EX" } else { b"PX" };
            return with_absolute_time(
                to_command(&[b"SET", &command[1], &command[3], unit, &command[2]]),
                now,
            );
        }
        (b"RESTORE" | b"RESTORE-ASKING", 4..) => return restore(command, now),
        _ => {
            if let Some(option) = time_option(&command) {
                let unit = std::mem::replace(&mut command[option], b"PXAT".to_vec()).to_ascii_uppercase();
                make_absolute(&mut command[option + 1], &unit, now, is_on_fields);
            }
            return command;
        }
    };
    command[0] = if is_on_fields { b"HPEXPIREAT".to_vec() } else { b"PEXPIREAT".to_vec() };
    make_absolute(&mut command[index], unit, now, is_on_fields);
    command
}

/// Converts `time` to Unix milliseconds. `unit` is its form, named as an option of SET: EX, PX, EXAT or PXAT.
fn make_absolute(time: &mut Vec<u8>, unit: &[u8], now: UnixMillis, is_of_field: bool) {
    let Some(value) = rdb::integer(time) else { return };
    let millis = value.saturating_mul(if unit.starts_with(b"E") { 1000 } else { 1 });
    let at = millis.saturating_add_unsigned(if unit.ends_with(b"AT") { 0 } else { now.0 });
    let latest = if is_of_field { rdb::FIELD_EXPIRY_MAX.0.cast_signed() } else { i64::MAX };
    *time = at.clamp(1, latest).to_string().into_bytes();
}

fn restore(mut command: Command, now: UnixMillis) -> Command {
    command[0] = b"RESTORE".to_vec();
    if command[2] != b"0" && !command[4..].iter().any(|arg| arg.eq_ignore_ascii_case(b"absttl")) {
        make_absolute(&mut command[2], b"PX", now, false);
        command.push(b"ABSTTL".to_vec());
    }
    // Redis leaves out the checksum of the dumps that it makes for its replicas and its log, as for HIMPORT.
    if let Some((checked, checksum)) = command[3].split_last_chunk_mut::<8>()
        && *checksum == [0; 8]
    {
        *checksum = rdb::crc64(checked).to_le_bytes();
    }
    if let Some(dump) = rdb::portable_dump(&command[3]) {
        command[3] = dump;
    }
    command
}

fn is_of_other_module(name: &[u8]) -> bool {
    name.contains(&b'.') && !name.starts_with(b"JSON.") && !name.starts_with(b"BF.")
}

/// Whether this is the command with which Valkey replicates the creation of a Bloom filter.
fn is_seeded_insert(name: &[u8], arguments: &[Vec<u8>]) -> bool {
    let mut options = arguments.iter().take_while(|it| !it.eq_ignore_ascii_case(b"items"));
    name == b"BF.INSERT" && options.any(|it| it.eq_ignore_ascii_case(b"seed"))
}

/// FUNCTION RESTORE becomes FUNCTION LOAD, which doesn't depend on the version of a dump.
fn function(mut command: Command) -> Result<Vec<Command>, String> {
    command[1].make_ascii_uppercase();
    let [_, subcommand, dump, policy @ ..] = &command[..] else { return Ok(vec![command]) };
    if subcommand != b"RESTORE" {
        return Ok(vec![command]);
    }
    let sources =
        rdb::read_libraries(dump).map_err(|error| format!("FUNCTION RESTORE can't be read: {error}"))?;
    let flushes = policy.iter().any(|arg| arg.eq_ignore_ascii_case(b"flush"));
    let loads = sources.iter().map(|source| to_command(&[b"FUNCTION", b"LOAD", b"REPLACE", source]));
    Ok(flushes.then(|| to_command(&[b"FUNCTION", b"FLUSH"])).into_iter().chain(loads).collect())
}

/// Rewrites XADD or XTRIM without the combinations of options that Redis accepts only from its master. An
/// idempotent XADD becomes an ordinary XADD, an XIDMPRECORD and, if it trims, an XTRIM. Also returns whether
/// the XADD's producer is dropped.
fn stream_write(mut command: Command) -> (Vec<Command>, bool) {
    let (mut trimming, mut message, mut is_approximate) = (to_command(&[b"XTRIM"]), None, false);
    let mut is_idempotent = false;
    trimming.extend(command.get(1).cloned());
    while let Some(option) = command.get(2).map(|option| option.to_ascii_uppercase()) {
        let mode = command.get(3).map(Vec::as_slice);
        let length = match &option[..] {
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => 1,
            b"MAXLEN" | b"MINID" => {
                is_approximate = mode == Some(b"~");
                if matches!(mode, Some(b"~" | b"=")) { 3 } else { 2 }
            }
            b"LIMIT" | b"IDMPAUTO" => 2,
            b"IDMP" => 3,
            _ => break,
        };
        let words: Command = command.drain(2..command.len().min(2 + length)).collect();
        is_idempotent |= option.starts_with(b"IDMP");
        match &option[..] {
            b"IDMP" => message = Some(words),
            // Redis replaces `~` by the exact result and leaves the LIMIT, which is refused without `~`.
            // IDMPAUTO is dropped, because Sihai computes other digests.
            b"NOMKSTREAM" | b"KEEPREF" | b"IDMPAUTO" => {}
            b"LIMIT" if !is_approximate => {}
            _ => trimming.extend(words),
        }
    }
    // Redis replicates a new entry with its id. An id that is still `*` shows a duplicate, which added
    // nothing.
    if is_idempotent && command.get(2).is_some_and(|id| id == b"*") {
        return (Vec::new(), false);
    }
    let (Some(message), [_, key, id, ..]) = (message, &command[..]) else {
        command.splice(2.min(command.len())..2.min(command.len()), trimming.into_iter().skip(2));
        return (vec![command], is_idempotent);
    };
    let record = [to_command(&[b"XIDMPRECORD", key]), message[1..].to_vec(), vec![id.clone()]].concat();
    let trims = trimming.iter().skip(2).any(|word| matches!(word[..], [b'm' | b'M', ..]));
    ([command, record].into_iter().chain(trims.then_some(trimming)).collect(), false)
}

#[cfg(test)]
mod tests;
