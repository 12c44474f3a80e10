//! Applies the catalog changes of backups and restores.

use super::{Catalog, setting};
use crate::Feature;
use crate::acl::{DEFAULT, USERS_MAX, User};
use crate::backup::{
    BackupChange, BackupPlan, BackupProgress, ContinuousBackup, PLACEMENT_SETTINGS, StoppedBackup,
};
use crate::command::CatalogOutcome;
use crate::settings::upgrade;
use base::{OrdMap, UnixMillis};
use bytes::Bytes;

#[cfg(test)]
mod tests;

impl Catalog {
    /// The continuous backup, if there is one.
    pub fn backup(&self) -> Option<&ContinuousBackup> {
        self.backup.as_deref()
    }

    /// The last continuous backup, while none is running.
    pub fn stopped_backup(&self) -> Option<&StoppedBackup> {
        self.stopped_backup.as_deref()
    }

    /// The note of a restore that release 0.2.0 has begun and not ended.
    pub fn restore_note(&self) -> Option<&str> {
        self.setting(setting::RESTORE)
    }

    /// The settings that a restore carries into another cluster. The other settings describe only this
    /// cluster.
    pub fn portable_settings(&self) -> OrdMap<String, String> {
        let own = [
            setting::PRIMARY,
            setting::INITIAL_MEMBERS,
            setting::RESTORE,
            setting::RECOVERED_FROM,
            setting::COMPARISON,
            setting::COMPARISON_REQUEST,
            upgrade::VERSION_HOLD,
            setting::WEIGHTED,
            setting::SPREAD_FOR_LOAD,
            setting::LED_ELSEWHERE,
            setting::CHANGED_ELECTION_TIMEOUT,
            setting::CHANGED_LEASE_READS,
        ];
        let mut settings = self.settings.clone();
        settings.retain(|key, _| {
            ![&own[..], &PLACEMENT_SETTINGS, &setting::IMMUTABLE].concat().contains(&key.as_str())
                && !crate::password_file::is_record(key)
        });
        settings
    }

    pub(super) fn change_backup(&mut self, change: BackupChange) -> Result<CatalogOutcome, String> {
        match change {
            BackupChange::Start(plan, at) => self.start_backup(plan, at)?,
            BackupChange::Stop => self.stop_backup()?,
            BackupChange::Report(plan, progress) => {
                let backup = self.backup.as_mut().filter(|backup| {
                    backup.plan.id == plan && backup.progress.version.checked_add(1) == Some(progress.version)
                });
                backup.ok_or("the report is out of date")?.progress = *progress;
            }
            BackupChange::RestoreNote(Some(note)) => _ = self.set(setting::RESTORE.into(), note)?,
            BackupChange::RestoreNote(None) => _ = self.settings.remove(setting::RESTORE),
            BackupChange::RestoreJob(database, job) => self.restore_job(database, *job)?,
            BackupChange::FailJobs(database) => self.fail_jobs_on(database),
            BackupChange::RestoreAccess(settings, users) => {
                let mut changed = self.clone();
                changed.restore_access(settings, users)?;
                *self = changed;
            }
        }
        Ok(CatalogOutcome::Done)
    }

    fn start_backup(&mut self, plan: BackupPlan, started_at: UnixMillis) -> Result<(), String> {
        match &mut self.backup {
            Some(running) if running.plan.location == plan.location => {
                running.plan = BackupPlan { id: running.plan.id, ..plan };
            }
            Some(running) => {
                return Err(format!(
                    "a continuous backup to {} is running, with another URL or other options: stop it first",
                    running.plan.location.url
                ));
            }
            None => {
                let progress = BackupProgress::default();
                self.backup = Some(Box::new(ContinuousBackup { plan, started_at, progress }));
                self.stopped_backup = None;
            }
        }
        Ok(())
    }

    fn stop_backup(&mut self) -> Result<(), String> {
        let plan = match self.backup.take() {
            Some(running) => running.plan,
            // The operator confirms a stop that a recovery has made.
            None => {
                let stopped = self.stopped_backup.take_if(|stopped| stopped.is_by_recovery);
                stopped.ok_or("no continuous backup is running")?.plan
            }
        };
        if self.supports(Feature::BackupRelay) {
            self.stopped_backup = Some(Box::new(StoppedBackup { plan, is_by_recovery: false }));
        }
        Ok(())
    }

    fn restore_access(
        &mut self,
        settings: OrdMap<String, String>,
        mut users: OrdMap<Bytes, User>,
    ) -> Result<(), String> {
        for (key, value) in settings {
            self.set(key, value)?;
        }
        // A restore must neither lock its operator out nor leave the cluster without a password.
        if let Some(restored) = users.get_mut(DEFAULT).filter(|_| !self.users[DEFAULT].any_password) {
            let own = &self.users[DEFAULT].passwords;
            restored.any_password = false;
            restored.passwords.retain(|password| !own.contains(password));
            restored.passwords.splice(..0, own.iter().copied());
        }
        self.user_changes.record(users.keys().map(|name| &name[..]));
        self.users.extend(users);
        if self.users.len() > USERS_MAX {
            return Err(format!("there would be more than {USERS_MAX} users: remove some"));
        }
        self.settings.remove(setting::RESTORE);
        Ok(())
    }
}
