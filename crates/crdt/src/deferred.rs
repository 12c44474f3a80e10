//! Causal delivery of flushes. A batch with a FLUSHDB carries its node's causal context instead of the dots
//! that it deletes. A replica that has seen less could apply it but not add it to its context, and its ranges
//! would then contain deletions that their context doesn't explain. So the batch is *deferred* until the
//! replica has caught up.
//!
//! See docs/decisions/0027-whole-repairs.md.

use crate::delta_items::{Items, read_delta};
use crate::encoding::Item;
use crate::materialize::MaterializedView;
use crate::merge::MergeOutcome;
use crate::store::Store;
use alloc::collections::BTreeMap;
use base::codec::DecodeError;
use base::{Context, Dots};
use bytes::Bytes;

/// The most deferred batches. Further batches are dropped, and requested again like any lost delta.
const DEFERRED_MAX: usize = 1024;

/// Flush batches that arrived before some of the updates that they delete.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeferredFlushes(BTreeMap<Dots, Deferred>);

#[derive(Clone, Debug)]
struct Deferred {
    /// The dots that must be seen first.
    needs: Context,
    delta: Bytes,
}

impl DeferredFlushes {
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dots> {
        self.0.keys().copied()
    }

    /// Removes one delta, to write it to a snapshot.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        self.0.pop_first().map(|(_, deferred)| deferred.delta)
    }

    /// Defers a delta, unless the limit is reached.
    pub(crate) fn push(&mut self, delta: &[u8]) -> Result<(), DecodeError> {
        let (dots, items) = read_delta(delta)?;
        if self.0.len() < DEFERRED_MAX {
            self.0
                .insert(dots, Deferred { needs: needs(dots, &items), delta: Bytes::copy_from_slice(delta) });
        }
        Ok(())
    }
}

/// The causal dependencies of a batch's flushes, without the batch's own dots.
fn needs(dots: Dots, items: &Items<'_>) -> Context {
    let (mut own, mut needs) = (Context::default(), Context::default());
    for item in items.iter() {
        if let Item::Clear { seen, .. } = &*item {
            own.insert_all(dots);
            own.missing(seen).into_iter().for_each(|dots| needs.insert_all(dots));
        }
    }
    needs
}

impl Store {
    /// Whether a batch has to be deferred.
    pub(crate) fn must_defer(&self, dots: Dots, items: &Items<'_>) -> bool {
        if base::bug!(self.bugs.early_flushes_apply) {
            return false;
        }
        self.rules.defers_flushes && !self.context.covers(&needs(dots, items))
    }

    /// Applies the deferred batches whose dependencies are met. That includes any batch that has meanwhile
    /// arrived through ranges.
    pub(crate) fn apply_deferred(&mut self, keyspace: &mut dyn MaterializedView) {
        while let Some((&dots, _)) = self.deferred.0.iter().find(|(_, it)| self.context.covers(&it.needs)) {
            let Some(Deferred { delta, .. }) = self.deferred.0.remove(&dots) else { return };
            let (dots, items) = read_delta(&delta).expect("a delta is validated before it is deferred");
            if self.apply_or_stage(dots, items, &delta, keyspace) == MergeOutcome::Applied {
                base::mark!("deferred_batch_merged");
            }
        }
    }
}
