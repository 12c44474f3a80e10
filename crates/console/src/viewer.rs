//! The user behind a request: the user's preferences, login session, and connections to the node.

use crate::connection::Connection;
use crate::error::{Error, Handled, LoginRequired};
use crate::language::Language;
use crate::layout;
use crate::routes::{Console, Https, RemoteAddress, Shared};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use maud::Markup;
use resp::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

/// The user behind a request.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub(crate) console: Arc<Shared>,
    pub(crate) language: Language,
    /// `light` or `dark`, if the user has chosen one.
    pub(crate) theme: Option<&'static str>,
    /// The browser's address.
    pub(crate) remote: SocketAddr,
    /// Whether the request came over TLS.
    pub(crate) is_https: bool,
    /// In the demo, the node that the user talks to.
    pub(crate) node: Option<u32>,
    /// The request's path and query.
    pub(crate) path: String,
    /// The value of the session cookie. The session may have ended.
    pub(crate) token: Option<String>,
}

impl FromRequestParts<Console> for Viewer {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, !> {
        Ok(Self::of(parts, console))
    }
}

impl Viewer {
    pub(crate) fn of(parts: &Parts, console: &Console) -> Self {
        let cookie = |name: &str| cookies(&parts.headers, name).next();
        let accepted = parts.headers.get(header::ACCEPT_LANGUAGE).and_then(|value| value.to_str().ok());
        let chosen_node = cookie("sihai_node").and_then(|node| node.parse().ok());
        let is_https = parts.extensions.get::<Https>().is_some();
        Self {
            console: console.0.clone(),
            language: cookie("sihai_language").or(accepted).and_then(Language::from_tags).unwrap_or_default(),
            theme: ["light", "dark"].into_iter().find(|theme| cookie("sihai_theme") == Some(theme)),
            remote: parts.extensions.get::<RemoteAddress>().expect("the server inserts it").0,
            is_https,
            node: console.0.demo.as_ref().map(|demo| demo.gateway(chosen_node)),
            path: parts.uri.path_and_query().map_or("/", |path| path.as_str()).into(),
            token: cookie(&console.0.access.cookie_name(is_https)).map(String::from),
        }
    }

    /// The name of the user who is logged in.
    pub(crate) fn user(&self) -> Option<String> {
        Some(self.console.access.sessions().resume(self.token.as_ref()?)?.user.clone())
    }

    /// Opens a connection as this user.
    pub(crate) async fn connect(&self) -> Result<Connection, Error> {
        self.connect_to(self.node).await
    }

    /// Like [`Self::connect`], to any node of the demo.
    pub(crate) async fn connect_to(&self, node: Option<u32>) -> Result<Connection, Error> {
        let mut connection = self.open(node).await?;
        self.authenticate(&mut connection).await?;
        Ok(connection)
    }

    /// Opens a connection that isn't authenticated.
    pub(crate) async fn open(&self, node: Option<u32>) -> Result<Connection, Error> {
        let stream = self.console.connector.connect(node, self.remote).await;
        stream.map(Connection::new).map_err(|error| Error::Unreachable(error.to_string()))
    }

    /// Authenticates a connection as this user. Without a session, the user is the default user, provided
    /// that the default user needs no password and is the only ACL user.
    async fn authenticate(&self, connection: &mut Connection) -> Result<(), Error> {
        let session = self.token.as_ref().and_then(|token| self.console.access.sessions().resume(token));
        if let Some(credentials) = session {
            let result = credentials.present(connection).await;
            if result == Err(Error::LoginRequired) {
                self.end_session();
            }
            return result;
        }
        match connection.call(&["ACL", "USERS"]).await {
            Ok(users) if users.elements().is_some_and(|users| users.len() == 1) => Ok(()),
            Err(error) if !error.is(ErrorKind::NoAuth) && !error.is_denied() => Err(error),
            _ => Err(Error::LoginRequired),
        }
    }

    fn end_session(&self) {
        if let Some(token) = &self.token {
            self.console.access.sessions().end(token);
        }
    }

    /// The response to a script's request: elements that replace the page's elements with the same ids. An
    /// error is shown as a message, and leaves the page and the user's input as they are.
    pub(crate) fn fragments(&self, result: Result<Markup, Error>) -> Handled {
        match result {
            Ok(markup) => Ok(layout::respond(markup)),
            Err(Error::LoginRequired) => Err(LoginRequired),
            Err(error) => {
                Ok(layout::respond(layout::toast(layout::Tone::Bad, &error.message(self.language))))
            }
        }
    }

    /// A node's display name: a brother's name in the demo, and otherwise its number.
    pub(crate) fn node_name(&self, node: u32) -> String {
        let brother = self.console.demo.as_ref().and_then(|_| crate::demo::brother(node, self.language));
        brother.map_or_else(|| tr!(self.language, "Node {node}", "节点{node}"), String::from)
    }
}

/// The values of the cookies of this name.
pub(crate) fn cookies<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    // The header isn't read with `to_str`, because another application's cookie on this host may hold any
    // bytes.
    let pairs =
        headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
        .filter_map(move |(key, value)| (key == name).then_some(value))
}
