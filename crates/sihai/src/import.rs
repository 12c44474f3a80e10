//! `sihai import`: loads the keys of a Redis file, or of a running Redis or Redis Cluster, into a running
//! node.
//!
//! Every source becomes an RDB stream: a file (`input`), a replayed append-only file (`aof`), or a server's
//! full sync to a replica (`live`, `cluster`). `run` reads the stream and hands its keys to `load`. The
//! progress in a file is saved next to that file (`state`).
//!
//! The running Redis of `--from` is called the *origin*, and the Sihai cluster the *target*. With `--follow`,
//! the origin's replication stream is applied after the initial copy (`follow`, `apply`, `link`).
//!
//! An import never overwrites a key unless asked to, and never exits with status 0 while data are missing.

/// Append-only files.
mod aof;
/// Applies an origin's changes to the target.
mod apply;
/// The command line.
pub mod arguments;
/// The masters of a Redis Cluster.
mod cluster;
/// Expiry times while an origin is followed.
mod deadlines;
/// Rewrites the commands of all Redis and Valkey versions into one form.
mod dialect;
/// The memory that a dry run predicts.
mod estimate;
/// Reads an origin's replication stream.
mod follow;
/// The keys that an import has written.
mod imported_keys;
/// Files, pipes and gzip.
mod input;
/// The function libraries of a server.
mod libraries;
/// The rate limit.
mod limit;
/// The connection that applies changes exactly once.
mod link;
/// LMOVEM of Redis 8.10.
mod list_move;
/// Copies running servers.
mod live;
/// The key that records an import's progress in the target.
mod marker;
/// The modes of the target's databases.
mod modes;
/// The keys that the target had before an import.
mod own_keys;
/// Rewrites commands for `--db` and `--into`.
mod remap;
/// Messages about items that can't be taken.
mod report;
/// Reads an RDB stream and sends its keys.
mod run;
/// The origin's settings and users that the target lacks.
mod settings;
/// Saved progress.
mod state;
/// Compares a running server with its copy.
mod verify;

use self::arguments::Import;
use crate::Exit;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use crate::load::evictions::Evictions;
use crate::load::sender::{Existing, Target};
use crate::progress::Progress;
use client::human::agreeing;
use client::outln;
use estimate::Estimate;
use input::Input;
use modes::{AvailableTargets, Databases};
use run::Run;
use serde::{Deserialize, Serialize};
use state::State;
use std::path::Path;
use std::time::Instant;

/// Which source databases are imported, and into which target databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DbMapping {
    /// Import only this database.
    pub only: Option<u64>,
    /// Import into this database instead of the original one.
    pub into: Option<u64>,
}

impl DbMapping {
    /// The target database for a source database; `None` if it isn't selected.
    pub fn target_of(&self, database: u64) -> Option<u64> {
        let wanted = self.only.is_none_or(|only| only == database);
        wanted.then(|| self.into.unwrap_or(database))
    }

    /// Whether keys of several databases go into one.
    pub fn merges(&self) -> bool {
        self.only.is_none() && self.into.is_some()
    }
}

/// The arguments of an import and the facts about its target. Imports from files and from servers share them.
struct Context<'a> {
    arguments: &'a Import,
    mapping: DbMapping,
    target: Target,
    /// The target's databases. Empty in a dry run without a target.
    databases: Databases,
    /// The memory estimate, which only a dry run has.
    estimate: Option<Estimate>,
}

impl<'a> Context<'a> {
    /// Fetches the target's status and databases. Except in a dry run, an unreachable target fails here,
    /// before any long work.
    fn new(arguments: &'a Import, mapping: DbMapping) -> Result<Self, String> {
        let (address, credentials) = (arguments.asked.addr.clone(), arguments.asked.credentials()?);
        let report = crate::query::fetch_report(&address, &credentials);
        // A user may be allowed to write, but not to read the status.
        let named = report
            .as_ref()
            .map_or_else(|_| Endpoint::unchecked(&address), |it| Endpoint::named(&address, it));
        let existing = match (arguments.replace, arguments.skip_existing) {
            (true, _) => Existing::Replace,
            (false, true) => Existing::Keep,
            (false, false) => Existing::Fail,
        };
        let mut target = Target {
            address,
            gateways: Gateways::only(named.clone()),
            credentials,
            existing,
            resumed: false,
        };
        let databases = match arguments.dry_run && report.is_err() {
            true => Databases::default(),
            false => Databases::of(&target)?,
        };
        if databases.allow_any_node(mapping) && !arguments.verify {
            target.gateways = Gateways::of_cluster(&named, &target.credentials);
        }
        Ok(Self {
            arguments,
            mapping,
            target,
            databases,
            estimate: arguments.dry_run.then(|| Estimate::new(report)),
        })
    }

