//! Anti-entropy, which guarantees convergence where broadcast is only best-effort.
//!
//! About once a second a node sends a peer two values: the hash of its causal context and the digest of its
//! data. If either differs, the two exchange contexts. Missing changes are pulled as deltas while the peer
//! still buffers them. Evicted deltas, and data that differs despite equal contexts, need a range repair
//! ([`repair`]).

use crate::config::Config;
use crate::contexts::{hash, missing_from};
use crate::detector::FailureDetector;
use crate::gossip::{Effect, send};
use crate::message::Repair;
use crate::source::Source;
use base::{Context, Digest, NodeId, OrdMap, OrdSet, Outbox, Range, Time};
use repair::{RangeRepair, RepairEnd};

/// Range repair.
mod repair;

pub use repair::Progress;

/// The last reported state of a peer's replica.
#[derive(Clone, Debug)]
pub struct PeerState {
    /// The peer's durable causal context.
    pub context: Context,
    /// The digest of all the peer's data.
    pub digest: Digest,
    /// The time at which the report arrived.
    pub at: Time,
}

/// The anti-entropy state: comparison timers, peers' states, and the running repair.
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    compare_at: Time,
    /// Peers that came back and haven't been compared with since.
    rejoined: OrdSet<NodeId>,
    rejoin_compare_at: Time,
    /// The last summary sent: the context's hash, the context, and the digest.
    last_summary: Option<(u64, Context, Digest)>,
    peers: OrdMap<NodeId, PeerState>,
    repair: Option<RangeRepair>,
    /// Whether no new repair may start.
    pub is_held: bool,
    /// How the last repair ended. The next repair adapts to that result.
    last_end: Option<RepairEnd>,
    /// Compare with all live peers at the next flush.
    compare_all: bool,
    /// A delivery was rejected, so repair from the next peer that is ahead. `rejected_repair_at` limits the
    /// rate.
    has_rejected: bool,
    rejected_repair_at: Time,
    /// The id of the last range request.
    request_id: u64,
    repairs: u64,
}

impl AntiEntropy {
    /// The last reported state of a peer.
    pub fn peer_state(&self, node: NodeId) -> Option<&PeerState> {
        self.peers.get(&node)
    }

    /// The progress of the running repair, if any.
    pub fn progress(&self) -> Option<Progress> {
        self.repair.as_ref().map(RangeRepair::progress)
    }

    /// The number of range repairs started.
    pub fn repairs(&self) -> u64 {
        self.repairs
    }

    /// The dots that the running repair will bring, which needn't be pulled as deltas.
    pub fn repair_target(&self) -> Option<&Context> {
        self.repair.as_ref().map(RangeRepair::target)
    }

