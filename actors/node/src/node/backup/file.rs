//! The format of a backup, in a file and on a connection.
//!
//! ```text
//! "actinic backup\n"   format (u32)   part ..   an empty part
//! part                 length (u32)   MessagePack of a `BackupPart`   BLAKE3 of all earlier bytes of the file (32 bytes)
//! ```
//!
//! Numbers are big-endian. Every version of the format keeps this framing, so an altered byte is never mistaken for a newer version.
//!
//! Invariant: a part is decoded only after its checksum has matched.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use actinic_actors_base::{error::sentence, store::files};
use actinic_actors_wire::protocol::ExecutableHash;
use actinic_gcs::{msgpack, store::View, tables::keys, Millis};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{unusable, BackupError, BackupSummary};

pub(super) const MAGIC: &[u8; 15] = b"actinic backup\n";
pub(super) const FORMAT: u32 = 1;
const _: () = assert!(actinic_gcs::store::FORMAT == 2, "rows of a new layout need a new format of backups");

/// The usual size of a part. Its last row can exceed it.
const CHUNK_BYTES: usize = 1 << 20;
/// The size limit of a part. It is far above the size of a chunk plus the largest row.
const PART_BYTES_MAX: u32 = 64 << 20;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum BackupPart {
    Origin {
        cluster: String,
        taken_at: Option<Millis>,
    },
    /// For each row: the name of its column, its key and its value.
    Rows(Vec<(String, Bytes, Bytes)>),
    /// The next chunk of an executable. An empty chunk ends the executable.
    Executable(ExecutableHash, Bytes),
    Warning(String),
    /// Only on a connection: why the node aborts the backup.
    Failed(String),
}

pub(super) struct BackupWriter<W> {
    to: W,
    hasher: blake3::Hasher,
}

impl<W: Write> BackupWriter<W> {
    pub(super) fn new(to: W) -> io::Result<Self> {
        let mut writer = Self { to, hasher: blake3::Hasher::new() };
        writer.put(MAGIC)?;
        writer.put(&FORMAT.to_be_bytes())?;
        Ok(writer)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.to.write_all(bytes)
    }

    fn frame(&mut self, body: &[u8]) -> io::Result<()> {
        let len = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.put(&len.to_be_bytes())?;
        self.put(body)?;
        self.put(self.hasher.finalize().as_bytes())?;
        self.to.flush()
    }

    pub(super) fn part(&mut self, part: &BackupPart) -> io::Result<()> {
        let body = msgpack::to_vec(part).map_err(io::Error::other)?;
        self.frame(&body)
    }

    /// Adds the rows of a shard.
    pub(super) fn rows(&mut self, shard: usize, view: &dyn View) -> io::Result<()> {
        rows_of(shard, view, &mut |part| self.part(&part))
    }

    /// Adds an executable. A missing or damaged one gives a warning, since the rows are still worth a backup.
    pub(super) fn executable(&mut self, exe: ExecutableHash, path: &Path) -> io::Result<()> {
        let Some(mut file) = open_intact(path, exe) else {
            let warning =
                format!("the executable {exe} is missing or damaged; its detached actors wait until that program runs");
            return self.part(&BackupPart::Warning(warning));
        };
        io::Seek::rewind(&mut file)?;
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let chunk_len = (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            self.part(&BackupPart::Executable(exe, chunk.into()))?;
            if chunk_len == 0 {
                return Ok(());
            }
        }
    }

    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.frame(&[])
    }
}

/// Opens an executable, and reads it to its end. `None` if it cannot be read, or if its hash is not `exe`.
fn open_intact(path: &Path, exe: ExecutableHash) -> Option<File> {
    let file = File::open(path).ok()?;
    let hash = blake3::Hasher::new().update_reader(&file).ok()?.finalize();
    if hash == exe.0 {
        Some(file)
    } else {
        None
    }
}

