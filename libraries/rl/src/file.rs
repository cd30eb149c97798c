//! Files that survive a crash.

use std::{fmt, io::Write, path::Path};

use actinic::library::{replace_file, Readers};

use crate::{Error, Result};

pub(crate) fn file_error(path: &Path, reason: impl fmt::Display) -> Error {
    Error::File { path: path.to_owned(), reason: reason.to_string() }
}

pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    replace_file(path, Readers::ByUmask, &mut |file| file.write_all(content)).map_err(|error| file_error(path, error))
}
