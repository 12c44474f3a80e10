//! Whole simulated runs, in one executable so that they are linked once.

/// Planted bugs, which the checkers must detect.
mod bugs;
/// Named fault scenarios.
mod scenarios;
