//! Measures the processor time, memory and disk that all processes of a machine use, within the limits of its cgroups.
//!
//! It reads a few files for each request, and has no timer. So the load is the mean since the previous request.

use std::{
    fs,
    ops::RangeInclusive,
    path::Path,
    time::{Duration, Instant},
};

use actinic_actors_base::store::machine_memory::tightest;
use actinic_gcs::NodeId;
use parking_lot::Mutex;

use crate::state::metrics::{Sample, Series};

/// The shortest time over which a load is computed. The kernel counts in ticks, which are too coarse for a shorter time.
pub const LOAD_TIME_MIN: Duration = Duration::from_millis(500);
/// A mean over a longer time than this does not show the present load.
const LOAD_TIME_MAX: Duration = Duration::from_secs(120);

/// The CPUs that this process may use, and the time that all processes have spent on them.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Processors {
    cpus: f64,
    busy_seconds: f64,
}

/// The latest reading from which a load is computed.
struct LoadMeter {
    at: Instant,
    busy_seconds: f64,
    cpus_used: Option<f64>,
}

impl LoadMeter {
    /// Returns the number of busy CPUs, if it is known. A reading that comes too soon is ignored, and gets the previous result.
    fn on_reading(&mut self, now: Instant, busy_seconds: f64) -> Option<f64> {
        let elapsed = now.saturating_duration_since(self.at);
        if elapsed >= LOAD_TIME_MIN {
            let load = (busy_seconds - self.busy_seconds).max(0.0) / elapsed.as_secs_f64();
            let cpus_used = if elapsed <= LOAD_TIME_MAX { Some(load) } else { None };
            *self = Self { at: now, busy_seconds, cpus_used };
        }
        self.cpus_used
    }
}

static LOAD: Mutex<Option<LoadMeter>> = Mutex::new(None);

/// The metrics `actinic_machine_*`, without those that cannot be measured. The disk is the one that contains `spill_folder`.
#[must_use]
pub fn metrics(node: NodeId, spill_folder: &Path) -> Vec<(Series, Sample)> {
    let mut samples = Vec::new();
    let node = node.short();
    let mut add = |name, help, value| samples.push(Series::of_runtime(name, help, &[("node", &node)], value));
    if let Some(Processors { cpus, busy_seconds }) = processors(Path::new("/")) {
        add("machine_cpus", "The CPUs that the node may use.", cpus);
        add("machine_cpu_seconds_total", "The time of all processes on these CPUs.", busy_seconds);
        let now = Instant::now();
        let new_meter = LoadMeter { at: now, busy_seconds, cpus_used: None };
        let cpus_used = LOAD.lock().get_or_insert(new_meter).on_reading(now, busy_seconds);
        if let Some(used) = cpus_used {
            add("machine_cpus_used", "The busy CPUs, as a mean since the previous request.", used.min(cpus));
        }
    }
    let memory = tightest();
    if memory.total > 0 {
        add("machine_memory_bytes", "The memory of the machine, or of its fullest cgroup.", memory.total as f64);
        add("machine_memory_used_bytes", "The part in use, without caches.", memory.used as f64);
    }
    if let Some(disk) = spill_folder.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok()) {
        let used = disk.f_blocks.saturating_sub(disk.f_bfree) as f64 * disk.f_frsize as f64;
        // Blocks that are reserved for root do not count.
        let available = disk.f_bavail as f64 * disk.f_frsize as f64;
        add("machine_disk_bytes", "The size of the disk to which objects spill.", used + available);
        add("machine_disk_used_bytes", "The part in use.", used);
    }
    samples
}

/// The tightest limit on the CPUs of this process, among its affinity mask and the quotas of its cgroups.
fn processors(root: &Path) -> Option<Processors> {
    let mut lowest = allowed_processors(root);
    for quota in quotas(root) {
        let is_lower = lowest.is_none_or(|known| quota.cpus.total_cmp(&known.cpus).is_lt());
        if is_lower {
            lowest = Some(quota);
        }
    }
    lowest
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The rest of the line that begins with `name`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// The CPUs in the affinity mask of this process, with their busy time from `/proc/stat` (proc(5)).
fn allowed_processors(root: &Path) -> Option<Processors> {
    let status = read(&root.join("proc/self/status"));
    let allowed_list = field(&status, "Cpus_allowed_list:")?;
    let allowed: Vec<RangeInclusive<u32>> = allowed_list.split(',').filter_map(parse_range).collect();
    let mut cpus = 0_usize;
    let mut busy_ticks = 0;
    for line in read(&root.join("proc/stat")).lines() {
        let Some((cpu, ticks)) = parse_cpu_line(line) else { continue };
        if allowed.iter().any(|range| range.contains(&cpu)) {
            cpus += 1;
            busy_ticks += ticks;
        }
    }
    if cpus == 0 {
        return None;
    }
    let busy_seconds = busy_ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
    Some(Processors { cpus: cpus as f64, busy_seconds })
}

/// Parses `2-5`, or a single number.
fn parse_range(text: &str) -> Option<RangeInclusive<u32>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = first.parse().ok()?;
    let last = last.parse().ok()?;
    Some(first..=last)
}

