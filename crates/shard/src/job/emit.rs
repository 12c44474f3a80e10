//! `redis.emit`: writes that a job's function queues. They take effect in order, after the function's direct
//! writes, and atomically with the page.
//!
//! A command on a single key that the page doesn't otherwise access is *deferred*: the key's shard executes
//! the command during the commit. The page never reads that key, so the pages of all shards can push to one
//! list without conflicts. Any other command runs in the workspace, as if the function had called it.

use crate::scripting::execute::Place;
use crate::workspace::needs::Needs;
use crate::workspace::read_plan::named_keys;
use crate::workspace::{Halt, OwnedInvocation, Workspace};
use base::OrdSet;
use base::database::Kind;
use bytes::Bytes;
use catalog::jobs::JobSpec;
use catalog::state::databases::is_consistent;
use command::spec::Group;
use command::{Flags, Spec};

/// Runs each emitted command in the workspace, or defers it to the commit.
pub(super) fn apply(
    workspace: &mut Workspace,
    job: &JobSpec,
    commands: Vec<OwnedInvocation>,
    place: &Place,
    missing: &mut Needs,
) -> Result<(), Halt> {
    // All commands on one key must take the same path, or their order would change.
    let mut local_keys = OrdSet::new();
    for command in commands.iter().filter(|command| !can_defer(job, command)) {
        let named = named_keys(&command.invocation(), 0);
        local_keys.extend(named.iter().map(|named| (named.database, named.key)));
    }
    let reads_patterns =
        commands.iter().any(|command| !command.spec.key_patterns(&command.invocation().args).is_empty());
    let mut reply = Vec::new();
    for command in &commands {
        let invocation = command.invocation();
        if let [named] = named_keys(&invocation, 0)[..]
            && !reads_patterns
            && !local_keys.contains(&(named.database, named.key))
            && !workspace.has_accessed(named.database, named.key)
        {
            workspace.defer(named.key, command.clone());
            continue;
        }
        reply.clear();
        place.satisfy(
            workspace,
            missing,
            |_| {},
            |workspace| workspace.run(&invocation, false, None, &mut reply),
        )?;
        if reply.first() == Some(&b'-') && !workspace.is_spoiled() {
            return Err(Halt::Failed(error_of(command.spec, &reply)));
        }
    }
    Ok(())
}

/// The error of a page whose emitted command has replied with an error.
pub(crate) fn error_of(spec: &Spec, reply: &[u8]) -> Bytes {
    [format!("-ERR the emitted '{}' failed: ", spec.name).as_bytes(), &reply[1..]].concat().into()
}

fn can_defer(job: &JobSpec, command: &OwnedInvocation) -> bool {
    let [named] = named_keys(&command.invocation(), 0)[..] else { return false };
    // A job must not create keys that it selects, and only the workspace can tell whether a key is new.
    let may_feed_job = command.spec.flags.has(Flags::DENYOOM)
        && named.database == job.database
        && kind_written_by(command.spec).map_or(job.matches(named.key), |kind| job.selects(named.key, kind));
    // Only two-phase commit can undo a page whose deferred command fails, and the local group doesn't use it.
    is_consistent(job.database)
        && !job.is_dry_run
        && !may_feed_job
        && !command.spec.flags.has(Flags::BLOCKING)
}

fn kind_written_by(spec: &Spec) -> Option<Kind> {
    match spec.group {
        Group::String | Group::Bitmap | Group::HyperLogLog => Some(Kind::String),
        Group::List => Some(Kind::List),
        Group::Set => Some(Kind::Set),
        Group::Hash => Some(Kind::Hash),
        Group::SortedSet | Group::Geo => Some(Kind::SortedSet),
        Group::Stream => Some(Kind::Stream),
        Group::Json => Some(Kind::Json),
        Group::Bloom => Some(Kind::Bloom),
        _ => None,
    }
}
