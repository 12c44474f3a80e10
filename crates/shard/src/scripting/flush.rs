//! FLUSHDB and FLUSHALL in a script, or in a transaction that contains a script.

use super::host::ScriptContext;
use crate::op::Invocation;
use crate::workspace::{Halt, Workspace};
use base::DatabaseId;
use command::id;
use command::scatter::check_flush;
use resp::Writer;

/// Runs a flush command and appends its reply to `out`. Returns the databases that the command has emptied.
pub(super) fn run_flush(
    workspace: &mut Workspace,
    command: &Invocation<'_>,
    context: &ScriptContext,
    out: &mut Vec<u8>,
) -> Result<Vec<DatabaseId>, Halt> {
    let mut reply = Writer::new(out, command.protocol);
    if let Err(error) = check_flush(&command.args) {
        reply.error(error);
        return Ok(Vec::new());
    }
    if context.is_batch {
        // A flush must run at its own gateway, which drops the search indexes before it replies.
        return Err(Halt::TooLong);
    }
    let of_same_mode = context.databases.iter().flatten().filter(|(_, has_same_mode)| *has_same_mode);
    let databases: Vec<DatabaseId> = of_same_mode
        .map(|(database, _)| *database)
        .filter(|database| command.spec.id == id::FLUSHALL && *database != command.database)
        .chain([command.database])
        .collect();
    for &database in &databases {
        workspace.flush(&Invocation { database, ..command.clone() });
    }
    reply.ok();
    Ok(databases)
}