    /// Drops the state of nodes that aren't members.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.peers.retain(|node, _| is_member(*node));
        self.rejoined.retain(|node| is_member(*node));
        // A node left without peers would never flush this repair again.
        self.repair.take_if(|repair| !repair.sources().iter().any(|node| is_member(*node)));
    }

    /// Schedules an early comparison with these peers.
    pub fn add_rejoined(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.rejoined.extend(nodes);
    }

    /// Schedules a repair because a delivery couldn't be merged.
    pub fn handle_rejected(&mut self, config: &Config, now: Time) {
        if self.rejected_repair_at <= now {
            (self.has_rejected, self.rejected_repair_at) = (true, now + config.rejected_repair_every);
        }
    }

    /// Sends a summary of this replica to the given peers.
    pub fn compare(
        &mut self,
        with: impl IntoIterator<Item = NodeId>,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        let (seen, all) = (hash(source.context()), source.digest(&Range::ALL));
        if self
            .last_summary
            .as_ref()
            .is_none_or(|(sent_hash, _, digest)| (*sent_hash, *digest) != (seen, all))
        {
            self.last_summary = Some((seen, source.context().clone(), all));
        }
        with.into_iter()
            .for_each(|node| send(out, node, Repair::Summary { context_hash: seen, digest: all }));
    }

    /// Handles a message. Returns the dots that the sender has and this node lacks.
    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Repair,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Context {
        match message {
            Repair::Summary { context_hash: seen, digest: all } => {
                let is_same = seen == hash(source.context()) && all == source.digest(&Range::ALL);
                send(
                    out,
                    from,
                    if is_same { Repair::Same { context_hash: seen } } else { vector(source, true) },
                );
            }
            Repair::Same { context_hash: seen } => {
                if let Some((_, context, all)) =
                    self.last_summary.as_ref().filter(|(sent_hash, ..)| *sent_hash == seen)
                {
                    self.peers.insert(from, PeerState { context: context.clone(), digest: *all, at: now });
                }
            }
            Repair::Vector { context: seen, digest: all, wants_reply } => {
                if wants_reply {
                    send(out, from, vector(source, false));
                }
                return self.handle_vector(
                    config,
                    from,
                    PeerState { context: seen, digest: all, at: now },
                    source,
                );
            }
            Repair::Divide { ranges, .. } if ranges.len() > config.ranges_max => {
                out.push(Effect::Warning { from, what: "requested too many ranges in one message" });
            }
            Repair::Divide { request_id, ranges } => {
                let divisions = ranges.iter().map(|range| repair::divide(config, range, source)).collect();
                send(out, from, Repair::Parts { request_id, context: source.context().clone(), divisions });
            }
            Repair::Fetch { request_id, range } => {
                let (range, bytes) = source.extract(&range, config.message_bytes_max);
                send(out, from, Repair::Entries { request_id, range, bytes });
            }
            Repair::Parts { request_id, context: seen, divisions } => {
                if let Some(repair) = &mut self.repair {
                    repair.handle_parts(config, (from, request_id), seen, divisions, source, out);
                }
            }
            Repair::Entries { request_id, range, bytes } => {
                if let Some(repair) = &mut self.repair {
                    repair.handle_entries((from, request_id), range, bytes, out);
                }
            }
        }
        Context::default()
    }

    /// Handles a peer's context and digest, starting a repair if needed. Returns the missing dots.
    fn handle_vector(
        &mut self,
        config: &Config,
        from: NodeId,
        theirs: PeerState,
        source: &dyn Source,
    ) -> Context {
        if let Some(repair) = &mut self.repair {
            repair.offer_source(config, from, &theirs.context);
        }
        let missing = missing_from(source.context(), &theirs.context);
        let is_unequal = theirs.context == *source.context() && theirs.digest != source.digest(&Range::ALL);
        self.peers.insert(from, theirs);
        let was_rejected = !missing.is_empty() && core::mem::take(&mut self.has_rejected);
        if was_rejected {
            base::mark!("rejected_delta_repaired");
        }
        if is_unequal || was_rejected || source.needs_repair(&missing) {
            self.start_repair(from, source);
        }
        missing
    }

    /// Starts a range repair from `node`, unless one is running or repairs are held.
    pub fn start_repair(&mut self, node: NodeId, source: &dyn Source) {
        let Some(theirs) = self.peers.get(&node).filter(|_| self.repair.is_none() && !self.is_held) else {
            return;
        };
        // After an inconsistent repair, use a single source: its ranges are consistent once writes pause.
        let lacks_much = self.last_end != Some(RepairEnd::Inconsistent)
            && source.digest(&Range::ALL).entries < theirs.digest.entries / 2;
        let mut repair = RangeRepair::new(node, theirs, lacks_much, source.context());
        repair.is_serial = self.last_end == Some(RepairEnd::Stuck);
        self.repair = Some(repair);
        self.repairs += 1;
        // Find other peers that are equally up to date and can share the load.
        self.compare_all = lacks_much;
    }

    /// Handles the result of `Effect::Compare`.
    pub fn handle_compared(
        &mut self,
        config: &Config,
        request_id: u64,
        differing: &[Range],
        source: &dyn Source,
    ) {
        if let Some(repair) = &mut self.repair {
            repair.handle_compared(config, request_id, differing, source);
        }
    }

    pub fn deadline(&self) -> Time {
        if self.compare_all {
            return Time::ZERO;
        }
        let next = if self.rejoined.is_empty() {
            self.compare_at
        } else {
            self.compare_at.min(self.rejoin_compare_at)
        };
        self.repair.as_ref().and_then(RangeRepair::deadline).map_or(next, |at| next.min(at))
    }

    /// Sends the comparisons that are due, and advances the repair.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        members: &mut FailureDetector,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        if self.compare_at <= now {
            self.compare_at = now + config.compare_every;
            self.compare(members.random_alive(), source, out);
        }
        if core::mem::take(&mut self.compare_all) {
            self.compare(members.alive(), source, out);
        }
        if self.rejoin_compare_at <= now
            && let Some(node) = self.rejoined.pop_first()
        {
            self.rejoin_compare_at = now + config.rejoin_compare_every;
            self.compare([node], source, out);
        }
        let repair = self.repair.as_mut();
        if let Some(end) = repair.and_then(|it| it.flush(config, now, &mut self.request_id, source, out)) {
            (self.repair, self.last_end) = (None, Some(end));
            // Compare again soon, to find anything still missing.
            self.compare_at = self.compare_at.min(now + config.rejoin_compare_every);
        }
    }
}

fn vector(source: &dyn Source, wants_reply: bool) -> Repair {
    Repair::Vector { context: source.context().clone(), digest: source.digest(&Range::ALL), wants_reply }
}
