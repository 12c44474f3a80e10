//! Decides whether a node's `--requirepass-file` changes the default user's password.
//!
//! The catalog records for each host what its password file held when the host last read the file. A file
//! that differs from the record is applied, in one step with the new record. So an unchanged file never
//! overrides `CONFIG SET requirepass`, no matter when a node crashes.
//!
//! A host without a record has just joined, or has last run a release that keeps no records. Such a host's
//! file may be older than the cluster's password, so the file is applied only to a cluster that has no
//! password.

use crate::Catalog;
use crate::acl::DEFAULT;
use crate::acl::password::PasswordDigest;
use crate::command::{CatalogCommand, Setting};
use crate::state::setting;
use base::NodeId;

/// The name of a record's setting, up to the host's id.
const RECORD_PREFIX: &str = "password-file-";
/// The record of a host that was started without a password file.
const NO_FILE: &str = "none";

impl Catalog {
    /// Whether the password `file` of `host` must replace the default user's passwords.
    pub fn is_password_file_pending(&self, host: NodeId, file: Option<PasswordDigest>) -> bool {
        let Some(password) = file else { return false };
        let (user, content) = (&self.users()[DEFAULT], record_of(file));
        let is_new = match self.setting(&record_key(host)) {
            Some(last_read) => last_read != content,
            // If another host has read the same file, then the password was removed on purpose afterwards.
            None => {
                user.is_open()
                    && !self.settings().iter().any(|(key, other)| is_record(key) && *other == content)
            }
        };
        is_new && (user.any_password || !user.passwords.contains(&password))
    }

    /// The change that brings the record of `host` up to date, and applies its password `file` if the file is
    /// pending. The change also drops the records of removed hosts.
    pub fn password_file_change(&self, host: NodeId, file: Option<PasswordDigest>) -> Option<CatalogCommand> {
        self.active_member(host)?;
        let (key, content) = (record_key(host), record_of(file));
        let is_recorded = match self.setting(&key) {
            Some(last_read) => last_read == content,
            // No record is needed: a cluster without a password applies a later file anyway.
            None => file.is_none() && self.users()[DEFAULT].is_open(),
        };
        if is_recorded {
            return None;
        }
        let removed = self.nodes().keys().filter(|node| self.active_member(**node).is_none());
        let mut settings: Vec<Setting> = (removed.map(|node| record_key(*node)))
            .filter(|key| self.setting(key).is_some())
            .map(|key| Setting { key, value: None })
            .collect();
        if self.is_password_file_pending(host, file) {
            settings.push(Setting { key: setting::REQUIREPASS.into(), value: Some(content.clone()) });
        }
        settings.push(Setting { key, value: Some(content) });
        Some(CatalogCommand::SetAll { settings })
    }
}

/// Whether the setting of this name is the record of a host.
pub(crate) fn is_record(key: &str) -> bool {
    key.starts_with(RECORD_PREFIX)
}

/// The name of the setting with the record of `host`.
pub(crate) fn record_key(host: NodeId) -> String {
    format!("{RECORD_PREFIX}{}", host.0)
}

/// The record of a host that has read this password file.
pub(crate) fn record_of(file: Option<PasswordDigest>) -> String {
    file.map_or(NO_FILE.into(), |digest| digest.to_string())
}