/// The number of a CPU and its busy ticks, from its line in `/proc/stat`. `None` for other lines, including the sum of all CPUs.
fn parse_cpu_line(line: &str) -> Option<(u32, u64)> {
    let mut words = line.split_whitespace();
    let name = words.next()?;
    let digits = name.strip_prefix("cpu")?;
    let cpu = digits.parse().ok()?;
    let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
    // The columns of user, nice and system time, and of hardware and software interrupts.
    const BUSY_COLUMNS: [usize; 5] = [0, 1, 2, 5, 6];
    let busy_ticks = BUSY_COLUMNS.iter().filter_map(|column| ticks.get(*column)).sum::<u64>();
    Some((cpu, busy_ticks))
}

/// The quotas of the cgroups (v1 and v2) that contain this process.
fn quotas(root: &Path) -> Vec<Processors> {
    let top = root.join("sys/fs/cgroup");
    let mut quotas = Vec::new();
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let parts: Vec<&str> = line.splitn(3, ':').collect();
        let [_, controllers, path] = parts[..] else { continue };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        if controllers.is_empty() {
            quotas.extend(groups.filter_map(|group| quota_v2(&top, group)));
        } else if controllers.split(',').any(|name| name == "cpu") {
            quotas.extend(groups.filter_map(|group| quota_v1(&top, group)));
        }
    }
    quotas
}

fn quota_v2(top: &Path, group: &Path) -> Option<Processors> {
    let folder = top.join(group);
    let limit = read(&folder.join("cpu.max"));
    let (quota, period) = limit.split_once(' ')?;
    let quota_us = parse_non_negative(quota)?;
    let period_us = parse_non_negative(period)?;
    let stat = read(&folder.join("cpu.stat"));
    let usage = field(&stat, "usage_usec")?;
    let usage_us = parse_non_negative(usage)?;
    Some(Processors { cpus: quota_us / period_us, busy_seconds: usage_us / 1e6 })
}

fn quota_v1(top: &Path, group: &Path) -> Option<Processors> {
    let read_number = |controller: &str, file: &str| {
        let path = top.join(controller).join(group).join(file);
        parse_non_negative(&read(&path))
    };
    let quota_us = read_number("cpu", "cpu.cfs_quota_us")?;
    let period_us = read_number("cpu", "cpu.cfs_period_us")?;
    let usage_ns = read_number("cpuacct", "cpuacct.usage")?;
    Some(Processors { cpus: quota_us / period_us, busy_seconds: usage_ns / 1e9 })
}

/// `None` for `max` and `-1`, which are the quotas of a cgroup without a limit.
fn parse_non_negative(text: &str) -> Option<f64> {
    let number: f64 = text.trim().parse().ok()?;
    if number >= 0.0 {
        Some(number)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn processors_with(files: &[(&str, &str)]) -> Option<Processors> {
        let root = tempfile::tempdir().unwrap();
        let machine = [
            ("proc/self/status", "Name:\tnode\nCpus_allowed_list:\t0,2-3\n"),
            ("proc/stat", "cpu  9 9 9 9\ncpu0 50 0 50 7 7 0 0\ncpu1 900 0 0 7\ncpu2 100 0 0 7\ncpu3 0 0 0 7 7 60 40\n"),
        ];
        for (path, text) in machine.iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        processors(root.path())
    }

    #[test]
    fn the_lowest_of_quotas_and_affinity_mask_applies() {
        let busy_seconds = 300.0 / rustix::param::clock_ticks_per_second() as f64;
        assert_eq!(processors_with(&[]), Some(Processors { cpus: 3.0, busy_seconds }));
        let version_2 = [
            ("proc/self/cgroup", "0::/pod/container\n"),
            ("sys/fs/cgroup/pod/container/cpu.max", "max 100000\n"),
            ("sys/fs/cgroup/pod/cpu.max", "150000 100000\n"),
            ("sys/fs/cgroup/pod/cpu.stat", "usage_usec 8000000\nuser_usec 1\n"),
        ];
        assert_eq!(processors_with(&version_2), Some(Processors { cpus: 1.5, busy_seconds: 8.0 }));
        let version_1 = |quota| {
            processors_with(&[
                ("proc/self/cgroup", "3:cpuset:/\n2:cpu,cpuacct:/job\n"),
                ("sys/fs/cgroup/cpu/job/cpu.cfs_quota_us", quota),
                ("sys/fs/cgroup/cpu/job/cpu.cfs_period_us", "100000\n"),
                ("sys/fs/cgroup/cpuacct/job/cpuacct.usage", "2000000000\n"),
            ])
        };
        assert_eq!(version_1("50000\n"), Some(Processors { cpus: 0.5, busy_seconds: 2.0 }));
        let without_quota = processors_with(&[]);
        assert_eq!(version_1("-1\n"), without_quota);
        assert_eq!(version_1("800000\n"), without_quota);
    }

    #[test]
    fn the_load_is_the_mean_since_a_recent_reading() {
        let start = Instant::now();
        let mut meter = LoadMeter { at: start, busy_seconds: 10.0, cpus_used: None };
        let mut load_at = |ms, busy_seconds| meter.on_reading(start + Duration::from_millis(ms), busy_seconds);
        assert_eq!(load_at(100, 10.1), None);
        assert_eq!(load_at(2_000, 13.0), Some(1.5));
        assert_eq!(load_at(2_100, 13.0), Some(1.5));
        assert_eq!(load_at(600_000, 20.0), None);
        assert_eq!(load_at(601_000, 20.5), Some(0.5));
    }
}
