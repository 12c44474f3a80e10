//! MONITOR: streams the commands of this node's clients, in Redis's format. Other nodes' clients aren't
//! covered. Secrets are redacted, and administrative commands are omitted.

use crate::connection::Connections;
use crate::databases::database_index_of;
use base::{DatabaseIndex, OrdSet};
use command::{Flags, Scope, Spec, id};
use coordinator::Coordinator;
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use shard::error_counts::add_errors;
use shard::op::args_of;
use shard::scripting::call_log::CallLog;
use std::fmt::Write;

/// The placeholder for a secret.
const REDACTED: &[u8] = b"(redacted)";

/// Under a memory cap, a line shows at most `1 / WORK_PER_SHOWN_BYTE` of a request's allowance. An escaped
/// byte takes four bytes, and is copied twice.
const WORK_PER_SHOWN_BYTE: usize = 16;

/// CONFIG parameters whose values are secrets.
const SECRETS: [&str; 2] = ["requirepass", "masterauth"];

/// The clients in MONITOR mode.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    clients: OrdSet<ClientId>,
}

impl Monitors {
    /// True if no client is a monitor.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether this client is a monitor.
    pub(crate) fn has(&self, client: ClientId) -> bool {
        self.clients.contains(&client)
    }
}

/// A handle that adds and removes monitors, and shows them commands.
#[derive(Debug)]
pub(crate) struct Monitoring<'a> {
    pub(crate) monitors: &'a mut Monitors,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
}

impl Monitoring<'_> {
    /// MONITOR: makes the client a monitor.
    pub(crate) fn add(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get(connection) {
            let id = client.id();
            self.monitors.clients.insert(id);
            self.coordinator.set_monitored(true);
        }
        self.connections.reply_now(connection, |out| out.extend_from_slice(b"+OK\r\n"));
    }

    /// Removes a client from the monitors.
    pub(crate) fn remove(&mut self, client: ClientId) {
        self.monitors.clients.remove(&client);
        self.coordinator.set_monitored(!self.monitors.is_empty());
    }

    /// Shows a command to the monitors; for EXEC, its queued commands first.
    pub(crate) fn feed(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) {
        let Some(client) = self.connections.get(connection) else { return };
        let mut index = client.database();
        if spec.id == id::EXEC && !client.transaction.is_aborted() {
            for (spec, args) in client.transaction.commands().to_vec() {
                self.monitor_command(connection, index, spec, &args_of(&args));
                let selected = (spec.id == id::SELECT).then(|| database_index_of(self.raft, &args[1]));
                index = selected.flatten().filter(|it| self.raft.database(*it).is_some()).unwrap_or(index);
            }
        }
        self.monitor_command(connection, index, spec, args);
    }

    /// Shows one client command to the monitors.
    fn monitor_command(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        if is_hidden(spec) {
            return;
        }
        let Some(client) = self.connections.get(connection) else { return };
        let from = format!("{} {}", index.0, client.address());
        // A monitor doesn't see its own RESET.
        let except = (spec.id == id::RESET).then_some(client.id());
        self.push_to_monitors(&from, spec, args, except);
    }

    /// Shows a command that a script has called in this database.
    pub(crate) fn monitor_script_call(&mut self, database: usize, spec: &Spec, args: &[&[u8]]) {
        if !is_hidden(spec) {
            self.push_to_monitors(&format!("{database} lua"), spec, args, None);
        }
    }

    fn push_to_monitors(&mut self, from: &str, spec: &Spec, args: &[&[u8]], except: Option<ClientId>) {
        let wall = self.env.wall().0;
        let mut line = format!("+{}.{:03}000 [{from}]", wall / 1000, wall % 1000);
        let allowance = self.raft.memory().fit_to_resident(self.env, self.raft.memory().allowance(self.env));
        let bytes_max = allowance.map_or(usize::MAX, |it| it.work_bytes / WORK_PER_SHOWN_BYTE);
        write_arguments(&mut line, &redacted(spec, args), bytes_max);
        line.push_str("\r\n");
        let watchers: Vec<ClientId> =
            self.monitors.clients.iter().copied().filter(|id| Some(*id) != except).collect();
        let line = self.connections.share_message(line.into_bytes());
        for id in watchers {
            if let Some(connection) = self.connections.find_open(id) {
                self.connections.push_shared(connection, &line);
                // One transaction or script can cause any number of lines.
                self.connections.count_message(connection, line.len());
            }
        }
    }

    /// Adds scripts' calls to the statistics, and sends them to MONITOR clients.
    pub(crate) fn report_script_calls(&mut self, calls: CallLog) {
        for (id, count) in calls.counts {
            let Some(spec) = command::by_id(id) else { continue };
            self.connections.stats_mut().record_script_calls(
                spec,
                count.calls.into(),
                count.failed.into(),
                count.rejected.into(),
            );
        }
        for (name, count) in calls.errors {
            add_errors(self.connections.errors_mut(), &name, count);
        }
        for (database, spec, args) in calls.monitored {
            let args: Vec<&[u8]> = args.iter().map(|arg| &arg[..]).collect();
            let index = self.raft.view().databases.iter().position(|known| *known == Some(database));
            self.monitor_script_call(index.unwrap_or_default(), spec, &args);
        }
    }
}

