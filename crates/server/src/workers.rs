//! The thread pool for scripts. An engine submits a script without waiting, and gets the result back as an
//! input.
//!
//! An endless script blocks only its worker, until its budget is spent or its request times out. Some steps
//! can't be interrupted (an operator on a huge string, the compiler, one slow command), so a supervisor
//! replaces a worker that stays busy with a killed script.
//!
//! A panic on a worker stops the node (`logging::stop_on_panic`), as a panic on the engine's thread does.

use shard::scripting::{ScriptRunner, ScriptTask};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The maximum number of workers: scripts are short, and the engine needs a CPU too.
const WORKERS_MAX: usize = 4;

/// The most replaced workers that may still be busy. Each holds a script's memory and takes processor time,
/// so no further worker is replaced beyond this limit.
const REPLACED_MAX: usize = 4;

/// How often the supervisor checks the workers.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The pause after a check that has found all workers idle.
const IDLE_CHECK_EVERY: Duration = Duration::from_millis(500);

/// A worker is replaced once this many consecutive checks have found it busy with a killed script.
const OVERDUE_CHECKS_MAX: u32 = 5;

/// Lua, and recursion over its tables, need more than the default stack.
const STACK_BYTES: usize = 16 << 20;

/// The handle for submitting scripts.
#[derive(Clone, Debug)]
pub struct Workers {
    work: Sender<Box<ScriptTask>>,
}

impl Workers {
    /// Starts the pool. `done` is called with each finished script, on a worker thread.
    pub fn spawn(done: impl Fn(Box<ScriptTask>) + Clone + Send + 'static) -> io::Result<Self> {
        let count = thread::available_parallelism().map_or(1, usize::from).clamp(1, WORKERS_MAX);
        let (work, queue) = channel();
        let mut pool = Pool::start(count, queue, done)?;
        thread::Builder::new().name("script-watch".into()).spawn(move || {
            while !pool.has_ended() {
                thread::sleep(if pool.is_idle() { IDLE_CHECK_EVERY } else { CHECK_EVERY });
                pool.replace_overdue();
            }
        })?;
        Ok(Self { work })
    }

    /// Queues a script without blocking.
    pub fn submit(&self, work: Box<ScriptTask>) {
        // The workers are gone only at shutdown.
        let _ = self.work.send(work);
    }
}

/// A unit of work for the pool.
trait Task: Send + 'static {
    /// A thread's state between tasks.
    type State: Default;

    fn run(&mut self, state: &mut Self::State);

    fn kill_flag(&self) -> Arc<AtomicBool>;
}

impl Task for Box<ScriptTask> {
    type State = ScriptRunner;

    fn run(&mut self, state: &mut ScriptRunner) {
        ScriptTask::run(self, state);
    }

    fn kill_flag(&self) -> Arc<AtomicBool> {
        ScriptTask::kill_flag(self)
    }
}

/// The threads, as the supervisor sees them.
struct Pool<T, D> {
    queue: Arc<Mutex<Receiver<T>>>,
    done: D,
    workers: Vec<Worker>,
    /// Threads that end after their present task.
    replaced: Vec<JoinHandle<()>>,
}

struct Worker {
    thread: JoinHandle<()>,
    status: Arc<Mutex<Status>>,
}

/// Shared by a worker and the supervisor.
#[derive(Default)]
struct Status {
    /// The kill flag of the present task.
    killed: Option<Arc<AtomicBool>>,
    /// How many of the supervisor's checks have found the kill flag set.
    overdue_checks: u32,
    is_replaced: bool,
}

