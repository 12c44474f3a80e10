//! What an HTTP connection is doing, which decides its timeout and whether it may be evicted.

use axum::body::{Body, Bytes};
use axum::response::Response;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a connection may take from its start, or from a response, to the end of the next request's head.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stream may go without an event. A stream yields events only while its client reads them. The
/// timeout is longer than the console's wait for a node that doesn't reply.
pub(super) const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of a connection.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    /// The connection has been waiting for a request since this time.
    Idle(Instant),
    /// A request is being handled.
    Handling,
    /// A response of unknown length is being sent. Its last part was sent at this time.
    Streaming(Instant),
}

/// Tracks one connection's activity. Clones share the same state.
#[derive(Clone)]
pub(super) struct Tracker(Rc<Cell<Activity>>);

impl Tracker {
    pub(super) fn new() -> Self {
        Self(Rc::new(Cell::new(Activity::Idle(Instant::now()))))
    }

    pub(super) fn activity(&self) -> Activity {
        self.0.get()
    }

    /// Follows a request until the end of its response.
    pub(super) async fn track<E>(
        self,
        response: impl Future<Output = Result<Response, E>>,
    ) -> Result<Response<TrackedBody>, E> {
        self.0.set(Activity::Handling);
        let response = response.await?;
        let is_stream = response.body().size_hint().exact().is_none();
        self.0.set(if is_stream {
            Activity::Streaming(Instant::now())
        } else {
            Activity::Idle(Instant::now())
        });
        Ok(response.map(|body| TrackedBody { body, stream: is_stream.then_some(self) }))
    }

    /// Returns when the connection has been inactive for too long.
    pub(super) async fn timed_out(&self) {
        loop {
            let now = Instant::now();
            // By then, a connection that is busy now may have been idle for long enough.
            let next_check = now + IDLE_TIMEOUT;
            let deadline = match self.activity() {
                Activity::Idle(since) => since + IDLE_TIMEOUT,
                Activity::Handling => next_check,
                Activity::Streaming(last_event) => last_event + STREAM_TIMEOUT,
            };
            if deadline <= now {
                return;
            }
            sleep_until(deadline.min(next_check)).await;
        }
    }
}

/// A response's body that reports its progress, if it is a stream.
pub(super) struct TrackedBody {
    body: Body,
    stream: Option<Tracker>,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(tracker) = &self.stream {
            tracker.0.set(Activity::Streaming(Instant::now()));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(tracker) = &self.stream {
            tracker.0.set(Activity::Idle(Instant::now()));
        }
    }
}
