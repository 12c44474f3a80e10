//! The budget of file descriptors. Every use except clients is bounded, and is reserved first for every
//! engine. Clients get the rest. So no number of connections to any port takes the descriptors that storage
//! needs.

use crate::config::Settings;
use crate::{http, inbound};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The fewest descriptors that a process reserves.
const RESERVED_MIN: u64 = 256;
/// The descriptors for standard streams, name lookups, and files that are open only briefly.
const PER_PROCESS: u64 = 32;
/// The descriptors for an engine's two runtimes, its connections for MIGRATE, and connections that are
/// accepted only to be rejected.
const PER_ENGINE: u64 = 20;
/// The descriptors for a directory's lock, spare segment, spares and other files, besides segments and
/// snapshots.
const PER_DIRECTORY: u64 = 20;
/// The least segment size that the estimate assumes. Shorter segments are for tests, which have little data.
const SEGMENT_BYTES_USUAL: u64 = 64 << 20;
/// With a value cache, the data is assumed to be up to this many times as large as the memory.
const DATA_PER_MEMORY: u64 = 10;
/// The descriptors for the runtime of an I/O thread, or of the thread that accepts their connections.
const PER_IO_THREAD: u64 = 4;
/// Descriptors for peer links are reserved for this many machines, each with as many engines as this process.
const MACHINES: u64 = 12;
/// Clients get at least this fraction (1/n) of the limit, even if that cuts into the reserve.
const CLIENTS_SHARE_MIN: u64 = 8;
/// No more clients than this, however many files may be open.
const CLIENTS_MAX: u64 = u32::MAX as u64;

/// Raises the limit of open files as far as it goes, and returns how many clients each engine may have.
pub(super) fn clients_per_engine(settings: &Settings, engines: u16) -> usize {
    let (wanted, reserved) = (settings.node.clients_max as u64, reserved(settings, engines.into()));
    let Some(limit) = raise_limit(wanted.saturating_add(reserved)) else { return CLIENTS_MAX as usize };
    let left = limit.saturating_sub(reserved);
    let fit = left.max(limit / CLIENTS_SHARE_MIN).min(CLIENTS_MAX);
    if left < fit {
        tracing::warn!(
            "the limit of open files ({limit}) is too low: storage, peers and HTTP may need {reserved}, and only {fit} clients are \
             accepted. Raise it with ulimit -n"
        );
    } else if fit < wanted {
        tracing::warn!(
            "{wanted} clients are allowed, but the limit of open files ({limit}) leaves room for {fit}: raise it with ulimit -n"
        );
    }
    (fit / u64::from(engines)).max(1) as usize
}

/// The descriptors that all engines together may need for everything but clients.
fn reserved(settings: &Settings, engines: u64) -> u64 {
    // The shards, the meta group and the local group. `--shards` isn't repeated on later starts, so count the
    // snapshots too.
    let groups = snapshots_on_disk(settings).max(u64::from(settings.node.shards) + 2);
    // Each group keeps its snapshot open, and a second snapshot while that is being written. A value cache
    // opens both files again, and a spill file for each.
    let files = if settings.node.value_cache.is_some() { 6 } else { 2 } * groups
        + segments_max(settings, engines)
        + PER_DIRECTORY;
    let storage = settings.dirs.len() as u64 * files;
    let listeners = ((2 + usize::from(settings.node.sentinel_port.is_some())) * settings.bind.len()
        + settings.http_addresses().len()) as u64;
    let peers = inbound::HANDSHAKES_MAX as u64 + 2 * MACHINES * engines;
    let io_threads = settings.node.io_threads as u64;
    let runtimes = (io_threads + io_threads.min(1)) * PER_IO_THREAD;
    let engine =
        storage + runtimes + listeners + peers + http::connections::CONNECTIONS_MAX as u64 + PER_ENGINE;
    (PER_PROCESS + engines * engine).max(RESERVED_MIN)
}

/// The most log segments that an engine may have. The log may grow to half of the data. The data is assumed
/// to be as large as the memory, or `DATA_PER_MEMORY` times as large with a value cache.
fn segments_max(settings: &Settings, engines: u64) -> u64 {
    let data_bytes = settings.node.memory_cap_bytes.unwrap_or(crate::machine::total_bytes() / engines);
    let data_bytes = data_bytes * settings.node.value_cache.map_or(1, |_| DATA_PER_MEMORY);
    let for_data = data_bytes / 2 / settings.segment_bytes.max(SEGMENT_BYTES_USUAL);
    u64::from(settings.node.log_segments_max).max(if settings.node.log_grows_with_data {
        for_data
    } else {
        0
    })
}

fn snapshots_on_disk(settings: &Settings) -> u64 {
    let files = std::fs::read_dir(&settings.dirs[0]).into_iter().flatten().flatten();
    files.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"snapshot-")).count() as u64
}

/// Raises the limit of open files to the hard limit, because CONFIG SET maxclients may want more clients
/// later. Returns the new limit, or `None` if open files are unlimited.
fn raise_limit(needed: u64) -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = maximum.unwrap_or(needed).max(current?);
    setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }).map_or(current, |()| Some(raised))
}
