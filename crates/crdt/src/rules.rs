//! Ways of keeping the data that earlier releases don't know, or that depend on who else there is. Each changes what comes of later calls, so a log must say
//! from where on it is followed. No piece of the store's snapshot does.

use crate::store::Store;

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Strings get notes. A key's revision moves with its note.
    Noting,
    /// Ranges are held until their repair is [concluded](Store::conclude).
    Holding,
    /// A batch that empties a database is taken in only when all has been seen that its node had seen.
    Deferring,
    /// Whether there is no other copy, so that no deltas are made from the next batch on: who comes later fetches ranges. Large batches then end elsewhere.
    Alone(bool),
}

/// Which are followed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) is_noting: bool,
    pub(crate) is_holding: bool,
    pub(crate) is_deferring: bool,
    pub(crate) is_alone: bool,
}

impl Store {
    /// From now on it is so.
    pub fn follow(&mut self, rule: Rule) {
        match rule {
            Rule::Noting => self.rules.is_noting = true,
            Rule::Holding => self.rules.is_holding = true,
            Rule::Deferring => self.rules.is_deferring = true,
            Rule::Alone(is_alone) => self.rules.is_alone = is_alone,
        }
    }

    /// Whether it is.
    pub fn follows(&self, rule: Rule) -> bool {
        match rule {
            Rule::Noting => self.rules.is_noting,
            Rule::Holding => self.rules.is_holding,
            Rule::Deferring => self.rules.is_deferring,
            Rule::Alone(is_alone) => self.rules.is_alone == is_alone,
        }
    }
}
