//! Whose wall clock is right, and by which time a node goes if its own isn't (decisions 4 and 18). Beats carry what each clock shows.

use crate::api::Level;
use crate::hub::{Hub, Peer};
use crate::machine::WallClock;
use crate::node::Node;
use base::{NodeId, UnixMillis};

/// How many beats it takes to judge a clock.
const CLOCK_SAMPLES: usize = 8;
/// A clock that seems to be off by more than this is, whatever its beats took.
const CLOCK_GROSS_MS: u64 = 30_000;
/// A wall clock that is this far from where it should be by the monotonic one has been set.
const CLOCK_JUMP_MS: u64 = 50;

/// What is answered to a write that gives a time to live, where nobody knows from when to count it.
pub(crate) const UNKNOWN_TIME: &[u8] =
    b"-TRYAGAIN not executed: a time to live can't be counted while the clock of this node, or of the shard's leader, differs from the \
      others'; retry, and if it lasts, set the clocks\r\n";

/// What this node's clock is worth beside those of the other members. A node's own group can't be handed to somebody whose clock is right: it goes
/// by the others' time, and removes nothing whose time has come unless most clocks are known and agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// What is to be added to this node's clock, in milliseconds.
    pub correction_ms: i64,
    /// Whether those of most members are known, and this node's is one of those that agree.
    pub agree: bool,
    /// Whether there are two, and they differ: nobody can say which is wrong.
    pub differ: bool,
}

impl Clocks {
    /// How this node's clock is, in a word.
    pub fn word(self) -> &'static str {
        match self {
            Self { agree: true, .. } => "agrees",
            Self { differ: true, .. } => "differs",
            Self { correction_ms: 0, .. } => "unknown",
            _ => "wrong",
        }
    }
}

impl Peer {
    /// Says how far its clock is ahead, if its beats are enough for that.
    fn estimate_clock(&mut self) {
        let ahead = self.clock_samples.iter().copied().max();
        // No beat is so late that it could make up for this.
        let gross = ahead.is_some_and(|ahead| ahead.unsigned_abs() > CLOCK_GROSS_MS);
        if self.clock_samples.len() == CLOCK_SAMPLES || gross {
            self.clock_ahead_ms = ahead;
        }
    }
}

impl Hub {
    /// The time by most clocks, as far as they are known.
    pub fn agreed_wall(&self) -> UnixMillis {
        UnixMillis(self.wall().0.saturating_add_signed(self.clocks.correction_ms))
    }

    /// The time of day, if this node's clock is right or it knows by how much it isn't.
    pub(crate) fn known_wall(&self) -> Option<UnixMillis> {
        (!self.clock_off || self.clocks.correction_ms != 0).then(|| self.agreed_wall())
    }
}

impl Node {
    /// A beat says what another member's clock shows.
    pub(crate) fn clock_heard(&mut self, from: NodeId, wall_ms: u64) {
        // Beats that have waited here would make every other clock seem behind.
        if self.hub.has_just_woken() {
            return;
        }
        let mine = self.hub.wall().0;
        let Some(peer) = self.hub.peers.get_mut(&from) else { return };
        if peer.clock_samples.len() == CLOCK_SAMPLES {
            peer.clock_samples.pop_front();
        }
        peer.clock_samples.push_back(wall_ms as i64 - mine as i64);
        peer.estimate_clock();
        if peer.clock_samples.len() == 1 {
            self.judge_clock();
        }
    }

    /// The wall clock was read. If it has jumped, the others' clocks have not: they are off from it by as much, and whether
    /// it is wrong now must be known before anything is done by it.
    pub(crate) fn set_clock(&mut self, wall: UnixMillis) {
        let jump = wall.0 as i64 - self.hub.wall().0 as i64;
        self.hub.clock = WallClock::new(self.hub.now, wall);
        self.set_alarms();
        self.tell_wall();
        if jump.unsigned_abs() > CLOCK_JUMP_MS {
            for peer in self.hub.peers.values_mut() {
                for ahead in peer.clock_samples.iter_mut().chain(&mut peer.clock_ahead_ms) {
                    *ahead -= jump;
                }
                peer.estimate_clock();
            }
            self.judge_clock();
        }
    }

