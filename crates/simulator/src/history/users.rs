//! The ACL users that were created and deleted.

/// The clients' knowledge of the ACL users.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// For each user's number: whether that user must exist, or `None` if that is unknown.
    pub exist: Vec<Option<bool>>,
    /// The final ACL USERS of each worker.
    pub listings: base::OrdMap<usize, Vec<String>>,
}

/// The name of a user, which is also its password and its only key.
pub fn name(number: usize) -> String {
    format!("user{number}")
}
