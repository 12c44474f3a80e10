//! Sorted sets. The tree form has two indexes: one by score and member, and one by keyed hash for score
//! lookups.

use super::form::{Form, TreeForm};
use super::members::{Members, Named, dedup_to_last};
use super::{Collection, Typed, digest_bytes};
use crate::chunk::BadChunk;
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::collections;
use crate::packed::{Packed, ROWS_MAX, ScoredRow};
use crate::position::MemberOrder;
use crate::prefetch::PREFETCH_BATCH_MAX;
use crate::rdb::Value;
use crate::tree::{BULK_MIN, Entry, Head, PackedTree};
use crate::view::View;
use base::database::sorted_sets::{ScoreSeeker, VisitHashed};
use base::database::{Direction, SortedSet, SortedSets, WrongType};
use base::sort::{float_prefix, sort_by_prefix};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::sync::Arc;

/// Both indexes have their own copy of a member of up to this length. They share a longer member, which then
/// takes less memory than two copies.
const COPIED_BYTES_MAX: usize = 48;

/// The head of a member in the order of scores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ranked {
    score: f64,
}

/// The head of a member in the order of hashes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scored {
    hash: u64,
    score: f64,
}

/// An integer that sorts like the score. Both zeros map to the same integer, because they compare equal.
fn order_of(score: f64) -> u64 {
    float_prefix(score + 0.0)
}

impl Head for Ranked {
    type Key = u64;

    const INLINE_BYTES_MAX: usize = COPIED_BYTES_MAX;
    /// A long member is shared with the hash index, and counted there.
    const COUNTS_LONG: bool = false;

    fn key(self) -> u64 {
        order_of(self.score)
    }
}

impl Head for Scored {
    type Key = u64;

    const INLINE_BYTES_MAX: usize = COPIED_BYTES_MAX;

    fn key(self) -> u64 {
        self.hash
    }
}

impl Named for Scored {}

/// The tree form of a sorted set.
#[derive(Clone, Debug)]
pub(crate) struct SortedSetTree {
    ranked: PackedTree<Ranked>,
    pub(super) scored: Members<Scored>,
    /// Counts removals of the lowest member, to time prefetches. Not replicated state.
    pops: usize,
}

/// A sorted set.
pub(crate) type SortedSetValue = Form<SortedSetTree>;

impl<'a> Entry<'a, Ranked> {
    fn row(self) -> ScoredRow<'a> {
        ScoredRow { member: self.bytes, score: self.head.score }
    }
}

impl<'a> Entry<'a, Scored> {
    /// The member's element in the order of scores.
    fn ranked(self) -> Entry<'a, Ranked> {
        self.with_head(Ranked { score: self.head.score })
    }
}

/// The allocation that both indexes share, if the member is long.
fn shared_member(member: &[u8]) -> Option<Arc<[u8]>> {
    (member.len() > COPIED_BYTES_MAX).then(|| member.into())
}

/// The number of members that sort before this score and member.
fn rank_of(ranked: &PackedTree<Ranked>, score: f64, member: &[u8]) -> usize {
    ranked.search(order_of(score), |found| found.bytes < member)
}

impl SortedSetTree {
    fn unrank(&mut self, score: f64, member: &[u8]) {
        let key = order_of(score);
        let (count, last) = self.ranked.search_last(key, |found| found.bytes <= member);
        base::invariant!("a member has its rank", last.is_some_and(|last| last.bytes == member));
        self.ranked.remove(count - 1);
    }

    /// The element for a member whose `shared_member` is `shared`.
    fn entry<'a>(&self, member: &'a [u8], shared: Option<&'a Arc<[u8]>>, score: f64) -> Entry<'a, Scored> {
        let head = Scored { hash: self.scored.hash(member), score };
        shared.map_or(Entry::new(head, member), |shared| Entry::shared(head, shared))
    }

    /// Sets a member's score, and returns the old one.
    fn put(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let shared = shared_member(member);
        let entry = self.entry(member, shared.as_ref(), score);
        let before = self.scored.put(entry, |old| old.head.score);
        if let Some(old) = before {
            self.unrank(old, member);
        }
        self.ranked.insert(rank_of(&self.ranked, score, member), entry.ranked());
        before
    }

