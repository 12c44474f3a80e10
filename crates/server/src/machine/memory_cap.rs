//! The memory that the system allows this process: the lowest of its cgroups' limits and its resource limits.

use crate::config::Settings;
use client::human::bytes;
use node::api::ValueCache;
use rustix::process::{Resource, getrlimit};
use std::path::{Path, PathBuf};

/// A log segment is at most the memory cap divided by this number. At startup, each segment is checked in
/// memory, with a copy from every mirror.
const SEGMENTS_PER_CAP: u64 = 32;
/// The log caches of all groups together take at most the memory cap divided by this number.
const CACHES_PER_CAP: u64 = 16;

/// The position of the resident pages of files, such as the binary, in the result of `process_sizes`.
const FILE_FIELD: usize = 2;

/// A node needs about this much of its binary in memory. Under a cap, the kernel drops the binary's other
/// pages.
const NEEDED_FILE_BYTES: u64 = 24 << 20;

/// A resource limit (`ulimit`). Such a limit counts mapped memory, whether or not that memory is resident.
struct ResourceLimit {
    resource: Resource,
    /// The position of the size that the limit counts, in the result of `process_sizes`.
    field: usize,
    /// The size of an engine's mappings that hold no data: stacks, and the C library's arenas for threads.
    unused_bytes: u64,
}

const RESOURCE_LIMITS: [ResourceLimit; 2] = [
    ResourceLimit { resource: Resource::As, field: 0, unused_bytes: 384 << 20 },
    ResourceLimit { resource: Resource::Data, field: 5, unused_bytes: 64 << 20 },
];

/// A buffer grows by doubling, and a resource limit also counts the part that isn't filled yet. So only this
/// percentage of such a limit serves as the cap.
const FILLED_PERCENT: u64 = 80;

/// A value cache takes at most this percentage of the memory for data. The rest is for the keys, and for
/// the values on their way to and from the disk.
const VALUE_CACHE_PERCENT_MAX: u64 = 70;

/// With less memory for data than this, a node with a value cache calls `allocator::save_memory`. The
/// allocator would otherwise keep too much memory for the cache's threads.
const AMPLE_BYTES_MIN: u64 = 1 << 30;

/// The memory that a process with this many engines may use, if it is limited.
pub fn memory_cap(engines: usize) -> Option<u64> {
    let of_rlimits = resource_limits(engines)
        .map(|(_, limit, unused_bytes)| (limit - unused_bytes) / 100 * FILLED_PERCENT);
    of_rlimits.chain(Cgroup::of_this_process().map(|cgroup| cgroup.limit_bytes)).min()
}

/// The cgroup with the lowest memory limit among a process's cgroups.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cgroup {
    /// The memory that all processes of the cgroup may use together.
    pub limit_bytes: u64,
    directory: PathBuf,
}

impl Cgroup {
    /// The cgroup that limits this process, if any does.
    pub fn of_this_process() -> Option<Self> {
        let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        // Version 1 of cgroups writes "no limit" as a huge number.
        lowest_cgroup(Path::new("/sys/fs/cgroup"), &groups).filter(|it| it.limit_bytes < super::total_bytes())
    }

    /// The memory that the kernel can't drop: the total of the cgroup's processes, and this process's part.
    pub fn used_bytes(&self) -> Option<(u64, u64)> {
        let text = std::fs::read_to_string(self.directory.join("memory.stat")).ok()?;
        // The field's name differs between the two versions of cgroups.
        let all =
            text.lines().find_map(|line| line.strip_prefix("anon ").or(line.strip_prefix("total_rss ")))?;
        let sizes = super::process_sizes();
        Some((all.parse().ok()?, sizes.get(super::RESIDENT_FIELD)?.saturating_sub(*sizes.get(FILE_FIELD)?)))
    }
}

/// The resource limits that are set, each as its `field`, its limit, and the bytes that hold no data.
fn resource_limits(engines: usize) -> impl Iterator<Item = (usize, u64, u64)> {
    RESOURCE_LIMITS.into_iter().filter_map(move |ResourceLimit { resource, field, unused_bytes }| {
        let limit = getrlimit(resource).current?;
        Some((field, limit, (unused_bytes * engines as u64).min(limit / 4 * 3)))
    })
}

/// The lowest resource limit that counts mappings, if one is set.
pub(crate) fn limit_of_mappings() -> Option<u64> {
    resource_limits(1).map(|(_, limit, _)| limit).min()
}

