//! Measures the memory of this machine, and of the cgroups (v1 and v2) around this process.

use std::{fs, path::Path};

/// Memory of a machine or a cgroup, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The memory in use, not counting reclaimable caches.
    pub used: u64,
    /// The limit; 0 if unknown.
    pub total: u64,
}

impl Memory {
    /// The used fraction.
    pub fn part(self) -> f64 {
        if self.total == 0 {
            0.0
        } else {
            self.used as f64 / self.total as f64
        }
    }
}

/// The machine or cgroup with the largest used fraction.
pub fn tightest() -> Memory {
    let candidates = cgroups().into_iter().chain(machine());
    candidates.max_by(|a, b| a.part().total_cmp(&b.part())).unwrap_or_default()
}

/// The memory limit of this process: the smallest of the machine's memory and the limits of the cgroups around the process.
pub fn bound_bytes() -> Option<u64> {
    let cgroup_bounds = cgroups().into_iter().map(|memory| memory.total);
    let machine_bound = match machine() {
        Some(memory) => Some(memory.total),
        None => super::shm::memory_bytes(),
    };
    cgroup_bounds.chain(machine_bound).min()
}

fn machine() -> Option<Memory> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let total = meminfo_bytes(&text, "MemTotal:")?;
    let available = meminfo_bytes(&text, "MemAvailable:")?;
    Some(Memory { used: total.saturating_sub(available), total })
}

fn meminfo_bytes(meminfo: &str, name: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.trim_end_matches("kB").trim().parse().ok()?;
    Some(kib * 1_024)
}

/// The cgroups around this process that have a limit.
fn cgroups() -> Vec<Memory> {
    let text = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let mut cgroups = Vec::new();
    for line in text.lines() {
        let Some((_hierarchy, rest)) = line.split_once(':') else { continue };
        let Some((controllers, path)) = rest.split_once(':') else { continue };
        match controllers {
            // The line of version 2 names no controllers.
            "" => cgroups.extend(limited_ancestors("/sys/fs/cgroup", path, VERSION_2)),
            "memory" => cgroups.extend(limited_ancestors("/sys/fs/cgroup/memory", path, VERSION_1)),
            _ => {}
        }
    }
    cgroups
}

/// The names of the files of a cgroup, and of fields in its `memory.stat`.
struct CgroupNames {
    bound: &'static str,
    usage: &'static str,
    /// The page cache, without shared memory.
    cached: [&'static str; 2],
    /// The part of the cache that the kernel cannot drop at once.
    unwritten: [&'static str; 2],
}

const VERSION_1: &CgroupNames = &CgroupNames {
    bound: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    cached: ["total_inactive_file", "total_active_file"],
    unwritten: ["total_dirty", "total_writeback"],
};
const VERSION_2: &CgroupNames = &CgroupNames {
    bound: "memory.max",
    usage: "memory.current",
    cached: ["inactive_file", "active_file"],
    unwritten: ["file_dirty", "file_writeback"],
};

/// The memory of the cgroup at `path` and of its parents. Cgroups without a limit are left out.
fn limited_ancestors(root: &str, path: &str, names: &CgroupNames) -> Vec<Memory> {
    let innermost = Path::new(root).join(path.trim_start_matches('/'));
    let folders = innermost.ancestors().take_while(|folder| folder.starts_with(root));
    folders.filter_map(|folder| read_cgroup(folder, names)).collect()
}

fn read_cgroup(folder: &Path, names: &CgroupNames) -> Option<Memory> {
    let total = read_number(&folder.join(names.bound))?;
    let used = read_number(&folder.join(names.usage))?;
    let stat = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    let [inactive, active] = names.cached.map(|name| stat_field(&stat, name));
    let [dirty, in_writeback] = names.unwritten.map(|name| stat_field(&stat, name));
    let clean = (inactive + active).saturating_sub(dirty + in_writeback);
    // Inactive pages are reclaimable even if they are dirty. Written pages begin as inactive, and the kernel slows the writer down
    // before the kernel kills any process.
    let reclaimable = inactive.max(clean);
    Some(Memory { used: used.saturating_sub(reclaimable), total })
}

fn read_number(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.trim().parse().ok()
}

/// A field of `memory.stat`; 0 if it is missing.
fn stat_field(stat: &str, name: &str) -> u64 {
    for line in stat.lines() {
        if let Some(value) = line.strip_prefix(name)
            && let Ok(number) = value.trim().parse()
        {
            return number;
        }
    }
    0
}

/// Memory in bytes of this machine or of the cgroup around this process; 1 GiB if unknown.
#[must_use]
pub fn machine_memory() -> u64 {
    bound_bytes().unwrap_or(1 << 30)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_page_cache_does_not_count_as_used() {
        let stat_1 =
            "active_file 1\ntotal_dirty 7\ntotal_writeback 3\ntotal_inactive_file 100\ntotal_active_file 900\n";
        let stat_2 = "anon 50\nfile_dirty 7\nfile_writeback 3\ninactive_file 100\nactive_file 900\n";
        for (names, stat) in [(VERSION_1, stat_1), (VERSION_2, stat_2)] {
            let root = tempfile::tempdir().unwrap();
            for (file, text) in [(names.bound, "1074\n"), (names.usage, "1050\n"), ("memory.stat", stat)] {
                fs::write(root.path().join(file), text).unwrap();
            }
            let found = limited_ancestors(root.path().to_str().unwrap(), "/job", names);
            assert_eq!(found, [Memory { used: 60, total: 1074 }]);
        }
    }

    #[test]
    fn the_lowest_memory_limit_of_all_parent_cgroups_applies() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("pod/container");
        fs::create_dir_all(&inner).unwrap();
        for (folder, bound) in [(inner.parent().unwrap(), "1073741824\n"), (inner.as_path(), "max\n")] {
            fs::write(folder.join("memory.max"), bound).unwrap();
            fs::write(folder.join("memory.current"), "1000\n").unwrap();
            fs::write(folder.join("memory.stat"), "anon 5\ninactive_file 400\n").unwrap();
        }
        let found = limited_ancestors(root.path().to_str().unwrap(), "/pod/container", VERSION_2);
        assert_eq!(found, [Memory { used: 600, total: 1 << 30 }]);
        assert!(bound_bytes() <= machine().map(|memory| memory.total));
    }
}
