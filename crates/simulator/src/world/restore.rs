//! Restores a backup as `sihai restore` does: raises every shard's revisions, and then writes the keys as an
//! ordinary client. After a failure, the restore begins again through any node.

use super::operator::Request;
use super::{OWN_DATABASE, Program, SECOND, World};
use crate::checkers::backups::MemorySpool;
use crate::history::backups::Backups;
use base::{GroupId, Revision, UnixMillis};
use catalog::state::databases::Mode;
use shard::state_machine::revisions::revision_floor;

const ATTEMPT_TIMEOUT: u64 = 6 * SECOND;

/// A restore that hasn't ended.
#[derive(Debug)]
pub(super) struct Restore {
    /// The backup's highest revision, and its time.
    revision: (Revision, UnixMillis),
    /// A RESTORE command for each key.
    keys: Vec<Vec<Vec<u8>>>,
    /// When the next attempt is due.
    due: u64,
    /// The attempt in progress, and the shards that existed when it began.
    attempt: Option<(Request, Vec<GroupId>)>,
}

impl Restore {
    /// The restore of the newest moment in a store, which begins at `due`.
    pub(super) fn of(backups: &Backups, due: u64) -> Result<Self, String> {
        let (inventory, mut spool, mut keys) = (backups.inventory(), MemorySpool::default(), Vec::new());
        let point = inventory.point(UnixMillis(u64::MAX)).ok_or("the store has no backup")?;
        let backup = backup::restore::Restore::open(backups, &mut spool, point).map_err(|it| it.cause)?;
        for part in backup.manifest().parts.iter().filter(|part| backup.holds(part, Mode::Consistent)) {
            backup.read_keys(part, &mut |it| {
                keys.push(crate::commands::restore_command(it.key, &it.value, it.expires_at));
                Ok(())
            })?;
        }
        Ok(Self { revision: (backup.mark().revision, backup.mark().time), keys, due, attempt: None })
    }
}

impl<P: Program> World<P> {
    /// Whether a restore has yet to end.
    pub(crate) fn is_restoring(&self) -> bool {
        self.restore.is_some()
    }

    pub(super) fn poll_restore(&mut self) {
        let Some(mut restore) = self.restore.take() else { return };
        if let Some((request, shards)) = &restore.attempt
            && let Some(replies) = self.poll_replies(*request)
        {
            // A shard that was split off meanwhile may have the old revisions.
            if replies.iter().all(|it| it.error().is_none()) && *shards == self.shards() {
                return self.log(|| "the restore is complete".into());
            }
            restore.due = self.now;
        }
        if self.now >= restore.due {
            restore.attempt.take().into_iter().for_each(|(request, _)| self.hang_up(request));
            self.attempt_restore(&mut restore);
        }
        self.restore = Some(restore);
    }

    fn attempt_restore(&mut self, restore: &mut Restore) {
        let host = self.rngs.driver.below(self.hosts.len() as u64) as usize;
        if !self.is_running(host) {
            return;
        }
        let (shards, floor) =
            (self.shards(), revision_floor(restore.revision, self.earliest_node_time(host)));
        let raises = shards.iter().map(|shard| format!("SIHAI RESTORE REVISIONS {} {}", shard.0, floor.0));
        let texts = raises.chain([format!("SELECT {OWN_DATABASE}")]);
        let commands = texts.map(|text| text.split(' ').map(Vec::from).collect()).chain(restore.keys.clone());
        restore.attempt = Some((self.request_args(host, commands.collect()), shards));
        restore.due = self.now + ATTEMPT_TIMEOUT;
    }

    fn shards(&self) -> Vec<GroupId> {
        self.leader_changes().into_keys().filter(|group| !group.is_meta()).collect()
    }
}
