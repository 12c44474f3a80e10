//! Checks a change of the settings for replicas and the balancer.

use crate::placement::require_agreement;
use catalog::command::{CatalogCommand, Setting};
use catalog::settings::replication::{self, FACTOR, LEADER_ZONE};
use env::Env;
use multiraft::MultiRaft;
use std::borrow::Cow;

/// Refuses replication settings that can't work. Returns whether the settings affect the placement.
pub(crate) fn check_replication(
    env: &Env,
    raft: &MultiRaft,
    settings: &[Setting],
) -> Result<bool, Cow<'static, str>> {
    let is_concerned = settings.iter().any(|setting| [FACTOR, LEADER_ZONE].contains(&&*setting.key));
    let Some(catalog) = raft.catalog().filter(|_| is_concerned) else { return Ok(false) };

    let (mut changed, change) = (catalog.clone(), CatalogCommand::SetAll { settings: settings.to_vec() });
    changed.apply(change);
    let (old, new) = (replication::from_catalog(catalog), replication::from_catalog(&changed));

    let mut added = new.leader_zones.iter().filter(|zone| !old.leader_zones.contains(zone));
    if let Some(zone) =
        added.find(|zone| catalog.active().all(|(node, _)| catalog.zone_of(node) != Some(zone)))
    {
        return Err(format!("ERR no node is in the zone '{zone}': 'sihai status' lists the zones").into());
    }
    if new.factor < old.factor {
        require_agreement(env, raft)?;
    }
    Ok(true)
}