    /// Like `put` for each member in turn, but rebuilds both indexes.
    fn put_all(&mut self, members: &[(impl AsRef<[u8]>, f64)]) {
        let shared: Vec<_> = members.iter().map(|(member, _)| shared_member(member.as_ref())).collect();
        let new = members.iter().zip(&shared);
        let new: Vec<_> = new
            .map(|((member, score), shared)| self.entry(member.as_ref(), shared.as_ref(), *score))
            .collect();
        // The input is often in the order of scores already, which makes the sort linear.
        let mut ranked: Vec<_> = self.ranked.iter().chain(new.iter().map(|entry| entry.ranked())).collect();
        self.scored.put_all(new);
        if self.scored.tree().len() < ranked.len() {
            // Some scores were replaced.
            ranked.clear();
            ranked.extend(self.scored.tree().iter().map(Entry::ranked));
        }
        sort_by_prefix(&mut ranked, |entry| entry.key(), |a, b| a.bytes.cmp(b.bytes));
        self.ranked = ranked.into_iter().collect();
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.scored.remove(member, |old| old.head.score) else { return false };
        // Priority queues pop the lowest member. That needs no search, and the next members are prefetched.
        if self.ranked.first().is_some_and(|first| first.bytes == member) {
            self.ranked.remove(0);
            self.pops = (self.pops + 1) % PREFETCH_BATCH_MAX;
            if self.pops == 0 {
                self.scored.prefetch(self.ranked.iter().map(|next| next.bytes));
            }
        } else {
            self.unrank(score, member);
        }
        true
    }

    /// The number of leading members for which `is_before` is true, assuming lexicographic order.
    fn count_before_lex(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (Some(first), Some(last)) = (self.ranked.first(), self.ranked.last()) else { return 0 };
        let is_before = |found: Entry<'_, Ranked>| is_before(found.bytes);
        if first.key() == last.key() {
            return self.ranked.search(first.key(), is_before);
        }
        // Scores differ. As in Redis, the members are searched as if they were sorted anyway.
        let (mut low, mut high) = (0, self.ranked.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.ranked.get(middle).is_some_and(is_before) { low = middle + 1 } else { high = middle }
        }
        low
    }
}

impl SortedSetValue {
    /// See `Collection::load_part`.
    pub(super) fn load_part(
        &mut self,
        members: &[(Vec<u8>, f64)],
        order: MemberOrder,
    ) -> Result<(), BadChunk> {
        if members.iter().any(|(_, score)| score.is_nan()) {
            return Err(BadChunk("a score that is not a number"));
        }
        if self.put_all(members, order).0 < members.len() {
            return Err(BadChunk("a duplicate member"));
        }
        Ok(())
    }

    /// The sorted set of these members. A member that is given several times gets its last score.
    fn of_members(members: &[(impl AsRef<[u8]>, f64)], order: MemberOrder) -> Self {
        if members.len() <= ROWS_MAX {
            let rows =
                members.iter().map(|(member, score)| ScoredRow { member: member.as_ref(), score: *score });
            let mut rows: Vec<_> = rows.collect();
            rows.sort_by_key(|row| row.member);
            dedup_to_last(&mut rows, |a, b| a.member == b.member);
            // The sort is stable, so members with equal scores stay in the order of their bytes.
            rows.sort_by_key(|row| order_of(row.score));
            if let Some(packed) = Packed::of(rows.len(), || rows.iter().copied()) {
                return Form::Packed(packed);
            }
        }
        let mut set = Box::new(SortedSetTree::empty(order));
        set.put_all(members);
        Form::Tree(set)
    }

