//! The catalog's side of SWAPDB (`docs/decisions/0054-swaps.md`). A gateway opens a swap, fences the swap's
//! databases in every shard, and commits the swap. Any node may cancel the swap instead, unless the swap is
//! *bound* to a transaction. A bound swap commits or aborts with its transaction.
//!
//! Invariants: one swap is open at a time. Committing or cancelling a swap raises the mapping epoch above the
//! swap's fences. A swap's pairs are exchanged all or none.

use super::Catalog;
use super::codec::decode_map;
use super::databases::is_consistent;
use crate::Feature;
use crate::command::CatalogOutcome;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, DatabaseIndex, MappingEpoch, NodeId, OrdMap, OrdSet};

/// The two indexes of a SWAPDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pair(pub DatabaseIndex, pub DatabaseIndex);

/// A step of a swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SwapStep {
    /// Opens a swap of these pairs, in order. The given gateway drives the swap.
    Open(NodeId, Vec<Pair>),
    /// Exchanges the pairs of the swap with this fence, up to this count. The last pair ends the swap.
    Commit(MappingEpoch, u32),
    /// Cancels the swap with this fence. A partly committed swap is completed instead, and any other bound
    /// swap stays open.
    Cancel(MappingEpoch),
    /// Binds the swap with this fence to its gateway's transaction.
    Bind(MappingEpoch),
    /// Ends a bound swap whose transaction will never commit.
    Abort(MappingEpoch),
    /// Shows that the gateway of the swap with this fence is still at work.
    Renew(MappingEpoch),
}

/// The history of the mapping from indexes to databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swaps {
    epoch: MappingEpoch,
    /// The epoch since which each database that was ever swapped has had its index.
    moved_at: OrdMap<DatabaseId, MappingEpoch>,
    open: Option<OpenSwap>,
}

/// A swap whose databases may be fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenSwap {
    /// The node that drives the swap.
    pub gateway: NodeId,
    pairs: Vec<Pair>,
    /// The databases that the swap's indexes had when the swap was opened.
    databases: OrdMap<DatabaseIndex, DatabaseId>,
    /// Whether a transaction's receipt decides the swap's outcome.
    pub is_bound: bool,
    /// The number of pairs that are exchanged already.
    committed: u32,
    /// The number of times that the gateway has renewed the swap.
    pub renewals: u32,
}

impl OpenSwap {
    /// Whether some of the swap's pairs are exchanged already.
    pub fn is_partly_committed(&self) -> bool {
        self.committed > 0
    }

    /// Whether the swap moves `database`.
    pub fn moves(&self, database: DatabaseId) -> bool {
        self.databases.values().any(|id| *id == database)
    }

    /// The pairs that the swap has yet to exchange.
    pub fn remaining(&self) -> &[Pair] {
        &self.pairs[self.committed as usize..]
    }
}

impl Swaps {
    /// The epoch of the present mapping.
    #[inline]
    pub fn epoch(&self) -> MappingEpoch {
        self.epoch
    }

    /// The open swap.
    #[inline]
    pub fn open(&self) -> Option<&OpenSwap> {
        self.open.as_ref()
    }

    /// The epoch of the open swap's fences. This epoch lies between the present mapping's epoch and the next
    /// mapping's epoch, so only the swap's own transaction can have it.
    pub fn fence(&self) -> Option<MappingEpoch> {
        self.open.as_ref().map(|_| self.epoch.next())
    }

    /// The databases that the open swap fences in the shards.
    pub fn fenced(&self) -> impl Iterator<Item = DatabaseId> {
        self.open.iter().flat_map(|open| open.databases.values()).copied().filter(|id| is_consistent(*id))
    }

    /// Each database that was ever swapped, and the epoch since which it has had its index.
    pub fn moves(&self) -> &OrdMap<DatabaseId, MappingEpoch> {
        &self.moved_at
    }

    /// Whether a database was swapped after `epoch`, even if it has its old index again.
    pub fn has_moved(&self, database: DatabaseId, epoch: MappingEpoch) -> bool {
        self.moved_at.get(&database).is_some_and(|at| *at > epoch)
    }

