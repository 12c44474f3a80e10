//! Live views: a stream of server-sent events with the regions of a page that have changed.

use crate::error::Error;
use crate::layout::{self, Tone};
use crate::viewer::Viewer;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use maud::{Markup, html};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often the user's login is checked again.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A part of a page that follows the cluster.
pub(crate) trait LiveView: Send + 'static {
    /// The time from one rendering to the next.
    const INTERVAL: Duration = Duration::from_millis(750);

    /// Renders the current state as regions: elements with ids, always in the same order.
    fn render(&mut self, viewer: &Viewer) -> impl Future<Output = Result<Vec<Markup>, Error>> + Send;
}

/// Renders a view for the first time, inside an element of `class` that subscribes to the stream at `path`.
pub(crate) async fn embed(
    viewer: &Viewer,
    mut view: impl LiveView,
    path: &str,
    class: &str,
) -> Result<Markup, Error> {
    let regions = view.render(viewer).await?;
    Ok(html! { div class=(class) data-live=(path) { @for region in regions { (region) } } })
}

/// Streams a view until the browser leaves.
pub(crate) fn stream<V: LiveView>(viewer: Viewer, view: V) -> Response {
    let now = Instant::now();
    let subscription = Subscription { viewer, view, sent: Vec::new(), due: now, login_checked: now };
    let events = stream::unfold(Some(subscription), |subscription| async {
        let mut subscription = subscription?;
        Some(match subscription.next().await {
            // SSE would turn a carriage return into a line break.
            Some(changes) => {
                (Ok(Event::default().data(changes.replace('\r', "&#13;") + "\n")), Some(subscription))
            }
            None => (Ok::<_, !>(Event::default().event("login").data("required")), None),
        })
    });
    // Reverse proxies would otherwise buffer the events.
    ([("x-accel-buffering", "no")], Sse::new(events)).into_response()
}

struct Subscription<V> {
    viewer: Viewer,
    view: V,
    /// The HTML of each region, as it was last sent to the browser.
    sent: Vec<String>,
    due: Instant,
    login_checked: Instant,
}

impl<V: LiveView> Subscription<V> {
    /// Waits for the next rendering, and returns the regions that have changed, which may be none. `None` if
    /// the user has to log in.
    async fn next(&mut self) -> Option<String> {
        sleep_until(self.due).await;
        self.due = Instant::now() + V::INTERVAL;
        let language = self.viewer.language;
        let (regions, problem) = match self.render().await {
            Ok(regions) => (regions, None),
            Err(Error::LoginRequired) => return None,
            Err(error) => (Vec::new(), Some(error.message(language))),
        };
        let banner = html! {
            div #stale {
                @if let Some(problem) = problem {
                    (layout::notice(Tone::Warn, &tr!(language, "This page is out of date. {problem}", "本页内容已过期。{problem}")))
                }
            }
        };
        let mut changes = String::new();
        for (index, region) in [banner].into_iter().chain(regions).enumerate() {
            self.sent.resize(self.sent.len().max(index + 1), String::new());
            if self.sent[index] != region.0 {
                changes += &region.0;
                self.sent[index] = region.0;
            }
        }
        Some(changes)
    }

    async fn render(&mut self) -> Result<Vec<Markup>, Error> {
        // An authenticated connection outlives a logout or a new password, but the live view must end then.
        if self.login_checked.elapsed() >= LOGIN_CHECK_INTERVAL {
            self.login_checked = Instant::now();
            if let Err(Error::LoginRequired) = self.viewer.connect().await {
                return Err(Error::LoginRequired);
            }
        }
        self.view.render(&self.viewer).await
    }
}
