//! Tests that need what not every machine allows. `cargo test --workspace -- --ignored privileged::` runs
//! them.

mod full_disks;
mod many_clients;
mod private_directory;
