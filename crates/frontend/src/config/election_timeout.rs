//! Checks a new election timeout against the node's heartbeat interval and request timeout.

use super::ConfigChange;
use base::Duration;
use catalog::Catalog;
use catalog::settings::parse::integer;
use catalog::state::setting;
use env::api::{Config, HEARTBEATS_PER_TIMEOUT_MIN};

/// Parses a new election timeout. The current value is always accepted, whatever this node's other timeouts.
pub(super) fn parse(value: &str, config: &Config, catalog: &Catalog) -> Result<ConfigChange, String> {
    let millis = integer(value, 0, u32::MAX.into())?;
    let is_new = Duration::from_millis(millis) != catalog.election_timeout();
    let (least, most) = (config.heartbeat_interval * HEARTBEATS_PER_TIMEOUT_MIN, config.request_timeout);
    if is_new && !(least..=most).contains(&Duration::from_millis(millis)) {
        return Err(format!(
            "argument must be between {} (three times heartbeat-interval) and {} (request-timeout) milliseconds",
            least.as_millis(),
            most.as_millis()
        ));
    }
    Ok(ConfigChange::Cluster { key: setting::CHANGED_ELECTION_TIMEOUT, value: millis.to_string() })
}