    /// Whether the open swap has yet to exchange the database at `index`. The database must stay open until
    /// then.
    pub(super) fn needs(&self, index: DatabaseIndex) -> bool {
        self.open.iter().flat_map(OpenSwap::remaining).any(|Pair(a, b)| [*a, *b].contains(&index))
    }

    fn close(&mut self) {
        (self.open, self.epoch) = (None, self.epoch.next().next());
    }
}

impl Catalog {
    /// The history of the mapping from indexes to databases.
    pub fn swaps(&self) -> &Swaps {
        &self.swaps
    }

    pub(super) fn step_swap(&mut self, step: SwapStep) -> Result<CatalogOutcome, String> {
        use SwapStep::{Abort, Bind, Cancel, Commit, Open, Renew};
        let current = self.swaps.fence();
        match (step, &mut self.swaps.open) {
            (Open(gateway, pairs), None) => {
                let databases = self.swapped_databases(&pairs)?;
                self.swaps.open =
                    Some(OpenSwap { gateway, pairs, databases, is_bound: false, committed: 0, renewals: 0 });
                return Ok(CatalogOutcome::SwapOpened(self.swaps.epoch.next()));
            }
            (Open(..), Some(_)) | (_, None) => return Ok(CatalogOutcome::SwapConflict),
            (Commit(fence, _) | Cancel(fence) | Bind(fence) | Abort(fence) | Renew(fence), _)
                if Some(fence) != current =>
            {
                return Ok(CatalogOutcome::SwapConflict);
            }
            (Bind(_), Some(open)) => open.is_bound = true,
            (Renew(_), Some(open)) => open.renewals = open.renewals.wrapping_add(1),
            (Commit(_, count), _) => self.commit_swap(count),
            (Cancel(_) | Abort(_), Some(open)) if open.committed > 0 => self.commit_swap(u32::MAX),
            (Cancel(_), Some(open)) if open.is_bound => {}
            (Cancel(_) | Abort(_), _) => self.swaps.close(),
        }
        Ok(CatalogOutcome::Done)
    }

    /// Ends the open swap of a cluster that is recovered. `has_receipt` says whether the swap's transaction
    /// has committed.
    pub fn settle_swap(&mut self, has_receipt: bool) {
        if let Some(fence) = self.swaps.fence() {
            _ = self.step_swap(if has_receipt {
                SwapStep::Commit(fence, u32::MAX)
            } else {
                SwapStep::Abort(fence)
            });
        }
    }

    fn commit_swap(&mut self, count: u32) {
        let Some(mut open) = self.swaps.open.take() else { return };
        let count = count.clamp(open.committed, open.pairs.len() as u32);
        open.pairs[open.committed as usize..count as usize].iter().for_each(|pair| self.exchange(*pair));
        open.committed = count;
        if !open.remaining().is_empty() {
            self.swaps.open = Some(open);
            return;
        }
        self.swaps.close();
        let Swaps { epoch, moved_at, .. } = &mut self.swaps;
        moved_at.extend(open.databases.into_values().map(|id| (id, *epoch)));
        moved_at.retain(|id, _| self.databases.values().any(|record| record.id == *id));
    }

    /// Applies a swap that was logged before cluster version 26, which fences nothing.
    pub(super) fn swap_unfenced(&mut self, pair: Pair) -> Result<CatalogOutcome, String> {
        if self.supports(Feature::FencedSwaps) {
            return Ok(CatalogOutcome::SwapConflict);
        }
        self.check_swap(pair)?;
        self.exchange(pair);
        Ok(CatalogOutcome::Done)
    }

