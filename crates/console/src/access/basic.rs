//! The login for routes that programs use (`--http-auth`): HTTP Basic authentication, or a console session.

use super::sessions::Credentials;
use super::{Rejection, guard};
use crate::error::Error;
use crate::language::Language;
use crate::routes::Console;
use crate::viewer::Viewer;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use resp::ErrorKind;

/// Passes a request on if its user may execute `command`.
pub(crate) async fn check(
    State((console, command)): State<(Console, &'static [&'static str])>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let viewer = Viewer::of(&parts, &console);
    let access = &console.0.access;
    let connection = match credentials(&parts.headers) {
        Some(credentials) => access.authenticate(&viewer, &credentials).await,
        // A request without a password may come from a page that uses DNS rebinding, so its host must be
        // known.
        None if !guard::is_known_host(&parts.headers, &access.hosts) => Err(Rejection::WrongPassword),
        None => viewer.connect().await.map_err(Rejection::Failed),
    };
    let allowed = async { connection?.call(command).await.map_err(Rejection::Failed) };
    match allowed.await {
        Ok(_) => next.run(Request::from_parts(parts, body)).await,
        Err(rejection) => refuse(rejection),
    }
}

fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded =
        BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(Credentials::new(user, password))
}

fn refuse(rejection: Rejection) -> Response {
    match rejection {
        Rejection::WrongPassword | Rejection::Failed(Error::LoginRequired) => (
            StatusCode::UNAUTHORIZED,
            [(header::WWW_AUTHENTICATE, r#"Basic realm="sihai", charset="UTF-8""#)],
            "this route needs an ACL user and its password (--http-auth)\n",
        )
            .into_response(),
        Rejection::TooManyFailures(wait) => (
            StatusCode::TOO_MANY_REQUESTS,
            [(header::RETRY_AFTER, (wait.as_secs() + 1).to_string())],
            "too many failed logins from this address\n",
        )
            .into_response(),
        Rejection::Failed(error) => {
            let is_denied = error.is_denied() || error.is(ErrorKind::Protected);
            let status = if is_denied { StatusCode::FORBIDDEN } else { StatusCode::SERVICE_UNAVAILABLE };
            (status, error.message(Language::English) + "\n").into_response()
        }
    }
}
