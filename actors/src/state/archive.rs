//! The files in which the history of a cluster outlives it.
//!
//! | file in the folder of a cluster | contents |
//! |---|---|
//! | `NODE.batches`, `NODE.batches.old` | the [`Batch`]es of a node, each after its length; the first one of a file has the sums so far |
//! | `NODE.logs`, `NODE.logs.old` | the same for its output, so that a flood of lines displaces no task event |
//! | `NODE.tables` | the [`GcsRows`], when a job of that node has last started or ended, or when the node has ended |
//!
//! Invariants:
//! - Only the user can read the files.
//! - A node needs at most four files of [`FILE_BYTES_MAX`] and one batch. Of the folders of ended clusters, the newest [`ENDED_MAX`] remain.
//! - A file that ends within a batch is read up to that batch.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, BufReader, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use actinic_gcs::{msgpack, NodeId};

use super::{
    history::{Batch, History, NODE_TASKS_MAX},
    report::{GcsRows, Report, Want},
};
use crate::{net::connection::read_frame, store::files};

pub const FILE_BYTES_MAX: u64 = 8 << 20;
pub const ENDED_MAX: usize = 8;

/// The name of a cluster's folder begins with this.
const PREFIX: &str = "history-";

/// A file of batches, and the one before it.
struct BatchFile {
    path: PathBuf,
    file: File,
    bytes: u64,
}

fn old(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(".old");
    path.into()
}

impl BatchFile {
    fn create(path: PathBuf) -> io::Result<Self> {
        let file = files::create_private(&path)?;
        let _ = file.try_lock();
        Ok(Self { path, file, bytes: 0 })
    }

    /// After an error the file is as before.
    fn append(&mut self, batch: &Batch, totals: &dyn Fn() -> Batch) -> io::Result<()> {
        if self.bytes > FILE_BYTES_MAX {
            fs::rename(&self.path, old(&self.path))?;
            *self = Self::create(self.path.clone())?;
            self.write(&totals())?;
        }
        self.write(batch)
    }

    fn write(&mut self, batch: &Batch) -> io::Result<()> {
        let body = rmp_serde::to_vec(batch).map_err(io::Error::other)?;
        let frame = [&(body.len() as u32).to_le_bytes()[..], &body].concat();
        self.file.write_all(&frame).inspect_err(|_| _ = self.file.set_len(self.bytes))?;
        self.bytes += frame.len() as u64;
        Ok(())
    }
}

/// Writes the files of one node. It holds a lock on the current ones.
pub struct ArchiveWriter {
    tasks: BatchFile,
    logs: BatchFile,
}

impl ArchiveWriter {
    /// Creates the files of a node below `root`. An embedded runtime is its own `cluster`.
    ///
    /// # Errors
    /// That of the system.
    pub fn create(root: &Path, cluster: NodeId, node: NodeId) -> io::Result<Self> {
        let ended = archives(root).into_iter().filter(|folder| !is_written(folder));
        ended.skip(ENDED_MAX).for_each(|folder| _ = fs::remove_dir_all(folder));
        let folder = root.join(format!("{PREFIX}{}", cluster.short()));
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let create = |ending| BatchFile::create(folder.join(format!("{}.{ending}", node.short())));
        Ok(Self { tasks: create("batches")?, logs: create("logs")? })
    }

    /// Appends a batch that `history` does not contain yet. It has either output or anything else.
    ///
    /// # Errors
    /// That of the system.
    pub fn append(&mut self, batch: &Batch, history: &History) -> io::Result<()> {
        if batch.logs.is_empty() {
            self.tasks.append(batch, &|| Batch { dropped_logs: 0, ..history.totals() })
        } else {
            self.logs.append(batch, &|| Batch { dropped_logs: history.totals().dropped_logs, ..Batch::default() })
        }
    }

    /// Replaces the rows of the control store.
    ///
    /// # Errors
    /// That of the system.
    pub fn save(&self, rows: &GcsRows) -> io::Result<()> {
        let draft = self.tasks.path.with_extension("draft");
        let _ = fs::remove_file(&draft);
        files::create_private(&draft)?.write_all(&rmp_serde::to_vec(rows).map_err(io::Error::other)?)?;
        fs::rename(draft, self.tasks.path.with_extension("tables"))
    }
}

/// The entries of a folder, the latest change first.
fn newest_first(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let wanted = entries.filter(|entry| is_wanted(&entry.file_name().to_string_lossy()));
    let mut all: Vec<(SystemTime, PathBuf)> =
        wanted.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()))).collect();
    all.sort_by(|one, other| other.cmp(one));
    all.into_iter().map(|(_, path)| path).collect()
}

