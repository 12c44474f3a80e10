//! Returns free memory to the operating system.
//!
//! mimalloc releases free pages only during later allocations, so a node that falls idle after a FLUSHALL
//! would keep those pages. A thread therefore asks mimalloc to release them. `.ci/long bulk` checks the
//! effect.

use base::Duration;
// `build.rs` compiles the source of this crate.
use libmimalloc_sys as _;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// How often the thread of [`spawn_purger`] runs.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// How often that purging thread runs after a call of [`save_memory`].
const SHORT_PURGE_INTERVAL: Duration = Duration::from_millis(100);

static SAVES_MEMORY: AtomicBool = AtomicBool::new(false);

/// If this environment variable is set, mimalloc maps each page separately, and unmaps the page when it is
/// free.
const NO_ARENAS_VARIABLE: &str = "MIMALLOC_DISALLOW_ARENA_ALLOC";

/// If this environment variable is 0, mimalloc reserves no spare addresses behind a large block that grows.
const REMAP_VARIABLE: &str = "MIMALLOC_REMAP_THRESHOLD";

/// The highest memory limit under which arenas are disabled. With more memory, separately mapped pages of 64
/// KiB could exceed the kernel's usual limit of 65,530 mappings.
const NO_ARENAS_BYTES_MAX: u64 = 8 << 30;

/// Under `ulimit -d` or `ulimit -v`, restarts this process with mimalloc's arenas disabled. Those limits
/// count mapped memory, and an arena stays mapped when it is empty. The restart is needed because mimalloc
/// reads its options before `main`.
pub fn restart_if_mappings_are_limited() -> std::io::Result<()> {
    let is_limited = crate::machine::limit_of_mappings().is_some_and(|bytes| bytes <= NO_ARENAS_BYTES_MAX);
    if !is_limited || std::env::var_os(NO_ARENAS_VARIABLE).is_some() {
        return Ok(());
    }
    let arguments = std::env::args_os().skip(1);
    let variables = [(NO_ARENAS_VARIABLE, "1"), (REMAP_VARIABLE, "0")];
    Err(Command::new(std::env::current_exe()?).args(arguments).envs(variables).exec())
}

/// Releases the free pages of the process, and the pages that the allocator caches for the calling thread.
pub(crate) fn purge() {
    mimalloc::collect(true);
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
