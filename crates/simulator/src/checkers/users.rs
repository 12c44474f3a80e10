//! At the end of a run, a node has each ACL user whose creation was acknowledged, and no user whose deletion
//! was acknowledged.

use super::Violation;
use crate::history::History;
use crate::history::users::{Users, name};

/// Checks the final listings.
pub fn check(history: &History) -> Vec<Violation> {
    let Users { exist, listings } = &history.users;
    let wrong = exist.iter().enumerate().find_map(|(number, must_exist)| {
        let (name, must_exist) = (name(number), (*must_exist)?);
        let listing = listings.values().find(|it| it.contains(&name) != must_exist)?;
        Some(format!("{name} is {} {listing:?}", if must_exist { "missing in" } else { "among" }))
    });
    wrong.map(|text| Violation::new("users", text)).into_iter().collect()
}
