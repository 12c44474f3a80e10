//! The cluster-wide setting of a rolling upgrade.

use super::ClusterParameter;
use crate::settings::parse::{boolean, yes_no};
use crate::state::Catalog;

/// The setting that keeps the cluster version from rising.
pub const VERSION_HOLD: &str = "cluster-version-hold";

/// The stored values of the upgrade parameters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upgrade {
    is_held: bool,
}

/// The upgrade parameters.
pub static PARAMETERS: [ClusterParameter<Upgrade>; 1] = [ClusterParameter {
    key: VERSION_HOLD,
    alias: "",
    read: |value| boolean(value).map(yes_no),
    show: |upgrade| yes_no(upgrade.is_held),
    set: |upgrade, value| upgrade.is_held = boolean(value) == Ok(true),
}];

/// Whether the cluster version is held.
pub fn is_held(catalog: &Catalog) -> bool {
    super::from_catalog(&PARAMETERS, catalog).is_held
}
