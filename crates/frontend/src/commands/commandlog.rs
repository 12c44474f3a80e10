//! The COMMANDLOG and SLOWLOG commands. They cover this node only.

use super::CommandResult;
use crate::diagnostics::Diagnostics;
use crate::diagnostics::traffic::{LogEntry, SizeLog};
use command::Spec;
use env::request::ConnectionId;
use resp::number::parse_integer;

/// The default count of SLOWLOG GET.
const SLOWLOG_GET_DEFAULT: &[u8] = b"10";

#[derive(Clone, Copy)]
enum Log {
    Slow,
    LargeRequests,
    LargeReplies,
}

impl Diagnostics<'_> {
    pub(super) fn slowlog_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match args[2..] {
            _ if spec.short_name() == "help" => self.reply(connection).help("slowlog"),
            [] => self.log_command(connection, spec, Log::Slow, SLOWLOG_GET_DEFAULT),
            [count] => self.log_command(connection, spec, Log::Slow, count),
            _ => Err(command::Error::Arity(spec.name).text().into_owned().into()),
        }
    }

    pub(super) fn commandlog_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        let log = match args[args.len() - 1].to_ascii_lowercase().as_slice() {
            _ if spec.short_name() == "help" => return self.reply(connection).help("commandlog"),
            b"slow" => Log::Slow,
            b"large-request" => Log::LargeRequests,
            b"large-reply" => Log::LargeReplies,
            _ => {
                return Err(
                    "ERR type should be one of the following: slow, large-request, large-reply".into()
                );
            }
        };
        self.log_command(connection, spec, log, args[2])
    }

    /// Runs the subcommand LEN, RESET or GET on one log. Only GET uses `count`.
    fn log_command(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        log: Log,
        count: &[u8],
    ) -> CommandResult {
        match spec.short_name() {
            "len" => {
                let length = self.size_log(log).map(|log| log.entries.iter().len());
                let length = length.unwrap_or_else(|| self.slow_log.len());
                self.reply(connection).with(|reply| reply.count(length as u64));
                Ok(())
            }
            "reset" => {
                match self.size_log(log) {
                    Some(log) => log.entries.clear(),
                    None => self.slow_log.clear(),
                }
                self.reply(connection).ok()
            }
            _ => {
                let count = parse_integer(count).filter(|count| *count >= -1);
                let count = count.ok_or("ERR count should be greater than or equal to -1")?;
                self.reply_entries(connection, log, usize::try_from(count).unwrap_or(usize::MAX));
                Ok(())
            }
        }
    }

    fn size_log(&mut self, log: Log) -> Option<&mut SizeLog> {
        match log {
            Log::Slow => None,
            Log::LargeRequests => Some(&mut self.connections.traffic().large_requests),
            Log::LargeReplies => Some(&mut self.connections.traffic().large_replies),
        }
    }

    fn reply_entries(&mut self, connection: ConnectionId, log: Log, count: usize) {
        let entries: Vec<LogEntry> = match self.size_log(log) {
            Some(log) => log.entries.iter().take(count).cloned().collect(),
            None => (self.slow_log.iter().take(count).cloned())
                .map(|(id, trace)| LogEntry {
                    id,
                    at_s: trace.at_s,
                    amount: trace.took_us,
                    args: trace.args,
                    address: trace.address,
                    name: trace.name,
                })
                .collect(),
        };
        self.reply(connection).with(|reply| {
            reply.array(entries.len());
            for entry in &entries {
                reply.array(6);
                [entry.id, entry.at_s, entry.amount].into_iter().for_each(|number| reply.count(number));
                reply.array(entry.args.len());
                entry.args.iter().for_each(|arg| reply.bulk(arg));
                reply.text(&entry.address);
                reply.bulk(&entry.name);
            }
        });
    }
}
