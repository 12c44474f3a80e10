//! Reports how much of each share of a memory cap is in use.

use super::Inspector;
use status::model::MemoryShare;

impl Inspector<'_> {
    /// The use and the limit of each share, if the node has a memory cap. Working memory has no figure of its
    /// own, since it is freed within a request.
    pub(super) fn memory_shares(&self) -> Option<Vec<MemoryShare>> {
        let config = self.env.config();
        let (cap, share) = config.memory_cap_bytes.zip(config.share_bytes())?;
        let (data, data_limit) = self.raft.memory_view().data_share(self.env);
        let (requests, output) = self.connections.request_and_output_bytes();
        let resident = self.env.system_stats().memory_bytes / config.memory_cap_shares;
        let shares = [
            ("data", data, data_limit),
            ("requests", requests, share),
            ("output", output, share),
            (
                "other",
                resident.saturating_sub(data + requests + output),
                cap.saturating_sub(data_limit + 2 * share),
            ),
        ];
        Some(
            shares
                .map(|(name, used_bytes, limit_bytes)| MemoryShare { name, used_bytes, limit_bytes })
                .into(),
        )
    }
}
