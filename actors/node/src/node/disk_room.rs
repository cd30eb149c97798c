//! Keeps room for the control store on the disk that it shares with executables and working folders.
//!
//! The node refuses its own writes that would use the [reserve](DiskRoom::reserve_bytes). The writes of programs cannot be refused. So
//! while less than the reserve is free, the node deletes unused executables, and then ends the programs in the working folder that has
//! grown most.
//!
//! Invariant: no program is ended unless its folder has grown by a quarter of the reserve. So if something else fills the disk, the node
//! ends no program.
//!
//! The disk with the executables has a *reserve* for the control store: a fifth of the disk, and at most 512 MiB. An upload or a driver
//! that would use the reserve is refused. If a job writes into the reserve from its working folder, the node ends the job's processes
//! there, and deletes the folder. Up to four unused executables and uploads stay, within a tenth of the disk or 2 GiB, until their room is
//! needed.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Duration};

use actinic_actors_base::{sorted::SortedSet, spawn};
use actinic_actors_wire::protocol::ExecutableHash;

use super::{submissions, takeover, worker_pool::WorkerPoolEvent, NodeShared};

/// The interval between checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RESERVE_BYTES_MAX: u64 = 512 << 20;
const UNUSED_BYTES_MAX: u64 = 2 << 30;
/// The folders are measured again only after this many further bytes were written to the disk.
const STEP_BYTES: u64 = 1 << 20;

/// The size of a file system, and its free bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskRoom {
    pub(super) free_bytes: u64,
    total_bytes: u64,
}

impl DiskRoom {
    /// `None` if the size of the file system is unknown.
    pub(super) fn of(folder: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(folder).ok()?;
        if found.f_blocks == 0 {
            return None;
        }
        let free_bytes = found.f_bavail.saturating_mul(found.f_frsize);
        let total_bytes = found.f_blocks.saturating_mul(found.f_frsize);
        Some(Self { free_bytes, total_bytes })
    }

    /// What stays free for the control store.
    pub(super) fn reserve_bytes(self) -> u64 {
        RESERVE_BYTES_MAX.min(self.total_bytes / 5)
    }

    /// The budget of the executables and uploads that no job needs.
    pub(super) fn unused_bytes_max(self) -> u64 {
        UNUSED_BYTES_MAX.min(self.total_bytes / 10)
    }

    pub(super) fn can_take(self, bytes: u64) -> bool {
        self.free_bytes >= self.reserve_bytes().saturating_add(bytes)
    }
}

/// The bytes that a file or a folder takes on its disk. Links are not followed.
pub(super) fn bytes_in(path: &Path) -> u64 {
    let mut bytes = 0;
    let mut unvisited = vec![path.to_owned()];
    while let Some(path) = unvisited.pop() {
        let Ok(meta) = fs::symlink_metadata(&path) else { continue };
        // stat(2) counts blocks of 512 bytes on every file system.
        bytes += meta.blocks() * 512;
        if meta.is_dir()
            && let Ok(entries) = fs::read_dir(&path)
        {
            unvisited.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    bytes
}

/// Checks the free space periodically, and restores the reserve. This task runs as long as the node.
pub(super) async fn keep(shared: Arc<NodeShared>) {
    // The free space when the working folders were last measured during the present shortage.
    let mut free_bytes_at_measurement: Option<u64> = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let for_thread = shared.clone();
        let shortage = spawn::blocking(move || {
            // After an error, the next check tries again.
            let _ = release_inherited(&for_thread);
            // `make_room` fails if less than the reserve is free. Otherwise there is nothing to do.
            let Err(room) = for_thread.exes.make_room(0) else { return None };
            let has_filled_a_step = |free_before: u64| free_before.saturating_sub(room.free_bytes) >= STEP_BYTES;
            let must_measure = free_bytes_at_measurement.is_none_or(has_filled_a_step);
            let most_grown = if must_measure { for_thread.exes.most_grown() } else { None };
            Some((room, must_measure, most_grown))
        });
        let Ok(Some((room, has_measured, most_grown))) = shortage.await else {
            free_bytes_at_measurement = None;
            continue;
        };
        if !has_measured {
            continue;
        }
        free_bytes_at_measurement = Some(room.free_bytes);
        if let Some((bytes, package)) = most_grown
            && bytes >= room.reserve_bytes() / 4
        {
            end_programs_of(&shared, package, bytes).await;
            free_bytes_at_measurement = None;
        }
    }
}

/// Marks the files of the node's predecessor as unused, except those of detached actors and unfinished submissions.
fn release_inherited(shared: &NodeShared) -> io::Result<()> {
    if shared.exes.has_inherited() {
        let actors = takeover::list(shared).map_err(io::Error::other)?;
        let mut needed: SortedSet<ExecutableHash> = actors.into_iter().map(|actor| actor.code.exe).collect();
        let packages = submissions::open_packages(shared)?;
        needed.extend(packages);
        shared.exes.release_inherited(&needed);
    }
    Ok(())
}

/// Ends the driver and the workers that run in the folder of a package, and deletes the folder. A later worker gets the package unpacked
/// again.
async fn end_programs_of(shared: &Arc<NodeShared>, package: ExecutableHash, grown_bytes: u64) {
    let why = format!(
        "its job has written {} MB to its working folder, and node {} needs that room for its control store; write large files \
         to another disk",
        grown_bytes / 1_000_000,
        shared.spec.id.short()
    );
    tracing::warn!(%package, "ending the programs in a working folder: {why}");
    shared.submissions.fail_runs_of(package, &why);
    let (_, workers) = shared.addresses.workers().await.unwrap_or_default();
    for (worker, _) in workers {
        if shared.processes.code_of(worker).is_some_and(|code| code.exe == package) {
            shared.pool(WorkerPoolEvent::Kill(worker, why.clone()));
        }
    }
    let shared = shared.clone();
    let _ = spawn::blocking(move || shared.exes.remove_folder(package)).await;
}