    /// Checks that two databases can be swapped.
    pub fn check_swap(&self, Pair(a, b): Pair) -> Result<(), String> {
        let record = |index: DatabaseIndex| {
            let record =
                self.databases.get(&index).ok_or_else(|| format!("there is no database {}", index.0))?;
            if record.closing().is_some() {
                return Err(format!("database {} is being closed", index.0));
            }
            Ok(record)
        };
        let (of_a, of_b) = (record(a)?, record(b)?);
        if of_a.mode.name() == of_b.mode.name() && OrdSet::from_iter(of_a.homes()) != of_b.homes().collect() {
            return Err(format!("databases {} and {} are local to different nodes", a.0, b.0));
        }
        if of_a.mode.name() != of_b.mode.name() {
            return Err(format!(
                "database {} is {} and database {} is {}: nothing moves between modes",
                a.0,
                of_a.mode.name(),
                b.0,
                of_b.mode.name()
            ));
        }
        Ok(())
    }

    fn swapped_databases(&self, pairs: &[Pair]) -> Result<OrdMap<DatabaseIndex, DatabaseId>, String> {
        pairs.iter().try_for_each(|pair| self.check_swap(*pair))?;
        Ok(pairs
            .iter()
            .flat_map(|Pair(a, b)| [a, b])
            .map(|index| (*index, self.databases[index].id))
            .collect())
    }

    fn exchange(&mut self, Pair(a, b): Pair) {
        let exchanged = [(a, self.databases[&b].clone()), (b, self.databases[&a].clone())];
        self.databases.extend(exchanged);
    }
}

base::codec!(Pair { 0, 1 });

base::enum_codec!(SwapStep, "a step of a swap", {
    1 => Open(gateway, pairs),
    2 => Commit(fence, count),
    3 => Cancel(fence),
    4 => Bind(fence),
    5 => Abort(fence),
    6 => Renew(fence),
});

impl Encode for Swaps {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.epoch.0);
        self.moved_at.encode(to);
        to.bool(self.open.is_some());
        if let Some(open) = &self.open {
            open.gateway.encode(to);
            to.list(open.pairs.iter());
            open.databases.encode(to);
            to.bool(open.is_bound);
            to.u32(open.committed);
            to.u32(open.renewals);
        }
    }
}

impl Decode for Swaps {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let epoch = MappingEpoch(from.u64()?);
        let moved_at = decode_map(from)?;
        let mut swaps = Self { epoch, moved_at, open: None };
        if from.bool()? {
            let (gateway, pairs): (_, Vec<Pair>) = (NodeId::decode(from)?, from.list()?);
            let databases = decode_map(from)?;
            let (is_bound, committed, renewals) = (from.bool()?, from.u32()?, from.u32()?);
            if committed as usize > pairs.len() {
                return Err(DecodeError::Invalid("the progress of a swap"));
            }
            swaps.open = Some(OpenSwap { gateway, pairs, databases, is_bound, committed, renewals });
        }
        let is_valid = epoch.0 < u64::MAX / 2 && swaps != Self::default();
        if is_valid { Ok(swaps) } else { Err(DecodeError::Invalid("the epoch of the databases' mapping")) }
    }
}

#[cfg(test)]
mod tests {
    use super::SwapStep::{self, Abort, Bind, Cancel, Commit, Open, Renew};
    use super::{Catalog, Pair};
    use crate::command::CatalogCommand;
    use crate::command::CatalogOutcome::{self, Done, SwapConflict, SwapOpened};
    use crate::state::InitialCluster;
    use base::codec::{Decode, Encode};
    use base::text::hex;
    use base::{DatabaseId, DatabaseIndex, MappingEpoch, NodeId};

    fn open() -> SwapStep {
        Open(NodeId(1), vec![Pair(DatabaseIndex(0), DatabaseIndex(3))])
    }

    fn apply(catalog: &mut Catalog, step: SwapStep) -> CatalogOutcome {
        let outcome =
            catalog.apply(CatalogCommand::from_bytes(CatalogCommand::Swap(step).to_bytes()).unwrap());
        assert_eq!(Catalog::from_bytes(catalog.to_bytes()).as_ref(), Ok(&*catalog));
        CatalogOutcome::from_bytes(outcome.to_bytes()).unwrap()
    }

