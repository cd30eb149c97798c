//! Files that survive a crash.

use std::{
    fmt,
    io::{self, Write},
    path::Path,
};

use crate::{Error, Result};

pub(crate) fn file_error(path: &Path, reason: impl fmt::Display) -> Error {
    Error::File { path: path.to_owned(), reason: reason.to_string() }
}

/// Replaces a file atomically, so that a crash leaves the old content or the new content.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let write = || -> io::Result<()> {
        let folder = path.parent().unwrap_or(path);
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        file.as_file().sync_data()?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|error| file_error(path, error))
}
