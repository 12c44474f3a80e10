//! The history of the everyday patterns in an available database.

use super::Outcome;
use base::{OrdMap, OrdSet};

/// An application of an available database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern {
    /// Counts requests, and gives a counter a TTL when it counts its first.
    Limiter,
    /// Logs in and out, while other clients extend the sessions.
    Sessions,
    /// Adds items to carts that are given a short TTL once.
    Cart,
    /// Joins and leaves a sorted set, whose TTL every client extends.
    Presence,
    /// Sets and clears single bits.
    Bitmap,
    /// Issues and revokes the fields of a hash, while other clients change their TTLs.
    Tokens,
}

/// The effect of a command on an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Adds the item: an increment, a session, a member, a bit or a field.
    Add,
    /// Removes the item, through the connection that has added it.
    Remove,
    /// Gives the item's key a TTL, or changes the TTL of the item's hash field.
    Expire,
}

/// One write.
#[derive(Clone, Debug)]
pub struct PatternOp {
    /// The application that sent the write.
    pub pattern: Pattern,
    /// The number of the key.
    pub key: u64,
    /// The number of the item, which is unique within its pattern.
    pub item: u64,
    /// The write's effect on the item.
    pub step: Step,
    /// The host that it was sent to.
    pub host: usize,
    /// When the write was sent.
    pub called: u64,
    /// When the write was answered.
    pub returned: u64,
    /// The write's outcome.
    pub outcome: Outcome,
}

/// The history of all patterns.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    /// The writes, in the order in which they were sent.
    pub ops: Vec<PatternOp>,
    /// The items that each pattern has at the end. The limiter's items are its keys without a TTL.
    pub left: OrdMap<Pattern, OrdSet<u64>>,
    /// Whether some host's wall clock was wrong at any time.
    pub had_wrong_clock: bool,
}

/// The TTL of a cart, in milliseconds.
pub const CART_TTL_MS: u64 = 300;
