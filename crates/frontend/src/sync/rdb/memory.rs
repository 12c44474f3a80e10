//! Keeps an export within the node's memory cap. An export writes a large value in pieces, but must hold some
//! parts of a stream whole: one consumer group's consumers and pending ids, and the stream's producers. A
//! diskless export holds each value whole.

use super::sync_error;
use crate::sync::Exporter;

impl Exporter<'_> {
    /// Fails an export whose incomplete values take more memory than the allowance of one request.
    pub(super) fn check_memory(&mut self, export_id: u64) {
        let (Some(export), Some(allowance)) =
            (self.exports.get(&export_id), self.raft.memory().allowance(self.env))
        else {
            return;
        };
        let Some((bytes, key)) = export.converter.held() else { return };
        if bytes <= allowance.work_bytes {
            return;
        }
        // The reason omits the key's name, because the status shows it to users who may not read the key.
        let reason = format!(
            "the last attempt met a value of more than {} bytes, which is all that the node's memory cap leaves \
             for one request. The node's log names its key. Raise the cap, or export from a stopped node. \
             This node tries again after a minute",
            allowance.work_bytes
        );
        let (client, key) = (export.client(), key.escape_ascii().to_string());
        self.env.log(
            env::api::Level::Warn,
            format!("the key '{key:.200}' is too large for an export under the memory cap"),
        );
        self.hold_obstacle(client, &reason);
        self.fail_export(export_id, &sync_error(&reason));
    }
}
