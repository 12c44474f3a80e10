//! JOB START: parses the options, and checks what the gateway can. The catalog checks the rest.

use super::JobCommands;
use crate::connection::reply::CommandResult;
use crate::scripts::{Purpose, check_library_memory};
use base::database::Kind;
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::jobs::{ARGUMENTS_BYTES_MAX, JobChange, JobSpec, NAME_BYTES_MAX, looks_like_option};
use catalog::state::databases::is_available;
use command::args::is;
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// A function name is cut to this length, which no function exceeds, so that a huge argument isn't logged.
const FUNCTION_BYTES_MAX: usize = 4096;

/// The source of a library that comes with JOB START.
enum Library {
    /// From the LIBRARY option. Only this job uses the library.
    Own(Bytes),
    /// From the LOAD option. The library is also loaded for everyone, as by FUNCTION LOAD.
    Loaded(Bytes),
}

impl JobCommands<'_> {
    pub(super) fn start_job(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let (name, (mut spec, library)) = (name(args[2])?, parse(args[3], &args[4..])?);
        if matches!(library, Some(Library::Loaded(_))) {
            check_library_memory(self.connections, self.env, self.raft)?;
        }
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        // A job sees all key names and runs a function, so its user needs SCAN and FCALL. A job that brings
        // its own library also needs FUNCTION LOAD.
        let needs = [&[&b"scan"[..], b"0"][..], &[b"fcall", args[3], b"0"], &[b"function", b"load", b""]];
        for needed in needs.into_iter().take(if library.is_some() { 3 } else { 2 }) {
            let command = command::resolve(needed).expect("all are in the table");
            if client.user().check(command, needed).is_err() {
                return Err(format!("NOPERM a job takes a user who may run '{}'", command.name).into());
            }
        }
        spec.user = client.user().name().clone();
        let index = client.database();
        spec.database =
            self.raft.database(index).ok_or_else(|| self.raft.replicas().missing_database_error(index))?;
        if let Some(error) = self.available.initial_sync_error(self.env, spec.database) {
            return Err(error.into());
        }
        check_same_copy(self.env, self.raft, &name, &spec)?;
        let spec = Box::new(spec);
        match library {
            Some(Library::Own(code)) => {
                self.loader().load_libraries(connection, vec![code], Purpose::Job { name, spec })
            }
            Some(Library::Loaded(code)) => {
                self.loader().load_libraries(connection, vec![code], Purpose::LoadForJob { name, spec })
            }
            None => {
                let start = JobChange::Start { name, spec, gateway: self.env.me(), library: None };
                self.changer().propose(connection, args, &CatalogCommand::Job(start));
            }
        }
        Ok(())
    }
}

/// Fails if a job of this name exists for another node's copy of a local database. All copies share one
/// id, so the catalog would mistake the new job for a repeated start of the existing job.
fn check_same_copy(env: &Env, raft: &MultiRaft, name: &str, spec: &JobSpec) -> Result<(), String> {
    let known = raft.catalog().and_then(|catalog| catalog.jobs().named(name.as_bytes()));
    let known =
        known.filter(|job| job.definition.spec.database == spec.database && !is_available(spec.database));
    match known.and_then(|job| job.node) {
        Some(node) if node != env.me() => Err(format!(
            "ERR job '{name}' exists for node {node}'s copy of this local database: choose another name, or \
             remove it with JOB DELETE"
        )),
        _ => Ok(()),
    }
}

fn name(arg: &[u8]) -> Result<String, String> {
    let is_valid =
        |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    str::from_utf8(arg).ok().filter(is_valid).map(String::from).ok_or_else(|| {
        format!("ERR a job's name is text of 1 to {NAME_BYTES_MAX} bytes, without control characters")
    })
}

/// Parses the options of JOB START. Returns the job's specification, and its library if one is given.
fn parse(function: &[u8], mut options: &[&[u8]]) -> Result<(JobSpec, Option<Library>), String> {
    let text = |arg: &[u8]| String::from_utf8_lossy(&arg[..arg.len().min(FUNCTION_BYTES_MAX)]).into_owned();
    let mut spec = JobSpec { function: text(function), ..JobSpec::default() };
    let (mut library, mut is_literal) = (None, false);
    while let [option, rest @ ..] = options {
        if is(option, "args") {
            spec.arguments = rest.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
            break;
        }
        if is(option, "dryrun") {
            (spec.is_dry_run, options) = (true, rest);
            continue;
        }
        if is(option, "literal") {
            (is_literal, options) = (true, rest);
            continue;
        }
        let shown = option[..option.len().min(64)].escape_ascii();
        let value =
            || rest.first().copied().ok_or_else(|| format!("ERR syntax error: {shown} needs a value"));
        match &option.to_ascii_lowercase()[..] {
            b"match" => spec.pattern = Some(Bytes::copy_from_slice(value()?)),
            b"type" => {
                let kind = Kind::named(value()?);
                spec.kind = Some(kind.ok_or("ERR TYPE is one of string, list, set, hash, zset and stream")?);
            }
            b"library" => library = Some(Library::Own(Bytes::copy_from_slice(value()?))),
            b"load" => library = Some(Library::Loaded(Bytes::copy_from_slice(value()?))),
            b"combine" => spec.combine = Some(text(value()?)),
            b"merge" => spec.merge = Some(text(value()?)),
            b"rate" => spec.rate = count(value()?, "RATE")?,
            b"skip" => spec.skip = count(value()?, "SKIP")?,
            _ => {
                return Err(format!(
                    "ERR syntax error: JOB START has no option '{shown}'. The function's arguments follow ARGS"
                ));
            }
        }
        options = &rest[1..];
    }
    if spec.argument_bytes() > ARGUMENTS_BYTES_MAX {
        return Err(format!(
            "ERR a job's arguments take at most {ARGUMENTS_BYTES_MAX} bytes (job-arguments-bytes-max)"
        ));
    }
    let mut words = spec.arguments.iter().filter_map(|argument| str::from_utf8(argument).ok());
    if let Some(word) = words.find(|word| !is_literal && looks_like_option(word)) {
        return Err(format!(
            "ERR '{}' follows ARGS, so it would be an argument of the function, and no option of the job. Nothing \
             was started: put it before ARGS, or put LITERAL there",
            word.chars().take(64).collect::<String>().escape_debug()
        ));
    }
    Ok((spec, library))
}

/// Parses the value of RATE or SKIP.
pub(super) fn count(arg: &[u8], option: &str) -> Result<u64, String> {
    let count = command::args::integer(arg).ok().and_then(|count| u64::try_from(count).ok());
    count.ok_or_else(|| format!("ERR {option} takes a whole number that isn't negative"))
}