    #[test]
    fn a_swap_is_committed_or_cancelled_but_not_both() {
        let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(1), 77, [3, 4]);
        let [first, second] = [1, 3].map(MappingEpoch);
        for (step, outcome, id) in [
            (open(), SwapOpened(first), 1),
            (open(), SwapConflict, 1),
            (Cancel(first), Done, 1),
            (open(), SwapOpened(second), 1),
            (Commit(first, 1), SwapConflict, 1),
            (Cancel(first), SwapConflict, 1),
            (Commit(second, 1), Done, 4),
            (Commit(second, 1), SwapConflict, 4),
        ] {
            assert_eq!(apply(&mut catalog, step), outcome);
            assert_eq!(catalog.databases()[&DatabaseIndex(0)].id, DatabaseId(id));
        }
        assert_eq!(
            [1, 2, 4].map(|id| catalog.swaps().has_moved(DatabaseId(id), second)),
            [true, false, true]
        );
    }

    #[test]
    fn a_swap_that_may_have_begun_is_not_cancelled() {
        let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(1), 77, [3, 4]);
        let [first, second] = [1, 3].map(MappingEpoch);
        let twice = Open(NodeId(1), [3, 5].map(|other| Pair(DatabaseIndex(0), DatabaseIndex(other))).into());
        for (step, is_open, id) in [
            (open(), true, 1),
            (Bind(first), true, 1),
            (Cancel(first), true, 1),
            (Abort(first), false, 1),
            (twice, true, 1),
            (Commit(second, 1), true, 4),
            (Commit(second, 1), true, 4),
            (Cancel(second), false, 6),
        ] {
            apply(&mut catalog, step.clone());
            let found = (catalog.swaps().open().is_some(), catalog.databases()[&DatabaseIndex(0)].id);
            assert_eq!(found, (is_open, DatabaseId(id)), "{step:?}");
        }
    }

    #[test]
    fn a_database_is_not_closed_before_its_swap() {
        let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(1), 77, [3, 4]);
        let (mode, index) = (crate::state::databases::Mode::Available, Some(DatabaseIndex(3)));
        let create = CatalogCommand::CreateDatabase { name: "x".into(), mode, index };
        apply(&mut catalog, open());
        assert_eq!(catalog.apply(create.clone()), SwapConflict);
        apply(&mut catalog, Commit(MappingEpoch(1), 1));
        assert!(matches!(catalog.apply(create), CatalogOutcome::Database { .. }));
    }

    #[test]
    fn steps_and_state_11_have_their_golden_bytes() {
        let mut catalog = Catalog::bootstrap(&InitialCluster::with_shards(1), 77, [3, 4]);
        let opened = "01000000 01000000 00000000 03000000";
        for (step, golden) in [
            (open(), format!("012601 {opened} 010a 0100000000000000")),
            (Commit(MappingEpoch(2), 1), "012602 0200000000000000 01000000 010b".into()),
            (Bind(MappingEpoch(1)), "012604 0100000000000000 0101".into()),
            (Renew(MappingEpoch(1)), "012606 0100000000000000 0101".into()),
            (Commit(MappingEpoch(1), 1), "012602 0100000000000000 01000000 0101".into()),
            (Cancel(MappingEpoch(1)), "012603 0100000000000000 010b".into()),
            (Abort(MappingEpoch(1)), "012605 0100000000000000 010b".into()),
        ] {
            let bytes = [CatalogCommand::Swap(step.clone()).to_bytes(), apply(&mut catalog, step).to_bytes()];
            assert_eq!(hex(&bytes.concat()), golden.replace(' ', ""));
        }
        for step in [open(), Bind(MappingEpoch(3)), Renew(MappingEpoch(3))] {
            apply(&mut catalog, step);
        }
        let [one, two, four] = ["0100000000000000", "0200000000000000", "0400000000000000"];
        let end = format!(
            "{two} 02000000 {one}{two} {four}{two} 01 {opened} 02000000 00000000{four} 03000000{one} \
             01 00000000 01000000 00"
        );
        let state = hex(&catalog.to_bytes());
        assert!(state.starts_with("0b") && state.ends_with(&end.replace(' ', "")), "{state}");
    }
}
