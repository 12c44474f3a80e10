//! Classic Raft bugs that the simulator enables one at a time and must detect. They are read with
//! [`base::bug!`], and each replaces one line of the correct code.

/// The injected bugs of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// The vote isn't persisted, so a restarted replica may vote twice in a term.
    pub forget_vote_on_restart: bool,
    /// A leader commits entries of earlier terms by counting replicas (Raft, figure 8).
    pub commit_earlier_term_by_counting: bool,
    /// The lease starts when a reply is received rather than when the request was sent, so a pause in between
    /// extends it.
    pub lease_over_pause: bool,
    /// Votes and acknowledgements are sent before they are durable.
    pub acknowledge_before_fsync: bool,
    /// An unreadable log tail is treated as if it had never been written.
    pub ignore_uncertain_tail: bool,
    /// A restarted voter skips the vote embargo.
    pub skip_startup_embargo: bool,
    /// A follower's replies imply the promise `Promises::implied`, even if its own promise differs.
    pub implies_any_promise: bool,
    /// A read is confirmed by a round of heartbeats that was sent before the read.
    pub read_joins_sent_round: bool,
    /// One follower's acknowledgement confirms a read, however many voters there are.
    pub any_follower_confirms: bool,
}
