//! The processes of this machine with their parents, from `/proc/PID/stat` (proc(5)). Without `/proc`, no processes are found.

use std::{fs, time::Duration};

use actinic_gcs::sorted::SortedMap;

/// A process that has not ended.
struct Process {
    id: u32,
    parent: u32,
    /// The processor time of the process, including the time of the children that it has waited for.
    ticks: u64,
}

fn read_process(id: u32) -> Option<Process> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The fields are taken after the last `)`, because the process name before them can contain any character.
    let (_, after_name) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let [state, parent, ..] = fields[..] else { return None };
    // These four fields are `utime`, `stime`, `cutime` and `cstime`.
    let times = fields.get(11..15)?;
    let is_zombie = state == "Z";
    if is_zombie {
        return None;
    }
    let parent = parent.parse().ok()?;
    let ticks = times.iter().filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(Process { id, parent, ticks })
}

/// The id of the process or thread, if the entry is the folder of a process or thread.
fn id_of(entry: &fs::DirEntry) -> Option<u32> {
    let name = entry.file_name();
    name.to_str()?.parse().ok()
}

/// Whether a process exists, and has not ended.
#[must_use]
pub fn is_running(id: u32) -> bool {
    read_process(id).is_some()
}

/// Whether a session has a process that still holds its files. The first thread of a process can be a zombie before the others end.
#[must_use]
pub fn is_session_running(session: u32) -> bool {
    let Ok(entries) = fs::read_dir("/proc") else { return false };
    let session = session.to_string();
    entries.flatten().filter_map(|entry| id_of(&entry)).any(|id| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let (_, after_name) = stat.rsplit_once(')').unwrap_or_default();
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let [state, _parent, _group, its_session, ..] = fields[..] else { return false };
        let has_other_threads = fields.get(17).is_some_and(|threads| !["0", "1"].contains(threads));
        its_session == session && (state != "Z" || has_other_threads)
    })
}

/// The processes at one moment, by their parents.
pub struct ProcessTree(SortedMap<u32, Vec<Process>>);

impl ProcessTree {
    #[must_use]
    pub fn read() -> Self {
        let mut children: SortedMap<u32, Vec<Process>> = SortedMap::new();
        let Ok(entries) = fs::read_dir("/proc") else { return Self(children) };
        for entry in entries.flatten() {
            if let Some(id) = id_of(&entry)
                && let Some(process) = read_process(id)
            {
                children.entry(process.parent).or_default().push(process);
            }
        }
        Self(children)
    }

    /// Removes and returns the direct and indirect children of a process.
    fn take_descendants(&mut self, id: u32) -> Vec<Process> {
        let mut descendants = Vec::new();
        let mut parents = vec![id];
        while let Some(parent) = parents.pop() {
            let children = self.0.remove(&parent).unwrap_or_default();
            parents.extend(children.iter().map(|child| child.id));
            descendants.extend(children);
        }
        descendants
    }

    /// Removes the descendants of a process from the tree. Returns their ids and `id` itself.
    pub fn take_family(&mut self, id: u32) -> Vec<u32> {
        let descendants = self.take_descendants(id);
        descendants.iter().map(|process| process.id).chain([id]).collect()
    }
}

/// The processor time of this process and its descendants. `None` unless the system is Linux.
#[must_use]
pub fn cpu_time() -> Option<Duration> {
    let this_process = read_process(std::process::id())?;
    let descendants = ProcessTree::read().take_descendants(this_process.id);
    let descendant_ticks: u64 = descendants.iter().map(|process| process.ticks).sum();
    let ticks = this_process.ticks + descendant_ticks;
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    Some(Duration::from_secs_f64(ticks as f64 / ticks_per_second as f64))
}

/// What the scheduler has counted for one thread.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct ThreadTimes {
    /// The time on a processor.
    pub running: Duration,
    /// The time that the thread has spent waiting for a processor.
    pub waiting: Duration,
    /// How often the thread has got a processor.
    pub turns: u64,
}

/// The id and times of each thread of this process and its descendants. Empty unless the system is Linux.
#[must_use]
pub fn thread_times() -> Vec<(u32, ThreadTimes)> {
    let mut times = Vec::new();
    for process in ProcessTree::read().take_family(std::process::id()) {
        let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else { continue };
        times.extend(threads.flatten().filter_map(|thread| times_of(&thread)));
    }
    times
}

/// Reads the thread's file `schedstat`, which has the three figures of `ThreadTimes`, with the times in nanoseconds.
fn times_of(thread: &fs::DirEntry) -> Option<(u32, ThreadTimes)> {
    let id = id_of(thread)?;
    let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
    let mut figures = text.split_whitespace().map_while(|figure| figure.parse::<u64>().ok());
    let running_ns = figures.next()?;
    let waiting_ns = figures.next()?;
    let turns = figures.next()?;
    let times =
        ThreadTimes { running: Duration::from_nanos(running_ns), waiting: Duration::from_nanos(waiting_ns), turns };
    Some((id, times))
}