/// Passes the rows of a shard to `on_part`. A row without a hash concerns only its own shard; such rows are taken only from shard 0.
pub(super) fn rows_of(
    shard: usize,
    view: &dyn View,
    on_part: &mut dyn FnMut(BackupPart) -> io::Result<()>,
) -> io::Result<()> {
    let mut after = None;
    loop {
        let mut rows = view.rows(after.as_ref(), CHUNK_BYTES).map_err(|error| io::Error::other(sentence(&error)))?;
        let Some((column, key, _)) = rows.last() else { return Ok(()) };
        after = Some((*column, key.clone()));
        rows.retain(|(column, key, _)| shard == 0 || keys::hash_row(*column, key).is_some());
        let named = rows.into_iter().map(|(column, key, value)| (column.name().to_owned(), key, value));
        on_part(BackupPart::Rows(named.collect()))?;
    }
}

struct FrameSource<R> {
    from: R,
    hasher: blake3::Hasher,
}

impl<R: Read> FrameSource<R> {
    fn bytes(&mut self, len: usize) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::with_capacity(len);
        (&mut self.from).take(len as u64).read_to_end(&mut bytes)?;
        self.hasher.update(&bytes);
        if bytes.len() != len {
            return Err(BackupError::Checksum);
        }
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u32, BackupError> {
        let bytes = self.bytes(4)?;
        let bytes = bytes.try_into().map_err(|_| BackupError::Checksum)?;
        Ok(u32::from_be_bytes(bytes))
    }

    fn frame(&mut self) -> Result<Vec<u8>, BackupError> {
        let len = self.number()?;
        if len > PART_BYTES_MAX {
            return Err(BackupError::Checksum);
        }
        let body = self.bytes(len as usize)?;
        let checksum = self.hasher.finalize();
        let stored = self.bytes(blake3::OUT_LEN)?;
        if checksum != stored[..] {
            return Err(BackupError::Checksum);
        }
        Ok(body)
    }
}

/// Reads a whole backup, writes it to `copy`, and passes each part on. Nothing is written unless the first part is an intact `Origin`.
pub(super) fn read(
    from: impl Read,
    copy: impl Write,
    mut on_part: impl FnMut(BackupPart) -> Result<(), BackupError>,
) -> Result<BackupSummary, BackupError> {
    let mut source = FrameSource { from, hasher: blake3::Hasher::new() };
    let magic = source.bytes(MAGIC.len())?;
    if magic != MAGIC {
        return Err(BackupError::NoBackup);
    }
    let format = source.number()?;
    let mut body = source.frame()?;
    // The checksum of the first frame covers the format, so the format is compared only now.
    if format != FORMAT {
        return Err(BackupError::Newer(format));
    }
    let first_part = decode(&body)?;
    let BackupPart::Origin { cluster, taken_at } = first_part else { return Err(BackupError::NoBackup) };
    let taken_at = taken_at.and_then(|at| UNIX_EPOCH.checked_add(Duration::from_millis(at.0)));
    let mut summary = BackupSummary { cluster, taken_at, ..BackupSummary::default() };
    let mut copy = BackupWriter::new(copy)?;
    // `body` is still the first part, so the loop begins with the `Origin`.
    while !body.is_empty() {
        let part = decode(&body)?;
        match &part {
            BackupPart::Rows(rows) => summary.rows += rows.len() as u64,
            BackupPart::Executable(_, chunk) if chunk.is_empty() => summary.executables += 1,
            BackupPart::Warning(warning) => summary.warnings.push(warning.clone()),
            BackupPart::Executable(..) | BackupPart::Origin { .. } | BackupPart::Failed(_) => {}
        }
        on_part(part)?;
        copy.frame(&body)?;
        body = source.frame()?;
    }
    summary.bytes = source.hasher.count();
    let has_trailing_bytes = source.bytes(1).is_ok();
    if has_trailing_bytes {
        return Err(BackupError::Checksum);
    }
    copy.finish()?;
    Ok(summary)
}

