//! Memory, CPU and disk measurements of the machine and this process, for INFO and the metrics. An unreadable
//! value is reported as zero.

/// The memory cap of this process.
mod memory_cap;

use crate::tls::NodeTls;
pub use memory_cap::{Cgroup, fit_to_memory_cap, fit_value_cache, memory_cap};
pub(crate) use memory_cap::{counted_bytes, limit_of_mappings};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use node::api::{LOCAL_SET_ASIDE_PREFIX, SystemStats, set_aside_warning};
use std::path::PathBuf;
use std::sync::LazyLock;

static OS: LazyLock<String> = LazyLock::new(|| {
    let kernel = rustix::system::uname();
    let [name, release] = [kernel.sysname(), kernel.release()].map(|text| text.to_string_lossy());
    format!("{name} {release} {}", std::env::consts::ARCH)
});

/// Takes a measurement, in a few microseconds. `dirs` are the mirrors of the data directory, and `failed`
/// names the mirrors that the node has dropped.
pub fn measure(dirs: &[PathBuf], failed: &[String], tls: Option<&NodeTls>) -> SystemStats {
    let is_gone = |dir: &PathBuf| dir.join(storage::FORMAT_FILE).try_exists().is_ok_and(|exists| !exists);
    SystemStats {
        process_id: std::process::id(),
        os: OS.clone(),
        memory_bytes: process_sizes().get(RESIDENT_FIELD).copied().unwrap_or(0),
        memory_total_bytes: total_bytes(),
        cpu_us: processor_us().unwrap_or((0, 0)),
        engine_cpu_us: thread_cpu_us(),
        io_threads: Vec::new(),
        disk_free_bytes: free_bytes(dirs, failed),
        is_directory_gone: dirs.iter().all(is_gone),
        tls_expiry_s: tls.map(NodeTls::expiry_s),
        warnings: tls.into_iter().flat_map(NodeTls::warnings).chain(set_aside_warnings(dirs)).collect(),
    }
}

/// Warns of the files that were set aside from damaged local groups, until an operator has deleted them. The
/// files may hold the last copy of some writes.
fn set_aside_warnings(dirs: &[PathBuf]) -> impl Iterator<Item = String> {
    let files = dirs.iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten().flatten();
    files
        .filter(|file| file.file_name().to_string_lossy().starts_with(LOCAL_SET_ASIDE_PREFIX))
        .map(|file| set_aside_warning(&file.path().to_string_lossy()))
}

/// The least free space among the mirrors in use, since each gets every write.
fn free_bytes(dirs: &[PathBuf], failed: &[String]) -> Option<u64> {
    let used = dirs.iter().filter(|dir| !failed.contains(&dir.display().to_string()));
    let disks = used.filter_map(|dir| rustix::fs::statvfs(dir).ok()).filter(|disk| disk.f_blocks > 0);
    disks.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)).min()
}

/// The CPU time of the calling thread.
pub(crate) fn thread_cpu_us() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// The memory sizes of this process in bytes, in the order of proc_pid_statm(5).
fn process_sizes() -> Vec<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = text.split_ascii_whitespace().map_while(|number| number.parse::<u64>().ok());
    pages.map(|pages| pages * rustix::param::page_size() as u64).collect()
}

/// The position of the resident memory in the result of `process_sizes`.
const RESIDENT_FIELD: usize = 1;

#[cfg(target_os = "linux")]
/// The memory of the machine.
pub fn total_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    // The fields' widths depend on the architecture.
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
    (info.totalram as u64).saturating_mul(u64::from(info.mem_unit))
}

#[cfg(not(target_os = "linux"))]
pub fn total_bytes() -> u64 {
    0
}

/// The user and system time of all threads. Without this figure, a busy node would look starved of CPU time.
fn processor_us() -> Option<(u64, u64)> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).ok()?;
    Some([usage.user_time(), usage.system_time()].map(|time| time.num_microseconds().unsigned_abs()).into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_cpu_time_of_a_process_includes_that_of_its_threads() {
        let work = std::thread::spawn(|| while super::thread_cpu_us() < 5_000 {});
        work.join().unwrap();
        let (user_us, system_us) = super::measure(&[".".into()], &[], None).cpu_us;
        assert!(user_us + system_us >= 4_000, "{user_us} and {system_us}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_process_takes_some_memory_but_not_all_of_it() {
        let machine = super::measure(&[".".into()], &[], None);
        assert!(machine.memory_bytes > 100_000, "{machine:?}");
        assert!(machine.memory_total_bytes > machine.memory_bytes, "{machine:?}");
        assert!(machine.disk_free_bytes > Some(0), "{machine:?}");
    }

    #[test]
    fn only_the_mirrors_in_use_have_free_space() {
        let dirs = ["missing".into(), ".".into()];
        assert!(super::measure(&dirs, &[], None).disk_free_bytes > Some(0));
        assert_eq!(super::measure(&dirs, &[".".into()], None).disk_free_bytes, None);
    }
}
