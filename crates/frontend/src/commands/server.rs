//! Server commands: MEMORY, COMMAND, TIME, LOLWUT, SWAPDB, WAIT and WAITAOF.

use super::{CommandResult, lossy};
use crate::frontend::Frontend;
use base::{Duration, Time};
use catalog::state::databases::{is_available, is_consistent};
use command::families::server::{check_waitaof, write_waitaof_reply};
use command::{Error, Spec};
use env::request::ConnectionId;
use resp::number::parse_integer;
use status::format::REDIS_VERSION;
use std::borrow::Cow;

/// Converts a timeout argument in milliseconds to a deadline. 0 means no deadline.
fn parse_deadline(now: Time, timeout: &[u8]) -> Result<Option<Time>, Cow<'static, str>> {
    let timeout = parse_integer(timeout).ok_or("ERR timeout is not an integer or out of range")?;
    let timeout = u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?;
    Ok((timeout > 0).then(|| now + Duration::from_millis(timeout)))
}

impl Frontend<'_> {
    pub(super) fn server_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.name, args) {
            ("info", _) => {
                self.connections.get(connection).into_iter().for_each(|client| client.record_info());
                self.info_command(connection, args);
                Ok(())
            }
            ("time", _) => {
                let (wall, micros) = (self.env.wall().0, u64::from(self.env.clock().micros(self.env.now())));
                self.reply(connection, |reply| {
                    reply.array(2);
                    reply.text(&(wall / 1000).to_string());
                    reply.text(&(wall % 1000 * 1000 + micros).to_string());
                });
                Ok(())
            }
            ("lolwut", _) => {
                let drawing = command::lolwut::draw(args, REDIS_VERSION, env!("CARGO_PKG_VERSION"))
                    .map_err(|error| error.text().into_owned())?;
                self.reply(connection, |reply| reply.verbatim(*b"txt", drawing.as_bytes()));
                Ok(())
            }
            ("swapdb", _) => self.swap_databases(connection, args),
            ("wait", [_, replicas, timeout]) => self.wait_command(connection, replicas, timeout),
            ("waitaof", [_, own, replicas, timeout]) => {
                self.waitaof_command(connection, own, replicas, timeout)
            }
            _ => match spec.name.split_once('|') {
                Some(("config", _)) => self.config_command(connection, args),
                Some(("memory", name)) => self.memory_command(connection, name),
                _ => self.describe_commands(connection, spec, args),
            },
        }
    }

    fn describe_commands(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        self.reply(connection, |reply| {
            let start = reply.position();
            if let Err(error) = command::introspect::command(spec, args, reply) {
                reply.truncate(start);
                reply.error(error.text());
            }
        });
        Ok(())
    }

    /// WAIT. All earlier commands of the connection are acknowledged by now, so in a consistent database they
    /// are durable on a quorum. The gateway doesn't learn when the other replicas get them, so it replies at
    /// once with the guaranteed count. WAIT really waits only in an available database.
    fn wait_command(&mut self, connection: ConnectionId, replicas: &[u8], timeout: &[u8]) -> CommandResult {
        let replicas = parse_integer(replicas).ok_or_else(|| Error::NotAnInteger.text().into_owned())?;
        let deadline = parse_deadline(self.env.now(), timeout)?;
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let index = client.database();
        if self.raft.database(index).is_some_and(is_available) {
            self.begin_replica_wait(connection, replicas.max(0) as usize, deadline);
            return Ok(());
        }
        let guaranteed =
            self.raft.database(index).map_or(0, |database| self.raft.guaranteed_replicas(database));
        self.reply(connection, |reply| reply.count(guaranteed as u64));
        Ok(())
    }

    fn waitaof_command(
        &mut self,
        connection: ConnectionId,
        own: &[u8],
        replicas: &[u8],
        timeout: &[u8],
    ) -> CommandResult {
        check_waitaof(own, replicas)?;
        let deadline = parse_deadline(self.env.now(), timeout)?;
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let (index, is_assembling) = (client.database(), client.is_assembling());
        let disks = match self.raft.database(index) {
            None => self.raft.guaranteed_disks() as u64,
            Some(database) if is_assembling || is_consistent(database) => {
                self.raft.acked_disks(self.env, database)
            }
            Some(_) => {
                // Only the local disk can be vouched for, and it may not be synced yet.
                let ticket = self.connections.ticket(connection, None);
                self.wait_for_local_sync(ticket, deadline);
                return Ok(());
            }
        };
        self.reply(connection, |reply| write_waitaof_reply(disks, reply));
        Ok(())
    }

    fn memory_command(&mut self, connection: ConnectionId, name: &str) -> CommandResult {
        match name {
            "help" => {
                let container = command::lookup(b"memory").expect("MEMORY is in the table");
                self.reply(connection, |reply| command::introspect::help(container, reply));
            }
            "stats" => self.memory_stats(connection),
            "doctor" => {
                let advice = self.memory_advice();
                self.reply(connection, |reply| reply.verbatim(*b"txt", advice.as_bytes()));
            }
            "malloc-stats" => {
                self.reply(connection, |reply| reply.text("Stats not supported for the current allocator"));
            }
            "purge" => {
                self.raft.purge_memory(self.env);
                return self.reply_ok(connection);
            }
            other => {
                return Err(format!(
                    "ERR 'memory|{}' isn't answered by this release",
                    lossy(other.as_bytes())
                )
                .into());
            }
        }
        Ok(())
    }

    fn memory_stats(&mut self, connection: ConnectionId) {
        let status = self.inspector().status(self.env.now());
        let own = || status.groups.iter().filter_map(|group| group.local.as_ref());
        let keys: u64 = own().map(|own| own.keys).sum();
        let dataset: u64 = own().map(|own| own.memory_bytes).sum();
        let clients: u64 = self.connections.iter().map(|client| client.buffer_bytes() as u64).sum();
        let fields = [
            ("total.allocated", status.system.memory_bytes),
            ("clients.normal", clients),
            ("keys.count", keys),
            ("keys.bytes-per-key", dataset.checked_div(keys).unwrap_or(0)),
            ("dataset.bytes", dataset),
        ];
        self.reply(connection, |reply| {
            reply.map(fields.len());
            for (name, value) in fields {
                reply.text(name);
                reply.count(value);
            }
        });
    }

    fn memory_advice(&self) -> String {
        let system = self.env.system_stats();
        if system.memory_total_bytes == 0 {
            return "Nothing is known yet of this machine's memory.".to_string();
        }
        let percent = system.memory_bytes * 100 / system.memory_total_bytes;
        if percent >= 75 {
            format!(
                "This node uses {percent}% of its machine's memory. Keys are kept in memory: spread the shards over \
                 more nodes, let keys expire, or give the machine more memory before it is used up."
            )
        } else {
            format!("This node uses {percent}% of its machine's memory. Nothing needs to be done.")
        }
    }
}
