//! The HTTP port, for probes, Prometheus and the console. It has its own thread, so a slow client never
//! delays the engine. `/healthz` checks liveness by querying the engine with a timeout.

mod activity;
pub mod connections;

use crate::clients::in_process::InProcessConnector;
use crate::config::HttpAccess;
use crate::ports::BoundPort;
use axum::Router;
use axum::extract::{RawQuery, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use console::Console;
use status::Status;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot};

/// How long the engine may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A request for the node's status.
pub type StatusRequest = oneshot::Sender<Status>;

/// The HTTP thread's channel to the engine, once the engine exists.
#[derive(Clone, Debug, Default)]
pub struct StatusHandle {
    engine: Arc<Mutex<Option<mpsc::Sender<StatusRequest>>>>,
    has_ended: Arc<AtomicBool>,
    /// The handles of the other engines, if this is the process's first engine. A rollout stops all engines
    /// of a process, so `/readyz` must wait for all of them.
    other_engines: Arc<[StatusHandle]>,
}

impl StatusHandle {
    /// The handles of a process's engines.
    pub fn for_engines(count: u16) -> Vec<Self> {
        let others = Vec::from_iter((1..count).map(|_| Self::default()));
        let first = Self { other_engines: others.clone().into(), ..Self::default() };
        std::iter::once(first).chain(others).collect()
    }

    /// Records that the engine has ended. If the engine was removed from the cluster, the process keeps
    /// running.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Connects the handle. From now on, requests go to the returned receiver.
    pub fn open(&self) -> mpsc::Receiver<StatusRequest> {
        let (sender, receiver) = mpsc::channel(16);
        *self.engine.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(sender);
        receiver
    }

    async fn query(&self) -> EngineState {
        let engine = self.engine.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone();
        let Some(engine) = engine else { return EngineState::Starting };
        let query = async {
            let (request, reply) = oneshot::channel();
            engine.send(request).await.ok()?;
            reply.await.ok()
        };
        match tokio::time::timeout(STATUS_TIMEOUT, query).await {
            Ok(Some(status)) => EngineState::Running(Box::new(status)),
            _ => EngineState::Stuck,
        }
    }
}

enum EngineState {
    /// There is no node yet.
    Starting,
    /// The engine didn't reply in time.
    Stuck,
    Running(Box<Status>),
}

/// Serves the port from a thread of its own, for as long as the process lives.
pub fn spawn(port: BoundPort, router: Router) -> io::Result<()> {
    std::thread::Builder::new().name("http".into()).spawn(move || {
        let serve = || -> io::Result<()> {
            let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
            runtime.block_on(async {
                connections::accept(port.register()?, router).await;
                Ok(())
            })
        };
        if let Err(error) = serve() {
            tracing::error!("the HTTP port isn't served: {error}");
        }
    })?;
    Ok(())
}

/// All routes of a node whose HTTP port is `port`.
pub fn router(
    access: &HttpAccess,
    port: u16,
    handle: &StatusHandle,
    connector: &InProcessConnector,
) -> Router {
    let (connector, hosts) = (Arc::new(connector.clone()), access.hosts.clone());
    let console = Console::new(console::Config { connector, hosts, port, demo: None });
    // With `--http-auth`, a report is open only to users who may run the command with the same information.
    let report = |path, handler, command| {
        let route = Router::new().route(path, handler).with_state(handle.clone());
        if access.auth { console.require_login(route, command) } else { route }
    };
    let probes = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/servez", get(servez))
        .with_state(handle.clone());
    let mut routes = report("/metrics", get(metrics), &["INFO", "server"]).merge(report(
        "/status",
        get(status),
        &["SIHAI", "STATUS"],
    ));
    if access.console {
        routes = routes.merge(console.router());
    }
    // The probes stay open, because Kubernetes and many load balancers can't present a certificate.
    if access.needs_certificate {
        routes = routes.layer(from_fn(require_certificate));
    }
    probes.merge(routes)
}

async fn require_certificate(request: Request, next: Next) -> Response {
    match request.extensions().get::<connections::ClientCertificate>() {
        Some(_) => next.run(request).await,
        None => (StatusCode::FORBIDDEN, NO_CERTIFICATE).into_response(),
    }
}

const NO_CERTIFICATE: &str = "this node requires a client certificate (--tls-auth-clients)\n";
const STARTING: &str = "sihai is starting: it isn't a member of a cluster yet\n";
const STUCK: &str = "the engine doesn't answer\n";