    /// The target, unless this is a dry run without one.
    fn reachable_target(&self) -> Option<&Target> {
        self.estimate.as_ref().is_none_or(Estimate::has_target).then_some(&self.target)
    }
}

/// Runs the import.
pub fn run(arguments: &Import) -> Result<Exit, String> {
    if arguments.file.as_deref().is_some_and(client::url::is_url) {
        return Err("FILE is a URL: to copy a running Redis, give it with --from".into());
    }
    let origin = arguments.from.as_ref().map(|url| live::origin_of(arguments, url)).transpose()?;
    let named = origin.as_ref().and_then(|origin| origin.database);
    if arguments.db.zip(named).is_some_and(|(one, other)| one != other) {
        return Err("--db and the URL of --from name different databases: give only one".into());
    }
    let only = arguments.db.or(named);
    let context = Context::new(arguments, DbMapping { only, into: arguments.into })?;
    let target = &context.target;
    let evictions = match arguments.dry_run {
        true => Evictions::default(),
        false => Evictions::count(target.gateways.current(), &target.credentials),
    };
    let exit = match (&arguments.file, &origin) {
        (Some(path), _) => import_file(&context, path),
        (None, Some(origin)) => live::import(&context, origin),
        (None, None) => Err("name a file, or a running Redis with --from".into()),
    }?;
    if let Some(estimate) = context.estimate {
        return Ok(if estimate.print(target) { exit } else { Exit::WithExceptions });
    }
    let evicted @ 1.. = evictions.further(target.gateways.current(), &target.credentials) else {
        return Ok(exit);
    };
    let keys = client::human::keys(evicted);
    outln!("The cluster has evicted {keys} meanwhile, so imported ones may be missing: it is at maxmemory.");
    Ok(if matches!(exit, Exit::Success) { Exit::WithExceptions } else { exit })
}

fn import_file(context: &Context<'_>, path: &Path) -> Result<Exit, String> {
    let (arguments, mapping, mut target) = (context.arguments, context.mapping, context.target.clone());
    let began = Instant::now();
    let mut input = Input::open(path, arguments.state.as_deref(), mapping)?;
    match AvailableTargets::of(&context.databases, mapping) {
        Some(available) if input.is_stored_rdb => {
            available.check(&mut Input::open(path, None, mapping)?.bytes, input.total_bytes)?;
        }
        Some(available) if available.are_likely() => input.preview(|bytes| available.check(bytes, None))?,
        _ => {}
    }
    let state_path = input.state_path.clone().filter(|_| !arguments.dry_run);
    let earlier = match &state_path {
        Some(path) if !arguments.restart => earlier_import(path, &target, mapping)?,
        _ => None,
    };
    let reader = input.reader(earlier.as_ref())?;
    target.resumed = earlier.is_some();
    let mut progress = Progress::new(reader.position(), input.total_bytes);
    if let Some(state) = &earlier {
        let done = client::human::keys(state.counts.imported);
        progress.print_line(&format!(
            "going on where an earlier import stopped: {done} {} in",
            agreeing(state.counts.imported, "was", "were")
        ));
    }
    let mut run =
        Run::new(&target, mapping, arguments.connections.into(), context.estimate.as_ref(), progress)?;
    if let Some(path) = state_path {
        run.save_state_to(path, input.stored_bytes, earlier);
    }
    input.skipped.iter().for_each(|line| run.report_skipped(line));
    if let Err(message) = run.pump(&mut input.bytes, reader).and_then(|()| run.finish()) {
        return Err(run.failed(&message));
    }
    run.remove_state();
    // The input's skipped items are counted last, to keep them out of the state file: a resumed import finds
    // them again.
    run.counts.left_out += input.skipped.len() as u64;
    outln!("{}", run.counts.summary(began.elapsed(), arguments.dry_run));
    Ok(if run.counts.is_incomplete() { Exit::WithExceptions } else { Exit::Success })
}

/// The saved state of an interrupted import, checked against this target and mapping.
fn earlier_import(path: &Path, target: &Target, mapping: DbMapping) -> Result<Option<State>, String> {
    let Some(state) = State::read(path)? else { return Ok(None) };
    if state.target != target.address || state.choice != mapping {
        return Err(format!(
            "{} is of an import into {} with other databases: give the same --addr, --db and --into, or --restart to start over",
            path.display(),
            state.target
        ));
    }
    if !state.traces.matches(&mut target.connect()?).map_err(|error| target.failed(&error))? {
        return Err(format!(
            "{} says that the target has {} already, but it hasn't: {} was emptied since then, or is another cluster. Give --restart to start over",
            path.display(),
            client::human::keys(state.counts.imported),
            target.address
        ));
    }
    Ok(Some(state))
}
