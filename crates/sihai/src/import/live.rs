//! `--from`: copies a running Redis, or all masters of a Redis Cluster at once, each on a thread of its own.
//!
//! The threads share only [`Shared`]. The first failure stops them all.

use super::Context;
use super::apply::{Applier, Tracking};
use super::arguments::Import;
use super::cluster::{self, Master};
use super::estimate::Estimate;
use super::follow::{self, Acknowledger};
use super::link::Link;
use super::marker::{self, Marker};
use super::modes::AvailableTargets;
use super::own_keys::OwnKeys;
use super::report::START_OVER;
use super::run::Run;
use super::settings::MemoryLimit;
use super::{settings, verify};
use crate::Exit;
use crate::load::Counts;
use crate::origin::Origin;
use crate::progress::Progress;
use base::OrdSet;
use client::connection::{Connection, Credentials};
use client::human::{agreeing, plural};
use client::tls::ConnectorOptions;
use client::{errln, outln};
use keyspace::rdb::file::Reader;
use server::signals::Signals;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// How often the masters of a cluster are asked whether their slots have moved.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A signal this soon after the first is its duplicate, as `timeout` and some shells send one.
const DUPLICATE_SIGNAL_WITHIN: Duration = Duration::from_secs(1);

/// State that the copies of all origins share.
#[derive(Debug)]
pub struct Shared {
    origins: usize,
    began: Instant,
    stop: Arc<AtomicBool>,
    signals: OnceLock<Result<(), String>>,
    failure: OnceLock<String>,
    /// The function libraries that were sent; every master of a cluster has its own copy of them.
    libraries: Mutex<OrdSet<Vec<u8>>>,
    /// How many origins are copied, and the sum of their counts.
    copied: Mutex<(usize, Counts)>,
    caught_up: AtomicUsize,
    is_incomplete: AtomicBool,
}

impl Shared {
    fn new(origins: usize) -> Self {
        Self {
            origins,
            began: Instant::now(),
            stop: Arc::default(),
            signals: OnceLock::new(),
            failure: OnceLock::new(),
            libraries: Mutex::default(),
            copied: Mutex::default(),
            caught_up: AtomicUsize::new(0),
            is_incomplete: AtomicBool::new(false),
        }
    }

    /// Whether a signal has come or a copy has failed.
    pub fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Whether this library has yet to be sent; the caller then sends it.
    pub fn claim_library(&self, source: &[u8]) -> bool {
        self.libraries.lock().unwrap_or_else(PoisonError::into_inner).insert(source.to_vec())
    }

    /// Records that the import has caught up with one origin. Returns whether it has caught up with all
    /// origins.
    pub fn mark_caught_up(&self) -> bool {
        self.caught_up.fetch_add(1, Ordering::Relaxed) + 1 == self.origins
    }

    /// Records that an item was skipped.
    pub fn mark_incomplete(&self) {
        self.is_incomplete.store(true, Ordering::Relaxed);
    }

