//! Checks a new value of `lease-reads`.

use super::ConfigChange;
use catalog::settings::parse::{boolean, yes_no};
use catalog::state::setting;
use catalog::{Catalog, Feature};

/// Returns no change for `no` in a cluster that can't turn leases on yet. Nodes of earlier releases may not
/// keep the promises on which a lease rests.
pub(super) fn parse(value: &str, catalog: &Catalog) -> Result<Option<ConfigChange>, String> {
    let (is_on, can_change) = (boolean(value)?, catalog.supports(Feature::ClocklessReads));
    if is_on && !can_change {
        let version = Feature::ClocklessReads.version();
        return Err(format!("can't be turned on before cluster version {version}: upgrade all nodes first"));
    }
    Ok(can_change.then(|| ConfigChange::Cluster { key: setting::CHANGED_LEASE_READS, value: yes_no(is_on) }))
}
