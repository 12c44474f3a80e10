//! One I/O thread. Like the engine, it works in rounds: it reads every ready socket, hands all the input to
//! the engine together, and gives each socket its output in one write.

use super::flow::{Progress, THREAD_WINDOW_BYTES, Window};
use super::{Endpoint, ToEngine, ToThread};
use crate::clients::{self, Client, ClientHost, Sockets, Writer};
use base::Duration;
use node::api::{ClientId, Input};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};

/// How often a thread publishes its CPU time.
const STATS_INTERVAL: Duration = Duration::from_millis(250);

struct IoThread {
    endpoint: Endpoint,
    sockets: Sockets,
    /// The messages of this round.
    batch: RefCell<Vec<ToEngine>>,
    window: RefCell<Window<THREAD_WINDOW_BYTES>>,
    /// The clients that wait for the thread's window to reopen.
    waiting: RefCell<Vec<ClientId>>,
    /// The task that ends a round, while it waits.
    flusher: Cell<Option<Waker>>,
}

/// Serves the connections that the engine assigns to this thread, until the engine ends.
pub fn serve_sockets(endpoint: Endpoint) {
    super::runtime().block_on(async {
        let cpu_us = endpoint.cpu_us.clone();
        tokio::task::spawn_local(async move {
            loop {
                cpu_us.store(crate::machine::thread_cpu_us(), Ordering::Relaxed);
                tokio::time::sleep(STATS_INTERVAL).await;
            }
        });
        let thread = IoThread {
            endpoint,
            sockets: Sockets::default(),
            batch: RefCell::default(),
            window: RefCell::default(),
            waiting: RefCell::default(),
            flusher: Cell::new(None),
        };
        // The loop is a task, so that it runs after the ready sockets. A panic ends the process.
        let _ = tokio::task::spawn_local(Rc::new(thread).run()).await;
    });
}

impl IoThread {
    async fn run(self: Rc<Self>) {
        let (inbox, mut messages) = (&self.endpoint.inbox, Vec::new());
        loop {
            poll_fn(|context| {
                if !self.batch.borrow().is_empty() || inbox.has_messages(Some(context.waker())) {
                    return Poll::Ready(());
                }
                self.flusher.set(Some(context.waker().clone()));
                Poll::Pending
            })
            .await;
            self.flusher.set(None);
            messages = inbox.take(messages);
            // The engine works on the input while this thread writes.
            self.endpoint.engine.send(&mut self.batch.borrow_mut());
            if !messages.drain(..).all(|message| self.handle(message)) {
                return;
            }
            self.write();
            if inbox.has_messages(None) {
                // Sockets must not wait for an engine that keeps sending.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns false if the thread must end.
    fn handle(self: &Rc<Self>, message: ToThread) -> bool {
        match message {
            ToThread::Serve(id, stream, permit) => match stream.attach() {
                Ok(stream) => {
                    clients::spawn(self, (id, false), (stream.read, Writer::Tcp(stream.write)), permit)
                }
                Err(_) => self.send(ToEngine::Closed(id)),
            },
            ToThread::Output(id, output) => self.sockets.apply(id, output),
            ToThread::WindowOpen(Some(id)) => {
                if let Some(client) = self.sockets.get(id) {
                    client.flow.borrow_mut().window.open();
                    client.wake();
                }
            }
            ToThread::WindowOpen(None) => {
                self.window.borrow_mut().open();
                for client in self.waiting.take().into_iter().filter_map(|id| self.sockets.get(id)) {
                    client.flow.borrow_mut().is_waiting = false;
                    client.wake();
                }
            }
            ToThread::Confirm(written) => {
                self.write();
                // The engine may have stopped waiting.
                let _ = written.send(());
            }
            ToThread::Exit => return false,
        }
        true
    }

    fn write(&self) {
        self.sockets.write(|client| self.report_output(client));
    }

    /// Queues a message until the end of the round.
    fn send(&self, message: ToEngine) {
        self.batch.borrow_mut().push(message);
        self.flusher.take().into_iter().for_each(Waker::wake);
    }
}

impl ClientHost for IoThread {
    fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    fn input(&self, client: &Client, input: Input) {
        match input {
            Input::Received { client: id, bytes } => {
                let length = bytes.len();
                self.send(ToEngine::Received(id, bytes));
                if client.flow.borrow_mut().window.record(length) {
                    self.send(ToEngine::WindowFull(self.endpoint.number, Some(id)));
                }
                if self.window.borrow_mut().record(length) {
                    self.send(ToEngine::WindowFull(self.endpoint.number, None));
                }
            }
            Input::ReadClosed { client } => self.send(ToEngine::ReadClosed(client)),
            Input::Closed { client } => self.send(ToEngine::Closed(client)),
            _ => unreachable!("a client's task has no other input"),
        }
    }

    fn report_output(&self, client: &Client) {
        client.backlog_change();
        let (written, is_blocked) = client.written();
        let progress = Progress { written, is_blocked };
        if client.flow.borrow_mut().must_report(progress) {
            self.send(ToEngine::Written(client.id, progress));
        }
    }

    fn has_room(&self, client: &Client) -> bool {
        let (mut flow, is_open) = (client.flow.borrow_mut(), self.window.borrow().is_open());
        if !is_open && !std::mem::replace(&mut flow.is_waiting, true) {
            self.waiting.borrow_mut().push(client.id);
        }
        is_open && flow.window.is_open()
    }
}
