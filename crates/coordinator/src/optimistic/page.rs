//! Runs a page of a job as an optimistic transaction. A page differs from a script in three ways. A page
//! always runs on a worker, and never beside another page. Only the instruction limit ends its execution. A
//! conflict goes back to the job, which halves the page.

use super::OccTable;
use super::txn::{OccTxn, Origin, Remainder, Run, Stage, Thread, TxnKind};
use crate::coordinator::Coordinator;
use crate::event::Event;
use bytes::Bytes;
use env::Io;
use multiraft::MultiRaft;
use resp::Protocol;
use shard::errors::RequestError;
use shard::job::Page;
use shard::op::FetchLevel;
use shard::scripting::step::{Step, StepKind, StepResult};
use shard::workspace::OwnedInvocation;

impl OccTable {
    /// Whether a transaction is a page that can't execute yet, because another page is running on a worker.
    pub(super) fn must_wait_for_worker(&self, id: u64) -> bool {
        self.txns.get(&id).is_some_and(|txn| txn.is_page())
            && self.pages().any(|(_, stage)| matches!(stage, Stage::Running))
    }

    /// Whether a page has its keys, and hasn't got the worker yet.
    pub(crate) fn has_waiting_page(&self) -> bool {
        self.pages().any(|(_, stage)| matches!(stage, Stage::Runnable))
    }

    /// Dispatches a waiting page, if no other page is running. Returns whether a page was dispatched.
    pub(crate) fn dispatch_waiting_page(&mut self) -> bool {
        let waiting = self.pages().find(|(_, stage)| matches!(stage, Stage::Runnable)).map(|(id, _)| id);
        let next = waiting.filter(|id| !self.must_wait_for_worker(*id));
        self.runnable.extend(next);
        next.is_some()
    }

    fn pages(&self) -> impl Iterator<Item = (u64, &Stage)> {
        self.pages.iter().filter_map(|id| Some((*id, &self.txns.get(id)?.stage)))
    }
}

impl Coordinator {
    /// Starts the transaction of a page, and returns its id. If `locks` is set, the transaction locks its
    /// keys and retries conflicts itself.
    pub(crate) fn start_page(&mut self, io: &mut Io, raft: &mut MultiRaft, page: Page, locks: bool) -> u64 {
        let (id, database) = (self.occ.next_id(), page.definition.spec.database);
        let keys =
            page.script.call.keys.iter().map(|key| ((database, key.clone()), FetchLevel::Value)).collect();
        let spec = command::lookup(b"job").expect("JOB is in the table");
        let args = vec![Bytes::from_static(b"job")];
        let request = OwnedInvocation {
            spec,
            database,
            target: None,
            epoch: raft.mapping_epoch(database),
            protocol: Protocol::Resp3,
            dialect: io.env.dialect(),
            args,
        };
        let steps = vec![Step { request, continues: false, kind: StepKind::Page(Box::new(page)) }];
        let run = Run { origin: Origin::Job(id), since: io.env.now(), steps };
        let mut txn = OccTxn::new(TxnKind::Page { locks }, vec![run], io.env);
        (txn.thread, txn.read_plan.keys) = (Thread::Worker, keys);
        self.occ.txns.insert(id, Box::new(txn));
        self.occ.pages.insert(id);
        self.begin_occ_attempt(io, raft, id);
        id
    }

    pub(super) fn return_to_job(&mut self, id: u64, mut results: Vec<StepResult>, remainder: Remainder) {
        let result = match (results.pop(), remainder) {
            (Some(result), _) => {
                self.events.extend(result.effects.map(Event::ScriptEffects));
                Ok(())
            }
            (None, Remainder::Failed(error)) => Err(error),
            (None, Remainder::Again | Remainder::Alone) => Err(RequestError::Interrupted),
        };
        self.occ.pages.remove(&id);
        self.jobs.end_page(id, result);
    }
}