    /// Sets a member's score, and returns the old one.
    fn put(&mut self, member: &[u8], score: f64, order: MemberOrder) -> Option<f64> {
        if let Form::Packed(packed) = self {
            let found = packed.find_name::<ScoredRow<'_>>(member).map(|(span, row)| (span, row.score));
            let before = found.map(|(_, score)| score);
            if before.map(f64::to_bits) == Some(score.to_bits()) {
                return before;
            }
            if let Some((span, _)) = found {
                packed.replace::<ScoredRow<'_>>(span, &[]);
            }
            let key = (order_of(score), member);
            let next = packed.find(|row: ScoredRow<'_>| (order_of(row.score), row.member) > key);
            let place = next.map_or(packed.end(), |(span, _)| span.before());
            if !packed.replace(place, &[ScoredRow { member, score }]) {
                self.promote(order).put(member, score);
            }
            return before;
        }
        self.promote(order).put(member, score)
    }

    /// Sets members' scores. Returns the number of new members, and whether anything has changed.
    fn put_all(&mut self, members: &[(impl AsRef<[u8]>, f64)], order: MemberOrder) -> (usize, bool) {
        let (before, mut changed) = (self.count(), false);
        if before == 0 && members.len() > 1 {
            *self = Self::of_members(members, order);
            return (self.count(), true);
        }
        for (at, (member, score)) in members.iter().enumerate() {
            // A rebuild can't tell whether it changes anything, so it is used only after the first change.
            if let Form::Tree(set) = self
                && changed
                && members.len() - at >= BULK_MIN
                && set.scored.prefers_pass(members.len() - at)
            {
                set.put_all(&members[at..]);
                break;
            }
            changed |= self.put(member.as_ref(), *score, order).map(f64::to_bits) != Some(score.to_bits());
        }
        (self.count() - before, changed)
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Form::Packed(packed) => {
                let found = packed.find_name::<ScoredRow<'_>>(member).map(|(span, _)| span);
                found.is_some_and(|span| packed.replace::<ScoredRow<'_>>(span, &[]))
            }
            Form::Tree(set) => set.remove(member),
        }
    }
}

impl Typed for SortedSetValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::SortedSet(set) = collection { Some(set) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::SortedSet(set) = collection { Some(set) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::SortedSet(self)
    }
}

impl TreeForm for SortedSetTree {
    type Row<'a> = ScoredRow<'a>;

    fn empty(order: MemberOrder) -> Self {
        Self { ranked: PackedTree::default(), scored: Members::new(order), pops: 0 }
    }

    fn len(&self) -> usize {
        self.ranked.len()
    }

    fn bytes(&self) -> u64 {
        self.ranked.bytes() + self.scored.tree().bytes()
    }

    fn rows_from(&self, rank: usize) -> impl Iterator<Item = ScoredRow<'_>> {
        self.ranked.iter_from(rank).map(|found| found.row())
    }

    fn push(&mut self, row: ScoredRow<'_>) {
        self.put(row.member, row.score);
    }

    fn relocate(&mut self, range: MovedRange) {
        self.ranked.relocate(range);
        self.scored.relocate_with(range, |Scored { score, .. }, member, range| {
            // The two trees share each long member.
            if range.move_bytes_of(2, member) {
                let rank = rank_of(&self.ranked, score, member);
                self.ranked.replace(rank, Entry::shared(Ranked { score }, member));
            }
        });
    }

    fn free_some(&mut self, limit: usize) -> bool {
        self.ranked.free_some(limit) || self.scored.free_some(limit)
    }

    fn check(&self) {
        self.scored.check();
        self.ranked.check(|a, b| (a.key(), a.bytes) < (b.key(), b.bytes));
        base::invariant!("both orders have all members", self.ranked.len() == self.scored.tree().len());
        for found in self.ranked.iter() {
            let scored = self.scored.get(found.bytes).map(|scored| scored.head.score.to_bits());
            base::invariant!("both orders have one score", scored == Some(found.head.score.to_bits()));
        }
    }

    fn are_ordered(_: MemberOrder, left: ScoredRow<'_>, right: ScoredRow<'_>) -> bool {
        (order_of(left.score), left.member) < (order_of(right.score), right.member)
    }

    fn row_bytes(row: ScoredRow<'_>) -> usize {
        row.member.len()
    }

    fn digest(row: ScoredRow<'_>, hasher: &mut SipHasher13) {
        digest_bytes(hasher, row.member);
        hasher.write(&row.score.to_bits().to_le_bytes());
    }

    fn value(rows: Vec<ScoredRow<'_>>) -> Value {
        Value::SortedSet(rows.into_iter().map(|row| (row.member.to_vec(), row.score)).collect())
    }

    fn encoding(of: &SortedSetValue, limits: &Encodings) -> &'static str {
        let members = of.rows().map(|row| row.member);
        if limits.sorted_set.fits(of.count(), members) { "listpack" } else { "skiplist" }
    }
}