    /// Whether an item was skipped.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::Relaxed)
    }

    /// Adds one origin's counts, and prints the sum after the last origin. Returns whether this was the last.
    fn add_copied(&self, counts: &Counts, dry_run: bool) -> bool {
        let (origins, sum) = &mut *self.copied.lock().unwrap_or_else(PoisonError::into_inner);
        *origins += 1;
        sum.add(counts);
        if *origins == self.origins {
            outln!("{}", sum.summary(self.began.elapsed(), dry_run));
        }
        if counts.is_incomplete() {
            self.mark_incomplete();
        }
        *origins == self.origins
    }

    fn fail(&self, error: String) {
        self.failure.get_or_init(|| error);
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Copies the origin, and follows it if that is asked for.
pub(super) fn import(context: &Context<'_>, origin: &Origin) -> Result<Exit, String> {
    let Context { arguments, mapping, ref target, ref databases, .. } = *context;
    if arguments.verify {
        return verify::run(origin, target, mapping);
    }
    let mut connection = origin.connect()?;
    let masters = cluster::masters(origin, &mut connection)?;
    if masters.is_none() {
        super::report::warn_of_cluster_detection(context.reachable_target());
    }
    let master_count = masters.as_ref().map_or(1, Vec::len);
    settings::report(origin, &mut connection, context.reachable_target())?;
    let memory_limit = MemoryLimit::of(&mut connection, master_count);
    if let Some(available) = AvailableTargets::of(databases, mapping).filter(AvailableTargets::are_likely) {
        let origins = masters.iter().flatten().map(|master| &master.origin);
        for origin in origins.chain(masters.is_none().then_some(origin)) {
            let mut sync = origin.sync(origin.connect()?, false)?;
            let total_bytes = sync.total_bytes();
            available.check(&mut sync, total_bytes)?;
        }
        // The origin may have closed the first connection, which was idle during the check.
        connection = origin.connect()?;
    }
    let markers = if arguments.dry_run {
        Vec::new()
    } else {
        Marker::all_of(&origin.address, master_count, mapping, databases)
    };
    let meets_own_keys = !arguments.dry_run && (arguments.follow || arguments.replace);
    let own = OwnKeys::scan(target, &if meets_own_keys { databases.written_by(mapping) } else { Vec::new() });
    let is_stale = marker::has_stale_copy(target, &markers, &databases.written_by(mapping));
    if is_stale {
        errln!(
            "NOT exact: an earlier import from {} didn't complete, and the target wasn't emptied since. Keys that the origin \
             has deleted meanwhile stay in the target. --verify names them. For an exact copy, {START_OVER}",
            origin.address
        );
    }
    let shared = Shared::new(master_count);
    let import = LiveImport { context, markers: &markers, shared: &shared, own: &own, memory_limit };
    match &masters {
        None => import.copy(origin, connection, None).unwrap_or_else(|error| shared.fail(error)),
        Some(masters) => {
            drop(connection);
            import.copy_cluster(masters);
        }
    }
    if let Some(error) = shared.failure.get() {
        return Err(error.clone());
    }
    if let (left @ 1.., false) = (own.left_beside_replaced(), is_stale) {
        let keys = client::human::keys(left);
        errln!(
            "NOT exact: beside the replaced keys, the target has {keys} that the origin lacks. --verify names them. \
             If they are left from an earlier import, {START_OVER}"
        );
        shared.mark_incomplete();
    }
    marker::remove(target, &markers);
    Ok(if is_stale || shared.is_incomplete() { Exit::WithExceptions } else { Exit::Success })
}

/// The server that `url` names, with its credentials.
pub(super) fn origin_of(arguments: &Import, url: &str) -> Result<Origin, String> {
    let tls = ConnectorOptions {
        ca_file: arguments.from_tls_ca_file.clone(),
        cert_file: arguments.from_tls_cert_file.clone(),
        key_file: arguments.from_tls_key_file.clone(),
        any_name: arguments.from_tls_any_name,
    };
    let mut origin = Origin::parse(url, &tls)?;
    if origin.credentials.password.is_some() {
        errln!(
            "sihai: a password in an argument is seen by everybody on this machine (ps): --from-password-file FILE or \
             SIHAI_FROM_AUTH in the environment keep it to yourself"
        );
    }
    if origin.credentials.password.is_none() {
        let login = Credentials::from_file_or_environment(
            origin.credentials.user.take(),
            arguments.from_password_file.as_deref(),
            "SIHAI_FROM_AUTH",
        )?;
        origin.credentials = Credentials { tls: origin.credentials.tls, ..login };
    }
    Ok(origin)
}

/// The parameters of all copies.
#[derive(Clone, Copy)]
struct LiveImport<'a> {
    context: &'a Context<'a>,
    /// One marker for each origin. Empty in a dry run, or if the user may not list the databases.
    markers: &'a [Marker],
    shared: &'a Shared,
    own: &'a OwnKeys,
    memory_limit: Option<MemoryLimit>,
}

impl<'a> LiveImport<'a> {
    fn copy_cluster(self, masters: &[Master]) {
        let addresses: Vec<&str> = masters.iter().map(|master| master.origin.address.as_str()).collect();
        errln!("copying all masters of a Redis Cluster: {}", addresses.join(", "));
        let unassigned = cluster::unassigned(masters);
        if unassigned > 0 {
            let slots = plural(unassigned as u64, "slot");
            errln!("NOT taken: any keys of the {slots} for which that node knows no master");
            self.shared.mark_incomplete();
        }
        let moved = |change| self.shared.fail(format!("{change}.\nNOT complete: {START_OVER}"));
        std::thread::scope(|scope| {
            // The channel closes when the last copy has ended.
            let (running, ended) = channel::<()>();
            for (number, master) in masters.iter().enumerate() {
                let running = running.clone();
                scope.spawn(move || {
                    let origin = &master.origin;
                    if let Err(error) = origin
                        .connect()
                        .map_err(String::from)
                        .and_then(|connection| self.copy(origin, connection, Some((number, master))))
                    {
                        self.shared.fail(format!("master {}: {error}", origin.address));
                    }
                    drop(running);
                });
            }
            drop(running);
            while ended.recv_timeout(CHECK_EVERY) == Err(RecvTimeoutError::Timeout) {
                // An unreachable master is queried again, at the latest below.
                masters.iter().filter_map(|master| master.change().ok().flatten()).for_each(moved);
            }
        });
        if self.shared.failure.get().is_none() {
            cluster::check(masters).unwrap_or_else(moved);
        }
    }