/// The memory of this process as its cap counts it: the resident memory or, under a resource limit, the
/// mapped memory that may hold data, whichever is more.
pub(crate) fn counted_bytes(engines: usize) -> u64 {
    let sizes = super::process_sizes();
    let size = |field: usize| sizes.get(field).copied().unwrap_or(0);
    let mapped =
        resource_limits(engines).map(|(field, _, unused_bytes)| size(field).saturating_sub(unused_bytes));
    let droppable = size(FILE_FIELD).saturating_sub(NEEDED_FILE_BYTES);
    mapped.fold(size(super::RESIDENT_FIELD).saturating_sub(droppable), u64::max)
}

/// Gives each of the `engines` its share of the memory cap, if there is a cap. Also shrinks the log's caches
/// and segments to fit that share.
pub fn fit_to_memory_cap(settings: &mut Settings, engines: usize) {
    let Some(cap) = memory_cap(engines) else { return };
    tracing::info!(
        "this process may use {} of memory: writes get OOM before that, unless maxmemory is lower",
        bytes(cap)
    );
    crate::clients::fit_read_ahead(cap);
    let share = cap / engines as u64;
    let node = &mut settings.node;
    (node.memory_cap_bytes, node.memory_cap_shares) = (Some(share), engines as u64);
    crate::long_operations::fit_to_memory_cap(cap, node);
    // An existing cluster may have more shards than the setting for a new cluster says.
    let groups = u64::from(node.shards.max(16) + 1);
    node.log_cache_bytes = node.log_cache_bytes.min(share / CACHES_PER_CAP / groups);
    settings.segment_bytes = settings.segment_bytes.min(share / SEGMENTS_PER_CAP);
}

/// Gives each of the `engines` its share of the value cache. Fails if that leaves no memory for keys.
pub fn fit_value_cache(node: &mut node::Config, engines: u64) -> Result<(), String> {
    let Some(cache) = node.value_cache else { return Ok(()) };
    let data_bytes = node.data_bytes_max().map_or_else(super::total_bytes, |share| share * engines);
    let bytes_max = data_bytes / 100 * VALUE_CACHE_PERCENT_MAX;
    if (1..cache.bytes).contains(&bytes_max) {
        return Err(format!(
            "--value-cache-bytes is {}, but can be at most {} here: the cache and all keys must fit into {} of memory",
            bytes(cache.bytes),
            bytes(bytes_max),
            bytes(data_bytes)
        ));
    }
    if cache.bytes < 1 << 20 {
        tracing::warn!("--value-cache-bytes is only {}: does it lack a unit, as in 2gb?", bytes(cache.bytes));
    }
    if data_bytes < AMPLE_BYTES_MIN {
        crate::allocator::save_memory();
    }
    tracing::info!(
        "the value cache keeps {} in memory, and other values are read from disk",
        bytes(cache.bytes)
    );
    node.value_cache = Some(ValueCache {
        value_bytes_min: cache.value_bytes_min,
        ..ValueCache::of(cache.bytes.div_ceil(engines))
    });
    Ok(())
}

/// Finds the cgroup with the lowest memory limit among the cgroups in `groups` (the text of
/// `/proc/self/cgroup`) and their ancestors, mounted at `root`.
fn lowest_cgroup(root: &Path, groups: &str) -> Option<Cgroup> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files): (_, &[&str]) = match controllers {
            // Above `memory.high` the kernel throttles the process, which then misses its heartbeats.
            "" => (root.to_path_buf(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        // In a container the path may not exist, and the mount's root is the container's group.
        let read = |group: &Path| {
            let texts =
                files.iter().filter_map(|file| std::fs::read_to_string(mount.join(group).join(file)).ok());
            let limit_bytes = texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()?;
            Some(Cgroup { limit_bytes, directory: mount.join(group) })
        };
        Path::new(path.trim_start_matches('/')).ancestors().filter_map(read).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    fn cgroup_limit(root: &std::path::Path, groups: &str) -> Option<u64> {
        super::lowest_cgroup(root, groups).map(|cgroup| cgroup.limit_bytes)
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts_in_both_versions() {
        let root = crate::test_dir("cgroup");
        for (file, limit) in [
            ("a/memory.max", "1000\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/c/memory.max", "2000\n"),
            ("a/b/c/memory.high", "max\n"),
            ("a/d/memory.max", "900\n"),
            ("a/d/memory.high", "800\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
        ] {
            let path = root.join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        assert_eq!(cgroup_limit(&root, "0::/a/b/c\n"), Some(1000));
        assert_eq!(cgroup_limit(&root, "0::/a/d/e\n"), Some(800));
        assert_eq!(cgroup_limit(&root, "0::/\n"), None);
        assert_eq!(cgroup_limit(&root, "5:cpu:/a\n4:memory:/docker/1\n0::/\n"), Some(500));
        std::fs::remove_dir_all(root).unwrap();
    }
}
