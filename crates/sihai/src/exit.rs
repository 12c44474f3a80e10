//! The exit statuses of `sihai`, on which scripts depend.

/// How a subcommand has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The subcommand has done all its work.
    Success = 0,
    /// The subcommand has failed, or has found a fault.
    Failure = 1,
    /// The flags or the configuration are wrong.
    Usage = 2,
    /// The subcommand has succeeded, but has reported exceptions, such as data that it has left out.
    WithExceptions = 3,
}

impl Exit {
    /// The status of work that has ended without an error, but may have left something out.
    pub(crate) fn complete_if(is_complete: bool) -> Self {
        if is_complete { Self::Success } else { Self::WithExceptions }
    }
}
