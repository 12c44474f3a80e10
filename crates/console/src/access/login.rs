//! The login form, which a page shows in place of its content, and logging out.

use super::Rejection;
use super::sessions::Credentials;
use crate::layout::{self, Tone};
use crate::routes::Console;
use crate::viewer::{Viewer, cookies};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Form, Router};
use maud::{Markup, html};
use serde::Deserialize;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/login", get(async || Redirect::to("/")).post(log_in))
        .route("/logout", post(log_out))
}

#[derive(Deserialize)]
struct LoginForm {
    user: String,
    password: String,
    /// The page that the user had asked for.
    next: String,
}

async fn log_in(viewer: Viewer, headers: HeaderMap, Form(input): Form<LoginForm>) -> Response {
    let (access, language) = (&viewer.console.access, viewer.language);
    let credentials = Credentials::new(&input.user, &input.password);
    let (status, message) = match access.authenticate(&viewer, &credentials).await {
        Ok(_) => {
            // The new cookie replaces the old one, whose session no logout could then end.
            end_sessions(&viewer, &headers);
            let token = access.sessions().begin(credentials);
            let cookie =
                session_cookie(&access.cookie_name(viewer.is_https), &token, uses_tls(&viewer, &headers));
            return ([(header::SET_COOKIE, cookie)], Redirect::to(local_path(&input.next))).into_response();
        }
        Err(Rejection::WrongPassword) => (
            StatusCode::OK,
            tr!(
                language,
                "The user or the password is wrong, or the user is disabled.",
                "用户名或密码错误，或该用户已被禁用。"
            ),
        ),
        Err(Rejection::TooManyFailures(wait)) => {
            let seconds = wait.as_secs() + 1;
            let text = tr!(
                language,
                "Too many failed logins. Try again in {seconds} s.",
                "登录失败次数过多，请在 {seconds} 秒后重试。"
            );
            (StatusCode::TOO_MANY_REQUESTS, text)
        }
        Err(Rejection::Failed(error)) => (StatusCode::OK, error.message(language)),
    };
    (status, page(&viewer, &input.user, &input.next, Some(&message))).into_response()
}

async fn log_out(viewer: Viewer, headers: HeaderMap) -> Response {
    end_sessions(&viewer, &headers);
    let names = [false, true].into_iter().filter(|is_https| !is_https || viewer.is_https);
    let expired = names.map(|is_https| {
        let cookie =
            session_cookie(&viewer.console.access.cookie_name(is_https), "", uses_tls(&viewer, &headers));
        (header::SET_COOKIE, cookie + "; Max-Age=0")
    });
    (AppendHeaders(expired.collect::<Vec<_>>()), Redirect::to("/")).into_response()
}

/// Ends the sessions of all tokens in a request. One port may serve both schemes, each with its cookie.
fn end_sessions(viewer: &Viewer, headers: &HeaderMap) {
    let access = &viewer.console.access;
    for name in [false, true].map(|is_https| access.cookie_name(is_https)) {
        cookies(headers, &name).for_each(|token| access.sessions().end(token));
    }
}

/// Whether the browser uses TLS, perhaps only up to a proxy. A browser names its scheme in every POST's
/// `Origin`.
fn uses_tls(viewer: &Viewer, headers: &HeaderMap) -> bool {
    let is_https = |name| headers.get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"));
    viewer.is_https || is_https("origin") || is_https("x-forwarded-proto")
}

fn session_cookie(name: &str, token: &str, is_secure: bool) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{name}={token}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

/// `path` if it stays on this site, and otherwise the first page.
fn local_path(path: &str) -> &str {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && path.starts_with('/') && !path.starts_with("//") { path } else { "/" }
}

/// The page with the login form. A successful login redirects to `next`.
pub(crate) fn page(viewer: &Viewer, user: &str, next: &str, error: Option<&str>) -> Response {
    layout::plain_page(viewer, viewer.language.pick("Log in", "登录"), form(viewer, user, next, error))
}

fn form(viewer: &Viewer, user: &str, next: &str, error: Option<&str>) -> Markup {
    let language = viewer.language;
    html! {
        form.card.login method="post" action="/login" {
            h1 { (language.pick("Log in", "登录")) }
            p.muted {
                (language.pick(
                    "Use an ACL user of this cluster. The console can do only what that user may.",
                    "请使用本集群的 ACL 用户。控制台只能执行该用户有权执行的操作。",
                ))
            }
            @if let Some(error) = error { (layout::notice(Tone::Bad, error)) }
            label.field {
                (language.pick("User", "用户"))
                input name="user" value=(user) placeholder="default" autocomplete="username" autocapitalize="none" autofocus;
            }
            label.field {
                (language.pick("Password", "密码"))
                input type="password" name="password" autocomplete="current-password";
            }
            input type="hidden" name="next" value=(next);
            button.primary { (language.pick("Log in", "登录")) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::local_path;

    #[test]
    fn a_login_leads_only_to_this_site() {
        assert_eq!(local_path("/keys?db=1"), "/keys?db=1");
        for path in [
            "",
            "//other.example",
            "/\\other.example",
            "/\t/other.example",
            "https://other.example",
            "/a\r\nb",
        ] {
            assert_eq!(local_path(path), "/", "{path:?}");
        }
    }
}
