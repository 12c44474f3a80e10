//! The limits of definitions and queries. `docs/limits.md` lists them by the names in their errors.

/// The fields of an index (`search-fields-max`).
pub const FIELDS_MAX: usize = 1024;
/// The TEXT fields of an index (`search-text-fields-max`): a posting has a bit for each.
pub const TEXT_FIELDS_MAX: usize = 64;
/// The bytes of one document's indexed values (`search-document-bytes-max`).
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// The memory that the matches of one JSON path may take in an empty document (`search-matches-bytes-max`).
pub const MATCHES_BYTES_MIN: usize = 8 << 20;
/// The further memory that a path's matches may take for each byte of the document. That is enough for a path
/// that matches each value once.
pub const MATCHES_PER_DOCUMENT_BYTE: usize = 4;
/// The dimensions of a vector (`search-dimensions-max`).
pub const DIMENSIONS_MAX: usize = 32_768;
/// The bytes of a query or an expression (`search-query-bytes-max`).
pub const QUERY_BYTES_MAX: usize = 1 << 20;
/// The nesting depth of a query or an expression (`search-depth-max`).
pub const DEPTH_MAX: usize = 256;
/// The terms of a query, and the arguments of a list (`search-terms-max`).
pub const TERMS_MAX: usize = 65_536;
/// The results of a search including its offset, and the rows or groups of an aggregation
/// (`search-results-max`).
pub const RESULTS_MAX: usize = 1_000_000;
/// The bytes of a search's results, or of an aggregation's rows or groups (`search-results-bytes-max`).
pub const RESULTS_BYTES_MAX: usize = 512 << 20;
/// The work of a search on one thread, in steps of roughly ten nanoseconds (`search-steps-max`).
pub const STEPS_MAX: u64 = 6_000_000_000;
/// The work of an index's FILTER on one key (`search-filter-steps-max`).
pub const FILTER_STEPS_MAX: u64 = 20_000_000;
/// The open cursors of a node (`search-cursors-max`). Together they hold at most [`RESULTS_BYTES_MAX`].
pub const CURSORS_MAX: usize = 4096;
