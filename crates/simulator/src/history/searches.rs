//! The history of searches, and of the transactions whose documents they find.

/// The number of writers.
pub const WRITERS: usize = 3;
/// The number of documents of each writer.
pub const DOCUMENTS: usize = 4;

/// All transactions, and the searches that were answered.
#[derive(Clone, Debug, Default)]
pub struct Searches {
    /// The transactions, by version. Each replaces all documents of its writer.
    pub writes: Vec<Write>,
    /// The searches.
    pub reads: Vec<Search>,
    /// The most keys that the workload has written.
    pub keys_max: usize,
    /// When the index was last asked to change.
    pub defined_at: u64,
}

/// A transaction that gives some of a writer's documents a new version, and deletes the others.
#[derive(Clone, Debug)]
pub struct Write {
    /// The writer that sent the transaction.
    pub writer: usize,
    /// The documents that exist after the transaction, in order. There is at least one.
    pub documents: Vec<usize>,
    /// When the transaction was sent.
    pub called: u64,
    /// When the transaction was acknowledged.
    pub acknowledged: Option<u64>,
    /// True if the transaction certainly has no effect.
    pub is_rejected: bool,
}

/// A search for all documents.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// The worker that sent the search.
    pub client: usize,
    /// When the search was sent.
    pub called: u64,
    /// When the reply arrived.
    pub returned: u64,
    /// If the search was the last command of a transaction, the version that this transaction wrote.
    pub follows: Option<usize>,
    /// The total in its reply.
    pub total: usize,
    /// The results of the search.
    pub found: Vec<Found>,
}

/// One result of a search.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// The document's writer.
    pub writer: usize,
    /// The document's number among its writer's documents.
    pub document: usize,
    /// The version in the document's content.
    pub version: usize,
    /// The document's score for a word that every document has once, if the query has that word.
    pub score: Option<f64>,
}
