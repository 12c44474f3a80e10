//! Why a node exits with an error.

use std::fmt;

/// The cause of an exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fatal {
    /// The node was removed, and its directory is no longer needed.
    Removed,
    /// The node was removed, but may have the only copy of some data.
    RemovedWithData,
    /// The node can't continue, for the given reason.
    Failed(String),
}

impl From<String> for Fatal {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removed => {
                "this node was removed from its cluster, or another one took its place: start it with an empty \
                 directory to join anew"
            }
            Self::RemovedWithData => {
                "this node was removed from its cluster, but no member has confirmed that it has all of this node's \
                 data: keep its directory, and start it again once it can reach a member"
            }
            Self::Failed(why) => why,
        })
    }
}
