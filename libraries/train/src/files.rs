//! Replaces a file so that a crash leaves its old or its new content.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// Writes and syncs `temporary`, which must not exist, and renames it to `path`.
pub(crate) fn replace(
    path: &Path,
    temporary: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = File::create_new(temporary)?;
    let written = write(&mut file).and_then(|()| file.sync_data());
    let renamed = written.and_then(|()| fs::rename(temporary, path));
    if renamed.is_err() {
        let _ = fs::remove_file(temporary);
    }
    renamed
}
