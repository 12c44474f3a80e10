//! Cluster control: work that the catalog asks of this node, and that spans several layers.

pub(crate) mod balance;
pub(crate) mod comparison;
pub(crate) mod decommission;
pub(crate) mod drain;
pub(crate) mod drop_database;
mod join;
mod password_file;
mod primary;
pub(crate) mod rebuild;
pub(crate) mod split;
mod upgrade;
