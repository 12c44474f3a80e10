//! Startup and shutdown of one node. `run` serves the ports, bootstraps the cluster, starts the engine and
//! its tasks, and waits for the exit.

use crate::bootstrap::{Bootstrapped, bootstrap_engine};
use crate::clients;
use crate::clients::in_process::InProcessConnector;
use crate::clock;
use crate::config::Settings;
use crate::disk;
use crate::engine::{Engine, ExitReason, NodeCore};
use crate::host::Host;
use crate::http::{self, StatusRequest};
use crate::loading::EarlyClient;
use crate::machine;
use crate::peers::Links;
use crate::ports::{BoundPort, Listener, Listeners};
use crate::signals::Signals;
use crate::workers::Workers;
use base::{Duration, Time};
use catalog::acl::password::PasswordDigest;
use node::Node;
use node::api::Fatal;
use node::api::{Input, SystemStats};
use shard::scripting::ScriptTask;
use status::Status;
use status::sentinel::Port;
use std::path::PathBuf;
use std::rc::Rc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// How long a draining node is waited for beyond its own timeouts.
const STOP_MARGIN: Duration = Duration::from_secs(1);
/// How often the wall clock is reported and the machine is measured.
const TICK: Duration = Duration::from_secs(1);
/// The interval between two measurements of the resident memory, under a memory cap.
const RESIDENT_INTERVAL: Duration = Duration::from_millis(20);
/// The pause between checks of readiness. Collecting the status is too expensive to do after every flush.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl NodeCore for Node {
    fn status(&self, now: Time) -> Status {
        Node::status(self, now)
    }

    fn admits_joiner(&self, password: Option<PasswordDigest>) -> Option<bool> {
        Node::admits_joiner(self, password)
    }

    fn prefetch<'a>(&self, inputs: impl Iterator<Item = (node::api::ClientId, &'a [u8])>) {
        Node::prefetch(self, inputs);
    }
}

/// How an engine has ended, unless it has failed.
pub(crate) enum Exit {
    Stopped,
    /// The engine was removed from the cluster. The removal is planned if the engine was running, and has
    /// handed everything over.
    Removed {
        is_planned: bool,
    },
    /// The engine was removed from the cluster, and may have the only copy of some data.
    RemovedWithData,
}

/// The open ports.
pub(crate) struct Ports {
    pub client: Listener,
    pub peer: Listener,
    pub numbers: [u16; 3],
}

