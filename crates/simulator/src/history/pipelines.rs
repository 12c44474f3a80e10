//! Pipelines across shards. Each write adds its pipeline's number to a set, and a read asks for one such
//! number, so it shows whether exactly that write has taken effect.

/// All pipelines, and the reads that were answered.
#[derive(Clone, Debug, Default)]
pub struct Pipelines {
    /// The pipelines, by number.
    pub sent: Vec<Pipeline>,
    /// The results of reads. An acknowledged write counts as a read that found it.
    pub observations: Vec<Observation>,
}

/// Commands that a client sent at once.
#[derive(Clone, Debug, Default)]
pub struct Pipeline {
    /// When the pipeline was sent.
    pub called: u64,
    /// The key of each command that writes, by position.
    pub writes: Vec<Option<usize>>,
    /// The position of each command that got TRYAGAIN, NOQUORUM or LOADING.
    pub rejected: Vec<usize>,
}

/// A command, by its pipeline's number and its position there.
pub type CommandId = (usize, usize);

/// Whether a write had taken effect at some time during a read.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// The write.
    pub write: CommandId,
    /// Whether the read found that the write had taken effect.
    pub is_present: bool,
    /// The read.
    pub read: CommandId,
    /// When the read was sent.
    pub called: u64,
    /// When the read's reply arrived.
    pub returned: u64,
}
