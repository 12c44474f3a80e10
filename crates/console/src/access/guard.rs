//! Defences against other sites that the user's browser has open.
//!
//! - DNS rebinding: a foreign name that resolves to this node would make the console part of that site, so
//!   only known names are served.
//! - Cross-site request forgery: GET changes nothing, and any other method must come from the console itself.
//! - Injection and framing: the content security policy allows only the console's own files.

use crate::routes::{Console, Https};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::{Ipv4Addr, Ipv6Addr};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers send `Origin: null` with the console's own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

const FOREIGN_HOST: &str = "the console isn't served under this host name: use the node's IP address, or start \
                            the node with --http-host and the name\n";
const FOREIGN_ORIGIN: &str = "this request didn't come from the console's own pages, and was not executed\n";

/// The middleware of all the console's routes.
pub(crate) async fn check(State(console): State<Console>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let mut response = if !is_known_host(headers, &console.0.access.hosts) {
        (StatusCode::FORBIDDEN, FOREIGN_HOST).into_response()
    } else if !request.method().is_safe()
        && !is_same_origin(headers, request.extensions().get::<Https>().is_some())
    {
        (StatusCode::FORBIDDEN, FOREIGN_ORIGIN).into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .entry(HeaderName::from_static(name))
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Whether the request names this node by an IP literal, as `localhost`, or by one of `names`.
pub(super) fn is_known_host(headers: &HeaderMap, names: &[String]) -> bool {
    let Some(host) = text(headers, header::HOST) else { return false };
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    if let Some(literal) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return literal.parse::<Ipv6Addr>().is_ok();
    }
    let is_host = |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'));
    host.parse::<Ipv4Addr>().is_ok() || is_host("localhost") || names.iter().any(|name| is_host(name))
}

/// Whether a request comes from the console's own pages. Browsers send `Sec-Fetch-Site` only over HTTPS and
/// to loopback, and `Origin` with every POST.
fn is_same_origin(headers: &HeaderMap, is_https: bool) -> bool {
    if let Some(site) = text(headers, "sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = text(headers, header::ORIGIN).and_then(|origin| origin.split_once("://"));
    // One port may serve both schemes, so an HTTPS request needs an HTTPS origin. A plain request may have an
    // HTTPS origin, because a proxy may end TLS.
    origin
        .filter(|(scheme, _)| !is_https || *scheme == "https")
        .zip(text(headers, header::HOST))
        .is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
}

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn only_literals_localhost_and_configured_names_are_hosts() {
        let known = |host| is_known_host(&headers(&[("host", host)]), &["db.example".into()]);
        for host in ["10.0.0.1", "10.0.0.1:8379", "[::1]", "[::1]:8379", "localhost:1", "DB.example.:8379"] {
            assert!(known(host), "{host}");
        }
        for host in
            ["", "other.example", "localhost.other.example", "10.0.0.1.example", "[db]:1", "a@localhost"]
        {
            assert!(!known(host), "{host}");
        }
        assert!(!is_known_host(&HeaderMap::new(), &[]));
    }

    #[test]
    fn a_change_must_come_from_the_same_origin() {
        let host = ("host", "10.0.0.1:8379");
        assert!(is_same_origin(&headers(&[host, ("origin", "http://10.0.0.1:8379")]), false));
        assert!(is_same_origin(&headers(&[host, ("origin", "https://10.0.0.1:8379")]), true));
        assert!(!is_same_origin(&headers(&[host, ("origin", "http://10.0.0.1:8379")]), true));
        assert!(is_same_origin(&headers(&[host, ("sec-fetch-site", "same-origin")]), false));
        for foreign in [
            ("origin", "http://10.0.0.1:8380"),
            ("origin", "null"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "cross-site"),
            ("accept", "*/*"),
        ] {
            assert!(!is_same_origin(&headers(&[host, foreign]), false), "{foreign:?}");
        }
    }
}
