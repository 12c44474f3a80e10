//! A batch that empties a database says what its node had seen, not what it deletes. A copy that has seen less could apply it, but not vouch for it, and its
//! ranges would show deletions that their context doesn't explain. So such a batch is *deferred* until the copy has caught up.
//!
//! See docs/decisions/0027-whole-repairs.md.

use crate::entries::Item;
use crate::merge::{Merged, read};
use crate::show::Copies;
use crate::store::Store;
use alloc::collections::BTreeMap;
use base::codec::DecodeError;
use base::{Context, Dots};
use bytes::Bytes;

/// So many are kept. More are asked for again, like any that were lost.
const EARLY_MAX: usize = 1024;

/// Batches that have come before something which they delete.
#[derive(Clone, Debug, Default)]
pub(crate) struct Early(BTreeMap<Dots, Deferred>);

#[derive(Clone, Debug)]
struct Deferred {
    /// What must be seen before it.
    needs: Context,
    delta: Bytes,
}

impl Early {
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dots> {
        self.0.keys().copied()
    }

    /// Takes one out, for a snapshot.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        self.0.pop_first().map(|(_, deferred)| deferred.delta)
    }

    /// Keeps a delta that has been read.
    pub(crate) fn keep(&mut self, delta: &[u8]) -> Result<(), DecodeError> {
        let (dots, items) = read(delta)?;
        if self.0.len() < EARLY_MAX {
            self.0
                .insert(dots, Deferred { needs: needs(dots, &items), delta: Bytes::copy_from_slice(delta) });
        }
        Ok(())
    }
}

/// What a batch's node had seen when it emptied databases, beside the batch itself.
fn needs(dots: Dots, items: &[Item<'_>]) -> Context {
    let (mut own, mut needs) = (Context::default(), Context::default());
    for item in items {
        if let Item::Clear { seen, .. } = item {
            own.insert_all(dots);
            own.missing(seen).into_iter().for_each(|dots| needs.insert_all(dots));
        }
    }
    needs
}

impl Store {
    /// Whether a batch has to be deferred.
    pub(crate) fn is_early(&self, dots: Dots, items: &[Item<'_>]) -> bool {
        #[cfg(feature = "bugs")]
        if self.bugs.early_batches_are_taken {
            return false;
        }
        self.rules.is_deferring && !self.context.covers(&needs(dots, items))
    }

    /// Takes in what was deferred and needn't be any longer. Who has learnt of it by ranges meanwhile has all that it needs, too.
    pub(crate) fn take_due(&mut self, shown: &mut dyn Copies) {
        while let Some((&dots, _)) = self.early.0.iter().find(|(_, it)| self.context.covers(&it.needs)) {
            let Some(Deferred { delta, .. }) = self.early.0.remove(&dots) else { return };
            let (dots, items) = read(&delta).expect("it was read before it was kept");
            if self.take_or_hold(dots, items, &delta, shown) == Merged::New {
                base::mark!("a_deferred_batch_is_taken_in");
            }
        }
    }
}