/// Appends the quoted arguments to a line. After `bytes_max` bytes, only the number of omitted bytes follows.
fn write_arguments(line: &mut String, args: &[&[u8]], mut bytes_max: usize) {
    for (at, arg) in args.iter().enumerate() {
        let shown = &arg[..arg.len().min(bytes_max)];
        line.push(' ');
        line.push_str(&quoted(shown));
        bytes_max -= shown.len();
        if shown.len() < arg.len() {
            let missing = args[at..].iter().map(|arg| arg.len()).sum::<usize>() - shown.len();
            return line.push_str(&format!(" \"... ({missing} more bytes)\""));
        }
    }
}

/// A command's arguments with its secrets redacted.
pub(super) fn redacted<'a>(spec: &Spec, args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut shown = args.to_vec();
    match spec.id {
        id::AUTH => shown[1..].fill(REDACTED),
        id::HELLO => {
            let auth = args.iter().skip(2).position(|arg| arg.eq_ignore_ascii_case(b"auth"));
            if let Some(at) = auth {
                shown.iter_mut().skip(at + 3).take(2).for_each(|arg| *arg = REDACTED);
            }
        }
        id::CONFIG_SET => {
            for at in (2..shown.len().saturating_sub(1)).step_by(2) {
                if SECRETS.iter().any(|secret| args[at].eq_ignore_ascii_case(secret.as_bytes())) {
                    shown[at + 1] = REDACTED;
                }
            }
        }
        id::MIGRATE => shown[command::families::migrate::secrets(args)].fill(REDACTED),
        id::ACL_SETUSER => shown.iter_mut().skip(2).for_each(|arg| *arg = REDACTED),
        _ => {}
    }
    shown
}

/// True if MONITOR omits a command. Scripts have `SKIP_MONITOR` only because Redis shows them separately,
/// before their calls.
fn is_hidden(spec: &Spec) -> bool {
    spec.flags.has(Flags::ADMIN) || spec.flags.has(Flags::SKIP_MONITOR) && spec.scope != Scope::Script
}

/// An argument in double quotes, with non-printable bytes escaped.
pub(crate) fn quoted(arg: &[u8]) -> String {
    let mut text = String::with_capacity(arg.len() + 2);
    text.push('"');
    for byte in arg {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b'"' => text.push_str("\\\""),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            7 => text.push_str("\\a"),
            8 => text.push_str("\\b"),
            byte if byte.is_ascii_graphic() || *byte == b' ' => text.push(char::from(*byte)),
            byte => {
                // Writing to a String can't fail.
                let _ = write!(text, "\\x{byte:02x}");
            }
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::{quoted, redacted, write_arguments};
    use crate::testing::{Fixture, parse};

    #[test]
    fn a_monitor_sees_the_commands_of_other_clients_except_administrative_ones() {
        let (mut node, monitor) = Fixture::new();
        let other = node.connect(env::api::ClientId(2));
        node.frontend().monitoring().add(monitor);
        for (spec, args) in ["get k", "config get port"].map(parse) {
            node.frontend().monitoring().feed(other, spec, &args);
        }
        assert_eq!(node.take_output(), r#"+OK +1000.000000 [0 127.0.0.1:1] "get" "k""#);
    }

    #[test]
    fn non_printable_bytes_are_escaped() {
        assert_eq!(quoted(b"a b\"\\\n\r\t\x07\x08\x00\xff"), r#""a b\"\\\n\r\t\a\b\x00\xff""#);
    }

    #[test]
    fn a_line_without_room_says_how_much_it_leaves_out() {
        let line = |bytes_max| {
            let mut line = String::new();
            write_arguments(&mut line, &[b"set", b"key", b"value"], bytes_max);
            line
        };
        assert_eq!(line(11), r#" "set" "key" "value""#);
        assert_eq!(line(5), r#" "set" "ke" "... (6 more bytes)""#);
    }

    #[test]
    fn secrets_are_redacted() {
        let shown = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let spec = command::resolve(&args).expect("a command");
            let shown: Vec<String> =
                redacted(spec, &args).iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
            shown.join(" ")
        };
        assert_eq!(shown("auth secret"), "auth (redacted)");
        assert_eq!(shown("AUTH user secret"), "AUTH (redacted) (redacted)");
        assert_eq!(
            shown("hello 3 auth user secret setname x"),
            "hello 3 auth (redacted) (redacted) setname x"
        );
        assert_eq!(
            shown("config set maxclients 1 requirepass secret"),
            "config set maxclients 1 requirepass (redacted)"
        );
        assert_eq!(shown("set auth secret"), "set auth secret");
    }
}
