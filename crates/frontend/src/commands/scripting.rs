//! The SCRIPT and FUNCTION commands. Scripts and libraries live in the catalog; a worker validates their
//! source before a change is proposed.

use super::{CommandResult, is, lossy};
use crate::scripts::dump::{dump_libraries, libraries_in_dump};
use crate::scripts::{Purpose, ScriptLoader, check_library_memory};
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::state::scripts::{LibraryRecord, RestorePolicy};
use command::{Spec, glob};
use coordinator::scripts::tasks::KillTarget;
use env::request::ConnectionId;
use resp::Writer;
use script::Sha;

impl ScriptLoader<'_> {
    pub(super) fn script_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.short_name(), &args[2..]) {
            ("load", [text]) => {
                self.check_script(connection, Bytes::copy_from_slice(text));
                Ok(())
            }
            ("show", [name]) => {
                let source = Sha::parse(name).and_then(|sha| self.coordinator.script_source(self.raft, sha));
                let source = source.ok_or("NOSCRIPT No matching script.")?;
                self.reply(connection).with(|reply| reply.bulk(&source));
                Ok(())
            }
            ("exists", names) => {
                let mut is_known = |sha| self.coordinator.script_source(self.raft, sha).is_some();
                let known =
                    Vec::from_iter(names.iter().map(|name| Sha::parse(name).is_some_and(&mut is_known)));
                self.reply(connection).with(|reply| {
                    reply.array(known.len());
                    known.iter().for_each(|known| reply.integer(i64::from(*known)));
                });
                Ok(())
            }
            ("flush", options) => {
                match options {
                    [] => {}
                    [option] if is(option, "sync") || is(option, "async") => {}
                    _ => return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
                }
                self.changer().propose(connection, args, &CatalogCommand::FlushScripts);
                Ok(())
            }
            ("kill", _) => {
                self.coordinator.scripts().kill(KillTarget::Scripts)?;
                self.reply(connection).ok()
            }
            ("debug", [option]) if is(option, "no") => self.reply(connection).ok(),
            ("debug", [option]) if is(option, "yes") || is(option, "sync") => {
                Err("ERR there is no debugger for scripts; use redis.log to write to the node's log".into())
            }
            ("debug", _) => Err("ERR Use SCRIPT DEBUG YES/SYNC/NO".into()),
            _ => self.reply(connection).help("script"),
        }
    }

    pub(super) fn function_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match (spec.short_name(), &args[2..]) {
            ("load", [options @ .., code]) => {
                let mut policy = RestorePolicy::Add;
                for option in options {
                    if !is(option, "replace") {
                        return Err(format!("ERR Unknown option given: {}", lossy(option)).into());
                    }
                    policy = RestorePolicy::Replace;
                }
                check_library_memory(self.connections, self.env, self.raft)?;
                // The catalog checks this again when it applies the change; this check gives Redis's error
                // text.
                if let Ok(header) = script::Header::of_library(code)
                    && policy == RestorePolicy::Add
                    && let Some(meta) = self.raft.catalog()
                    && meta.scripts().libraries().any(|library| library.name == header.name)
                {
                    return Err(format!("ERR Library '{}' already exists", header.name).into());
                }
                self.load_libraries(
                    connection,
                    vec![Bytes::copy_from_slice(code)],
                    Purpose::Libraries { policy, replies_name: true },
                );
                Ok(())
            }
            ("delete", [name]) => {
                self.changer().propose(
                    connection,
                    args,
                    &CatalogCommand::DeleteLibrary { name: lossy(name).into_owned() },
                );
                Ok(())
            }
            ("flush", options) => {
                match options {
                    [] => {}
                    [option] if is(option, "sync") || is(option, "async") => {}
                    [_] => return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
                    _ => return Err(wrong_arity("flush")),
                }
                self.changer().propose(connection, args, &CatalogCommand::FlushLibraries);
                Ok(())
            }
            ("list", options) => self.list_libraries(connection, options),
            ("stats", _) => self.function_stats(connection),
            ("dump", _) => {
                let Some(meta) = self.raft.catalog() else { return Err(no_catalog()) };
                let dump = dump_libraries(meta.scripts().libraries());
                self.reply(connection).with(|reply| reply.bulk(&dump));
                Ok(())
            }
            ("restore", [payload, options @ ..]) => {
                let policy = match options {
                    [] => RestorePolicy::Add,
                    [option] if is(option, "append") => RestorePolicy::Add,
                    [option] if is(option, "replace") => RestorePolicy::Replace,
                    [option] if is(option, "flush") => RestorePolicy::Flush,
                    [_] => {
                        return Err("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".into());
                    }
                    _ => return Err(wrong_arity("restore")),
                };
                check_library_memory(self.connections, self.env, self.raft)?;
                let texts = libraries_in_dump(payload, self.raft.memory().least_allowance(self.env))?;
                self.load_libraries(connection, texts, Purpose::Libraries { policy, replies_name: false });
                Ok(())
            }
            ("kill", _) => {
                self.coordinator.scripts().kill(KillTarget::Functions)?;
                self.reply(connection).ok()
            }
            _ => self.reply(connection).help("function"),
        }
    }

    fn list_libraries(&mut self, connection: ConnectionId, options: &[&[u8]]) -> CommandResult {
        let (mut pattern, mut with_code) = (None, false);
        let mut rest = options.iter();
        while let Some(option) = rest.next() {
            if is(option, "withcode") && !with_code {
                with_code = true;
            } else if is(option, "libraryname") && pattern.is_none() {
                pattern = Some(*rest.next().ok_or("ERR library name argument was not given")?);
            } else {
                return Err(format!("ERR Unknown argument {}", lossy(option)).into());
            }
        }
        let Some(meta) = self.raft.catalog() else { return Err(no_catalog()) };
        let libraries: Vec<LibraryRecord> = meta
            .scripts()
            .libraries()
            .filter(|library| {
                pattern.is_none_or(|pattern| {
                    let name = library.name.to_ascii_lowercase();
                    glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes())
                })
            })
            .cloned()
            .collect();
        self.reply(connection).with(|reply| {
            reply.array(libraries.len());
            libraries.iter().for_each(|library| describe(library, with_code, reply));
        });
        Ok(())
    }

    fn function_stats(&mut self, connection: ConnectionId) -> CommandResult {
        let Some(meta) = self.raft.catalog() else { return Err(no_catalog()) };
        let scripts = meta.scripts();
        let (libraries, functions) = (scripts.libraries().len(), scripts.function_count());
        let now = self.env.now();
        let running = self.coordinator.scripts().running().find(|task| task.is_function);
        let running = running.map(|task| (task.args.clone(), now.since(task.since)));
        self.reply(connection).with(|reply| {
            reply.map(2);
            reply.text("running_script");
            match running {
                None => reply.null(),
                Some((args, took)) => {
                    reply.map(3);
                    reply.text("name");
                    reply.bulk(args.get(1).map_or(&b""[..], |name| name));
                    reply.text("command");
                    reply.array(args.len());
                    args.iter().for_each(|arg| reply.bulk(arg));
                    reply.text("duration_ms");
                    reply.count(took.as_millis() as u64);
                }
            }
            reply.text("engines");
            reply.map(1);
            reply.text("LUA");
            reply.map(2);
            reply.text("libraries_count");
            reply.count(libraries as u64);
            reply.text("functions_count");
            reply.count(functions as u64);
        });
        Ok(())
    }
}

pub(super) fn no_catalog() -> std::borrow::Cow<'static, str> {
    "TRYAGAIN this node has just started and doesn't know the cluster yet; retry".into()
}

fn wrong_arity(subcommand: &'static str) -> std::borrow::Cow<'static, str> {
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try FUNCTION HELP.")
        .into()
}

/// One library, as FUNCTION LIST shows it.
fn describe(library: &LibraryRecord, with_code: bool, reply: &mut Writer<'_>) {
    reply.map(if with_code { 4 } else { 3 });
    reply.text("library_name");
    reply.text(&library.name);
    reply.text("engine");
    reply.text("LUA");
    reply.text("functions");
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        reply.text("name");
        reply.text(&function.name);
        reply.text("description");
        reply.bulk_or_null(function.description.as_deref());
        reply.text("flags");
        let names = function.flags.names();
        reply.set(names.clone().count());
        names.for_each(|name| reply.simple(name));
    }
    if with_code {
        reply.text("library_code");
        reply.bulk(&library.code);
    }
}