impl SortedSet for SortedSetValue {
    fn len(&self) -> usize {
        self.count()
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Form::Packed(packed) => packed.find_name::<ScoredRow<'_>>(member).map(|(_, row)| row.score),
            Form::Tree(set) => set.scored.get(member).map(|found| found.head.score),
        }
    }

    fn rank(&self, member: &[u8]) -> Option<usize> {
        match self {
            Form::Packed(_) => self.rows().position(|row| row.member == member),
            Form::Tree(set) => self.score(member).map(|score| rank_of(&set.ranked, score, member)),
        }
    }

    fn at(&self, rank: usize) -> Option<(&[u8], f64)> {
        self.rows_from(rank).next().map(|row| (row.member, row.score))
    }

    fn count_below(&self, score: f64, inclusive: bool) -> usize {
        let key = order_of(score);
        let is_before = |other: u64| other < key || inclusive && other == key;
        match self {
            Form::Packed(_) => self.rows().take_while(|row| is_before(order_of(row.score))).count(),
            Form::Tree(set) => set.ranked.search(key, |found| is_before(found.key())),
        }
    }

    fn count_below_lex(&self, bound: &[u8], inclusive: bool) -> usize {
        let is_before = |member: &[u8]| member < bound || inclusive && member == bound;
        match self {
            Form::Packed(_) => self.rows().take_while(|row| is_before(row.member)).count(),
            Form::Tree(set) => set.count_before_lex(is_before),
        }
    }

    fn walk(&self, rank: usize, direction: Direction, visit: &mut dyn FnMut(&[u8], f64) -> bool) {
        let mut visit = |row: ScoredRow<'_>| visit(row.member, row.score);
        let _ = match (direction, self) {
            (Direction::Forward, _) => self.rows_from(rank).all(visit),
            (Direction::Backward, Form::Tree(set)) => {
                set.ranked.iter_back_from(rank).all(|found| visit(found.row()))
            }
            (Direction::Backward, Form::Packed(packed)) => packed.rows_back_from(rank).all(visit),
        };
    }

    fn walk_hashed<'a>(&'a self, visit: &mut VisitHashed<'_, &'a [u8]>) {
        let _ = match self {
            Form::Packed(_) => self.rows().all(|row| visit(None, row.member, row.score)),
            Form::Tree(set) => {
                set.scored.tree().iter().all(|it| visit(Some(it.key()), it.bytes, it.head.score))
            }
        };
    }

    fn seeker(&self) -> ScoreSeeker<'_> {
        let Form::Tree(set) = self else { return Box::new(|_, member| self.score(member)) };
        let mut seeker = set.scored.seeker();
        Box::new(move |hash, member| match hash {
            Some(hash) => seeker.find(hash, member).map(|found| found.head.score),
            None => self.score(member),
        })
    }

    fn members(&self) -> Vec<(&[u8], f64)> {
        self.rows().map(|row| (row.member, row.score)).collect()
    }

    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8], f64)) -> Option<u64> {
        match self {
            // Return everything in one step and ignore the cursor, which may date from the tree form.
            Form::Packed(_) => {
                self.rows().for_each(|row| visit(row.member, row.score));
                None
            }
            Form::Tree(set) => set.scored.scan(cursor, limit, |found| visit(found.name(), found.head.score)),
        }
    }
}

impl SortedSets for View<'_> {
    fn sorted_set(&self, key: &[u8]) -> Result<Option<&dyn SortedSet>, WrongType> {
        Ok(self.typed::<SortedSetValue>(key)?.map(|set| set as &dyn SortedSet))
    }

    fn sorted_set_put(&mut self, key: &[u8], members: &[(&[u8], f64)]) -> Result<usize, WrongType> {
        assert!(members.iter().all(|(_, score)| !score.is_nan()), "a score is a number");
        let translate = |_: &Self| collections::sorted_set_put(key, members);
        let put = self
            .edit(key, true, translate, |set: &mut SortedSetValue, order, _| set.put_all(members, order))?;
        Ok(put.unwrap_or(0))
    }

    fn sorted_set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType> {
        let translate = |view: &Self| collections::sorted_set_remove(view, key, members);
        let removed = self.edit(key, false, translate, |set: &mut SortedSetValue, _, _| {
            let gone = members.iter().filter(|member| set.remove(member)).count();
            (gone, gone > 0)
        })?;
        Ok(removed.unwrap_or(0))
    }
}