    /// Opens the link that applies the changes of the origin with this number, and writes its marker to the
    /// target.
    fn open_link(self, number: usize) -> Link<'a> {
        let Context { arguments, target, databases, .. } = self.context;
        let mut link = Link::new(target);
        let marked = match self.markers.get(number) {
            Some(marker) => link.set_marker(marker.clone(), databases.not_consistent()).map_err(String::from),
            None => Err("its user may not list the databases".into()),
        };
        if let (Err(why), true) = (marked, arguments.follow) {
            errln!(
                "Following will end if a connection to the target breaks, because its progress can't be recorded there: {why}"
            );
        }
        link
    }

    /// Copies one server. A `master` of a cluster comes with its number.
    fn copy(
        self,
        origin: &Origin,
        connection: Connection,
        master: Option<(usize, &Master)>,
    ) -> Result<(), String> {
        let Context { arguments, mapping, ref target, ref estimate, .. } = *self.context;
        let (shared, (number, master)) = (self.shared, master.unzip());
        let label = master.map(|master| master.origin.address.as_str());
        let mut sync = origin.sync(connection, arguments.follow)?;
        let link = self.open_link(number.unwrap_or(0));
        let connections = usize::from(arguments.connections).div_ceil(shared.origins);
        let progress = Progress::new(0, sync.total_bytes()).labelled(label);
        let mut run = Run::new(target, mapping, connections, estimate.as_ref(), progress)?;
        (run.shared, run.own) = (Some(shared), Some(self.own));
        if arguments.follow {
            run.tracking = Some(Tracking::new(target)?);
            shared.signals.get_or_init(|| stop_at_signal(shared.stop.clone())).clone()?;
        }
        let copied = run.pump(&mut sync, Reader::new()).and_then(|()| {
            // Start acknowledging now: the last keys may be in flight for long.
            let acknowledger = arguments.follow.then(|| Acknowledger::new(&sync)).transpose()?;
            run.finish()?;
            Ok(acknowledger)
        });
        let copied = copied.map_err(|error| run.failed(&error));
        if copied.is_ok() && shared.add_copied(&run.counts, arguments.dry_run) {
            self.report_memory_limit();
        }
        let Some(tracking) = run.tracking.take() else { return copied.map(drop) };
        drop(run);
        let mut applier = Applier::new(link, self.own, mapping, master, tracking);
        let mut progress = Progress::new(sync.offset, None).labelled(label);
        let followed = copied.and_then(|acknowledger| {
            let acknowledger = acknowledger.expect("an origin that is followed is acknowledged");
            follow::follow(&mut sync, origin, acknowledger, &mut applier, &mut progress, shared)
        });
        progress.end();
        // The origin needn't keep changes for this replica while the times are set.
        drop(sync);
        let released =
            applier.release().map_err(|error| format!("some keys expire later than at the origin: {error}"));
        let offset = match (followed, released) {
            (Err(error), Err(more)) => return Err(format!("{error}\nBesides, {more}")),
            (followed, released) => released.and(followed)?,
        };
        let label = label.map(|address| format!("{address}: ")).unwrap_or_default();
        outln!(
            "{label}stopped at offset {offset}: {} {} applied",
            plural(applier.applied, "command"),
            agreeing(applier.applied, "was", "were")
        );
        self.confirm_keys(origin, &Vec::from_iter(applier.tracking.unconfirmed));
        Ok(())
    }

    /// Prints the target's equivalent of the origin's `maxmemory`, once the size of the copy is known.
    fn report_memory_limit(self) {
        let (Some(limit), Context { target, estimate, .. }) = (self.memory_limit, self.context) else {
            return;
        };
        let report =
            || crate::query::fetch_report(&target.gateways.current().address, &target.credentials).ok();
        let measured = || report()?.nodes.iter().filter_map(|node| node.data_bytes).max();
        match estimate.as_ref().map(Estimate::bytes).or_else(measured) {
            Some(copy_bytes) => limit.report(copy_bytes, self.context.reachable_target()),
            None => errln!(
                "The origin has a maxmemory. --dry-run computes the limit that the target needs for as many keys"
            ),
        }
    }

    /// Compares the keys that may differ from the origin's. The import isn't exact unless they are equal.
    fn confirm_keys(self, origin: &Origin, unconfirmed: &[Vec<u8>]) {
        if unconfirmed.is_empty() {
            return;
        }
        let keys = client::human::keys(unconfirmed.len() as u64);
        errln!("comparing {keys}, for a connection to the target that broke or for a SORT … BY");
        match verify::compare_keys(origin, &self.context.target, self.context.mapping, unconfirmed) {
            Ok(true) => return,
            Ok(false) => errln!("NOT exact, unless the origin is still being written to: {START_OVER}"),
            Err(why) => errln!("NOT compared: {why}. Run --verify before you switch"),
        }
        self.shared.mark_incomplete();
    }
}

/// Sets `stop` at the first signal, so that following ends in order and keys get their true expiry times. A
/// second signal ends the process.
fn stop_at_signal(stop: Arc<AtomicBool>) -> Result<(), String> {
    let failed = |error| format!("signal handlers can't be installed: {error}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let mut signals = {
        let _runtime = runtime.enter();
        Signals::listen()?
    };
    let wait = move || {
        runtime.block_on(signals.next());
        stop.store(true, Ordering::Relaxed);
        let first = Instant::now();
        while first.elapsed() < DUPLICATE_SIGNAL_WITHIN {
            runtime.block_on(signals.next());
        }
        errln!(
            "sihai: interrupted again. NOT complete: changes may be missing, and keys may expire later than at the origin"
        );
        std::process::exit(1);
    };
    std::thread::Builder::new().name("signals".into()).spawn(wait).map(drop).map_err(failed)
}
