//! Checks a new value of `lease-reads`.

use super::ConfigChange;
use catalog::settings::parse::{boolean, yes_no};
use catalog::state::setting;
use catalog::{Catalog, Feature};

/// Parses a new value of `lease-reads`. While the cluster version is too low for this setting, `yes` fails
/// and `no` yields no change. Nodes of the previous release may not keep the promises that a lease needs.
pub(super) fn parse(value: &str, catalog: &Catalog) -> Result<Option<ConfigChange>, String> {
    let (is_on, can_change) = (boolean(value)?, catalog.supports(Feature::ClocklessReads));
    if is_on && !can_change {
        let version = Feature::ClocklessReads.version();
        return Err(format!("can't be turned on before cluster version {version}: upgrade all nodes first"));
    }
    Ok(can_change.then(|| ConfigChange::Cluster { key: setting::CHANGED_LEASE_READS, value: yes_no(is_on) }))
}
