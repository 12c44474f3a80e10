//! The files of `web/`, embedded in the binary.
//!
//! The files' URLs contain a hash of all files, so browsers may cache them until the node is upgraded.

use crate::routes::Console;
use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

macro_rules! styles {
    ($($name:literal),*) => { concat!($(include_str!(concat!("../web/styles/", $name, ".css"))),*) };
}

macro_rules! script {
    ($name:literal) => {
        ($name, "text/javascript; charset=utf-8", include_str!(concat!("../web/scripts/", $name)))
    };
}

const STYLES: &str =
    styles!("base", "map", "cluster", "terminal", "trace", "keys", "search", "databases", "jobs", "demo");

/// The name, the media type and the content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("console.css", "text/css; charset=utf-8", STYLES),
    ("logo.svg", "image/svg+xml", include_str!("../web/logo.svg")),
    script!("main.js"),
    script!("forms.js"),
    script!("fragments.js"),
    script!("live.js"),
    script!("preferences.js"),
    script!("packets.js"),
    script!("charts.js"),
    script!("trace.js"),
    script!("terminal.js"),
    script!("completion.js"),
    script!("demo.js"),
    script!("keys.js"),
    script!("search.js"),
];

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/assets/{version}/{name}", get(file))
}

/// The path under which a file is served.
pub(crate) fn url(name: &str) -> String {
    format!("/assets/{}/{name}", *VERSION)
}

async fn file(Path((version, name)): Path<(String, String)>) -> Response {
    let Some((_, kind, content)) = FILES.iter().find(|file| file.0 == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // A page of another release may ask through a load balancer. It must not cache this release's file.
    let caching = if version == *VERSION { "max-age=31536000, immutable" } else { "no-store" };
    ([(header::CONTENT_TYPE, *kind), (header::CACHE_CONTROL, caching)], *content).into_response()
}
