//! The audit log: log lines for commands that destroy data or change the membership, with the user and the
//! client's address.
//!
//! The gateway node writes the line when the command is submitted, since it may never learn the outcome. A
//! script's flush is known only once the script has run, so its line follows the commit.

use crate::connection::Connections;
use command::{Spec, id};
use env::Env;
use env::api::Level;
use env::request::ConnectionId;

fn is_audited(spec: &Spec) -> bool {
    matches!(
        spec.id,
        id::FLUSHALL | id::FLUSHDB | id::DATABASE_DROP | id::SIHAI_REMOVE | id::JOB_START | id::JOB_CANCEL
    )
}

/// Logs the command if it is audited, and for EXEC the audited commands of its transaction.
pub(crate) fn audit(
    connections: &Connections,
    env: &mut Env,
    connection: ConnectionId,
    spec: &Spec,
    args: &[&[u8]],
) {
    if is_audited(spec) {
        // Log only four arguments, since a job's pattern and arguments are user data.
        log_submitted(connections, env, connection, &quoted(&args[..args.len().min(4)]));
    } else if spec.id == id::EXEC
        && let Some(client) = connections.at(connection)
    {
        let audited = client.transaction.commands().iter().filter(|(spec, _)| is_audited(spec));
        for command in audited.map(|(_, args)| quoted(args)).collect::<Vec<_>>() {
            log_submitted(connections, env, connection, &format!("{command} in a transaction"));
        }
    }
}

/// Logs that a connection's client has submitted `command`.
pub(crate) fn log_submitted(
    connections: &Connections,
    env: &mut Env,
    connection: ConnectionId,
    command: &str,
) {
    let Some(client) = connections.at(connection) else { return };
    let (user, address, database) = (quoted(&[client.user().name()]), client.address(), client.database().0);
    let text = format!("user {user} at {address} has submitted {command} in database {database}");
    env.log(Level::Info, text);
}

/// The arguments as one quoted and escaped string of bounded length.
fn quoted(args: &[impl AsRef<[u8]>]) -> String {
    const BYTES_MAX: usize = 200;
    let spaced = args.iter().flat_map(|arg| b" ".iter().chain(arg.as_ref()));
    let bytes: Vec<u8> = spaced.skip(1).take(BYTES_MAX).copied().collect();
    format!("{:?}", String::from_utf8_lossy(&bytes))
}
