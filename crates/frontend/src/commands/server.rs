//! Server commands: MEMORY, COMMAND, TIME and LOLWUT. The other server commands go on to their features.

use super::{CommandResult, lossy};
use crate::frontend::Frontend;
use command::Spec;
use env::Env;
use env::request::ConnectionId;
use status::format::REDIS_VERSION;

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
                self.reply(connection).with(|reply| {
                    reply.array(2);
                    reply.text(&(wall / 1000).to_string());
                    reply.text(&(wall % 1000 * 1000 + micros).to_string());
                });
                Ok(())
            }
            ("lolwut", _) => {
                let drawing = command::lolwut::draw(args, REDIS_VERSION, env!("CARGO_PKG_VERSION"))
                    .map_err(|error| error.text().into_owned())?;
                self.reply(connection).verbatim(&drawing);
                Ok(())
            }
            ("swapdb", _) => self.swapper().swap_databases(connection, args),
            ("wait", [_, replicas, timeout]) => {
                self.wait_commands().wait_command(connection, replicas, timeout)
            }
            ("waitaof", [_, own, replicas, timeout]) => {
                self.wait_commands().waitaof_command(connection, own, replicas, timeout)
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
        self.reply(connection).with(|reply| {
            let start = reply.position();
            if let Err(error) = command::introspect::command(spec, args, reply) {
                reply.truncate(start);
                reply.error(error.text());
            }
        });
        Ok(())
    }

    fn memory_command(&mut self, connection: ConnectionId, name: &str) -> CommandResult {
        match name {
            "help" => return self.reply(connection).help("memory"),
            "stats" => self.memory_stats(connection),
            "doctor" => {
                let advice = memory_advice(self.env);
                self.reply(connection).verbatim(&advice);
            }
            "malloc-stats" => {
                self.reply(connection)
                    .with(|reply| reply.text("Stats not supported for the current allocator"));
            }
            "purge" => {
                self.raft.purge_memory(self.env);
                return self.reply(connection).ok();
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
        self.reply(connection).with(|reply| {
            reply.map(fields.len());
            for (name, value) in fields {
                reply.text(name);
                reply.count(value);
            }
        });
    }
}

fn memory_advice(env: &Env) -> String {
    let system = env.system_stats();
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
