//! Reports how much of each share of a memory cap is in use.

use super::{Extent, Inspector};
use status::model::MemoryShare;

impl Inspector<'_> {
    /// The use and the limit of each share, if the node has a memory cap. Working memory has no figure of its
    /// own, since it is freed within a request.
    pub(super) fn memory_shares(&self, extent: Extent<'_>) -> Option<Vec<MemoryShare>> {
        let config = self.env.config();
        let (cap, share) =
            config.memory_cap_bytes.zip(config.share_bytes()).filter(|_| extent.has_any(&["memory"]))?;
        let (data, data_limit) = self.raft.memory_view().data_share(self.env);
        let (requests, output) = match extent {
            Extent::All => self.connections.request_and_output_bytes(),
            Extent::Info(_) => self.connections.recent_request_and_output_bytes(),
        };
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