impl<T: Task, D: Fn(T) + Clone + Send + 'static> Pool<T, D> {
    fn start(count: usize, queue: Receiver<T>, done: D) -> io::Result<Self> {
        let queue = Arc::new(Mutex::new(queue));
        let mut pool = Self { queue, done, workers: Vec::new(), replaced: Vec::new() };
        pool.workers = (0..count).map(|at| pool.start_worker(at)).collect::<io::Result<_>>()?;
        Ok(pool)
    }

    fn start_worker(&self, at: usize) -> io::Result<Worker> {
        let status = Arc::new(Mutex::default());
        let (queue, done, worker_status) = (Arc::clone(&self.queue), self.done.clone(), Arc::clone(&status));
        let builder = thread::Builder::new().name(format!("script-{}", at + 1)).stack_size(STACK_BYTES);
        Ok(Worker { thread: builder.spawn(move || serve(&queue, &worker_status, &done))?, status })
    }

    /// Whether all workers have ended, which happens when all senders are dropped.
    fn has_ended(&self) -> bool {
        self.workers.iter().all(|worker| worker.thread.is_finished())
    }

    /// Whether no worker has a task.
    fn is_idle(&self) -> bool {
        self.workers.iter().all(|worker| lock(&worker.status).killed.is_none())
    }

    /// Runs one check of the supervisor, which replaces workers that stay busy with a killed script.
    fn replace_overdue(&mut self) {
        self.replaced.retain(|thread| !thread.is_finished());
        for at in 0..self.workers.len() {
            let status = Arc::clone(&self.workers[at].status);
            // Hold the lock to the end, so that the worker can't take its next task between the check and the
            // replacement.
            let mut status = lock(&status);
            if !status.killed.as_ref().is_some_and(|killed| killed.load(Ordering::Relaxed)) {
                continue;
            }
            status.overdue_checks += 1;
            if status.overdue_checks < OVERDUE_CHECKS_MAX {
                continue;
            }
            let successor = (self.replaced.len() < REPLACED_MAX).then(|| self.start_worker(at));
            if let Some(Ok(successor)) = successor {
                status.is_replaced = true;
                self.replaced.push(std::mem::replace(&mut self.workers[at], successor).thread);
                tracing::warn!(
                    "a killed script is in a step that can't be interrupted; a new worker takes over"
                );
            } else if status.overdue_checks == OVERDUE_CHECKS_MAX {
                tracing::error!(
                    "a killed script is in a step that can't be interrupted, and no further worker can be started: other scripts may have to wait"
                );
            }
        }
    }
}

fn serve<T: Task>(queue: &Mutex<Receiver<T>>, status: &Mutex<Status>, done: &impl Fn(T)) {
    let mut state = T::State::default();
    loop {
        let next = lock(queue).recv();
        let Ok(mut task) = next else { return };
        lock(status).killed = Some(task.kill_flag());
        task.run(&mut state);
        let is_replaced = std::mem::take(&mut *lock(status)).is_replaced;
        done(task);
        if is_replaced {
            return;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only catches a hang.
    const DEADLINE: Duration = Duration::from_secs(60);

    /// A task that ignores its kill flag, and runs until the test drops the other end of `release`.
    struct UninterruptibleTask {
        killed: Arc<AtomicBool>,
        started: Sender<()>,
        release: Receiver<()>,
    }

    impl Task for UninterruptibleTask {
        type State = ();

        fn run(&mut self, (): &mut ()) {
            self.started.send(()).expect("the test waits");
            let _ = self.release.recv();
        }

        fn kill_flag(&self) -> Arc<AtomicBool> {
            Arc::clone(&self.killed)
        }
    }

    /// Submits a task and waits until a worker has taken it.
    fn run(work: &Sender<UninterruptibleTask>) -> (Arc<AtomicBool>, Sender<()>) {
        let ((started, has_started), (releases, release)) = (channel(), channel());
        let killed = Arc::new(AtomicBool::new(false));
        work.send(UninterruptibleTask { killed: Arc::clone(&killed), started, release })
            .expect("the pool runs");
        has_started.recv_timeout(DEADLINE).expect("a worker is free");
        (killed, releases)
    }

    #[test]
    fn a_worker_that_stays_busy_with_a_killed_task_is_replaced_up_to_a_limit() {
        let ((work, queue), (finished, has_finished)) = (channel(), channel());
        let mut pool =
            Pool::start(1, queue, move |_: UninterruptibleTask| _ = finished.send(())).expect("threads");
        let mut check = |times: u32| {
            (0..times).for_each(|_| pool.replace_overdue());
            pool.replaced.len()
        };
        let mut releases = Vec::new();
        for stuck in 0..=REPLACED_MAX {
            let (killed, release) = run(&work);
            releases.push(release);
            assert_eq!(check(2 * OVERDUE_CHECKS_MAX), stuck, "a task that isn't killed may take its time");
            killed.store(true, Ordering::Relaxed);
            assert_eq!(check(OVERDUE_CHECKS_MAX - 1), stuck, "a killed one has a moment to end");
            assert_eq!(check(1), REPLACED_MAX.min(stuck + 1));
        }
        releases.clear();
        for _ in 0..=REPLACED_MAX {
            has_finished.recv_timeout(DEADLINE).expect("every task is handed back");
        }
        for thread in pool.replaced.drain(..) {
            thread.join().expect("a replaced worker ends after its task");
        }
        run(&work);
    }
}
