//! The files that keep the history of a cluster after the cluster has ended.
//!
//! | file in the folder of a cluster | contents |
//! |---|---|
//! | `NODE.batches`, `NODE.batches.old` | a node's [`Batch`]es, each after its length; a later file starts with the totals and first errors so far |
//! | `NODE.logs`, `NODE.logs.old` | the node's output in the same format; it is separate so that a flood of lines displaces no task event |
//! | `NODE.tables` | the [`GcsRows`] as of the last start or end of a job of that node, or as of the node's end |
//! | `_format` | the version of the format |
//! | `NODE.sID` | a [submission](submissions) that has ended on that node |
//!
//! Invariants:
//! - Only the user can read the files.
//! - Apart from its submissions, a node needs at most four files. Each file exceeds [`FILE_BYTES_MAX`] by one batch at most.
//! - Of the folders of ended clusters, the newest [`ENDED_MAX`] remain.
//! - A file is read up to its first cut or damaged batch. Each report has a warning for each file with an unreadable part.
//! - A folder of a newer format is not read, written or removed.

pub mod submissions;

use std::{
    fs::{self, DirBuilder, File},
    io::{self, BufRead, BufReader, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use actinic_actors_base::{
    format::FormatVersion,
    replace::{replace_file, Readers},
    sorted::OrderBy,
    store::files,
};
use actinic_gcs::{msgpack, NodeId};

use super::{
    history::{Batch, History, NODE_TASKS_MAX},
    report::{GcsRows, Report, Want},
};
use crate::net::frame::read_frame;

pub const FILE_BYTES_MAX: u64 = 8 << 20;
pub const ENDED_MAX: usize = 8;

const FORMAT: FormatVersion = FormatVersion(2);

/// The name of a cluster's folder begins with this.
const PREFIX: &str = "history-";

/// A file of batches, and its predecessor with the ending `.old`.
struct BatchFile {
    path: PathBuf,
    file: File,
    bytes: u64,
}

fn predecessor_of(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(".old");
    path.into()
}

fn frame_of(value: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    let body = msgpack::to_vec(value).map_err(io::Error::other)?;
    let length = (body.len() as u32).to_le_bytes();
    Ok([length.as_slice(), &body].concat())
}

impl BatchFile {
    fn create(path: PathBuf) -> io::Result<Self> {
        let file = files::create_private(&path)?;
        let _ = file.try_lock();
        Ok(Self { path, file, bytes: 0 })
    }

    /// Appends a batch. A full file is first replaced by a new one that starts with `totals`. A failed write leaves no partial batch.
    fn append(&mut self, batch: &Batch, totals: &dyn Fn() -> Batch) -> io::Result<()> {
        if self.bytes > FILE_BYTES_MAX {
            fs::rename(&self.path, predecessor_of(&self.path))?;
            *self = Self::create(self.path.clone())?;
            self.write(&totals())?;
        }
        self.write(batch)
    }

    fn write(&mut self, batch: &Batch) -> io::Result<()> {
        let frame = frame_of(batch)?;
        if let Err(error) = self.file.write_all(&frame) {
            let _ = self.file.set_len(self.bytes);
            return Err(error);
        }
        self.bytes += frame.len() as u64;
        Ok(())
    }
}

/// Writes the files of one node. It holds a lock on the current files.
pub struct ArchiveWriter {
    tasks: BatchFile,
    logs: BatchFile,
}

impl ArchiveWriter {
    /// Creates the files of a node below `root`. An embedded runtime is its own `cluster`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn create(root: &Path, cluster: NodeId, node: NodeId) -> io::Result<Self> {
        let is_removable = |folder: &PathBuf| !has_writer(folder) && FORMAT.check_folder(folder).is_ok();
        for folder in archives(root).into_iter().filter(is_removable).skip(ENDED_MAX) {
            let _ = fs::remove_dir_all(folder);
        }
        let folder = root.join(format!("{PREFIX}{}", cluster.short()));
        FORMAT.check_folder(&folder)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        write_mark(&folder)?;
        let create = |ending| BatchFile::create(folder.join(format!("{}.{ending}", node.short())));
        let tasks = create("batches")?;
        let logs = create("logs")?;
        Ok(Self { tasks, logs })
    }

    /// Appends a batch that `history` does not contain yet. A batch with output must contain nothing else.
    ///
    /// # Errors
    /// An I/O error.
    pub fn append(&mut self, batch: &Batch, history: &History) -> io::Result<()> {
        if batch.logs.is_empty() {
            let totals = || Batch { dropped_logs: 0, ..history.totals() };
            self.tasks.append(batch, &totals)
        } else {
            let totals = || Batch { dropped_logs: history.line_count(), ..Batch::default() };
            self.logs.append(batch, &totals)
        }
    }

    /// Replaces the rows of the control store.
    ///
    /// # Errors
    /// An I/O error.
    pub fn save(&self, rows: &GcsRows) -> io::Result<()> {
        let encoded = msgpack::to_vec(rows).map_err(io::Error::other)?;
        replace_file(&self.tasks.path.with_extension("tables"), Readers::Owner, &mut |file| file.write_all(&encoded))
    }
}

/// Marks the folder with the version of the format. Other nodes may read the mark meanwhile, so it is replaced as a whole.
fn write_mark(folder: &Path) -> io::Result<()> {
    replace_file(&folder.join("_format"), Readers::Owner, &mut |file| writeln!(file, "{}", FORMAT.0))
}

/// The entries of a folder, the latest change first.
fn newest_first(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut dated: Vec<(SystemTime, PathBuf)> = Vec::new();
    for entry in entries.flatten() {
        if is_wanted(&entry.file_name().to_string_lossy())
            && let Ok(metadata) = entry.metadata()
            && let Ok(modified) = metadata.modified()
        {
            dated.push((modified, entry.path()));
        }
    }
    dated.order_by(|one, other| other.cmp(one));
    dated.into_iter().map(|(_, path)| path).collect()
}

fn archives(root: &Path) -> Vec<PathBuf> {
    newest_first(root, is_archive_name)
}

fn is_archive_name(name: &str) -> bool {
    let Some(id) = name.strip_prefix(PREFIX) else { return false };
    id.len() == 8 && id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn has_writer(folder: &Path) -> bool {
    let batch_files = newest_first(folder, |name| name.ends_with(".batches"));
    batch_files.iter().any(|path| is_locked(path))
}

fn is_locked(path: &Path) -> bool {
    files::open_own(path).is_ok_and(|file| file.try_lock().is_err())
}

/// The history of a cluster, read from its files.
pub struct Archive {
    pub folder: PathBuf,
    nodes: Vec<History>,
    gcs: GcsRows,
    warnings: Vec<String>,
}

impl Archive {
    /// Reads the folder of a cluster, or the newest such folder in `path`.
    ///
    /// # Errors
    /// An I/O error, or `NotFound` if there is no history. A newer format is an error too.
    pub fn open(path: &Path) -> io::Result<Self> {
        let folder = archives(path).into_iter().next().unwrap_or_else(|| path.to_owned());
        FORMAT.check_folder(&folder)?;
        let batch_files = newest_first(&folder, |name| name.ends_with(".batches"));
        if batch_files.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "it contains no history"));
        }
        let tables = newest_first(&folder, |name| name.ends_with(".tables"));
        let mut warnings = Vec::new();
        let gcs = read_first_tables(&tables, &mut warnings);
        let nodes = batch_files.iter().map(|path| read_node(path, &mut warnings)).collect::<io::Result<_>>()?;
        Ok(Self { folder, nodes, gcs, warnings })
    }

    #[must_use]
    pub fn report(&self, want: &Want) -> Report {
        let gcs = if want.has_usage() { self.gcs.clone() } else { GcsRows::default() };
        let mut report = Report { gcs, warnings: self.warnings.clone(), ..Report::default() };
        for node in &self.nodes {
            report.merge(node.report(want), want);
        }
        report
    }
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("{} cannot be read to its end: {error}", path.display())
}

