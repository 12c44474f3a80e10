//! The command line.

use crate::routes::Console;
use axum::Router;

#[derive(Default)]
pub(crate) struct Terminals;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
}
