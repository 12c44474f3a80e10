//! The console's state and its router.

use crate::access::{self, Access};
use crate::connection::Connector;
use crate::demo::{self, Demo, Supervisor};
use crate::terminal::{self, Terminals};
use crate::{assets, cluster, databases, jobs, keys, search};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How many requests are handled at once. It is below the HTTP port's limit on connections, which leaves room
/// for the probes.
const REQUESTS_MAX: usize = 24;
/// The longest that a request may take, reading its body included.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest request body.
const BODY_BYTES_MAX: usize = 8 << 20;

/// The browser's address. The server inserts it into the extensions of every request.
#[derive(Clone, Copy, Debug)]
pub struct RemoteAddress(pub SocketAddr);

/// The server inserts this into the extensions of a request that came over TLS.
#[derive(Clone, Copy, Debug)]
pub struct Https;

/// A console's configuration.
pub struct Config {
    /// Opens connections to the node.
    pub connector: Arc<dyn Connector>,
    /// The host names that browsers may use, besides IP literals and `localhost`.
    pub hosts: Vec<String>,
    /// The HTTP port. It is part of the session cookie's name, since cookies are shared by all ports of a
    /// host.
    pub port: u16,
    /// The supervisor of the demo's nodes. Without it, no route can stop a node or cut a link.
    pub demo: Option<Arc<dyn Supervisor>>,
}

/// The console of one HTTP port. Clones share their state.
#[derive(Clone)]
pub struct Console(pub(crate) Arc<Shared>);

/// The state that all requests share.
pub(crate) struct Shared {
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) access: Access,
    pub(crate) terminals: Terminals,
    pub(crate) demo: Option<Demo>,
    requests: Semaphore,
}

impl Console {
    /// Creates a console.
    pub fn new(config: Config) -> Self {
        Self(Arc::new(Shared {
            connector: config.connector,
            access: Access::new(config.hosts, config.port),
            terminals: Terminals::default(),
            demo: config.demo.map(Demo::new),
            requests: Semaphore::new(REQUESTS_MAX),
        }))
    }

    /// The routes of all pages and their files.
    pub fn router(&self) -> Router {
        let mut views = Router::new()
            .merge(access::login::routes())
            .merge(cluster::routes())
            .merge(terminal::routes())
            .merge(keys::routes())
            .merge(search::routes())
            .merge(databases::routes())
            .merge(jobs::routes());
        if self.0.demo.is_some() {
            views = views.merge(demo::routes());
        }
        views
            .route_layer(from_fn_with_state(self.clone(), limit_requests))
            .merge(assets::routes())
            .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
            .route_layer(from_fn_with_state(self.clone(), access::guard::check))
            .with_state(self.clone())
    }

    /// Restricts `routes` to users who may execute `command`. They log in through the console, or with HTTP
    /// Basic authentication.
    pub fn require_login(&self, routes: Router, command: &'static [&'static str]) -> Router {
        routes.route_layer(from_fn_with_state((self.clone(), command), access::basic::check))
    }
}

async fn limit_requests(State(console): State<Console>, request: Request, next: Next) -> Response {
    let Ok(_permit) = console.0.requests.try_acquire() else {
        let text = format!("the console is busy with {REQUESTS_MAX} requests; try again\n");
        return (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response();
    };
    let timed_out = |_| (StatusCode::GATEWAY_TIMEOUT, "the request took too long\n").into_response();
    timeout(REQUEST_TIMEOUT, next.run(request)).await.unwrap_or_else(timed_out)
}