/// Runs engine `number` (from 1) until it exits. The error is a message for the operator.
pub(crate) async fn run(
    host: &Host,
    number: u16,
    listeners: Listeners,
    mut settings: Settings,
) -> Result<Exit, String> {
    let mut signals = Signals::listen()?;
    let (status_handle, client_capacity) = (host.status_handle(number), host.client_capacity);
    let connector = InProcessConnector::default();
    let router = http::router(&settings.http_access, listeners.http.port(), &status_handle, &connector);
    let (ports, sentinel) = serve_ports(listeners, router)?;
    let node_state = tokio::select! {
        node_state = bootstrap_engine(host, number, &mut settings, &ports) => node_state?,
        () = wait_for_stop(host, &mut signals) => return Ok(Exit::Stopped),
        never = turn_away(sentinel.as_ref()) => match never {},
    };
    let Bootstrapped { store, recovery, identity, addresses, peers, early } = node_state;
    settings.node.guesses_address = settings.guesses_address();
    settings.node.addresses = addresses;
    settings.node.clients_max = settings.node.clients_max.min(client_capacity);
    settings.node.clients_os_max = client_capacity;

    let (completed, completions) = mpsc::unbounded_channel();
    let handle = disk::spawn(
        store,
        Box::new(move |completion| {
            // The receiver is gone only at shutdown.
            let _ = completed.send(completion);
        }),
    )
    .map_err(|error| format!("the disk's thread can't be started: {error}"))?;
    let (script_done, script_results) = mpsc::unbounded_channel();
    let workers = Workers::spawn(move |work| {
        // The receiver is gone only at shutdown.
        let _ = script_done.send(work);
    })
    .map_err(|error| format!("the threads for scripts can't be started: {error}"))?;
    crate::archive::driver::start();
    let links = Rc::new(Links::new(identity, settings.secret.clone(), settings.tls.clone()));
    links
        .keepalive
        .spawn()
        .map_err(|error| format!("the thread for keepalives can't be started: {error}"))?;
    let node = Node::new(settings.node.clone(), recovery, peers, clock::now(), clock::wall());
    #[cfg(target_os = "linux")]
    let disk_thread = handle.thread_id;
    let (engine, exited) = Engine::new(
        node,
        links,
        Box::new(move |request| handle.submit(request)),
        Box::new(move |work| workers.submit(work)),
        clients::ClientCounts::new(client_capacity),
    );
    engine.step(clock::now(), Input::WallClock(clock::wall()));
    if settings.node.io_threads > 0 {
        engine
            .start_io_threads(settings.node.io_threads, settings.io_thread)
            .map_err(|error| format!("the I/O threads can't be started: {error}"))?;
    } else {
        #[cfg(target_os = "linux")]
        spawn_local(crate::affinity::colocate_threads(disk_thread, engine.clone()));
    }
    spawn_local(forward_disk_completions(engine.clone(), completions));
    spawn_local(forward_script_results(engine.clone(), script_results));
    spawn_local(tick(engine.clone(), settings.dirs.clone()));
    if let Some(bytes_max) = settings.node.resident_bytes_max(node::ResidentGrowth::Data) {
        spawn_local(watch_resident_memory(engine.clone(), bytes_max, settings.node.memory_cap_shares));
    }
    spawn_local(serve_status(engine.clone(), status_handle.open()));
    spawn_local(engine.peer_acceptor().accept(ports.peer));
    spawn_local(crate::bootstrap::watch_membership(engine.clone(), settings.clone()));
    for EarlyClient { stream, address, bytes } in early {
        let (engine, arrival) = (engine.clone(), engine.counts.arrival(address, Port::Client));
        clients::when_established(stream, move |stream| engine.adopt(stream, arrival, bytes));
    }
    let listeners = [Some((ports.client, Port::Client)), sentinel.map(|listener| (listener, Port::Sentinel))];
    engine
        .accept(listeners.into_iter().flatten().collect())
        .map_err(|error| format!("the ports can't be served: {error}"))?;
    spawn_local(connector.accept(engine.clone()));
    spawn_local(log_when_ready(engine.clone(), host.started));
    let stop_timeout = settings.node.drain_delay + settings.node.request_timeout * 3 / 2 + STOP_MARGIN;
    run_until_exit(host, &engine, exited, &mut signals, stop_timeout).await
}

async fn wait_for_stop(host: &Host, signals: &mut Signals) {
    let mut shutdown = host.shutdown.subscribe();
    tokio::select! {
        biased;
        () = signals.next() => {}
        _ = shutdown.wait_for(|shutdown| *shutdown) => {}
    }
}

/// Waits for the node to exit. A signal starts a graceful shutdown, and a second signal cuts it short.
async fn run_until_exit(
    host: &Host,
    engine: &Rc<Engine<Node>>,
    mut exited: oneshot::Receiver<ExitReason>,
    signals: &mut Signals,
    stop_timeout: Duration,
) -> Result<Exit, String> {
    tokio::select! {
        exit = &mut exited => return exit_result(engine, exit.ok()),
        () = wait_for_stop(host, signals) => {}
    }
    tracing::info!("stopping: transferring this node's leaderships");
    engine.step(clock::now(), Input::Shutdown);
    tokio::select! {
        exit = timeout(stop_timeout, exited) => match exit {
            Ok(exit) => exit_result(engine, exit.ok()),
            Err(_) => {
                tracing::warn!(
                    "draining didn't finish within {} s; stopping at once",
                    stop_timeout.as_secs()
                );
                Ok(Exit::Stopped)
            }
        },
        () = signals.next() => {
            tracing::warn!("second stop signal: stopped at once");
            Ok(Exit::Stopped)
        }
    }
}

