//! The local file system. Unlike the local store of `object_store`, this module accepts every name that the system allows.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use actinic::library::{replace_file, Readers};
use bytes::Bytes;

use super::{Entry, Location, Stamp};
use crate::{Error, Result};

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn stamp_of(path: &Path, metadata: &fs::Metadata) -> Stamp {
    let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    Stamp {
        location: Location::Local(path.to_owned()),
        bytes: metadata.len(),
        version: modified.as_nanos().to_string(),
    }
}

pub(super) fn stamp(path: &Path) -> Result<Option<Stamp>> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => Ok(None),
        Ok(metadata) => Ok(Some(stamp_of(path, &metadata))),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(Error::of_file(path)(error)),
    }
}

/// The canonical path of a folder, and the folder's entries.
fn open_folder(folder: &Path) -> io::Result<(PathBuf, fs::ReadDir)> {
    let resolved = folder.canonicalize()?;
    let entries = fs::read_dir(folder)?;
    Ok((resolved, entries))
}

pub(super) fn list(root: &Path) -> Result<Vec<Entry>> {
    let mut files = Vec::new();
    let mut seen = BTreeSet::new();
    let mut unlisted = vec![(root.to_owned(), String::new())];
    while let Some((folder, prefix)) = unlisted.pop() {
        let (resolved, entries) = match open_folder(&folder) {
            // An overwrite has removed the subfolder during the listing.
            Err(error) if is_missing(&error) && folder != root => continue,
            opened => opened.map_err(Error::of_file(&folder))?,
        };
        // A symbolic link can lead back to a folder that was already listed.
        let is_new = seen.insert(resolved);
        if !is_new {
            continue;
        }
        for entry in entries {
            let entry = entry.map_err(Error::of_file(&folder))?;
            let path = entry.path();
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let is_hidden = name.starts_with(['.', '_']);
            match fs::metadata(&path) {
                Ok(metadata) if is_hidden || !metadata.is_dir() => {
                    files.push(Entry { name: format!("{prefix}{name}"), stamp: stamp_of(&path, &metadata) });
                }
                Ok(_) => unlisted.push((path, format!("{prefix}{name}/"))),
                Err(error) if is_missing(&error) && is_hidden => {}
                // The file was removed during the listing. A symbolic link without a target is an error instead.
                Err(error) if is_missing(&error) && !path.is_symlink() => {}
                Err(error) => return Err(Error::of_file(&path)(error)),
            }
        }
    }
    Ok(files)
}

pub(super) fn open(stamp: &Stamp, path: &Path) -> Result<File> {
    let file = File::open(path).map_err(|error| {
        stamp.error(format!(
            "{error}; each node needs the files at the same path, and no write may replace them meanwhile"
        ))
    })?;
    let metadata = file.metadata().map_err(|error| stamp.error(error))?;
    if metadata.len() != stamp.bytes {
        return Err(stamp.changed());
    }
    Ok(file)
}

pub(super) fn read_all(path: &Path) -> Result<Option<Bytes>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content.into())),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(Error::of_file(path)(error)),
    }
}

pub(super) fn read(file: &File, range: &Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

pub(super) fn put(path: &Path, content: &[u8]) -> io::Result<()> {
    fs::create_dir_all(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    replace_file(path, Readers::ByUmask, &mut |file| file.write_all(content))
}

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if is_missing(&error) => Ok(()),
        removed => removed,
    }
}
