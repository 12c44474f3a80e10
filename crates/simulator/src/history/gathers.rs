//! The history of SIHAI GATHER.

/// A topic of SIHAI GATHER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// STATUS.
    Status,
    /// HISTORY.
    History,
    /// TRANSACTIONS.
    Transactions,
    /// SLOWLOG.
    SlowLog,
    /// CLIENTS.
    Clients,
}

/// A SIHAI GATHER that was answered.
#[derive(Clone, Debug)]
pub struct Gather {
    /// The command's topic.
    pub topic: Topic,
    /// When the command was sent.
    pub called: u64,
    /// When the reply arrived.
    pub returned: u64,
    /// The reply.
    pub json: Vec<u8>,
}
