//! The `sihai` binary.

use std::process::ExitCode;

/// The allocator. The engine allocates for every key and every batch of replies, which would take a tenth of
/// its time with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ExitCode::from(sihai::run() as u8)
}