fn exit_result(engine: &Engine<Node>, exit: Option<ExitReason>) -> Result<Exit, String> {
    match exit {
        Some(ExitReason::Stopped) => {
            tracing::info!("stopped");
            Ok(if engine.status().removed { Exit::Removed { is_planned: true } } else { Exit::Stopped })
        }
        Some(ExitReason::Fatal(Fatal::Removed)) => Ok(Exit::Removed { is_planned: false }),
        Some(ExitReason::Fatal(Fatal::RemovedWithData)) => Ok(Exit::RemovedWithData),
        Some(ExitReason::Fatal(Fatal::Failed(why))) => Err(why),
        None => Err("the engine exited without reporting a reason".into()),
    }
}

fn serve_ports(
    Listeners { client, peer, http, sentinel }: Listeners,
    router: axum::Router,
) -> Result<(Ports, Option<Listener>), String> {
    let opened = || -> std::io::Result<_> {
        let numbers = [client.port(), peer.port(), http.port()];
        http::spawn(http, router)?;
        let ports = Ports { client: client.register()?, peer: peer.register()?, numbers };
        Ok((ports, sentinel.map(BoundPort::register).transpose()?))
    };
    opened().map_err(|error| format!("the ports can't be served: {error}"))
}

/// Closes connections to the Sentinel port while the node is loading, so that the clients ask another node.
async fn turn_away(sentinel: Option<&Listener>) -> ! {
    let Some(listener) = sentinel else { std::future::pending().await };
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(clients::ACCEPT_PAUSE).await;
        }
    }
}

/// Passes disk completions to the node.
async fn forward_disk_completions(
    engine: Rc<Engine<Node>>,
    mut completions: mpsc::UnboundedReceiver<storage::DiskCompletion>,
) {
    while let Some(first) = completions.recv().await {
        let now = clock::now();
        engine.step(now, Input::Disk(first));
        while let Ok(next) = completions.try_recv() {
            engine.step(now, Input::Disk(next));
        }
    }
}

/// Passes finished scripts to the node.
async fn forward_script_results(
    engine: Rc<Engine<Node>>,
    mut script_results: mpsc::UnboundedReceiver<Box<ScriptTask>>,
) {
    while let Some(work) = script_results.recv().await {
        engine.step(clock::now(), Input::ScriptTaskDone(work));
    }
}

/// Once a second, reports the wall time and the machine's measurements.
async fn tick(engine: Rc<Engine<Node>>, dirs: Vec<PathBuf>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let failed = engine.inspect(|node| node.failed_mirrors().to_vec());
        let machine = SystemStats {
            io_threads: engine.io_thread_stats(),
            ..machine::measure(&dirs, &failed, engine.links().tls())
        };
        let (now, wall) = (clock::now(), clock::wall());
        engine.step(now, Input::WallClock(wall));
        engine.step(now, Input::SystemStats(machine));
    }
}

/// Reports the resident memory of a process with a memory cap. `bytes_max` is the limit for each of the
/// `engines`. When the process is close to the total limit, the allocator first releases its free memory.
async fn watch_resident_memory(engine: Rc<Engine<Node>>, bytes_max: u64, engines: u64) {
    let mut ticks = interval(RESIDENT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut bytes = machine::counted_bytes(engines as usize);
        if bytes > bytes_max * engines / 4 * 3 {
            crate::allocator::avoid_huge_pages();
            crate::allocator::purge();
            bytes = machine::counted_bytes(engines as usize);
        }
        engine.step(clock::now(), Input::ResidentMemory(bytes));
    }
}

/// Replies to the HTTP thread's status requests.
async fn serve_status(engine: Rc<Engine<Node>>, mut requests: mpsc::Receiver<StatusRequest>) {
    while let Some(request) = requests.recv().await {
        // The request may have timed out.
        let _ = request.send(engine.status());
    }
}

/// Logs a line when the node becomes ready.
async fn log_when_ready(engine: Rc<Engine<Node>>, started: Time) {
    while !engine.status().ready {
        engine.flushed().await;
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    tracing::info!("ready in {} ms", clock::now().since(started).as_millis());
}
