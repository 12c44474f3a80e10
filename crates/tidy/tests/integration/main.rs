//! The checks of the source tree, in one executable so that they are linked once.

/// The cores stay sans-IO.
mod cores;
/// The dependency graph.
mod dependencies;
/// Commands and links in the documents.
mod documents;
/// The lengths of files and functions.
mod lengths;
/// Retired words.
mod names;
/// No manifest switches a test off.
mod targets;
/// White space, comments and placeholders.
mod text;