/// The rows in the first readable file of `paths`. Each unreadable file before that one gets a warning.
fn read_first_tables(paths: &[PathBuf], warnings: &mut Vec<String>) -> GcsRows {
    for path in paths {
        match read_tables(path) {
            Ok(rows) => return rows,
            Err(error) => warnings.push(unreadable(path, &error)),
        }
    }
    GcsRows::default()
}

fn read_tables(path: &Path) -> io::Result<GcsRows> {
    let encoded = fs::read(path)?;
    msgpack::from_slice(&encoded).map_err(io::Error::other)
}

fn read_batches(path: &Path, warnings: &mut Vec<String>) -> io::Result<Vec<Batch>> {
    let file = File::open(path)?;
    let mut reader = BufReader::new(file);
    let mut batches = Vec::new();
    while !reader.fill_buf()?.is_empty() {
        match read_frame(&mut reader) {
            Ok(batch) => batches.push(batch),
            Err(error) => {
                warnings.push(unreadable(path, &error));
                break;
            }
        }
    }
    Ok(batches)
}

fn read_node(path: &Path, warnings: &mut Vec<String>) -> io::Result<History> {
    let mut history = History::new(NODE_TASKS_MAX);
    for current_path in [path.to_owned(), path.with_extension("logs")] {
        let previous_path = predecessor_of(&current_path);
        let has_previous = previous_path.try_exists()?;
        let previous = if has_previous { read_batches(&previous_path, warnings)? } else { Vec::new() };
        let mut previous_tasks = 0;
        let mut previous_logs = 0;
        let mut previous_events = 0;
        // The counters of the previous file are left out: the totals at the start of the current file include them.
        for Batch { tasks, logs, events, .. } in previous {
            previous_tasks += tasks.len() as u64;
            previous_logs += logs.len() as u64;
            previous_events += events.len() as u64;
            history.add(Batch { tasks, logs, events, ..Batch::default() });
        }
        let mut current = read_batches(&current_path, warnings)?;
        // The first batch of the current file counts the rows of the previous file as dropped, although they were just read. It
        // repeats the first errors instead of counting them.
        if let Some(first) = current.first_mut() {
            let counted_tasks = previous_tasks.saturating_sub(history.first_error_count() as u64);
            first.dropped_tasks = first.dropped_tasks.saturating_sub(counted_tasks);
            first.forgotten.events = first.forgotten.events.saturating_sub(previous_events);
            first.dropped_logs = first.dropped_logs.saturating_sub(previous_logs);
        }
        for batch in current {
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
        // Cuts the last of the 40 batches.
        writer.tasks.file.set_len(writer.tasks.bytes - 1).unwrap();
        let archive = Archive::open(root.path()).unwrap();
        assert_eq!(archive.report(&Want::Usage).functions[0].finished, 39);
        assert_eq!(fs::read_dir(archive.folder).unwrap().count(), 4);
    }

    #[test]
    fn old_folders_are_removed_unless_a_node_writes_there() {
        let root = tempfile::tempdir().unwrap();
        let create = |cluster: u128| ArchiveWriter::create(root.path(), NodeId(cluster << 96), NodeId(1)).unwrap();
        let running = create(1);
        fs::create_dir(root.path().join("history-of-rome")).unwrap();
        for cluster in 2..30 {
            drop(create(cluster));
        }
        // The other three are the running cluster, the unrelated folder, and the cluster that was created last.
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), ENDED_MAX + 3);
        assert!(running.tasks.path.exists());
    }
}