fn archives(root: &Path) -> Vec<PathBuf> {
    let is_id = |id: &str| id.len() == 8 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    newest_first(root, |name| name.strip_prefix(PREFIX).is_some_and(is_id))
}

fn is_written(folder: &Path) -> bool {
    let current = newest_first(folder, |name| name.ends_with(".batches"));
    current.iter().any(|path| files::open_own(path).is_ok_and(|file| file.try_lock().is_err()))
}

/// The history of a cluster, read from its files.
pub struct Archive {
    pub folder: PathBuf,
    nodes: Vec<History>,
    gcs: GcsRows,
}

impl Archive {
    /// Reads the folder of a cluster, or the newest such folder in `path`.
    ///
    /// # Errors
    /// That of the system, or `NotFound` if there is no history.
    pub fn open(path: &Path) -> io::Result<Self> {
        let folder = archives(path).into_iter().next().unwrap_or_else(|| path.to_owned());
        let current = newest_first(&folder, |name| name.ends_with(".batches"));
        if current.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "it contains no history"));
        }
        let tables = newest_first(&folder, |name| name.ends_with(".tables"));
        let gcs = tables.iter().find_map(|path| msgpack::from_slice(&fs::read(path).ok()?).ok()).unwrap_or_default();
        Ok(Self { nodes: current.iter().map(|path| read_node(path)).collect::<io::Result<_>>()?, gcs, folder })
    }

    #[must_use]
    pub fn report(&self, want: &Want) -> Report {
        let gcs = if want.has_usage() { self.gcs.clone() } else { GcsRows::default() };
        let mut report = Report { gcs, ..Report::default() };
        self.nodes.iter().for_each(|node| report.merge(node.report(want), want));
        report
    }
}

fn read_node(path: &Path) -> io::Result<History> {
    let batches = |file: File| {
        let mut reader = BufReader::new(file);
        std::iter::from_fn(move || read_frame::<Batch>(&mut reader).ok())
    };
    let mut history = History::new(NODE_TASKS_MAX);
    for path in [path.to_owned(), path.with_extension("logs")] {
        // The rows of the previous file count as dropped in the first batch of the current one.
        let mut found = (0, 0);
        for Batch { tasks, logs, events, .. } in File::open(old(&path)).into_iter().flat_map(batches) {
            found = (found.0 + tasks.len() as u64, found.1 + logs.len() as u64);
            history.add(Batch { tasks, logs, events, ..Batch::default() });
        }
        for mut batch in batches(File::open(path)?) {
            let (tasks, logs) = std::mem::take(&mut found);
            batch.dropped_tasks = batch.dropped_tasks.saturating_sub(tasks);
            batch.dropped_logs = batch.dropped_logs.saturating_sub(logs);
            history.add(batch);
        }
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use actinic_gcs::JobId;

    use super::*;
    use crate::state::rows::FunctionRow;

    #[test]
    fn counts_survive_rotation_and_a_cut_file() {
        let root = tempfile::tempdir().unwrap();
        let mut writer = ArchiveWriter::create(root.path(), NodeId(1), NodeId(2)).unwrap();
        let mut history = History::new(10);
        let row = FunctionRow { finished: 1, ..FunctionRow::empty(JobId(1), &"f".repeat(1 << 20)) };
        for _ in 0..40 {
            let batch = Batch { functions: vec![row.clone()], ..Batch::default() };
            writer.append(&batch, &history).unwrap();
            history.add(batch);
        }
        writer.tasks.file.set_len(writer.tasks.bytes - 1).unwrap();
        let archive = Archive::open(root.path()).unwrap();
        assert_eq!(archive.report(&Want::Usage).functions[0].finished, 39);
        assert_eq!(fs::read_dir(archive.folder).unwrap().count(), 3);
    }

    #[test]
    fn old_folders_are_removed_unless_a_node_writes_there() {
        let root = tempfile::tempdir().unwrap();
        let create = |cluster: u128| ArchiveWriter::create(root.path(), NodeId(cluster << 96), NodeId(1)).unwrap();
        let running = create(1);
        fs::create_dir(root.path().join("history-of-rome")).unwrap();
        (2..30).for_each(|cluster| drop(create(cluster)));
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), ENDED_MAX + 3);
        assert!(running.tasks.path.exists());
    }
}
