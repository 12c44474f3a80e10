//! The web console, which every node serves at `/` of its HTTP port.
//!
//! The console is an ordinary client. Everything that it shows or changes goes through commands, on
//! connections that are authenticated as the browser's user, so ACLs and protected mode hold. Pages are
//! rendered in this crate, by a template macro that escapes all text. The scripts in `web/` only insert
//! rendered fragments and animate them.
//!
//! A server builds a `Console` from a `Config`, and serves its `router`. The modules, in the order in which a
//! request meets them:
//!
//! 1. `routes`: the [`Console`] and its router.
//! 2. `access`: the checks of Host and Origin, and the login.
//! 3. `viewer`: the user behind a request; `connection` talks to a node for that user, and `session` does
//!    so in a database.
//! 4. The views: `cluster`, `terminal` with `trace`, `keys`, `search`, `databases`, `jobs`, and [`demo`].
//! 5. `layout`, `format`, `text` and `language` are what the views render with; `live` keeps them up to date.
#![forbid(unsafe_code)]

#[macro_use]
mod language;

mod access;
mod assets;
mod cluster;
mod connection;
mod databases;
pub mod demo;
mod error;
mod format;
mod jobs;
mod keys;
mod layout;
mod live;
mod routes;
mod search;
mod session;
mod terminal;
mod text;
mod trace;
mod viewer;

pub use connection::{Connector, Stream};
pub use futures_util::future::BoxFuture;
pub use routes::{Config, Console, Https, RemoteAddress};
