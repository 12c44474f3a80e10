//! Rewrites an origin's commands for the database mapping (`--db`, `--into`): the copy may hold only one of
//! the origin's databases, or several merged into one.

use super::DbMapping;
use super::report::inexact;
use crate::load::plan::{Command, to_command};
use client::human::quoted;

/// Rewrites `command`, which ran in the origin's database `from`. Returns the target database and the
/// commands to run there. Fails if the copy can't be kept exact.
pub fn remap(mapping: DbMapping, from: u64, command: Command) -> Result<(u64, Vec<Command>), String> {
    let target = mapping.target_of(from);
    let name = command[0].to_ascii_lowercase();
    let commands = match &name[..] {
        b"ping" | b"replconf" | b"multi" | b"exec" => Vec::new(),
        b"flushall" if mapping == DbMapping::default() => vec![command],
        // FLUSHALL empties the selected database too.
        b"flushall" => vec![to_command(&[b"FLUSHDB"])],
        b"swapdb" => remap_swapdb(mapping, command)?,
        b"move" | b"copy" => remap_move_or_copy(mapping, from, command)?,
        // Libraries belong to no database.
        b"function" => vec![command],
        _ if target.is_none() => Vec::new(),
        b"flushdb" if mapping.merges() => {
            return Err(format!(
                "The origin has flushed its database {from}, and --into has put the keys of several databases into one, where they can't be told apart. Empty the copy, and import one database with --db"
            ));
        }
        // The keys may be on several shards, and each can be handled separately.
        b"del" | b"unlink" => command[1..].iter().map(|key| vec![command[0].clone(), key.clone()]).collect(),
        b"mset" => {
            let pairs = command[1..].as_chunks::<2>().0.iter();
            pairs.map(|pair| vec![b"SET".to_vec(), pair[0].clone(), pair[1].clone()]).collect()
        }
        _ => vec![command],
    };
    Ok((target.or(mapping.into).or(mapping.only).unwrap_or(0), commands))
}

/// Rewrites SWAPDB.
fn remap_swapdb(mapping: DbMapping, command: Command) -> Result<Vec<Command>, String> {
    let [_, one, other] = &command[..] else { return Ok(vec![command]) };
    let (Some(first), Some(second)) = (number(one), number(other)) else { return Ok(vec![command]) };
    match (mapping.target_of(first), mapping.target_of(second)) {
        (None, None) => Ok(Vec::new()),
        (Some(first), Some(second)) if first == second => Ok(Vec::new()),
        (Some(first), Some(second)) => {
            Ok(vec![to_command(&[b"SWAPDB", first.to_string().as_bytes(), second.to_string().as_bytes()])])
        }
        _ => Err(unmapped_source_error(&command)),
    }
}

/// Rewrites MOVE and COPY, which may cross databases.
fn remap_move_or_copy(mapping: DbMapping, from: u64, mut command: Command) -> Result<Vec<Command>, String> {
    let moves = command[0].eq_ignore_ascii_case(b"move");
    // COPY may have a `DB number` option after its keys.
    let named =
        if moves { Some(1) } else { (3..command.len()).find(|at| command[*at].eq_ignore_ascii_case(b"db")) };
    let into = named.and_then(|at| number(command.get(at + 1)?)).unwrap_or(from);
    match (mapping.target_of(from), mapping.target_of(into)) {
        (None, None) => Ok(Vec::new()),
        (None, Some(_)) => Err(unmapped_source_error(&command)),
        (Some(_), None) if moves => Ok(vec![to_command(&[b"DEL", &command[1]])]),
        (Some(_), None) => Ok(Vec::new()),
        // A no-op if both databases map to one and the key's name is the same.
        (Some(here), Some(there)) if here == there && (moves || command.get(1) == command.get(2)) => {
            Ok(Vec::new())
        }
        (Some(here), Some(there)) => {
            if here == there
                && let Some(at) = named
            {
                command.drain(at..at + 2);
            }
            Ok(vec![command])
        }
    }
}

fn unmapped_source_error(command: &[Vec<u8>]) -> String {
    let command = quoted(&command.join(&b' '));
    inexact(format!(
        "the origin has executed {command}, which brings in keys of a database which isn't copied"
    ))
}

/// Parses an unsigned integer argument.
pub fn number(arg: &[u8]) -> Option<u64> {
    std::str::from_utf8(arg).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_follow_the_database_mapping() {
        let all = DbMapping::default();
        let third = DbMapping { only: Some(3), into: Some(5) };
        let merged = DbMapping { only: None, into: Some(0) };
        let cases = [
            (all, 1, "COPY a b DB 2 REPLACE", "1: COPY a b DB 2 REPLACE"),
            (all, 1, "MOVE a 2", "1: MOVE a 2"),
            (all, 1, "SWAPDB 1 2", "1: SWAPDB 1 2"),
            (all, 1, "FLUSHALL ASYNC", "1: FLUSHALL ASYNC"),
            (all, 1, "FLUSHDB", "1: FLUSHDB"),
            (all, 1, "DEL a b", "1: DEL a|DEL b"),
            (all, 1, "MSET a 1 b 2", "1: SET a 1|SET b 2"),
            (third, 1, "FLUSHALL", "5: FLUSHDB"),
            (third, 1, "FUNCTION FLUSH", "5: FUNCTION FLUSH"),
            (third, 1, "SET a b", "5: "),
            (third, 3, "COPY a b REPLACE DB 3", "5: COPY a b REPLACE"),
            (third, 3, "MOVE a 5", "5: DEL a"),
            (merged, 1, "COPY a b DB 2", "0: COPY a b"),
            (merged, 1, "COPY a a DB 2", "0: "),
            (merged, 1, "MOVE a 2", "0: "),
            (merged, 1, "SWAPDB 1 2", "0: "),
            (merged, 1, "FLUSHALL", "0: FLUSHDB"),
        ];
        for (mapping, from, line, expected) in cases {
            let command = line.split(' ').map(|arg| arg.as_bytes().to_vec()).collect();
            let (target, commands) = remap(mapping, from, command).expect(line);
            let commands: Vec<_> = commands.iter().map(|args| args.join(&b' ')).collect();
            let shown = format!("{target}: {}", String::from_utf8_lossy(&commands.join(&b'|')));
            assert_eq!(shown, expected, "{line}");
        }
    }
}
