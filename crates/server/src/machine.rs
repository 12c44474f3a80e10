//! Memory, CPU and disk measurements of the machine and this process, for INFO and the metrics. An unreadable
//! value is reported as zero.

/// The memory cap of this process.
mod memory_cap;

use crate::tls::NodeTls;
pub use memory_cap::fit_to_memory_cap;
use node::api::SystemStats;
use std::path::PathBuf;
use std::sync::LazyLock;

static OS: LazyLock<String> = LazyLock::new(|| {
    let kernel = |name| std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default();
    format!("{} {} {}", kernel("ostype").trim(), kernel("osrelease").trim(), std::env::consts::ARCH)
});

/// Takes a measurement, in a few microseconds. `dirs` are the mirrors of the data directory.
pub fn measure(dirs: &[PathBuf], tls: Option<&NodeTls>) -> SystemStats {
    let is_gone = |dir: &PathBuf| dir.join(storage::FORMAT_FILE).try_exists().is_ok_and(|exists| !exists);
    SystemStats {
        process_id: std::process::id(),
        os: OS.clone(),
        memory_bytes: resident_bytes().unwrap_or(0),
        memory_total_bytes: total_bytes(),
        cpu_us: processor_us().unwrap_or((0, 0)),
        engine_cpu_us: thread_cpu_us(),
        io_threads: Vec::new(),
        disk_free_bytes: rustix::fs::statvfs(&dirs[0])
            .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
            .unwrap_or(0),
        is_directory_gone: dirs.iter().all(is_gone),
        tls_expiry_s: tls.map(NodeTls::expiry_s),
        warnings: tls.map(NodeTls::warnings).unwrap_or_default(),
    }
}

/// The CPU time of the calling thread.
pub(crate) fn thread_cpu_us() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// proc_pid_statm(5): the second number is the resident pages.
fn resident_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

#[cfg(target_os = "linux")]
pub(crate) fn total_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    // The fields' widths depend on the architecture.
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
    (info.totalram as u64).saturating_mul(u64::from(info.mem_unit))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn total_bytes() -> u64 {
    0
}

/// proc_pid_stat(5): user and system ticks are fields 14 and 15. The second field, the name, may contain
/// anything, so counting starts after its closing parenthesis.
fn processor_us() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/self/stat").ok()?;
    let mut fields = text.get(text.rfind(')')? + 1..)?.split_ascii_whitespace().skip(11);
    let mut next_us = || {
        let ticks: u64 = fields.next()?.parse().ok()?;
        Some(ticks * 1_000_000 / rustix::param::clock_ticks_per_second().max(1))
    };
    Some((next_us()?, next_us()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn a_process_takes_some_memory_but_not_all_of_it() {
        let machine = super::measure(&[".".into()], None);
        assert!(machine.memory_bytes > 100_000, "{machine:?}");
        assert!(machine.memory_total_bytes > machine.memory_bytes, "{machine:?}");
        assert!(machine.disk_free_bytes > 0, "{machine:?}");
    }
}