fn decode(body: &[u8]) -> Result<BackupPart, BackupError> {
    let part = msgpack::from_slice(body).map_err(|_| BackupError::NoBackup)?;
    match part {
        BackupPart::Failed(why) => Err(BackupError::Cluster(why)),
        part => Ok(part),
    }
}

/// The cluster of the backup in a file, if its beginning can be read.
pub(super) fn cluster_of(path: &Path) -> Option<String> {
    let from = open(path).ok()?;
    let mut source = FrameSource { from, hasher: blake3::Hasher::new() };
    source.bytes(MAGIC.len() + size_of_val(&FORMAT)).ok()?;
    let body = source.frame().ok()?;
    match decode(&body) {
        Ok(BackupPart::Origin { cluster, .. }) => Some(cluster),
        _ => None,
    }
}

pub(super) fn open(path: &Path) -> Result<File, BackupError> {
    File::open(path).map_err(|error| unusable(path, error))
}

/// Fills the private file `draft`, and gives it the name `path` once it is on disk.
pub(super) fn publish<T>(
    draft: &Path,
    path: &Path,
    fill: impl FnOnce(&File) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let file = files::create_private(draft).map_err(|error| unusable(path, error))?;
    // The lock shows other backups that the draft is not abandoned.
    let _ = file.try_lock();
    let published = fill(&file).and_then(|filled| {
        file.sync_all()?;
        fs::rename(draft, path)?;
        let folder = File::open(path.with_file_name("."))?;
        folder.sync_all()?;
        Ok(filled)
    });
    if published.is_err() {
        let _ = fs::remove_file(draft);
    }
    published
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts() -> Vec<BackupPart> {
        vec![
            BackupPart::Origin { cluster: "c".to_owned(), taken_at: Some(Millis(7)) },
            BackupPart::Rows(vec![("key_value".to_owned(), "k".into(), "v".into())]),
            BackupPart::Executable(ExecutableHash([1; 32]), Bytes::new()),
            BackupPart::Warning("w".to_owned()),
        ]
    }

    fn written(format: u32) -> Vec<u8> {
        let mut writer = BackupWriter { to: Vec::new(), hasher: blake3::Hasher::new() };
        writer.put(&[&MAGIC[..], &format.to_be_bytes()].concat()).unwrap();
        for part in &parts() {
            writer.part(part).unwrap();
        }
        writer.finish().unwrap();
        writer.to
    }

    fn refusal(bytes: &[u8]) -> BackupError {
        read(bytes, io::sink(), |_| Ok(())).unwrap_err()
    }

    #[test]
    fn a_backup_keeps_the_bytes_of_its_format() {
        let bytes = written(FORMAT);
        let mut copy = Vec::new();
        let mut found = Vec::new();
        let keep = |part| {
            found.push(part);
            Ok(())
        };
        let summary = read(&bytes[..], &mut copy, keep).unwrap();
        assert_eq!((summary.rows, summary.executables, summary.bytes), (1, 1, bytes.len() as u64));
        assert_eq!((&copy, found), (&bytes, parts()));
        assert_eq!(
            (FORMAT, &blake3::hash(&bytes).to_hex()[..16]),
            (1, "7f6707826c7e7c52"),
            "other bytes need a new format"
        );
    }

    #[test]
    fn every_cut_and_every_changed_bit_is_refused() {
        let bytes = written(FORMAT);
        for at in 0..bytes.len() {
            assert!(matches!(refusal(&bytes[..at]), BackupError::Checksum), "cut at {at}");
            for bit in 0..8 {
                let mut altered = bytes.clone();
                altered[at] ^= 1 << bit;
                let is_checksum_error = matches!(refusal(&altered), BackupError::Checksum);
                let is_after_magic = at >= MAGIC.len();
                assert_eq!(is_checksum_error, is_after_magic, "byte {at}");
            }
        }
        assert!(matches!(refusal(&[&bytes[..], b"\n"].concat()), BackupError::Checksum));
        assert!(matches!(refusal(&written(2)), BackupError::Newer(2)));
    }
}
