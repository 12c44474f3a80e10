//! Returns free memory to the operating system.
//!
//! mimalloc releases free pages only during later allocations, so a node that falls idle after a FLUSHALL
//! would keep them. Its Rust crate has no safe call to release them, but mimalloc does so before it reports
//! that an allocation has failed. `.ci/long bulk` checks that it still does.

use base::Duration;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// How often the thread of [`spawn_purger`] runs.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// The same after [`save_memory`].
const SHORT_PURGE_INTERVAL: Duration = Duration::from_millis(100);

static SAVES_MEMORY: AtomicBool = AtomicBool::new(false);

/// More than any address space holds.
const IMPOSSIBLE_BYTES: usize = isize::MAX as usize / 2;

/// With this variable, mimalloc maps each of its pages on its own, and unmaps it when it is free.
const NO_ARENAS_VARIABLE: &str = "MIMALLOC_DISALLOW_ARENA_ALLOC";

/// With more memory, single pages of 64 KiB could exceed the kernel's usual limit of 65,530 mappings.
const NO_ARENAS_BYTES_MAX: u64 = 8 << 30;

/// Under `ulimit -d` or `ulimit -v`, replaces this process with one whose allocator has no arenas. Those
/// limits count mappings, and an arena stays mapped when it is empty. mimalloc reads its options before
/// `main`.
pub fn restart_if_mappings_are_limited() -> std::io::Result<()> {
    let is_limited = crate::machine::limit_of_mappings().is_some_and(|bytes| bytes <= NO_ARENAS_BYTES_MAX);
    if !is_limited || std::env::var_os(NO_ARENAS_VARIABLE).is_some() {
        return Ok(());
    }
    let arguments = std::env::args_os().skip(1);
    Err(Command::new(std::env::current_exe()?).args(arguments).env(NO_ARENAS_VARIABLE, "1").exec())
}

/// Releases the free pages of the process, and those that the allocator caches for the calling thread.
pub(crate) fn purge() {
    let mut impossible = Vec::<u8>::new();
    let _ = impossible.try_reserve_exact(IMPOSSIBLE_BYTES);
    // The compiler may remove an allocation that isn't used.
    std::hint::black_box(impossible);
}

/// Trades speed for memory: purges often, and avoids huge pages.
pub(crate) fn save_memory() {
    SAVES_MEMORY.store(true, Ordering::Relaxed);
    avoid_huge_pages();
}

/// Keeps the kernel from rounding partly used memory up to pages of 2 MiB. That would undo each purge.
pub(crate) fn avoid_huge_pages() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Starts a thread that purges periodically, until the process ends.
pub(crate) fn spawn_purger() -> std::io::Result<()> {
    let thread = std::thread::Builder::new().name("purge".into()).spawn(|| {
        loop {
            let is_short = SAVES_MEMORY.load(Ordering::Relaxed);
            std::thread::sleep(if is_short { SHORT_PURGE_INTERVAL } else { PURGE_INTERVAL });
            purge();
        }
    });
    thread.map(drop)
}
