//! The Databases view.

use crate::routes::Console;
use axum::Router;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
}
