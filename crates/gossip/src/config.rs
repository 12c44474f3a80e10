//! How often, how long and how much. With these defaults a death is known by all after about four seconds, a change after one hop for
//! each factor of six in nodes, and what got lost on the way within a quarter of a second more.

use base::{Duration, NodeId};

/// How a node gossips. All nodes may differ in it.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// For everything that is left to chance.
    pub seed: u64,

    /// How often another member is asked whether it is there.
    pub look_every: Duration,
    /// After so long without an answer it is asked again, then with the help of others.
    pub answer_max: Duration,
    /// How many others are asked for help.
    pub helpers: usize,
    /// After so long without any sign of life a member is taken for dead, if others have answered in the meantime.
    pub silence_max: Duration,
    /// How many times as long it takes if nobody else has answered either: then it's more likely that this node is cut off, or slow.
    pub unsure_factor: u32,
    /// How often members that are taken for dead are asked whether they are back.
    pub knock_every: Duration,
    /// How many of them at a time.
    pub knocks: usize,
    /// How many members may be in doubt at a time; the others wait for their turn.
    pub questions_max: usize,

    /// Up to so many nodes, each tells its changes to all the others itself.
    pub star_nodes_max: usize,
    /// In larger clusters: to how many each node passes a change on.
    pub branches: usize,
    /// To how many a change is announced beside the tree.
    pub neighbours: usize,
    /// How often changes are told at most. One that comes alone leaves at once; those of a busy node share a message, and a write to the disk
    /// of whoever hears them.
    pub tell_every: Duration,
    /// So long a node waits with its own changes for each that it has told last: the pause grows while it makes more than one in this time.
    /// Many that are taken in together cost those who hear them less than a few at a time.
    pub pause_per_change: Duration,
    /// How long that pause gets. With the hops behind it, it must be shorter than `patience`.
    pub pause_max: Duration,
    /// It ends when so many bytes wait: who takes them in has clients of its own.
    pub pause_bytes_max: usize,
    /// For how long announcements are gathered.
    pub gather: Duration,
    /// For how long a change that was announced may take to arrive before it is asked for.
    pub patience: Duration,
    /// For how long a change that was asked for may take before somebody else is asked.
    pub request_max: Duration,
    /// For how long a change may take from [`Effect::Deliver`](crate::Effect::Deliver) until the source has it, before it counts as lost.
    pub apply_max: Duration,
    /// How many bytes of changes are kept for those who have missed some.
    pub recent_bytes_max: usize,
    /// How many announcements wait for their changes; what is dropped is found by comparing.
    pub announcements_max: usize,
    /// How many bytes of changes one message has, unless a single change is larger.
    pub message_bytes_max: usize,

    /// How often what was seen is compared with another node.
    pub compare_every: Duration,
    /// How often it is with one that has come back, while there are such.
    pub reunite_every: Duration,
    /// How often ranges are compared at most because something was refused: they may be refused as well.
    pub refused_every: Duration,
    /// Into how many parts a range is divided.
    pub parts: usize,
    /// How many ranges are compared in one message.
    pub ranges_max: usize,
    /// A range with so few entries is fetched instead of divided.
    pub small_range_entries: u64,
    /// A range of which this node has nothing, or in which much differs, is fetched if it has no more entries than this.
    pub fresh_range_entries: u64,
    /// How many requests for ranges are under way at a time, and how many of them to one node.
    pub requests_max: usize,
    /// See above.
    pub requests_to_one_max: usize,
    /// From how many nodes a node that lacks much fetches at a time.
    pub sources_max: usize,
    /// Who is no more changes than this behind or ahead is as good a source as the first, unless that is one for every hundredth entry.
    pub source_lag_max: u64,
    /// Nothing more is fetched while so many bytes wait to be applied.
    pub backlog_bytes_max: usize,
    /// For how long an answer about ranges may take, and the changes that were made while they came.
    pub range_answer_max: Duration,
}

impl Config {
    /// Sihai's defaults.
    pub fn new(me: NodeId, seed: u64) -> Self {
        let ms = Duration::from_millis;
        Self {
            me,
            seed,
            look_every: ms(500),
            answer_max: ms(500),
            helpers: 3,
            silence_max: ms(3_000),
            unsure_factor: 3,
            knock_every: ms(1_000),
            knocks: 3,
            questions_max: 256,
            star_nodes_max: 8,
            branches: 6,
            neighbours: 3,
            tell_every: ms(10),
            pause_per_change: ms(4),
            pause_max: ms(50),
            pause_bytes_max: 32 << 10,
            gather: ms(50),
            patience: ms(100),
            request_max: ms(250),
            apply_max: ms(5_000),
            recent_bytes_max: 16 << 20,
            announcements_max: 1_000,
            message_bytes_max: 1 << 20,
            compare_every: ms(1_000),
            reunite_every: ms(100),
            refused_every: ms(4_000),
            parts: 8,
            ranges_max: 64,
            small_range_entries: 16,
            fresh_range_entries: 10_000,
            requests_max: 8,
            requests_to_one_max: 4,
            sources_max: 4,
            source_lag_max: 10_000,
            backlog_bytes_max: 16 << 20,
            range_answer_max: ms(3_000),
        }
    }
}
