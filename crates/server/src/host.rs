//! The engines of one process. Each is a cluster member with its own thread, log and ports. They share only
//! startup, readiness and shutdown (decision 17 in `docs/decisions`).

mod descriptors;
mod permissions;

pub(crate) use permissions::is_data_file;
pub use permissions::restrict_new_files;

use crate::clock;
use crate::config::{Advertised, Settings};
use crate::disk;
use crate::http::StatusHandle;
use crate::machine;
use crate::ports::Listeners;
use crate::serve::{self, Exit};
use base::Time;
use node::api::Fatal;
use node::api::PeerAddress;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;

/// The limit on engines per process: every pair of members keeps links and exchanges heartbeats.
pub const ENGINES_MAX: u16 = 32;
/// The usual stack size of the main thread, which runs the first engine.
const STACK_BYTES: usize = 8 << 20;

/// State shared by the engines of a process.
pub(crate) struct Host {
    /// When the process started.
    pub started: Time,
    /// How many clients each engine can accept.
    pub client_capacity: usize,
    /// The first engine's cluster id, node id and peer address, once known.
    pub first: watch::Sender<Option<(u128, PeerAddress)>>,
    /// Set when an engine stops or fails, so that all stop.
    pub shutdown: watch::Sender<bool>,
    status_handles: Vec<StatusHandle>,
}

/// Runs all engines until shutdown, or until one fails. The error is a message for the operator.
pub fn run(settings: &Settings) -> Result<(), String> {
    let started = clock::now();
    crate::install::refuse_if_pending(&settings.dirs)?;
    let count = engine_count(settings)?;
    let mut settings = settings.clone();
    machine::fit_to_memory_cap(&mut settings, count.into());
    machine::fit_value_cache(&mut settings.node, count.into())?;
    let mut engines = Vec::new();
    // Open all ports first: once an engine has joined, the cluster depends on it.
    for number in 1..=count {
        let open = |settings: Settings| Ok((number, Listeners::open(&settings)?, settings));
        engines.push(
            engine_settings(&settings, number)
                .and_then(open)
                .map_err(|why| with_engine_prefix(number, why))?,
        );
    }
    let client_capacity = descriptors::clients_per_engine(&settings, count);
    for (_, _, settings) in &engines {
        settings.dirs.iter().for_each(|dir| permissions::restrict_existing(dir));
    }
    crate::allocator::spawn_purger()
        .map_err(|error| format!("the thread that returns memory can't be started: {error}"))?;
    if let Some(tls) = settings.tls {
        tls.spawn_reloader()
            .map_err(|error| format!("the thread that reloads certificates can't be started: {error}"))?;
    }
    let host = Host {
        started,
        client_capacity,
        first: watch::Sender::new(None),
        shutdown: watch::Sender::new(false),
        status_handles: StatusHandle::for_engines(count),
    };
    let run = |(number, listeners, settings)| host.run_engine(number, listeners, settings);
    let first = engines.remove(0);
    std::thread::scope(|scope| {
        let mut others = Vec::new();
        for engine in engines {
            let thread =
                std::thread::Builder::new().name(format!("engine-{}", engine.0)).stack_size(STACK_BYTES);
            others.push(thread.spawn_scoped(scope, move || run(engine)).map_err(|error| {
                host.shutdown.send_replace(true);
                format!("an engine's thread can't be started: {error}")
            })?);
        }
        let results = others.into_iter().map(|thread| thread.join().expect("a panic ends the process"));
        results.fold(run(first), Result::and)
    })
}

impl Host {
    pub(crate) fn status_handle(&self, number: u16) -> StatusHandle {
        self.status_handles[usize::from(number - 1)].clone()
    }

    fn run_engine(&self, number: u16, listeners: Listeners, settings: Settings) -> Result<(), String> {
        let _span = (number > 1).then(|| tracing::error_span!("engine", number).entered());
        let dir = settings.dirs[0].clone();
        let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
        let runtime = runtime.map_err(|error| format!("the runtime can't be started: {error}"));
        let exit =
            runtime.and_then(|runtime| runtime.block_on(serve::run(self, number, listeners, settings)));
        self.status_handle(number).end();
        match exit {
            // The other engines may still be transferring data, or may remain members.
            Ok(Exit::Removed { is_planned: true }) if number == 1 => Ok(()),
            Ok(Exit::Removed { .. }) if number == 1 => Err(Fatal::Removed.to_string()),
            Ok(Exit::RemovedWithData) if number == 1 => Err(Fatal::RemovedWithData.to_string()),
            Ok(Exit::RemovedWithData) => {
                tracing::error!("{}", Fatal::RemovedWithData);
                Ok(())
            }
            Ok(Exit::Removed { .. }) => {
                tracing::warn!(
                    "this engine was removed from the cluster and has ended: delete {}",
                    dir.display()
                );
                Ok(())
            }
            ended => {
                self.shutdown.send_replace(true);
                ended.map(drop).map_err(|why| with_engine_prefix(number, why))
            }
        }
    }
}

fn with_engine_prefix(number: u16, why: String) -> String {
    if number == 1 { why } else { format!("engine {number}: {why}") }
}

/// An engine's data directories, given the process's `dirs`.
pub fn engine_dirs(dirs: &[PathBuf], number: u16) -> Vec<PathBuf> {
    let within = |dir: &Path| if number == 1 { dir.into() } else { dir.join(format!("engine-{number}")) };
    dirs.iter().map(|dir| within(dir)).collect()
}

/// How many engines have run in these directories.
pub fn existing_engines(dirs: &[PathBuf]) -> u16 {
    (2..=ENGINES_MAX)
        .rfind(|number| engine_dirs(dirs, *number).iter().any(|dir| disk::was_used(dir)))
        .unwrap_or(1)
}

fn engine_count(settings: &Settings) -> Result<u16, String> {
    let before = existing_engines(&settings.dirs);
    match settings.engines {
        Some(wanted) if wanted < before => Err(format!(
            "--engines {wanted} would leave the shards in {} unserved. Start with --engines {before}; with three machines or more, the last \
             one can then be taken out (SIHAI REMOVE NODE, with its id from sihai status), and its directory deleted",
            engine_dirs(&settings.dirs, before)[0].display()
        )),
        wanted => Ok(wanted.unwrap_or(before)),
    }
}

/// The settings of engine `number`. Each engine's ports are one higher than the previous engine's.
fn engine_settings(first: &Settings, number: u16) -> Result<Settings, String> {
    let shift = |port: u16| match port {
        0 => Ok(0),
        port => port
            .checked_add(number - 1)
            .ok_or(format!("there are too few ports above {port}: choose a lower one")),
    };
    let shifted = |address: SocketAddr| shift(address.port()).map(|port| SocketAddr::new(address.ip(), port));
    let mapped =
        |given: Advertised| given.port.map(shift).transpose().map(|port| Advertised { port, ..given });
    Ok(Settings {
        dirs: engine_dirs(&first.dirs, number),
        client: shifted(first.client)?,
        peer: shifted(first.peer)?,
        http: shifted(first.http)?,
        advertise: first.advertise.clone().map(mapped).transpose()?,
        advertise_peer: first.advertise_peer.clone().map(mapped).transpose()?,
        node: node::Config {
            seed: crate::random::u64(),
            sentinel_port: first.node.sentinel_port.filter(|_| number == 1),
            ..first.node.clone()
        },
        ..first.clone()
    })
}
