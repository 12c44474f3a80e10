//! Cluster-wide settings of a rolling upgrade.

use super::ClusterParameter;
use crate::Feature;
use crate::settings::parse::{boolean, yes_no};
use crate::state::Catalog;

/// The setting that keeps the cluster version from rising.
pub const VERSION_HOLD: &str = "cluster-version-hold";

/// The setting that gives XINFO STREAM the fields that it had in release 0.2.0.
pub const LEGACY_XINFO: &str = "legacy-xinfo-stream";

/// The setting that shortens the error of FT.DROPINDEX on a missing index to its first words.
pub const SHORT_DROP_ERROR: &str = "short-dropindex-error";

/// The stored values of the upgrade parameters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upgrade {
    is_held: bool,
    has_legacy_xinfo: bool,
    has_short_drop_error: Option<bool>,
}

/// The upgrade parameters.
pub static PARAMETERS: [ClusterParameter<Upgrade>; 3] = [
    ClusterParameter {
        key: VERSION_HOLD,
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |upgrade| yes_no(upgrade.is_held),
        set: |upgrade, value| upgrade.is_held = boolean(value) == Ok(true),
    },
    ClusterParameter {
        key: LEGACY_XINFO,
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |upgrade| yes_no(upgrade.has_legacy_xinfo),
        set: |upgrade, value| upgrade.has_legacy_xinfo = boolean(value) == Ok(true),
    },
    ClusterParameter {
        key: SHORT_DROP_ERROR,
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |upgrade| yes_no(upgrade.has_short_drop_error.unwrap_or(true)),
        set: |upgrade, value| upgrade.has_short_drop_error = boolean(value).ok(),
    },
];

/// Whether the cluster version is held.
pub fn is_held(catalog: &Catalog) -> bool {
    super::from_catalog(&PARAMETERS, catalog).is_held
}

/// Whether [`LEGACY_XINFO`] is on. Up to the cluster version of release 0.2.0, it always is.
pub fn has_legacy_xinfo(catalog: &Catalog) -> bool {
    catalog.version() <= Feature::Redis8Types.version()
        || super::from_catalog(&PARAMETERS, catalog).has_legacy_xinfo
}

/// Whether [`SHORT_DROP_ERROR`] is on.
pub fn has_short_drop_error(catalog: &Catalog) -> bool {
    let stored = super::from_catalog(&PARAMETERS, catalog).has_short_drop_error;
    stored.unwrap_or(catalog.supports(Feature::ExtendedSearch))
}

/// The next setting that must be stored before the cluster version rises to `version`, or it would change.
pub fn setting_to_keep(catalog: &Catalog, version: u32) -> Option<(String, String)> {
    let (left, stored) = (catalog.version()..version, super::from_catalog(&PARAMETERS, catalog));
    if left.contains(&Feature::Redis8Types.version()) && !stored.has_legacy_xinfo {
        return Some((LEGACY_XINFO.into(), yes_no(true)));
    }
    (left.contains(&Feature::Search.version()) && stored.has_short_drop_error.is_none())
        .then(|| (SHORT_DROP_ERROR.into(), yes_no(false)))
}

/// The parameters with the values that are in effect.
pub fn show(catalog: &Catalog) -> Vec<(&'static str, String)> {
    vec![
        (VERSION_HOLD, yes_no(is_held(catalog))),
        (LEGACY_XINFO, yes_no(has_legacy_xinfo(catalog))),
        (SHORT_DROP_ERROR, yes_no(has_short_drop_error(catalog))),
    ]
}

/// Passes a setting's new value on, unless the cluster version rules it out.
pub fn check(catalog: &Catalog, key: &str, value: String) -> Result<String, String> {
    if key == LEGACY_XINFO
        && catalog.version() <= Feature::Redis8Types.version()
        && boolean(&value) == Ok(false)
    {
        return Err(format!(
            "it is always on up to cluster version {}: finish the upgrade first",
            Feature::Redis8Types.version()
        ));
    }
    Ok(value)
}