    /// The first engine of the process in which `node` runs, as far as this node knows.
    pub(crate) fn host_of(&self, node: NodeId) -> NodeId {
        self.meta().map_or(node, |meta| meta.host_of(node))
    }

    /// One member of each other host: engines that read one clock are one witness. Who was removed is none, for its successor may read its clock.
    pub(crate) fn other_hosts(&self) -> impl Iterator<Item = &Peer> {
        let own = self.host_of(self.hub.me);
        let is_removed = |node| self.meta().is_some_and(|meta| meta.is_removed(node));
        let is_witness = move |node: NodeId| node != own && self.host_of(node) == node && !is_removed(node);
        self.hub.peers.iter().filter(move |(node, _)| is_witness(**node)).map(|(_, peer)| peer)
    }

    /// What the known clocks are worth to this node's own group; `ahead` has them all, its own among them.
    fn weigh_clocks(&mut self, ahead: &[i64], correction_ms: i64, bound: i64) {
        let members = self.other_hosts().count() + 1;
        let other = ahead.iter().sum::<i64>();
        // Of two nobody knows which is wrong, and who went by the wrong one would end or outlive what has a time to live. Where there are more
        // members, more will be heard.
        let differ = members == 2 && ahead.len() == 2 && other.abs() > bound;
        let near = ahead.iter().filter(|ahead| ahead.abs() <= bound).count();
        let agree = near > members / 2 && correction_ms == 0;
        let before = std::mem::replace(&mut self.hub.clocks, Clocks { correction_ms, agree, differ });
        if agree != before.agree {
            self.set_alarms();
        }
        if differ && !before.differ {
            self.hub.note(
                Level::Error,
                format!(
                    "this node's clock is {} ms {} that of the only other node, and nobody can say which is wrong: set it. Until then no key \
                     expires in available databases, and what is written there more than an hour ahead waits",
                    other.abs(),
                    if other > 0 { "behind" } else { "ahead of" }
                ),
            );
        }
    }

    /// Whether this node's clock is off from the majority's: the median of all clocks, its own among them.
    pub(crate) fn judge_clock(&mut self) {
        let mut ahead: Vec<i64> = self.other_hosts().filter_map(|peer| peer.clock_ahead_ms).collect();
        ahead.push(0);
        ahead.sort_unstable();
        // Of two in the middle the earlier: a shard's time can wait, but never go back.
        let (median, later) = (ahead[(ahead.len() - 1) / 2], ahead[ahead.len() / 2]);
        let bound = self.hub.config.clock_skew_max.as_millis() as i64;
        // Of two clocks nobody can say which is off.
        let off = ahead.len() > 2 && median.abs() > bound;
        #[cfg(feature = "bugs")]
        let off = off && !self.hub.config.bugs.trusts_any_clock;
        // Between two halves nobody is corrected, as between two clocks. Who is beyond both goes by the nearer.
        let correction_ms = [median.max(0), later.min(0)].into_iter().find(|ms| off && ms.abs() > bound);
        self.weigh_clocks(&ahead, correction_ms.unwrap_or(0), bound);
        // But one that is far ahead of another and near to none must not lead, whether a third isn't heard yet or is still further ahead: a shard's
        // time never goes back, and what has expired is gone.
        let is_alone = ahead.iter().filter(|ahead| ahead.unsigned_abs() <= CLOCK_GROSS_MS).count() == 1;
        let is_hasty = !off && is_alone && ahead[0] < 0 && self.other_hosts().count() > 1;
        let (off, median, whose) = if is_hasty {
            (true, ahead[0], "another node's, and none that it has heard agrees with it")
        } else {
            (
                off,
                median,
                if correction_ms.is_some() { "the majority's" } else { "those of half of the nodes" },
            )
        };
        if off != self.hub.clock_off {
            self.hub.clock_off = off;
            (self.next_tick, self.next_beat) = (self.hub.now, self.hub.now);
            let text = if off {
                format!(
                    "this node's clock is {} ms {} {whose}: it hands its leaderships over and lets no key expire \
                     until the clock is right",
                    median.abs(),
                    if median > 0 { "behind" } else { "ahead of" }
                )
            } else {
                "this node's clock agrees with the majority's again".to_string()
            };
            self.hub.note(if off { Level::Error } else { Level::Info }, text);
        }
    }
}
