//! A connection as clients see it: its line in CLIENT LIST, CLIENT INFO and ACL LOG.

use super::Client;
use super::ids::public_id;
use crate::diagnostics::inspector::Inspector;
use env::api::ClientId;
use resp::Protocol;
use std::fmt::Write;

/// The CLIENT INFO line of a connection, without the newline.
pub(crate) fn describe_client(inspector: &Inspector<'_>, id: ClientId) -> String {
    let client = inspector.connections.iter().find(|client| client.id == id);
    client.map_or_else(String::new, |client| describe(client, inspector).trim_end().to_string())
}

/// One line of CLIENT LIST, with the fields of Redis that apply here. `fd` is always -1: a node is sans-IO
/// and has no file descriptors.
pub(crate) fn describe(client: &Client, inspector: &Inspector<'_>) -> String {
    let now = inspector.env.now();
    let (flags, local) = (flags_of(client, inspector), &inspector.env.config().addresses.client);
    let [channels, patterns, sharded] = inspector.state.subscriptions.counts(client.id);
    let (output, backlog) = (client.output_bytes() - client.backlog, client.backlog);
    let spare = client.input.capacity() - client.input.len();
    let input = client.input.len() + client.argv_bytes;
    let (queued, capacity) = (client.transaction.bytes(), client.output_capacity());
    let memory = client.memory_bytes();
    let events = match (client.throttled, backlog > 0) {
        (false, false) => "r",
        (false, true) => "rw",
        (true, true) => "w",
        (true, false) => "",
    };
    let mut line = String::new();
    // Writing to a String can't fail.
    let _ = write!(
        line,
        "id={} addr={} laddr={local} fd=-1 name={} age={} idle={} flags={flags} db={} sub={channels} psub={patterns} ssub={sharded} multi={} \
         qbuf={input} qbuf-free={spare} argv-mem={} multi-mem={queued} rbs={capacity} rbp={capacity} obl={output} oll={} omem={backlog} tot-mem={memory} events={events} cmd={} \
         user={} redir={} resp={} lib-name={} lib-ver={} watch={}",
        public_id(inspector.env, inspector.raft, client.id),
        client.address,
        String::from_utf8_lossy(&client.name),
        now.since(client.since).as_secs(),
        now.since(client.last_command_at).as_secs(),
        client.database().0,
        client.transaction.len().map_or(-1, |count| count as i64),
        client.argv_bytes,
        client.pending(),
        client.last_command,
        escape_user_name(client.user.name()),
        inspector.state.tracking.redirection(inspector.env, inspector.raft, client.id),
        if client.protocol == Protocol::Resp3 { 3 } else { 2 },
        String::from_utf8_lossy(&client.library.0),
        String::from_utf8_lossy(&client.library.1),
        client.transaction.watched(),
    );
    line.push('\n');
    line
}

/// The letters of the `flags` field of CLIENT LIST.
pub(crate) fn flags_of(client: &Client, inspector: &Inspector<'_>) -> String {
    let mut flags = String::new();
    let is_blocked =
        inspector.state.blocked.is_blocked(client.id) || inspector.state.pause.is_waiting(client.id);
    for (set, flag) in [
        (inspector.state.monitors.has(client.id), 'O'),
        (inspector.state.sync.stream().has(client.id), 'S'),
        (is_blocked, 'b'),
        (inspector.state.subscriptions.is_subscribed(client.id), 'P'),
        (client.transaction.in_multi(), 'x'),
        (client.closing, 'c'),
        (inspector.state.tracking.of(client.id).is_some(), 't'),
        (inspector.state.tracking.of(client.id).is_some_and(|tracker| tracker.redirect_broken), 'R'),
        (inspector.state.tracking.of(client.id).is_some_and(|tracker| tracker.broadcast), 'B'),
        (client.no_evict, 'e'),
        (client.no_touch, 'T'),
    ] {
        if set {
            flags.push(flag);
        }
    }
    if flags.is_empty() {
        flags.push('N');
    }
    flags
}

/// Escapes a user name for CLIENT LIST. Unlike a client name, it may contain control characters and non-ASCII
/// white space, at which parsers would split the line.
fn escape_user_name(name: &[u8]) -> String {
    let mut escaped = String::with_capacity(name.len());
    for character in String::from_utf8_lossy(name).chars() {
        match character.is_control() || character.is_whitespace() {
            true => escaped.extend(character.escape_unicode()),
            false => escaped.push(character),
        }
    }
    escaped
}
