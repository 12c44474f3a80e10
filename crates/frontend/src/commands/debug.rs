//! The DEBUG subcommands that apply to Sihai and can't damage data.

use super::CommandResult;
use super::sihai::parse_node_id;
use crate::args::{parse_number, require_number};
use crate::frontend::Frontend;
use base::Duration;
use env::Env;
use env::api::Level;
use env::request::ConnectionId;
use resp::number::parse_integer;

/// The longest DEBUG SLEEP, in seconds.
const SLEEP_S_MAX: f64 = 3600.0;

/// The longest DEBUG DELAY, in milliseconds.
const DELAY_MS_MAX: i64 = 1_000;

const DROP_USAGE: &str = "ERR DEBUG DROP takes a node's id, and 1 to drop its messages or 0 to accept them";

const HELP: [&str; 21] = [
    "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DELAY <milliseconds>",
    "    Add this time to every round trip between this node and its peers.",
    "DROP <node-id> <0|1>",
    "    Drop (1) or accept again (0) all messages that arrive from this peer.",
    "ERROR <message>",
    "    Reply with this error, to test a client's error handling.",
    "ISOLATE <0|1>",
    "    Simulate (1) or end (0) a network partition that isolates this node.",
    "JOURNEY <command> [<arg> ...]",
    "    Execute a command (or EXEC), and return its reply and its trace.",
    "JOURNEY",
    "    Return the traces of the commands in the slow log.",
    "SET-ACTIVE-EXPIRE <0|1>",
    "    Turn active expiry off or on for the shards that this node leads.",
    "SLEEP <seconds>",
    "    Reply after this delay; only this client waits.",
    "STRINGMATCH-LEN <length> <pattern>",
    "    Match a pattern against a string of this length.",
    "HELP",
    "    Print this help.",
];

impl Frontend<'_> {
    pub(super) fn debug_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        match (args[1].to_ascii_lowercase().as_slice(), &args[2..]) {
            // Unlike in Redis, only the calling client waits.
            (b"sleep", [seconds]) => {
                let seconds = std::str::from_utf8(seconds).ok().and_then(|text| text.parse::<f64>().ok());
                let seconds = seconds.filter(|seconds| (0.0..=SLEEP_S_MAX).contains(seconds));
                let seconds =
                    seconds.ok_or("ERR the time to sleep must be a number of seconds from 0 to 3600")?;
                self.diagnostics().begin_sleep(
                    connection,
                    args,
                    Duration::from_nanos((seconds * 1e9) as u64),
                );
            }
            (b"isolate", [switch]) => {
                let on = match *switch {
                    b"0" => false,
                    b"1" => true,
                    _ => return Err(
                        "ERR DEBUG ISOLATE takes 1 to isolate this node from its peers, or 0 to reconnect it"
                            .into(),
                    ),
                };
                if on != self.env.isolated() {
                    self.env.set_isolated(on);
                    self.env.log(
                        Level::Warn,
                        if on {
                            "DEBUG ISOLATE: this node drops all messages to and from its peers, until DEBUG ISOLATE 0 or a restart"
                        } else {
                            "DEBUG ISOLATE 0: this node exchanges messages with its peers again"
                        },
                    );
                }
                return self.reply(connection).ok();
            }
            (b"drop", [node, switch]) => {
                return debug_drop(self.env, node, switch).and_then(|()| self.reply(connection).ok());
            }
            (b"drop", _) => return Err(DROP_USAGE.into()),
            (b"delay", args) => {
                return debug_delay(self.env, args).and_then(|()| self.reply(connection).ok());
            }
            (b"journey", traced) => return self.debug_journey(connection, traced),
            (b"set-active-expire", [switch]) => {
                let active = require_number::<i64>(switch)? != 0;
                self.raft.timers_mut().set_active_expire(active);
                return self.reply(connection).ok();
            }
            (b"stringmatch-len", [length, pattern]) => {
                let length = parse_number::<usize>(length).filter(|length| *length <= 1 << 20);
                let length = length.ok_or("ERR value is not an integer or out of range")?;
                let matches = command::glob::matches(pattern, &vec![b'a'; length]);
                self.reply(connection).with(|reply| reply.integer(i64::from(matches)));
            }
            // For testing how a client library handles errors.
            (b"error", [text]) => {
                return Err(String::from_utf8_lossy(text).replace(['\r', '\n'], " ").into());
            }
            (b"help", []) => self.reply(connection).lines(&HELP),
            (name, _) => {
                let name = String::from_utf8_lossy(name).into_owned();
                return Err(format!(
                    "ERR DEBUG {name} is not answered here: it concerns Redis's internals, or could damage stored data. Try \
                     DEBUG HELP."
                )
                .into());
            }
        }
        Ok(())
    }
}

fn debug_delay(env: &mut Env, args: &[&[u8]]) -> CommandResult {
    let millis = if let [millis] = args { parse_integer(millis) } else { None };
    let millis = millis.filter(|it| (0..=DELAY_MS_MAX).contains(it)).ok_or_else(|| {
        format!("ERR DEBUG DELAY takes the milliseconds to add to a round trip, from 0 to {DELAY_MS_MAX}")
    })?;
    let delay = Duration::from_millis(millis as u64);
    if delay != env.link_delay() {
        env.set_link_delay(delay);
        env.log(Level::Warn, format!("DEBUG DELAY: this node now adds {millis} ms to its round trips"));
    }
    Ok(())
}

fn debug_drop(env: &mut Env, node: &[u8], switch: &[u8]) -> CommandResult {
    let node = parse_node_id(node)?;
    let text = match switch {
            b"1" if !env.peers().contains_key(&node) => {
                return Err(format!("ERR node {node} is not a peer of this node").into());
            }
            b"1" => env.dropped_peers_mut().insert(node).then(|| {
                format!(
                    "DEBUG DROP: this node drops all messages from node {node}, until DEBUG DROP {node} 0 or a restart"
                )
            }),
            b"0" => env.dropped_peers_mut().remove(&node).then(|| {
                format!("DEBUG DROP {node} 0: this node accepts the messages from node {node} again")
            }),
            _ => return Err(DROP_USAGE.into()),
        };
    if let Some(text) = text {
        env.log(Level::Warn, text);
    }
    Ok(())
}
