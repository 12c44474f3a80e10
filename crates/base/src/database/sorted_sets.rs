//! Sorted sets: distinct members, ordered by score and then by their bytes. A score is any double but NaN.

use super::{Direction, WrongType};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// Returns a member's score. The first argument is the member's hash, if it is known.
pub type ScoreSeeker<'a> = Box<dyn FnMut(Option<u64>, &[u8]) -> Option<f64> + 'a>;

/// Takes a member's hash if it is known, the member and its score. Returns whether the walk continues.
pub type VisitHashed<'v, M> = dyn FnMut(Option<u64>, M, f64) -> bool + 'v;

/// A read-only view of a sorted set. It has at least one member.
pub trait SortedSet {
    /// The number of members.
    fn len(&self) -> usize;
    /// Always false.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The score of `member`.
    fn score(&self, member: &[u8]) -> Option<f64>;
    /// How many members come before `member`; in logarithmic time.
    fn rank(&self, member: &[u8]) -> Option<usize>;
    /// The member at `rank` with its score; in logarithmic time.
    fn at(&self, rank: usize) -> Option<(&[u8], f64)>;
    /// How many members have a score below `score` or, if `inclusive`, at most `score`; in logarithmic time.
    fn count_below(&self, score: f64, inclusive: bool) -> usize;
    /// Counts the members that sort below `bound` (or equal to it, if `inclusive`), in logarithmic time.
    /// Meaningful only if all scores are equal; otherwise the count is unspecified.
    fn count_below_lex(&self, bound: &[u8], inclusive: bool) -> usize;
    /// Visits members and scores from `rank` in `direction` until `visit` returns false.
    fn walk(&self, rank: usize, direction: Direction, visit: &mut dyn FnMut(&[u8], f64) -> bool);
    /// Visits members and scores until `visit` returns false. If the set stores hashes, `visit` gets them,
    /// and the order is that of [`Set::walk_hashed`](super::Set::walk_hashed). Otherwise the order is by
    /// rank.
    fn walk_hashed<'a>(&'a self, visit: &mut VisitHashed<'_, &'a [u8]>) {
        let _ = self.members().into_iter().all(|(member, score)| visit(None, member, score));
    }
    /// A faster `score` for the members of another set or sorted set of the same database, which must be
    /// looked up in the order of that set's `walk_hashed`. Lookups with hashes are a merge.
    fn seeker(&self) -> ScoreSeeker<'_> {
        Box::new(|_, member| self.score(member))
    }
    /// All members with their scores, in order.
    fn members(&self) -> Vec<(&[u8], f64)> {
        (0..self.len()).filter_map(|rank| self.at(rank)).collect()
    }
    /// Visits members and scores from `cursor`, with the guarantee of [`Set::scan`](super::Set::scan).
    fn scan(&self, cursor: u64, limit: usize, visit: &mut dyn FnMut(&[u8], f64)) -> Option<u64>;
}

/// Sorted set operations of a database.
pub trait SortedSets {
    /// The sorted set under `key`.
    fn sorted_set(&self, key: &[u8]) -> Result<Option<&dyn SortedSet>, WrongType>;

    /// Sets members' scores. A missing key counts as an empty sorted set. Returns the number of new members.
    ///
    /// # Panics
    /// If a score is NaN.
    fn sorted_set_put(&mut self, key: &[u8], members: &[(&[u8], f64)]) -> Result<usize, WrongType>;
    /// Stores `sum`, the result of an increment of `member`'s score. See
    /// [`Database::add_to_string`](super::Database::add_to_string).
    ///
    /// # Panics
    /// If `sum` is NaN.
    fn sorted_set_add(&mut self, key: &[u8], member: &[u8], sum: f64) -> Result<(), WrongType> {
        self.sorted_set_put(key, &[(member, sum)]).map(drop)
    }
    /// Removes members, and the key with the last one. Returns the number removed.
    fn sorted_set_remove(&mut self, key: &[u8], members: &[&[u8]]) -> Result<usize, WrongType>;
}
