//! Keeps a restore from pushing live data out of memory. At its limit, a cache would evict live keys for the
//! restored ones, and a store would refuse its applications' writes.
//!
//! The restore measures all its keys first, and asks the cluster whether they fit. It asks again before each
//! slice of the keys, because clients may fill the memory meanwhile, and the destination may have indexes
//! that the backup lacks.

use super::cluster::Cluster;
use super::databases::Destination;
use crate::load::demand::{Demand, shortage_in};
use crate::load::held::HeldValue;
use backup::AssembledKey;
use base::DatabaseIndex;
use catalog::Catalog;
use shard::sizing::Sizer;

/// The number of slices in which the keys are written.
const SLICES: u64 = 256;
/// A slice has at least this many bytes, so that a small restore isn't slowed by its checks.
const SLICE_BYTES_MIN: u64 = 4 << 10;
/// Before each slice, one part in this many of all keys must still fit. That is less than the margin in
/// `Demand`, so a correctly measured restore never stops. It is also far more than a slice.
const RESERVE_SHARE: u64 = 12;

const OVERRIDE: &str = "With --overcommit the restore goes ahead, and full nodes evict keys or refuse writes";

/// The memory that the keys of a restore need.
pub(super) struct Fit {
    demand: Demand,
}

impl Fit {
    /// An empty demand for a backup with this catalog.
    pub(super) fn new(catalog: &Catalog) -> Self {
        Self { demand: Demand::new(Sizer::new(catalog)) }
    }

    /// Measures a key that will be written.
    pub(super) fn add(
        &mut self,
        destination: &Destination,
        cluster: &Cluster,
        key: AssembledKey<HeldValue>,
    ) -> Result<(), String> {
        self.demand.add(destination.index.map(DatabaseIndex), cluster.mode_of(destination), key)
    }

    /// Fails unless all keys fit.
    pub(super) fn check_all(&self, cluster: &mut Cluster) -> Result<(), String> {
        match self.shortage(1, cluster) {
            Ok(None) => Ok(()),
            Ok(Some(figures)) => Err(format!(
                "the backup's keys don't fit beside the live ones: {figures}. Nothing was changed. Raise the limit, \
                 free some room, or restore into another cluster. {OVERRIDE}"
            )),
            Err(why) => Err(format!(
                "the cluster can't tell whether the backup's keys fit beside the live ones ({why}), so nothing was \
                 changed. Nodes before release 0.5.0 can't: name a newer one with --addr. {OVERRIDE}"
            )),
        }
    }

    /// Whether a slice ends once this many keys are sent.
    pub(super) fn is_slice_end(&self, sent: u64) -> bool {
        let slices = (self.demand.bytes / SLICE_BYTES_MIN).clamp(1, SLICES);
        sent > 0 && sent.is_multiple_of(self.demand.keys.div_ceil(slices))
    }

    /// Fails unless there is ample room for a further slice.
    pub(super) fn check_slice(&self, cluster: &mut Cluster) -> Result<(), String> {
        self.shortage(RESERVE_SHARE, cluster)?.map_or(Ok(()), |figures| {
            Err(format!(
                "the restore has stopped, since further keys don't fit beside the live ones: {figures}. Raise the \
                 limit or free some room. {OVERRIDE}"
            ))
        })
    }

    /// Describes the limits that the fraction `1 / parts` of the keys would exceed. `None` if that fraction
    /// fits.
    fn shortage(&self, parts: u64, cluster: &mut Cluster) -> Result<Option<String>, String> {
        let command = self.demand.fit_command(parts);
        Ok(shortage_in(&cluster.call(&Vec::from_iter(command.iter().map(Vec::as_slice)))?))
    }
}
