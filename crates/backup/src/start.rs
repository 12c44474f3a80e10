//! The check before a continuous backup starts: this node stores the plan's object, and every member must
//! find the object. That proves that all members have the same directory or bucket, working credentials, and
//! the same key.
//!
//! A plan without an encryption key adopts the key of the nodes' `--backup-key-file`, if a node has such a
//! file.

use crate::context::{Archived, Context};
use crate::format::plan_name;
use base::{Duration, NodeId, OrdMap, OrdSet, Time};
use catalog::backup::{BackupPlan, option};
use env::api::ArchiveAction;
use env::request::ReplyTicket;
use env::wire::backup::BackupMessage;

/// How long the store and the members may take.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The checks that this node runs for a client, and for other nodes.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    own: Option<Check>,
    /// The requesting node and its plan's id, by the id of this node's request to the store.
    asked: OrdMap<u64, (NodeId, u64)>,
}

#[derive(Debug)]
struct Check {
    ticket: ReplyTicket,
    plan: BackupPlan,
    /// The id of the request that stores the plan's object.
    put: u64,
    awaited: OrdSet<NodeId>,
    errors: OrdMap<NodeId, String>,
    deadline: Time,
}

impl Checks {
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        ticket: ReplyTicket,
        mut plan: BackupPlan,
    ) -> Result<(), String> {
        if self.own.is_some() {
            return Err("another start is being checked".into());
        }
        let members = cx.raft.catalog().into_iter().flat_map(|catalog| catalog.active());
        let awaited: OrdSet<NodeId> = members.map(|(node, _)| node).collect();
        if let Some(node) = awaited.iter().find(|node| !cx.reaches(**node)) {
            return Err(format!(
                "node {node} is down, and every node must reach the location: start it, or remove it"
            ));
        }
        if lacks_own_key(cx, &plan) {
            plan.location.options.insert(option::NODE_KEY.into(), "yes".into());
        }
        let put = cx.request(&plan.location, ArchiveAction::Create(plan_name(plan.id)));
        let deadline = cx.io.env.now() + TIMEOUT;
        self.own = Some(Check { ticket, plan, put, awaited, errors: OrdMap::new(), deadline });
        Ok(())
    }

    pub(crate) fn handle_message(&mut self, cx: &mut Context, from: NodeId, message: &BackupMessage) {
        match (message, &mut self.own) {
            (BackupMessage::Check(plan), _) if lacks_own_key(cx, plan) => {
                let cause = format!(
                    "it has --backup-key-file (SIHAI_BACKUP_KEY_FILE), and node {from} hasn't: give all nodes the same key"
                );
                cx.send(from, BackupMessage::Checked(plan.id, Some(cause)));
            }
            (BackupMessage::Check(plan), _) => {
                let request = cx.request(&plan.location, ArchiveAction::Expect(plan_name(plan.id)));
                self.asked.insert(request, (from, plan.id));
            }
            (BackupMessage::Checked(plan, error), Some(check)) if *plan == check.plan.id => {
                check.awaited.remove(&from);
                check.errors.extend(error.clone().map(|error| (from, error)));
            }
            _ => {}
        }
    }

    pub(crate) fn handle_archived(&mut self, cx: &mut Context, id: u64, result: &Archived) {
        if let Some((node, plan)) = self.asked.remove(&id) {
            cx.send(node, BackupMessage::Checked(plan, result.as_ref().err().map(ToString::to_string)));
        }
        let Some(check) = self.own.as_mut().filter(|check| check.put == id) else { return };
        match result {
            Ok(()) => {
                check.awaited.iter().for_each(|node| cx.send(*node, BackupMessage::Check(check.plan.clone())))
            }
            Err(error) => {
                check.awaited.clear();
                check.errors.insert(cx.io.env.me(), error.to_string());
            }
        }
    }

    /// The client whose check has ended, and the plan if all members have passed.
    pub(crate) fn poll(&mut self, now: Time) -> Option<(ReplyTicket, Result<BackupPlan, String>)> {
        let check = self.own.take_if(|check| check.awaited.is_empty() || now >= check.deadline)?;
        let late =
            check.awaited.iter().map(|node| format!("node {node} got no answer from the location in time"));
        let errors = check.errors.iter().map(|(node, error)| format!("node {node}: {error}"));
        let errors: Vec<String> = errors.chain(late).collect();
        Some((check.ticket, if errors.is_empty() { Ok(check.plan) } else { Err(errors.join("; ")) }))
    }
}

/// Whether a plan has no encryption key, although this node has a `--backup-key-file`.
fn lacks_own_key(cx: &Context, plan: &BackupPlan) -> bool {
    !plan.location.is_encrypted() && cx.io.env.config().backup_key_file.is_some()
}