async fn healthz(State(handle): State<StatusHandle>) -> (StatusCode, &'static str) {
    match handle.query().await {
        EngineState::Stuck => (StatusCode::SERVICE_UNAVAILABLE, STUCK),
        EngineState::Starting | EngineState::Running(_) => (StatusCode::OK, "ok\n"),
    }
}

async fn readyz(State(handle): State<StatusHandle>) -> (StatusCode, String) {
    let own = engine_readiness(&handle).await;
    for (number, other) in (2..).zip(handle.other_engines.iter()) {
        if own.0 == StatusCode::OK
            && !other.has_ended.load(Ordering::Relaxed)
            && let (code @ StatusCode::SERVICE_UNAVAILABLE, reasons) = engine_readiness(other).await
        {
            return (code, reasons.lines().map(|reason| format!("engine {number}: {reason}\n")).collect());
        }
    }
    own
}

async fn engine_readiness(handle: &StatusHandle) -> (StatusCode, String) {
    match handle.query().await {
        // The node is ready despite other nodes' problems and changes in progress. The body reports them.
        EngineState::Running(status) if status.ready => (
            StatusCode::OK,
            status
                .warnings
                .iter()
                .chain(&status.changes)
                .fold("ready\n".into(), |text, warning| text + warning + "\n"),
        ),
        EngineState::Running(status) if status.not_ready.is_empty() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready yet\n".into())
        }
        EngineState::Running(status) => (StatusCode::SERVICE_UNAVAILABLE, status.not_ready.join("\n") + "\n"),
        EngineState::Starting => (StatusCode::SERVICE_UNAVAILABLE, STARTING.into()),
        EngineState::Stuck => (StatusCode::SERVICE_UNAVAILABLE, STUCK.into()),
    }
}

async fn servez(State(handle): State<StatusHandle>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let needs_quorum =
        match query.iter().flat_map(|query| query.split('&')).find_map(|pair| pair.strip_prefix("mode=")) {
            None | Some("consistent") => true,
            Some("available") => false,
            Some(_) => return (StatusCode::BAD_REQUEST, "mode must be consistent or available\n".into()),
        };
    let reason = match handle.query().await {
        EngineState::Running(status) if needs_quorum => status.not_serving,
        EngineState::Running(status) => status.not_serving_available,
        EngineState::Starting => Some(STARTING),
        EngineState::Stuck => Some(STUCK),
    };
    match reason {
        None => (StatusCode::OK, "serving\n".into()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reason.trim_end())),
    }
}

async fn metrics(State(handle): State<StatusHandle>) -> Response {
    const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
    render(handle.query().await, PROMETHEUS, status::prometheus::metrics)
}

async fn status(State(handle): State<StatusHandle>) -> Response {
    render(handle.query().await, "application/json", status::json::status_json)
}

fn render(state: EngineState, kind: &'static str, view: impl Fn(&Status) -> String) -> Response {
    match state {
        EngineState::Running(status) => ([(header::CONTENT_TYPE, kind)], view(&status)).into_response(),
        EngineState::Starting => (StatusCode::SERVICE_UNAVAILABLE, STARTING).into_response(),
        EngineState::Stuck => (StatusCode::SERVICE_UNAVAILABLE, STUCK).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readyz_includes_other_nodes_warnings() {
        let handle = StatusHandle::default();
        let mut requests = handle.open();
        let status = Status { ready: true, warnings: vec!["node 3 is full".into()], ..Status::default() };
        let engine = async { requests.recv().await.expect("it is asked").send(status).expect("it waits") };
        let (response, ()) = tokio::join!(readyz(State(handle)), engine);
        assert_eq!(response, (StatusCode::OK, "ready\nnode 3 is full\n".into()));
    }

    #[tokio::test]
    async fn the_first_engine_is_ready_only_with_those_that_have_not_ended() {
        let handles = StatusHandle::for_engines(3);
        let make_ready = |handle: &StatusHandle| {
            let mut requests = handle.open();
            tokio::spawn(async move {
                while let Some(request) = requests.recv().await {
                    request.send(Status { ready: true, ..Status::default() }).expect("it waits");
                }
            });
        };
        let probe = || readyz(State(handles[0].clone()));
        make_ready(&handles[0]);
        assert_eq!(probe().await, (StatusCode::SERVICE_UNAVAILABLE, format!("engine 2: {STARTING}")));
        handles[1].end();
        assert_eq!(probe().await.1, format!("engine 3: {STARTING}"));
        make_ready(&handles[2]);
        assert_eq!(probe().await, (StatusCode::OK, "ready\n".into()));
    }
}
